//! Starts clusters whose nodes may all be down. In a multi-primary cluster, starting nodes look for
//! the others. If none serves, the node with the newest data must bootstrap the cluster; if the
//! nodes need a quorum, all must start at once.
//!
//! "The nodes vote" means that the engine needs a quorum. The file also has the steps with which a
//! node leaves a cluster. `keep_running` is the background task that starts nodes that are down.

use crate::{
    App,
    app::call_agent,
    ops::nodes::{node_steps, shard_steps},
    plan::nodes::multi_primary,
    services::{
        self,
        clusters::topology::{self, Topology},
        monitoring::probe,
    },
};
use futures::{StreamExt, stream::FuturesUnordered};
use mainstay_drivers::{engine::ClusterPeer, multi_primary::StopReason};
use mainstay_model::{
    ClusterId, Error, ErrorCode, Message, NodeId, Result,
    node::{EngineState, Node},
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{
    CheckCanStop, EndEvacuation, EvacuateNode, GetLastPosition, RebootstrapCluster, RemoveMember,
    StartNode, TakeOverJobs,
};
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Whether a node can be started: its host answers, and does not report the node as missing.
pub fn is_there(cx: &StepContext<App>, node: &Node) -> bool {
    !cx.app.agent.is_unreachable(node.host.as_ref()) && !cx.app.observed(&node.id).missing
}

/// Tells the remaining nodes to forget a node that was deleted.
pub async fn forget(
    cx: &StepContext<App>,
    topology: &Topology,
    leaving: ClusterPeer,
) -> Result<()> {
    match topology.cluster.is_sharded() {
        true => shard_steps::forget(cx, topology, &[leaving]).await,
        false => call_agent(cx, RemoveMember { primary: topology.primary_plan()?, leaving })
            .await
            .map(drop),
    }
}

/// Starts the node that clients are sent to, or the nodes of all shards.
pub async fn start_primary(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    if topology.cluster.is_sharded() {
        return shard_steps::start_any(
            cx,
            topology,
            topology.nodes.iter().filter(|node| is_there(cx, node)),
        )
        .await;
    }
    let nodes_vote = start_voters(cx, topology).await?;
    if nodes_vote {
        // Any majority serves clients.
        return Ok(());
    }
    start(cx, topology, topology.primary()?).await
}

/// Starts a node. If all nodes are primaries and none serves, the one with the newest data
/// bootstraps the cluster first.
pub async fn start(cx: &StepContext<App>, topology: &Topology, node: &Node) -> Result<()> {
    if topology.cluster.is_multi_primary()
        && !start_voters(cx, topology).await?
        && !is_served(cx, topology).await?
    {
        let first = node_with_newest_data(cx, topology).await?;
        call_agent(cx, RebootstrapCluster { plan: topology.plan(first)? }).await?;
    }
    call_agent(cx, StartNode { plan: topology.plan(node)? }).await.map(drop)
}

/// Makes sure that the node which the others will copy is serving. All clients use it meanwhile.
/// After a crash it bootstraps the cluster again, as no other node has valid data.
pub async fn ensure_first(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    if topology.cluster.is_multi_primary()
        && !start_voters(cx, topology).await?
        && !is_served(cx, topology).await?
    {
        node_steps::stop_nodes(cx, topology.replicas_first()).await?;
        call_agent(cx, RebootstrapCluster { plan: topology.primary_plan()? }).await?;
    }
    Ok(())
}

/// Starts all nodes, the primary first. Clients must not wait for a replica, so one that fails is
/// left to `keep_running`.
pub async fn start_all(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    start_primary(cx, topology).await?;
    start_replicas_if_possible(cx, topology).await
}

/// Starts all nodes at once, whichever of them run already. A minority that fails is left to
/// `keep_running`.
pub async fn start_together(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    let starts = topology.plans()?.into_iter().map(|plan| call_agent(cx, StartNode { plan }));
    let results = futures::future::join_all(starts).await;
    let mut failures = 0;
    for (node, result) in topology.nodes.iter().zip(results) {
        let Err(e) = result else { continue };
        failures += 1;
        // Fail if no majority is left, or on a transient error of the first host (`host` is
        // `None`): that host answers again soon, and then the step is repeated.
        if failures * 2 >= topology.nodes.len() || e.is_transient() && node.host.is_none() {
            return Err(e);
        }
        tracing::warn!(inside = e.internal_detail, "{} is not started yet: {e}", node.name);
    }
    Ok(())
}

/// Starts the replicas one by one. One that fails is only logged, and left to `keep_running`.
pub async fn start_replicas_if_possible(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    for replica in topology.replicas() {
        match call_agent(cx, StartNode { plan: topology.plan(replica)? }).await {
            // The first host answers again soon, and then the step is repeated.
            Err(e) if e.is_transient() && replica.host.is_none() => return Err(e),
            Err(e) => tracing::warn!(
                inside = e.internal_detail,
                "{} is not started yet: {e}",
                replica.name
            ),
            Ok(_) => {}
        }
    }
    Ok(())
}

/// Does nothing and returns `false` unless the nodes vote. If they do, it starts all of them at
/// once, unless one already serves, and returns `true`. Fails if no majority starts.
async fn start_voters(cx: &StepContext<App>, topology: &Topology) -> Result<bool> {
    if !services::nodes::multi_primary::needs_quorum(&cx.app, &topology.cluster).await? {
        return Ok(false);
    }
    if probe::probe_cluster(&cx.app, topology)
        .await?
        .iter()
        .any(|observation| observation.state == EngineState::Ready)
    {
        return Ok(true);
    }
    let mut starts: FuturesUnordered<_> =
        topology.plans()?.into_iter().map(|plan| call_agent(cx, StartNode { plan })).collect();
    let mut voters = starts.len();
    let mut failed = vec![];
    while let Some(started) = starts.next().await {
        match started {
            Ok(_) => {}
            // This node has not joined yet, so it has no vote.
            Err(e) if e.code == ErrorCode::NotInitialised && voters > 1 => voters -= 1,
            Err(e) => failed.push(e),
        }
        if failed.len() * 2 >= voters {
            let reasons =
                Message::join(&failed.iter().map(Message::from).collect::<Vec<_>>(), "; ");
            let message =
                format!("a majority of the nodes must run, but too many do not start: {reasons}");
            return Err(Error { message, actions: reasons.actions, ..failed.swap_remove(0) });
        }
    }
    Ok(true)
}

/// If the engine's nodes vote, returns an error when the other nodes cannot do without this one
/// now.
pub async fn may_stop(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    node: &NodeId,
    purpose: StopReason,
) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    if services::nodes::multi_primary::needs_quorum(&cx.app, &topology.cluster).await? {
        call_agent(cx, CheckCanStop { plan: topology.plan_of(node)?, purpose }).await?;
    }
    Ok(())
}

