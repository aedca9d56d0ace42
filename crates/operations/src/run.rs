//! A run: one runner's work on one operation, from its adoption until it ends, is stuck, or is
//! left to be adopted again.
//!
//! The loop asks `next_action` what to do, does it, and records it in the journal. `record` is
//! updated only after the commit, so it never differs from the journal. A write with an unknown
//! outcome ends the run, and the next run starts from what the journal holds.

use crate::{
    faults::{FaultAction, FaultPoint, FaultTiming},
    handle::child_stuck_error,
    next_action::{NextAction, next_action},
    operation::{OperationOutcome, Step, StepKind},
    progress::RunProgress,
    record::{OperationRecord, RollbackCause},
    registry::{AnyApp, DynOperation},
    runner::{RunStop, RunnerCore},
    step::run_with_timeout,
    view::{ExecutionStatus, StepStatus},
};
use futures::StreamExt;
use mainstay_model::{ActionKind, Error, Message, OperationId, Time};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// One runner's work on one operation, until that ends, is stuck or is released.
pub(crate) struct OperationRun {
    pub runner: RunnerCore,
    /// The operation's code from the registry.
    pub entry: Arc<dyn DynOperation>,
    /// The shared services that the steps get as `cx.app`.
    pub app: Arc<AnyApp>,
    /// The operation's row in the journal, as last committed.
    pub record: OperationRecord,
    /// The operation's live progress, in memory.
    pub progress: Arc<RunProgress>,
    /// Fires when the operation's cancellation is requested.
    pub cancel: CancellationToken,
    /// Whether all children have ended, so that none interferes with the rollback.
    pub children_ended: bool,
}

/// The result of an attempt or a journal write.
#[derive(Debug)]
pub(crate) enum AttemptResult {
    Done,
    /// Nothing was written; for an effect, it is not known how much of it happened.
    Failed(Error),
    /// Failed because a child is stuck. Nothing is retried or undone until a user decides.
    ChildStuck(Error),
    /// Nothing was written, because the operation was cancelled first.
    Cancelled,
}

/// The work that runs in the same transaction as a journal write.
#[derive(Clone, Copy)]
pub(crate) enum TxWork<'a> {
    Nothing,
    Step {
        name: &'static str,
        undo: bool,
    },
    Finished(OperationOutcome<'a>),
    /// Takes a new generation, to fence an effect that was dropped but may still be running.
    NewGeneration,
}

/// The step that a journal write belongs to, and whether it is being undone.
#[derive(Clone, Copy)]
pub(crate) struct StepRef {
    /// The step's name, or a `FaultPoint` constant for a write that belongs to no step.
    pub step: &'static str,
    /// Whether the step is being undone.
    pub undo: bool,
}

/// Stands for the step in journal writes that belong to no step, such as the final one.
pub(crate) const FINISH: StepRef = StepRef { step: FaultPoint::FINISH, undo: false };

impl OperationRun {
    /// Runs steps or undos until the operation ends, is stuck or is released.
    pub async fn drive(mut self) -> Result<(), RunStop> {
        if self.record.cancelled_by.is_some() && !self.record.past_no_return {
            self.cancel.cancel();
        }
        // An operation that was released before its end is continued by the next run.
        while self.record.owner.is_some()
            && matches!(self.record.status, ExecutionStatus::Running | ExecutionStatus::RollingBack)
        {
            if self.runner.inner.stopping.is_cancelled() {
                return Err(RunStop::Shutdown);
            }
            if self.record.rollback_cause.is_some()
                && !self.children_ended
                && let Some(e) = self.cancel_children().await?
            {
                return self.mark_stuck(None, e).await;
            }
            match next_action(&self.record, self.steps()) {
                NextAction::StartRollback => self.start_rollback(None).await?,
                NextAction::Do(index) => self.run_step(index).await?,
                NextAction::Undo(index) => self.undo_step(index).await?,
                NextAction::End => self.end().await?,
            }
        }
        Ok(())
    }

