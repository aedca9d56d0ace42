//! Estimates the impact of an operation: closed connections, bytes to copy, remaining replicas.
//!
//! An estimate is `None` if a host or a node that it depends on does not answer.

use crate::{
    App,
    services::{clusters::topology::Topology, monitoring::probe},
};
use mainstay_model::{
    ClusterId, NodeId, Result, backup::BackupStatus, cluster::Cluster, group::Group,
    route::RouteStatus,
};
use mainstay_rpc::verbs::{GetNodeUsage, ListRouteStatuses};
use mainstay_store as store;

/// A sentence for each group that cannot be backed up after this member is deleted.
pub async fn broken_group_warnings(app: &App, cluster: &Cluster) -> Result<Vec<String>> {
    let mut groups = store::groups::list(&mut *app.store.read().await?, &cluster.project).await?;
    groups.retain(|group| group.members.contains(&cluster.id));
    let sentence = |group: &Group| {
        format!(
            "cluster {} is a member of group {}, which cannot be backed up until you change its members",
            cluster.name, group.name
        )
    };
    Ok(groups.iter().map(sentence).collect())
}

/// Returns the status of the cluster's route on the first host, with the sessions of the other
/// reachable hosts added. It is `None` if one of these calls fails, or if the first host has no
/// route for the cluster.
pub async fn total_route_status(app: &App, cluster: &ClusterId) -> Option<RouteStatus> {
    let hosts = app.agent.reachable_hosts();
    let mut replies = futures::future::join_all(
        hosts.iter().map(|host| app.agent.on(host.as_ref()).call(&ListRouteStatuses {})),
    )
    .await
    .into_iter();
    // The first reply is that of the first host.
    let mut total = replies.next()?.ok()?.remove(cluster.as_str())?;
    for statuses in replies {
        let Some(other) = statuses.ok()?.remove(cluster.as_str()) else { continue };
        total.read_write_sessions += other.read_write_sessions;
        total.read_only_sessions += other.read_only_sessions;
        total.peers = total.peers.zip(other.peers).map(|(mut peers, more)| {
            more.into_iter()
                .for_each(|(peer, sessions)| *peers.entry(peer).or_default() += sessions);
            peers
        });
    }
    Some(total)
}

/// Open connections on both endpoints, or only on the one for writes.
pub async fn count_endpoint_sessions(
    app: &App,
    cluster: &ClusterId,
    writers_only: bool,
) -> Option<u64> {
    let status = total_route_status(app, cluster).await?;
    Some(status.read_write_sessions + if writers_only { 0 } else { status.read_only_sessions })
}

/// How many bytes are copied to build this many replicas.
pub async fn seed_bytes(app: &App, topology: &Topology, nodes: usize) -> Option<u64> {
    let primary = topology.primary().ok()?;
    let usage = app.agent.call(&GetNodeUsage { node: primary.id.clone() }).await.ok()?;
    Some(usage.data_bytes * nodes as u64)
}

/// Connections to these nodes, as their engines count them.
pub async fn count_node_connections(
    app: &App,
    topology: &Topology,
    nodes: &[NodeId],
) -> Option<u64> {
    probe::probe_cluster(app, topology).await.ok()?;
    nodes.iter().map(|n| app.observed(n).connections).sum()
}

/// The number of replicas without this node, in its shard if there are shards.
pub fn replicas_without(topology: &Topology, node: &NodeId) -> u64 {
    topology
        .replicas()
        .filter(|n| {
            &n.id != node && topology.cluster.shard_of(&n.id) == topology.cluster.shard_of(node)
        })
        .count() as u64
}

/// The number of backups that can be restored.
pub async fn count_restorable_backups(app: &App, cluster: &ClusterId) -> Result<u64> {
    let all = app.cluster_backups(cluster).await?;
    Ok(all.iter().filter(|b| b.is_restorable() && b.status != BackupStatus::Deleting).count()
        as u64)
}
