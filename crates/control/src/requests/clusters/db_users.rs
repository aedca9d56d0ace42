//! Database users, databases and replication slots of a cluster.
//!
//! The `plan_` functions validate a change of a user, and return the state of its operation.
//! [`set`] then submits it.

use crate::{
    Actor, App, app,
    ops::clusters::{
        set_database::{self, SetDatabase},
        set_db_user::{self, Change, Overlap, SetDbUser},
    },
    plan::hosts::builds::{Exposure, require_accepted},
    requests::submit::submit,
    services::{
        clusters::{
            load_serving_topology, require_managed, slots,
            topology::{self, Topology},
        },
        hosts::{engines, placement::USER_EXPIRY_PROTOCOL},
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, OperationId, Result,
    cluster::Cluster,
    credentials::Accounts,
    db_user::{Database, DbAccount, DbUser, MAX_USERS, ReplicationSlot, check_name, check_overlap},
    error::{closest_name, sanitize},
};
use mainstay_rpc::verbs::{
    CheckDatabase, CheckUser, CheckUserChange, CheckUserRemoval, DropReplicationSlot,
    ListDatabases, NameSecondLogin,
};

pub async fn list(app: &App, cluster: &Cluster) -> Result<Vec<DbUser>> {
    require_managed(cluster)?;
    Ok(topology::load(app, &cluster.id)
        .await?
        .accounts
        .users
        .into_iter()
        .map(|account| account.user)
        .collect())
}

fn not_found<'a>(noun: &str, name: &str, known: impl Iterator<Item = &'a String>) -> Error {
    match closest_name(name, known.map(String::as_str)) {
        Some(similar) => {
            Error::not_found(noun, name).with_hint(format!("did you mean {}?", sanitize(similar)))
        }
        None => Error::not_found(noun, name),
    }
}

/// Finds a user's account. The cluster's own user and a user's second login are refused, with a
/// hint.
pub(crate) fn find<'a>(
    cluster: &Cluster,
    accounts: &'a Accounts,
    name: &str,
) -> Result<&'a DbAccount> {
    if name == accounts.user.user {
        let show = ActionKind::ShowCredentials.on(&cluster.name);
        let rotate = ActionKind::RotateCredentials.on(&cluster.name);
        let sentence = format!("user {name} is the cluster's own user; see {show} and {rotate}");
        return Err(Error::invalid("name", sentence).with_actions([show, rotate]));
    }
    if let Some(owner) =
        accounts.users.iter().find(|account| account.second_login.as_deref() == Some(name))
    {
        let hint = format!(
            "{name} is the second login of the user {0}; name {0} instead",
            owner.user.name
        );
        return accounts.find(name).ok_or_else(|| Error::not_found("user", name).with_hint(hint));
    }
    accounts.find(name).ok_or_else(|| {
        not_found("user", name, accounts.users.iter().map(|account| &account.user.name))
    })
}

/// Returns the cluster's topology. Each node has access rules of its own, so all hosts must answer.
async fn load_if_all_hosts_answer(app: &App, cluster: &Cluster) -> Result<Topology> {
    let topology = load_serving_topology(app, cluster).await?;
    crate::services::clusters::preconditions::require_hosts(app, topology.primary_first()).await?;
    Ok(topology)
}

/// Fails if the user expires, and a host is so old that it would ignore that.
fn require_expiry(app: &App, topology: &Topology, user: &DbUser) -> Result<()> {
    let mut nodes = topology.nodes.iter().filter(|_| user.expires_at.is_some());
    nodes.try_for_each(|node| app.agent.require_protocol(node.host.as_ref(), USER_EXPIRY_PROTOCOL))
}

/// The error for enabling a user that has expired.
fn expired(cluster: &Cluster, name: &str) -> Error {
    let extend = ActionKind::ChangeDbUser.on(&cluster.name).target(name).with_args("--expires 30d");
    Error::conflict(ErrorCode::NotAllowed, format!("user {} has expired", sanitize(name)))
        .with_hint(format!("change its expiry first, for example with {extend}"))
        .with_action(extend)
}

/// Refuses to limit a user to `keys` if the cluster's build has a hole in such limits, unless
/// `accepted` names it.
pub async fn require_accepted_limits(
    app: &App,
    cluster: &Cluster,
    keys: &[String],
    accepted: &[String],
) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let engine = engines::get(app, &cluster.engine).await?;
    require_accepted(&engine, &cluster.version, Exposure::PrefixUser, accepted)
}

