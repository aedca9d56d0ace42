//! Database users of a cluster.

use crate::{
    App,
    app::require_confirmation,
    ops::clusters::set_db_user::{self, Change, Overlap, SetDbUser},
    plan::{
        hosts::builds::{Exposure, require_accepted},
        monitoring::connections::LastDbLogin,
    },
    requests::{
        call::{Call, Plan, Preview},
        monitoring::connections,
        submit::submit,
    },
    services::{
        clusters::{
            load_serving_topology, require_managed,
            topology::{self, Topology},
        },
        hosts::{engines, placement::USER_EXPIRY_PROTOCOL},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Result,
    amount::format_duration,
    cluster::Cluster,
    credentials::Accounts,
    db_user::{DbAccess, DbAccount, DbUser, MAX_USERS, check_overlap, parse_expiry},
    error::{closest_name, sanitize},
};
use mainstay_rpc::verbs::{CheckUser, CheckUserChange, CheckUserRemoval, NameSecondLogin};

pub async fn list_db_users(call: Call, id: String) -> Result<dto::List<dto::DbUser>> {
    let cluster = call.cluster(&id).await?;
    require_managed(&cluster)?;
    let accounts = topology::load(&call.app, &cluster.id).await?.accounts.users;
    let last_logins = connections::last_logins(&call.app, &cluster).await?;
    let mut users = vec![];
    for account in accounts {
        let last_login = last_logins.get(&account.user.name).copied().unwrap_or_default();
        users.push(view(account.user, last_login));
    }
    call.query.page(users, |user| &user.name)
}

fn view(user: DbUser, last_login: LastDbLogin) -> dto::DbUser {
    let access = match user.access {
        // An imported user keeps its own grants, which fit no level. Released clients know only
        // levels, so it is shown with the highest one that it may reach.
        _ if user.keeps_grants => dto::AccessLevel::Owner,
        DbAccess::ReadOnly if user.is_consumer => dto::AccessLevel::Consume,
        DbAccess::ReadOnly => dto::AccessLevel::ReadOnly,
        DbAccess::ReadWrite => dto::AccessLevel::ReadWrite,
        DbAccess::Owner => dto::AccessLevel::Owner,
        DbAccess::Replication => dto::AccessLevel::Replication,
    };
    dto::DbUser {
        name: user.name,
        access: access.into(),
        databases: user.databases,
        keys: user.keys,
        disabled: user.disabled,
        created_at: user.created_at,
        connection_limit: user.connection_limit.filter(|limit| *limit > 0),
        statement_timeout_ms: user.statement_timeout_ms,
        login: user.login,
        old_password_until: user.old_password_until,
        keeps_grants: user.keeps_grants,
        binary_log: user.binary_log,
        expires_at: user.expires_at,
        last_login_at: last_login.recorded.map(|(at, _)| at),
        last_login_address: last_login.recorded.map(|(_, address)| address.to_string()),
        last_login_certain: last_login.is_certain,
    }
}

fn with_level(user: DbUser, level: dto::AccessLevel) -> DbUser {
    let access = match level {
        dto::AccessLevel::ReadOnly | dto::AccessLevel::Consume => DbAccess::ReadOnly,
        dto::AccessLevel::ReadWrite => DbAccess::ReadWrite,
        dto::AccessLevel::Owner => DbAccess::Owner,
        dto::AccessLevel::Replication => DbAccess::Replication,
    };
    DbUser { is_consumer: level == dto::AccessLevel::Consume, ..user.with_access(access) }
}

pub(super) fn not_found<'a>(
    noun: &str,
    name: &str,
    known: impl Iterator<Item = &'a String>,
) -> Error {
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

/// Refuses to limit a user to `keys` if the cluster's build has a known vulnerability in such
/// limits, unless `accepted` names that vulnerability.
async fn require_accepted_limits(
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

pub async fn create_db_user(call: Call, id: String, request: dto::CreateDbUser) -> Result<Plan> {
    let app = &call.app;
    let cluster = call.unchanged_cluster(&id).await?;
    let now = app.now();
    let expiry = request.expires.as_deref().map(|text| parse_expiry(text, now)).transpose()?;
    require_accepted_limits(app, &cluster, &request.keys, &request.accept_vulnerabilities).await?;
    let reader = DbUser::new(request.name, DbAccess::ReadOnly, now);
    let user = DbUser {
        databases: request.databases,
        keys: request.keys,
        binary_log: request.binary_log.unwrap_or(false),
        expires_at: expiry.flatten(),
        ..with_level(reader, request.access)
    };
    let user = user.with_limits(request.connection_limit, request.statement_timeout_ms);
    user.validate(engines::get(app, &cluster.engine).await?.category.known().unwrap_or_default())?;
    let topology = load_if_all_hosts_answer(app, &cluster).await?;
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
    let state = set_db_user::State::new(&cluster.id, user, Change::Create);
    let state = with_replication_settings(app, &cluster, state).await?;
    Ok(into_plan(call, cluster, state, vec![], None))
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

pub async fn set_db_user(
    call: Call,
    id: String,
    name: String,
    request: dto::PatchDbUser,
) -> Result<Plan> {
    let app = &call.app;
    let cluster = call.unchanged_cluster(&id).await?;
    let now = app.now();
    let expiry = request.expires.as_deref().map(|text| parse_expiry(text, now)).transpose()?;
    let keys = request.keys.as_deref().unwrap_or_default();
    require_accepted_limits(app, &cluster, keys, &request.accept_vulnerabilities).await?;
    let topology = load_if_all_hosts_answer(app, &cluster).await?;
    let before = find(&cluster, &topology.accounts, &name)?.user.clone();
    let mut after = DbUser { expires_at: expiry.unwrap_or(before.expires_at), ..before.clone() };
    if let Some(access) = request.access {
        after = with_level(after, access);
    }
    after.binary_log = request.binary_log.unwrap_or(after.binary_log);
    after.databases = request.databases.unwrap_or(after.databases);
    after.keys = request.keys.unwrap_or(after.keys);
    let after = after.with_limits(request.connection_limit, request.statement_timeout_ms);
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
        notes.push(format!("user {} stays disabled until you enable it", sanitize(&name)));
    }
    let state = set_db_user::State {
        disconnects,
        replaces_grants,
        ..set_db_user::State::new(&cluster.id, after, Change::Set)
    };
    let state =
        if did_replicate { state } else { with_replication_settings(app, &cluster, state).await? };
    Ok(into_plan(call, cluster, state, notes, None))
}

/// Gives the user a new password. With `overlap_seconds`, the old one keeps working for that long.
/// The body may be `null`, as for every route without one.
pub async fn rotate_db_user(
    call: Call,
    id: String,
    name: String,
    request: Option<dto::RotateDbUser>,
) -> Result<Plan> {
    let Some(seconds) = request.and_then(|request| request.overlap_seconds) else {
        return change_user(call, &id, &name, Change::Rotate, None).await;
    };
    let cluster = call.unchanged_cluster(&id).await?;
    check_overlap(seconds)?;
    let topology = load_if_all_hosts_answer(&call.app, &cluster).await?;
    let user = find(&cluster, &topology.accounts, &name)?.user.clone();
    set_db_user::check_no_overlap(&user)?;
    let second_login =
        call.app.agent.call(&NameSecondLogin { plan: topology.primary_plan()?, name }).await?;
    // Some engines allow one password for each login, so rotations alternate between two logins.
    // `user.login` is set while the second one is current.
    let note = second_login.as_ref().map(|second| {
        let next = sanitize(if user.login.is_some() { &user.name } else { second });
        let current = sanitize(user.login_name());
        format!(
            "the new password is for the login {next}, not {current}: applications need both the new name and the new password"
        )
    });
    let state = set_db_user::State {
        overlap: Some(Overlap { seconds, second_login }),
        ..set_db_user::State::new(&cluster.id, user, Change::Rotate)
    };
    Ok(into_plan(call, cluster, state, Vec::from_iter(note), None))
}

/// Ends the overlap of a rotation early, so that the old password stops working.
pub async fn end_db_user_overlap(call: Call, id: String, name: String) -> Result<Plan> {
    change_user(call, &id, &name, Change::EndOverlap, None).await
}

pub async fn disable_db_user(call: Call, id: String, name: String) -> Result<Plan> {
    change_user(call, &id, &name, Change::Disable, None).await
}

pub async fn enable_db_user(call: Call, id: String, name: String) -> Result<Plan> {
    change_user(call, &id, &name, Change::Enable, None).await
}

pub async fn delete_db_user(
    call: Call,
    id: String,
    name: String,
    request: dto::Confirm,
) -> Result<Plan> {
    change_user(call, &id, &name, Change::Delete, request.confirm).await
}

async fn change_user(
    call: Call,
    id: &str,
    name: &str,
    change: Change,
    confirm: Option<String>,
) -> Result<Plan> {
    let cluster = call.unchanged_cluster(id).await?;
    let (state, notes) = plan_change(&call.app, &cluster, name, change).await?;
    Ok(into_plan(call, cluster, state, notes, confirm))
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

/// Only a dry run shows the `warnings`. A deletion must be confirmed with the user's name.
fn into_plan(
    call: Call,
    cluster: Cluster,
    state: set_db_user::State,
    mut warnings: Vec<String>,
    confirm: Option<String>,
) -> Plan {
    if state.configure.as_ref().is_some_and(|configure| configure.settings != cluster.settings) {
        warnings.push(
            "the settings for replication will be turned on; they take effect after a restart"
                .into(),
        );
    }
    let user = sanitize(&state.user.name);
    let summary = format!("user {user} of {} {}", cluster.name, describe_change(&state));
    let preview = Preview::of::<SetDbUser>(summary)
        .without(&state.idle_steps())
        .warn(warnings)
        .locking(cluster.id.as_str());
    Plan::start(preview, async move {
        if state.change == Change::Delete {
            require_confirmation(confirm.as_deref(), &state.user.name)?;
        }
        submit::<SetDbUser>(&call.app, &call.actor, &cluster, &state).await
    })
}

/// Describes the change to the user, as the end of a sentence.
fn describe_change(state: &set_db_user::State) -> String {
    let access = if state.user.is_consumer { "consume" } else { state.user.access.as_str() };
    let expiry = state.user.expires_at.map(|at| format!("; it expires at {}", at.format_utc()));
    let expiry = expiry.unwrap_or_default();
    match (state.change, &state.overlap) {
        (Change::Create, _) => format!("will be created with {access} access{expiry}"),
        (Change::Set, _) if state.disconnects => {
            format!(
                "will get new rights, with {access} access; open connections will be closed{expiry}"
            )
        }
        (Change::Set, _) => {
            format!("will keep its rights; its limits will apply to new connections{expiry}")
        }
        (Change::Rotate, None) => "will get a new password; open connections will be kept".into(),
        (Change::Rotate, Some(overlap)) => {
            let time = format_duration(u64::from(overlap.seconds) * 1000);
            format!(
                "will get a new password; the old one will work for {time} more, and open connections will be kept"
            )
        }
        (Change::EndOverlap, _) => {
            "will be able to log in with its current password only; open connections will be kept"
                .into()
        }
        (Change::Disable, _) => {
            "will no longer be able to log in; open connections will be closed".into()
        }
        (Change::Enable, _) => "will be able to log in again".into(),
        (Change::Delete, _) => "will be deleted; open connections will be closed".into(),
    }
}
