//! Planned promotion: stop writes, wait until the new primary has them all, promote it, connect the others to it,
//! back up.
//!
//! The node is promoted last, so that no acknowledged write is lost: the old primary takes no writes from the moment
//! its position is recorded. Until `promote` everything can be undone; to go back after it, promote the old primary.

pub mod forced;
mod new_primary;
mod sessions;

use crate::{
    App,
    app::act,
    ops::serving,
    plan::{candidate, damage},
    state::{
        probe,
        routes::{self, Lead},
        slots,
        topology::Topology,
        unlogged,
    },
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, HostId, NodeId, Result, Time,
    node::{EngineState, Node, Position},
    route::MovedSessions,
};
use mainstay_operations::{Cx, Operation, Step, Tx, Undo, unknown_step};
use mainstay_rpc::verbs::{Promote as PromoteVerb, ResumeWrites, StopWrites, WaitFor};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub old: NodeId,
    /// Where the old primary stood when its writes were stopped.
    pub position: Option<Position>,
    pub held_at: Option<Time>,
    pub opened_at: Option<Time>,
    pub backup: Option<BackupId>,
    /// Why the new primary could not be backed up.
    #[serde(default)]
    pub backup_refused: Option<String>,
    /// A sentence about tables that are empty on the new primary.
    #[serde(default)]
    pub emptied: Option<String>,
    /// The hosts whose open sessions were paused, if that is all that answered.
    #[serde(default)]
    pub paused_on: Vec<Option<HostId>>,
    #[serde(default)]
    pub sessions: Option<MovedSessions>,
    /// A sentence about replication slots that the new primary lacks.
    #[serde(default)]
    pub lost_slots: Option<String>,
}

impl State {
    pub fn new(cluster: &ClusterId, node: &NodeId, old: &NodeId) -> State {
        State {
            cluster: cluster.clone(),
            node: node.clone(),
            old: old.clone(),
            position: None,
            held_at: None,
            opened_at: None,
            backup: None,
            backup_refused: None,
            emptied: None,
            paused_on: vec![],
            sessions: None,
            lost_slots: None,
        }
    }
}

pub struct Promote;

const FORWARD: Undo = Undo::Nothing("past the point of no return; promote the old primary to go back");

