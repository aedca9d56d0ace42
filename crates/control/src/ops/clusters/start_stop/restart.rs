//! Restart a cluster: the replicas one by one, then the primary. If a replica can take over, it is
//! promoted first, so that clients wait for a promotion only, not for a restart.
//!
//! Some limits may not be lower on a replica than on its primary. To lower such a limit, the
//! primary restarts first, without a promotion, and the replicas restart again once they have
//! replayed the change.

use crate::{
    App,
    ops::{
        clusters::start_stop::restart_node,
        features,
        nodes::{node_steps, promote, shards::promote as shard_promote},
        submit::child,
    },
    services::{
        clusters::{
            data_loss::{self, Disruption, Scope},
            preconditions, rolling_update, slots,
            topology::{self, Topology},
        },
        monitoring::probe,
    },
};
use mainstay_model::{ClusterId, Error, ErrorCode, NodeId, Result, output};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::WaitForPosition;
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The primary when the operation began. It restarts last.
    pub primary: Option<NodeId>,
    /// The replica that takes over during the restart. `None` if the primary restarts without a
    /// promotion.
    pub next: Option<NodeId>,
    /// Whether a limit is lowered that the primary must have before its replicas.
    #[serde(default)]
    pub primary_first: bool,
    /// Each shard's primary, and the replica that takes over during its restart. A sharded cluster
    /// uses this in place of `primary` and `next`.
    #[serde(default)]
    pub shards: Vec<(NodeId, Option<NodeId>)>,
}

impl State {
    pub fn new(cluster: &ClusterId) -> State {
        State {
            cluster: cluster.clone(),
            primary: None,
            next: None,
            primary_first: false,
            shards: vec![],
        }
    }
}

const DONE: &str = "what was restarted runs";

steps! {
    NotePrimary = db("note_primary", "Record the primary and its successor", no_undo("only notes")).shown_with(features::REPLICAS),
    Replicas = effect("replicas", "Restart the replicas one by one", no_undo(DONE)).shown_with(features::REPLICAS),
    HandOver = effect("hand_over", "Promote a replica, if one can take over", undo).shown_with(features::REPLICAS),
    Primary = effect("primary", "Restart the original primary", no_undo(DONE)),
}

pub struct RestartCluster;

