//! A user's decisions about an operation: cancel it while it can be undone, and retry, skip or
//! abandon it once it is stuck.

use crate::{
    dispatch::require_compatible,
    handle::{StepHandle, child_failed_error},
    journal,
    lock::{LockMode, locked_error},
    next_action::{next_step, next_undo},
    operation::{OperationOutcome, Step, StepContext, UnfinishedOperation},
    progress::RunProgress,
    record::{OperationRecord, RollbackCause},
    registry::{AnyApp, DynRegistry},
    run::stuck_hint,
    runner::RunnerCore,
    step::run_with_timeout,
    step_effects::StepEffects,
    view::{ExecutionStatus, OperationView, StepStatus},
};
use futures::{FutureExt, future::BoxFuture};
use mainstay_model::{ActionKind, Error, ErrorCode, Message, OperationId, Result};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The error code of an abandoned operation.
const ABANDONED: ErrorCode = ErrorCode::Abandoned;

/// The actions that are allowed on an operation now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AllowedActions {
    /// Whether a cancel would be accepted, and roll the operation back.
    pub may_cancel: bool,
    /// Whether the operation is stuck and can be retried now.
    pub may_retry: bool,
    /// Whether the operation and all its active descendants are stuck, so that it can be given up.
    pub may_abandon: bool,
    /// Whether the operation, if stuck, would be abandoned automatically for another one that needs
    /// its lock.
    pub is_preemptible: bool,
    /// Whether the operation or an active descendant has left node roles or data that differ from
    /// what is stored.
    pub is_diverged: bool,
}

