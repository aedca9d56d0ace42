//! Restart one node: stop sending clients to it, stop it, start it, send clients to it again.

use crate::{
    App,
    app::call_agent,
    ops::nodes::{cold_start, node_steps},
    services::{
        clusters::{
            preconditions, rolling_update, routes, settings,
            topology::{self, Topology},
        },
        monitoring::probe,
    },
};
use mainstay_drivers::multi_primary::StopReason;
use mainstay_model::{ClusterId, Error, ErrorCode, NodeId, Result, node::NodeObservation, output};
use mainstay_operations::{Operation, StepContext, Wording, steps};
use mainstay_rpc::{
    Verb,
    verbs::{FollowPrimary, StopNode, SwitchOsUser, min_protocol},
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whether it gets the cluster's own OS user. Only if all nodes restart, as they must have the
    /// same.
    #[serde(default)]
    pub takes_own_user: bool,
    /// Whether no other node restarts after it, so that it need not wait for nodes that were down
    /// before.
    #[serde(default)]
    pub is_alone: bool,
}

impl State {
    pub fn new(cluster: &ClusterId, node: &NodeId) -> State {
        State {
            cluster: cluster.clone(),
            node: node.clone(),
            takes_own_user: false,
            is_alone: false,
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

    async fn check(&self, app: &App, s: &State) -> Result<()> {
        let topology = topology::load(app, &s.cluster).await?;
        preconditions::refuse_interrupted(&topology.cluster)?;
        preconditions::require_hosts(app, [topology.node(&s.node)?]).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::Drain => {
                cold_start::may_stop(cx, &s.cluster, &s.node, StopReason::Restart).await?;
                // If the user cannot be created, the restart ends before the node is stopped.
                take_own_user(cx, s).await?;
                node_steps::lead_past(cx, &s.cluster, &s.node).await
            }
            Effect::Stop => call_agent(cx, StopNode { node: s.node.clone() }).await.map(drop),
            Effect::Start => {
                take_own_user(cx, s).await?;
                rolling_update::note_start(&cx.app, &s.cluster, &s.node).await?;
                start(cx, s).await?;
                rolling_update::note_running(&cx.app, &s.cluster).await?;
                check_settings(cx, s).await
            }
            Effect::WaitRunning => wait_running(cx, s).await,
            Effect::OpenEndpoint => routes::route_by_role(cx, &s.cluster).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            UndoEffect::Drain => routes::route_by_role(cx, &s.cluster).await,
            UndoEffect::Stop => start_as_before(cx, s).await,
        }
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::NodeOutput { cluster: s.cluster.clone(), node: s.node.clone() }
    }
}

/// Clients of a primary do not wait until its replicas have connected again.
async fn wait_running(cx: &StepContext<App>, s: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    let is_primary = topology.cluster.is_sole_primary(&s.node) && !topology.cluster.is_sharded();
    if is_primary {
        node_steps::wait_for(cx, &s.cluster, &|node, _| node.id == s.node).await?;
        routes::route_by_role(cx, &s.cluster).await?;
        reconnect_replicas(cx, &topology, &s.node).await?;
    }
    let can_follow = |observation: &NodeObservation| {
        is_primary
            && observation.is_serving()
            && observation.apply_error.is_none()
            && !observation.is_ahead
    };
    node_steps::wait_for(cx, &s.cluster, &|node, observation| {
        !s.is_alone || node.id == s.node || can_follow(observation)
    })
    .await
}

/// Some engines begin a new history at each start, which their replicas do not follow by
/// themselves. After a crash, such a replica may have more than the primary, and is left alone.
async fn reconnect_replicas(
    cx: &StepContext<App>,
    topology: &Topology,
    primary: &NodeId,
) -> Result<()> {
    let seen_primary = cx.app.observed(primary);
    let Some(position) = &seen_primary.position else { return Ok(()) };
    for replica in topology.replicas() {
        let observation = cx.app.observed(&replica.id);
        let has_other_history =
            observation.position.as_ref().is_some_and(|own| own.history != position.history);
        let has_crashed_since = seen_primary.crash.as_ref().map(|crash| crash.at)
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
async fn check_settings(cx: &StepContext<App>, s: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    let observations = probe::probe_cluster(&cx.app, &topology).await?;
    let observation = topology.nodes.iter().zip(observations).find(|(n, _)| n.id == s.node);
    let refused = observation
        .and_then(|(_, observation)| observation.refused)
        .filter(|r| r.refused.settings == topology.cluster.settings);
    match refused {
        Some(refused) => Err(Error::failed(
            ErrorCode::SettingsRefused,
            settings::refusal(&topology.cluster, &refused),
        )),
        None => Ok(()),
    }
}

async fn take_own_user(cx: &StepContext<App>, s: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    let node = topology.node(&s.node)?;
    let protocol = min_protocol(SwitchOsUser::NAME);
    if s.takes_own_user && cx.app.agent.require_protocol(node.host.as_ref(), protocol).is_ok() {
        call_agent(cx, SwitchOsUser { plan: topology.plan(node)? }).await?;
    }
    Ok(())
}

/// During an update, that is with the old version: the new one may be why the restart failed.
async fn start_as_before(cx: &StepContext<App>, s: &State) -> Result<()> {
    if rolling_update::turn_back(&cx.app, &s.cluster, &s.node).await? {
        call_agent(cx, StopNode { node: s.node.clone() }).await?;
        rolling_update::note_return(&cx.app, &s.cluster, &s.node).await?;
    }
    start(cx, s).await
}

async fn start(cx: &StepContext<App>, s: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    cold_start::start(cx, &topology, topology.node(&s.node)?).await
}
