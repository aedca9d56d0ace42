//! A user's decisions about an operation: cancel it while it can be undone, and retry, skip or
//! abandon it once it is stuck.

use crate::{
    extent::Extent,
    handle::{StepHandle, child_failed},
    journal,
    lock::{Lock, held_by},
    next::{to_do, to_undo},
    operation::{Cx, End, Step, Unfinished},
    progress::Progress,
    record::{Ending, Record},
    recovery::fitting,
    run::ways_out,
    runner::Runner,
    step::within,
    view::{Status, StepStatus, View},
};
use futures::{FutureExt, future::BoxFuture};
use mainstay_model::{Error, ErrorCode, OperationId, Result, text::operation_title};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The error code of an abandoned operation.
const ABANDONED: ErrorCode = ErrorCode::Abandoned;

/// The actions that are allowed on an operation now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choices {
    pub may_cancel: bool,
    pub may_retry: bool,
    pub may_abandon: bool,
    /// Whether the operation, if stuck, would be abandoned automatically for another one that needs
    /// its lock.
    pub would_give_way: bool,
    /// Whether the operation or an active descendant has left node roles or data that differ from
    /// what is stored.
    pub is_diverged: bool,
}

impl<W: Send + Sync + 'static> Runner<W> {
    pub async fn choices(&self, id: &OperationId) -> Result<Choices> {
        let mut connection =
            self.inner.journal.pool().acquire().await.map_err(journal::store_error)?;
        let record = read(&mut connection, id).await?;
        self.choices_in(&mut connection, &record).await
    }

    pub(crate) async fn choices_in(&self, tx: &mut crate::Tx, record: &Record) -> Result<Choices> {
        let family = with_descendants(tx, record.clone()).await?;
        let entry = |record: &Record| fitting(record, self.entry(&record.kind)).ok();
        let is_diverged = family.iter().any(|part| {
            entry(part).is_some_and(|entry| Extent::new(part, entry.steps()).is_diverged)
        });
        Ok(Choices {
            may_cancel: cancellable(record).is_ok(),
            may_retry: record.status == Status::Stuck
                && entry(record).is_some()
                && has_its_lock(tx, record).await.is_ok(),
            may_abandon: family.iter().all(|part| part.status == Status::Stuck),
            would_give_way: !is_diverged && entry(record).is_some_and(|entry| entry.gives_way()),
            is_diverged,
        })
    }

    /// Requests a rollback, without waiting for it. Repeating the request changes nothing.
    pub async fn cancel(&self, id: &OperationId, requested_by: &str) -> Result<View> {
        let wanted = id.clone();
        let by = requested_by.to_string();
        self.write(move |tx| {
            let id = wanted.clone();
            let by = by.clone();
            async move {
                cancellable(&read(tx, &id).await?)?;
                journal::set_cancelled(tx, &id, &by).await.map_err(journal::store_error)
            }
            .boxed()
        })
        .await?;
        if let Some(run) = self.inner.local.lock().get(id) {
            run.cancel.cancel();
        }
        tracing::info!(operation = %id, requested_by, "operation is to be cancelled");
        self.changed(id).await
    }

    /// Runs the stuck step or undo again, and retries the stuck children too.
    pub async fn retry(&self, id: &OperationId, requested_by: &str) -> Result<View> {
        let by = requested_by.to_string();
        self.choose(id, move |me, tx, record| {
            let by = by.clone();
            async move { me.retry_in(tx, record, &by).await }.boxed()
        })
        .await
    }

    fn retry_in<'a>(
        &'a self,
        tx: &'a mut crate::Tx,
        mut record: Record,
        by: &'a str,
    ) -> BoxFuture<'a, Result<()>> {
        async move {
            for child in stuck_children(tx, &record.id).await? {
                turn_back_with(&mut record, &child);
                self.retry_in(tx, child, by).await?;
            }
            fitting(&record, self.entry(&record.kind))?;
            go_on(&mut record, format!("retried by {by}"));
            self.replace(tx, record.generation, &record).await
        }
        .boxed()
    }

    /// Continues as if the stuck step or undo had succeeded: the user has done it by hand.
    pub async fn skip(&self, id: &OperationId, requested_by: &str) -> Result<View> {
        let by = requested_by.to_string();
        self.choose(id, move |me, tx, record| {
            let by = by.clone();
            async move { me.skip_in(tx, record, &by).await }.boxed()
        })
        .await
    }

    async fn skip_in(&self, tx: &mut crate::Tx, mut r: Record, by: &str) -> Result<()> {
        self.abandon_children(tx, &r.id, by).await?;
        let entry = fitting(&r, self.entry(&r.kind))?;
        let at = if r.ending.is_some() { to_undo(&r, entry.steps()) } else { to_do(&r) };
        let nothing = || {
            Error::conflict(
                ErrorCode::NothingToSkip,
                format!("{} ({}) has no steps left to skip; retry or abandon it", r.kind, r.id),
            )
        };
        let at = at.ok_or_else(nothing)?;
        let step = &mut r.steps[at];
        (step.status, step.finished_at) = (StepStatus::Skipped, Some(self.now()));
        let sentence = format!("{} skipped by {by}", step.name);
        go_on(&mut r, sentence);
        self.replace(tx, r.generation, &r).await
    }

    /// Gives up a stuck operation and its stuck children. It ends as failed and releases its lock,
    /// and no step is undone.
    pub async fn abandon(&self, id: &OperationId, requested_by: &str) -> Result<View> {
        let by = requested_by.to_string();
        let view = self
            .choose(id, move |me, tx, record| {
                let by = by.clone();
                async move { me.abandon_in(tx, &record.id, &by).await }.boxed()
            })
            .await?;
        tracing::warn!(operation = %id, requested_by, "operation was abandoned");
        Ok(view)
    }

    /// Does what a user chose for a stuck operation. Its parent continues too.
    async fn choose(
        &self,
        id: &OperationId,
        choice: impl for<'a> Fn(&'a Runner<W>, &'a mut crate::Tx, Record) -> BoxFuture<'a, Result<()>>
        + Send
        + Sync
        + Clone
        + 'static,
    ) -> Result<View> {
        let me = self.clone();
        let wanted = id.clone();
        self.write(move |tx| {
            let me = me.clone();
            let id = wanted.clone();
            let choice = choice.clone();
            async move {
                let record = stuck(read(tx, &id).await?)?;
                let parent = record.parent.clone();
                choice(&me, tx, record).await?;
                let now = read(tx, &id).await?;
                if now.status.is_active() {
                    has_its_lock(tx, &now).await?;
                }
                match parent {
                    Some(parent) => me.join_again(tx, &parent, &now).await,
                    None => Ok(()),
                }
            }
            .boxed()
        })
        .await?;
        let view = self.changed(id).await?;
        tracing::info!(operation = %id, "{}", view.sentence);
        Ok(view)
    }

    /// Updates a parent that was stuck because of `child`, after a decision about the child. The
    /// parent waits for the child again. If the child was abandoned, the parent rolls back, or
    /// stays stuck if it is past its point of no return.
    fn join_again<'a>(
        &'a self,
        tx: &'a mut crate::Tx,
        parent: &'a OperationId,
        child: &'a Record,
    ) -> BoxFuture<'a, Result<()>> {
        async move {
            let mut r = read(tx, parent).await?;
            if r.stuck_with().is_none() {
                return Ok(());
            }
            rejoin(&mut r, child);
            self.replace(tx, r.generation, &r).await?;
            match r.parent.clone().filter(|_| r.status != Status::Stuck) {
                Some(above) => self.join_again(tx, &above, &r).await,
                None => Ok(()),
            }
        }
        .boxed()
    }

    async fn abandon_children(&self, tx: &mut crate::Tx, id: &OperationId, by: &str) -> Result<()> {
        for child in journal::children(tx, id).await.map_err(journal::store_error)? {
            if child.status != Status::Stuck {
                let why = format!(
                    "its sub-operation {} ({}) is still running; wait for it, or cancel it",
                    operation_title(&child.kind),
                    child.id
                );
                return Err(
                    Error::conflict(ErrorCode::ChildActive, why).with_operation(child.id.as_str())
                );
            }
            self.abandon_in(tx, &child.id, by).await?;
        }
        Ok(())
    }

    pub(crate) fn abandon_in<'a>(
        &'a self,
        tx: &'a mut crate::Tx,
        id: &'a OperationId,
        by: &'a str,
    ) -> BoxFuture<'a, Result<()>> {
        async move {
            self.abandon_children(tx, id, by).await?;
            let mut record = stuck(read(tx, id).await?)?;
            let generation = record.generation;
            record.generation =
                journal::next_generation(tx, self.now()).await.map_err(journal::store_error)?;
            // An operation that cannot be read has nothing to record, but must release its lock.
            if let Ok(entry) = fitting(&record, self.entry(&record.kind)) {
                let cx = self.bare_cx(&record, entry.steps())?;
                within(
                    self.options().stall,
                    "finished",
                    entry.finished(End::Abandoned, &cx, tx, &mut record.state),
                )
                .await?;
                if cx.extent.has_disrupted {
                    let is_last = record.parent.is_none();
                    let is_diverged = cx.extent.is_diverged;
                    self.leave_unfinished(
                        tx,
                        &Unfinished {
                            kind: &record.kind,
                            key: record.cluster_key.as_deref(),
                            is_last,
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
            record.status = Status::Failed;
            record.sentence = format!("abandoned by {by}");
            record.finished_at = Some(self.now());
            self.replace(tx, generation, &record).await
        }
        .boxed()
    }

    async fn leave_unfinished(
        &self,
        tx: &mut crate::Tx,
        unfinished: &Unfinished<'_>,
    ) -> Result<()> {
        match self.inner.registry.listener() {
            Some(listener) => {
                listener.left_unfinished(unfinished, &*self.require_world()?, tx).await
            }
            None => Ok(()),
        }
    }

    /// Saves the record. An error if the stored generation is no longer `generation`.
    pub(crate) async fn replace(
        &self,
        tx: &mut crate::Tx,
        generation: i64,
        record: &Record,
    ) -> Result<()> {
        let saved = journal::save(tx, generation, record).await.map_err(|e| self.write_error(e))?;
        saved.map(|_| ()).ok_or_else(|| {
            Error::unavailable(
                journal::BUSY,
                "the operation was changed by another request; try again",
            )
        })
    }

    fn require_world(&self) -> Result<Arc<W>> {
        self.world().ok_or_else(|| {
            Error::unavailable(ErrorCode::Stopping, "Mainstay is starting or stopping; try again")
        })
    }

    /// A context for hooks that run outside a step. It reports no progress and cannot start
    /// children.
    pub(crate) fn bare_cx(&self, record: &Record, plan: &[Step]) -> Result<Cx<W>> {
        Ok(Cx {
            world: self.require_world()?,
            extent: Extent::new(record, plan),
            operation: record.id.clone(),
            generation: record.generation,
            requested_by: record.requested_by.clone(),
            handle: Arc::new(StepHandle {
                runner: self.clone(),
                operation: record.id.clone(),
                progress: Arc::new(Progress::default()),
                cancel: CancellationToken::new(),
                may_have_children: false,
            }),
        })
    }

    /// Notifies watchers, wakes the runner, and returns the current view.
    pub(crate) async fn changed(&self, id: &OperationId) -> Result<View> {
        self.publish(id);
        self.wake();
        self.get(id).await
    }
}

pub(crate) async fn read(tx: &mut crate::Tx, id: &OperationId) -> Result<Record> {
    let found = journal::load(tx, id).await.map_err(journal::store_error)?;
    found.ok_or_else(|| Error::not_found("operation", id.as_str()))
}

/// The operation and all its descendants that have not ended.
pub(crate) async fn with_descendants(tx: &mut crate::Tx, record: Record) -> Result<Vec<Record>> {
    let mut family = vec![record];
    let mut next = 0;
    while let Some(parent) = family.get(next) {
        let children = journal::children(tx, &parent.id).await.map_err(journal::store_error)?;
        family.extend(children);
        next += 1;
    }
    Ok(family)
}

async fn stuck_children(tx: &mut crate::Tx, id: &OperationId) -> Result<Vec<Record>> {
    let all = journal::children(tx, id).await.map_err(journal::store_error)?;
    Ok(all.into_iter().filter(|c| c.status == Status::Stuck).collect())
}

/// An error if another operation blocks this one's exclusive lock. Operations with a shared lock
/// may have started while it was stuck, and must end first.
async fn has_its_lock(tx: &mut crate::Tx, record: &Record) -> Result<()> {
    let mut top = record.clone();
    while let Some(above) = &top.parent {
        top = read(tx, above).await?;
    }
    let Some(key) = top.cluster_key.as_deref().filter(|_| top.lock == Lock::Exclusive) else {
        return Ok(());
    };
    let other = journal::blocker(tx, key, Lock::Exclusive, Some(&top.id))
        .await
        .map_err(journal::store_error)?;
    other.map_or(Ok(()), |other| Err(held_by(&other)))
}

/// Updates a parent that is stuck, or about to be, because of a child that is no longer stuck.
pub(crate) fn rejoin(r: &mut Record, child: &Record) {
    if r.ending.is_none() && child.error.as_ref().is_some_and(|e| e.code == ABANDONED) {
        let why = Error::failed(
            ErrorCode::ChildAbandoned,
            format!("{} ({}) was abandoned", child.kind, child.id),
        );
        if r.past_return {
            r.sentence = format!("stuck: {why}; {}", ways_out(&r.id));
            r.stuck_error = Some(why);
            return;
        }
        (r.ending, r.error) = (Some(Ending::Failed), Some(why));
    }
    turn_back_with(r, child);
    go_on(r, format!("continuing: {} ({}) is no longer stuck", child.kind, child.id));
}

/// Makes the parent roll back if its child does, whether or not the child has ended before the
/// parent reads it. A parent past its point of no return tries again instead.
fn turn_back_with(parent: &mut Record, child: &Record) {
    let goes_forward =
        parent.ending.is_none() && parent.cancelled_by.is_none() && !parent.past_return;
    if child.ending.is_some() && goes_forward {
        parent.ending = Some(Ending::Failed);
        parent.error = Some(child_failed(&child.kind, &child.id, child.error.clone()));
    }
}

fn go_on(r: &mut Record, sentence: String) {
    r.status = if r.ending.is_some() { Status::Unwinding } else { Status::Running };
    r.stuck_error = None;
    r.sentence = sentence;
    r.release();
}

fn stuck(r: Record) -> Result<Record> {
    if r.status == Status::Stuck {
        return Ok(r);
    }
    let why = format!(
        "{} ({}) is {}, and only a stuck operation can be retried, skipped or abandoned",
        r.kind,
        r.id,
        r.status.as_str()
    );
    Err(Error::conflict(ErrorCode::NotStuck, why))
}

/// An error with the reason unless the operation can be cancelled now.
pub(crate) fn cancellable(r: &Record) -> Result<()> {
    let name = format!("{} ({})", r.kind, r.id);
    let interrupt =
        format!("to interrupt it where it is, run `mainstay operation cancel {} --force`", r.id);
    let refuse = |code, why| Err(Error::conflict(code, why));
    match r.status {
        s if s.is_final() => refuse(
            ErrorCode::AlreadyFinished,
            format!("{name} has already finished: it {}", past(s)),
        ),
        Status::Stuck => refuse(ErrorCode::Stuck, format!("{name} is stuck; {}", ways_out(&r.id))),
        _ if r.ending == Some(Ending::Failed) => refuse(
            ErrorCode::AlreadyUnwinding,
            format!("{name} failed and is already being rolled back; {interrupt}"),
        ),
        _ if r.past_return => refuse(
            ErrorCode::PastNoReturn,
            format!("{name} can no longer be cancelled or rolled back; {interrupt}"),
        ),
        _ => Ok(()),
    }
}

fn past(status: Status) -> &'static str {
    match status {
        Status::Succeeded => "succeeded",
        Status::Cancelled => "was cancelled",
        _ => "failed",
    }
}