impl RunnerCore {
    /// Whether the operation can be cancelled, retried or abandoned now.
    pub fn allowed_actions<'a>(
        &'a self,
        id: &'a OperationId,
    ) -> BoxFuture<'a, Result<AllowedActions>> {
        Box::pin(async move {
            let mut connection =
                self.inner.journal.pool().acquire().await.map_err(journal::store_error)?;
            let record = load_record(&mut connection, id).await?;
            self.allowed_actions_in(&mut connection, &record).await
        })
    }

    pub(crate) async fn allowed_actions_in(
        &self,
        tx: &mut crate::Tx,
        record: &OperationRecord,
    ) -> Result<AllowedActions> {
        let mut family = with_descendants(tx, record.clone()).await?;
        family.iter_mut().for_each(|member| self.skip_added_steps(member));
        // The first member is `record` itself, with the added steps.
        let record = family.first().unwrap_or(record);
        let entry = |record: &OperationRecord| require_compatible(self.registry(), record).ok();
        let is_diverged = family.iter().any(|member| {
            entry(member).is_some_and(|entry| StepEffects::new(member, entry.steps()).is_diverged)
        });
        Ok(AllowedActions {
            may_cancel: require_cancellable(self.registry(), record).is_ok(),
            may_retry: record.status == ExecutionStatus::Stuck
                && entry(record).is_some()
                && require_lock(self.registry(), tx, record).await.is_ok(),
            may_abandon: family.iter().all(|member| member.status == ExecutionStatus::Stuck),
            is_preemptible: !is_diverged
                && entry(record).is_some_and(|entry| entry.is_preemptible()),
            is_diverged,
        })
    }

    /// Requests a rollback, without waiting for it. Repeating the request changes nothing.
    pub fn cancel<'a>(
        &'a self,
        id: &'a OperationId,
        requested_by: &'a str,
    ) -> BoxFuture<'a, Result<OperationView>> {
        Box::pin(async move {
            let runner = self.clone();
            let owned_id = id.clone();
            let by = requested_by.to_string();
            self.write(move |tx| {
                let runner = runner.clone();
                let id = owned_id.clone();
                let by = by.clone();
                async move {
                    let record = load_record(tx, &id).await?;
                    require_cancellable(runner.registry(), &record)?;
                    journal::set_cancelled(tx, &id, &by).await.map_err(journal::store_error)
                }
                .boxed()
            })
            .await?;
            if let Some(run) = self.inner.local.lock().get(id) {
                run.cancel.cancel();
            }
            tracing::info!(operation = %id, requested_by, "operation is to be cancelled");
            self.notify_changed(id).await
        })
    }

    /// Runs the stuck step or undo again, and retries the stuck children too.
    pub fn retry<'a>(
        &'a self,
        id: &'a OperationId,
        requested_by: &'a str,
    ) -> BoxFuture<'a, Result<OperationView>> {
        Box::pin(async move {
            let by = requested_by.to_string();
            self.resolve_stuck(id, move |runner, tx, record| {
                let by = by.clone();
                async move { runner.retry_in(tx, record, &by).await }.boxed()
            })
            .await
        })
    }

    /// Makes the operation and its stuck descendants runnable again. `by` is the requester.
    fn retry_in<'a>(
        &'a self,
        tx: &'a mut crate::Tx,
        mut record: OperationRecord,
        by: &'a str,
    ) -> BoxFuture<'a, Result<()>> {
        async move {
            for child in stuck_children(tx, &record.id).await? {
                inherit_rollback(self.registry(), &mut record, &child);
                self.retry_in(tx, child, by).await?;
            }
            self.skip_added_steps(&mut record);
            require_compatible(self.registry(), &record)?;
            resume(&mut record, format!("retried by {by}"));
            self.save_record(tx, record.generation, &record).await
        }
        .boxed()
    }

    /// Continues as if the stuck step or undo had succeeded: the user has done it by hand.
    pub fn skip<'a>(
        &'a self,
        id: &'a OperationId,
        requested_by: &'a str,
    ) -> BoxFuture<'a, Result<OperationView>> {
        Box::pin(async move {
            let by = requested_by.to_string();
            self.resolve_stuck(id, move |runner, tx, record| {
                let by = by.clone();
                async move { runner.skip_in(tx, record, &by).await }.boxed()
            })
            .await
        })
    }

    /// Abandons the stuck children, marks the next step or undo as skipped, and makes the operation
    /// runnable again.
    async fn skip_in(
        &self,
        tx: &mut crate::Tx,
        mut record: OperationRecord,
        by: &str,
    ) -> Result<()> {
        self.abandon_children(tx, &record.id, by).await?;
        self.skip_added_steps(&mut record);
        let entry = require_compatible(self.registry(), &record)?;
        let index = if record.rollback_cause.is_some() {
            next_undo(&record, entry.steps())
        } else {
            next_step(&record)
        };
        let nothing_to_skip = || {
            Error::conflict(
                ErrorCode::NothingToSkip,
                format!(
                    "{} has no steps left to skip; retry or abandon it",
                    self.registry().name_with_id(&record)
                ),
            )
        };
        let index = index.ok_or_else(nothing_to_skip)?;
        let step = &mut record.steps[index];
        step.status = StepStatus::Skipped;
        step.finished_at = Some(self.now());
        let sentence = format!("{} skipped by {by}", step.name);
        resume(&mut record, sentence);
        self.save_record(tx, record.generation, &record).await
    }

    /// Gives up a stuck operation and its stuck children. It ends as failed and releases its lock,
    /// and no step is undone.
    pub fn abandon<'a>(
        &'a self,
        id: &'a OperationId,
        requested_by: &'a str,
    ) -> BoxFuture<'a, Result<OperationView>> {
        Box::pin(async move {
            let by = requested_by.to_string();
            let view = self
                .resolve_stuck(id, move |runner, tx, record| {
                    let by = by.clone();
                    async move { runner.abandon_in(tx, &record.id, &by).await }.boxed()
                })
                .await?;
            tracing::warn!(operation = %id, requested_by, "operation was abandoned");
            Ok(view)
        })
    }

    /// Does what a user chose for a stuck operation. Its parent continues too.
    async fn resolve_stuck(
        &self,
        id: &OperationId,
        decision: impl for<'a> Fn(
            &'a RunnerCore,
            &'a mut crate::Tx,
            OperationRecord,
        ) -> BoxFuture<'a, Result<()>>
        + Send
        + Sync
        + Clone
        + 'static,
    ) -> Result<OperationView> {
        let runner = self.clone();
        let owned_id = id.clone();
        self.write(move |tx| {
            let runner = runner.clone();
            let id = owned_id.clone();
            let decision = decision.clone();
            async move {
                let record = load_record(tx, &id).await?;
                let record = require_stuck(runner.registry(), record)?;
                let parent = record.parent.clone();
                decision(&runner, tx, record).await?;
                let updated = load_record(tx, &id).await?;
                if updated.status.is_active() {
                    require_lock(runner.registry(), tx, &updated).await?;
                }
                match parent {
                    Some(parent) => runner.resume_ancestors(tx, &parent, &updated).await,
                    None => Ok(()),
                }
            }
            .boxed()
        })
        .await?;
        let view = self.notify_changed(id).await?;
        tracing::info!(operation = %id, "{}", view.sentence);
        Ok(view)
    }

    /// Updates a parent that was stuck because of `child`, after a decision about the child. The
    /// parent waits for the child again. If the child was abandoned, the parent rolls back, or
    /// stays stuck if it is past its point of no return.
    fn resume_ancestors<'a>(
        &'a self,
        tx: &'a mut crate::Tx,
        parent: &'a OperationId,
        child: &'a OperationRecord,
    ) -> BoxFuture<'a, Result<()>> {
        async move {
            let mut record = load_record(tx, parent).await?;
            if record.stuck_child().is_none() {
                return Ok(());
            }
            resume_parent(self.registry(), &mut record, child);
            self.save_record(tx, record.generation, &record).await?;
            match record.parent.clone().filter(|_| record.status != ExecutionStatus::Stuck) {
                Some(ancestor) => self.resume_ancestors(tx, &ancestor, &record).await,
                None => Ok(()),
            }
        }
        .boxed()
    }

    /// Abandons all active children. An error if one of them is not stuck.
    async fn abandon_children(&self, tx: &mut crate::Tx, id: &OperationId, by: &str) -> Result<()> {
        for child in journal::children(tx, id).await.map_err(journal::store_error)? {
            if child.status != ExecutionStatus::Stuck {
                let why = format!(
                    "its sub-operation {} is still running; wait for it, or cancel it",
                    self.registry().name_with_id(&child)
                );
                return Err(
                    Error::conflict(ErrorCode::ChildActive, why).with_operation(child.id.as_str())
                );
            }
            self.abandon_in(tx, &child.id, by).await?;
        }
        Ok(())
    }

    /// Abandons a stuck operation and its children in this transaction: runs its `finished` hook,
    /// tells the listener if clients were disrupted, and saves it as failed under a new generation.
    pub(crate) fn abandon_in<'a>(
        &'a self,
        tx: &'a mut crate::Tx,
        id: &'a OperationId,
        by: &'a str,
    ) -> BoxFuture<'a, Result<()>> {
        async move {
            self.abandon_children(tx, id, by).await?;
            let mut record = require_stuck(self.registry(), load_record(tx, id).await?)?;
            let generation = record.generation;
            record.generation =
                journal::next_generation(tx, self.now()).await.map_err(journal::store_error)?;
            self.skip_added_steps(&mut record);
            // An operation that cannot be read has nothing to record, but must release its lock.
            if let Ok(entry) = require_compatible(self.registry(), &record) {
                let cx = self.hook_context(&record, entry.steps())?;
                run_with_timeout(
                    self.options().stall_timeout,
                    "finished",
                    entry.finished(OperationOutcome::Abandoned, &cx, tx, &mut record.state),
                )
                .await?;
                if cx.effects.has_disrupted {
                    let is_top_level = record.parent.is_none();
                    let is_diverged = cx.effects.is_diverged;
                    self.report_unfinished(
                        tx,
                        &UnfinishedOperation {
                            kind: &record.kind,
                            lock_key: record.cluster_key.as_deref(),
                            is_top_level,
                            is_diverged,
                        },
                    )
                    .await?;
                }
            }
            let why = record.stuck_error.take().map_or_else(String::new, |e| format!(": {e}"));
            record.error = Some(Error::failed(
                ABANDONED,
                format!("abandoned by {by} while it was stuck{why}"),
            ));
            record.status = ExecutionStatus::Failed;
            record.sentence = format!("abandoned by {by}");
            record.finished_at = Some(self.now());
            self.save_record(tx, generation, &record).await
        }
        .boxed()
    }

    async fn report_unfinished(
        &self,
        tx: &mut crate::Tx,
        unfinished: &UnfinishedOperation<'_>,
    ) -> Result<()> {
        match self.inner.registry.listener() {
            Some(listener) => listener.on_unfinished(unfinished, &*self.require_app()?, tx).await,
            None => Ok(()),
        }
    }

    /// Saves the record. An error if the stored generation is no longer `generation`.
    pub(crate) async fn save_record(
        &self,
        tx: &mut crate::Tx,
        generation: i64,
        record: &OperationRecord,
    ) -> Result<()> {
        let saved = journal::save(tx, generation, record).await.map_err(|e| self.write_error(e))?;
        saved.map(|_| ()).ok_or_else(|| {
            Error::unavailable(
                journal::BUSY,
                "the operation was changed by another request; try again",
            )
        })
    }

    fn require_app(&self) -> Result<Arc<AnyApp>> {
        self.app().ok_or_else(|| {
            Error::unavailable(ErrorCode::Stopping, "Mainstay is starting or stopping; try again")
        })
    }

    /// A context for hooks that run outside a step. It reports no progress and cannot start
    /// children.
    pub(crate) fn hook_context(
        &self,
        record: &OperationRecord,
        plan: &[Step],
    ) -> Result<StepContext<AnyApp>> {
        Ok(StepContext {
            app: self.require_app()?,
            effects: StepEffects::new(record, plan),
            operation: record.id.clone(),
            generation: record.generation,
            requested_by: record.requested_by.clone(),
            handle: Arc::new(StepHandle {
                runner: self.clone(),
                operation: record.id.clone(),
                progress: Arc::new(RunProgress::default()),
                cancel: CancellationToken::new(),
                may_have_children: false,
            }),
        })
    }

    /// Notifies watchers, wakes the runner, and returns the current view.
    pub(crate) async fn notify_changed(&self, id: &OperationId) -> Result<OperationView> {
        self.publish(id);
        self.wake();
        self.get(id).await
    }
}

