//! Restore into an existing cluster: make a safety backup, restore and check the data next to the
//! current data, switch over, and rebuild the replicas. The previous data is kept.
//!
//! Until clients can connect again, everything can be undone by renaming the previous data back.
//!
//! Next to the node's data, the directory `restored-OPERATION` holds the restored data until the
//! switch, and `previous-OPERATION` holds the old data after it. A copy is a cluster that was made
//! from another cluster's data, for tests, and a refresh gives it newer data.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::{child_backup, restore_test::Refused},
        clusters::create_cluster,
        features,
        nodes::{cold_start, node_steps, shard_steps},
        restores::{
            delta,
            found_settings::FoundSettings,
            group_barrier::{self, GATHER, MEET},
            replace_steps,
            replicas::{self, Coverages, OldData, ReseedReport},
            restore_new,
        },
        submit::label,
    },
    plan,
    services::{
        backups::{self, cold, histories::Replacement, replays, wal_catalogue},
        clusters::{
            preconditions,
            routes::{self, RoutingMode},
            topology::{self, Topology},
        },
        monitoring::probe,
        nodes::{
            destroy::{self, Coverage, OverwritePermit},
            shards,
        },
        restores::{copy_basis, copy_verification, db_users},
    },
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    BackupId, ClusterId, NodeId, RestoreId, Result, StorageId, Time,
    backup::{BackupKind, ReadPreference},
    cluster::{Cluster, ClusterStatus, DesiredState, VersionConfig},
    db_user::DbUser,
    output,
    restore::{DeltaBytes, Restore},
    shard::{HashSlots, Shard},
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{OVERWRITE_LABEL, ReclaimNode, StageRestore, SwapBack, SwapData};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub restore: RestoreId,
    pub backup: BackupId,
    pub storage: StorageId,
    /// The point in time to restore to.
    #[serde(default)]
    pub until: Option<Time>,
    /// The node whose data is replaced: the primary when the operation began.
    pub node: NodeId,
    /// The backup of the data from before the restore. `None` in a refresh, or if the database
    /// could not be read.
    pub safety: Option<BackupId>,
    /// The ID that the restores of a group share; `None` without a group.
    #[serde(default, rename = "party")]
    pub group: Option<String>,
    /// When clients were paused.
    pub away_from: Option<Time>,
    /// When clients were let in again.
    pub away_until: Option<Time>,
    /// Whether the cluster was stopped before. It runs after the restore.
    #[serde(default)]
    pub was_stopped: bool,
    /// The damage that the restore found in the backup.
    #[serde(default)]
    pub refused: Option<Refused>,
    /// A sentence about tables that are empty after the restore.
    #[serde(default)]
    pub emptied: Option<String>,
    /// Whether a copy of another cluster gets newer data. What it replaces is not kept.
    #[serde(default)]
    pub refresh: bool,
    /// The masking revision of the Mainstay version that began the restore. It is kept because a
    /// later version may finish the restore of data that is already masked.
    #[serde(default)]
    pub masking_revision: u32,
    /// The other nodes, if the nodes vote or form shards. They keep their previous data too.
    #[serde(default)]
    pub voters: Vec<NodeId>,
    /// `Some` if the user accepts counts that differ from those in the backup. The restore then
    /// lists the differences here.
    #[serde(default)]
    pub accepted: Option<Vec<String>>,
    /// Notes for the user about the restored data, one sentence each.
    #[serde(default)]
    pub notes: Vec<String>,
    /// The old and the new version, if a copy gets the newer version of its source together with
    /// the data.
    #[serde(default)]
    pub upgrade: Option<(VersionConfig, VersionConfig)>,
    /// Database users that come with the data, and that the cluster did not have.
    #[serde(default)]
    pub returning: Vec<DbUser>,
    /// The nodes that get the data of a sharded cluster in place of `node`, with their slots. All
    /// shards switch, or none.
    #[serde(default)]
    pub shards: Vec<(NodeId, HashSlots)>,
    /// The bytes that were reused and fetched. `None` unless the restore began with the node's
    /// files.
    #[serde(default)]
    pub delta: Option<DeltaBytes>,
    /// How the replicas were rebuilt.
    #[serde(default)]
    pub reseeded: ReseedReport,
    /// For each replica, whether the primary had all of its writes when the nodes were stopped.
    #[serde(default)]
    pub coverages: Coverages,
    /// The settings that the restored data needs.
    #[serde(default)]
    pub found_settings: FoundSettings,
}

