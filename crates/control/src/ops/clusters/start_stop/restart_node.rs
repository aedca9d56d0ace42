//! Restart one node: stop sending clients to it, stop it, start it, send clients to it again.

use crate::{
    App,
    app::call_agent,
    ops::{
        clusters::start_stop::system_node,
        nodes::{cold_start, node_steps},
    },
    services::{
        clusters::{
            preconditions, rolling_update, routes, settings,
            topology::{self, Topology},
        },
        monitoring::probe,
    },
};
use mainstay_drivers::multi_primary::StopReason;
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result, Time, node::NodeObservation, output,
};
use mainstay_operations::{Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs::{FollowPrimary, StopNode, SwitchOsUser};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whether the node switches to the cluster's own OS user. It is set only if all nodes restart,
    /// as they must run as the same user.
    #[serde(default)]
    pub takes_own_user: bool,
    /// Whether no other node restarts after it, so that it need not wait for nodes that were down
    /// before.
    #[serde(default)]
    pub is_alone: bool,
    /// When the restart of a node of the system cluster began.
    #[serde(default)]
    pub began_at: Time,
}

impl State {
    pub fn new(cluster: &ClusterId, node: &NodeId) -> State {
        State {
            cluster: cluster.clone(),
            node: node.clone(),
            takes_own_user: false,
            is_alone: false,
            began_at: Time::default(),
        }
    }
}

steps! {
    Drain = effect("drain", "Stop sending clients to the node", undo).disrupts(),
    Stop = effect("stop", "Stop the node", undo),
    Start = effect("start", "Start the node", no_undo("a started node is what an undo wants")),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo("only waits")),
    OpenEndpoint = effect("open_endpoint", "Send clients to the node again", no_undo("the drain's undo does it")),
}

pub struct RestartNode;

