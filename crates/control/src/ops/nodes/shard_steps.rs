//! Steps that operations on sharded clusters share.

use crate::{
    App,
    app::call_agent,
    plan::nodes::shards::{self, NodeProbes},
    services::{self, clusters::topology::Topology},
};
use futures::future::{join_all, try_join_all};
use mainstay_drivers::engine::ClusterPeer;
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, NodeId, Result,
    cluster::{Cluster, DesiredState},
    node::Node,
    shard::{HashSlots, Shard},
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{AssignSlots, ForgetNodes, MeetNodes, ShardSource, StartNode};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The timeout is longer than several elections take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `find_obstacle` finds nothing, and returns the cluster as it is then.
pub async fn wait_until(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    find_obstacle: fn(&Cluster, &NodeProbes) -> Option<String>,
) -> Result<Topology> {
    let deadline = Instant::now() + TIMEOUT;
    let mut pause = Duration::from_millis(10);
    loop {
        let topology = services::nodes::shards::load(&cx.app, cluster).await?;
        let Some(reason) = find_obstacle(
            &topology.cluster,
            &services::nodes::shards::latest_probes(&cx.app, &topology.nodes),
        ) else {
            return Ok(topology);
        };
        if Instant::now() > deadline || cx.is_cancelled() {
            let list = ActionKind::ShowNodes.on(&topology.cluster.name);
            let failure = Error::failed(ErrorCode::ShardDown, reason);
            return Err(failure.with_hint(format!("see {list}")).with_action(list));
        }
        cx.progress(None, &format!("waiting, because {reason}"));
        sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(200));
    }
}

/// Waits until all shards serve, and all running nodes agree.
pub async fn wait_until_settled(cx: &StepContext<App>, cluster: &ClusterId) -> Result<Topology> {
    wait_until(cx, cluster, shards::describe_unsettled).await
}

/// Starts primaries that know no other node, assigns their slots, and joins them into a cluster.
pub async fn form(
    cx: &StepContext<App>,
    topology: &Topology,
    parts: &[(NodeId, HashSlots)],
) -> Result<()> {
    let plans = parts.iter().map(|(node, _)| topology.plan_of(node)).collect::<Result<Vec<_>>>()?;
    try_join_all(plans.iter().map(|plan| call_agent(cx, StartNode { plan: plan.clone() }))).await?;
    for (plan, (_, slots)) in plans.iter().zip(parts) {
        call_agent(cx, AssignSlots { plan: plan.clone(), slots: slots.clone() }).await?;
    }
    for plan in plans {
        call_agent(cx, MeetNodes { plan }).await?;
    }
    wait_until_settled(cx, &topology.cluster.id).await.map(drop)
}

/// Starts the nodes at once, as none depends on another. An error if none starts.
pub async fn start_any<'a>(
    cx: &StepContext<App>,
    topology: &Topology,
    nodes: impl Iterator<Item = &'a Node>,
) -> Result<()> {
    let plans = nodes.map(|node| topology.plan(node)).collect::<Result<Vec<_>>>()?;
    let started = join_all(plans.into_iter().map(|plan| call_agent(cx, StartNode { plan }))).await;
    // `Result::or` keeps the first success, or else the last error. No nodes at all are a success.
    started.into_iter().reduce(Result::or).transpose().map(drop)
}

/// Makes all other nodes forget the leaving ones. The task `shards` repeats that for a node that is
/// unreachable now.
pub async fn forget(
    cx: &StepContext<App>,
    topology: &Topology,
    leaving: &[ClusterPeer],
) -> Result<()> {
    for node in
        topology.nodes.iter().filter(|node| !leaving.iter().any(|peer| peer.node == node.id))
    {
        if let Err(e) = cx
            .app
            .agent
            .call(&ForgetNodes { plan: topology.plan(node)?, leaving: leaving.to_vec() })
            .await
        {
            tracing::info!("{} does not forget the removed nodes yet: {e}", node.name);
        }
    }
    Ok(())
}

/// Waits until a backup can read all shards.
pub async fn wait_until_readable(cx: &StepContext<App>, topology: &Topology) -> Result<()> {
    if topology.cluster.desired_state != DesiredState::Running {
        return Err(Error::conflict(
            ErrorCode::ClusterStopped,
            format!("cluster {} is not running; start it to make a backup", topology.cluster.name),
        ));
    }
    let Topology { cluster, nodes, .. } =
        wait_until(cx, &topology.cluster.id, shards::describe_outage).await?;
    shards::unfinished_move(&cluster, &services::nodes::shards::latest_probes(&cx.app, &nodes))
        .map_or(Ok(()), |reason| Err(Error::conflict(ErrorCode::SlotsMoving, reason)))
}

/// The primary of each shard, for a backup to read from. Empty if the cluster has no shards.
pub fn sources(topology: &Topology) -> Result<Vec<ShardSource>> {
    let source = |shard: &Shard| {
        let primary = topology.node(&shard.primary)?;
        Ok(ShardSource {
            number: shard.number,
            plan: topology.plan(primary)?,
            host: primary.host.clone(),
        })
    };
    topology.cluster.setup.shards.iter().map(source).collect()
}

/// The nodes that get restored data, each with its slots. Without shards that is `node`, with all
/// keys.
pub fn receivers(
    node: &NodeId,
    shards: &[(NodeId, HashSlots)],
) -> Vec<(NodeId, Option<HashSlots>)> {
    if shards.is_empty() {
        vec![(node.clone(), None)]
    } else {
        shards.iter().cloned().map(|(node, slots)| (node, Some(slots))).collect()
    }
}
