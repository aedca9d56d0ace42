//! Restore tests, including those that could not run.

use crate::App;
use mainstay_model::{Result, cluster::Cluster, restore_test::RestoreTestRecord};
use mainstay_store::{self as store, Page, Paging};

/// Lists the cluster's restore tests, newest first.
pub async fn list(
    app: &App,
    cluster: &Cluster,
    paging: &Paging,
) -> Result<Page<RestoreTestRecord>> {
    store::restore_test_results::list(&mut *app.store.read().await?, &cluster.id, paging).await
}
