//! Starts rehearsed upgrades in their window.

use crate::{
    Actor, App, plan::backups::schedule, requests::clusters::upgrades,
    services::clusters::topology::cached_clusters,
};
use mainstay_model::{Result, cluster::Cluster};

pub async fn all(app: &App) -> Result<()> {
    for topology in cached_clusters(app).await?.expected_running() {
        let cluster = &topology.cluster;
        if let Err(e) = start_if_due(app, cluster).await {
            tracing::warn!(cluster = %cluster.name, inside = e.internal_detail, "the planned upgrade could not start and is tried again: {e}");
        }
    }
    Ok(())
}

/// While another operation works on the cluster, the upgrade waits, if necessary for the next
/// window. It also waits for the next window if its pause of clients would not end in this one.
async fn start_if_due(app: &App, cluster: &Cluster) -> Result<()> {
    let Some(scheduled) = &cluster.setup.planned_upgrade else { return Ok(()) };
    let has_time = schedule::fits_in_window(
        &scheduled.window,
        app.now(),
        scheduled.pause_seconds.unwrap_or(0.0),
    )?;
    if !has_time || app.runner.lock_holder(cluster.id.as_str()).await?.is_some() {
        return Ok(());
    }
    let planned = upgrades::plan(app, cluster, Some(&scheduled.version)).await?;
    let by = Actor { name: scheduled.requested_by.clone(), ..Actor::mainstay() };
    // `false` skips the rehearsal, which has run when the upgrade was planned.
    upgrades::upgrade(app, &by, cluster, planned, false).await.map(drop)
}
