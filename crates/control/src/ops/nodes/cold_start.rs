//! Starts clusters whose nodes may all be down. In a multi-primary cluster, starting nodes look for
//! the others. If none serves, the node with the newest data must bootstrap the cluster; if the
//! nodes need a quorum, all must start at once.

use crate::{
    App,
    app::{act, agents::lacks_verb},
    ops::nodes::{node_steps, shard_steps},
    plan::nodes::multi_primary,
    state::{
        self,
        clusters::topology::{self, Topology},
        monitoring::probe,
    },
};
use futures::{StreamExt, stream::FuturesUnordered};
use mainstay_drivers::{engine::Upstream, multi_primary::StopFor};
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result,
    node::{EngineState, Node},
};
use mainstay_operations::Cx;
use mainstay_rpc::verbs::{
    BeginCluster, EndEvacuation, EvacuateNode, LastPosition, LeaveNode, MayStop, StartNode,
};
use std::time::Duration;
use tokio::time::Instant;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Whether a node can be started: its host answers, and has it.
pub fn is_there(cx: &Cx<App>, node: &Node) -> bool {
    !cx.world.agent.is_silent(node.host.as_ref()) && !cx.world.observed(&node.id).missing
}

/// Removes what the other nodes keep of one that was deleted.
pub async fn forget(cx: &Cx<App>, topology: &Topology, leaving: Upstream) -> Result<()> {
    match topology.cluster.is_sharded() {
        true => shard_steps::forget(cx, topology, &[leaving]).await,
        false => act(cx, LeaveNode { primary: topology.primary_plan()?, leaving }).await.map(drop),
    }
}

/// Starts the node that clients are sent to, or the nodes of all shards.
pub async fn start_primary(cx: &Cx<App>, topology: &Topology) -> Result<()> {
    if topology.cluster.is_sharded() {
        return shard_steps::start_any(
            cx,
            topology,
            topology.nodes.iter().filter(|node| is_there(cx, node)),
        )
        .await;
    }
    match start_voters(cx, topology).await? {
        // Any majority serves clients.
        true => Ok(()),
        false => start(cx, topology, topology.primary()?).await,
    }
}

/// Starts a node. If all are primaries and none serves, the one with the newest data begins the
/// cluster anew before that.
pub async fn start(cx: &Cx<App>, topology: &Topology, node: &Node) -> Result<()> {
    if topology.cluster.is_multi_primary()
        && !start_voters(cx, topology).await?
        && !is_served(cx, topology).await?
    {
        let first = newest(cx, topology).await?;
        act(cx, BeginCluster { plan: topology.plan(first)? }).await?;
    }
    act(cx, StartNode { plan: topology.plan(node)? }).await.map(drop)
}

/// Has the node serve that the others are to copy, and that all clients are sent to meanwhile.
/// After a crash it begins the cluster anew: no other node has data that counts.
pub async fn ensure_first(cx: &Cx<App>, topology: &Topology) -> Result<()> {
    if topology.cluster.is_multi_primary()
        && !start_voters(cx, topology).await?
        && !is_served(cx, topology).await?
    {
        node_steps::stop_nodes(cx, topology.replicas_first()).await?;
        act(cx, BeginCluster { plan: topology.primary_plan()? }).await?;
    }
    Ok(())
}

/// Starts all nodes, the primary first. Clients must not wait for a replica, so one that fails is
/// left to `keep_running`.
pub async fn start_all(cx: &Cx<App>, topology: &Topology) -> Result<()> {
    start_primary(cx, topology).await?;
    start_replicas_if_possible(cx, topology).await
}

pub async fn start_replicas_if_possible(cx: &Cx<App>, topology: &Topology) -> Result<()> {
    for replica in topology.replicas() {
        match act(cx, StartNode { plan: topology.plan(replica)? }).await {
            // The first host answers again soon, and then the step is repeated.
            Err(e) if e.is_transient() && replica.host.is_none() => return Err(e),
            Err(e) => tracing::warn!(inside = e.inside, "{} is not started yet: {e}", replica.name),
            Ok(_) => {}
        }
    }
    Ok(())
}

