//! Restore tests, including those that could not run.

use crate::{
    App,
    requests::call::{self, Call},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Result, assertion::with_marked_results, build::plain_version, cluster::Cluster,
    restore_test::RestoreTestRecord,
};
use mainstay_store::{self as store, Page, Paging};

/// Lists the cluster's restore tests, newest first.
pub async fn list(
    app: &App,
    cluster: &Cluster,
    paging: &Paging,
) -> Result<Page<RestoreTestRecord>> {
    store::restore_test_results::list(&mut *app.store.read().await?, &cluster.id, paging).await
}

pub async fn list_drills(call: Call, id: String) -> Result<dto::List<dto::DrillRun>> {
    let cluster = call.cluster(&id).await?;
    Ok(call::list(list(&call.app, &cluster, &call.query.paging()?).await?, view))
}

fn view(record: RestoreTestRecord) -> dto::DrillRun {
    dto::DrillRun {
        id: record.id.to_string(),
        backup: record.backup.to_string(),
        storage: record.storage.map(|(_, name)| name),
        engine_version: plain_version(&record.engine_version).into(),
        at: record.at,
        result: record.result.into(),
        seconds: record.seconds,
        reason: record.reason,
        checks: with_marked_results(record.checks),
    }
}
