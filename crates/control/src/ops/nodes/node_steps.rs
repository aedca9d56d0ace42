//! Steps that several operations share: start and stop nodes, wait until all run, change a
//! cluster's phase.

use crate::{
    App,
    app::act,
    plan::{self, clusters::status},
    state::{
        clusters::{
            preconditions,
            routes::{self, Lead},
            topology::{self, Topology},
        },
        monitoring::probe,
        nodes::shards,
    },
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result,
    cluster::{ClusterStatus, Wanted},
    node::{Node, NodeStatus, Observed},
};
use mainstay_operations::{Cx, Tx};
use mainstay_rpc::verbs::{StartNode, StopNode};
use mainstay_store as store;
use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;

/// Starts the nodes one after the other.
pub async fn start_nodes<'a>(
    cx: &Cx<App>,
    topology: &Topology,
    nodes: impl Iterator<Item = &'a Node>,
) -> Result<()> {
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

/// Records that the records say again which node has the cluster's data.
pub async fn end_interruption(tx: &mut Tx, cluster: &ClusterId) -> Result<()> {
    let mut row = store::clusters::get(tx, cluster).await?;
    row.setup.interrupted_by = None;
    store::clusters::update(tx, &row).await
}

/// Records that the node must not run before its data was replaced. If its host does not answer, it
/// is fenced when that is back.
pub async fn record_fence(cx: &Cx<App>, tx: &mut Tx, node: Node) -> Result<()> {
    if let Some(host) = &node.host {
        let mut host = store::hosts::get(tx, host).await?;
        host.to_fence.push((node.id.clone(), cx.generation));
        store::hosts::put(tx, &host).await?;
    }
    store::nodes::update(tx, &Node { phase: Some(NodeStatus::Fenced), ..node }).await
}

/// Waits until every node of the cluster runs in its role, except fenced ones and replicas whose
/// host does not answer. An error names those that do not.
pub async fn wait_running(cx: &Cx<App>, cluster: &ClusterId) -> Result<()> {
    wait_for(cx, cluster, &|_, _| true).await
}

/// The same for the nodes that are `wanted`. The wait goes on for as long as their lag reaches new
/// lows.
pub async fn wait_for(
    cx: &Cx<App>,
    cluster: &ClusterId,
    wanted: &(dyn Fn(&Node, &Observed) -> bool + Sync),
) -> Result<()> {
    let mut lowest_lags = HashMap::new();
    let mut moved = Instant::now();
    let mut pause = Duration::from_millis(10);
    loop {
        let missing = not_running(cx, cluster, wanted).await?;
        if missing.is_empty() {
            return Ok(());
        }
        for (node, lag) in missing.iter().filter_map(|one| one.node.clone().zip(one.lag_bytes)) {
            let lowest = lowest_lags.entry(node).or_insert(lag);
            if lag < *lowest {
                (*lowest, moved) = (lag, Instant::now());
            }
        }
        // A server that recovers its data reports no position meanwhile.
        let patience =
            cx.world.options.settle * if missing.iter().any(|one| one.is_starting) { 5 } else { 2 };
        let names = missing.iter().map(|one| one.text.as_str()).collect::<Vec<_>>().join(", ");
        if moved.elapsed() > patience {
            return Err(cx.stalled(format!(
                "still not running after {} s without progress: {names}",
                patience.as_secs()
            )));
        }
        cx.progress(None, &format!("waiting for {names}"));
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(250));
    }
}

/// A node that does not run yet, or the shards as a whole.
#[derive(Default)]
struct Awaited {
    text: String,
    node: Option<NodeId>,
    lag_bytes: Option<u64>,
    is_starting: bool,
}

async fn not_running(
    cx: &Cx<App>,
    cluster: &ClusterId,
    wanted: &(dyn Fn(&Node, &Observed) -> bool + Sync),
) -> Result<Vec<Awaited>> {
    let mut topology = topology::load(&cx.world, cluster).await?;
    let looks = probe::look(&cx.world, &topology).await?;
    topology.cluster = shards::as_seen(&cx.world, topology.cluster);
    let now = cx.world.now();
    let mut missing = Vec::new();
    let is_lost = |n: &Node| {
        cx.world.agent.is_silent(n.host.as_ref())
            || topology.cluster.has_own_failover() && cx.world.observed(&n.id).missing
    };
    let counts = |n: &Node| !n.is_fenced() && (topology.cluster.depends_on(&n.id) || !is_lost(n));
    for (node, seen) in
        topology.nodes.iter().zip(&looks).filter(|(n, seen)| counts(n) && wanted(n, seen))
    {
        let (status, why) = status::node_status(
            node,
            topology.cluster.role_of(&node.id),
            Wanted::Running,
            seen,
            now,
        );
        if status != NodeStatus::Running {
            let text = format!(
                "{} ({})",
                node.name,
                why.unwrap_or_else(|| format!("{status:?}").to_lowercase())
            );
            missing.push(Awaited {
                text,
                node: Some(node.id.clone()),
                lag_bytes: seen.lag_bytes,
                is_starting: status == NodeStatus::Seeding,
            });
        }
    }
    if topology.cluster.is_sharded() && missing.is_empty() {
        missing.extend(
            plan::nodes::shards::unsettled(
                &topology.cluster,
                &shards::looks(&cx.world, &topology.nodes),
            )
            .map(|why| Awaited { text: format!("the shards ({why})"), ..Awaited::default() }),
        );
    }
    Ok(missing)
}

/// Sets the cluster's phase with the sentence that explains it, or clears it. A cluster that an
/// abandoned operation has closed stays failed.
pub async fn set_phase(
    tx: &mut Tx,
    cluster: &ClusterId,
    phase: Option<(ClusterStatus, &str)>,
) -> Result<()> {
    let mut row = store::clusters::get(tx, cluster).await?;
    let interruption = row.setup.interrupted_by.as_deref().map(preconditions::interruption);
    let phase = phase.or(interruption.as_deref().map(|why| (ClusterStatus::Failed, why)));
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

/// As [`lead_past`], for a node whose data is to go. It may have taken over since that was asked
/// for.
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
    let topology = topology::load(&cx.world, cluster).await?;
    let waits =
        topology.cluster.primary.as_ref() == Some(node) && !topology.cluster.has_own_failover();
    let lead = if waits { Lead::HoldAndCut } else { Lead::Roles { without: vec![node.clone()] } };
    routes::lead(cx, &topology, &lead).await
}
