//! The handlers for database users.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, part},
        on_cluster::{OnCluster, find},
    },
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::set_db_user::{self, Change, SetDbUser},
    plan::monitoring::connections::LastDbLogin,
    requests::{
        clusters::{self, db_users},
        monitoring::connections,
    },
};
use mainstay_model::{
    amount::format_duration,
    cluster::Cluster,
    db_user::{DbAccess, DbUser, parse_expiry},
    error::sanitize,
};

/// The cluster and the name of the user in the path.
type Named = Path<(String, String)>;

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let stored = db_users::list(&shared.app, &cluster).await?;
    let last_logins = connections::last_logins(&shared.app, &cluster).await?;
    let mut users: Vec<dto::DbUser> = vec![];
    for user in stored {
        let last_login = last_logins.get(&user.name).copied().unwrap_or_default();
        users.push(view(user, last_login));
    }
    Ok(part(&query, users, |user| &user.name)?.into_response())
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

fn view(user: DbUser, last_login: LastDbLogin) -> dto::DbUser {
    let access = match user.access {
        // Released clients know only the levels, so an imported user has the highest that it may reach.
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

pub(crate) async fn show_login(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let (user, database) = clusters::login::login_names(&shared.app, &cluster).await?;
    Ok(Json(dto::ClusterLogin { user, database }).into_response())
}

pub(crate) async fn show_credentials(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, name)): Named,
) -> Answer {
    let login =
        clusters::credentials_of(&shared.app, &find(&shared, &caller, &id).await?, Some(&name))
            .await?;
    Ok(Json(super::clusters::shown_credentials(login)).into_response())
}

pub(crate) async fn create(on: OnCluster, Body(body): Body<dto::CreateDbUser>) -> Answer {
    let cluster = on.cluster().await?;
    let now = on.shared.app.now();
    let expiry = body.expires.as_deref().map(|text| parse_expiry(text, now)).transpose()?;
    let accepted = &body.accept_vulnerabilities;
    db_users::require_accepted_limits(&on.shared.app, &cluster, &body.keys, accepted).await?;
    let reader = DbUser::new(body.name, DbAccess::ReadOnly, now);
    let user = DbUser {
        databases: body.databases,
        keys: body.keys,
        binary_log: body.binary_log.unwrap_or(false),
        expires_at: expiry.flatten(),
        ..with_level(reader, body.access)
    };
    let state = db_users::plan_create(
        &on.shared.app,
        &cluster,
        user.with_limits(body.connection_limit, body.statement_timeout_ms),
    )
    .await?;
    submit_or_plan(&on, &cluster, (state, vec![]), None).await
}

pub(crate) async fn set(
    on: OnCluster,
    Path((_, name)): Named,
    Body(body): Body<dto::PatchDbUser>,
) -> Answer {
    let cluster = on.cluster().await?;
    let now = on.shared.app.now();
    let expiry = body.expires.as_deref().map(|text| parse_expiry(text, now)).transpose()?;
    let keys = body.keys.as_deref().unwrap_or_default();
    let accepted = &body.accept_vulnerabilities;
    db_users::require_accepted_limits(&on.shared.app, &cluster, keys, accepted).await?;
    let patch = move |mut user: DbUser| {
        user.expires_at = expiry.unwrap_or(user.expires_at);
        if let Some(access) = body.access {
            user = with_level(user, access);
        }
        user.binary_log = body.binary_log.unwrap_or(user.binary_log);
        user.databases = body.databases.unwrap_or(user.databases);
        user.keys = body.keys.unwrap_or(user.keys);
        user.with_limits(body.connection_limit, body.statement_timeout_ms)
    };
    submit_or_plan(
        &on,
        &cluster,
        db_users::plan_set(&on.shared.app, &cluster, &name, patch).await?,
        None,
    )
    .await
}

/// Gives the user a new password. With `overlap_seconds`, the old one keeps working for that long.
/// The body may be `null`, as for every route without one.
pub(crate) async fn rotate(
    on: OnCluster,
    Path((_, name)): Named,
    Body(body): Body<Option<dto::RotateDbUser>>,
) -> Answer {
    let Some(seconds) = body.and_then(|body| body.overlap_seconds) else {
        return change(&on, &name, Change::Rotate, None).await;
    };
    let cluster = on.cluster().await?;
    let state = db_users::plan_overlap(&on.shared.app, &cluster, &name, seconds).await?;
    // Some engines allow one password for each login, so rotations alternate between two logins.
    // `user.login` is set while the second one is current.
    let notes = Vec::from_iter(state.overlap.as_ref().and_then(|overlap| overlap.second_login.as_ref()).map(|second| {
        let next = if state.user.login.is_some() { &state.user.name } else { second };
        let current = sanitize(state.user.login_name());
        format!(
            "the new password is for the login {}, not {current}: applications need both the new name and the new password",
            sanitize(next)
        )
    }));
    submit_or_plan(&on, &cluster, (state, notes), None).await
}

/// Ends the overlap of a rotation early, so that the old password stops working.
pub(crate) async fn end_overlap(on: OnCluster, Path((_, name)): Named) -> Answer {
    change(&on, &name, Change::EndOverlap, None).await
}

pub(crate) async fn disable(on: OnCluster, Path((_, name)): Named) -> Answer {
    change(&on, &name, Change::Disable, None).await
}

pub(crate) async fn enable(on: OnCluster, Path((_, name)): Named) -> Answer {
    change(&on, &name, Change::Enable, None).await
}

pub(crate) async fn delete(
    on: OnCluster,
    Path((_, name)): Named,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    change(&on, &name, Change::Delete, body.confirm.as_deref()).await
}

async fn change(on: &OnCluster, name: &str, change: Change, confirm: Option<&str>) -> Answer {
    let cluster = on.cluster().await?;
    submit_or_plan(
        on,
        &cluster,
        db_users::plan_change(&on.shared.app, &cluster, name, change).await?,
        confirm,
    )
    .await
}

/// Starts the operation that changes the user, or describes it for a dry run. `notes` are warnings
/// for the dry run only.
async fn submit_or_plan(
    on: &OnCluster,
    cluster: &Cluster,
    (state, notes): (set_db_user::State, Vec<String>),
    confirm: Option<&str>,
) -> Answer {
    if !on.is_dry_run() {
        return accepted(
            &on.shared,
            &db_users::set(&on.shared.app, &on.caller.actor, cluster, &state, confirm).await?,
            None,
        )
        .await;
    }
    let mut warnings = notes;
    if state.configure.as_ref().is_some_and(|configure| configure.settings != cluster.settings) {
        warnings.push(
            "the settings for replication will be turned on; they take effect after a restart"
                .into(),
        );
    }
    let dry_run = DryRunPlan::of::<SetDbUser>(format!(
        "user {} of {} {}",
        sanitize(&state.user.name),
        cluster.name,
        describe_change(&state)
    ));
    dry_run
        .without(&state.idle_steps())
        .warning(warnings)
        .locking(cluster.id.as_str())
        .planned(&on.shared)
        .await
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
