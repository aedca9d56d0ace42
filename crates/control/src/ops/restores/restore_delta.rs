//! Restore over the files of an existing cluster, without space for a second copy: compare and
//! fetch while it serves, stop the writes, make a safety backup, stop the nodes, and change what
//! differs. From the first changed file on, the operation only goes forward.
//!
//! Many steps are those of [`RestoreInPlace`]. The matches below either run a step and return, or
//! name the `shared` step of that operation, which runs after the match.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::{child_backup, restore_test::Refused},
        features,
        nodes::node_steps,
        restores::{
            delta_ahead::{self, Staged},
            replace_steps,
            replicas::{self, OldData},
            restore_in_place::{self as in_place, RestoreInPlace},
        },
        submit::label,
    },
    plan::{
        backups::damage,
        restores::delta::{space_needed, without_safety_backup},
    },
    services::{
        backups::{self, wal_catalogue},
        clusters::topology::{self, Topology},
        hosts::placement,
        nodes::destroy::{self, Coverage, OverwritePermit},
        restores::db_users,
    },
};
use mainstay_drivers::storage::ScrubDepth;
use mainstay_model::{
    Action, ActionKind, BackupId, Error, ErrorCode, ErrorKind, Message, RestoreId, Result,
    StorageId,
    backup::{Backup, BackupKind, ReadPreference},
    output,
    restore::{Restore, RestoreStatus},
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    CheckDelta, OVERWRITE_LABEL, RefuseClients, StartNode, SwapData, VerifySnapshot,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    /// The state that is shared with the restore in place.
    #[serde(flatten)]
    pub base: in_place::State,
    pub skip_safety_backup: bool,
    /// The earlier delta restore that this one undoes, or whose undo it undoes.
    pub undoes: Option<RestoreId>,
    /// `None` unless the data waits next to the primary's, so that no file is overwritten.
    #[serde(default)]
    pub staged: Option<Staged>,
}

impl State {
    /// The reason why files may be overwritten: the safety backup, or the user's acceptance of the
    /// loss.
    fn overwrite_permit<'a>(&self, safety: Option<&'a BackupId>) -> OverwritePermit<'a> {
        if self.skip_safety_backup {
            OverwritePermit::LossAccepted
        } else {
            OverwritePermit::SafetyBackup(safety)
        }
    }
}

pub const SAFETY_BACKUP: &str = "safety_backup";
const FORWARD: &str = "past the point of no return; the old data is in the safety backup";

steps! {
    Check = effect("check", "Read the backup and compare the files while the cluster serves", undo),
    Prepare = effect("prepare", "Do ahead what shortens the outage", undo).added(),
    Mark = db("mark", "Mark the cluster as restoring", undo).disrupts(),
    Hold = effect("hold", "Pause client connections", undo),
    SafetyBackup = effect(SAFETY_BACKUP, "Stop all writes and back up the current data", undo),
    Stop = effect("stop", "Stop the nodes", undo),
    Overwrite = effect("overwrite", "Overwrite what differs from the backup, and check the result", no_undo(FORWARD)).no_return().diverges(),
    Swap = effect("swap", "Switch to the restored data", no_undo(FORWARD)).diverges(),
    Record = db("record", "Record that the data was replaced", no_undo(FORWARD)).diverges(),
    Start = effect("start", "Start the primary with the current credentials", no_undo(FORWARD)).diverges(),
    Serve = effect("serve", "Resume client connections", no_undo(FORWARD)),
    Reseed = effect("reseed", "Rebuild the replicas", no_undo(FORWARD)).shown_with(features::REPLICAS),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
    OpenEndpoint = effect("open_endpoint", "Resume read-only traffic", no_undo(FORWARD)).shown_with(features::READ_ONLY_ENDPOINT),
    Finish = db("finish", "Mark the cluster as running", no_undo(FORWARD)),
}

pub struct DeltaRestore;

