//! Back up: choose a node, read its data once into all storages, record what was verified.
//!
//! All copies are of the same point in time. If a storage does not respond, its copy is made later
//! from a good copy, not from the node, whose data has changed since.
//!
//! The backup's row is written together with the operation. It ends as completed if every copy was
//! verified, as partial if some were, else as failed.

pub(crate) use crate::services::backups::update_status_from_copies;

use crate::{
    App,
    app::{call_agent, call_agent_on, report_progress},
    ops::{
        backups::{delete_snapshots::delete_unfinished, source_node},
        nodes::shard_steps,
    },
    plan::{
        backups::{base_backup, damage, histories::history_number_of, preflight, suspicious},
        nodes::candidate,
    },
    services::{
        backups::{
            self,
            cold::{self, ColdCapture},
            histories, schedules,
        },
        clusters::{
            topology::{self, Topology},
            unlogged,
        },
        monitoring::probe,
        nodes::{shards, unverified},
        restores::copy_verification,
        storages::{repositories, write_queue},
    },
};
use mainstay_drivers::{
    engine::NodePlan,
    storage::{ScrubDepth, StoredSnapshot},
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, Message, NodeId, Result, StorageId,
    backup::{Backup, BackupKind, BackupStatus, ReadPreference, StoredCopy, Verification},
    cluster::ClusterStatus,
    node::{EngineState, WalPosition},
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    CancelCalls, CaptureBackup, CopySnapshot, GroupBarrier, IncrementalBase, LagLimits,
    ShortenReplicaBackup, WaitForPosition,
};
use mainstay_store as store;
use mainstay_store::{Paging, restores::RestoreFilter};
use serde::{Deserialize, Serialize};

/// How long a replica may take to reach the primary's position. After it, the backup reads from the
/// primary.
const REPLICA_CATCH_UP_MS: u64 = 5_000;
/// How often a storage that does not respond is tried before the backup goes on without it.
const MAX_TRIES: u32 = 3;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub backup: BackupId,
    /// Whether to prefer a replica or to read from the primary.
    pub from: ReadPreference,
    /// The node to read from. `None` until it is chosen, and for a backup of stopped nodes.
    pub source: Option<NodeId>,
    /// Set for the backup of a group: all members are captured at the same point in time.
    #[serde(default, rename = "party")]
    pub barrier: Option<GroupBarrier>,
    /// Whether all data is stored again, without reference to an earlier backup.
    #[serde(default)]
    pub full: bool,
    /// How often the capture was tried.
    #[serde(default)]
    pub tries: u32,
    /// Set after a replica fell too far behind while it was read.
    #[serde(default)]
    pub from_primary: bool,
    /// Set if all nodes are read as they were while they were stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold: Option<ColdCapture>,
    /// The result of each storage, good ones first.
    pub results: Vec<(StorageId, Result<StoredSnapshot, Error>)>,
}

impl State {
    pub fn new(cluster: &ClusterId, backup: &BackupId, from: ReadPreference) -> State {
        State {
            cluster: cluster.clone(),
            backup: backup.clone(),
            from,
            source: None,
            barrier: None,
            full: false,
            tries: 0,
            from_primary: false,
            cold: None,
            results: vec![],
        }
    }

    /// If the replica fell too far behind, the next attempt reads from the primary.
    fn fall_back_to_primary(&mut self, e: &Error, topology: &Topology) {
        if e.code == ErrorCode::SourceBehind {
            self.from_primary = true;
            self.source = topology.primary().ok().map(|p| p.id.clone());
        }
    }
}

steps! {
    ChooseSource = effect("choose_source", "Choose an up-to-date node to read from", no_undo("only looks")),
    Capture = effect("capture", "Read the data once, write it to every storage, and verify it", undo),
    Record = db("record", "Record the backup", no_undo("its row says how it ended")),
}

pub struct BackUp;

