//! Restart one node: stop sending clients to it, stop it, start it, send clients to it again.

use crate::{
    App,
    app::act,
    ops::{members, serving},
    state::{probe, routes, settings, topology::Topology},
};
use mainstay_drivers::multi_primary::StopFor;
use mainstay_model::{ClusterId, Error, NodeId, Result};
use mainstay_operations::{Cx, Operation, Step, Undo, unknown_step};
use mainstay_rpc::verbs::StopNode;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
}

pub struct RestartNode;

impl Operation for RestartNode {
    type World = App;
    type State = State;
    const KIND: &'static str = "restart_node";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::effect("drain", "Stop sending clients to the node", Undo::With),
        Step::effect("stop", "Stop the node", Undo::With),
        Step::effect("start", "Start the node", Undo::Nothing("a started node is what an undo wants")),
        Step::effect("wait_running", "Wait until all nodes are running", Undo::Nothing("only waits")),
        Step::effect("open_endpoint", "Send clients to the node again", Undo::Nothing("the drain's undo does it")),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "drain" => {
                members::may_stop(cx, &s.cluster, &s.node, StopFor::Restart).await?;
                serving::lead_past(cx, &s.cluster, &s.node).await
            }
            "stop" => act(cx, StopNode { node: s.node.clone() }).await.map(drop),
            "start" => {
                start(cx, s).await?;
                check_settings(cx, s).await
            }
            "wait_running" => serving::wait_running(cx, &s.cluster).await,
            "open_endpoint" => routes::lead_by_role(cx, &s.cluster).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "drain" => routes::lead_by_role(cx, &s.cluster).await,
            "stop" => start(cx, s).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    fn gives_way(&self, _: bool) -> bool {
        true
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster, "node": s.node })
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
        Some(refused) => Err(Error::failed("settings_refused", settings::refusal(&topology.cluster, &refused))),
        None => Ok(()),
    }
}

async fn start(cx: &Cx<App>, s: &State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    members::start(cx, &topology, topology.node(&s.node)?).await
}
