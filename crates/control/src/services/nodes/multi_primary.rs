//! Multi-primary clusters: chooses the node that clients are sent to, and checks whether a node may
//! be removed or moved.

use crate::{
    App,
    plan::nodes::multi_primary,
    services::{clusters::topology::Topology, hosts::engines, monitoring::probe},
};
use mainstay_drivers::multi_primary::StopReason;
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, NodeId, Result, cluster::Cluster, node::Node,
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::CheckCanStop;
use mainstay_store as store;

/// Whether the node served clients at its last probe, and is neither fenced nor being created or
/// rebuilt.
pub fn is_serving(app: &App, node: &Node) -> bool {
    node.phase.is_none() && app.observed(&node.id).is_serving()
}

/// Whether the cluster is multi-primary, with an engine in which no node serves before a majority
/// runs.
pub async fn needs_quorum(app: &App, cluster: &Cluster) -> Result<bool> {
    Ok(cluster.is_multi_primary() && engines::needs_quorum(app, &cluster.engine).await?)
}

/// Another node that clients can be sent to: one that serves, if there is any.
pub fn successor<'a>(app: &App, topology: &'a Topology, current: &NodeId) -> Option<&'a Node> {
    let others = || topology.nodes.iter().filter(|n| &n.id != current && !n.is_fenced());
    others().find(|n| is_serving(app, n)).or_else(|| others().next())
}

/// Returns the node that clients must be sent to before this node is removed. `None` if they can
/// stay where they are.
pub fn successor_before_removal<'a>(
    app: &App,
    topology: &'a Topology,
    node: &NodeId,
) -> Option<&'a NodeId> {
    let cluster = &topology.cluster;
    let takes_clients = cluster.is_multi_primary() && cluster.primary.as_ref() == Some(node);
    successor(app, topology, node).filter(|_| takes_clients).map(|next| &next.id)
}

/// Returns the node that the others copy while they are rebuilt, and that clients are sent to. That
/// is the current one if it can stay.
pub async fn rebuild_source<'a>(
    app: &App,
    topology: &'a Topology,
    rebuilt: &[NodeId],
) -> Result<&'a NodeId> {
    probe::probe_cluster(app, topology).await?;
    let source = topology.primary_first().find(|n| !rebuilt.contains(&n.id) && is_serving(app, n));
    let message = "the data is copied from a node that runs and is not rebuilt itself, and there is none; choose fewer nodes, or start \
                    the others first";
    source.map(|n| &n.id).ok_or_else(|| Error::conflict(ErrorCode::NothingToCopy, message))
}

/// Sends clients to this node from the next change of the route on. Call it only in an operation
/// that holds the cluster's lock, as other operations treat this node's data as the cluster's data.
pub async fn direct_clients_to(tx: &mut Tx, cluster: &ClusterId, node: &NodeId) -> Result<()> {
    let row = Cluster { primary: Some(node.clone()), ..store::clusters::get(tx, cluster).await? };
    store::clusters::update(tx, &row).await
}

/// Fails if a node did not answer its last probe, because that node may still be serving clients.
pub fn require_all_answering(app: &App, topology: &Topology) -> Result<()> {
    let observations: Vec<_> = topology.nodes.iter().map(|n| (n, app.observed(&n.id))).collect();
    multi_primary::require_all_answer(topology.cluster.name.as_str(), &observations)
}

/// Fails if the others would have no majority without this node, or if the engine refuses its
/// removal.
pub async fn require_can_leave(app: &App, topology: &Topology, node: &Node) -> Result<()> {
    probe::probe_cluster(app, topology).await?;
    let nodes: Vec<_> =
        topology.nodes.iter().map(|n| (n.name.as_str(), is_serving(app, n))).collect();
    if needs_quorum(app, &topology.cluster).await? && !nodes.iter().any(|(_, serves)| *serves) {
        let message = format!("a majority of the nodes must run to remove {}", node.name);
        return Err(Error::conflict(ErrorCode::MajorityLost, message));
    }
    multi_primary::require_majority_without(&node.name, &nodes)?;
    require_can_stop(app, topology, node, StopReason::Removal).await
}

/// An error if the node has data that a new node would not get.
pub async fn require_can_move(app: &App, topology: &Topology, node: &Node) -> Result<()> {
    require_can_stop(app, topology, node, StopReason::Move).await
}

/// Asks an engine that needs a quorum whether the node can stop. A dry run does not ask: the engine
/// may copy data to answer, which would end the dry run before its remaining checks.
async fn require_can_stop(
    app: &App,
    topology: &Topology,
    node: &Node,
    purpose: StopReason,
) -> Result<()> {
    if !mainstay_store::dry_run::is_active() && needs_quorum(app, &topology.cluster).await? {
        app.agent.call(&CheckCanStop { plan: topology.plan(node)?, purpose }).await?;
    }
    Ok(())
}

/// Fails for a multi-primary cluster, and says what to do instead of a promotion.
pub fn require_single_primary(cluster: &Cluster) -> Result<()> {
    if !cluster.is_multi_primary() {
        return Ok(());
    }
    let name = &cluster.name;
    let restart = ActionKind::RestartNode.on(name).with_args("NODE");
    let remove = ActionKind::RemoveNode.on(name).with_args("NODE");
    let message = format!(
        "all nodes of {name} accept writes, so none is promoted. If a node fails, clients are \
         sent to another one automatically; to take a node out of service, run {restart} or \
         {remove}"
    );
    Err(Error::conflict(ErrorCode::MultiPrimary, message).with_actions([restart, remove]))
}