impl Operation for DeltaRestore {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "restore_delta";
    const WORDING: Wording = Wording::new("Delta restore", "could not restore {}")
        .named("delta restore")
        .progress("Restoring {}", "Restored {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        RestoreInPlace.check(app, &state.base).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let safety = state.base.safety.clone();
        let permit = state.overwrite_permit(safety.as_ref());
        let base = &mut state.base;
        let topology = topology::load(&cx.app, &base.cluster).await?;
        // The swap puts a directory aside, by which a repeated swap knows that it is done. It is
        // empty unless the data was staged.
        let aside = label("empty", &cx.operation);
        let shared = match step {
            Effect::Check => {
                return read_and_compare(cx, base, &topology, state.skip_safety_backup).await;
            }
            Effect::Prepare => {
                let result =
                    delta_ahead::prepare(cx, base, &topology, !state.skip_safety_backup).await;
                state.staged = result.map_err(|e| e.with_hint("no data was changed"))?;
                return Ok(());
            }
            Effect::SafetyBackup if state.staged.is_some() => {
                return safety_backup(cx, base, &topology).await;
            }
            Effect::SafetyBackup => {
                safety_backup(cx, base, &topology).await?;
                return require_space(cx, base, &topology).await;
            }
            Effect::Overwrite => {
                // Staged data is already restored, and only waits for the swap.
                if let Some(staged) = &state.staged {
                    base.returning.clone_from(&staged.returning);
                    return permit.allow_overwrite();
                }
                let result = in_place::restore(cx, base, &topology, Some(&permit)).await;
                return result.map_err(|e| e.with_hint(recovery_hint(cx, base, &topology)));
            }
            Effect::Swap => {
                let plan = topology.plan_of(&base.node)?;
                let label = match state.staged {
                    Some(_) => permit.allow_overwrite().map(|()| delta_ahead::staged_label(cx))?,
                    None => OVERWRITE_LABEL.into(),
                };
                return call_agent(cx, SwapData { plan, label, aside }).await.map(drop);
            }
            Effect::Reseed => {
                let old = OldData::Overwrite;
                base.reseeded =
                    replicas::reseed_by_delta(cx, &topology, old, &base.coverages).await?;
                // A replica that got a full copy has not used its comparison.
                delta_ahead::discard_comparisons(cx, &topology).await;
                return Ok(());
            }
            Effect::Start => {
                destroy::delete_own_directory(cx, &base.node, aside).await?;
                in_place::Effect::Start
            }
            Effect::Hold => in_place::Effect::Hold,
            Effect::Stop if topology.cluster.primary.as_ref() != Some(&base.node) => {
                return Err(Error::conflict(
                    ErrorCode::PrimaryChanged,
                    "another node has become the primary; run the restore again",
                ));
            }
            Effect::Stop => {
                permit.allow_overwrite()?;
                if state.skip_safety_backup {
                    base.coverages.give_up(&topology);
                }
                in_place::Effect::Stop
            }
            Effect::Serve => in_place::Effect::Serve,
            Effect::WaitRunning => in_place::Effect::WaitRunning,
            Effect::OpenEndpoint => in_place::Effect::OpenEndpoint,
        };
        RestoreInPlace.effect(shared, cx, base).await
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Mark => RestoreInPlace.db(in_place::Db::Mark, cx, tx, &mut state.base).await,
            Db::Record => record(cx, tx, state).await,
            Db::Finish => node_steps::set_phase(tx, &state.base.cluster, None).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let shared = match step {
            UndoEffect::Check => {
                let topology = topology::load(&cx.app, &state.base.cluster).await?;
                delta_ahead::discard_comparisons(cx, &topology).await;
                return Ok(());
            }
            UndoEffect::Prepare => {
                let label = delta_ahead::staged_label(cx);
                let dropped = destroy::delete_own_directory(cx, &state.base.node, label).await;
                // A host that does not answer holds up the rollback only if it is known to have
                // staged data.
                return if state.staged.is_some() { dropped } else { Ok(()) };
            }
            UndoEffect::Hold => in_place::UndoEffect::Hold,
            UndoEffect::Stop => in_place::UndoEffect::Stop,
            UndoEffect::SafetyBackup if state.skip_safety_backup => return Ok(()),
            UndoEffect::SafetyBackup => {
                // The step has made the primary refuse clients, and this lets them log in again.
                let plan = topology::load(&cx.app, &state.base.cluster)
                    .await?
                    .plan_of(&state.base.node)?;
                return replace_steps::start_restored(cx, plan).await;
            }
        };
        RestoreInPlace.undo(shared, cx, &mut state.base).await
    }

    async fn undo_db(
        &self,
        UndoDb::Mark: UndoDb,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        RestoreInPlace.undo_db(in_place::UndoDb::Mark, cx, tx, &mut state.base).await
    }

