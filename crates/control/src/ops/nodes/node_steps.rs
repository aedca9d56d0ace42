//! Steps that several operations share: start and stop nodes, wait until all run, change a cluster's phase.

use crate::{
    App,
    app::act,
    plan::{self, clusters::status},
    state::{
        clusters::{
            routes::{self, Lead},
            topology::Topology,
        },
        monitoring::probe,
        nodes::shards,
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result,
    cluster::{ClusterStatus, Wanted},
    node::{Node, NodeStatus},
};
use mainstay_operations::{Cx, Tx};
use mainstay_rpc::verbs::{BeginCluster, EnsureAccounts, StartNode, StopNode};
use mainstay_store as store;
use std::time::Duration;

/// How long nodes may take until they run again after a promotion or a restore.
const SETTLE: Duration = Duration::from_secs(60);

/// Starts the nodes one after the other.
pub async fn start_nodes<'a>(cx: &Cx<App>, topology: &Topology, nodes: impl Iterator<Item = &'a Node>) -> Result<()> {
    for node in nodes {
        act(cx, StartNode { plan: topology.plan(node)? }).await?;
    }
    Ok(())
}

/// Stops the nodes one after the other.
pub async fn stop_nodes<'a>(cx: &Cx<App>, nodes: impl Iterator<Item = &'a Node>) -> Result<()> {
    for node in nodes {
        act(cx, StopNode { node: node.id.clone() }).await?;
    }
    Ok(())
}

/// Starts a node whose data was replaced, and gives it the cluster's current credentials. The other nodes are stopped.
pub async fn start_restored(cx: &Cx<App>, plan: NodePlan) -> Result<()> {
    match plan.peers {
        Some(_) => act(cx, BeginCluster { plan: plan.clone() }).await?,
        None => act(cx, StartNode { plan: plan.clone() }).await?,
    };
    act(cx, EnsureAccounts { plan }).await.map(drop)
}

/// Waits until every node of the cluster runs in its role, except fenced ones and replicas whose host does not answer. An error
/// names those that do not.
pub async fn wait_running(cx: &Cx<App>, cluster: &ClusterId) -> Result<()> {
    let deadline = tokio::time::Instant::now() + SETTLE;
    let mut pause = Duration::from_millis(10);
    loop {
        let missing = not_running(cx, cluster).await?;
        if missing.is_empty() {
            return Ok(());
        }
        if tokio::time::Instant::now() > deadline {
            return Err(Error::timed_out(format!("still not running after {} s: {}", SETTLE.as_secs(), missing.join(", "))));
        }
        cx.progress(None, &format!("waiting for {}", missing.join(", ")));
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(250));
    }
}

async fn not_running(cx: &Cx<App>, cluster: &ClusterId) -> Result<Vec<String>> {
    let mut topology = Topology::load(&cx.world, cluster).await?;
    let looks = probe::look(&cx.world, &topology).await?;
    topology.cluster = shards::as_seen(&cx.world, topology.cluster);
    let now = cx.world.now();
    let mut missing = Vec::new();
    let is_lost =
        |n: &Node| cx.world.agent.is_silent(n.host.as_ref()) || topology.cluster.has_own_failover() && cx.world.observed(&n.id).missing;
    let counts = |n: &Node| !n.is_fenced() && (topology.cluster.depends_on(&n.id) || !is_lost(n));
    for (node, seen) in topology.nodes.iter().zip(&looks).filter(|(n, _)| counts(n)) {
        let (status, why) = status::node_status(node, topology.cluster.role_of(&node.id), Wanted::Running, seen, now);
        if status != NodeStatus::Running {
            missing.push(format!("{} ({})", node.name, why.unwrap_or_else(|| format!("{status:?}").to_lowercase())));
        }
    }
    if topology.cluster.is_sharded() && missing.is_empty() {
        missing.extend(
            plan::nodes::shards::unsettled(&topology.cluster, &shards::looks(&cx.world, &topology.nodes))
                .map(|why| format!("the shards ({why})")),
        );
    }
    Ok(missing)
}

/// Sets the cluster's phase with the sentence that explains it, or clears it.
pub async fn set_phase(tx: &mut Tx, cluster: &ClusterId, phase: Option<(ClusterStatus, &str)>) -> Result<()> {
    let mut row = store::clusters::get(tx, cluster).await?;
    row.phase = phase.map(|p| p.0);
    row.phase_reason = phase.map(|p| p.1.to_string());
    store::clusters::update(tx, &row).await
}

/// Records whether the cluster should run, and returns what was recorded before.
pub async fn set_wanted(tx: &mut Tx, cluster: &ClusterId, wanted: Wanted) -> Result<Wanted> {
    let mut row = store::clusters::get(tx, cluster).await?;
    let before = std::mem::replace(&mut row.wanted, wanted);
    store::clusters::update(tx, &row).await?;
    Ok(before)
}

/// As [`lead_past`], for a node whose data is to go. It may have taken over since that was asked for.
pub async fn lead_past_replica(cx: &Cx<App>, cluster: &ClusterId, node: &NodeId) -> Result<()> {
    let topology = shards::load(&cx.world, cluster).await?;
    if topology.cluster.depends_on(node) {
        return Err(Error::conflict(
            ErrorCode::IsPrimary,
            format!("{} has become the primary, so its data stays", topology.node(node)?.name),
        ));
    }
    routes::lead(cx, &topology, &Lead::Roles { without: vec![node.clone()] }).await
}

/// Sends clients to the other nodes. If `node` is the only primary, new connections wait.
pub async fn lead_past(cx: &Cx<App>, cluster: &ClusterId, node: &NodeId) -> Result<()> {
    let topology = Topology::load(&cx.world, cluster).await?;
    let waits = topology.cluster.primary.as_ref() == Some(node) && !topology.cluster.has_own_failover();
    let lead = if waits { Lead::HoldAndCut } else { Lead::Roles { without: vec![node.clone()] } };
    routes::lead(cx, &topology, &lead).await
}
