//! Forced promotion: of a node that may lack acknowledged writes. Used when the primary is down,
//! hangs, or is too far ahead, and an operator accepted the loss; or automatically, when it crashed
//! and did not come back.
//!
//! The old primary is fenced first: killed, and not started again until its data was replaced. So
//! two nodes never take writes at the same time. The new primary then gets what can still be read
//! from the old one's log. A replica that has more data than the new primary cannot replicate from
//! it, and is fenced as well.
//!
//! If no replica can take over in that way, any node with data can be *reinstated*: it is started,
//! and all others are fenced.
//!
//! Fencing can be undone until the new primary takes writes. After that the operation only goes
//! forward.

use crate::{
    App,
    app::call_agent,
    ops::nodes::{node_steps, promote::new_primary},
    plan::{
        backups::damage,
        nodes::{
            candidate::{self, DataLoss},
            failover,
        },
    },
    services::{
        backups::{
            histories::{self, Replacement},
            wal_catalogue,
        },
        clusters::{
            preconditions,
            routes::{self, RoutingMode},
            topology::{self, Topology},
            unlogged,
        },
        monitoring::probe,
        nodes::{leaders, shards},
    },
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, NodeId, Result, Time,
    audit::AuditEntry,
    cluster::{Cluster, LastFailover},
    node::{EngineState, Node},
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    EnsureAccounts, FenceNode, PromoteReplica as PromoteVerb, ReleaseFence, SalvageWal, StartNode,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub old: NodeId,
    /// The data loss that was estimated before the promotion.
    pub expected: DataLoss,
    /// The data loss that was measured after the old primary was fenced.
    pub lost: Option<DataLoss>,
    /// Whether the old primary was running.
    pub ran: bool,
    /// Replicas that have more data than the new primary.
    pub ahead: Vec<NodeId>,
    pub held_at: Option<Time>,
    pub opened_at: Option<Time>,
    pub backup: Option<BackupId>,
    /// Why the new primary could not be backed up.
    #[serde(default)]
    pub backup_refused: Option<String>,
    /// A sentence about tables that are empty on the new primary.
    #[serde(default)]
    pub emptied: Option<String>,
    /// Whether Mainstay started this promotion by itself.
    #[serde(default)]
    pub automatic: bool,
    /// Whether the old primary's files have less than a replica. Then its log does not tell what
    /// was lost.
    #[serde(default)]
    pub was_held_back: bool,
    /// Whether `node` is reinstated. It may then be `old` itself, and `ahead` are all other
    /// replicas.
    #[serde(default)]
    pub reinstates: bool,
}

impl State {
    pub fn new(cluster: &ClusterId, node: &NodeId, old: &NodeId) -> State {
        State {
            cluster: cluster.clone(),
            node: node.clone(),
            old: old.clone(),
            expected: DataLoss::default(),
            lost: None,
            ran: false,
            ahead: vec![],
            held_at: None,
            opened_at: None,
            backup: None,
            backup_refused: None,
            emptied: None,
            automatic: false,
            was_held_back: false,
            reinstates: false,
        }
    }

    fn fenced(&self) -> impl Iterator<Item = &NodeId> {
        std::iter::once(&self.old).chain(&self.ahead).filter(|id| **id != self.node)
    }
}

const FORWARD: &str = "past the point of no return; the old primary is let back by a resync";

steps! {
    Check = effect("check", "Check that the node can be promoted", no_undo("only looks")),
    Hold = effect("hold", "Pause client connections and close open ones", undo).disrupts(),
    Fence = effect("fence", "Stop the old primary and fence it", undo),
    Measure = effect("measure", "Copy the remaining changes from the old primary and record any data loss",
        no_undo("the old primary has it too")),
    Promote = effect("promote", "Promote the node", no_undo(FORWARD)).no_return().diverges(),
    Record = db("record", "Record the new primary and the fenced node", no_undo(FORWARD)).diverges(),
    OpenEndpoint = effect("open_endpoint", "Send clients to the new primary", no_undo(FORWARD)),
    Follow = effect("follow", "Connect the other nodes to the new primary", no_undo(FORWARD)),
    WaitRunning = effect("wait_running", "Wait until all nodes are running, except fenced ones", no_undo(FORWARD)),
    BackUp = effect("back_up", "Back up the new primary", no_undo(FORWARD)),
}

