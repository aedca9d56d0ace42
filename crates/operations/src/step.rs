//! Runs one step or its undo, with retries, and records the result in the journal.

use crate::{
    faults::{FaultAction, FaultTiming},
    handle::StepHandle,
    journal::{self, DbErrorClass, classify_error},
    operation::{EndedOperation, OperationOutcome, Step, StepContext, StepKind, Tx},
    record::OperationRecord,
    registry::AnyApp,
    run::{AttemptResult, OperationRun, StepRef, TxWork, update_percent_and_lease},
    runner::{CommitError, MAX_WRITE_ATTEMPTS, RunStop, conflict_backoff},
    step_effects::StepEffects,
    user_actions::resume_parent,
    view::ExecutionStatus,
};
use futures::FutureExt;
use mainstay_model::{Error, ErrorCode, Result};
use serde_json::Value;
use sqlx::Transaction;
use std::{
    any::Any,
    future::Future,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio_util::sync::CancellationToken;

/// Why an effect was dropped before its end.
enum Dropped {
    Stalled,
    Cancelled,
    /// Another runner has taken over the operation.
    Lost,
}

impl OperationRun {
    /// Runs a step or its undo, with retries up to the limit. While a rollback is still possible,
    /// only transient errors are retried, and not after a cancel or the failure of a child
    /// operation; otherwise all are. A stalled step, a hung engine and a stuck child are never
    /// retried.
    pub async fn run_with_retries(
        &mut self,
        index: usize,
        undo: bool,
    ) -> Result<AttemptResult, RunStop> {
        let step = self.steps()[index];
        let can_roll_back = self.can_roll_back(&step);
        let mut failures = 0;
        loop {
            match self.attempt(index, StepRef { step: step.name, undo }).await? {
                AttemptResult::Failed(e) if self.progress.child_stuck() => {
                    return Ok(AttemptResult::ChildStuck(e));
                }
                AttemptResult::Failed(e)
                    if self.progress.is_stalled() || e.code == ErrorCode::EngineHangs =>
                {
                    return Ok(AttemptResult::Failed(e));
                }
                AttemptResult::Failed(e) => {
                    failures += 1;
                    let is_retryable = !can_roll_back
                        || e.is_transient()
                            && !self.progress.child_failed()
                            && !self.cancel.is_cancelled();
                    if failures >= self.runner.options().retry.max_attempts || !is_retryable {
                        return Ok(AttemptResult::Failed(e));
                    }
                    self.back_off(failures, &e, can_roll_back).await?;
                    if can_roll_back && self.cancel.is_cancelled() {
                        return Ok(AttemptResult::Failed(e));
                    }
                    self.progress.reset_attempt();
                }
                other => return Ok(other),
            }
        }
    }

    /// Runs a step or its undo once, and records its completion. A `db` step runs inside the
    /// journal write, and an effect before it.
    async fn attempt(&mut self, index: usize, step_ref: StepRef) -> Result<AttemptResult, RunStop> {
        if let FaultAction::Fail(e) = self.inject_fault(step_ref, FaultTiming::BeforeStep).await {
            return Ok(AttemptResult::Failed(e));
        }
        if self.steps()[index].kind == StepKind::Db {
            let work = TxWork::Step { name: step_ref.step, undo: step_ref.undo };
            return self
                .write(step_ref, work, !step_ref.undo, self.completion_edit(index, step_ref.undo))
                .await;
        }
        let (result, state) = self.run_effect(index, step_ref).await?;
        if let Err(e) = result {
            // The next attempt, or the undo, sees what the failed effect has put into the state.
            self.record.state = state;
            return Ok(AttemptResult::Failed(e));
        }
        match self.inject_fault(step_ref, FaultTiming::AfterEffectBeforeRecord).await {
            FaultAction::Fail(e) => return Ok(AttemptResult::Failed(e)),
            FaultAction::LoseReply => {
                return Ok(AttemptResult::Failed(Error::unavailable(
                    ErrorCode::ReplyLost,
                    "the reply was lost",
                )));
            }
            FaultAction::Proceed | FaultAction::Crash => {}
        }
        let complete_step = self.completion_edit(index, step_ref.undo);
        let edit = |record: &mut OperationRecord| {
            record.state.clone_from(&state);
            complete_step(record);
        };
        self.write(step_ref, TxWork::Nothing, false, edit).await
    }

    /// Waits before the next attempt, and reports the error as progress. With `may_cancel`, a
    /// cancel of the operation ends the wait early.
    pub async fn back_off(
        &self,
        failures: u32,
        e: &Error,
        may_cancel: bool,
    ) -> Result<(), RunStop> {
        let retry = self.runner.options().retry;
        tracing::warn!(operation = %self.record.id, kind = self.record.kind, step = self.progress.snapshot().step, failures, error = %e, inside = e.internal_detail, "trying again");
        self.progress.report(
            None,
            &format!("attempt {} of {} follows: {e}", failures + 1, retry.max_attempts),
        );
        self.runner.publish(&self.record.id);
        tokio::select! {
            () = tokio::time::sleep(retry.delay(failures)) => Ok(()),
            () = self.cancel.cancelled(), if may_cancel => Ok(()),
            () = self.runner.inner.stopping.cancelled() => Err(RunStop::Shutdown),
        }
    }

    /// Runs the effect under the watchdog. If the effect panics or is dropped, the state from
    /// before the attempt is returned.
    async fn run_effect(
        &mut self,
        index: usize,
        step_ref: StepRef,
    ) -> Result<(Result<()>, Value), RunStop> {
        let step = self.steps()[index];
        let may_cancel = self.can_roll_back(&step);
        let before = self.record.state.clone();
        let cx = self.step_context(may_cancel, true);
        let entry = self.entry.clone();
        let mut state = before.clone();
        let ended = tokio::select! {
            biased;
            result = catch_panic(step_ref.step, entry.effect(step_ref.step, step_ref.undo, &cx, &mut state)) => Ok(result),
            dropped = self.watchdog(may_cancel) => Err(dropped),
        };
        let error = match ended {
            Ok(Caught::Returned(result)) => return Ok((result, state)),
            Ok(Caught::Panicked(e)) => return Ok((Err(e), before)),
            Err(Dropped::Lost) => return Err(RunStop::Lost),
            Err(Dropped::Stalled) => self.mark_stalled(&step),
            Err(Dropped::Cancelled) => Error::conflict(
                ErrorCode::Cancelled,
                "the step was interrupted because the operation was cancelled",
            ),
        };
        // The dropped effect may still be running. A new generation fences it.
        self.write_or_stop(step_ref, TxWork::NewGeneration, |_| {}).await?;
        Ok((Err(error), before))
    }

    fn mark_stalled(&self, step: &Step) -> Error {
        let timeout = self.runner.options().stall_timeout;
        self.progress.set_stalled();
        Error::timed_out(format!(
            "{} made no progress for {timeout:?} and was interrupted",
            step.name
        ))
    }

    /// Saves the progress of a running effect to the journal. Returns when the effect must be
    /// dropped.
    async fn watchdog(&self, may_cancel: bool) -> Dropped {
        let options = self.runner.options();
        let tick = Duration::from_millis(500)
            .min(options.stall_timeout / 4)
            .min(options.cancel_grace / 2)
            .max(Duration::from_millis(5));
        let mut cancelled_at: Option<Instant> = None;
        loop {
            tokio::time::sleep(tick).await;
            if self.progress.idle_time() >= options.stall_timeout {
                return Dropped::Stalled;
            }
            if may_cancel
                && self.cancel.is_cancelled()
                && cancelled_at.get_or_insert_with(Instant::now).elapsed() >= options.cancel_grace
            {
                return Dropped::Cancelled;
            }
            if let Some(progress) = self.progress.take_unsaved() {
                let saving = self.runner.inner.journal.save_progress(
                    &self.record.id,
                    self.record.generation,
                    progress.percent,
                    &progress.sentence,
                );
                match saving.await {
                    Ok(true) => {}
                    Ok(false) => return Dropped::Lost,
                    Err(e) => {
                        tracing::warn!(operation = %self.record.id, error = %e, inside = e.internal_detail, "progress was not noted")
                    }
                }
            }
        }
    }

    /// Builds the context for the operation's code. Without `may_cancel`, it never sees a cancel.
    fn step_context(&self, may_cancel: bool, may_have_children: bool) -> StepContext<AnyApp> {
        let cancel = if may_cancel { self.cancel.clone() } else { CancellationToken::new() };
        StepContext {
            app: self.app.clone(),
            operation: self.record.id.clone(),
            generation: self.record.generation,
            requested_by: self.record.requested_by.clone(),
            handle: Arc::new(StepHandle {
                runner: self.runner.clone(),
                operation: self.record.id.clone(),
                progress: self.progress.clone(),
                cancel,
                may_have_children,
            }),
            effects: StepEffects::new(&self.record, self.steps()),
        }
    }

    /// Like `write`, but a cancel does not prevent the write, and any failure stops the run.
    pub async fn write_or_stop(
        &mut self,
        step_ref: StepRef,
        work: TxWork<'_>,
        edit: impl Fn(&mut OperationRecord) + Send + Sync,
    ) -> Result<(), RunStop> {
        match self.write(step_ref, work, false, edit).await? {
            AttemptResult::Failed(e) | AttemptResult::ChildStuck(e) => Err(RunStop::Journal(e)),
            AttemptResult::Done | AttemptResult::Cancelled => Ok(()),
        }
    }

    /// Runs `work` and saves the edited record in one transaction. If `yields_to_cancel` is set and
    /// the operation was cancelled before its point of no return, writes nothing and returns
    /// `Cancelled`.
    pub async fn write(
        &mut self,
        step_ref: StepRef,
        work: TxWork<'_>,
        yields_to_cancel: bool,
        edit: impl Fn(&mut OperationRecord) + Send + Sync,
    ) -> Result<AttemptResult, RunStop> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut tx = self.begin().await?;
            let mut next = self.record.clone();
            next.sentence = self.progress.snapshot().sentence;
            match self.run_tx_work(work, &mut tx, &mut next).await {
                Ok(()) => {}
                // The transaction is rolled back when it is dropped.
                Err(e) if e.code == journal::BUSY => {
                    drop(tx);
                    conflict_backoff().await;
                    continue;
                }
                Err(e) => return Ok(AttemptResult::Failed(e)),
            }
            edit(&mut next);
            self.reveal_steps(&mut next);
            let saved = match self.save(&mut tx, &mut next).await {
                Ok(Some(saved)) => saved,
                Ok(None) => return Err(RunStop::Lost),
                Err(e) if classify_error(&e) == DbErrorClass::Conflict => {
                    drop(tx);
                    conflict_backoff().await;
                    continue;
                }
                Err(e) => return Err(RunStop::from_sql_error(e)),
            };
            next.cancelled_by = saved.cancelled_by;
            if yields_to_cancel && next.cancelled_by.is_some() && !self.record.past_no_return {
                self.record.cancelled_by = next.cancelled_by;
                return Ok(AttemptResult::Cancelled);
            }
            match self
                .runner
                .commit(tx, self.fault_point(step_ref, FaultTiming::BeforeCommit))
                .await
            {
                Ok(()) => {
                    self.record = next;
                    self.runner.publish(&self.record.id);
                    return Ok(AttemptResult::Done);
                }
                Err(CommitError::Conflict) => conflict_backoff().await,
                Err(CommitError::Refused(e)) => return Ok(AttemptResult::Failed(e)),
                Err(CommitError::Stop(stop)) => return Err(stop),
            }
        }
        Err(RunStop::Journal(Error::unavailable(journal::BUSY, "Mainstay's database is busy")))
    }

    /// Saves the record. If a user has decided about its stuck child in the meantime, the operation
    /// continues instead of getting stuck.
    async fn save(
        &self,
        tx: &mut Tx,
        next: &mut OperationRecord,
    ) -> sqlx::Result<Option<journal::SavedRecord>> {
        if let Some(child) = next.stuck_child()
            && let Some(child) =
                journal::load(tx, &child).await?.filter(|c| c.status != ExecutionStatus::Stuck)
        {
            resume_parent(self.runner.registry(), next, &child);
        }
        update_percent_and_lease(next, self.runner.lease_until());
        journal::save(tx, self.record.generation, next).await
    }

    /// Begins a write, and waits while the database is unavailable. The result of a finished effect
    /// stays in memory meanwhile, so the effect need not be repeated.
    async fn begin(&self) -> Result<Transaction<'static, sqlx::Any>, RunStop> {
        for failures in 1.. {
            let e = match self.runner.inner.journal.begin().await {
                Err(e) if e.is_transient() => e,
                result => return Ok(result?),
            };
            tracing::warn!(operation = %self.record.id, failures, error = %e, inside = e.internal_detail, "waiting for Mainstay's database");
            tokio::select! {
                () = tokio::time::sleep(self.runner.options().retry.delay(failures)) => {}
                () = self.runner.inner.stopping.cancelled() => break,
            }
        }
        Err(RunStop::Shutdown)
    }

    /// Runs `work` in the transaction of a journal write. It may change `next`, the record to save.
    async fn run_tx_work(
        &self,
        work: TxWork<'_>,
        tx: &mut Tx,
        next: &mut OperationRecord,
    ) -> Result<()> {
        let timeout = self.runner.options().stall_timeout;
        let cx = self.step_context(false, false);
        match work {
            TxWork::Nothing => Ok(()),
            TxWork::NewGeneration => {
                next.generation = journal::next_generation(tx, self.runner.now())
                    .await
                    .map_err(journal::store_error)?;
                Ok(())
            }
            TxWork::Step { name, undo } => {
                run_with_timeout(timeout, name, self.entry.db(name, undo, &cx, tx, &mut next.state))
                    .await
            }
            TxWork::Finished(end) => {
                run_with_timeout(
                    timeout,
                    "finished",
                    self.entry.finished(end, &cx, tx, &mut next.state),
                )
                .await?;
                if let Some(listener) = self.runner.inner.registry.listener() {
                    run_with_timeout(
                        timeout,
                        "finished",
                        listener.on_ended(&ended_operation(next, end), &self.app, tx),
                    )
                    .await?;
                    // A step that a user has skipped may have been the one that lets clients in
                    // again. Unlike a step that was never needed, it has a `finished_at`.
                    let has_skipped = next.steps.iter().any(|step| {
                        step.status == crate::view::StepStatus::Skipped
                            && step.finished_at.is_some()
                    });
                    if has_skipped
                        && cx.effects.has_disrupted
                        && !matches!(end, OperationOutcome::Stuck(_))
                    {
                        let kind = &next.kind;
                        let lock_key = next.cluster_key.as_deref();
                        let unfinished = crate::operation::UnfinishedOperation {
                            kind,
                            lock_key,
                            is_top_level: next.parent.is_none(),
                            is_diverged: false,
                        };
                        run_with_timeout(
                            timeout,
                            "finished",
                            listener.on_unfinished(&unfinished, &self.app, tx),
                        )
                        .await?;
                    }
                }
                if end == OperationOutcome::Succeeded {
                    next.output = self.entry.output(&next.state)?;
                }
                Ok(())
            }
        }
    }
}

