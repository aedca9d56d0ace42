//! The handlers for restore tests of a cluster. They are started with a backup: [`super::backups`].

use crate::{
    auth::Caller,
    body::Query,
    problem::Answer,
    routes::{answers::page, on_cluster::find},
    shared::ApiState,
};
use axum::{
    Extension,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::backups::restore_tests;
use mainstay_model::{assertion::with_marked_results, restore_test::RestoreTestRecord};

fn view(record: RestoreTestRecord) -> dto::DrillRun {
    dto::DrillRun {
        id: record.id.to_string(),
        backup: record.backup.to_string(),
        storage: record.storage.map(|(_, name)| name),
        engine_version: mainstay_model::build::plain_version(&record.engine_version).into(),
        at: record.at,
        result: record.result.into(),
        seconds: record.seconds,
        reason: record.reason,
        checks: with_marked_results(record.checks),
    }
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    Ok(page(restore_tests::list(&shared.app, &cluster, &query.paging()?).await?, view)
        .into_response())
}
