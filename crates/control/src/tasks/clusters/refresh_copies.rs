//! Refreshes copies of clusters when it is time.

use crate::{
    Actor, App, requests::clusters::test_copies, services::clusters::topology::cached_clusters,
};
use mainstay_model::{Result, cluster::Cluster};
use mainstay_operations::LockMode;

pub async fn all(app: &App) -> Result<()> {
    for topology in cached_clusters(app).await?.expected_running() {
        let cluster = &topology.cluster;
        let is_due = cluster
            .setup
            .copy
            .as_ref()
            .and_then(|copy| copy.next_at)
            .is_some_and(|at| at <= app.now());
        if !is_due || must_wait(app, cluster).await? {
            continue;
        }
        test_copies::schedule_next_refresh(app, cluster).await?;
        if let Err(e) = test_copies::refresh(app, &Actor::mainstay(), cluster).await {
            tracing::warn!(cluster = %cluster.name, inside = e.internal_detail, "the copy was not refreshed: {e}");
            test_copies::set_refresh_problem(app, cluster, Some(e.message)).await?;
        }
    }
    Ok(())
}

/// Whether another operation works on the copy, or keeps its source from the backup that the copy
/// needs.
async fn must_wait(app: &App, cluster: &Cluster) -> Result<bool> {
    if let Some(copy) = cluster.setup.copy.as_ref().filter(|copy| copy.latest)
        && app.runner.blocker(copy.source.as_str(), LockMode::Shared).await?.is_some()
    {
        return Ok(true);
    }
    Ok(app.runner.lock_holder(cluster.id.as_str()).await?.is_some())
}
