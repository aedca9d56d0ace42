//! Finds operations to work on: new ones, and those of a runner that is gone.
//!
//! A runner *adopts* an operation by writing its name and a new generation to the row, which stops
//! the previous runner. Then it continues with the first unfinished step. It keeps renewing a
//! *lease* in the row; other runners may adopt the operation once that has expired.

use crate::{
    faults::{FaultPoint, FaultTiming},
    journal::{self, DbErrorClass, RunnableOperation, classify_error},
    progress::RunProgress,
    record::OperationRecord,
    registry::{DynOperation, DynRegistry},
    run::{OperationRun, StepRef, stuck_message},
    runner::{
        CommitError, LocalRun, MAX_WRITE_ATTEMPTS, RunBackoff, RunStop, RunnerCore,
        conflict_backoff,
    },
    view::ExecutionStatus,
};
use futures::future::BoxFuture;
use mainstay_model::{Error, ErrorCode, OperationId, Result};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{task::JoinHandle, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

impl RunnerCore {
    /// Starts the runner's task, which takes over unfinished operations and runs new ones until
    /// `shutdown`. Steps that do not end within `shutdown_grace` are then dropped, and the next
    /// runner resumes their operations.
    pub fn start(&self, shutdown: CancellationToken) -> BoxFuture<'_, JoinHandle<()>> {
        let runner = self.clone();
        let task = self.inner.tasks.spawn(async move {
            let aborted = runner.inner.aborted.clone();
            tokio::select! {
                biased;
                () = aborted.cancelled() => {}
                () = runner.dispatch(shutdown) => {}
            }
            runner.inner.tasks.close();
        });
        Box::pin(std::future::ready(task))
    }

    /// The runner's main loop: starts runnable operations and renews the leases, until `shutdown`.
    async fn dispatch(&self, shutdown: CancellationToken) {
        let mut heartbeat =
            tokio::time::interval((self.options().lease / 3).max(Duration::from_millis(10)));
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Only the database's sole runner may end the leases of others before they expire.
        let mut must_release_leases = self.options().exclusive;
        loop {
            if let Err(e) = self.start_runnable(&mut must_release_leases).await {
                tracing::warn!(error = %e, inside = e.internal_detail, "the journal of operations is not readable; trying again");
            }
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                _ = heartbeat.tick() => self.renew_leases().await,
                () = self.inner.wakeup.notified() => {}
                () = tokio::time::sleep(self.options().poll_interval) => {}
            }
        }
        self.shut_down().await;
    }

    /// Tries to start each operation that this runner may run. If `must_release_leases` is set, it
    /// first ends the leases of all other runners, and clears the flag.
    async fn start_runnable(&self, must_release_leases: &mut bool) -> Result<()> {
        if *must_release_leases {
            let released = self.inner.journal.release_leases(&self.inner.runner_id, true).await?;
            if released > 0 {
                tracing::info!(operations = released, "adopting operations an earlier runner left");
            }
            *must_release_leases = false;
        }
        for runnable in self.inner.journal.list_runnable(&self.inner.runner_id, self.now()).await? {
            self.try_start(runnable);
        }
        // The token serves as a flag: cancelling it makes `has_recovered` true.
        self.inner.recovered.cancel();
        Ok(())
    }

    /// Starts a run if `max_parallel` allows it. Children and cancelled operations are exempt; the
    /// latter only have to end.
    fn try_start(&self, runnable: RunnableOperation) {
        let mut local = self.inner.local.lock();
        let now = Instant::now();
        let is_backing_off =
            self.inner.paused.lock().get(&runnable.id).is_some_and(|p| p.until > now);
        let is_full = local.values().filter(|l| !l.is_child && !l.is_waiting).count()
            >= self.options().max_parallel;
        if local.contains_key(&runnable.id)
            || is_backing_off
            || is_full && !runnable.is_child && !runnable.is_cancelled
        {
            return;
        }
        let progress = Arc::new(RunProgress::default());
        let cancel = CancellationToken::new();
        let stop = CancellationToken::new();
        let entry = LocalRun {
            progress: progress.clone(),
            cancel: cancel.clone(),
            stop: stop.clone(),
            is_child: runnable.is_child,
            is_waiting: false,
            is_claimed: false,
        };
        local.insert(runnable.id.clone(), entry);
        let runner = self.clone();
        let aborted = self.inner.aborted.clone();
        self.inner.tasks.spawn(async move {
            let ended = tokio::select! {
                biased;
                () = aborted.cancelled() => return,
                () = stop.cancelled() => Err(RunStop::Lost),
                ended = runner.run(&runnable.id, progress, cancel) => ended,
            };
            runner.clean_up_run(&runnable.id, ended);
        });
    }

    /// Adopts the operation and runs it. Does nothing if it cannot be adopted, and marks it as
    /// stuck if this version cannot read it.
    async fn run(
        &self,
        id: &OperationId,
        progress: Arc<RunProgress>,
        cancel: CancellationToken,
    ) -> Result<(), RunStop> {
        let Some(mut record) = self.adopt(id).await? else { return Ok(()) };
        if let Some(local) = self.inner.local.lock().get_mut(id) {
            local.is_claimed = true;
        }
        self.publish(id);
        self.skip_added_steps(&mut record);
        let entry = match require_compatible(self.registry(), &record) {
            Ok(entry) => entry,
            Err(e) => return self.mark_unreadable(&mut record, e).await,
        };
        // Without the shared services nothing can run: the process is starting or stopping.
        let app = self.app().ok_or_else(|| {
            Error::unavailable(ErrorCode::Stopping, "Mainstay is starting or stopping; try again")
        })?;
        OperationRun {
            runner: self.clone(),
            entry,
            app,
            record,
            progress,
            cancel,
            children_ended: false,
        }
        .drive()
        .await
    }

    /// Adds to a record of an earlier release the steps that its operation has got since, marked as
    /// skipped.
    pub(crate) fn skip_added_steps(&self, record: &mut OperationRecord) {
        if let Some(entry) = self.entry(&record.kind)
            && entry.version() == record.version
        {
            record.skip_added_steps(entry.steps());
        }
    }

    /// Takes ownership of the operation under a new generation. `None` if it has ended, is stuck,
    /// or another runner has it.
    async fn adopt(&self, id: &OperationId) -> Result<Option<OperationRecord>, RunStop> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut tx = self.inner.journal.begin().await?;
            let stored = journal::load(&mut tx, id).await.map_err(RunStop::from_sql_error)?;
            let is_unowned = |r: &OperationRecord| {
                r.owner.as_ref().is_none_or(|o| *o == self.inner.runner_id)
                    || r.lease_until < self.now()
            };
            let is_runnable = |r: &OperationRecord| {
                matches!(
                    r.status,
                    ExecutionStatus::Queued
                        | ExecutionStatus::Running
                        | ExecutionStatus::RollingBack
                )
            };
            let Some(old) = stored.filter(|r| is_runnable(r) && is_unowned(r)) else {
                return Ok(None);
            };
            let mut new = old.clone();
            match self.write_adoption(&mut tx, &old, &mut new).await {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(e) if classify_error(&e) == DbErrorClass::Conflict => {
                    drop(tx);
                    conflict_backoff().await;
                    continue;
                }
                Err(e) => return Err(RunStop::from_sql_error(e)),
            }
            match self.commit(tx, adoption_point(&new)).await {
                Ok(()) => return Ok(Some(new)),
                Err(CommitError::Conflict) => conflict_backoff().await,
                Err(CommitError::Refused(e)) => return Err(RunStop::Journal(e)),
                Err(CommitError::Stop(stop)) => return Err(stop),
            }
        }
        Ok(None)
    }

    /// Makes this runner the owner in `new`, and saves that record. Returns `false` if the row no
    /// longer has the generation of `old`.
    async fn write_adoption(
        &self,
        tx: &mut crate::Tx,
        old: &OperationRecord,
        new: &mut OperationRecord,
    ) -> std::result::Result<bool, sqlx::Error> {
        new.generation = journal::next_generation(tx, self.now()).await?;
        new.owner = Some(self.inner.runner_id.clone());
        new.lease_until = self.lease_until();
        if old.status == ExecutionStatus::Queued {
            new.status = ExecutionStatus::Running;
            new.sentence = "starts".into();
        }
        let saved = journal::save(tx, old.generation, new).await?;
        new.cancelled_by = saved.as_ref().and_then(|s| s.cancelled_by.clone());
        Ok(saved.is_some())
    }

    /// Marks an operation as stuck that this version cannot read. None of the operation's own code
    /// is called.
    async fn mark_unreadable(&self, record: &mut OperationRecord, e: Error) -> Result<(), RunStop> {
        tracing::error!(operation = %record.id, kind = record.kind, error = %e, "operation is stuck");
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut tx = self.inner.journal.begin().await?;
            record.status = ExecutionStatus::Stuck;
            record.sentence =
                stuck_message(&record.id, StepRef { step: FaultPoint::ADOPT, undo: false }, &e);
            record.stuck_error = Some(e.clone());
            record.release();
            match journal::save(&mut tx, record.generation, record).await {
                Ok(Some(_)) => {}
                Ok(None) => return Err(RunStop::Lost),
                Err(e) if classify_error(&e) == DbErrorClass::Conflict => {
                    drop(tx);
                    conflict_backoff().await;
                    continue;
                }
                Err(e) => return Err(RunStop::from_sql_error(e)),
            }
            match self.commit(tx, adoption_point(record)).await {
                Ok(()) => {
                    self.publish(&record.id);
                    return Ok(());
                }
                Err(CommitError::Conflict) => conflict_backoff().await,
                Err(CommitError::Refused(e)) => return Err(RunStop::Journal(e)),
                Err(CommitError::Stop(stop)) => return Err(stop),
            }
        }
        Err(RunStop::Journal(Error::unavailable(journal::BUSY, "Mainstay's database is busy")))
    }

    /// Cleans up after a run, and sets a delay before the next one if the journal could not be
    /// written.
    fn clean_up_run(&self, id: &OperationId, ended: Result<(), RunStop>) {
        let mut paused = self.inner.paused.lock();
        match ended {
            Ok(()) => drop(paused.remove(id)),
            Err(RunStop::Fatal(e)) => self.abort(Some(e)),
            Err(RunStop::Shutdown) => {}
            Err(RunStop::Lost) => {
                tracing::warn!(operation = %id, "the operation was interrupted, or another runner has it now")
            }
            Err(RunStop::Journal(e)) => {
                let failures = paused.get(id).map_or(0, |p| p.failures) + 1;
                tracing::error!(operation = %id, failures, error = %e, inside = e.internal_detail, "the journal was not written; reading the operation anew");
                paused.insert(
                    id.clone(),
                    RunBackoff {
                        failures,
                        until: Instant::now() + self.options().retry.delay(failures),
                    },
                );
            }
        }
        drop(paused);
        self.inner.local.lock().remove(id);
        self.publish(id);
        self.wake();
    }

    /// Extends this runner's leases, stops the runs whose operation it has lost, and passes on
    /// cancels from other processes.
    async fn renew_leases(&self) {
        let claimed: Vec<OperationId> = self
            .inner
            .local
            .lock()
            .iter()
            .filter(|(_, l)| l.is_claimed)
            .map(|(id, _)| id.clone())
            .collect();
        if claimed.is_empty() {
            return;
        }
        let owned = match self
            .inner
            .journal
            .renew_leases(&self.inner.runner_id, self.lease_until())
            .await
        {
            Ok(owned) => owned,
            Err(e) => {
                return tracing::warn!(error = %e, inside = e.internal_detail, "the leases of the running operations were not extended");
            }
        };
        let local = self.inner.local.lock();
        for (id, run) in claimed.iter().filter_map(|id| Some((id, local.get(id)?))) {
            match owned.iter().find(|o| o.id == *id) {
                None => run.stop.cancel(),
                Some(owned) if owned.is_cancelled => run.cancel.cancel(),
                Some(_) => {}
            }
        }
    }

    /// Waits up to `shutdown_grace` for the runs to end, drops the rest, and releases the leases.
    async fn shut_down(&self) {
        self.inner.stopping.cancel();
        self.inner.tasks.close();
        let is_idle = || self.inner.local.lock().is_empty();
        let deadline = Instant::now() + self.options().shutdown_grace;
        while !is_idle() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.inner.local.lock().values().for_each(|l| l.stop.cancel());
        while !is_idle() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        if let Err(e) = self.inner.journal.release_leases(&self.inner.runner_id, false).await {
            tracing::warn!(error = %e, inside = e.internal_detail, "unfinished operations stay leased until their lease ends");
        }
    }
}