impl Operation for RestartNode {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "restart_node";
    const WORDING: Wording = Wording::new("Restart node", "could not restart a node of {}")
        .progress("Restarting a node of {}", "Restarted a node of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        let topology = topology::load(app, &state.cluster).await?;
        preconditions::require_not_interrupted(&topology.cluster)?;
        preconditions::require_hosts(app, [topology.node(&state.node)?]).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        if cx.app.cluster(&state.cluster).await?.is_system() {
            return restart_system_node(step, cx, state).await;
        }
        match step {
            Effect::Drain => {
                cold_start::may_stop(cx, &state.cluster, &state.node, StopReason::Restart).await?;
                // If the user cannot be created, the restart ends before the node is stopped.
                take_own_user(cx, state).await?;
                // Clients go to the other nodes, or wait if this is the only primary.
                node_steps::lead_past(cx, &state.cluster, &state.node).await
            }
            Effect::Stop => call_agent(cx, StopNode { node: state.node.clone() }).await.map(drop),
            Effect::Start => {
                take_own_user(cx, state).await?;
                rolling_update::record_new_version_starting(&cx.app, &state.cluster, &state.node)
                    .await?;
                start(cx, state).await?;
                rolling_update::disable_rollback_if_one_way(&cx.app, &state.cluster).await?;
                check_settings(cx, state).await
            }
            Effect::WaitRunning => wait_running(cx, state).await,
            Effect::OpenEndpoint => routes::route_by_role(cx, &state.cluster).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let is_system = cx.app.cluster(&state.cluster).await?.is_system();
        match step {
            UndoEffect::Drain if is_system => Ok(()),
            UndoEffect::Stop if is_system => {
                system_node::roll_back(cx, &state.cluster, &state.node).await
            }
            UndoEffect::Drain => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::Stop => start_as_before(cx, state).await,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::NodeOutput { cluster: state.cluster.clone(), node: state.node.clone() }
    }
}

async fn restart_system_node(step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let State { cluster, node, began_at, .. } = state;
    match step {
        Effect::Drain => {
            *began_at = cx.app.now();
            system_node::wait_for_candidates(cx, cluster).await
        }
        Effect::Start => {
            rolling_update::record_new_version_starting(&cx.app, cluster, node).await?;
            system_node::restart(cx, cluster, node, *began_at).await
        }
        Effect::WaitRunning => system_node::wait_running(cx, cluster).await,
        Effect::Stop | Effect::OpenEndpoint => Ok(()),
    }
}

/// Waits until the nodes run. With `is_alone`, it waits only for this node and, if that is the
/// primary, for the replicas that can follow it. A restarted primary gets its clients back at once,
/// before its replicas have connected again.
async fn wait_running(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let is_primary =
        topology.cluster.is_sole_primary(&state.node) && !topology.cluster.is_sharded();
    if is_primary {
        node_steps::wait_for(cx, &state.cluster, &|node, _| node.id == state.node).await?;
        routes::route_by_role(cx, &state.cluster).await?;
        reconnect_replicas(cx, &topology, &state.node).await?;
    }
    let can_follow = |observation: &NodeObservation| {
        is_primary
            && observation.is_serving()
            && observation.apply_error.is_none()
            && !observation.is_ahead
    };
    node_steps::wait_for(cx, &state.cluster, &|node, observation| {
        !state.is_alone || node.id == state.node || can_follow(observation)
    })
    .await
}

/// Points the replicas that lost their link at the restarted primary. Some engines begin a new
/// history at each start, which their replicas do not follow by themselves. After a crash, such a
/// replica may have more than the primary, and is left alone.
async fn reconnect_replicas(
    cx: &StepContext<App>,
    topology: &Topology,
    primary: &NodeId,
) -> Result<()> {
    let primary_observation = cx.app.observed(primary);
    let Some(position) = &primary_observation.position else { return Ok(()) };
    for replica in topology.replicas() {
        let observation = cx.app.observed(&replica.id);
        let has_other_history =
            observation.position.as_ref().is_some_and(|own| own.history != position.history);
        let has_crashed_since = primary_observation.crash.as_ref().map(|crash| crash.at)
            > cx.app.probes.connected_at(&replica.id);
        if observation.link_up == Some(false) && has_other_history && !has_crashed_since {
            call_agent(
                cx,
                FollowPrimary {
                    plan: topology.plan(replica)?,
                    upstream: topology.peer_of(primary)?,
                },
            )
            .await?;
        }
    }
    Ok(())
}

/// An error if the node did not start with its new settings and runs with the previous ones. The
/// task `settings` then makes the previous ones the cluster's settings again.
async fn check_settings(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let observations = probe::probe_cluster(&cx.app, &topology).await?;
    let observation = topology.nodes.iter().zip(observations).find(|(n, _)| n.id == state.node);
    let refused = observation
        .and_then(|(_, observation)| observation.refused)
        .filter(|r| r.refused.settings == topology.cluster.settings);
    match refused {
        Some(refused) => Err(Error::failed(
            ErrorCode::SettingsRefused,
            settings::refusal_message(&topology.cluster, &refused),
        )),
        None => Ok(()),
    }
}

/// Switches the node to the cluster's own OS user, if that was asked for.
async fn take_own_user(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let node = topology.node(&state.node)?;
    if state.takes_own_user {
        call_agent(cx, SwitchOsUser { plan: topology.plan(node)? }).await?;
    }
    Ok(())
}

/// Starts the node when its restart is undone. During an update, it gets the old version again, as
/// the new one may be why the restart failed.
async fn start_as_before(cx: &StepContext<App>, state: &State) -> Result<()> {
    if rolling_update::roll_back_version(&cx.app, &state.cluster, &state.node).await? {
        call_agent(cx, StopNode { node: state.node.clone() }).await?;
        rolling_update::record_node_rolled_back(&cx.app, &state.cluster, &state.node).await?;
    }
    start(cx, state).await
}

async fn start(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    cold_start::start(cx, &topology, topology.node(&state.node)?).await
}