    /// All steps that this kind of operation declares, in their order.
    pub fn steps(&self) -> &'static [Step] {
        self.entry.steps()
    }

    /// Whether the operation can still roll back while this step runs.
    pub fn can_roll_back(&self, step: &Step) -> bool {
        self.record.rollback_cause.is_none()
            && !self.record.past_no_return
            && !step.point_of_no_return
    }

    fn is_cancelled(&self) -> bool {
        self.cancel.is_cancelled() || self.record.cancelled_by.is_some()
    }

    /// Returns the fault that a test injects at this moment of the step. Never returns after an
    /// injected crash.
    pub async fn inject_fault(&self, step_ref: StepRef, when: FaultTiming) -> FaultAction {
        self.runner.inject_fault(self.fault_point(step_ref, when)).await
    }

    /// Describes this moment of the step for the fault injector.
    pub fn fault_point(&self, step_ref: StepRef, when: FaultTiming) -> FaultPoint {
        FaultPoint {
            operation: self.record.id.clone(),
            kind: self.record.kind.clone(),
            step: step_ref.step.into(),
            undo: step_ref.undo,
            when,
        }
    }

    /// Publishes that a step or its undo begins. A hidden step keeps the previous message.
    fn begin_progress(&self, index: usize, sentence: &str) {
        let step = &self.record.steps[index];
        let sentence = if step.is_shown() { sentence } else { self.record.sentence.as_str() };
        let total = self.record.shown_steps().count();
        self.progress.begin(&step.name, self.record.steps_done(), total, sentence);
        self.runner.publish(&self.record.id);
    }

    /// Asks the operation again whether to hide each hidden step that has not run yet. Earlier
    /// steps may have found work for it.
    pub fn reveal_steps(&self, record: &mut OperationRecord) {
        for (step, recorded) in self.steps().iter().zip(&mut record.steps) {
            let is_pending = recorded.status == StepStatus::Pending;
            if recorded.is_hidden && is_pending && step.shown_with.is_none() {
                let hidden = self.entry.hidden_steps(&record.state).unwrap_or_default();
                recorded.is_hidden = hidden.contains(&step.name);
            }
        }
    }

    /// Runs one step. If it fails, the rollback starts, or the operation gets stuck if a rollback
    /// is no longer possible.
    async fn run_step(&mut self, index: usize) -> Result<(), RunStop> {
        let step = self.steps()[index];
        self.begin_progress(index, step.title);
        if let Some(e) = self.check_before(index).await? {
            return self.fail_between_steps(e).await;
        }
        let outcome = match self.record_start(index, step).await? {
            AttemptResult::Done => self.run_with_retries(index, false).await?,
            other => other,
        };
        match outcome {
            // After a cancel, the next iteration starts the rollback.
            AttemptResult::Done | AttemptResult::Cancelled => Ok(()),
            AttemptResult::ChildStuck(e) => self.mark_stuck(Some(index), e).await,
            AttemptResult::Failed(e) if self.record.past_no_return || step.point_of_no_return => {
                self.mark_stuck(Some(index), e).await
            }
            AttemptResult::Failed(e) => self.start_rollback(Some((index, e))).await,
        }
    }

    /// Runs the operation's `check` if this is the first step that disrupts clients, and returns
    /// its error. Much time may have passed since the request was checked.
    async fn check_before(&self, index: usize) -> Result<Option<Error>, RunStop> {
        let first_disrupting =
            self.steps().iter().zip(&self.record.steps).position(|(step, recorded)| {
                step.disrupts && recorded.status != StepStatus::Skipped
            });
        if first_disrupting != Some(index)
            || self.record.steps[index].status != StepStatus::Pending
            || self.record.past_no_return
        {
            return Ok(None);
        }
        let options = self.runner.options();
        let mut failures = 0;
        while let Err(e) = run_with_timeout(
            options.stall_timeout,
            "the check",
            self.entry.check(&self.app, &self.record.state),
        )
        .await
        {
            failures += 1;
            if self.is_cancelled() {
                break;
            }
            if failures >= options.retry.max_attempts || !e.is_transient() {
                return Ok(Some(e));
            }
            // With `true`, a cancel ends the wait early.
            self.back_off(failures, &e, true).await?;
        }
        Ok(None)
    }

    /// Records that an effect is about to start, as it may have happened if we crash. `Done` means
    /// that the step may run. Nothing is written for a `db` step, or if the start is recorded.
    async fn record_start(&mut self, index: usize, step: Step) -> Result<AttemptResult, RunStop> {
        if step.kind == StepKind::Db || self.record.steps[index].status == StepStatus::Running {
            return Ok(AttemptResult::Done);
        }
        let now = self.runner.now();
        let edit = |record: &mut OperationRecord| {
            record.past_no_return |= step.point_of_no_return;
            let recorded = &mut record.steps[index];
            recorded.status = StepStatus::Running;
            recorded.error = None;
            recorded.started_at = recorded.started_at.or(Some(now));
        };
        // With `true`, an earlier cancel wins: nothing is written, and the step does not start.
        self.write(StepRef { step: step.name, undo: false }, TxWork::Nothing, true, edit).await
    }

    /// Undoes one step. If that fails, the operation gets stuck.
    async fn undo_step(&mut self, index: usize) -> Result<(), RunStop> {
        let step = self.steps()[index];
        self.begin_progress(index, &format!("undoes: {}", step.title));
        if step.kind == StepKind::Effect && self.record.steps[index].status != StepStatus::Undoing {
            let edit =
                |record: &mut OperationRecord| record.steps[index].status = StepStatus::Undoing;
            self.write_or_stop(StepRef { step: step.name, undo: true }, TxWork::Nothing, edit)
                .await?;
        }
        match self.run_with_retries(index, true).await? {
            AttemptResult::Failed(e) | AttemptResult::ChildStuck(e) => {
                self.mark_stuck(Some(index), e).await
            }
            AttemptResult::Done | AttemptResult::Cancelled => Ok(()),
        }
    }

    /// Starts the rollback. `failed` is the failed step with its error, or `None` for a cancel.
    async fn start_rollback(&mut self, failed: Option<(usize, Error)>) -> Result<(), RunStop> {
        let cancelled = failed.is_none() || self.is_cancelled();
        let cause = if cancelled { RollbackCause::Cancelled } else { RollbackCause::Failed };
        let step_ref = failed
            .as_ref()
            .map_or(FINISH, |(index, _)| StepRef { step: self.steps()[*index].name, undo: false });
        if let Some((index, e)) = &failed {
            tracing::warn!(operation = %self.record.id, kind = self.record.kind, step = self.steps()[*index].name, error = %e, inside = e.internal_detail, "step failed; undoing");
        }
        let edit = |record: &mut OperationRecord| {
            record.status = ExecutionStatus::RollingBack;
            record.rollback_cause = Some(cause);
            if let Some((index, e)) = &failed {
                record.steps[*index].status = StepStatus::Failed;
                record.steps[*index].error = Some(e.clone());
                record.error = (!cancelled).then(|| e.clone());
                record.sentence = format!("failed, rolling back: {e}");
            }
            if cancelled {
                record.sentence = "cancelled, rolling back".into();
            }
        };
        self.write_or_stop(step_ref, TxWork::Nothing, edit).await
    }

    /// Marks the operation as stuck until a user decides. It keeps its lock. `index` is the step
    /// that failed, if any. If the `finished` hook fails, the status is saved without the hook.
    pub async fn mark_stuck(&mut self, index: Option<usize>, e: Error) -> Result<(), RunStop> {
        let step_ref = index.map_or(FINISH, |index| StepRef {
            step: self.steps()[index].name,
            undo: self.record.rollback_cause.is_some(),
        });
        tracing::error!(operation = %self.record.id, kind = self.record.kind, step = step_ref.step, error = %e, inside = e.internal_detail, "operation is stuck");
        let is_point_of_no_return =
            index.is_some_and(|index| self.steps()[index].point_of_no_return);
        let edit = |record: &mut OperationRecord| {
            record.status = ExecutionStatus::Stuck;
            record.sentence = stuck_message(&record.id, step_ref, &e);
            record.stuck_error = Some(e.clone());
            record.past_no_return |= is_point_of_no_return && record.rollback_cause.is_none();
            if let Some(index) = index {
                record.steps[index].error = Some(e.clone());
                if record.rollback_cause.is_none() {
                    record.steps[index].status = StepStatus::Failed;
                }
            }
            record.release();
        };
        if let AttemptResult::Failed(hook_error) =
            self.write(step_ref, TxWork::Finished(OperationOutcome::Stuck(&e)), false, edit).await?
        {
            tracing::error!(operation = %self.record.id, error = %hook_error, inside = hook_error.internal_detail, "what a stuck operation should note was not noted");
            self.write_or_stop(step_ref, TxWork::Nothing, edit).await?;
        }
        Ok(())
    }

    /// Ends the operation after its last step or undo. A failure of `finish` is retried, and then
    /// treated like that of a step: the operation rolls back, or else gets stuck.
    async fn end(&mut self) -> Result<(), RunStop> {
        if let Some(e) = self.cancel_children().await? {
            return self.mark_stuck(None, e).await;
        }
        let mut failures = 0;
        loop {
            match self.finish().await? {
                AttemptResult::Done | AttemptResult::Cancelled => return Ok(()),
                AttemptResult::Failed(e) | AttemptResult::ChildStuck(e) => {
                    failures += 1;
                    let can_roll_back =
                        self.record.rollback_cause.is_none() && !self.record.past_no_return;
                    let is_retried = failures < self.runner.options().retry.max_attempts
                        && (e.is_transient() || !can_roll_back);
                    match (is_retried, can_roll_back) {
                        (true, _) => self.back_off(failures, &e, can_roll_back).await?,
                        (false, true) => return self.fail_between_steps(e).await,
                        (false, false) => return self.mark_stuck(None, e).await,
                    }
                }
            }
        }
    }

    /// Starts the rollback after `check` or the final journal write has failed.
    async fn fail_between_steps(&mut self, e: Error) -> Result<(), RunStop> {
        let edit = |record: &mut OperationRecord| {
            record.status = ExecutionStatus::RollingBack;
            record.rollback_cause = Some(RollbackCause::Failed);
            record.error = Some(e.clone());
            record.sentence = format!("failed, rolling back: {e}");
        };
        self.write_or_stop(FINISH, TxWork::Nothing, edit).await
    }

    /// Makes one attempt to record the final status, together with the `finished` hook.
    async fn finish(&mut self) -> Result<AttemptResult, RunStop> {
        let error =
            self.record.error.clone().unwrap_or_else(|| Error::internal("failed without an error"));
        let (end, status, sentence) = match self.record.rollback_cause {
            None => (OperationOutcome::Succeeded, ExecutionStatus::Succeeded, "done".into()),
            Some(RollbackCause::Failed) => (
                OperationOutcome::Failed(&error),
                ExecutionStatus::Failed,
                format!("failed: {error}"),
            ),
            Some(RollbackCause::Cancelled) => (
                OperationOutcome::Cancelled,
                ExecutionStatus::Cancelled,
                cancelled_message(&self.record),
            ),
        };
        let now = self.runner.now();
        let edit = |record: &mut OperationRecord| {
            record.status = status;
            record.sentence.clone_from(&sentence);
            record.finished_at = Some(now);
            record.release();
        };
        let yields_to_cancel = self.record.rollback_cause.is_none() && !self.record.past_no_return;
        let outcome = self.write(FINISH, TxWork::Finished(end), yields_to_cancel, edit).await?;
        if matches!(outcome, AttemptResult::Done) {
            tracing::info!(operation = %self.record.id, kind = self.record.kind, status = status.as_str(), "operation ended");
        }
        Ok(outcome)
    }

    /// Cancels the active children and waits for them: no child may run during the rollback, or
    /// after its parent has released the lock. Returns an error that names a stuck child, which
    /// cannot end until a user decides.
    async fn cancel_children(&mut self) -> Result<Option<Error>, RunStop> {
        for child in self.runner.inner.journal.active_children(&self.record.id).await? {
            // A child that can no longer be cancelled is waited for too.
            let _ = self.runner.cancel(&child.id, "its parent").await;
            let mut views = self.runner.watch(&child.id);
            loop {
                let view = tokio::select! {
                    view = views.next() => view,
                    () = self.runner.inner.stopping.cancelled() => return Err(RunStop::Shutdown),
                };
                let Some(view) = view.filter(|v| v.status.is_active()) else { break };
                if view.status == ExecutionStatus::Stuck {
                    return Ok(Some(child_stuck_error(&view)));
                }
                self.progress.report(None, &crate::handle::child_message(&view));
                self.runner.publish(&self.record.id);
            }
        }
        self.children_ended = true;
        Ok(None)
    }

    /// Returns an edit that marks the step as done or undone.
    pub fn completion_edit(
        &self,
        index: usize,
        undo: bool,
    ) -> impl Fn(&mut OperationRecord) + Send + Sync + use<> {
        let now = self.runner.now();
        let step = self.steps()[index];
        move |record: &mut OperationRecord| {
            let recorded = &mut record.steps[index];
            recorded.status = if undo { StepStatus::Undone } else { StepStatus::Done };
            if !undo {
                recorded.finished_at = Some(now);
                recorded.error = None;
                recorded.started_at = recorded.started_at.or(Some(now));
                record.past_no_return |= step.point_of_no_return;
            }
        }
    }
}