impl Operation for Promote {
    type World = App;
    type State = State;
    const KIND: &'static str = "promote";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::effect("check", "Check that the node is healthy, connected and up to date", Undo::Nothing("only looks")),
        Step::effect("hold", "Pause client connections", Undo::With),
        Step::effect("stop_writes", "Stop writes on the old primary and record its position", Undo::With),
        Step::effect("wait_for_position", "Wait until the node has reached that position", Undo::Nothing("only waits")),
        Step::effect("promote", "Promote the node", FORWARD).no_return(),
        Step::db("record", "Record the new primary", FORWARD),
        Step::effect("open_endpoint", "Send clients to the new primary", FORWARD),
        Step::effect("follow", "Connect the other nodes to the new primary", FORWARD),
        Step::effect("wait_running", "Wait until all nodes are running", FORWARD),
        Step::effect("back_up", "Back up the new primary", FORWARD),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "check" => check(cx, s).await,
            "hold" => hold(cx, s).await,
            "stop_writes" => stop_writes(cx, s).await,
            "wait_for_position" => wait_for_position(cx, s).await,
            "promote" => promote(cx, s).await,
            "open_endpoint" => open(cx, s).await,
            "follow" => new_primary::follow(cx, &s.cluster).await,
            "wait_running" => serving::wait_running(cx, &s.cluster).await,
            "back_up" => {
                s.backup = new_primary::back_up(cx, &s.cluster, "after the promotion", &mut s.backup_refused).await?;
                Ok(())
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "record" => {
                let mut cluster = store::clusters::get(tx, &s.cluster).await?;
                cluster.primary = Some(s.node.clone());
                store::clusters::update(tx, &cluster).await
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "hold" => routes::lead_by_role(cx, &s.cluster).await,
            "stop_writes" => {
                let plan = Topology::load(&cx.world, &s.cluster).await?.plan_of(&s.old)?;
                act(cx, ResumeWrites { plan }).await.map(drop)
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    fn gives_way(&self, _: bool) -> bool {
        true
    }

    fn output(&self, s: &State) -> serde_json::Value {
        let gap = new_primary::gap_seconds(s.held_at, s.opened_at);
        serde_json::json!({
            "cluster": s.cluster, "node": s.node, "gap_seconds": gap, "backup": s.backup, "emptied": s.emptied,
            "backup_refused": s.backup_refused,
            "lost_slots": s.lost_slots, "sessions": s.sessions, "connections": s.sessions.as_ref().map(MovedSessions::sentence),
        })
    }
}

async fn check(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    is_ready_for(&cx.world, &topology, &s.node).await?;
    s.emptied = damage::emptied(&unlogged::unlogged(&cx.world, &topology).await);
    slots::wait_for_copies(&cx.world, &topology, &s.node).await?;
    s.lost_slots = slots::lost_by_promotion(&cx.world, &topology).await;
    Ok(())
}

/// As [`may_promote`], for a step: it is tried again while the agent of another host does not answer, as when it restarts.
pub(crate) async fn is_ready_for(app: &App, topology: &Topology, node: &NodeId) -> Result<()> {
    let checked = may_promote(app, topology, node).await.map(drop);
    let unknown = topology.primary_first().find(|n| n.host.is_some() && app.observed(&n.id).state == EngineState::Unknown);
    let why = |n: &Node| format!("the state of {} is unknown: {}", n.name, app.observed(&n.id).detail.unwrap_or_default());
    unknown.map_or(checked, |n| Err(Error::unavailable(ErrorCode::NodeUnknown, why(n))))
}

/// Checks whether the node can be promoted, and returns how many bytes it lags behind. Also called before the
/// operation is submitted.
pub async fn may_promote(app: &App, topology: &Topology, node: &NodeId) -> Result<u64> {
    probe::look(app, topology).await?;
    let candidate = topology.node(node)?;
    let primary = topology.primary()?;
    candidate::may_promote(&candidate.name, &app.observed(&candidate.id), &app.observed(&primary.id), app.options.promote_max_lag_bytes)
}

async fn hold(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    let verifiers = sessions::verifiers(&cx.world, topology.plan_of(&s.old)?).await;
    s.held_at.get_or_insert(cx.world.now());
    routes::lead(cx, &topology, &Lead::Hold).await?;
    if let Some(verifiers) = verifiers {
        s.paused_on = sessions::pause(&cx.world, &s.cluster, verifiers).await;
    }
    Ok(())
}

/// Also closes the client connections that have not paused: an engine allows writes again after a while, or after a restart, and this
/// operation may be interrupted for longer than that.
async fn stop_writes(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    routes::lead(cx, &topology, &Lead::HoldAndCutWriters).await?;
    let stopped = act(cx, StopWrites { plan: topology.plan_of(&s.old)? }).await?;
    s.position = Some(stopped.position);
    Ok(())
}

async fn wait_for_position(cx: &Cx<App>, s: &State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    let position = s.position.clone().ok_or_else(|| Error::internal("no position was recorded"))?;
    let plan = topology.plan_of(&s.node)?;
    act(cx, WaitFor { plan, position, timeout_ms: cx.world.options.catch_up_ms }).await.map(drop)
}

async fn promote(cx: &Cx<App>, s: &State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    let plan = topology.plan_of(&s.node)?;
    act(cx, PromoteVerb { plan, replicas: topology.others(&s.node)? }).await.map(drop)
}

async fn open(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let topology = Topology::load(&cx.world, &s.cluster).await?;
    new_primary::open(cx, &topology, vec![s.old.clone()], &mut s.opened_at).await?;
    s.sessions = sessions::count(&cx.world, &s.cluster, &s.paused_on).await;
    Ok(())
}
