//! Lists for the agents which replicas, backups and WAL archives still need the replication log of
//! each node.

use crate::{App, plan::hosts::disk_use::ClusterReaders, services::clusters::topology::Topology};
use mainstay_model::{HostId, Result, node::Node};
use mainstay_operations::{ExecutionStatus, OperationFilter};
use mainstay_rpc::verbs::NodeWalConsumers;
use std::collections::HashSet;

const MAX_OPERATIONS: usize = 1000;

/// Returns who still needs the log of each node of these clusters on this host. Nodes that are
/// being created or replaced are left out.
pub(crate) async fn wal_consumers_on_host(
    app: &App,
    clusters: &[&Topology],
    host: Option<&HostId>,
) -> Result<Vec<NodeWalConsumers>> {
    let running =
        OperationFilter { status: Some(ExecutionStatus::Running), ..OperationFilter::default() };
    let operations = app.runner.list(running, None, MAX_OPERATIONS).await?.items;
    let busy_clusters: HashSet<String> =
        operations.into_iter().filter_map(|operation| operation.cluster_key).collect();
    let mut consumers = vec![];
    for topology in clusters {
        let nodes_on_host: Vec<&Node> = topology
            .nodes
            .iter()
            .filter(|node| node.host.as_ref() == host && node.phase.is_none())
            .collect();
        if !nodes_on_host.is_empty() {
            let readers = readers_of_cluster(
                app,
                topology,
                busy_clusters.contains(topology.cluster.id.as_str()),
            )
            .await?;
            consumers.extend(nodes_on_host.into_iter().map(|node| NodeWalConsumers {
                node: node.id.clone(),
                readers: readers.of_node(&node.id),
            }));
        }
    }
    Ok(consumers)
}

/// Collects how far the cluster's nodes and its WAL archive have read the log. A position that is
/// unknown counts as 0, so that no log is deleted that may be needed.
async fn readers_of_cluster(
    app: &App,
    topology: &Topology,
    has_operation: bool,
) -> Result<ClusterReaders> {
    let mut archive = None;
    if topology.cluster.pitr.is_some() {
        let known = app.wal_archive_state(&topology.cluster.id).await?;
        archive = Some(known.and_then(|known| known.stored).map_or(0, |position| position.bytes));
    }
    let position = |node: &Node| {
        app.with_observed(&node.id, |seen| seen.position.as_ref().map(|position| position.bytes))
    };
    let reached = |node: &Node| position(node).filter(|_| node.phase.is_none()).unwrap_or(0);
    // A former primary gets a full copy if the log that it needs is gone.
    let following = topology.nodes.iter().filter(|node| !node.is_fenced());
    let nodes =
        following.map(|node| (node.id.clone(), node.name.to_string(), reached(node))).collect();
    Ok(ClusterReaders {
        nodes,
        archive,
        has_consumers: topology.accounts.has_replication_user(),
        has_operation,
    })
}
