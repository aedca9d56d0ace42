//! Create, change or delete a database user. A user is disabled before it is deleted.

pub use mainstay_model::output::DbUserChange as Change;

use crate::{
    App,
    app::{self, call_agent},
    ops::clusters::configure,
    services::{
        clusters::{
            pooling, preconditions,
            topology::{self, Topology},
        },
        restores::db_users,
    },
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, Result, Secret, Time,
    db_user::{DbAccount, DbUser},
    error::sanitize,
    output,
};
use mainstay_operations::{LockMode, Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{ApplyUser, DisconnectUser, EnforceUser};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state has no passwords, as the journal must not contain secrets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The user as it is before the change, or as it is to be created or set.
    pub user: DbUser,
    pub change: Change,
    /// The settings that the new user needs, if the cluster lacks them.
    pub configure: Option<configure::State>,
    /// Set for a rotation after which the old password stays valid for a while.
    #[serde(default)]
    pub overlap: Option<Overlap>,
    /// Whether the user's rights change, which its open sessions might not notice.
    #[serde(default)]
    pub disconnects: bool,
    /// Whether an imported user gets an access level. An undo cannot bring its own grants back.
    #[serde(default)]
    pub replaces_grants: bool,
}

/// The time after a rotation during which both the old and the new password are valid.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Overlap {
    pub seconds: u32,
    /// The login for the second password, if the engine allows only one password per login.
    pub second_login: Option<String>,
}

// From the first step on, the stored user differs from the nodes'. If the operation is left
// unfinished, the next start of the cluster applies it.
steps! {
    Record = db("record", "Save the user", undo).disrupts(),
    Apply = effect("apply", "Apply it to every node", undo),
    RecordSettings = db("record_settings", "Save the settings that replication needs", undo),
    Configure = effect("configure", "Apply them to every node", undo),
    Remove = effect("remove", "Remove the user from every node", no_undo("the undo of `apply` creates it again")),
    Forget = db("forget", "Delete the user from the list", no_undo("last step")),
}

pub struct SetDbUser;

/// The kind of secret that holds the previous account, for an undo.
const BEFORE: &str = "db_user_before";

impl Operation for SetDbUser {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_db_user";
    const WORDING: Wording =
        Wording::new("Change database user", "could not change the database users of {}")
            .named("change database user")
            .progress("Changing a user of {}", "Changed a user of {}");
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_hosts(
            app,
            topology::load(app, &state.cluster).await?.primary_first(),
        )
        .await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let outcome = match (step, &mut state.configure) {
            (Effect::Apply, _) => match apply(cx, &topology, &state.user.name).await {
                Ok(()) if state.disconnects => disconnect(cx, &topology, &state.user.name).await,
                applied => applied,
            },
            (Effect::Configure, Some(configure_state)) => {
                configure::Configure.effect(configure::Effect::Apply, cx, configure_state).await
            }
            (Effect::Remove, _) => apply_as(cx, topology, &state.user.name, None).await,
            (Effect::Configure, None) => Ok(()),
        };
        outcome.map_err(|e| match name_user(e, &state.user.name) {
            e if state.replaces_grants => {
                e.with_hint("its grants may have been changed already; set its access again")
            }
            e => e,
        })
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match (step, &mut state.configure) {
            (Db::Record, _) => record(&cx.app, tx, state).await,
            (Db::RecordSettings, Some(configure_state)) => {
                configure::Configure.db(configure::Db::Record, cx, tx, configure_state).await
            }
            (Db::Forget, _) => {
                db_users::change(&cx.app, tx, &state.cluster, |accounts| {
                    accounts.set(&state.user.name, None)
                })
                .await?;
                db_users::note_deleted(&cx.app, tx, &state.cluster, state.user.clone()).await
            }
            (Db::RecordSettings, None) => Ok(()),
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match (step, &mut state.configure) {
            (UndoEffect::Apply, _) => {
                let account =
                    previous_account(&cx.app, &mut *cx.app.store.read().await?, &state.cluster)
                        .await?;
                apply_as(
                    cx,
                    topology::load(&cx.app, &state.cluster).await?,
                    &state.user.name,
                    account,
                )
                .await
            }
            (UndoEffect::Configure, Some(configure_state)) => {
                configure::Configure.undo(configure::UndoEffect::Apply, cx, configure_state).await
            }
            (UndoEffect::Configure, None) => Ok(()),
        }
    }