impl Operation for BackUp {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "back_up";
    const WORDING: Wording = Wording::new("Back up", "could not back up {}")
        .named("backup")
        .progress("Backing up {}", "Backed up {}");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::ChooseSource => {
                check_clock(cx, state).await?;
                copy_verification::require_verified(cx, &state.cluster).await?;
                choose_source(cx, state).await
            }
            Effect::Capture => capture(cx, state).await,
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(cx, tx, state).await
    }

    async fn undo(
        &self,
        UndoEffect::Capture: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        undo_capture(cx, state).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        cx.app.retention_due.mark(&state.cluster);
        let Some(failure) = end.failure() else { return Ok(()) };
        let mut backup = store::backups::get(tx, &state.backup).await?;
        backup.status = BackupStatus::Failed;
        backup.error = Some(failure.clone());
        backup.finished_at = Some(cx.app.now());
        for copy in &mut backup.copies {
            copy.status = BackupStatus::Failed;
            copy.snapshot = None;
            copy.error.get_or_insert(failure.clone());
            copy.error_actions.extend(end.failure_actions());
        }
        backup.error_actions = end.failure_actions();
        store::backups::update(tx, &backup).await?;
        release_schedule(cx, tx, &backup).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::BackupOutput { backup: state.backup.clone() }
    }
}

/// Fails if the clock is earlier than the end of the cluster's last good backup.
pub(super) async fn check_clock(cx: &StepContext<App>, state: &State) -> Result<()> {
    let last_good = cx.app.last_good_backup(&state.cluster).await?;
    preflight::require_sane_clock(cx.app.now(), last_good.as_ref())
}

/// Sets `state.source`. That is the primary, unless a replica is preferred and either reaches the
/// primary's position in time or the primary does not serve. A backup of stopped nodes needs no
/// source.
async fn choose_source(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    if state.cold.is_some() {
        return Ok(());
    }
    let topology = topology::load(&cx.app, &state.cluster).await?;
    if topology.cluster.is_sharded() {
        return shard_steps::wait_until_readable(cx, &topology)
            .await
            .map(|()| state.source = topology.cluster.primary.clone());
    }
    let observation = source_node::wait_for_primary(cx, &topology).await?;
    let primary = topology.primary()?.clone();
    state.source = Some(primary.id.clone());
    let needs_replica = !observation.is_serving()
        && state.from == ReadPreference::Replica
        && state.barrier.is_none();
    if let Some(replica) = source_node::best_replica(&cx.app, &topology).filter(|_| needs_replica) {
        state.source = Some(replica);
        return Ok(());
    }
    if observation.missing {
        // Only a restore can help, and it must not wait for this backup.
        return Err(Error::conflict(
            ErrorCode::NoData,
            format!("{} {}", primary.name, observation.detail.unwrap_or_default()),
        ));
    }
    let Some(position) = observation
        .position
        .clone()
        .filter(|_| state.from == ReadPreference::Replica && !state.from_primary)
    else {
        return Ok(());
    };
    let candidates = topology.replicas().filter(|n| n.is_verified()).filter(|n| {
        n.phase.is_none() && candidate::can_be_backup_source(&cx.app.observed(&n.id), &observation)
    });
    for replica in candidates {
        if reaches_position(cx, &topology, replica, &position).await {
            shorten_replica_backup(cx, &topology, replica).await;
            state.source = Some(replica.id.clone());
            return Ok(());
        }
    }
    Ok(())
}

/// Lets the primary write a checkpoint if the backup would otherwise hold much log, and waits until
/// the replica has it. The backup is complete without that, so a failure is only logged.
async fn shorten_replica_backup(
    cx: &StepContext<App>,
    topology: &Topology,
    replica: &mainstay_model::node::Node,
) {
    let Ok(plan) = topology.primary_plan() else { return };
    match call_agent(cx, ShortenReplicaBackup { plan }).await {
        Ok(Some(position)) => _ = reaches_position(cx, topology, replica, &position).await,
        Ok(None) => {}
        Err(e) => tracing::debug!("the primary wrote no checkpoint before the backup: {e}"),
    }
}

/// Whether the replica reaches the primary's current position. The backup must contain everything
/// that was written before it was requested.
async fn reaches_position(
    cx: &StepContext<App>,
    topology: &Topology,
    replica: &mainstay_model::node::Node,
    position: &WalPosition,
) -> bool {
    let Ok(plan) = topology.plan(replica) else { return false };
    call_agent(
        cx,
        WaitForPosition { plan, position: position.clone(), timeout_ms: REPLICA_CATCH_UP_MS },
    )
    .await
    .is_ok()
}

