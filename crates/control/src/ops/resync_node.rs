//! Rebuild one replica. Its old data is kept until the new copy is complete.

use crate::{
    App,
    app::act,
    ops::{members, serving, submit::label},
    state::{
        hosts,
        leaders::{self, Aside},
        placement, routes,
        topology::Topology,
    },
};
use mainstay_drivers::multi_primary::StopFor;
use mainstay_model::{
    ClusterId, NodeId, Result,
    node::{Node, NodeStatus},
};
use mainstay_operations::{Cx, Operation, Step, Tx, Undo, unknown_step};
use mainstay_rpc::verbs::{DropBeside, ReclaimNode, StartNode, StopNode, SwapBack, SwapData};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whether the node was fenced. A fenced node may not serve its old data.
    #[serde(default)]
    pub was_fenced: bool,
    /// Whether its old data stays for some days, as nobody has confirmed that it may go.
    #[serde(default)]
    pub keeps_old: bool,
}

pub struct ResyncNode;

impl Operation for ResyncNode {
    type World = App;
    type State = State;
    const KIND: &'static str = "resync_node";
    const VERSION: i64 = 2;
    const STEPS: &'static [Step] = &[
        Step::effect("drain", "Stop sending clients to the node", Undo::With),
        Step::effect("stop", "Stop the node", Undo::With),
        Step::effect("put_aside", "Move its old data aside", Undo::With),
        Step::effect("seed", "Copy the data and wait until the node has caught up", Undo::With),
        Step::db("let_back", "Remove the fence, if the node was fenced", Undo::With),
        Step::effect("wait_running", "Wait until all nodes are running", Undo::Nothing("only waits")),
        Step::effect("open_endpoint", "Send clients to the node again", Undo::Nothing("the drain's undo does it")),
        Step::effect(
            "drop_old",
            "Delete the old data, or after a failover keep it for 3 days",
            Undo::Nothing("past the point of no return"),
        )
        .no_return(),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "drain" => {
                placement::place_anew(&cx.world, &Topology::load(&cx.world, &s.cluster).await?, |node| node.id == s.node).await?;
                members::may_stop(cx, &s.cluster, &s.node, StopFor::Resync).await?;
                serving::lead_past_replica(cx, &s.cluster, &s.node).await
            }
            "stop" => act(cx, StopNode { node: s.node.clone() }).await.map(drop),
            "put_aside" => put_aside(cx, s).await,
            "seed" => seed(cx, s).await,
            "wait_running" => serving::wait_running(cx, &s.cluster).await,
            "open_endpoint" => routes::lead_by_role(cx, &s.cluster).await,
            "drop_old" if s.keeps_old => keep_old(cx, s).await,
            "drop_old" => act(cx, DropBeside { node: s.node.clone(), label: label("old", &cx.operation) }).await.map(drop),
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "let_back" => {
                let mut node = store::nodes::get(tx, &s.node).await?;
                s.was_fenced = node.is_fenced();
                if s.was_fenced {
                    node.phase = None;
                    store::nodes::update(tx, &node).await?;
                }
                Ok(())
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo_db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "let_back" if s.was_fenced => {
                let node = store::nodes::get(tx, &s.node).await?;
                store::nodes::update(tx, &Node { phase: Some(NodeStatus::Fenced), ..node }).await
            }
            "let_back" => Ok(()),
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        let plan = topology.plan_of(&s.node)?;
        match step {
            "drain" => routes::lead_by_role(cx, &s.cluster).await,
            // A fenced node was not running.
            "stop" if topology.node(&s.node)?.is_fenced() => Ok(()),
            "stop" => act(cx, StartNode { plan }).await.map(drop),
            // Without a label, an unfinished new copy is deleted. Does nothing if the old data was not moved.
            "put_aside" => act(cx, SwapBack { plan, label: String::new(), aside: label("old", &cx.operation) }).await.map(drop),
            "seed" => act(cx, StopNode { node: s.node.clone() }).await.map(drop),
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

async fn put_aside(cx: &Cx<App>, s: &State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    let plan = topology.plan_of(&s.node)?;
    act(cx, ReclaimNode { plan: plan.clone() }).await?;
    act(cx, SwapData { plan, label: String::new(), aside: label("old", &cx.operation) }).await.map(drop)
}

async fn keep_old(cx: &Cx<App>, s: &State) -> Result<()> {
    let aside = Aside { cluster: s.cluster.clone(), node: s.node.clone(), label: label("old", &cx.operation), since: cx.world.now() };
    leaders::change(&cx.world, |stored| stored.asides.extend(Some(aside).filter(|new| !stored.asides.iter().any(|a| a.label == new.label))))
        .await
}

async fn seed(cx: &Cx<App>, s: &State) -> Result<()> {
    let topology = crate::state::shards::load(&cx.world, &s.cluster).await?;
    act(cx, hosts::joining(&cx.world, &topology, topology.node(&s.node)?).await?).await.map(drop)
}
