//! Turn a cluster into a sharded one: its primary restarts as the only shard, with all slots. Then
//! it is resharded.
//!
//! Until clients can connect again, the nodes can return to their former ports and roles: the data
//! is the same in both modes.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::last_wal,
        clusters::{addresses, configure},
        features,
        nodes::{cold_start, node_steps, shard_steps, shards::reshard},
        restores::{
            replace_steps,
            replicas::{self, Coverages},
        },
        submit::child,
    },
    services::{
        backups::wal_catalogue,
        clusters::{
            preconditions,
            routes::{self, RoutingMode},
            settings, topology,
        },
        hosts::tunnels,
    },
};
use mainstay_model::{
    Error, Result,
    cluster::{ClusterMode, ClusterStatus, SocketAddress},
    engine::RecommendedSetting,
    node::Node,
    output,
    shard::{HashSlots, Shard},
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{CheckConversion, EnsureAccounts, PrepareConversion, StopNode};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    /// The state for the child operation that adds the other shards. It also names the cluster.
    pub reshard: reshard::State,
    /// What the step `record` has changed, for an undo.
    pub before: Option<UnshardedState>,
    /// The memory settings that suit a node once all new nodes share the hosts. They are applied
    /// last.
    #[serde(default)]
    pub lower_sizes: Vec<RecommendedSetting>,
    /// For each replica, whether the primary had all of its writes when the nodes were stopped.
    #[serde(default)]
    pub coverages: Coverages,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UnshardedState {
    mode: ClusterMode,
    read_only: Option<SocketAddress>,
    nodes: Vec<Node>,
}

const FORWARD: &str = "past the point of no return; restore the backup to a new cluster to go back";

steps! {
    Check = effect("check", "Check that the data can be sharded", no_undo("only looks")),
    SafetyBackup = effect("safety_backup", "Back up the cluster", no_undo("a good backup stays")),
    Mark = db("mark", "Mark the cluster as updating", undo).disrupts(),
    Hold = effect("hold", "Pause client connections", undo),
    Prepare = effect("prepare", "Prepare the data of the primary", undo),
    Stop = effect("stop", "Stop the nodes", undo),
    Record = db("record", "Record the first shard", undo).diverges(),
    Start = effect("start", "Start the primary as the first shard", undo).diverges(),
    Serve = effect("serve", "Resume client connections", no_undo(FORWARD)).no_return(),
    Reseed = effect("reseed", "Rebuild the replicas", no_undo(FORWARD)).shown_with(features::REPLICAS),
    Finish = db("finish", "Mark the cluster as running", no_undo(FORWARD)),
    Reshard = effect("reshard", "Add the other shards and move slots to them", no_undo(FORWARD)),
}

pub struct ConvertToShards;

impl Operation for ConvertToShards {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "convert_to_shards";
    const WORDING: Wording = Wording::new("Convert to shards", "could not change the shards of {}")
        .progress("Sharding {}", "Sharded {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.reshard.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let id = state.reshard.cluster.clone();
        let topology = topology::load(&cx.app, &id).await?;
        match step {
            Effect::Check => {
                call_agent(cx, CheckConversion { plan: topology.primary_plan()? }).await.map(drop)
            }
            Effect::SafetyBackup => reshard::safety_backup(cx, &id)
                .await
                .map(|backup| state.reshard.safety = Some(backup)),
            Effect::Hold => replace_steps::hold(cx, &topology).await,
            Effect::Prepare => {
                call_agent(cx, PrepareConversion { plan: topology.primary_plan()? }).await.map(drop)
            }
            Effect::Stop => {
                state.coverages.record(cx, &topology).await?;
                last_wal::archive_and_stop(cx, &topology).await
            }
            Effect::Start => {
                addresses::node_endpoints(&cx.app, &id).await?;
                tunnels::connect(&cx.app, &id).await?;
                let topology = topology::load(&cx.app, &id).await?;
                shard_steps::form(
                    cx,
                    &topology,
                    &[(topology.primary()?.id.clone(), HashSlots::all())],
                )
                .await
            }
            Effect::Serve => routes::set_mode(cx, &topology, &RoutingMode::PrimaryOnly).await,
            Effect::Reseed => {
                replicas::reseed(cx, &topology, &state.coverages).await?;
                node_steps::wait_running(cx, &id).await?;
                routes::route_by_role(cx, &id).await
            }
            Effect::Reshard => {
                child::<reshard::Reshard>(cx, "reshard", &state.reshard).await?;
                lower_sizes(cx, state).await
            }
        }
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let id = state.reshard.cluster.clone();
        match step {
            Db::Mark => {
                node_steps::set_phase(
                    tx,
                    &id,
                    Some((ClusterStatus::Updating, "being converted to shards")),
                )
                .await
            }
            Db::Record => {
                let mut cluster = store::clusters::get(tx, &id).await?;
                let nodes = store::nodes::of_cluster(tx, &id).await?;
                let primary = cluster
                    .primary
                    .clone()
                    .ok_or_else(|| Error::internal("the cluster has no primary"))?;
                cluster.set_shards(vec![Shard {
                    number: 1,
                    primary,
                    nodes: nodes.iter().map(|node| node.id.clone()).collect(),
                }]);
                cluster.setup.converted_at = Some(cx.app.now());
                state.before = Some(UnshardedState {
                    mode: std::mem::replace(&mut cluster.mode, ClusterMode::Sharded),
                    read_only: cluster.read_only.take(),
                    nodes,
                });
                wal_catalogue::end_chain(
                    tx,
                    &id,
                    cx.app.now(),
                    "the cluster was converted to shards",
                )
                .await?;
                store::clusters::update(tx, &cluster).await
            }
            Db::Finish => {
                addresses::release(tx, &id, &[], &["ro"]).await?;
                node_steps::set_phase(tx, &id, None).await
            }
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.reshard.cluster).await?;
        match step {
            UndoEffect::Hold => routes::route_by_role(cx, &state.reshard.cluster).await,
            UndoEffect::Prepare => {
                // The step has closed the primary to clients, and this lets them log in again.
                call_agent(cx, EnsureAccounts { plan: topology.primary_plan()? }).await.map(drop)
            }
            UndoEffect::Stop => {
                tunnels::connect(&cx.app, &state.reshard.cluster).await?;
                cold_start::start_all(cx, &topology).await
            }
            UndoEffect::Start => {
                call_agent(cx, StopNode { node: topology.primary()?.id.clone() }).await.map(drop)
            }
        }
    }

    async fn undo_db(
        &self,
        step: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        // The undo of `mark` only clears the phase. That of `record` restores the nodes and the
        // mode.
        let UnshardedState { mode, read_only, nodes } = match (step, state.before.clone()) {
            (UndoDb::Record, Some(before)) => before,
            (UndoDb::Record, None) | (UndoDb::Mark, _) => {
                return node_steps::set_phase(tx, &state.reshard.cluster, None).await;
            }
        };
        for node in &nodes {
            store::nodes::update(tx, node).await?;
        }
        let mut cluster = store::clusters::get(tx, &state.reshard.cluster).await?;
        cluster.mode = mode;
        cluster.read_only = read_only;
        (cluster.setup.shards, cluster.setup.node_endpoints, cluster.setup.converted_at) =
            Default::default();
        store::clusters::update(tx, &cluster).await
    }

    /// If the operation is abandoned after the primary has become a shard, fences the replicas that
    /// were not rebuilt.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned
            && cx.has_passed(Steps::Start)
            && !cx.has_passed(Steps::Reseed)
        {
            state.coverages.fence_unrebuilt(cx, tx, &state.reshard.cluster).await?;
        }
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        let reshard::State { cluster, numbers, safety, .. } = &state.reshard;
        output::ClusterResharded {
            cluster: cluster.clone(),
            shards: numbers.len(),
            slots_moved: None,
            safety_backup: safety.clone(),
        }
    }
}

/// Lowers the size settings, except those that a user chose. Changes nothing if the data of a shard
/// would not fit, as no key may be evicted.
async fn lower_sizes(cx: &StepContext<App>, state: &State) -> Result<()> {
    let cluster = topology::load(&cx.app, &state.reshard.cluster).await?.cluster;
    let mut wanted = configure::State::of(&cluster);
    let mut reasons = cluster.setup.reasons.clone();
    for setting in state.lower_sizes.iter().filter(|setting| !cluster.is_set_by_user(&setting.name))
    {
        wanted.settings.insert(setting.name.clone(), setting.value.clone());
        reasons.insert(setting.name.clone(), setting.reason.clone());
    }
    if wanted.settings == cluster.settings
        || !settings::data_warnings(&cx.app, &cluster.id, &wanted.settings).await?.is_empty()
    {
        return Ok(());
    }
    wanted.reasons = Some(reasons);
    child::<configure::Configure>(cx, "lower-sizes", &wanted).await.map(drop)
}