    async fn undo_db(
        &self,
        step: UndoDb,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match (step, &mut state.configure) {
            (UndoDb::Record, _) => {
                let account = previous_account(&cx.app, tx, &state.cluster).await?;
                db_users::change(&cx.app, tx, &state.cluster, |accounts| {
                    accounts.set(&state.user.name, account)
                })
                .await
            }
            (UndoDb::RecordSettings, Some(configure_state)) => {
                configure::Configure
                    .undo_db(configure::UndoDb::Record, cx, tx, configure_state)
                    .await
            }
            (UndoDb::RecordSettings, None) => Ok(()),
        }
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if matches!(end, OperationOutcome::Stuck(_)) {
            Ok(())
        } else {
            store::secrets::delete(tx, state.cluster.as_str(), BEFORE).await
        }
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::RecordSettings | Steps::Configure => state.configure.is_some(),
            Steps::Remove | Steps::Forget => state.change == Change::Delete,
            _ => true,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        let restart_needed =
            state.configure.as_ref().is_some_and(|configure_state| configure_state.restart_needed);
        output::DbUserSet {
            cluster: state.cluster.clone(),
            user: state.user.name.clone(),
            change: state.change.into(),
            restart_needed,
        }
    }
}

/// Adds the user's name to an error, because the message of a failed operation names only its
/// cluster.
fn name_user(error: Error, user: &str) -> Error {
    Error { message: format!("for user {user}, {}", error.message), ..error }
}

impl State {
    pub(crate) fn new(cluster: &ClusterId, user: DbUser, change: Change) -> State {
        State {
            cluster: cluster.clone(),
            user,
            change,
            configure: None,
            overlap: None,
            disconnects: false,
            replaces_grants: false,
        }
    }

    /// The steps that have nothing to do, which a dry run leaves out.
    pub fn idle_steps(&self) -> Vec<&'static str> {
        SetDbUser.skipped_steps(self)
    }

    /// Adds these settings to those of the cluster, as if a user had chosen them.
    pub(crate) fn with_settings(
        self,
        cluster: &mainstay_model::cluster::Cluster,
        needed: BTreeMap<String, String>,
    ) -> State {
        let mut configure = configure::State::of(cluster);
        configure.settings.extend(needed);
        State { configure: Some(configure), ..self }
    }
}

/// Saves the changed account, and keeps the previous one as a secret for an undo. The nodes are not
/// told yet.
async fn record(app: &App, tx: &mut Tx, state: &State) -> Result<()> {
    let before = store::accounts::get(tx, app.store.sealer(), &state.cluster)
        .await?
        .find(&state.user.name)
        .cloned();
    let previous = Secret::new(serde_json::to_string(&before).map_err(Error::internal)?);
    store::secrets::put(tx, app.store.sealer(), state.cluster.as_str(), BEFORE, &previous).await?;
    let account = match (state.change, before) {
        (Change::Create, None) => DbAccount::new(state.user.clone(), app::new_password()),
        (Change::Create, Some(_)) => return Err(exists(&state.user.name)),
        (_, None) => return Err(Error::not_found("user", &state.user.name)),
        (Change::Set, Some(before)) => with_rights_and_limits(before, state.user.clone()),
        (Change::Rotate, Some(before)) => {
            rotate_password(before, state.overlap.as_ref(), app.now())?
        }
        (Change::EndOverlap, Some(before)) => {
            // An overlap that began after this request was planned is not the one that it means.
            if before.user.old_password_until > state.user.old_password_until {
                check_no_overlap(&before.user)?;
            }
            before.without_old_password()
        }
        // Enable, disable or delete. A deletion only disables the user at this step.
        (change, Some(before)) => DbAccount {
            user: DbUser { disabled: change != Change::Enable, ..before.user },
            ..before
        },
    };
    db_users::change(app, tx, &state.cluster, |accounts| {
        accounts.set(&state.user.name, Some(account))
    })
    .await
}

