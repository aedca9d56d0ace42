//! Rebuild one replica. Its old data is kept until the new copy is complete. A former primary can be rewound instead, which uses
//! its old data up: if the operation fails after that, the node stays fenced and needs a full copy.

use crate::{
    App,
    app::act,
    ops::{
        nodes::{cold_start, node_steps},
        submit::label,
    },
    state::{
        clusters::{routes, topology::Topology},
        hosts::{self, placement},
        nodes::leaders::{self, Aside},
    },
};
use mainstay_drivers::{engine::NodePlan, multi_primary::StopFor};
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result,
    node::{Node, NodeStatus},
    output::{NodeRebuilt, Rebuild, RebuildMethod},
};
use mainstay_operations::{Cx, GivesWay, Operation, Tx, steps};
use mainstay_rpc::verbs::{AllowRewind, DropBeside, ReclaimNode, RewindNode, StartNode, StartRewound, StopNode, SwapBack, SwapData};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;

const PRIMARY_ANSWERS: Duration = Duration::from_secs(2);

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
    /// Whether a rewind is tried before a full copy.
    #[serde(default)]
    pub rewinds: bool,
    #[serde(default)]
    pub rebuild: Rebuild,
}

impl State {
    pub fn new(cluster: &ClusterId, node: &NodeId) -> State {
        State {
            cluster: cluster.clone(),
            node: node.clone(),
            was_fenced: false,
            keeps_old: false,
            rewinds: false,
            rebuild: Rebuild::default(),
        }
    }
}

steps! {
    Drain = effect("drain", "Stop sending clients to the node", undo),
    Stop = effect("stop", "Stop the node", undo),
    PutAside = effect("put_aside", "Move its old data aside", undo),
    Seed = effect("seed", "Copy or rewind the data and wait until the node has caught up", undo),
    LetBack = db("let_back", "Remove the fence, if the node was fenced", undo),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo("only waits")),
    OpenEndpoint = effect("open_endpoint", "Send clients to the node again", no_undo("the drain's undo does it")),
    DropOld = effect("drop_old", "Delete the old data, or after a failover keep it for 3 days",
        no_undo("past the point of no return")).no_return(),
}

pub struct ResyncNode;

impl Operation for ResyncNode {
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "resync_node";
    const VERSION: i64 = 2;
    const GIVES_WAY: GivesWay = GivesWay::Always;