pub struct ForcePromote;

impl Operation for ForcePromote {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "force_promote";
    const WORDING: Wording = Wording::new("Force promote", "could not promote a replica of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, s: &State) -> Result<()> {
        preconditions::require_hosts(app, [topology::load(app, &s.cluster).await?.node(&s.node)?])
            .await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::Check => check(cx, s).await,
            Effect::Hold => hold(cx, s).await,
            Effect::Fence => fence(cx, s).await,
            Effect::Measure => measure(cx, s).await,
            Effect::Promote => promote(cx, s).await,
            Effect::OpenEndpoint => open(cx, s).await,
            Effect::Follow => follow(cx, s).await,
            Effect::WaitRunning => node_steps::wait_running(cx, &s.cluster).await,
            Effect::BackUp => {
                s.backup = new_primary::back_up(
                    cx,
                    &s.cluster,
                    "after a promotion with possible data loss",
                    &mut s.backup_refused,
                )
                .await?;
                Ok(())
            }
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        record(cx, tx, s).await
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            UndoEffect::Hold => routes::route_by_role(cx, &s.cluster).await,
            UndoEffect::Fence => unfence(cx, s).await,
        }
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned
            && cx.may_have_run(Steps::Fence)
            && !cx.may_have_run(Steps::Promote)
        {
            leaders::change_in(tx, |stored| stored.to_unfence.extend(s.fenced().cloned())).await?;
        }
        Ok(())
    }

    fn output(&self, s: &State) -> impl Serialize {
        let fenced = s.fenced().cloned().collect();
        output::NodePromoted {
            cluster: s.cluster.clone(),
            node: s.node.clone(),
            gap_seconds: new_primary::gap_seconds(s.held_at, s.opened_at),
            backup: s.backup.clone(),
            emptied: s.emptied.clone(),
            backup_refused: s.backup_refused.clone(),
            planned: None,
            forced: Some(output::ForcedPromotion {
                lost: s.lost.as_ref().unwrap_or(&s.expected).clone(),
                fenced,
            }),
        }
    }
}

/// Estimates what would be lost. An error if the node cannot take over, or another replica would
/// lose less. Also called before the operation is submitted.
pub async fn may_force(app: &App, topology: &Topology, node: &NodeId) -> Result<DataLoss> {
    let loss = estimate(app, topology, node).await?;
    let observed: Vec<_> =
        topology.replicas().map(|replica| (replica, app.observed(&replica.id))).collect();
    let replicas: Vec<_> = observed.iter().map(|(replica, seen)| (*replica, seen)).collect();
    let cluster = topology.cluster.name.as_str();
    let max_lag = app.options.promote_max_lag_bytes;
    candidate::no_better(cluster, (topology.node(node)?, &app.observed(node)), &replicas, max_lag)
        .map(|()| loss)
}

/// Whether the node can be reinstated, by the latest probes.
pub fn may_reinstate(app: &App, topology: &Topology, node: &Node) -> bool {
    candidate::may_reinstate(&topology.cluster, node, &shards::latest_probes(app, &topology.nodes))
}

async fn estimate(app: &App, topology: &Topology, node: &NodeId) -> Result<DataLoss> {
    probe::probe_cluster(app, topology).await?;
    let candidate = topology.node(node)?;
    crate::services::hosts::shutdowns::refuse_promotion(app, candidate)?;
    candidate::may_force(
        candidate,
        &app.observed(node),
        app.probes.last_position(&topology.primary()?.id).as_ref(),
        app.now(),
    )
}