    /// Records the outcome. After an abandoned restore, it also fences the replicas that were not
    /// rebuilt, and records the directories that are left.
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
            state.base.coverages.fence_unrebuilt(cx, tx, &state.base.cluster).await?;
        }
        if end == OperationOutcome::Abandoned
            && state.staged.is_some()
            && !cx.has_passed(Steps::Start)
        {
            let node = store::nodes::get(tx, &state.base.node).await?;
            for label in [delta_ahead::staged_label(cx), label("empty", &cx.operation)] {
                destroy::record_replaced_data(&cx.app, tx, &node, label, &Coverage::Covered)
                    .await?;
            }
        }
        in_place::record_outcome(end, cx, tx, &state.base).await?;
        if matches!(end, OperationOutcome::Stuck(_)) && state.base.away_until.is_none() {
            // Retention keeps the backup and the WAL of a running restore, and a retry needs them.
            let row = store::restores::get(tx, &state.base.restore).await?;
            store::restores::update(
                tx,
                &Restore { status: RestoreStatus::Running, finished_at: None, ..row },
            )
            .await?;
        }
        Ok(())
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        step != Steps::SafetyBackup || !state.skip_safety_backup
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::RestoredInPlace {
            restore: state.undoes.as_ref().unwrap_or(&state.base.restore).clone(),
            ..state.base.output()
        }
    }
}

/// Reads the backups and compares the nodes' files at the same time, because the reading is limited
/// by the processors, and the comparison by the disk.
async fn read_and_compare(
    cx: &StepContext<App>,
    state: &mut in_place::State,
    topology: &Topology,
    skips_safety_backup: bool,
) -> Result<()> {
    placement::place_hostless(&cx.app, topology, |_| true).await?;
    // The reading changes the state, so the comparison gets a copy.
    let before = state.clone();
    let is_reading = AtomicBool::new(true);
    let reading = async {
        let read = read_backups(cx, state, skips_safety_backup).await;
        is_reading.store(false, Ordering::Relaxed);
        read
    };
    let comparing = delta_ahead::compare(cx, &before, topology, !skips_safety_backup, &is_reading);
    let (read, compared) = tokio::join!(Box::pin(reading), Box::pin(comparing));
    read?;
    compared.map_err(|e| e.with_hint("no data was changed"))
}

/// Reads all of the backup and its WAL, and the newest backup, whose data the safety backup reuses.
/// Damage must be found while clients are still served, and before any file is changed.
async fn read_backups(
    cx: &StepContext<App>,
    state: &mut in_place::State,
    skips_safety_backup: bool,
) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    let started_at = cx.app.now();
    let read = read_copy(cx, &backup, Some(&state.storage), ScrubDepth::Data).await;
    state.refused = Refused::by(&read, &state.storage, None);
    read.map_err(|e| e.with_hint("no data was changed"))?;
    if let Some(replay) = wal_catalogue::resolve_replay(&cx.app, &backup, state.until).await? {
        for snapshot in replay.parts {
            call_agent(
                cx,
                VerifySnapshot {
                    repository: replay.repository.clone(),
                    snapshot,
                    depth: ScrubDepth::Data,
                    is_for_restore: true,
                },
            )
            .await?;
        }
    }
    let newest = cx.app.last_good_backup(&state.cluster).await?;
    if let Some(newest) = newest.filter(|newest| !skips_safety_backup && newest.id != backup.id) {
        // The storage notes which data is damaged, so that the safety backup stores it anew. Most
        // of its data is that of the backup above.
        match read_copy(cx, &newest, None, ScrubDepth::DataNotReadSince(started_at)).await {
            Err(e) if cx.is_cancelled() => return Err(e),
            Err(e) => tracing::warn!(
                inside = e.internal_detail,
                "the safety backup cannot reuse all of backup {}: {e}",
                newest.id
            ),
            Ok(()) => {}
        }
    }
    Ok(())
}

async fn read_copy(
    cx: &StepContext<App>,
    backup: &Backup,
    storage: Option<&StorageId>,
    depth: ScrubDepth,
) -> Result<()> {
    let (repository, snapshot) = backups::good_copy(&cx.app, backup, storage).await?;
    call_agent(cx, VerifySnapshot { repository, snapshot, depth, is_for_restore: true })
        .await
        .map(drop)
}