    async fn effect(&self, step: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::Drain => {
                placement::place_anew(&cx.world, &Topology::load(&cx.world, &s.cluster).await?, |node| node.id == s.node).await?;
                cold_start::may_stop(cx, &s.cluster, &s.node, StopFor::Resync).await?;
                node_steps::lead_past_replica(cx, &s.cluster, &s.node).await
            }
            Effect::Stop => act(cx, StopNode { node: s.node.clone() }).await.map(drop),
            Effect::PutAside => put_aside(cx, s).await,
            Effect::Seed => seed(cx, s).await,
            Effect::WaitRunning => node_steps::wait_running(cx, &s.cluster).await,
            Effect::OpenEndpoint => routes::lead_by_role(cx, &s.cluster).await,
            Effect::DropOld if s.keeps_old => keep_old(cx, s).await,
            Effect::DropOld => act(cx, DropBeside { node: s.node.clone(), label: label("old", &cx.operation) }).await.map(drop),
        }
    }

    async fn db(&self, Db::LetBack: Db, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        let mut node = store::nodes::get(tx, &s.node).await?;
        s.was_fenced = node.is_fenced();
        if s.was_fenced {
            node.phase = None;
            store::nodes::update(tx, &node).await?;
        }
        Ok(())
    }

    async fn undo_db(&self, UndoDb::LetBack: UndoDb, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        if !s.was_fenced {
            return Ok(());
        }
        let node = store::nodes::get(tx, &s.node).await?;
        store::nodes::update(tx, &Node { phase: Some(NodeStatus::Fenced), ..node }).await
    }

    async fn undo(&self, step: UndoEffect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        let plan = topology.plan_of(&s.node)?;
        match step {
            UndoEffect::Drain => routes::lead_by_role(cx, &s.cluster).await,
            // A fenced node was not running.
            UndoEffect::Stop if topology.node(&s.node)?.is_fenced() => Ok(()),
            UndoEffect::Stop => act(cx, StartNode { plan }).await.map(drop),
            // Without a label, an unfinished new copy is deleted. Does nothing if the old data was not moved.
            UndoEffect::PutAside => act(cx, SwapBack { plan, label: String::new(), aside: label("old", &cx.operation) }).await.map(drop),
            UndoEffect::Seed => undo_seed(cx, &topology, s).await,
        }
    }

    fn output(&self, s: &State) -> impl Serialize {
        NodeRebuilt { cluster: s.cluster.clone(), node: s.node.clone(), rebuild: s.rebuild.clone() }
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

async fn seed(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let topology = crate::state::nodes::shards::load(&cx.world, &s.cluster).await?;
    let node = topology.node(&s.node)?;
    if s.rewinds {
        s.rebuild = rewind(cx, &topology, node).await?;
        s.keeps_old = s.rebuild.kept_in.is_some();
    }
    if s.rebuild.method == RebuildMethod::Copy {
        act(cx, hosts::joining(&cx.world, &topology, node).await?).await?;
    }
    Ok(())
}

/// The node runs as a replica afterwards, unless the result asks for a copy.
async fn rewind(cx: &Cx<App>, topology: &Topology, node: &Node) -> Result<Rebuild> {
    if !node.is_fenced() {
        return Ok(Rebuild::copy("it is not a fenced former primary", None));
    }
    let aside = label("old", &cx.operation);
    let primary = topology.primary_of(&node.id)?;
    let source = topology.plan(primary)?;
    let plan = topology.plan(node)?;
    let verb =
        RewindNode { plan: plan.clone(), upstream: topology.peer(primary)?, aside: aside.clone(), work: label("rewind", &cx.operation) };
    // The result of an earlier attempt at this step counts, so the node is asked also if the primary refuses.
    let refusal = allow_rewind(cx, source.clone(), true).await?;
    let rewound = act(cx, verb).await;
    if let Some(e) = allow_rewind(cx, source, false).await?.filter(|_| refusal.is_none()) {
        tracing::warn!("the primary allows rewinds until the next one has ended: {e}");
    }
    match (rewound, refusal) {
        (Ok(rebuild), Some(e)) if rebuild.method == RebuildMethod::Copy => Ok(Rebuild::copy(&e.message, rebuild.kept_in)),
        (Ok(_), _) => act(cx, StartRewound { plan, aside }).await,
        (Err(e), _) if e.code == ErrorCode::HostOutdated => Ok(Rebuild::copy(&e.message, Some(aside))),
        (Err(e), _) => Err(e),
    }
}

/// Returns the primary's refusal. Only an error that a retry may cure fails the step.
async fn allow_rewind(cx: &Cx<App>, plan: NodePlan, is_allowed: bool) -> Result<Option<Error>> {
    match act(cx, AllowRewind { plan, is_allowed }).await {
        Err(e) if e.is_transient() => Err(e),
        answer => Ok(answer.err()),
    }
}

async fn undo_seed(cx: &Cx<App>, topology: &Topology, s: &State) -> Result<()> {
    act(cx, StopNode { node: s.node.clone() }).await?;
    if s.rewinds && topology.node(&s.node)?.is_fenced() {
        act(cx, DropBeside { node: s.node.clone(), label: label("rewind", &cx.operation) }).await?;
        // A complete rewind is not taken back, so what it has kept aside must expire.
        keep_old(cx, s).await?;
        // The loss of the primary may be the reason for the undo, and must not block it.
        let plan = topology.plan(topology.primary_of(&s.node)?)?;
        if !matches!(timeout(PRIMARY_ANSWERS, act(cx, AllowRewind { plan, is_allowed: false })).await, Ok(Ok(_))) {
            tracing::info!("the primary may still allow rewinds; the next rewind ends that");
        }
    }
    Ok(())
}