pub async fn plan_create(app: &App, cluster: &Cluster, user: DbUser) -> Result<set_db_user::State> {
    user.validate(engines::get(app, &cluster.engine).await?.category.known().unwrap_or_default())?;
    let topology = load_if_all_hosts_answer(app, cluster).await?;
    if user.name == topology.accounts.user.user || topology.accounts.has_login(&user.name) {
        return Err(set_db_user::exists(&user.name));
    }
    if topology.accounts.users.len() >= MAX_USERS {
        return Err(Error::conflict(
            ErrorCode::TooManyUsers,
            format!("a cluster can have at most {MAX_USERS} users; delete one first"),
        ));
    }
    require_expiry(app, &topology, &user)?;
    app.agent.call(&CheckUser { plan: topology.primary_plan()?, user: user.clone() }).await?;
    with_replication_settings(
        app,
        cluster,
        set_db_user::State::new(&cluster.id, user, Change::Create),
    )
    .await
}

/// For a replication user, adds the server settings that it needs to the operation.
async fn with_replication_settings(
    app: &App,
    cluster: &Cluster,
    state: set_db_user::State,
) -> Result<set_db_user::State> {
    let needed = engines::properties(app, &cluster.engine)
        .await?
        .map(|facts| facts.replication_settings)
        .filter(|_| state.user.is_replication_user());
    Ok(match needed.filter(|needed| !needed.is_empty()) {
        Some(needed) => state.with_settings(cluster, needed),
        None => state,
    })
}

/// Plans a change of a user, whose new rights and limits `change` sets. Also returns notes on what
/// changes besides the user.
pub async fn plan_set(
    app: &App,
    cluster: &Cluster,
    name: &str,
    change: impl FnOnce(DbUser) -> DbUser,
) -> Result<(set_db_user::State, Vec<String>)> {
    let topology = load_if_all_hosts_answer(app, cluster).await?;
    let before = find(cluster, &topology.accounts, name)?.user.clone();
    let after = change(before.clone());
    after
        .validate(engines::get(app, &cluster.engine).await?.category.known().unwrap_or_default())?;
    require_expiry(app, &topology, &after)?;
    let stays_disabled = after.disabled && after.expires_at != before.expires_at;
    let replaces_grants = before.keeps_grants && !after.keeps_grants;
    let disconnects = !before.has_same_rights(&after);
    let did_replicate = before.is_replication_user();
    let mut notes = app
        .agent
        .call(&CheckUserChange { plan: topology.primary_plan()?, before, after: after.clone() })
        .await?;
    if stays_disabled {
        notes.push(format!("user {} stays disabled until you enable it", sanitize(name)));
    }
    let state = set_db_user::State {
        disconnects,
        replaces_grants,
        ..set_db_user::State::new(&cluster.id, after, Change::Set)
    };
    Ok((
        if did_replicate { state } else { with_replication_settings(app, cluster, state).await? },
        notes,
    ))
}

/// Plans a rotation after which the old password works for so many seconds.
pub async fn plan_overlap(
    app: &App,
    cluster: &Cluster,
    name: &str,
    seconds: u32,
) -> Result<set_db_user::State> {
    check_overlap(seconds)?;
    let topology = load_if_all_hosts_answer(app, cluster).await?;
    let user = find(cluster, &topology.accounts, name)?.user.clone();
    set_db_user::check_no_overlap(&user)?;
    let second_login = app
        .agent
        .call(&NameSecondLogin { plan: topology.primary_plan()?, name: name.into() })
        .await?;
    Ok(set_db_user::State {
        overlap: Some(Overlap { seconds, second_login }),
        ..set_db_user::State::new(&cluster.id, user, Change::Rotate)
    })
}

/// Plans a change that has no further arguments, such as a rotation or a deletion. Also returns
/// notes on what changes besides the user.
pub async fn plan_change(
    app: &App,
    cluster: &Cluster,
    name: &str,
    change: Change,
) -> Result<(set_db_user::State, Vec<String>)> {
    let topology = load_if_all_hosts_answer(app, cluster).await?;
    let account = find(cluster, &topology.accounts, name)?;
    let user = account.user.clone();
    let notes = match change {
        Change::Rotate if account.old_password.is_some() => {
            vec!["the old password of the last rotation ends too".into()]
        }
        // This only checks that the primary answers.
        Change::EndOverlap => {
            app.agent
                .call(&CheckUserChange {
                    plan: topology.primary_plan()?,
                    before: user.clone(),
                    after: user.clone(),
                })
                .await?
        }
        Change::Enable if user.has_expired(app.now()) => return Err(expired(cluster, name)),
        // A masked copy inherits its users, and the engine may not admit each of them there.
        Change::Enable if cluster.is_masked() && user.is_replication_user() => {
            app.agent
                .call(&CheckUserChange {
                    plan: topology.primary_plan()?,
                    before: user.clone(),
                    after: DbUser { disabled: false, ..user.clone() },
                })
                .await?
        }
        Change::Delete => {
            app.agent
                .call(&CheckUserRemoval { plan: topology.primary_plan()?, name: name.into() })
                .await?
        }
        _ => vec![],
    };
    Ok((set_db_user::State::new(&cluster.id, user, change), notes))
}