fn adoption_point(record: &OperationRecord) -> FaultPoint {
    let operation = record.id.clone();
    let kind = record.kind.clone();
    FaultPoint {
        operation,
        kind,
        step: FaultPoint::ADOPT.into(),
        undo: false,
        when: FaultTiming::BeforeCommit,
    }
}

/// The operation's code, if its kind, version, steps and state match the record. Otherwise an
/// error, as a guess could do harm.
pub(crate) fn require_compatible(
    registry: &DynRegistry,
    record: &OperationRecord,
) -> Result<Arc<dyn DynOperation>> {
    let incompatible = |why: String| {
        let advice =
            "start the Mainstay version that started it and let it finish there, or abandon it";
        Error::failed(ErrorCode::UnknownOperation, format!("{why}; {advice}"))
    };
    let Some(entry) = registry.get(&record.kind) else {
        return Err(incompatible(format!(
            "this Mainstay version does not know the operation {}",
            record.kind
        )));
    };
    let name = registry.name(&record.kind);
    if entry.version() != record.version {
        return Err(incompatible(format!(
            "{name} was started with version {} of this operation, but this Mainstay supports \
             version {}",
            record.version,
            entry.version()
        )));
    }
    let declared_names = entry.steps().iter().map(|s| s.name);
    if !declared_names.eq(record.steps.iter().map(|s| s.name.as_str())) {
        let unknown_step =
            record.steps.iter().find(|s| entry.steps().iter().all(|known| known.name != s.name));
        let steps = unknown_step.map_or("steps".into(), |step| format!("a step {}", step.name));
        return Err(incompatible(format!(
            "{name} was started with {steps} that this Mainstay version does not know"
        )));
    }
    match entry.output(&record.state) {
        Ok(_) => Ok(entry),
        Err(e) => Err(incompatible(format!("the saved state of {name} is not readable"))
            .with_internal_detail(e.internal_detail.unwrap_or(e.message))),
    }
}