/// If the engine's nodes vote, moves the node's data to the others while its removal can still be
/// undone. `is_wanted = false` ends that evacuation, for the undo.
pub async fn evacuate(
    cx: &StepContext<App>,
    topology: &Topology,
    node: &NodeId,
    is_wanted: bool,
) -> Result<()> {
    if !services::nodes::multi_primary::needs_quorum(&cx.app, &topology.cluster).await? {
        return Ok(());
    }
    let plan = topology.plan_of(node)?;
    if is_wanted {
        call_agent(cx, EvacuateNode { plan }).await.map(drop)
    } else {
        call_agent(cx, EndEvacuation { plan }).await.map(drop)
    }
}

/// Moves the scheduled jobs of one of several primaries to a node that stays. A failure is only
/// logged, so that a broken node can still be removed. The cluster's status then names the jobs
/// that run nowhere.
pub async fn hand_over_jobs(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    node: &NodeId,
) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    if !topology.cluster.is_multi_primary()
        || services::nodes::multi_primary::needs_quorum(&cx.app, &topology.cluster).await?
        || !cx.app.observed(node).is_serving()
    {
        return Ok(());
    }
    let staying = topology.primary_first().find(|other| {
        &other.id != node && services::nodes::multi_primary::is_serving(&cx.app, other)
    });
    let Some(staying) = staying else { return Ok(()) };
    let verb = TakeOverJobs { plan: topology.plan(staying)?, leaving: topology.peer_of(node)? };
    if let Err(e) = call_agent(cx, verb).await {
        tracing::warn!("{} has not taken over the scheduled jobs: {e}", staying.name);
    }
    Ok(())
}

/// If the engine's nodes vote, lets the node leave before it is stopped: one node of two has no
/// majority to remove the other.
pub async fn leave_early(cx: &StepContext<App>, cluster: &ClusterId, node: &NodeId) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    if services::nodes::multi_primary::needs_quorum(&cx.app, &topology.cluster).await? {
        start_voters(cx, &topology).await?;
        call_agent(
            cx,
            RemoveMember { primary: topology.primary_plan()?, leaving: topology.peer_of(node)? },
        )
        .await?;
    }
    Ok(())
}

/// Whether any node serves. Nodes that are still starting are given some time. Fails if none serves
/// and a node does not answer, as that one may be serving.
async fn is_served(cx: &StepContext<App>, topology: &Topology) -> Result<bool> {
    // If no node serves within this time, the cluster is bootstrapped again.
    let discovery_timeout = cx.app.options.node_start_timeout / 3;
    let since = Instant::now();
    loop {
        let observations = probe::probe_cluster(&cx.app, topology).await?;
        if observations.iter().any(|observation| observation.state == EngineState::Ready) {
            return Ok(true);
        }
        let may_still_serve = observations.iter().any(|observation| {
            !observation.missing
                && matches!(observation.state, EngineState::Starting | EngineState::Unknown)
        });
        if !may_still_serve || since.elapsed() > discovery_timeout || cx.is_cancelled() {
            return services::nodes::multi_primary::require_all_answering(&cx.app, topology)
                .map(|()| false);
        }
        cx.progress(None, "waiting until the nodes find each other");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the node with the newest data. Stops all nodes first: a node that runs alone serves no
/// clients, and its last position is known only once it is stopped.
async fn node_with_newest_data<'a>(
    cx: &StepContext<App>,
    topology: &'a Topology,
) -> Result<&'a Node> {
    node_steps::stop_nodes(cx, topology.replicas_first()).await?;
    let mut positions = vec![];
    for node in topology.primary_first() {
        positions
            .push((node, cx.app.agent.call(&GetLastPosition { plan: topology.plan(node)? }).await));
    }
    multi_primary::node_with_newest_data(topology.cluster.name.as_str(), &positions)
}