/// Writes the backup to each storage that has no good copy yet. The first attempt reads the node.
/// Once a storage has a good copy, later attempts copy from it.
pub(super) async fn capture(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    state.results.retain(|(_, r)| r.is_ok());
    let is_missing =
        |c: &&StoredCopy| !state.results.iter().any(|(storage, _)| *storage == c.storage);
    let missing: Vec<StorageId> =
        backup.copies.iter().filter(is_missing).map(|c| c.storage.clone()).collect();
    let is_scheduled = backup.schedule.is_some();
    let permit = write_queue::acquire_permit(
        cx,
        is_scheduled,
        state.barrier.as_ref().map(|p| p.id.as_str()),
        &missing,
    )
    .await?;
    let mut topology = topology::load(&cx.app, &state.cluster).await?;
    probe::probe_cluster(&cx.app, &topology).await?;
    let is_source_serving =
        state.source.as_ref().is_some_and(|source| cx.app.observed(source).is_serving());
    if permit.waited || !is_source_serving || topology.cluster.is_sharded() {
        // The node chosen before the wait may no longer be suitable.
        choose_source(cx, state).await?;
        topology = topology::load(&cx.app, &state.cluster).await?;
        topology.cluster = shards::with_probed_primaries(&cx.app, topology.cluster);
    }
    let source = state.source.clone().unwrap_or(topology.primary()?.id.clone());
    let plan = topology.plan_of(&source)?;
    state.tries += 1;
    let good_copy = state
        .results
        .iter()
        .find_map(|(storage, r)| Some((storage.clone(), r.as_ref().ok()?.snapshot.clone())));
    let results = match good_copy {
        None => capture_to_all(cx, state, &topology, plan, &backup, &missing)
            .await
            .inspect_err(|e| state.fall_back_to_primary(e, &topology))?,
        Some((storage, snapshot)) => copy_from(cx, &backup, &storage, &snapshot, &missing).await?,
    };
    state.results.extend(missing.into_iter().zip(results));
    check_results(state)
}

/// Reads the node once into all these storages, incrementally if an earlier backup can be the base.
/// Returns one result for each storage, in the same order.
async fn capture_to_all(
    cx: &StepContext<App>,
    state: &State,
    topology: &Topology,
    plan: NodePlan,
    backup: &Backup,
    storages: &[StorageId],
) -> Result<Vec<Result<StoredSnapshot>>> {
    let mut repositories = vec![];
    for storage in storages {
        repositories.push(repositories::repository(&cx.app, &topology.cluster, storage).await?);
    }
    let mut earlier_backups = cx.app.cluster_backups(&state.cluster).await?;
    let expected = storages
        .iter()
        .map(|storage| preflight::expected_added_bytes(&earlier_backups, storage))
        .collect();
    let provenance = histories::backup_provenance(&mut *cx.app.store.read().await?, backup).await?;
    // Only a backup of the live history can be the base, because two restores of one backup reach
    // the same positions with different data.
    let lineage = &provenance.lineage;
    earlier_backups
        .retain(|earlier| history_number_of(lineage, earlier) == Some(lineage.live_number()));
    let shards = shard_steps::sources(topology)?;
    let lag_limits = if shards.is_empty() { throttle_limits(cx, topology, &plan)? } else { None };
    let is_full = state.full || state.cold.is_some();
    let base =
        if is_full { None } else { base_backup::choose(&earlier_backups, storages, &plan.name) };
    let base = base.map(|c| IncrementalBase { backup: c.backup, snapshots: c.snapshots });
    let label = backups::snapshot_label(backup);
    let barrier = state.barrier.clone();
    let is_replica = plan.id != topology.primary()?.id && shards.is_empty();
    let cold =
        state.cold.map(|capture_mode| cold::build_sources(topology, capture_mode)).transpose()?;
    let verb = CaptureBackup {
        plan,
        repositories,
        label,
        provenance: Some(Box::new(provenance.clone())),
        barrier,
        base,
        lag_limits,
        expected,
        shards,
        cold,
    };
    let mut results = or_cancelled(cx, call_capture(cx, verb)).await?;
    // The agent of an earlier release does not record the provenance.
    for stored in results.iter_mut().flatten() {
        stored.facts.provenance.get_or_insert_with(|| Box::new(provenance.clone()));
    }
    // Unlogged tables are always empty on a replica: only the primary knows whether they have rows.
    if is_replica && let Ok(unlogged) = unlogged::find(&cx.app, topology).await {
        results.iter_mut().flatten().for_each(|stored| stored.facts.unlogged.clone_from(&unlogged));
    }
    Ok(results)
}