pub(crate) async fn load_record(tx: &mut crate::Tx, id: &OperationId) -> Result<OperationRecord> {
    let record = journal::load(tx, id).await.map_err(journal::store_error)?;
    record.ok_or_else(|| Error::not_found("operation", id.as_str()))
}

/// The operation and all its descendants that have not ended.
pub(crate) async fn with_descendants(
    tx: &mut crate::Tx,
    record: OperationRecord,
) -> Result<Vec<OperationRecord>> {
    let mut family = vec![record];
    let mut next = 0;
    while let Some(parent) = family.get(next) {
        let children = journal::children(tx, &parent.id).await.map_err(journal::store_error)?;
        family.extend(children);
        next += 1;
    }
    Ok(family)
}

async fn stuck_children(tx: &mut crate::Tx, id: &OperationId) -> Result<Vec<OperationRecord>> {
    let all = journal::children(tx, id).await.map_err(journal::store_error)?;
    Ok(all.into_iter().filter(|c| c.status == ExecutionStatus::Stuck).collect())
}

/// An error if another operation blocks this one's exclusive lock. Operations with a shared lock
/// may have started while it was stuck, and must end first.
async fn require_lock(
    registry: &DynRegistry,
    tx: &mut crate::Tx,
    record: &OperationRecord,
) -> Result<()> {
    let mut top = record.clone();
    while let Some(ancestor) = &top.parent {
        top = load_record(tx, ancestor).await?;
    }
    // Children hold no lock, so that of the top-level operation counts.
    if top.lock != LockMode::Exclusive {
        return Ok(());
    }
    let Some(key) = top.cluster_key.as_deref() else { return Ok(()) };
    let other = journal::blocker(tx, key, LockMode::Exclusive, Some(&top.id))
        .await
        .map_err(journal::store_error)?;
    other.map_or(Ok(()), |other| Err(locked_error(registry, &other)))
}

