//! Give a copy of a cluster the current data of its source: wait for a new backup, then run the
//! steps of a restore.
//!
//! The backup is an operation of its own, as it needs the lock of the source. Both are submitted in
//! one transaction. A new copy that starts from reflinks of its source needs no backup.

use crate::{
    App,
    ops::restores::{group_barrier, restore_in_place::RestoreInPlace, restore_new::RestoreNew},
    plan::backups::damage,
    services::backups,
};
use mainstay_model::{BackupId, Error, ErrorCode, OperationId, Result};
use mainstay_operations::{
    ChainedSteps, DbStep, EffectStep, ExecutionStatus, Operation, OperationOutcome, OperationView,
    StepContext, Tx, UndoDbStep, UndoEffectStep, Wording, steps,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const REPORT_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State<S> {
    /// The operation that makes the backup. `None` if the copy starts from reflinks.
    pub backup_operation: Option<OperationId>,
    /// The state of the wrapped restore.
    #[serde(flatten)]
    pub then: S,
}

steps! {
    BackUp = effect("back_up_source", "Back up the present data of the source", undo),
}

/// Wraps the restore `O`. The wait for the backup is `ChainedSteps::Own`, and the steps of `O` are
/// `ChainedSteps::Then`.
pub struct WithFreshBackup<O>(pub O);

pub type CopyLatest = WithFreshBackup<RestoreNew>;
pub type RefreshLatest = WithFreshBackup<RestoreInPlace>;

/// An operation that restores a backup.
pub trait RestoresBackup: Operation<AppState = App> {
    const KIND_WITH_BACKUP: &'static str;
    const WORDING_WITH_BACKUP: Wording;

    fn backup(state: &Self::State) -> &BackupId;
}

impl RestoresBackup for RestoreNew {
    const KIND_WITH_BACKUP: &'static str = "copy_latest";
    const WORDING_WITH_BACKUP: Wording =
        Wording::new("Create copy", "could not create the copy {}")
            .named("copy cluster")
            .progress("Creating the copy {}", "Created the copy {}");

    fn backup(state: &Self::State) -> &BackupId {
        &state.backup
    }
}

impl RestoresBackup for RestoreInPlace {
    const KIND_WITH_BACKUP: &'static str = "refresh_latest";
    const WORDING_WITH_BACKUP: Wording =
        Wording::new("Refresh copy", "could not refresh the copy {}")
            .named("refresh copy")
            .progress("Refreshing {}", "Refreshed {}");

    fn backup(state: &Self::State) -> &BackupId {
        &state.backup
    }
}

impl<O: RestoresBackup> Operation for WithFreshBackup<O> {
    type AppState = App;
    type State = State<O::State>;
    type Steps = ChainedSteps<Steps, O::Steps>;
    const KIND: &'static str = O::KIND_WITH_BACKUP;
    const WORDING: Wording = O::WORDING_WITH_BACKUP;
    const VERSION: i64 = O::VERSION;
    const PREEMPTIBLE: bool = O::PREEMPTIBLE;

    async fn check(&self, app: &App, state: &Self::State) -> Result<()> {
        self.0.check(app, &state.then).await
    }

    async fn effect(
        &self,
        step: ChainedSteps<Effect, EffectStep<O>>,
        cx: &StepContext<App>,
        state: &mut Self::State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(Effect::BackUp) => match &state.backup_operation {
                Some(operation) => require_backup(cx, operation, O::backup(&state.then)).await,
                None => Ok(()),
            },
            ChainedSteps::Then(step) => self.0.effect(step, cx, &mut state.then).await,
        }
    }

    async fn db(
        &self,
        step: ChainedSteps<Db, DbStep<O>>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        let ChainedSteps::Then(step) = step;
        self.0.db(step, cx, tx, &mut state.then).await
    }

    async fn undo(
        &self,
        step: ChainedSteps<UndoEffect, UndoEffectStep<O>>,
        cx: &StepContext<App>,
        state: &mut Self::State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(UndoEffect::BackUp) => match &state.backup_operation {
                Some(operation) => group_barrier::cancel_and_wait(cx, operation).await.map(drop),
                None => Ok(()),
            },
            ChainedSteps::Then(step) => self.0.undo(step, cx, &mut state.then).await,
        }
    }

    async fn undo_db(
        &self,
        step: ChainedSteps<UndoDb, UndoDbStep<O>>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        let ChainedSteps::Then(step) = step;
        self.0.undo_db(step, cx, tx, &mut state.then).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        self.0.finished(end, cx, tx, &mut state.then).await
    }

    fn needs_step(&self, step: ChainedSteps<Steps, O::Steps>, state: &Self::State) -> bool {
        match step {
            ChainedSteps::Own(_) => state.backup_operation.is_some(),
            ChainedSteps::Then(step) => self.0.needs_step(step, &state.then),
        }
    }

    fn output(&self, state: &Self::State) -> impl Serialize {
        self.0.output(&state.then)
    }
}

/// Fails unless the backup completes and finds no damage.
async fn require_backup(
    cx: &StepContext<App>,
    operation: &OperationId,
    backup: &BackupId,
) -> Result<()> {
    let ended = follow(cx, operation).await?;
    let backup = backups::get(&cx.app, backup).await?;
    let problem = match ended.status {
        ExecutionStatus::Succeeded => backup.metadata.as_ref().and_then(|metadata| {
            damage::describe_damage(metadata).or_else(|| damage::describe_missing(metadata))
        }),
        _ => Some(format!(
            "its backup did not complete: {}",
            backup.error.as_ref().unwrap_or(&ended.sentence)
        )),
    };
    let Some(problem) = problem else { return Ok(()) };
    let sentence =
        format!("the present data of {} cannot be copied: {problem}", backup.cluster_name);
    Err(Error::failed(ErrorCode::BackupFailed, sentence)
        .with_hint("use the newest good backup instead of the present data"))
}

/// Shows the progress of the other operation until that has ended or is stuck.
async fn follow(cx: &StepContext<App>, operation: &OperationId) -> Result<OperationView> {
    // The backup may need this operation's place among those that run at once.
    let _released_slot = cx.release_slot();
    let mut seconds = 0;
    loop {
        tokio::select! {
            ended = cx.app.runner.wait(operation) => return ended,
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
            () = tokio::time::sleep(REPORT_EVERY) => seconds += REPORT_EVERY.as_secs(),
        }
        let view = cx.app.runner.get(operation).await?;
        cx.progress(
            Some(f64::from(view.percent) / 100.0),
            &format!("backing up the source ({seconds} s): {}", view.sentence),
        );
    }
}