/// Sends the capture to the node's agent, or for shards and stopped nodes to the first host. Some
/// operations, such as a change of users, begin while a backup waits and give the node a newer
/// generation (fencing token), so that the agent refuses the capture. A backup that has not ended
/// still has its lock, so they do it no harm, and it asks again with generation 0, which means
/// none.
async fn call_capture(
    cx: &StepContext<App>,
    verb: CaptureBackup,
) -> Result<Vec<Result<StoredSnapshot>>> {
    if !verb.shards.is_empty() || verb.cold.is_some() {
        return call_agent_on(cx, None, verb).await;
    }
    match call_agent(cx, verb.clone()).await {
        Err(e)
            if e.code == ErrorCode::StaleGeneration
                && !cx.app.runner.get(&cx.operation).await?.status.is_final() =>
        {
            cx.app
                .agent
                .perform(cx.operation.as_str(), 0, &verb, |progress| report_progress(cx, &progress))
                .await
        }
        answer => answer,
    }
}

/// How far the node may fall behind while it is read. `None` for a primary, or if the primary is
/// down.
fn throttle_limits(
    cx: &StepContext<App>,
    topology: &Topology,
    plan: &NodePlan,
) -> Result<Option<LagLimits>> {
    let primary = topology.primary()?;
    let options = &cx.app.options;
    if plan.id == primary.id || cx.app.observed(&primary.id).state != EngineState::Ready {
        return Ok(None);
    }
    Ok(Some(LagLimits {
        primary: topology.plan(primary)?,
        lag_bytes: options.backup_lag_bytes,
        lag_seconds: options.backup_lag_seconds,
        wait_seconds: options.backup_pause_seconds,
    }))
}

/// Copies the snapshot in the storage `good` to each of `storages`. Returns one result for each, in
/// the same order.
async fn copy_from(
    cx: &StepContext<App>,
    backup: &Backup,
    good: &StorageId,
    snapshot: &str,
    storages: &[StorageId],
) -> Result<Vec<Result<StoredSnapshot>>> {
    let from = repositories::repository_of_backup(&cx.app, backup, good).await?;
    let mut results = vec![];
    for storage in storages {
        let to = repositories::repository_of_backup(&cx.app, backup, storage).await?;
        let verb = CopySnapshot {
            from: from.clone(),
            snapshot: snapshot.into(),
            to,
            backup: backup.id.clone(),
        };
        results.push(or_cancelled(cx, async { Ok(call_agent(cx, verb).await) }).await?);
    }
    Ok(results)
}

/// Runs `work`, but returns an error as soon as the operation is cancelled.
pub(super) async fn or_cancelled<T>(
    cx: &StepContext<App>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        result = work => result,
        () = cx.cancelled() => Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
    }
}

/// An error if the capture has failed or must be repeated. A storage that does not respond is tried
/// up to `MAX_TRIES` times; then the backup goes on without it if another storage has a copy. A
/// storage that accepted no data for a minute is not tried again.
fn check_results(state: &State) -> Result<()> {
    let is_retryable = |e: &Error| e.is_transient() && e.code != ErrorCode::StorageSilent;
    let errors: Vec<&Error> = state.results.iter().filter_map(|(_, r)| r.as_ref().err()).collect();
    let all_failed = errors.len() == state.results.len();
    match errors.iter().find(|e| is_retryable(e)).or(errors.first()) {
        Some(e) if e.code == ErrorCode::StorageSilent && all_failed => {
            Err(Error::failed(ErrorCode::StorageSilent, *e))
        }
        Some(e) if e.code == ErrorCode::StorageStuck && all_failed && state.tries >= MAX_TRIES => {
            let message = Message::new(format!("{e}, {MAX_TRIES} times"), e.actions.clone());
            Err(Error::failed(ErrorCode::StorageStuck, message))
        }
        Some(e) if all_failed || is_retryable(e) && state.tries < MAX_TRIES => Err((*e).clone()),
        _ => Ok(()),
    }
}

/// Stops the backup and deletes what it has published.
pub(super) async fn undo_capture(cx: &StepContext<App>, state: &State) -> Result<()> {
    for host in cx.app.agent.reachable_hosts() {
        call_agent_on(cx, host.as_ref(), CancelCalls { operation: cx.operation.to_string() })
            .await?;
    }
    let backup = backups::get(&cx.app, &state.backup).await?;
    for copy in &backup.copies {
        let stored = state
            .results
            .iter()
            .any(|(storage, result)| *storage == copy.storage && result.is_ok());
        delete_unfinished(cx, &backup, &copy.storage, stored).await?;
    }
    Ok(())
}

