//! Restore tests, including those that could not run.

use crate::App;
use mainstay_model::{Result, cluster::Cluster, drill::DrillRecord};
use mainstay_store::{self as store, Page, Paging};

/// Newest first.
pub async fn list(app: &App, cluster: &Cluster, paging: &Paging) -> Result<Page<DrillRecord>> {
    store::drills::list(&mut *app.store.read().await?, &cluster.id, paging).await
}
