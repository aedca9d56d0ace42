//! Change the number of shards while clients work: add empty shards, move slots, remove the shards
//! that have none left.
//!
//! The target slot map is journaled, and each attempt starts from the slots that the primaries have
//! now. An undo moves the slots back. A node that has a slot or a key is never removed.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::{child_backup, last_wal},
        clusters::addresses::{self, AddressAssignment},
        nodes::{node_steps, shard_steps},
    },
    plan::nodes::{
        shards,
        slot_map::{self, Move, SlotMap},
    },
    services::{
        self,
        clusters::{
            preconditions, routes,
            topology::{self, Topology},
        },
        hosts::{self, tunnels},
        monitoring::alerts,
        nodes::destroy,
    },
};
use futures::future::try_join_all;
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, HostId, NodeId, Result,
    alert::{AlertCondition, AlertKind},
    backup::{BackupKind, ReadPreference},
    cluster::Cluster,
    node::{Node, NodeStatus},
    output,
    shard::Shard,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    BootstrapNode, CloseSlots, EndMove, ListIncomingSlots, MeetNodes, MoveSlots, PrepareNode,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The numbers of the shards that the cluster has in the end.
    pub numbers: Vec<u32>,
    /// The nodes of the new shards with their hosts, by shard number. A shard's first node is its
    /// primary.
    pub new: BTreeMap<u32, Vec<(NodeId, Option<HostId>)>>,
    pub default_port: u16,
    /// The addresses of the new nodes.
    pub placing: AddressAssignment,
    /// The backup from before the move. It is already set if the parent operation has made one.
    pub safety: Option<BackupId>,
    /// The slots of each shard when the operation began, to which an undo returns.
    pub before: SlotMap,
    /// The slots that each shard is to have.
    pub wanted: SlotMap,
    /// Whether no shard is removed.
    #[serde(default)]
    pub keeps_all_shards: bool,
}

impl State {
    fn is_new(&self, node: &NodeId) -> bool {
        self.new.values().flatten().any(|(id, _)| id == node)
    }
}

/// An alert that is this long gets no further reports.
const MAX_ALERT_BYTES: usize = 2000;

const LOOKS: &str = "only looks";
const FORWARD: &str = "past the point of no return";

steps! {
    FinishMoves = effect("finish_moves", "Finish moves of slots that were interrupted", no_undo("every key is in one place")),
    Plan = effect("plan", "Choose the slots to move, and check the memory of the shards", no_undo(LOOKS)),
    SafetyBackup = effect("safety_backup", "Back up the cluster", no_undo("a good backup stays")),
    Reserve = db("reserve", "Reserve numbers and addresses for the new nodes", no_undo("given back when the operation ends")),
    AddNodes = effect("add_nodes", "Start the new shards", undo),
    Ready = db("ready", "Mark the new nodes as running", undo),
    Move = effect("move", "Move slots with their keys", undo),
    Retire = effect("retire", "Stop and delete the nodes of emptied shards", no_undo(FORWARD)).no_return(),
    Forget = db("forget", "Remove them from the cluster", no_undo(FORWARD)),
    OpenEndpoint = effect("open_endpoint", "Update client routing", no_undo(FORWARD)),
}

pub struct Reshard;

impl Operation for Reshard {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "reshard";
    const WORDING: Wording = Wording::new("Change shards", "could not change the shards of {}")
        .progress("Changing the shards of {}", "Changed the shards of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::FinishMoves => finish_moves(cx, &state.cluster).await,
            Effect::Plan => {
                let states = services::nodes::shards::serving_shard_states(
                    &cx.app,
                    &shard_steps::wait_until_settled(cx, &state.cluster).await?,
                )?;
                state.before = slot_map::current_map(&states);
                state.wanted = slot_map::balanced(&state.before, &state.numbers);
                slot_map::require_enough_memory(
                    &states,
                    &slot_map::moves(&state.before, &state.wanted),
                )
            }
            Effect::SafetyBackup if state.safety.is_none() && state.before != state.wanted => {
                state.safety = Some(safety_backup(cx, &state.cluster).await?);
                Ok(())
            }
            Effect::AddNodes => add_nodes(cx, state).await,
            Effect::Move => move_to(cx, &state.cluster, &state.wanted).await,
            Effect::Retire => {
                remove(cx, &state.cluster, |shard| !state.numbers.contains(&shard.number)).await
            }
            Effect::OpenEndpoint => {
                routes::route_by_role(cx, &state.cluster).await?;
                node_steps::wait_running(cx, &state.cluster).await
            }
            Effect::SafetyBackup => Ok(()),
        }
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Reserve => reserve(cx, tx, state).await,
            Db::Ready => set_phase(tx, state, None).await,
            Db::Forget => {
                let shards = store::clusters::get(tx, &state.cluster).await?.setup.shards;
                let emptied =
                    shards.into_iter().filter(|shard| !state.numbers.contains(&shard.number));
                forget(tx, &state.cluster, emptied.flat_map(|shard| shard.nodes).collect()).await
            }
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Move => move_to(cx, &state.cluster, &state.before).await,
            UndoEffect::AddNodes => {
                remove(cx, &state.cluster, |shard| state.new.contains_key(&shard.number)).await?;
                let mut topology = topology::load(&cx.app, &state.cluster).await?;
                topology.nodes.retain(|node| !state.is_new(&node.id));
                routes::route_as_desired(cx, &topology).await
            }
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Ready: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        set_phase(tx, state, Some(NodeStatus::Seeding)).await
    }

    /// After a failure, removes the rows of the new nodes that were not marked as running. The
    /// others may have slots, and stay.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if matches!(end, OperationOutcome::Succeeded | OperationOutcome::Stuck(_)) {
            return Ok(());
        }
        let unfinished = store::nodes::of_cluster(tx, &state.cluster)
            .await?
            .into_iter()
            .filter(|node| state.is_new(&node.id) && node.phase.is_some());
        forget(tx, &state.cluster, unfinished.map(|node| node.id).collect()).await
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::Reserve | Steps::AddNodes | Steps::Ready => !state.new.is_empty(),
            _ => true,
        }
    }

    fn hides_step(&self, step: Steps, state: &State) -> bool {
        matches!(step, Steps::Retire | Steps::Forget) && state.keeps_all_shards
    }

    fn output(&self, state: &State) -> impl Serialize {
        let moved: usize = slot_map::moves(&state.before, &state.wanted)
            .iter()
            .map(|slot_move| slot_move.slots.len())
            .sum();
        output::ClusterResharded {
            cluster: state.cluster.clone(),
            shards: state.numbers.len(),
            slots_moved: Some(moved),
            safety_backup: state.safety.clone(),
        }
    }
}