impl State {
    pub(super) fn output(&self) -> output::RestoredInPlace {
        output::RestoredInPlace {
            restore: self.restore.clone(),
            cluster: self.cluster.clone(),
            away_seconds: self
                .away_until
                .zip(self.away_from)
                .map(|(until, from)| until.seconds_since(from)),
            safety_backup: self.safety.clone(),
            emptied: self.emptied.clone(),
            delta: self.delta,
            replica_deltas: self.reseeded.deltas.clone(),
            notes: self.notes.iter().chain(&self.reseeded.notes).cloned().collect(),
        }
    }

    pub(super) fn replacement(&self) -> Replacement<'_> {
        let was_serving = self.safety.is_some() || self.refresh;
        Replacement::Restore { backup: &self.backup, until: self.until, was_serving }
    }

    /// The nodes that get the restored data: `node`, or the primary of each shard.
    fn receivers(&self) -> Vec<NodeId> {
        shard_steps::receivers(&self.node, &self.shards).into_iter().map(|(node, _)| node).collect()
    }
}

const FORWARD: &str = "past the point of no return; `restore undo` brings the old data back";

steps! {
    SafetyBackup = effect("safety_backup", "Back up the current data", no_undo("a good backup stays")),
    Restore = effect("restore", "Restore next to the current data and check it", undo),
    Gather = effect(GATHER, "Wait for the other members of the group", no_undo("only waits")),
    Mark = db("mark", "Mark the cluster as restoring", undo).disrupts(),
    Hold = effect("hold", "Pause client connections", undo),
    Stop = effect("stop", "Stop the nodes", undo),
    Swap = effect("swap", "Switch to the restored data", undo).diverges(),
    Start = effect("start", "Start the primary with the current credentials", undo).diverges(),
    Meet = effect(MEET, "Wait for the other members of a group", undo).diverges(),
    Serve = effect("serve", "Resume client connections", no_undo(FORWARD)).no_return(),
    Reseed = effect("reseed", "Rebuild the replicas", no_undo(FORWARD)).shown_with(features::REPLICAS),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
    OpenEndpoint = effect("open_endpoint", "Resume read-only traffic", no_undo(FORWARD)).shown_with(features::READ_ONLY_ENDPOINT),
    Finish = db("finish", "Keep the replaced data for a while", no_undo(FORWARD)),
}

pub struct RestoreInPlace;

impl RestoreInPlace {
    /// The names of the steps that a refresh does not run. It must agree with `needs_step`.
    pub const SKIPPED_IN_REFRESH: &[&str] = &["safety_backup", GATHER, MEET];
}

