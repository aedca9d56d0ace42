//! The handlers for databases and replication slots.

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
    Extension,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::set_database::SetDatabase, requests::clusters::db_users,
    services::clusters::slots,
};
use mainstay_model::{amount::approximate_size, error::sanitize, text::pluralize};

/// The cluster and the name of the database or slot in the path.
type Named = Path<(String, String)>;

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    Ok(part(
        &query,
        db_users::list_databases(&shared.app, &find(&shared, &caller, &id).await?).await?,
        |database| &database.name,
    )?
    .into_response())
}

pub(crate) async fn create(on: OnCluster, Body(body): Body<dto::CreateDatabase>) -> Answer {
    let shared = &on.shared;
    let cluster = on.cluster().await?;
    db_users::validate_new_database(&shared.app, &cluster, &body.name).await?;
    if on.is_dry_run() {
        let dry_run = DryRunPlan::of::<SetDatabase>(format!(
            "database {} will be created in {}",
            sanitize(&body.name),
            cluster.name
        ));
        // One operation both creates and deletes databases. The steps of a deletion are left out.
        return dry_run
            .without(&["fingerprint", "back_up", "delete"])
            .locking(cluster.id.as_str())
            .planned(shared)
            .await;
    }
    accepted(
        shared,
        &db_users::create_database(&shared.app, &on.caller.actor, &cluster, &body.name).await?,
        None,
    )
    .await
}

pub(crate) async fn delete(
    on: OnCluster,
    Path((_, name)): Named,
    Body(body): Body<dto::DeleteDatabase>,
) -> Answer {
    let shared = &on.shared;
    let cluster = on.cluster().await?;
    let (database, users) = db_users::removable_database(&shared.app, &cluster, &name).await?;
    if on.is_dry_run() {
        let size = database
            .size_bytes
            .map(|bytes| format!(" ({})", approximate_size(bytes)))
            .unwrap_or_default();
        let dry_run = DryRunPlan::of::<SetDatabase>(format!(
            "database {}{size} of {} will be deleted; its connections will be closed",
            sanitize(&name),
            cluster.name
        ));
        let dry_run = match body.skip_backup {
            true => dry_run.without(&["fingerprint", "back_up"]).warning(vec![
                "no backup will be made: what was written since the last backup will be lost",
            ]),
            false => dry_run
                .also(format!("the cluster will be backed up first; that backup will be kept for {}", pluralize(shared.app.options.final_backup_days, "day")))
                .warning(Vec::from_iter(cluster.pitr.is_none().then_some(
                    "if clients write to the database during that backup, it is deleted only if data loss is allowed",
                ))),
        };
        let dry_run = dry_run.warning(
            users
                .iter()
                .map(|user| format!("user {} is limited to this database", sanitize(user)))
                .collect(),
        );
        let dry_run = dry_run.warning(
            slots::database_deletion_warning(&shared.app, &cluster.id, &name)
                .await?
                .into_iter()
                .collect(),
        );
        let allows_data_loss = on.caller.actor.allows_data_loss;
        let dry_run = dry_run.without(if allows_data_loss { &["fingerprint"] } else { &[] });
        return dry_run.without(&["create"]).locking(cluster.id.as_str()).planned(shared).await;
    }
    let operation = db_users::delete_database(
        &shared.app,
        &on.caller.actor,
        &cluster,
        &name,
        body.skip_backup,
        body.confirm.as_deref(),
    )
    .await?;
    accepted(shared, &operation, None).await
}

pub(crate) async fn slots(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    Ok(part(
        &query,
        db_users::list_slots(&shared.app, &find(&shared, &caller, &id).await?).await?,
        |slot| &slot.name,
    )?
    .into_response())
}

pub(crate) async fn delete_slot(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, name)): Named,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    db_users::remove_slot(
        &shared.app,
        &find(&shared, &caller, &id).await?,
        &name,
        body.confirm.as_deref(),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
