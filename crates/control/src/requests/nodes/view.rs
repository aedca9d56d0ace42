//! Shows the nodes of a cluster, and their current resource usage.

use super::lookup::{self, find, node_etag};
use crate::{
    App,
    requests::{
        call::{Call, Reply},
        clusters::{self, NodeView, view},
    },
    services::{clusters::topology, monitoring::probe, nodes::shards},
};
use mainstay_api_types as dto;
use mainstay_model::{Result, cluster::Cluster};
use mainstay_rpc::verbs::GetNodeUsage;

pub async fn list_nodes(call: Call, id: String) -> Result<dto::List<dto::Node>> {
    let cluster = call.cluster(&id).await?;
    let hosts = view::all_hosts(&call.app).await;
    let probed = clusters::show(&call.app, &cluster).await?.nodes;
    let nodes: Vec<dto::Node> = probed.into_iter().map(|node| view::node(node, &hosts)).collect();
    call.query.page(nodes, |node| &node.id)
}

pub async fn show_node(call: Call, id: String, node: String) -> Result<Reply> {
    let cluster = call.cluster(&id).await?;
    let topology = lookup::topology(&call.app, &cluster).await?;
    let etag = node_etag(&topology, find(&topology, &node)?);
    let probed = probe_node(&call.app, &cluster, &node).await?;
    let hosts = view::all_hosts(&call.app).await;
    Reply::tagged(etag, view::node(probed, &hosts))
}

pub async fn show_metrics(call: Call, id: String, node: String) -> Result<dto::NodeMetrics> {
    let cluster = call.cluster(&id).await?;
    let probed = probe_node(&call.app, &cluster, &node).await?;
    let measured = call.app.agent.call(&GetNodeUsage { node: probed.node.id.clone() }).await?;
    Ok(dto::NodeMetrics {
        node: probed.node.name,
        cpu_seconds: measured.usage.cpu_seconds,
        memory_bytes: measured.usage.memory_bytes,
        open_files: measured.usage.open_files,
        data_bytes: measured.data_bytes,
        disk_free_bytes: measured.disk_free_bytes,
        disk_total_bytes: measured.disk_total_bytes,
        connections: probed.observed.connections,
    })
}

async fn probe_node(app: &App, cluster: &Cluster, id_or_name: &str) -> Result<NodeView> {
    let topology = topology::load(app, &cluster.id).await?;
    let node = find(&topology, id_or_name)?.clone();
    probe::probe_cluster(app, &topology).await?;
    Ok(clusters::node_view(app, &shards::with_probed_primaries(app, topology.cluster), node))
}
