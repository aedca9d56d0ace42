//! Turns the logins that a migration has copied into database users, which keep their own grants.
//! Until then they cannot log in, so a crash between these steps opens nothing.

use super::state::State;
use crate::{
    App,
    app::call_agent,
    services::{
        clusters::{pooling, topology::Topology},
        restores::db_users,
    },
};
use mainstay_model::{
    ErrorCode, ErrorKind, Result,
    db_user::{DbUser, MAX_USERS, check_name},
    error::sanitize,
};
use mainstay_operations::{StepContext, Tx};
use mainstay_rpc::verbs::{CheckUser, EnsureAccounts, ListImportedLogins};

/// Chooses the logins that become users. Each of the others gets a note.
pub(super) async fn find(
    cx: &StepContext<App>,
    state: &mut State,
    topology: &Topology,
) -> Result<()> {
    let plan = topology.primary_plan()?;
    let accounts = &topology.accounts;
    let verb = ListImportedLogins { plan: plan.clone(), options: state.options.clone() };
    let mut names = call_agent(cx, verb).await?;
    // The users that the cluster has keep their passwords and their access.
    names.retain(|name| *name != accounts.user.user && !accounts.has_login(name));
    names.sort();
    names.dedup();
    let mut users = vec![];
    for name in names {
        let user = DbUser::imported(name, state.database.clone(), cx.app.now());
        let verb = CheckUser { plan: plan.clone(), user: user.clone() };
        let checked = match check_name("name", &user.name) {
            Ok(()) => call_agent(cx, verb).await.map(drop),
            invalid => invalid,
        };
        match checked {
            Ok(()) => users.push(user),
            Err(e) if e.kind == ErrorKind::Invalid => state.add_notes(vec![format!(
                "{} has its grants, but cannot log in, as it cannot be a database user: {}",
                sanitize(&user.name),
                e.message
            )]),
            Err(e) => return Err(e),
        }
    }
    let room = MAX_USERS.saturating_sub(accounts.users.len());
    let excess = users.split_off(room.min(users.len()));
    if !excess.is_empty() {
        let names = Vec::from_iter(excess.iter().map(|user| sanitize(&user.name))).join(", ");
        state.add_notes(vec![format!(
            "a cluster can have at most {MAX_USERS} database users, so these have their grants, but cannot log in: {names}"
        )]);
    }
    state.users = users;
    Ok(())
}

/// Saves the users with new passwords.
pub(super) async fn record(app: &App, tx: &mut Tx, state: &mut State) -> Result<()> {
    db_users::add(app, tx, &state.cluster, &mut state.users).await
}

/// Sets the passwords on the primary, and tells the other nodes and the pooler about the users.
pub(super) async fn apply(cx: &StepContext<App>, state: &State, topology: &Topology) -> Result<()> {
    if state.users.is_empty() {
        return Ok(());
    }
    let primary = topology.primary_plan()?;
    let replicas = topology
        .primary_first()
        .filter(|node| node.id != primary.id)
        .map(|node| topology.plan(node))
        .collect::<Result<Vec<_>>>()?;
    call_agent(cx, EnsureAccounts { plan: primary }).await?;
    for plan in replicas {
        match call_agent(cx, EnsureAccounts { plan }).await {
            Err(e) if e.code == ErrorCode::Cancelled => return Err(e),
            // The users are in the data, so a node that is down gets them when it catches up.
            Err(e) => tracing::warn!("a replica was not told about the imported users: {e}"),
            Ok(_) => {}
        }
    }
    // A failure of the connection pooler is shown with the cluster, and it gets the users later.
    let _ = pooling::ensure_running(&cx.app, topology).await;
    Ok(())
}