fn with_rights_and_limits(before: DbAccount, wanted: DbUser) -> DbAccount {
    let DbUser {
        access,
        databases,
        keys,
        connection_limit,
        statement_timeout_ms,
        keeps_grants,
        binary_log,
        is_consumer,
        expires_at,
        ..
    } = wanted;
    DbAccount {
        user: DbUser {
            access,
            databases,
            keys,
            connection_limit,
            statement_timeout_ms,
            keeps_grants,
            binary_log,
            is_consumer,
            expires_at,
            ..before.user
        },
        ..before
    }
}

/// Gives the account a new password. Without an overlap, every earlier password ends at once.
fn rotate_password(before: DbAccount, overlap: Option<&Overlap>, now: Time) -> Result<DbAccount> {
    let password = app::new_password();
    let Some(overlap) = overlap else {
        return Ok(DbAccount { password, ..before.without_old_password() });
    };
    check_no_overlap(&before.user)?;
    Ok(before.rotate_with_overlap(
        password,
        now.plus_seconds(overlap.seconds.into()),
        overlap.second_login.clone(),
    ))
}

/// Fails if the user still has the old password of its last rotation. A user has at most two
/// passwords, and clients may still use the old one.
pub(crate) fn check_no_overlap(user: &DbUser) -> Result<()> {
    let Some(until) = user.old_password_until else { return Ok(()) };
    let sentence = format!(
        "user {} still has the old password of its last rotation, until {until}",
        sanitize(&user.name)
    );
    let end = ActionKind::EndOldPassword.target(&user.name).without_names();
    let hint = format!("wait until then, or end it with {end}");
    Err(Error::conflict(ErrorCode::OverlapRunning, sentence).with_hint(hint).with_action(end))
}

/// The error for a user name that is taken.
pub(crate) fn exists(name: &str) -> Error {
    let sentence = format!("the cluster has a user \"{}\" already", sanitize(name));
    Error::conflict(ErrorCode::NameTaken, sentence).with_field("name")
}

/// Returns the account that [`record`] kept for an undo. `None` if the user did not exist.
async fn previous_account(
    app: &App,
    conn: &mut sqlx::AnyConnection,
    cluster: &ClusterId,
) -> Result<Option<DbAccount>> {
    let stored = store::secrets::get(conn, app.store.sealer(), cluster.as_str(), BEFORE).await?;
    stored
        .and_then(|stored| serde_json::from_str(stored.reveal()).ok())
        .ok_or_else(|| Error::internal("the previous account is missing"))
}

/// Like [`apply`], with `account` in place of the stored one. `None` removes the user from the
/// nodes.
async fn apply_as(
    cx: &StepContext<App>,
    mut topology: Topology,
    name: &str,
    account: Option<DbAccount>,
) -> Result<()> {
    topology.accounts.set(name, account);
    apply(cx, &topology, name).await
}

/// Makes the user on the nodes match `topology`. The nodes get the access rules of an enabled user
/// first, so that it never exists without them. They get the rules again after the change on the
/// primary, which ends the sessions of a user that can no longer log in.
async fn apply(cx: &StepContext<App>, topology: &Topology, name: &str) -> Result<()> {
    if topology.accounts.find(name).is_some_and(|account| !account.user.disabled) {
        enforce(cx, topology, name).await?;
    }
    call_agent(cx, ApplyUser { plan: topology.primary_plan()?, name: name.into() }).await?;
    enforce(cx, topology, name).await?;
    // A failure of the connection pooler does not fail the step: it is shown with the cluster, and
    // the pooler gets the user later.
    let _ = pooling::ensure_running(&cx.app, topology).await;
    Ok(())
}

async fn disconnect(cx: &StepContext<App>, topology: &Topology, name: &str) -> Result<()> {
    for node in topology.primary_first() {
        call_agent(cx, DisconnectUser { plan: topology.plan(node)?, name: name.into() }).await?;
    }
    Ok(())
}

/// Gives every node the part of the user that is not replicated, such as its access rules.
async fn enforce(cx: &StepContext<App>, topology: &Topology, name: &str) -> Result<()> {
    for node in topology.primary_first() {
        call_agent(cx, EnforceUser { plan: topology.plan(node)?, name: name.into() }).await?;
    }
    Ok(())
}