/// Updates a parent that is stuck, or about to be, because of a child that is no longer stuck.
pub(crate) fn resume_parent(
    registry: &DynRegistry,
    parent: &mut OperationRecord,
    child: &OperationRecord,
) {
    if parent.rollback_cause.is_none() && child.error.as_ref().is_some_and(|e| e.code == ABANDONED)
    {
        let why = Error::failed(
            ErrorCode::ChildAbandoned,
            format!("{} was abandoned", registry.name_with_id(child)),
        );
        if parent.past_no_return {
            parent.sentence = format!("stuck: {why}; {}", stuck_hint(&parent.id));
            parent.stuck_error = Some(why);
            return;
        }
        parent.rollback_cause = Some(RollbackCause::Failed);
        parent.error = Some(why);
    }
    inherit_rollback(registry, parent, child);
    resume(parent, format!("continuing: {} is no longer stuck", registry.name_with_id(child)));
}

/// Makes the parent roll back if its child does, whether or not the child has ended before the
/// parent reads it. A parent past its point of no return tries again instead.
fn inherit_rollback(registry: &DynRegistry, parent: &mut OperationRecord, child: &OperationRecord) {
    let goes_forward =
        parent.rollback_cause.is_none() && parent.cancelled_by.is_none() && !parent.past_no_return;
    if child.rollback_cause.is_some() && goes_forward {
        parent.rollback_cause = Some(RollbackCause::Failed);
        let name = registry.name(&child.kind);
        parent.error = Some(child_failed_error(&name, &child.id, child.error.clone()));
    }
}