impl Operation for RestoreInPlace {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "restore_in_place";
    const WORDING: Wording = Wording::new("Restore in place", "could not restore {}")
        .progress("Restoring {}", "Restored {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_hosts(
            app,
            topology::load(app, &state.cluster).await?.primary_first(),
        )
        .await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        match step {
            Effect::SafetyBackup => safety_backup(cx, state, &topology).await,
            Effect::Restore => {
                crate::services::hosts::placement::place_hostless(&cx.app, &topology, |_| true)
                    .await?;
                restore(cx, state, &topology::load(&cx.app, &state.cluster).await?, None).await
            }
            Effect::Gather => group_barrier::wait(cx, state.group.as_deref(), GATHER).await,
            Effect::Meet => group_barrier::wait(cx, state.group.as_deref(), MEET).await,
            Effect::Hold => {
                state.away_from.get_or_insert(cx.app.now());
                replace_steps::hold(cx, &topology).await?;
                state.coverages.record_if_multi_primary(cx, &topology).await?;
                routes::require_endpoint_listening(cx, &state.cluster).await
            }
            Effect::Stop => {
                state.voters = voters(cx, &topology, std::slice::from_ref(&state.node)).await?;
                replace_steps::stop(cx, &topology, &mut state.coverages).await
            }
            Effect::Swap => swap(cx, state, &topology).await,
            Effect::Start if !state.shards.is_empty() => {
                shard_steps::form(cx, &topology, &state.shards).await
            }
            Effect::Start => {
                state.found_settings.apply(&cx.app, &state.cluster).await?;
                let topology = topology::load(&cx.app, &state.cluster).await?;
                replace_steps::start_restored(cx, topology.plan_of(&state.node)?).await
            }
            Effect::Serve => {
                replace_steps::serve_replaced_data(cx, &state.cluster, state.replacement()).await?;
                state.away_until.get_or_insert(cx.app.now());
                Ok(())
            }
            Effect::Reseed => {
                state.voters = voters(cx, &topology, std::slice::from_ref(&state.node)).await?;
                if !state.voters.is_empty() {
                    // The swap has put their data aside, so they join like new nodes.
                    return create_cluster::seed_replicas(cx, &state.cluster).await;
                }
                let old = OldData::Keep;
                state.reseeded =
                    replicas::reseed_by_delta(cx, &topology, old, &state.coverages).await?;
                Ok(())
            }
            Effect::WaitRunning => node_steps::wait_running(cx, &state.cluster).await,
            Effect::OpenEndpoint => {
                // Only a refresh ends the verification of the old data. After any other restore, an
                // undo can bring that data back.
                if state.refresh {
                    copy_verification::discard(cx, &topology).await?;
                }
                routes::route_by_role(cx, &state.cluster).await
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
        match step {
            Db::Mark => {
                let sentence = "a backup is being restored; client connections are paused";
                state.was_stopped =
                    node_steps::set_wanted(tx, &state.cluster, DesiredState::Running).await?
                        == DesiredState::Stopped;
                make_primaries(tx, state).await?;
                replace_steps::mark(
                    cx,
                    tx,
                    &state.cluster,
                    &mut state.returning,
                    (ClusterStatus::Restoring, sentence),
                )
                .await
            }
            Db::Finish => {
                record_masking(tx, state).await?;
                finish(cx, tx, state).await
            }
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        if step == UndoEffect::Swap {
            set_release(cx, &state.cluster, state.upgrade.as_ref().map(|(from, _)| from)).await?;
        }
        let topology = topology::load(&cx.app, &state.cluster).await?;
        let plan = topology.plan_of(&state.node)?;
        let new = label("restored", &cx.operation);
        let old = label("previous", &cx.operation);
        match step {
            UndoEffect::Meet => group_barrier::require_undoable(cx, state.group.as_deref()).await,
            UndoEffect::Restore => {
                if state.upgrade.is_some() {
                    // The agent has recorded the new version for the node, and this call sends it
                    // the old one.
                    call_agent(cx, ReclaimNode { plan }).await?;
                }
                for node in state.receivers() {
                    destroy::delete_own_directory(cx, &node, new.clone()).await?;
                }
                Ok(())
            }
            UndoEffect::Hold if state.was_stopped => {
                routes::set_mode(cx, &topology, &RoutingMode::Closed).await
            }
            UndoEffect::Hold => routes::route_by_role(cx, &state.cluster).await,
            UndoEffect::Stop if state.was_stopped => Ok(()),
            UndoEffect::Stop => cold_start::start_all(cx, &topology).await,
            UndoEffect::Swap => {
                for voter in voters(cx, &topology, &state.receivers()).await? {
                    destroy::delete_own_copy(cx, topology.plan_of(&voter)?, old.clone()).await?;
                }
                for node in state.receivers() {
                    call_agent(
                        cx,
                        SwapBack {
                            plan: topology.plan_of(&node)?,
                            label: new.clone(),
                            aside: old.clone(),
                        },
                    )
                    .await?;
                }
                Ok(())
            }
            UndoEffect::Start => {
                node_steps::stop_nodes(
                    cx,
                    topology.nodes.iter().filter(|node| state.receivers().contains(&node.id)),
                )
                .await?;
                state.found_settings.revert(&cx.app, &state.cluster).await
            }
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Mark: UndoDb,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if state.was_stopped {
            node_steps::set_wanted(tx, &state.cluster, DesiredState::Stopped).await?;
        }
        replace_steps::unmark(cx, tx, &state.cluster, &state.returning).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned {
            abandon(cx, tx, state).await?;
        }
        record_outcome(end, cx, tx, state).await
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::SafetyBackup => !state.refresh,
            Steps::Gather | Steps::Meet => state.group.is_some(),
            _ => true,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        state.output()
    }
}

/// Saves the safety backup and the outcome in the restore's row, and what the restore has shown
/// about the backup.
pub(super) async fn record_outcome(
    end: OperationOutcome<'_>,
    cx: &StepContext<App>,
    tx: &mut Tx,
    state: &State,
) -> Result<()> {
    let row = store::restores::get(tx, &state.restore).await?;
    store::restores::update(tx, &Restore { safety_backup: state.safety.clone(), ..row }).await?;
    restore_new::end_restore(
        end,
        cx,
        tx,
        &state.restore,
        &state.storage,
        state.refused.as_ref(),
        state.accepted.clone(),
    )
    .await
}

/// Records what was moved aside so far. After the switch, `restore undo` still returns to the
/// previous data.
async fn abandon(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    if cx.may_have_run(Steps::Restore) && !cx.has_passed(Steps::Swap) {
        for id in state.receivers() {
            let node = store::nodes::get(tx, &id).await?;
            destroy::record_replaced_data(
                &cx.app,
                tx,
                &node,
                label("restored", &cx.operation),
                &Coverage::Covered,
            )
            .await?;
        }
    }
    if !cx.may_have_run(Steps::Swap) {
        return Ok(());
    }
    if cx.has_passed(Steps::Start) {
        replace_steps::begin_history(cx, tx, &state.cluster, state.replacement()).await?;
    }
    if state.voters.is_empty() && cx.has_passed(Steps::Start) && !cx.has_passed(Steps::Reseed) {
        state.coverages.fence_unrebuilt(cx, tx, &state.cluster).await?;
    }
    finish(cx, tx, state).await
}

/// Backs up the current data. If the database does not run, its data files are kept instead.
async fn safety_backup(
    cx: &StepContext<App>,
    state: &mut State,
    topology: &Topology,
) -> Result<()> {
    probe::probe_cluster(&cx.app, topology).await?;
    let cluster = shards::with_probed_primaries(&cx.app, topology.cluster.clone());
    let is_readable = match cluster.is_sharded() {
        true => plan::nodes::shards::backup_obstacle(
            &cluster,
            &shards::latest_probes(&cx.app, &topology.nodes),
        )
        .is_none(),
        false => cx.app.observed(&state.node).is_serving(),
    };
    if !is_readable {
        cx.progress(
            None,
            "the database cannot be read, so its data files are kept instead of a safety backup",
        );
        return Ok(());
    }
    let description = "before a restore replaced the data".to_string();
    let days = Some(cx.app.options.final_backup_days);
    let id = child_backup::child(
        cx,
        &state.cluster,
        "safety",
        BackupKind::PreRestore,
        description,
        days,
        ReadPreference::Primary,
    )
    .await?;
    state.safety = Some(id);
    Ok(())
}

/// Restores the backup next to the node's data, or over that data if `overwrites` is set. Then it
/// notes the findings in `state`, and runs the masking script of a copy.
pub(super) async fn restore(
    cx: &StepContext<App>,
    state: &mut State,
    topology: &Topology,
    overwrites: Option<&OverwritePermit<'_>>,
) -> Result<()> {
    let plan = restored_plan(state, topology, &state.node)?;
    let backup = backups::get(&cx.app, &state.backup).await?;
    let (repository, snapshot) = backups::good_copy(&cx.app, &backup, Some(&state.storage)).await?;
    let replay = wal_catalogue::resolve_replay(&cx.app, &backup, state.until).await?;
    state.emptied = cold::data_loss_warning(&cx.app, &backup).await?;
    let restored = if overwrites.is_some() {
        OVERWRITE_LABEL.into()
    } else {
        label("restored", &cx.operation)
    };
    let accept_differences = state.accepted.is_some();
    let mut checks = vec![];
    let source_node = copy_basis::find_on_same_host(&cx.app, topology, &backup).await?;
    let verb = StageRestore {
        plan: plan.clone(),
        repository,
        snapshot,
        label: restored,
        restore_test: None,
        replay,
        accept_differences,
        slots: None,
    };
    for (node, slots) in shard_steps::receivers(&state.node, &state.shards) {
        let plan = restored_plan(state, topology, &node)?;
        call_agent(cx, ReclaimNode { plan: plan.clone() }).await?;
        let restore = StageRestore { plan, slots, ..verb.clone() };
        let staged = match overwrites {
            Some(permit) => destroy::overwrite(cx, restore, permit).await,
            // A success clears the doubt about this copy of the backup, so all of it has to be
            // read.
            None if backup.may_have_intact_copy() => call_agent(cx, restore).await,
            None => delta::restore_beside(cx, restore, source_node.as_ref().unwrap_or(&node)).await,
        };
        state.refused = Refused::by(&staged, &state.storage, state.until);
        let staged = replays::record_gap(&cx.app, &backup, state.until, staged).await?;
        state.delta = staged.delta;
        checks.extend(staged.checks);
    }
    let (found_settings, notes) = FoundSettings::from_checks(&topology.cluster, &backup, &checks);
    state.found_settings = found_settings;
    state.notes = restore_new::findings(checks, &mut state.accepted);
    state.notes.extend(notes);
    state.returning =
        db_users::users_added_by_restore(&cx.app, &backup, state.until, &topology.accounts).await?;
    state.notes.extend(plan::restores::db_users::returning_users_warning(
        topology.cluster.name.as_str(),
        &state.returning,
    ));
    state.notes.extend(state.refresh.then(|| {
        format!("the data is that of backup {}, from {}", backup.id, backup.data_as_of())
    }));
    state.notes.extend(restore_new::run_script(cx, topology, &backup, plan, verb.label).await?);
    Ok(())
}

/// The node's plan with the version and settings of the restored data.
fn restored_plan(state: &State, topology: &Topology, node: &NodeId) -> Result<NodePlan> {
    let plan = topology.plan_of(node)?;
    Ok(match &state.upgrade {
        Some((_, to)) => {
            NodePlan { version: to.version.clone(), settings: to.settings.clone(), ..plan }
        }
        None => plan,
    })
}

/// Saves the cluster's version and settings. Does nothing for `None`.
async fn set_release(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    release: Option<&VersionConfig>,
) -> Result<()> {
    let Some(release) = release else { return Ok(()) };
    let mut tx = cx.app.store.begin_write().await?;
    let row = store::clusters::get(&mut tx, cluster).await?;
    store::clusters::update(
        &mut tx,
        &Cluster { version: release.version.clone(), settings: release.settings.clone(), ..row },
    )
    .await?;
    store::commit(tx).await
}

/// Puts the old data of the receivers and voters aside, and moves the restored data in. A copy that
/// changes its version gets the new one here.
async fn swap(cx: &StepContext<App>, state: &State, topology: &Topology) -> Result<()> {
    set_release(cx, &state.cluster, state.upgrade.as_ref().map(|(_, to)| to)).await?;
    let aside = label("previous", &cx.operation);
    for voter in voters(cx, topology, &state.receivers()).await? {
        let plan = topology.plan_of(&voter)?;
        call_agent(cx, ReclaimNode { plan: plan.clone() }).await?;
        call_agent(cx, SwapData { plan, label: String::new(), aside: aside.clone() }).await?;
    }
    for node in state.receivers() {
        call_agent(
            cx,
            SwapData {
                plan: restored_plan(state, topology, &node)?,
                label: label("restored", &cx.operation),
                aside: aside.clone(),
            },
        )
        .await?;
    }
    Ok(())
}

/// Records the nodes that get the data as the primaries of their shards, whichever nodes the engine
/// has elected meanwhile.
async fn make_primaries(tx: &mut Tx, state: &State) -> Result<()> {
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    let shards = cluster
        .setup
        .shards
        .iter()
        .zip(&state.shards)
        .map(|(shard, (node, _))| Shard { primary: node.clone(), ..shard.clone() });
    cluster.set_shards(shards.collect());
    store::clusters::update(tx, &cluster).await
}

/// Returns all nodes but those in `except` if the cluster's nodes vote or form shards, and
/// otherwise none. One node's previous data is useless without theirs, so they keep it too.
async fn voters(
    cx: &StepContext<App>,
    topology: &Topology,
    except: &[NodeId],
) -> Result<Vec<NodeId>> {
    let has_voters = topology.cluster.is_sharded()
        || crate::services::nodes::multi_primary::needs_quorum(&cx.app, &topology.cluster).await?;
    Ok(topology
        .nodes
        .iter()
        .map(|n| n.id.clone())
        .filter(|id| has_voters && !except.contains(id))
        .collect())
}

/// After a refresh, saves the masking revision of the new data in the copy. None of the data that
/// an earlier version has masked is left.
async fn record_masking(tx: &mut Tx, state: &State) -> Result<()> {
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    if !state.refresh {
        return Ok(());
    }
    let Some(copy) = cluster.setup.copy.as_mut() else { return Ok(()) };
    copy.masking_revision = state.masking_revision;
    store::clusters::update(tx, &cluster).await
}

/// Records where the previous data is kept and until when, ends the WAL archive's chain, and clears
/// the cluster's phase.
async fn finish(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    let mut row = store::restores::get(tx, &state.restore).await?;
    row.previous_label = Some(label("previous", &cx.operation));
    row.previous_node = Some(state.node.clone());
    row.previous_voters.clone_from(&state.voters);
    let days_kept = if state.refresh { 0 } else { cx.app.options.replaced_data_days };
    row.previous_until = Some(cx.app.now().plus_days(days_kept));
    store::restores::update(tx, &row).await?;
    wal_catalogue::end_chain(
        tx,
        &state.cluster,
        cx.app.now(),
        "the data was replaced by a restore",
    )
    .await?;
    node_steps::set_phase(tx, &state.cluster, None).await
}
