//! Back up a group: one backup of each member, all at the same point in time.
//!
//! Each member's backup is an operation with its own cluster lock. All are submitted in one
//! transaction, so either all start or none. The agent synchronizes them. This operation waits for
//! all, and cancels the others if one fails.

use crate::{
    App,
    ops::{backups::child_backup, restores::group_barrier},
    services::backups::{
        copies, group_backups,
        groups::{self, MAX_WRITE_PAUSE_MS},
        schedules,
    },
};
use futures::future::{select_all, try_join_all};
use mainstay_model::{
    Error, ErrorCode, GroupBackupId, Result, StorageId,
    backup::{Backup, BackupKind},
    cluster::Cluster,
    group::{GroupBackup, GroupBackupStatus, MemberBackup},
    output,
};
use mainstay_operations::{
    ExecutionStatus, Operation, OperationOutcome, StepContext, Tx, Wording, steps,
};
use mainstay_rpc::verbs::GroupBarrier;
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// Submits the backup of each member (a *part*) with one barrier for this round, and lists them in
/// `group_backup.parts`. The caller stores `group_backup` and wakes the runner after the commit.
pub(crate) async fn begin_parts(
    app: &App,
    tx: &mut Tx,
    group_backup: &mut GroupBackup,
    rows: Vec<(Cluster, Backup)>,
    requested_by: &str,
) -> Result<()> {
    let id = format!("{}/{}", group_backup.id, group_backup.round);
    // Each shard arrives at the barrier by itself.
    let members = rows.iter().map(|(cluster, _)| cluster.setup.shards.len().max(1)).sum();
    let barrier = GroupBarrier {
        id,
        members,
        gather_ms: app.options.group_barrier_ms,
        hold_ms: MAX_WRITE_PAUSE_MS,
    };
    group_backup.parts.clear();
    for (cluster, mut backup) in rows {
        backup.part_of = Some(group_backup.id.clone());
        let operation =
            child_backup::begin_in_group(app, tx, &cluster, &backup, requested_by, barrier.clone())
                .await?;
        group_backup.parts.push(MemberBackup {
            cluster: cluster.id,
            cluster_name: cluster.name.to_string(),
            backup: backup.id,
            operation,
        });
    }
    Ok(())
}

/// Starts again with all members after they could not be synchronized. Finished backups of the
/// previous round stay, as normal backups of their clusters.
pub(crate) async fn begin_next_round(
    app: &App,
    group_backup: &GroupBackup,
    requested_by: &str,
) -> Result<GroupBackup> {
    let group = store::groups::get(&mut *app.store.read().await?, &group_backup.group).await?;
    let mut rows = groups::build_member_backups(app, &group, group_backup).await?;
    let by_storage = group_backup
        .copy_retention
        .iter()
        .filter_map(|(id, days)| Some((StorageId::parse(id)?, *days)))
        .collect();
    for (_, backup) in rows.iter_mut().filter(|_| group_backup.schedule.is_some()) {
        backup.kind = BackupKind::Scheduled;
        backup.schedule = group_backup.schedule.clone();
        backup.retention.clone_from(&group_backup.retention);
        copies::set_expiry(backup, &by_storage);
    }
    let mut group_backup = GroupBackup { round: group_backup.round + 1, ..group_backup.clone() };
    let mut tx = app.store.begin_write().await?;
    begin_parts(app, &mut tx, &mut group_backup, rows, requested_by).await?;
    store::groups::update_backup(&mut tx, &group_backup).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(group_backup)
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: GroupBackupId,
}

steps! {
    Parts = effect("parts", "Back up all members at the same point in time", undo),
    Record = db("record", "Record the group backup", no_undo("its row says how it ended")),
}

pub struct BackUpGroup;

/// The most attempts (*rounds*) to back up all members at the same point in time.
const ROUNDS: u32 = 3;
/// Errors of a member that only failed because the members did not meet at the barrier. They start
/// another round.
const BARRIER_ERRORS: [ErrorCode; 3] =
    [ErrorCode::GroupIncomplete, ErrorCode::GroupBroken, ErrorCode::HoldLost];