pub(super) async fn safety_backup(cx: &StepContext<App>, cluster: &ClusterId) -> Result<BackupId> {
    let description = "before the number of shards was changed".into();
    let days = Some(cx.app.options.final_backup_days);
    child_backup::child(
        cx,
        cluster,
        "safety",
        BackupKind::PreRestore,
        description,
        days,
        ReadPreference::Primary,
    )
    .await
}

/// Assigns numbers and addresses to the new nodes, and saves them and their shards.
async fn reserve(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    state.placing.nodes =
        state.new.values().flatten().map(|(node, _)| (node.clone(), None)).collect();
    state.placing.take(&cx.app, tx, &state.cluster, state.default_port, &[]).await?;
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    for (shard, nodes) in &state.new {
        for (id, host) in nodes.iter().cloned() {
            let number = cluster.next_node;
            let address = state.placing.address_of(&id)?;
            let phase = Some(NodeStatus::Seeding);
            let name = format!("{}-{number}", cluster.name);
            let created_at = cx.app.now();
            store::nodes::insert(
                tx,
                &Node {
                    id,
                    cluster: state.cluster.clone(),
                    name,
                    number,
                    host,
                    address,
                    phase,
                    unverified: None,
                    created_at,
                },
            )
            .await?;
            cluster.next_node += 1;
        }
        let nodes: Vec<NodeId> = nodes.iter().map(|(id, _)| id.clone()).collect();
        cluster.setup.shards.push(Shard { number: *shard, primary: nodes[0].clone(), nodes });
    }
    store::clusters::update(tx, &cluster).await
}

/// Starts the primaries of the new shards, which have no slots yet, and then their replicas.
async fn add_nodes(cx: &StepContext<App>, state: &State) -> Result<()> {
    addresses::node_endpoints(&cx.app, &state.cluster).await?;
    tunnels::connect(&cx.app, &state.cluster).await?;
    let topology = topology::load(&cx.app, &state.cluster).await?;
    for node in topology.nodes.iter().filter(|node| state.is_new(&node.id)) {
        call_agent(cx, PrepareNode { plan: topology.plan(node)? }).await?;
    }
    // The nodes' endpoints must be open first, because clients learn of a node as soon as it joins.
    routes::route_by_role(cx, &state.cluster).await?;
    for node in topology.primaries().filter(|node| state.is_new(&node.id)) {
        call_agent(cx, BootstrapNode { plan: topology.plan(node)? }).await?;
        call_agent(cx, MeetNodes { plan: topology.plan(node)? }).await?;
    }
    let mut joins = vec![];
    for node in topology.replicas().filter(|node| state.is_new(&node.id)) {
        joins.push(call_agent(cx, hosts::join_request(&cx.app, &topology, node).await?));
    }
    try_join_all(joins).await.map(drop)
}

async fn set_phase(tx: &mut Tx, state: &State, phase: Option<NodeStatus>) -> Result<()> {
    for node in store::nodes::of_cluster(tx, &state.cluster)
        .await?
        .into_iter()
        .filter(|node| state.is_new(&node.id))
    {
        store::nodes::update(tx, &Node { phase, ..node }).await?;
    }
    Ok(())
}

