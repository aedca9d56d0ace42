//! Restore tests of a cluster. They are started with a backup: [`super::backups`].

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
use mainstay_model::restore_test::RestoreTestRecord;

fn view(d: RestoreTestRecord) -> dto::DrillRun {
    dto::DrillRun {
        id: d.id.to_string(),
        backup: d.backup.to_string(),
        storage: d.storage.map(|(_, name)| name),
        engine_version: mainstay_model::build::plain_version(&d.engine_version).into(),
        at: d.at,
        result: d.result.into(),
        seconds: d.seconds,
        reason: d.reason,
        checks: d.checks,
    }
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    Ok(page(restore_tests::list(&s.app, &cluster, &q.paging()?).await?, view).into_response())
}