pub(crate) fn ended_operation<'a>(
    record: &'a OperationRecord,
    outcome: OperationOutcome<'a>,
) -> EndedOperation<'a> {
    EndedOperation {
        id: &record.id,
        kind: &record.kind,
        project: record.project.as_deref(),
        cluster: record.cluster.as_deref(),
        lock_key: record.cluster_key.as_deref(),
        parent: record.parent.as_ref(),
        requested_by: &record.requested_by,
        state: &record.state,
        outcome,
    }
}

enum Caught {
    Returned(Result<()>),
    Panicked(Error),
}

/// Turns a panic into an error of the step, so that the runner survives it.
async fn catch_panic(step: &str, work: impl Future<Output = Result<()>>) -> Caught {
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(result) => Caught::Returned(result),
        Err(panic) => {
            Caught::Panicked(Error::internal(format!("{step} panicked: {}", panic_text(&*panic))))
        }
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}

/// Runs `work` with `timeout` as its timeout, and turns a panic into an error.
pub(crate) async fn run_with_timeout(
    timeout: Duration,
    step: &str,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    match tokio::time::timeout(timeout, catch_panic(step, work)).await {
        Ok(Caught::Returned(result)) => result,
        Ok(Caught::Panicked(e)) => Err(e),
        Err(_) => Err(Error::timed_out(format!(
            "{step} did not finish within {timeout:?} and was interrupted"
        ))),
    }
}
