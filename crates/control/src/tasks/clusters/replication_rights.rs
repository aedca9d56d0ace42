//! Gives replication users the rights that an earlier version of Mainstay did not grant. The task
//! checks the clusters at every run and never marks one as done: hosts are upgraded one at a time,
//! so a host with an earlier version may still create a user without those rights.

use crate::{
    App,
    services::clusters::topology::{Topology, cached_clusters},
};
use futures::future::join_all;
use mainstay_model::Result;
use mainstay_rpc::verbs::UpdateReplicationRights;

pub async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let clusters: Vec<&Topology> = cache
        .expected_running()
        .filter(|topology| topology.accounts.has_replication_user())
        .map(|t| &**t)
        .collect();
    join_all(clusters.iter().map(|topology| update(app, topology))).await;
    Ok(())
}

async fn update(app: &App, topology: &Topology) {
    let Ok(plan) = topology.primary_plan() else { return };
    if let Err(e) = app.agent.call(&UpdateReplicationRights { plan }).await {
        tracing::debug!(
            "the rights of the replication users of {} are checked again later: {e}",
            topology.cluster.name
        );
    }
}