/// Moves slots from one shard to another. Keys that the agent reports as in doubt are added to an
/// alert, and the move goes on.
async fn perform(
    cx: &StepContext<App>,
    topology: &Topology,
    Move { from, to, slots }: Move,
) -> Result<()> {
    let plan = topology.plan(topology.shard_primary(from)?)?;
    let target = topology.peer(topology.shard_primary(to)?)?;
    let verb = MoveSlots { plan, target, slots };
    Box::pin(last_wal::end_before_move(&cx.app, topology)).await?;
    // Each report is about other keys, so the loop ends.
    loop {
        match call_agent(cx, verb.clone()).await {
            Err(e) if e.code == ErrorCode::KeysInDoubt => {
                report_keys(&cx.app, &topology.cluster, e.message).await?
            }
            moved => return moved.map(drop),
        }
    }
}

/// Adds the report to the cluster's alert, which stays open until somebody acknowledges it.
async fn report_keys(app: &App, cluster: &Cluster, report: String) -> Result<()> {
    tracing::warn!("cluster {}: {report}", cluster.name);
    let mut tx = app.store.begin_write().await?;
    let open = store::alerts::open(&mut tx, AlertKind::KeysInDoubt, cluster.id.as_str()).await?;
    let sentence = match open.map(|alert| alert.condition.sentence) {
        Some(earlier) if earlier.len() >= MAX_ALERT_BYTES => earlier,
        Some(earlier) => format!("{earlier}. {report}"),
        None => report,
    };
    alerts::raise(
        &mut tx,
        app.now(),
        &AlertCondition::for_cluster(cluster, AlertKind::KeysInDoubt, sentence),
    )
    .await?;
    store::commit(tx).await
}

/// Finishes the moves that an earlier attempt or operation has left open. Each slot that has begun
/// to move goes on in that direction, as some of its keys may be at the target.
async fn finish_moves(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    let topology = shard_steps::wait_until(cx, cluster, shards::describe_outage).await?;
    let states = services::nodes::shards::serving_shard_states(&cx.app, &topology)?;
    for (to, target) in &states {
        let incoming = call_agent(
            cx,
            ListIncomingSlots { plan: topology.plan(topology.shard_primary(*to)?)? },
        )
        .await?;
        for (from, source) in states.iter().filter(|(from, _)| *from != to) {
            // `importing` are slots that the source still owns. `arrived` are slots that the target
            // already owns, but that are still open at the source.
            let importing = incoming.intersection(&source.slots);
            let arrived = source.open.intersection(&target.slots);
            if !importing.is_empty() || !arrived.is_empty() {
                perform(
                    cx,
                    &topology,
                    Move {
                        from: *from,
                        to: *to,
                        slots: importing.iter().chain(arrived.iter()).collect(),
                    },
                )
                .await?;
            }
        }
    }
    // Close the slots that are still open, then restore the settings that a move has changed.
    for (number, _) in states.iter().filter(|(_, state)| !state.open.is_empty()) {
        call_agent(cx, CloseSlots { plan: topology.plan(topology.shard_primary(*number)?)? })
            .await?;
    }
    let has_move_settings =
        |node: &&Node| cx.app.observed(&node.id).shard.is_some_and(|state| state.has_move_settings);
    if let Some(node) = topology.nodes.iter().find(has_move_settings) {
        call_agent(cx, EndMove { plan: topology.plan(node)? }).await?;
    }
    Ok(())
}

/// Moves slots until the primaries have the `wanted` ones, and all nodes agree.
async fn move_to(cx: &StepContext<App>, cluster: &ClusterId, wanted: &SlotMap) -> Result<()> {
    finish_moves(cx, cluster).await?;
    // The moves are made at most three times. Success needs a round that finds no move left.
    for _ in 0..3 {
        let topology = shard_steps::wait_until_settled(cx, cluster).await?;
        let moves = slot_map::moves(
            &slot_map::current_map(&services::nodes::shards::serving_shard_states(
                &cx.app, &topology,
            )?),
            wanted,
        );
        if moves.is_empty() {
            return Ok(());
        }
        for slot_move in moves {
            perform(cx, &topology, slot_move).await?;
        }
    }
    Err(Error::unavailable(
        ErrorCode::SlotsMoving,
        "slots that were moved are at their former shards again",
    ))
}

/// Deletes the nodes of these shards. Replicas go first, so that none takes over.
async fn remove(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    is_removed: impl Fn(&Shard) -> bool,
) -> Result<()> {
    let topology = services::nodes::shards::load(&cx.app, cluster).await?;
    let leaving: Vec<&Node> = topology
        .replicas_first()
        .filter(|node| topology.cluster.shard_of(&node.id).is_some_and(&is_removed))
        .collect();
    destroy::remove_empty_shards(cx, &topology, &leaving).await?;
    let peers = leaving.iter().map(|node| topology.peer(node)).collect::<Result<Vec<_>>>()?;
    if peers.is_empty() { Ok(()) } else { shard_steps::forget(cx, &topology, &peers).await }
}

async fn forget(tx: &mut Tx, cluster: &ClusterId, nodes: Vec<NodeId>) -> Result<()> {
    for node in &nodes {
        store::restores::forget_replaced_data(tx, node).await?;
        addresses::forget_node(tx, cluster, node).await?;
    }
    Ok(())
}