/// Returns whether the nodes vote. If so, a majority of them serves afterwards.
async fn start_voters(cx: &Cx<App>, topology: &Topology) -> Result<bool> {
    if !state::nodes::multi_primary::vote(&cx.world, &topology.cluster).await? {
        return Ok(false);
    }
    if probe::look(&cx.world, topology).await?.iter().any(|seen| seen.state == EngineState::Ready) {
        return Ok(true);
    }
    let mut starts: FuturesUnordered<_> =
        topology.plans()?.into_iter().map(|plan| act(cx, StartNode { plan })).collect();
    let mut voters = starts.len();
    let mut failed = vec![];
    while let Some(started) = starts.next().await {
        match started {
            Ok(_) => {}
            // It has not joined yet.
            Err(e) if e.code == ErrorCode::NotInitialised && voters > 1 => voters -= 1,
            Err(e) => failed.push(e),
        }
        if failed.len() * 2 >= voters {
            let all: Vec<_> = failed.iter().map(|e| e.message.clone()).collect();
            let message = format!(
                "a majority of the nodes must run, but too many do not start: {}",
                all.join("; ")
            );
            return Err(Error { message, ..failed.swap_remove(0) });
        }
    }
    Ok(true)
}

/// Where nodes vote: an error if the others cannot do without this one now.
pub async fn may_stop(
    cx: &Cx<App>,
    cluster: &ClusterId,
    node: &NodeId,
    purpose: StopFor,
) -> Result<()> {
    let topology = topology::load(&cx.world, cluster).await?;
    if state::nodes::multi_primary::vote(&cx.world, &topology.cluster).await? {
        act(cx, MayStop { plan: topology.plan_of(node)?, purpose }).await?;
    }
    Ok(())
}

/// Where nodes vote, a node hands its data to the others while its removal can still be undone. An
/// older host does that when it leaves.
pub async fn evacuate(
    cx: &Cx<App>,
    topology: &Topology,
    node: &NodeId,
    is_wanted: bool,
) -> Result<()> {
    if !state::nodes::multi_primary::vote(&cx.world, &topology.cluster).await? {
        return Ok(());
    }
    let plan = topology.plan_of(node)?;
    let done = if is_wanted {
        act(cx, EvacuateNode { plan }).await
    } else {
        act(cx, EndEvacuation { plan }).await
    };
    done.map(drop).or_else(|e| if lacks_verb(&e) { Ok(()) } else { Err(e) })
}

/// Where nodes vote, a node leaves before it is stopped: one of two has no majority to remove the
/// other.
pub async fn leave_early(cx: &Cx<App>, cluster: &ClusterId, node: &NodeId) -> Result<()> {
    let topology = topology::load(&cx.world, cluster).await?;
    if state::nodes::multi_primary::vote(&cx.world, &topology.cluster).await? {
        start_voters(cx, &topology).await?;
        act(cx, LeaveNode { primary: topology.primary_plan()?, leaving: topology.peer_of(node)? })
            .await?;
    }
    Ok(())
}

/// Whether any node serves. Those that run and do not yet are given some time. An error if one does
/// not answer.
async fn is_served(cx: &Cx<App>, topology: &Topology) -> Result<bool> {
    // After that, the cluster is bootstrapped again.
    let until_found = cx.world.options.settle / 3;
    let since = Instant::now();
    loop {
        let looks = probe::look(&cx.world, topology).await?;
        if looks.iter().any(|seen| seen.state == EngineState::Ready) {
            return Ok(true);
        }
        let may_come = looks.iter().any(|seen| {
            !seen.missing && matches!(seen.state, EngineState::Starting | EngineState::Unknown)
        });
        if !may_come || since.elapsed() > until_found || cx.is_cancelled() {
            return state::nodes::multi_primary::refuse_silent(&cx.world, topology).map(|()| false);
        }
        cx.progress(None, "waiting until the nodes find each other");
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Stops what runs without the others: it serves nobody, and its last position is known only then.
async fn newest<'a>(cx: &Cx<App>, topology: &'a Topology) -> Result<&'a Node> {
    node_steps::stop_nodes(cx, topology.replicas_first()).await?;
    let mut found = vec![];
    for node in topology.primary_first() {
        found.push((node, cx.world.agent.look(&LastPosition { plan: topology.plan(node)? }).await));
    }
    multi_primary::newest(topology.cluster.name.as_str(), &found)
}