async fn check(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    if s.reinstates {
        probe::probe_cluster(&cx.app, &topology).await?;
        s.ahead = topology.replicas().map(|node| node.id.clone()).collect();
        let changed = || {
            Error::conflict(
                ErrorCode::ClusterChanged,
                "the state of the nodes has changed; check the cluster and try again",
            )
        };
        return may_reinstate(&cx.app, &topology, topology.node(&s.node)?)
            .then_some(())
            .ok_or_else(changed);
    }
    // An automatic promotion has chosen the best replica that can take over, which may not be the
    // one with the most data.
    s.expected = match s.automatic {
        true => estimate(&cx.app, &topology, &s.node).await?,
        false => may_force(&cx.app, &topology, &s.node).await?,
    };
    s.emptied =
        unlogged::find(&cx.app, &topology).await.ok().and_then(|tables| damage::emptied(&tables));
    let old = cx.app.observed(&s.old).state;
    if s.automatic && cx.app.observed(&s.old).is_serving() {
        return Err(Error::conflict(
            ErrorCode::PrimaryBack,
            "the old primary answers again, so no other node is promoted",
        ));
    }
    s.was_held_back = cx.app.observed(&s.old).is_held_back();
    s.ran = !s.automatic && !matches!(old, EngineState::Stopped | EngineState::Crashed);
    Ok(())
}

async fn hold(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    s.held_at.get_or_insert(cx.app.now());
    leaders::pause(&cx.app, &topology, !s.automatic).await?;
    routes::set_mode(cx, &topology, &RoutingMode::HoldAndCutWriters).await
}

/// Probes the old primary once more before it is killed: if it answers, its last position is known.
async fn fence(cx: &StepContext<App>, s: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    probe::probe_cluster(&cx.app, &topology).await?;
    for id in s.fenced() {
        fence_node(cx, topology.node(id)?, s).await?;
    }
    if s.reinstates {
        call_agent(cx, ReleaseFence { node: s.node.clone() }).await?;
    }
    Ok(())
}

/// A node whose host does not answer is fenced when that is back. Until then no endpoint leads to
/// it, and no replica follows it.
async fn fence_node(cx: &StepContext<App>, node: &Node, s: &State) -> Result<()> {
    match call_agent(cx, FenceNode { node: node.id.clone() }).await {
        Err(e)
            if e.code == ErrorCode::AgentUnreachable
                && node.host.is_some()
                && !(s.automatic && node.id == s.old) =>
        {
            Ok(())
        }
        fenced => fenced.map(drop),
    }
}

/// Starts the old primary again if it was running.
async fn unfence(cx: &StepContext<App>, s: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    if topology.node(&s.node)?.is_fenced() {
        call_agent(cx, FenceNode { node: s.node.clone() }).await?;
    }
    for id in s.fenced() {
        if s.automatic || !cx.app.agent.is_unreachable(topology.node(id)?.host.as_ref()) {
            call_agent(cx, ReleaseFence { node: id.clone() }).await?;
        }
    }
    if s.ran && !cx.app.agent.is_unreachable(topology.node(&s.old)?.host.as_ref()) {
        call_agent(cx, StartNode { plan: topology.plan_of(&s.old)? }).await?;
    }
    Ok(())
}