/// Submits a planned change. A deletion must be confirmed with the user's name.
pub async fn set(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    state: &set_db_user::State,
    confirm: Option<&str>,
) -> Result<OperationId> {
    if state.change == Change::Delete {
        app::require_confirmation(confirm, &state.user.name)?;
    }
    submit::<SetDbUser>(app, by, cluster, state).await
}

pub async fn list_databases(app: &App, cluster: &Cluster) -> Result<Vec<Database>> {
    app.agent
        .call(&ListDatabases { plan: load_serving_topology(app, cluster).await?.primary_plan()? })
        .await
}

pub async fn validate_new_database(app: &App, cluster: &Cluster, name: &str) -> Result<()> {
    check_name("name", name)?;
    if list_databases(app, cluster).await?.iter().any(|database| database.name == name) {
        let sentence = format!("the cluster has a database \"{}\" already", sanitize(name));
        return Err(Error::conflict(ErrorCode::DatabaseExists, sentence).with_field("name"));
    }
    app.agent
        .call(&CheckDatabase {
            plan: load_serving_topology(app, cluster).await?.primary_plan()?,
            name: name.into(),
        })
        .await
        .map(drop)
}

/// Returns the database, and the names of the users that are limited to it. Fails if it does not
/// exist or is the cluster's default database.
pub async fn removable_database(
    app: &App,
    cluster: &Cluster,
    name: &str,
) -> Result<(Database, Vec<String>)> {
    let all = list_databases(app, cluster).await?;
    let database_row = all
        .iter()
        .find(|database| database.name == name)
        .ok_or_else(|| not_found("database", name, all.iter().map(|d| &d.name)))?;
    if database_row.default {
        let sentence = format!(
            "database {} is in the cluster's connection URL and cannot be deleted",
            sanitize(name)
        );
        return Err(Error::conflict(ErrorCode::DefaultDatabase, sentence));
    }
    let users = list(app, cluster)
        .await?
        .into_iter()
        .filter(|user| user.databases.contains(&database_row.name));
    Ok((database_row.clone(), users.map(|user| user.name).collect()))
}

pub async fn create_database(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    name: &str,
) -> Result<OperationId> {
    let state = set_database::State {
        cluster: cluster.id.clone(),
        name: name.into(),
        wanted: true,
        backup: None,
        skips_backup: false,
        until: None,
        allows_data_loss: false,
        fingerprint: None,
    };
    submit::<SetDatabase>(app, by, cluster, &state).await
}

pub async fn delete_database(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    name: &str,
    skips_backup: bool,
    confirm: Option<&str>,
) -> Result<OperationId> {
    app::require_confirmation(confirm, name)?;
    let state = set_database::State {
        cluster: cluster.id.clone(),
        name: name.into(),
        wanted: false,
        backup: None,
        skips_backup,
        until: None,
        allows_data_loss: by.allows_data_loss,
        fingerprint: None,
    };
    if !skips_backup {
        state.guard_data(app).await?;
    }
    submit::<SetDatabase>(app, by, cluster, &state).await
}

pub async fn list_slots(app: &App, cluster: &Cluster) -> Result<Vec<ReplicationSlot>> {
    slots::list(app, &load_serving_topology(app, cluster).await?).await
}

pub async fn remove_slot(
    app: &App,
    cluster: &Cluster,
    name: &str,
    confirm: Option<&str>,
) -> Result<()> {
    let all = list_slots(app, cluster).await?;
    if all.iter().all(|slot| slot.name != name) {
        return Err(not_found("replication slot", name, all.iter().map(|slot| &slot.name)));
    }
    app::require_confirmation(confirm, name)?;
    app.agent
        .call(&DropReplicationSlot {
            plan: load_serving_topology(app, cluster).await?.primary_plan()?,
            name: name.into(),
        })
        .await?;
    slots::forget(app, &cluster.id, name).await
}
