//! Start a cluster: the primary, the endpoint, the replicas. Also brings clusters back after the machine restarted.
//! Nodes that already run are left alone.
//!
//! Once clients can connect, the operation only goes forward: a replica that fails to start is no reason to stop
//! the primary again.

pub use super::State;
use crate::{
    App,
    app::act,
    ops::nodes::{cold_start, node_steps},
    state::clusters::{
        routes::{self, Lead},
        topology::Topology,
    },
};
use mainstay_model::{ErrorCode, Result, cluster::Wanted, output};
use mainstay_operations::{Cx, GivesWay, Lock, Operation, Tx, steps};
use mainstay_rpc::verbs::StartNode;
use serde::Serialize;

const FORWARD: &str = "past the point of no return; the primary serves";

steps! {
    Want = db("want", "Record that the cluster should run", undo),
    StartPrimary = effect("start_primary", "Start the primary", undo),
    OpenEndpoint = effect("open_endpoint", "Open the endpoint", undo),
    StartReplicas = effect("start_replicas", "Start the replicas", no_undo(FORWARD)).no_return(),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
}

pub struct StartCluster;

impl Operation for StartCluster {
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "start_cluster";
    const LOCK: Lock = Lock::Joining;
    const GIVES_WAY: GivesWay = GivesWay::Always;

    async fn effect(&self, step: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        match step {
            Effect::StartPrimary => start_primary(cx, &topology, s).await,
            Effect::OpenEndpoint => routes::lead_by_role(cx, &s.cluster).await,
            Effect::StartReplicas => start_replicas(cx, &topology).await,
            Effect::WaitRunning => node_steps::wait_running(cx, &s.cluster).await,
        }
    }

    async fn db(&self, Db::Want: Db, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        s.set_wanted(tx, Wanted::Running).await
    }

    /// A cluster that was already meant to run keeps serving with the nodes that run.
    async fn undo(&self, step: UndoEffect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        if s.wanted_before == Some(Wanted::Running) {
            return Ok(());
        }
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        match step {
            UndoEffect::StartPrimary if topology.cluster.is_sharded() => node_steps::stop_nodes(cx, topology.replicas_first()).await,
            UndoEffect::StartPrimary => node_steps::stop_nodes(cx, topology.writable()).await,
            UndoEffect::OpenEndpoint => routes::lead(cx, &topology, &Lead::Closed).await,
        }
    }

    async fn undo_db(&self, UndoDb::Want: UndoDb, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        s.reset_wanted(tx).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::OfCluster { cluster: s.cluster.clone() }
    }
}

/// If the primary is held back, the cluster stays wanted and its replicas are started, so that one of them can take over.
async fn start_primary(cx: &Cx<App>, topology: &Topology, s: &mut State) -> Result<()> {
    let started = cold_start::start_primary(cx, topology).await;
    if started.as_ref().is_err_and(|e| e.code == ErrorCode::HeldBack) {
        s.wanted_before = Some(Wanted::Running);
        start_replicas(cx, topology).await?;
    }
    started
}

/// Starts all replicas at once; one whose host does not answer is started when that is back. Where all nodes are primaries, one after the other joins.
async fn start_replicas(cx: &Cx<App>, topology: &Topology) -> Result<()> {
    if topology.cluster.has_own_failover() {
        // The first too: where nodes vote, the others may have started without it.
        return node_steps::start_nodes(cx, topology, topology.primary_first().filter(|node| cold_start::is_there(cx, node))).await;
    }
    let plans =
        topology.replicas().filter(|n| !cx.world.agent.is_silent(n.host.as_ref())).map(|n| topology.plan(n)).collect::<Result<Vec<_>>>()?;
    futures::future::try_join_all(plans.into_iter().map(|plan| act(cx, StartNode { plan }))).await.map(drop)
}
