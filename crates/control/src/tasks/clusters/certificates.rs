//! Renews the certificates of nodes, replaces them when a host or a name is added, and gives one to
//! nodes that have none.

use crate::{
    App,
    services::{
        clusters::{certificates, topology::cached_clusters},
        hosts,
    },
};
use mainstay_model::{
    NodeId, Result,
    cluster::{Cluster, DesiredState},
    node::{EngineState, Node},
};
use std::collections::HashSet;

pub async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let facts = app.first_host_description().await?.engine_properties;
    let hosts = hosts::all(app).await?;
    let mut known: HashSet<NodeId> = HashSet::new();
    for topology in cache.not_deleting() {
        let cluster = &topology.cluster;
        if facts.get(&cluster.engine).is_some_and(|facts| facts.has_node_certificates) {
            known.extend(topology.nodes.iter().map(|node| node.id.clone()));
            let nodes: Vec<&Node> =
                topology.nodes.iter().filter(|node| can_take_one(app, cluster, node)).collect();
            certificates::install_on(app, cluster, &nodes, &hosts).await;
        }
    }
    app.node_certificates.retain(|node| known.contains(node));
    Ok(())
}

/// A stopped node gets one too, so that it does not start with one that has expired.
fn can_take_one(app: &App, cluster: &Cluster, node: &Node) -> bool {
    let seen = app.observed(&node.id);
    let is_settled = cluster.desired_state == DesiredState::Stopped
        || matches!(seen.state, EngineState::Ready | EngineState::Stopped);
    node.phase.is_none() && !seen.missing && is_settled
}