/// Makes a stuck operation runnable again, in the direction that it had: forward or rolling back.
fn resume(record: &mut OperationRecord, sentence: String) {
    record.status = if record.rollback_cause.is_some() {
        ExecutionStatus::RollingBack
    } else {
        ExecutionStatus::Running
    };
    record.stuck_error = None;
    record.sentence = sentence;
    record.release();
}

fn require_stuck(registry: &DynRegistry, record: OperationRecord) -> Result<OperationRecord> {
    if record.status == ExecutionStatus::Stuck {
        return Ok(record);
    }
    let why = format!(
        "{} is {}, and only a stuck operation can be retried, skipped or abandoned",
        registry.name_with_id(&record),
        record.status.as_str()
    );
    Err(Error::conflict(ErrorCode::NotStuck, why))
}

/// An error with the reason unless the operation can be cancelled now.
pub(crate) fn require_cancellable(registry: &DynRegistry, record: &OperationRecord) -> Result<()> {
    let name = registry.name_with_id(record);
    let refuse = |code, why: String| Err(Error::conflict(code, why));
    let refuse_with = |code, why: String, hint| Err(Error::conflict(code, why).with_hint(hint));
    let force = ActionKind::InterruptOperation.target(&record.id);
    let interrupt = Message::new(format!("to interrupt it where it is, run {force}"), [force]);
    match record.status {
        s if s.is_final() => refuse(
            ErrorCode::AlreadyFinished,
            format!("{name} has already finished: it {}", past_tense(s)),
        ),
        ExecutionStatus::Stuck => {
            refuse_with(ErrorCode::Stuck, format!("{name} is stuck"), stuck_hint(&record.id))
        }
        _ if record.rollback_cause == Some(RollbackCause::Failed) => refuse_with(
            ErrorCode::AlreadyUnwinding,
            format!("{name} failed and is already being rolled back"),
            interrupt,
        ),
        _ if record.past_no_return => refuse_with(
            ErrorCode::PastNoReturn,
            format!("{name} can no longer be cancelled or rolled back"),
            interrupt,
        ),
        _ => Ok(()),
    }
}

fn past_tense(status: ExecutionStatus) -> &'static str {
    match status {
        ExecutionStatus::Succeeded => "succeeded",
        ExecutionStatus::Cancelled => "was cancelled",
        _ => "failed",
    }
}
