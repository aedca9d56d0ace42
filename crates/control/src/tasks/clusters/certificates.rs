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
    let mut current_nodes: HashSet<NodeId> = HashSet::new();
    for topology in cache.not_deleting() {
        let cluster = &topology.cluster;
        if facts.get(&cluster.engine).is_some_and(|facts| facts.has_node_certificates) {
            current_nodes.extend(topology.nodes.iter().map(|node| node.id.clone()));
            let nodes: Vec<&Node> =
                topology.nodes.iter().filter(|node| can_install(app, cluster, node)).collect();
            certificates::install_on(app, cluster, &nodes, &hosts).await;
        }
    }
    app.node_certificates.retain(|node| current_nodes.contains(node));
    Ok(())
}

/// A stopped node gets a certificate too, so that it does not start with an expired one.
fn can_install(app: &App, cluster: &Cluster, node: &Node) -> bool {
    let observation = app.observed(&node.id);
    let is_settled = cluster.desired_state == DesiredState::Stopped
        || matches!(observation.state, EngineState::Ready | EngineState::Stopped);
    node.phase.is_none() && !observation.missing && is_settled
}
