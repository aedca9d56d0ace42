//! Restart one node: stop sending clients to it, stop it, start it, send clients to it again.

use crate::{
    App,
    app::act,
    ops::nodes::{cold_start, node_steps},
    state::{
        clusters::{rolling_update, routes, settings, topology::Topology},
        monitoring::probe,
    },
};
use mainstay_drivers::multi_primary::StopFor;
use mainstay_model::{ClusterId, Error, ErrorCode, NodeId, Result, output};
use mainstay_operations::{Cx, GivesWay, Operation, steps};
use mainstay_rpc::{
    Verb,
    verbs::{StopNode, TakeOwnUser, since},
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whether it gets the cluster's own OS user. Only if all nodes restart, as they must have the same.
    #[serde(default)]
    pub takes_own_user: bool,
}

steps! {
    Drain = effect("drain", "Stop sending clients to the node", undo),
    Stop = effect("stop", "Stop the node", undo),
    Start = effect("start", "Start the node", no_undo("a started node is what an undo wants")),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo("only waits")),
    OpenEndpoint = effect("open_endpoint", "Send clients to the node again", no_undo("the drain's undo does it")),
}

pub struct RestartNode;

impl Operation for RestartNode {
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "restart_node";
    const GIVES_WAY: GivesWay = GivesWay::Always;

    async fn effect(&self, step: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::Drain => {
                cold_start::may_stop(cx, &s.cluster, &s.node, StopFor::Restart).await?;
                // If the user cannot be created, the restart ends before the node is stopped.
                take_own_user(cx, s).await?;
                node_steps::lead_past(cx, &s.cluster, &s.node).await
            }
            Effect::Stop => act(cx, StopNode { node: s.node.clone() }).await.map(drop),
            Effect::Start => {
                take_own_user(cx, s).await?;
                rolling_update::note_start(&cx.world, &s.cluster, &s.node).await?;
                start(cx, s).await?;
                check_settings(cx, s).await
            }
            Effect::WaitRunning => node_steps::wait_running(cx, &s.cluster).await,
            Effect::OpenEndpoint => routes::lead_by_role(cx, &s.cluster).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            UndoEffect::Drain => routes::lead_by_role(cx, &s.cluster).await,
            UndoEffect::Stop => start_as_before(cx, s).await,
        }
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::OfNode { cluster: s.cluster.clone(), node: s.node.clone() }
    }
}

/// An error if the node did not start with its new settings and runs with the previous ones. The task `settings`
/// then makes the previous ones the cluster's settings again.
async fn check_settings(cx: &Cx<App>, s: &State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    let looks = probe::look(&cx.world, &topology).await?;
    let seen = topology.nodes.iter().zip(looks).find(|(n, _)| n.id == s.node);
    let refused = seen.and_then(|(_, seen)| seen.refused).filter(|r| r.refused.settings == topology.cluster.settings);
    match refused {
        Some(refused) => Err(Error::failed(ErrorCode::SettingsRefused, settings::refusal(&topology.cluster, &refused))),
        None => Ok(()),
    }
}

async fn take_own_user(cx: &Cx<App>, s: &State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    let (node, protocol) = (topology.node(&s.node)?, since(TakeOwnUser::NAME));
    if s.takes_own_user && cx.world.agent.require(node.host.as_ref(), protocol).is_ok() {
        act(cx, TakeOwnUser { plan: topology.plan(node)? }).await?;
    }
    Ok(())
}

/// During an update, that is with the old version: the new one may be why the restart failed.
async fn start_as_before(cx: &Cx<App>, s: &State) -> Result<()> {
    if rolling_update::turn_back(&cx.world, &s.cluster, &s.node).await? {
        act(cx, StopNode { node: s.node.clone() }).await?;
        rolling_update::note_return(&cx.world, &s.cluster, &s.node).await?;
    }
    start(cx, s).await
}

async fn start(cx: &Cx<App>, s: &State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    cold_start::start(cx, &topology, topology.node(&s.node)?).await
}