impl Operation for RestartCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "restart_cluster";
    const WORDING: Wording =
        Wording::new("Restart", "could not restart {}").progress("Restarting {}", "Restarted {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Replicas => replicas(cx, state).await,
            Effect::HandOver => hand_over(cx, state).await,
            Effect::Primary => restart_primaries(cx, state).await,
        }
    }

    async fn db(
        &self,
        Db::NotePrimary: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let cluster = store::clusters::get(tx, &state.cluster).await?;
        if cluster.is_sharded() {
            let shards = crate::services::nodes::shards::with_probed_primaries(&cx.app, cluster)
                .setup
                .shards
                .into_iter();
            state.shards = shards
                .map(|shard| {
                    (shard.primary.clone(), shard.nodes.into_iter().find(|n| *n != shard.primary))
                })
                .collect();
            return Ok(());
        }
        let nodes = store::nodes::of_cluster(tx, &state.cluster).await?;
        let next = nodes
            .into_iter()
            .filter(|n| !n.is_fenced() && n.is_verified())
            .map(|n| n.id)
            .find(|n| Some(n) != cluster.primary.as_ref());
        // Where all nodes are primaries, the others serve meanwhile as they are. A promotion would
        // pause the failover of the system cluster.
        state.next = next.filter(|_| !cluster.is_multi_primary() && !cluster.is_system());
        state.primary = cluster.primary;
        Ok(())
    }

    async fn undo(
        &self,
        UndoEffect::HandOver: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        hand_back(cx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

/// Restarts one node in a child operation. A child with the same key runs only once, so a second
/// restart of the node needs another `key_prefix`.
async fn restart(
    cx: &StepContext<App>,
    state: &State,
    key_prefix: &str,
    node: &NodeId,
) -> Result<()> {
    let child_state = restart_node::State {
        takes_own_user: true,
        ..restart_node::State::new(&state.cluster, node)
    };
    child::<restart_node::RestartNode>(cx, &format!("{key_prefix}-{node}"), &child_state)
        .await
        .map(drop)
}

/// Restarts the replicas, and decides how the primary restarts: it sets `state.primary_first`, and
/// clears `state.next` if a promotion would lose volatile data or a replication slot.
async fn replicas(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let observations = probe::probe_cluster(&cx.app, &topology).await?;
    let primary = topology
        .nodes
        .iter()
        .zip(&observations)
        .find(|(n, _)| Some(&n.id) == state.primary.as_ref());
    state.primary_first = state.next.is_some()
        && primary.is_some_and(|(_, observation)| {
            observation.pending_settings.iter().any(|w| w.primary_first)
        });
    restart_replicas(cx, state, &topology, "restart").await?;
    if state.next.is_some() && would_promotion_lose_data(cx, &topology).await {
        state.next = None;
    }
    if let Some(next) = state.next.as_ref().filter(|_| !state.primary_first)
        && let Some(reason) = slot_loss_reason(cx, &topology, next).await
    {
        cx.progress(None, &format!("no replica is promoted during the restart: {reason}"));
        state.next = None;
    }
    Ok(())
}

async fn restart_replicas(
    cx: &StepContext<App>,
    state: &State,
    topology: &Topology,
    key_prefix: &str,
) -> Result<()> {
    let is_primary = |id: &NodeId| {
        Some(id) == state.primary.as_ref() || state.shards.iter().any(|(primary, _)| primary == id)
    };
    for node in topology.nodes.iter().filter(|n| !is_primary(&n.id) && !n.is_fenced()) {
        restart(cx, state, key_prefix, &node.id).await?;
    }
    Ok(())
}

/// Whether the primary may have volatile data that a replica lacks, and so should stay the primary.
async fn would_promotion_lose_data(cx: &StepContext<App>, topology: &Topology) -> bool {
    let checked =
        data_loss::check(&cx.app, &topology.cluster, Disruption::Promotion, Scope::Cluster).await;
    if let Err(e) = &checked {
        cx.progress(None, &format!("no replica is promoted, because {e}"));
    }
    checked.is_err()
}

/// Returns why a promotion of `next` would cost a consumer its replication slot, or `None` if it
/// would not.
async fn slot_loss_reason(
    cx: &StepContext<App>,
    topology: &Topology,
    next: &NodeId,
) -> Option<String> {
    match slots::wait_for_copies(&cx.app, topology, next).await {
        Ok(()) => slots::promotion_warning(&cx.app, topology).await,
        Err(e) => Some(e.message),
    }
}

/// Promotes `state.next`, if there is one and the primary need not restart first. Fails if a
/// rolling update was rolled back during the promotion.
async fn hand_over(cx: &StepContext<App>, state: &State) -> Result<()> {
    match (&state.next, &state.primary) {
        (Some(next), Some(old)) if !state.primary_first => {
            promote(cx, state, "hand-over", next, old).await?
        }
        _ => return Ok(()),
    }
    if rolling_update::is_rolled_back(&cx.app, &state.cluster).await? {
        let message = "the old primary did not start with the new version after the promotion; its log says why";
        return Err(Error::failed(ErrorCode::StartFailed, message));
    }
    Ok(())
}

/// Promotes `state.primary` again, unless it is still the primary, its data is not verified, the
/// cluster has shards, or the current primary has got volatile data.
pub(crate) async fn hand_back(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let current = &topology.primary()?.id;
    match &state.primary {
        _ if topology.cluster.is_system() => Ok(()),
        Some(first) if topology.node(first).is_ok_and(|node| !node.is_verified()) => Ok(()),
        Some(first) if first != current && !topology.cluster.is_sharded() => {
            if would_promotion_lose_data(cx, &topology).await {
                return Ok(());
            }
            // It may have just started, and cannot be promoted before it replicates.
            node_steps::wait_running(cx, &state.cluster).await?;
            promote(cx, state, "hand-back", first, current).await
        }
        _ => Ok(()),
    }
}

async fn promote(
    cx: &StepContext<App>,
    state: &State,
    key: &str,
    node: &NodeId,
    old: &NodeId,
) -> Result<()> {
    let child_state = promote::State::new(&state.cluster, node, old);
    child::<promote::Promote>(cx, key, &child_state).await.map(drop)
}

/// Restarts the old primary, or the primary of each shard. A shard's replica takes over meanwhile.
async fn restart_primaries(cx: &StepContext<App>, state: &State) -> Result<()> {
    for (primary, next) in &state.shards {
        if let Some(next) = next {
            shard_promote::as_child(cx, &state.cluster, next).await?;
        }
        restart(cx, state, "restart", primary).await?;
        // The old primary is promoted again, so that the primaries stay spread over the hosts.
        if next.is_some() {
            shard_promote::as_child(cx, &state.cluster, primary).await?;
        }
    }
    let Some(node) = &state.primary else { return Ok(()) };
    restart(cx, state, "restart", node).await?;
    if state.primary_first { lower_replica_limits(cx, state, node).await } else { Ok(()) }
}

/// How long a replica may take to replay what its primary wrote when it started.
const REPLAY_MS: u64 = 60_000;

/// Restarts the replicas once more, after they have replayed the primary's lower limit.
async fn lower_replica_limits(
    cx: &StepContext<App>,
    state: &State,
    primary: &NodeId,
) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let observations = probe::probe_cluster(&cx.app, &topology).await?;
    let position = topology
        .nodes
        .iter()
        .zip(observations)
        .find(|(n, _)| &n.id == primary)
        .and_then(|(_, observation)| observation.position);
    if let Some(position) = position {
        for replica in topology.replicas() {
            let plan = topology.plan(replica)?;
            // This is sent as a read, without `call_agent`. The restarts above have a newer
            // generation than this operation, so the agent would refuse it as a change.
            cx.app
                .agent
                .call(&WaitForPosition { plan, position: position.clone(), timeout_ms: REPLAY_MS })
                .await?;
        }
    }
    restart_replicas(cx, state, &topology, "lower").await
}
