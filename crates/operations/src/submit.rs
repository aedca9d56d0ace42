//! Submits operations. The lock is taken in the transaction that inserts the row.

use crate::{
    faults::{FaultPoint, FaultTiming},
    journal::{self, DbErrorClass, classify_error, store_error},
    lock::{LockMode, OperationSubject, locked_error},
    operation::Tx,
    record::{OperationRecord, pending_steps},
    runner::{CommitError, MAX_WRITE_ATTEMPTS, RunStop, RunnerCore, conflict_backoff},
    view::{ExecutionStatus, StepStatus},
};
use futures::{FutureExt, future::BoxFuture};
use mainstay_model::{Error, OperationId, Result, Time};
use serde_json::Value;

/// A request to run an operation.
#[derive(Debug, Clone)]
pub struct Submission {
    /// The `Operation::KIND` of the operation to run.
    pub kind: &'static str,
    /// The operation's `State` as JSON.
    pub state: Value,
    /// The project and the cluster or other object that the operation works on. Required if it
    /// takes a lock.
    pub subject: Option<OperationSubject>,
    /// The lock that the operation takes on its subject.
    pub lock: LockMode,
    /// The user or token that requests the operation, or Mainstay itself.
    pub requested_by: String,
}

impl RunnerCore {
    /// Stores the operation and takes its lock. It starts as soon as `max_parallel` allows.
    pub fn submit(&self, submission: Submission) -> BoxFuture<'_, Result<OperationId>> {
        Box::pin(async move {
            let runner = self.clone();
            let id = self
                .write(move |tx| {
                    let runner = runner.clone();
                    let submission = submission.clone();
                    async move { runner.submit_in(tx, submission).await }.boxed()
                })
                .await?;
            self.publish(&id);
            self.wake();
            Ok(id)
        })
    }

    /// Like `submit`, but in the caller's transaction, so that a row and the operation for it are
    /// created atomically. Call [`RunnerCore::wake`] after the commit.
    pub fn submit_in<'a>(
        &'a self,
        tx: &'a mut Tx,
        submission: Submission,
    ) -> BoxFuture<'a, Result<OperationId>> {
        Box::pin(async move {
            let mut record = self.new_record(
                submission.kind,
                submission.state,
                submission.subject,
                submission.lock,
                submission.requested_by,
            )?;
            self.hide_steps_without_feature(tx, &mut record).await?;
            let takes_lock = record.lock != LockMode::None;
            let key = if takes_lock { record.cluster_key.clone() } else { None };
            if let Some(key) = &key
                && let Some(holder) =
                    journal::blocker(tx, key, record.lock, None).await.map_err(store_error)?
            {
                self.preempt(tx, &holder, &record).await?;
            }
            match journal::insert(tx, &record).await {
                Ok(()) => Ok(record.id),
                Err(e) if classify_error(&e) == DbErrorClass::Constraint => {
                    Err(self.lost_race_error(key, e).await)
                }
                Err(e) => Err(self.write_error(e)),
            }
        })
    }

    /// Takes the exclusive lock for a running operation that was submitted without one. Returns the
    /// operation that has to end first, if there is one.
    pub(crate) async fn try_lock_exclusive(
        &self,
        id: &OperationId,
    ) -> Result<Option<OperationRecord>> {
        let runner = self.clone();
        let owned_id = id.clone();
        self.write(move |tx| {
            let runner = runner.clone();
            let id = owned_id.clone();
            async move {
                let record = journal::load(tx, &id).await.map_err(store_error)?;
                let record = record.ok_or_else(|| Error::not_found("operation", id.as_str()))?;
                let key = record.cluster_key.as_deref().unwrap_or_default();
                if let Some(holder) = journal::blocker(tx, key, LockMode::Exclusive, Some(&id))
                    .await
                    .map_err(store_error)?
                {
                    if holder.status != ExecutionStatus::Stuck {
                        return Ok(Some(holder));
                    }
                    runner.preempt(tx, &holder, &record).await?;
                }
                journal::lock_exclusive(tx, &id).await.map_err(store_error)?;
                Ok::<_, Error>(None)
            }
            .boxed()
        })
        .await
    }

    /// Checks the preconditions of a request without submitting it: an error if the operation could
    /// not finish now. See [`Operation::check`](crate::Operation::check).
    pub fn check<'a>(&'a self, submission: &'a Submission) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self.entry(submission.kind).zip(self.app()) {
                Some((entry, app)) => entry.check(&app, &submission.state).await,
                None => Ok(()),
            }
        })
    }

    /// Whether the operation is stuck and would be abandoned for another one that wants its lock.
    pub fn can_preempt<'a>(&'a self, id: &'a OperationId) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            Ok(self.get(id).await?.status == ExecutionStatus::Stuck
                && self.allowed_actions(id).await?.is_preemptible)
        })
    }

    /// Frees the lock for `next` by abandoning its `holder`, if that is stuck and preemptible.
    /// Otherwise returns the error that the cluster is locked.
    async fn preempt(
        &self,
        tx: &mut Tx,
        holder: &OperationRecord,
        next: &OperationRecord,
    ) -> Result<()> {
        if holder.status != ExecutionStatus::Stuck
            || !self.allowed_actions_in(tx, holder).await?.is_preemptible
        {
            return Err(locked_error(self.registry(), holder));
        }
        self.abandon_in(
            tx,
            &holder.id,
            &format!("{}, for {}", next.requested_by, self.registry().name_with_id(next)),
        )
        .await
    }

    /// The error for a lock that was free at the check, but that the unique index refused. The
    /// transaction is aborted, so the holder is read outside of it.
    async fn lost_race_error(&self, key: Option<String>, e: sqlx::Error) -> Error {
        let Some(key) = key else { return store_error(e) };
        match self.inner.journal.lock_holder(&key).await {
            Ok(Some(holder)) => locked_error(self.registry(), &holder),
            _ => Error::unavailable(journal::BUSY, "another operation started first; try again")
                .with_internal_detail(e),
        }
    }

    /// Builds the record of a queued operation. Steps that it does not need are marked as skipped.
    fn new_record(
        &self,
        kind: &str,
        state: Value,
        subject: Option<OperationSubject>,
        lock: LockMode,
        requested_by: String,
    ) -> Result<OperationRecord> {
        let entry = self
            .entry(kind)
            .ok_or_else(|| Error::internal(format!("no operation of kind {kind} is registered")))?;
        if lock != LockMode::None && subject.is_none() {
            return Err(Error::internal(format!(
                "operation {kind} wants a lock but has no subject"
            )));
        }
        // An unreadable state is refused now, instead of making the operation stuck later.
        entry.output(&state)?;
        let skipped_steps = entry.skipped_steps(&state)?;
        let hidden_steps = entry.hidden_steps(&state)?;
        let mut steps = pending_steps(entry.steps());
        for step in &mut steps {
            step.is_hidden = hidden_steps.contains(&step.name.as_str());
            if skipped_steps.contains(&step.name.as_str()) {
                step.status = StepStatus::Skipped;
            }
        }
        let (project, cluster, cluster_key) = match subject {
            Some(s) => (Some(s.project), Some(s.cluster), Some(s.key)),
            None => (None, None, None),
        };
        Ok(OperationRecord {
            id: OperationId::new(),
            kind: kind.into(),
            version: entry.version(),
            project,
            cluster,
            cluster_key,
            lock,
            parent: None,
            child_key: None,
            status: ExecutionStatus::Queued,
            rollback_cause: None,
            past_no_return: false,
            cancelled_by: None,
            state,
            steps,
            percent: 0,
            sentence: "waiting in the queue".into(),
            requested_by,
            created_at: self.now(),
            finished_at: None,
            error: None,
            stuck_error: None,
            output: Value::Null,
            generation: 0,
            owner: None,
            lease_until: Time::default(),
        })
    }

    /// Hides the steps that are about a feature which the operation's subject lacks.
    async fn hide_steps_without_feature(
        &self,
        tx: &mut Tx,
        record: &mut OperationRecord,
    ) -> Result<()> {
        let (Some(listener), Some(app), Some(key)) =
            (self.registry().listener(), self.app(), record.cluster_key.clone())
        else {
            return Ok(());
        };
        let plan = self.registry().steps(&record.kind).unwrap_or_default();
        for (step, recorded) in plan.iter().zip(&mut record.steps) {
            if let Some(feature) = step.shown_with {
                recorded.is_hidden = !listener.has_feature(&key, feature, &app, tx).await?;
            }
        }
        Ok(())
    }

    /// Returns the child with this key, and submits it first unless it is active or has succeeded.
    /// It works under the parent's lock and takes none itself.
    pub(crate) async fn ensure_child(
        &self,
        parent: &OperationId,
        key: &str,
        kind: &str,
        state: Value,
    ) -> Result<OperationId> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut tx = self.inner.journal.begin().await?;
            if let Some(id) = journal::child(&mut tx, parent, key).await.map_err(store_error)? {
                return Ok(id);
            }
            let parent_record = journal::load(&mut tx, parent).await.map_err(store_error)?;
            let parent_record =
                parent_record.ok_or_else(|| Error::not_found("operation", parent.as_str()))?;
            let mut record = self.new_record(
                kind,
                state.clone(),
                None,
                LockMode::None,
                parent_record.requested_by,
            )?;
            record.parent = Some(parent_record.id);
            record.child_key = Some(key.into());
            record.project = parent_record.project;
            record.cluster = parent_record.cluster;
            record.cluster_key = parent_record.cluster_key;
            self.hide_steps_without_feature(&mut tx, &mut record).await?;
            match journal::insert(&mut tx, &record).await {
                Err(e)
                    if matches!(
                        classify_error(&e),
                        DbErrorClass::Conflict | DbErrorClass::Constraint
                    ) =>
                {
                    conflict_backoff().await;
                    continue;
                }
                inserted => inserted.map_err(|e| self.write_error(e))?,
            }
            let point = FaultPoint {
                operation: parent.clone(),
                kind: parent_record.kind,
                step: FaultPoint::CHILD.into(),
                undo: false,
                when: FaultTiming::BeforeCommit,
            };
            match self.commit(tx, point).await {
                Ok(()) => return Ok(record.id),
                Err(CommitError::Conflict | CommitError::Refused(_)) => conflict_backoff().await,
                Err(CommitError::Stop(RunStop::Fatal(e))) => {
                    self.abort(Some(e.clone()));
                    return Err(e);
                }
                Err(CommitError::Stop(RunStop::Journal(e))) => return Err(e),
                Err(CommitError::Stop(RunStop::Lost | RunStop::Shutdown)) => {
                    return Err(Error::internal("a commit neither lost nor shut down"));
                }
            }
        }
        Err(Error::unavailable(journal::BUSY, "Mainstay's database is busy; try again"))
    }
}
