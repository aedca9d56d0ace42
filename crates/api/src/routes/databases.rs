//! Databases and replication slots.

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
use mainstay_model::{amount::approximate_size, error::sanitize};

type Named = Path<(String, String)>;

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    Ok(part(&q, db_users::databases(&s.app, &find(&s, &c, &id).await?).await?, |database| {
        &database.name
    })?
    .into_response())
}

pub(crate) async fn create(on: OnCluster, Body(b): Body<dto::CreateDatabase>) -> Answer {
    let s = &on.shared;
    let cluster = on.cluster().await?;
    db_users::check_new_database(&s.app, &cluster, &b.name).await?;
    if on.is_dry_run() {
        let would = DryRunPlan::of::<SetDatabase>(format!(
            "database {} will be created in {}",
            sanitize(&b.name),
            cluster.name
        ));
        return would.without(&["back_up", "delete"]).locking(cluster.id.as_str()).planned(s).await;
    }
    accepted(
        s,
        &db_users::create_database(&s.app, &on.caller.actor, &cluster, &b.name).await?,
        None,
    )
    .await
}

pub(crate) async fn delete(
    on: OnCluster,
    Path((_, name)): Named,
    Body(b): Body<dto::DeleteDatabase>,
) -> Answer {
    let s = &on.shared;
    let cluster = on.cluster().await?;
    let (database, users) = db_users::removable_database(&s.app, &cluster, &name).await?;
    if on.is_dry_run() {
        let size = database
            .size_bytes
            .map(|bytes| format!(" ({})", approximate_size(bytes)))
            .unwrap_or_default();
        let would = DryRunPlan::of::<SetDatabase>(format!(
            "database {}{size} of {} will be deleted; its connections will be closed",
            sanitize(&name),
            cluster.name
        ));
        let would = match b.skip_backup {
            true => would.without(&["back_up"]).warning(vec![
                "no backup will be made: what was written since the last backup will be lost",
            ]),
            false => would
                .also(format!(
                    "the cluster will be backed up first; that backup will be kept for {} days",
                    s.app.options.final_backup_days
                ))
                .warning(vec![
                    "what is written to the database during that backup may be missing from it",
                ]),
        };
        let would = would.warning(
            users
                .iter()
                .map(|user| format!("user {} is limited to this database", sanitize(user)))
                .collect(),
        );
        let would = would.warning(
            slots::lost_with_database(&s.app, &cluster.id, &name).await?.into_iter().collect(),
        );
        return would.without(&["create"]).locking(cluster.id.as_str()).planned(s).await;
    }
    let operation = db_users::delete_database(
        &s.app,
        &on.caller.actor,
        &cluster,
        &name,
        b.skip_backup,
        b.confirm.as_deref(),
    )
    .await?;
    accepted(s, &operation, None).await
}

pub(crate) async fn slots(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    Ok(part(&q, db_users::slots(&s.app, &find(&s, &c, &id).await?).await?, |slot| &slot.name)?
        .into_response())
}

pub(crate) async fn delete_slot(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, name)): Named,
    Body(b): Body<dto::Confirm>,
) -> Answer {
    db_users::remove_slot(&s.app, &find(&s, &c, &id).await?, &name, b.confirm.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