pub(crate) fn stuck_message(id: &OperationId, step_ref: StepRef, e: &Error) -> String {
    let doing = if step_ref.undo { "undoing " } else { "" };
    let location = match step_ref.step {
        FaultPoint::FINISH | FaultPoint::ADOPT => String::new(),
        step => format!(" at {doing}{step}"),
    };
    format!("stuck{location}: {e}; {}", stuck_hint(id))
}

/// The hint that names the commands to retry or abandon a stuck operation.
pub fn stuck_hint(id: &OperationId) -> Message {
    let retry = ActionKind::RetryOperation.target(id);
    let abandon = ActionKind::AbandonOperation.target(id);
    Message::new(format!("to try again, run {retry}; to give up, run {abandon}"), [retry, abandon])
}

fn cancelled_message(record: &OperationRecord) -> String {
    format!("cancelled by {}", record.cancelled_by.as_deref().unwrap_or("a user"))
}

/// Updates the record's percentage and extends its lease. Called before a run saves the record.
pub(crate) fn update_percent_and_lease(record: &mut OperationRecord, lease_until: Time) {
    record.percent = match record.status {
        ExecutionStatus::Succeeded => 100,
        _ => record.percent_done().min(99),
    };
    if record.owner.is_some() {
        record.lease_until = lease_until;
    }
}
