//! The handlers that change which backup storages clusters use.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted},
        on_cluster::find,
    },
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::backups::back_up::BackUp,
    requests::{clusters, storages::retire},
    services::storages,
};
use mainstay_model::Message;

/// Adds a storage to a cluster, and starts a backup.
pub(crate) async fn add(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::UseStorage>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let storage = clusters::storages::resolve(&shared.app, &cluster, &body.storage).await?;
    if query.is_true("dry_run") {
        let contents =
            if cluster.pitr.is_some() { "backups and the WAL archive" } else { "backups" };
        let summary = format!(
            "the {contents} of cluster {} will also go to storage {}, beginning now",
            cluster.name, storage.name
        );
        return DryRunPlan::of::<BackUp>(summary).planned(&shared).await;
    }
    let (backup, operation) =
        clusters::storages::add(&shared.app, &caller.actor, &cluster, &storage).await?;
    accepted(&shared, &operation, Some(("backup", backup.as_str()))).await
}

/// Forgets a lost storage and what it holds. Everything that used it then uses the storage `local`.
pub(crate) async fn retire(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let row = storages::resolve(&shared.app, &caller.project.id, &id).await?;
    caller.on("storage", row.id.as_str(), row.name.as_str());
    if query.is_true("dry_run") {
        let summary = vec![
            format!(
                "Mainstay will forget storage {} and what it holds; nothing will be deleted there",
                row.name
            )
            .into(),
            "clusters, schedules and WAL archives that use it will use the storage local instead"
                .into(),
        ];
        let warnings =
            retire::plan(&shared.app, &row).await?.into_iter().map(Message::from).collect();
        return Ok(Json(crate::views::dry_run_plan("immediate", summary, warnings)).into_response());
    }
    retire::run(&shared.app, &row, body.confirm.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