impl Operation for BackUpGroup {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "back_up_group";
    const WORDING: Wording =
        Wording::new("Back up group", "could not back up the group {}").named("group backup");

    async fn effect(
        &self,
        Effect::Parts: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        run_rounds(cx, state).await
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
        UndoEffect::Parts: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        cancel_members(cx, &load(cx, state).await?).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match end.failure() {
            Some(failure) => record_outcome(cx, tx, state, Some(failure)).await,
            None => Ok(()),
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::GroupBackupOutput { group_backup: state.backup.clone() }
    }
}

async fn load(cx: &StepContext<App>, state: &State) -> Result<GroupBackup> {
    store::groups::backup(&mut *cx.app.store.read().await?, &state.backup).await
}

/// Waits for all members, and starts again if they could not be synchronized, for example because
/// Mainstay was restarted in between.
async fn run_rounds(cx: &StepContext<App>, state: &State) -> Result<()> {
    let mut group_backup = load(cx, state).await?;
    loop {
        let members: Vec<_> =
            group_backup.parts.iter().map(|part| part.operation.clone()).collect();
        let Err(e) =
            group_barrier::report_progress_until(cx, &members, wait_for_members(cx, &group_backup))
                .await
        else {
            return Ok(());
        };
        cancel_members(cx, &group_backup).await?;
        if !BARRIER_ERRORS.contains(&e.code) || group_backup.round + 1 >= ROUNDS {
            return Err(Error::failed(ErrorCode::PartFailed, e));
        }
        group_backup = begin_next_round(&cx.app, &group_backup, cx.operation.as_str()).await?;
    }
}

/// Waits for all members. Returns at the first failure, as the other members would only wait for
/// the failed one.
async fn wait_for_members(cx: &StepContext<App>, group_backup: &GroupBackup) -> Result<()> {
    let mut running: Vec<_> =
        group_backup.parts.iter().map(|part| Box::pin(wait_for_member(cx, part))).collect();
    while !running.is_empty() {
        let (ended, _, rest) = tokio::select! {
            ended = select_all(running) => ended,
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        };
        ended?;
        running = rest;
    }
    Ok(())
}

async fn wait_for_member(cx: &StepContext<App>, part: &MemberBackup) -> Result<()> {
    let view = cx.app.runner.wait(&part.operation).await?;
    if view.status == ExecutionStatus::Succeeded {
        return Ok(());
    }
    let code = view.error.as_ref().map_or(ErrorCode::PartFailed, |e| e.code.clone());
    Err(Error::failed(
        code,
        format!("the backup of {} {}", part.cluster_name, view.outcome_phrase()),
    ))
}

/// Cancels all members and waits until they have ended.
async fn cancel_members(cx: &StepContext<App>, group_backup: &GroupBackup) -> Result<()> {
    try_join_all(
        group_backup.parts.iter().map(|part| group_barrier::cancel_and_wait(cx, &part.operation)),
    )
    .await
    .map(drop)
}

async fn record(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    record_outcome(cx, tx, state, None).await
}

/// Records the result: completed only if every member is.
async fn record_outcome(
    cx: &StepContext<App>,
    tx: &mut Tx,
    state: &State,
    failure: Option<String>,
) -> Result<()> {
    let mut group_backup = store::groups::backup(tx, &state.backup).await?;
    // `Failed` stays after a failure. Otherwise `with_status` replaces it with the members' status.
    group_backup.status = GroupBackupStatus::Failed;
    group_backup.finished_at = Some(cx.app.now());
    group_backup.is_consistent = failure.is_none();
    group_backup.error = failure;
    let group_backup = group_backups::with_status(tx, group_backup).await?.whole;
    store::groups::update_backup(tx, &group_backup).await?;
    schedules::release_next_run(&cx.app, tx, group_backup.schedule.as_ref()).await
}