/// Stores the results in the backup's row. The backup is marked as suspicious if its data is
/// damaged, its node is not trusted, or it differs too much from the previous backup.
pub(super) async fn record(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    let mut backup = store::backups::get(tx, &state.backup).await?;
    let restore_filter =
        RestoreFilter { target: Some(state.cluster.clone()), ..RestoreFilter::default() };
    let restores = store::restores::list(tx, &restore_filter, &Paging::default()).await?.items;
    let last_good = store::backups::last_good(tx, &state.cluster).await?;
    // Data that a running restore has just brought may differ from that of any earlier backup.
    let is_restoring =
        store::clusters::get(tx, &state.cluster).await?.phase == Some(ClusterStatus::Restoring);
    let is_new_data = is_restoring && backup.kind != BackupKind::PreRestore;
    let previous =
        backups::comparison_baseline(tx, last_good, &restores).await?.filter(|_| !is_new_data);
    let source_doubt = unverified::distrust_reason(tx, state.source.as_ref()).await?;
    for (storage, result) in &state.results {
        if let Some(copy) = backup.copies.iter_mut().find(|c| &c.storage == storage) {
            record_copy(copy, result);
        }
    }
    if let Some(stored) = state.results.iter().find_map(|(_, r)| r.as_ref().ok()) {
        backup.data_bytes = Some(stored.data_bytes);
        backup.engine_version = stored.facts.pinned_version();
        backup.checks.clone_from(&stored.checks);
        if let Some(deleted) = damage::describe_deleted(&stored.facts) {
            backup.checks.push(mainstay_model::backup::Check::skipped("deleted", deleted));
        }
        let doubt =
            suspicious::suspicion_reason(stored.data_bytes, &stored.facts, previous.as_ref());
        let doubt = source_doubt.or(doubt);
        let damage = damage::describe_damage(&stored.facts);
        backup.verification = if doubt.is_some() || damage.is_some() {
            Verification::Suspicious
        } else {
            Verification::Verified
        };
        if let Some(damage) = damage {
            backup.checks.push(mainstay_model::backup::Check::new(
                damage::PAGE_CHECKSUMS_CHECK,
                false,
                damage,
            ));
        } else if let Some(missing) = damage::describe_missing(&stored.facts) {
            backup.checks.push(mainstay_model::backup::Check::new(
                mainstay_model::backup::COMPLETE_CHECK,
                false,
                missing,
            ));
        } else if let Some(reason) = doubt {
            // Only a restore test can confirm or clear the suspicion. Despite its name, this signal
            // only wakes the task that starts restore tests.
            cx.app.signals.restore_test_ended.notify_one();
            backup.checks.push(mainstay_model::backup::Check::new(
                suspicious::SIZE_CHECK,
                false,
                reason,
            ));
        }
        backup.metadata = Some(stored.facts.clone());
    }
    update_status_from_copies(&mut backup);
    backup.finished_at = Some(cx.app.now());
    store::backups::update(tx, &backup).await?;
    release_schedule(cx, tx, &backup).await
}

/// Lets a scheduled run start that waits for this backup. Runs of a group's schedule wait for all
/// members.
async fn release_schedule(cx: &StepContext<App>, tx: &mut Tx, backup: &Backup) -> Result<()> {
    schedules::release_next_run(
        &cx.app,
        tx,
        backup.schedule.as_ref().filter(|_| backup.part_of.is_none()),
    )
    .await
}

/// Marks the copy as completed or failed, with the details of the result.
pub(crate) fn record_copy(copy: &mut StoredCopy, result: &Result<StoredSnapshot, Error>) {
    match result {
        Ok(stored) => {
            copy.status = BackupStatus::Completed;
            copy.snapshot = Some(stored.snapshot.clone());
            copy.added_bytes = Some(stored.added_bytes);
            copy.verified_at = Some(stored.verified_at);
            copy.error = None;
        }
        Err(e) => {
            copy.status = BackupStatus::Failed;
            copy.error = Some(e.message.clone());
            copy.error_actions = e.actions.clone();
        }
    }
}

/// How thoroughly a verification reads a snapshot.
pub const DEPTH: ScrubDepth = ScrubDepth::Data;
