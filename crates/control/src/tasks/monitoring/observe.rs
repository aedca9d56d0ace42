//! Probes every node and keeps the latest result.

use crate::{
    App,
    app::cluster_cache::ClusterCache,
    services::{
        clusters::topology::cached_clusters,
        monitoring::probe::{self, ProbeTarget},
    },
};
use futures::{StreamExt, stream};
use mainstay_model::{HostId, Result, cluster::DesiredState};
use std::collections::{HashMap, HashSet};

/// How many nodes a host is asked about in one call, and how many such calls may be under way: a
/// node that hangs delays only those of its own call.
const NODES_PER_CALL: usize = 12;
const CONCURRENT_CALLS: usize = 3;

pub async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let batches = batches(&cache);
    let mut probes = vec![];
    for batch in &batches {
        probes.push(probe::probe_clusters(app, batch));
    }
    stream::iter(probes).buffer_unordered(CONCURRENT_CALLS).collect::<()>().await;
    // Every existing node has a result now. If there are more results than nodes, some belong to
    // deleted nodes, and are removed.
    let nodes = || cache.not_deleting().flat_map(|topology| &topology.nodes);
    if app.probes.count() > nodes().count() {
        let alive: HashSet<_> = nodes().map(|node| &node.id).collect();
        app.probes.retain(|node| alive.contains(node));
    }
    Ok(())
}

fn batches(cache: &ClusterCache) -> Vec<Vec<ProbeTarget<'_>>> {
    let mut batches = vec![];
    let mut batch = vec![];
    let mut on_host = HashMap::<Option<&HostId>, usize>::new();
    for (topology, version) in cache
        .with_versions()
        .filter(|(topology, _)| topology.cluster.desired_state != DesiredState::Deleted)
    {
        if on_host.values().any(|nodes| *nodes >= NODES_PER_CALL) {
            on_host.clear();
            batches.push(std::mem::take(&mut batch));
        }
        topology.nodes.iter().for_each(|node| *on_host.entry(node.host.as_ref()).or_default() += 1);
        batch.push((topology, Some(version)));
    }
    batches.push(batch);
    batches
}