/// The old primary takes no more writes: what it had at its last probe and the node does not have
/// now is lost.
async fn measure(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    if s.reinstates {
        return call_agent(cx, StartNode { plan: topology.plan_of(&s.node)? }).await.map(drop);
    }
    let taken =
        match call_agent(cx, SalvageWal { plan: topology.plan_of(&s.node)?, lost: s.old.clone() })
            .await
        {
            Err(e) if !e.is_transient() => {
                tracing::warn!(
                    inside = e.internal_detail,
                    "the remaining changes of the old primary could not be copied: {e}"
                );
                None
            }
            // A transient error is retried: the last writes may exist only there.
            taken => taken?,
        };
    let lost = estimate(&cx.app, &topology, &s.node).await?;
    s.lost = Some(match taken.filter(|_| !s.was_held_back) {
        Some(log) => lost.with_recovered_wal(log.unreadable),
        None => lost,
    });
    let here = cx.app.observed(&s.node).position;
    let ahead = |n: &&Node| {
        let seen = cx.app.observed(&n.id);
        // One that cannot be asked may have more.
        !seen.needs_data()
            && here
                .as_ref()
                .zip(seen.position.as_ref())
                .and_then(|(here, theirs)| here.bytes_behind(theirs))
                != Some(0)
    };
    s.ahead = topology
        .replicas()
        .filter(|n| n.id != s.node)
        .filter(ahead)
        .map(|n| n.id.clone())
        .collect();
    Ok(())
}

async fn promote(cx: &StepContext<App>, s: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    let plan = topology.plan_of(&s.node)?;
    // The old primary is among them, as its rewind needs the log from now on.
    let follow = |n: &NodeId| !s.ahead.contains(n);
    let replicas =
        topology.others(&s.node)?.into_iter().filter(|peer| follow(&peer.node)).collect();
    call_agent(cx, PromoteVerb { plan, replicas }).await.map(drop)
}

async fn record(cx: &StepContext<App>, tx: &mut Tx, s: &State) -> Result<()> {
    let now = cx.app.now();
    let mut cluster = store::clusters::get(tx, &s.cluster).await?;
    cluster.primary = Some(s.node.clone());
    if s.automatic {
        let old = store::nodes::get(tx, &s.old).await?;
        let new = store::nodes::get(tx, &s.node).await?;
        let lost = s.lost.as_ref().unwrap_or(&s.expected).outcome_message();
        let cause = if s.was_held_back {
            "came back with less data than its replica"
        } else {
            "crashed and did not start again"
        };
        let outcome =
            failover::outcome(cluster.name.as_str(), (&old.name, cause), &new.name, &lost);
        store::audit::append(tx, &audit_entry(now, &cluster, s, &outcome)).await?;
        cluster.failover = Some(LastFailover { at: now, from: old.id, outcome: Some(outcome) });
    }
    store::clusters::update(tx, &cluster).await?;
    for id in s.fenced() {
        let node = store::nodes::get(tx, id).await?;
        node_steps::record_fence(cx, tx, node).await?;
    }
    if s.reinstates {
        let node = store::nodes::get(tx, &s.node).await?;
        store::nodes::update(tx, &Node { phase: None, ..node }).await?;
        histories::begin(tx, &s.cluster, &cx.operation, Replacement::Unrelated, now).await?;
        wal_catalogue::end_chain(
            tx,
            &s.cluster,
            now,
            "a node with older or other data was promoted",
        )
        .await?;
        node_steps::end_interruption(tx, &s.cluster).await?;
        node_steps::set_phase(tx, &s.cluster, None).await?;
    }
    Ok(())
}

fn audit_entry(at: Time, cluster: &Cluster, s: &State, outcome: &str) -> AuditEntry {
    leaders::entry(
        at,
        cluster,
        serde_json::json!({ "sentence": outcome, "from": s.old, "to": s.node, "lost": s.lost }),
    )
}

async fn open(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    if s.reinstates {
        call_agent(cx, EnsureAccounts { plan: topology.plan_of(&s.node)? }).await?;
    }
    let replicas = topology.replicas().map(|n| n.id.clone()).collect();
    new_primary::open(cx, &topology, replicas, &mut s.opened_at).await
}

async fn follow(cx: &StepContext<App>, s: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &s.cluster).await?;
    for node in s.fenced().filter(|id| **id != s.old) {
        fence_node(cx, topology.node(node)?, s).await?;
    }
    new_primary::follow(cx, &s.cluster).await
}