/// Cuts off the clients, backs up the current data, and reads that backup. It is the only way back,
/// so this fails unless it can be restored.
async fn safety_backup(
    cx: &StepContext<App>,
    state: &mut in_place::State,
    topology: &Topology,
) -> Result<()> {
    let plan = topology.plan_of(&state.node)?;
    // The host may have rebooted since the operation began.
    call_agent(cx, StartNode { plan: plan.clone() }).await?;
    call_agent(cx, RefuseClients { plan }).await?;
    let description = "before a restore overwrote the data".to_string();
    let days = Some(cx.app.options.final_backup_days.max(cx.app.options.replaced_data_days));
    let result = child_backup::child(
        cx,
        &state.cluster,
        "safety",
        BackupKind::PreRestore,
        description,
        days,
        ReadPreference::Primary,
    )
    .await;
    let id = result.map_err(|e| {
        let advice = without_safety_backup();
        e.with_hint(format!("no data was changed. Try again, {advice}"))
            .with_actions(advice.actions)
    })?;
    let safety = backups::get(&cx.app, &id).await?;
    let damage = match read_copy(cx, &safety, None, ScrubDepth::DataNotRecentlyRead).await {
        Err(e) if e.kind == ErrorKind::Integrity => Some(e.message),
        read => read.map(|()| safety.metadata.as_ref().and_then(damage::describe_damage))?,
    };
    if let Some(damage) = damage {
        let message = format!(
            "no data was changed, as an undo could not restore the safety backup {id}: {damage}"
        );
        return Err(
            Error::conflict(ErrorCode::NotRestorable, message).with_hint(without_safety_backup())
        );
    }
    state.safety = Some(id);
    Ok(())
}

/// Checks the free space again, because the safety backup may have taken space on the same disk.
async fn require_space(
    cx: &StepContext<App>,
    state: &in_place::State,
    topology: &Topology,
) -> Result<()> {
    let plan = topology.plan_of(&state.node)?;
    let backup = backups::get(&cx.app, &state.backup).await?;
    let log_bytes = wal_catalogue::resolve_replay(&cx.app, &backup, state.until)
        .await?
        .map_or(0, |replay| replay.bytes);
    let disk = cx.app.agent.call(&CheckDelta { plan, facts: None }).await?;
    space_needed(
        disk.space_for(backup.data_bytes.unwrap_or(0) + log_bytes),
        disk.data_bytes,
        disk.free_bytes,
    )
    .map(drop)
}

/// The advice for a restore that fails after it has begun to overwrite files.
fn recovery_hint(cx: &StepContext<App>, state: &in_place::State, topology: &Topology) -> Message {
    let name = &topology.cluster.name;
    let operation = &cx.operation;
    let (goal, backup) = state
        .safety
        .as_ref()
        .map_or(("use another backup", "BACKUP"), |id| ("return to the old data", id.as_str()));
    let retry = ActionKind::RetryOperation.target(operation);
    let abandon = ActionKind::AbandonOperation.target(operation);
    let restore =
        ActionKind::RestoreDelta.on(name).target(backup).with_args("--skip-safety-backup");
    let restore = Action { target: state.safety.as_ref().map(ToString::to_string), ..restore };
    let advice = format!(
        "cluster {name} stays down. Remove the cause and run {retry}. To {goal}, run {abandon}, \
         then {restore}"
    );
    Message::new(advice, [retry, abandon, restore])
}

/// Records that the data was replaced: adds the returning users, notes the safety backup as the way
/// back, and begins a new history.
async fn record(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    db_users::add(&cx.app, tx, &state.base.cluster, &mut state.base.returning).await?;
    for id in std::iter::once(&state.base.restore).chain(&state.undoes) {
        let mut row = store::restores::get(tx, id).await?;
        row.previous_backup.clone_from(&state.base.safety);
        row.previous_until = state
            .base
            .safety
            .as_ref()
            .map(|_| cx.app.now().plus_days(cx.app.options.replaced_data_days));
        // The earlier restore is now undone. If it was undone before, it is in effect again.
        if *id != state.base.restore {
            row.status = if row.status == RestoreStatus::Undone {
                RestoreStatus::Completed
            } else {
                RestoreStatus::Undone
            };
        }
        store::restores::update(tx, &row).await?;
    }
    replace_steps::begin_history(cx, tx, &state.base.cluster, state.base.replacement()).await?;
    wal_catalogue::end_chain(
        tx,
        &state.base.cluster,
        cx.app.now(),
        "the data was replaced by a restore",
    )
    .await
}
