//! Finds the node that a request names.

use crate::{
    App,
    requests::{
        call::{Call, etag},
        clusters::lookup::cluster_etag,
    },
    services::{clusters::topology::Topology, nodes::shards},
};
use mainstay_model::{Error, ErrorCode, Result, cluster::Cluster, node::Node};

pub async fn topology(app: &App, cluster: &Cluster) -> Result<Topology> {
    shards::load(app, &cluster.id).await
}

/// Finds a node of the cluster by ID or name.
pub fn find<'a>(topology: &'a Topology, id_or_name: &str) -> Result<&'a Node> {
    let matches = |n: &&Node| n.id.as_str() == id_or_name || n.name == id_or_name;
    topology.nodes.iter().find(matches).ok_or_else(|| {
        let names: Vec<&str> = topology.nodes.iter().map(|n| n.name.as_str()).collect();
        Error::not_found("node", id_or_name).with_hint(format!(
            "cluster {} has {}",
            topology.cluster.name,
            names.join(", ")
        ))
    })
}

/// A node whose data can be replaced by a copy: not the primary, unless others accept writes too.
pub fn replica<'a>(topology: &'a Topology, name: &str) -> Result<&'a Node> {
    let node = find(topology, name)?;
    if topology.cluster.is_sole_primary(&node.id) {
        let why = format!("{} is the primary; promote another node first", node.name);
        return Err(Error::conflict(ErrorCode::IsPrimary, why));
    }
    Ok(node)
}

/// ETag of a node: changes with the node, its role and its cluster.
pub(super) fn node_etag(topology: &Topology, node: &Node) -> String {
    etag(&(&node.id, topology.is_primary(node), cluster_etag(&topology.cluster)))
}

/// Finds the cluster and the node in the path. Fails if the node has changed since the caller read
/// it.
pub(super) async fn unchanged_node(
    call: &Call,
    id: &str,
    node: &str,
) -> Result<(Cluster, Topology, Node)> {
    let cluster = call.cluster(id).await?;
    let topology = topology(&call.app, &cluster).await?;
    let node = find(&topology, node)?.clone();
    call.require_unchanged(&[&cluster_etag(&cluster), &node_etag(&topology, &node)])?;
    Ok((cluster, topology, node))
}
