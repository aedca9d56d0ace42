//! The runner: accepts operations, runs them, and reports their progress.

use crate::{
    clock::Clock,
    faults::{FaultAction, FaultInjector, FaultPoint, FaultTiming, NoFaults},
    journal::{self, DbErrorClass, Journal, classify_error, store_error},
    operation::Step,
    progress::RunProgress,
    record::OperationRecord,
    registry::{AnyApp, DynOperation, DynRegistry, OperationRegistry},
    view::{OperationFilter, OperationPage, OperationView},
};
use futures::future::BoxFuture;
use mainstay_model::{Error, ErrorCode, OperationId, Result, Time};
use parking_lot::{Mutex, RwLock};
use sqlx::{Any, Transaction};
use std::{
    collections::HashMap,
    marker::PhantomData,
    ops::Deref,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};
use tokio::sync::{Notify, broadcast};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The retry policy for failed steps: exponential backoff with jitter.
#[derive(Debug, Clone, Copy)]
pub struct RetryPolicy {
    /// The number of attempts, including the first.
    pub max_attempts: u32,
    /// The wait after the first failure; it doubles with each further one.
    pub base: Duration,
    /// The longest wait between two attempts.
    pub max: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        RetryPolicy {
            max_attempts: 5,
            base: Duration::from_millis(500),
            max: Duration::from_secs(30),
        }
    }
}

impl RetryPolicy {
    /// The wait after failure number `failures`: a random 50 to 100 percent of the exponential
    /// delay.
    pub(crate) fn delay(&self, failures: u32) -> Duration {
        let full = self.base.saturating_mul(1 << failures.saturating_sub(1).min(20)).min(self.max);
        full.mul_f64(rand::random_range(0.5..=1.0))
    }
}

/// The configuration of an `OperationRunner`: concurrency, retries, leases and timeouts.
#[derive(Clone)]
pub struct RunnerOptions {
    /// Fault injection for tests.
    pub faults: Arc<dyn FaultInjector>,
    /// How many operations run at once. Children do not count, as their parents wait for them. Nor
    /// do operations that have called `StepContext::release_slot`.
    pub max_parallel: usize,
    /// How often a failed step is attempted, and the waits in between.
    pub retry: RetryPolicy,
    /// How long a runner keeps an operation without a heartbeat. After that, another runner may
    /// adopt it.
    pub lease: Duration,
    /// Whether this is the database's only runner. If so, it adopts all operations at its start
    /// without waiting for their leases.
    pub exclusive: bool,
    /// A step times out if it reports no progress for this long.
    pub stall_timeout: Duration,
    /// How long a step may go on after a cancel before it is dropped.
    pub cancel_grace: Duration,
    /// How long steps may go on after a shutdown before they are dropped, to be adopted later.
    pub shutdown_grace: Duration,
    /// How often the journal is read for changes by other processes.
    pub poll_interval: Duration,
}

impl Default for RunnerOptions {
    fn default() -> Self {
        RunnerOptions {
            faults: Arc::new(NoFaults),
            max_parallel: 16,
            retry: RetryPolicy::default(),
            lease: Duration::from_secs(30),
            exclusive: true,
            stall_timeout: Duration::from_secs(15 * 60),
            cancel_grace: Duration::from_secs(10),
            shutdown_grace: Duration::from_secs(2),
            poll_interval: Duration::from_secs(1),
        }
    }
}

/// Why a run stopped before the end of its operation. The next runner repeats what was not
/// recorded.
#[derive(Debug)]
pub(crate) enum RunStop {
    /// Another runner has taken over the operation.
    Lost,
    Shutdown,
    /// A journal write failed, or its outcome is unknown. The operation is read again from the
    /// journal later.
    Journal(Error),
    /// The journal's disk failed. This process must not acknowledge any more writes.
    Fatal(Error),
}

impl From<Error> for RunStop {
    fn from(e: Error) -> RunStop {
        RunStop::Journal(e)
    }
}

impl RunStop {
    /// Maps an error of the journal's database to `Fatal` if its disk failed, else to `Journal`.
    pub fn from_sql_error(e: sqlx::Error) -> RunStop {
        match classify_error(&e) {
            DbErrorClass::Fatal => RunStop::Fatal(disk_failure_error(e)),
            _ => RunStop::Journal(store_error(e)),
        }
    }
}

fn disk_failure_error(e: sqlx::Error) -> Error {
    let why = "the disk of Mainstay's database failed, so no more changes are accepted; check the disk, then restart Mainstay";
    Error::failed(ErrorCode::StoreFailed, why).with_internal_detail(e)
}

/// Why a commit did not succeed.
pub(crate) enum CommitError {
    /// A conflict with another writer. Nothing was committed, and the transaction can be retried.
    Conflict,
    /// A constraint violation. Nothing was committed.
    Refused(Error),
    Stop(RunStop),
}

/// A run in this process.
pub(crate) struct LocalRun {
    /// The operation's live progress, in memory.
    pub progress: Arc<RunProgress>,
    /// Asks the operation to roll back.
    pub cancel: CancellationToken,
    /// Drops the run at once.
    pub stop: CancellationToken,
    /// Whether another operation started this one. Children do not count towards `max_parallel`.
    pub is_child: bool,
    /// Whether the operation is waiting, and so does not count towards `max_parallel`.
    pub is_waiting: bool,
    /// Whether the journal records this runner as the owner.
    pub is_claimed: bool,
}

/// An operation whose journal could not be written, and when to try again.
#[derive(Clone, Copy)]
pub(crate) struct RunBackoff {
    /// How many runs of the operation in a row have stopped with a journal error.
    pub failures: u32,
    /// The operation is not run again before this time.
    pub until: Instant,
}

type WeakApp = Weak<dyn std::any::Any + Send + Sync>;

/// The state that all clones of a runner share.
pub(crate) struct RunnerInner {
    pub journal: Journal,
    pub registry: DynRegistry,
    pub clock: Arc<dyn Clock>,
    pub options: RunnerOptions,
    /// This runner's unique ID, stored as the owner of its operations.
    pub runner_id: String,
    /// The shared services that steps get. Weak, because they own the runner.
    pub app: RwLock<Option<WeakApp>>,
    /// Broadcasts the ID of each operation whose status or progress has changed.
    pub changes: broadcast::Sender<OperationId>,
    /// Wakes the loop that looks for operations to run.
    pub wakeup: Notify,
    /// The operations that this runner is running now.
    pub local: Mutex<HashMap<OperationId, LocalRun>>,
    /// The operations that wait for another run after a journal error.
    pub paused: Mutex<HashMap<OperationId, RunBackoff>>,
    /// Cancelled after a fatal error or an injected crash.
    pub aborted: CancellationToken,
    /// The first fatal error, which has stopped the runner.
    pub fatal: Mutex<Option<Error>>,
    /// Cancelled when the runner begins to shut down.
    pub stopping: CancellationToken,
    /// Serves as a flag, which is set by cancelling it once the operations of an earlier runner
    /// were adopted.
    pub recovered: CancellationToken,
    /// Tracks the dispatch loop and the runs, so that `stopped` can wait for them.
    pub tasks: TaskTracker,
}

/// Runs the operations of one journal. `W` holds the services that their steps use. Clones share
/// the same runner. Its other methods are those of [`RunnerCore`].
pub struct OperationRunner<W> {
    core: RunnerCore,
    app_type: PhantomData<fn(W)>,
}

impl<W> Clone for OperationRunner<W> {
    fn clone(&self) -> Self {
        OperationRunner { core: self.core.clone(), app_type: PhantomData }
    }
}

impl<W> Deref for OperationRunner<W> {
    type Target = RunnerCore;

    fn deref(&self) -> &RunnerCore {
        &self.core
    }
}

impl<W: Send + Sync + 'static> OperationRunner<W> {
    /// Creates a runner for the journal. It runs nothing before `set_app` and `start`.
    pub async fn new(
        journal: Journal,
        registry: OperationRegistry<W>,
        clock: Arc<dyn Clock>,
        options: RunnerOptions,
    ) -> Result<Self> {
        let core = RunnerCore::new(journal, registry.erased, clock, options);
        Ok(OperationRunner { core, app_type: PhantomData })
    }

    /// Sets the shared services that steps get as `cx.app`. The reference is weak because the
    /// services own the runner.
    pub fn set_app(&self, app: Weak<W>) {
        let app: WeakApp = app;
        *self.core.inner.app.write() = Some(app);
    }

    /// The shared services. `None` before [`Self::set_app`], and after they were dropped.
    pub fn shared_app(&self) -> Option<Arc<W>> {
        self.core.inner.app.read().as_ref()?.upgrade()?.downcast().ok()
    }
}

/// The part of an [`OperationRunner`] that does not depend on the type of its services.
///
/// Its methods return boxed futures, because an `async fn` would be compiled again in each crate
/// that awaits it.
#[derive(Clone)]
pub struct RunnerCore {
    pub(crate) inner: Arc<RunnerInner>,
}

impl RunnerCore {
    fn new(
        journal: Journal,
        registry: DynRegistry,
        clock: Arc<dyn Clock>,
        options: RunnerOptions,
    ) -> Self {
        let inner = RunnerInner {
            journal,
            registry,
            clock,
            options,
            runner_id: uuid::Uuid::now_v7().to_string(),
            app: RwLock::new(None),
            changes: broadcast::channel(1024).0,
            wakeup: Notify::new(),
            local: Mutex::default(),
            paused: Mutex::default(),
            aborted: CancellationToken::new(),
            fatal: Mutex::default(),
            stopping: CancellationToken::new(),
            recovered: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        RunnerCore { inner: Arc::new(inner) }
    }

    /// The shared services. `None` before `set_app`, and after they were dropped.
    pub(crate) fn app(&self) -> Option<Arc<AnyApp>> {
        let app = self.inner.app.read().as_ref()?.upgrade()?;
        Some(Arc::new(AnyApp(app)))
    }

    /// The highest generation (fencing token) that was assigned so far, according to the database.
    pub fn last_generation(&self) -> BoxFuture<'_, Result<i64>> {
        Box::pin(self.inner.journal.last_generation())
    }

    /// The steps of an operation of this kind. `None` if the kind is not registered.
    pub fn steps(&self, kind: &str) -> Option<&'static [Step]> {
        self.inner.registry.steps(kind)
    }

    /// The names of all registered kinds of operation.
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.inner.registry.kinds()
    }

    /// Makes the runner look for work now. Call it after committing a
    /// [`RunnerCore::submit_in`].
    pub fn wake(&self) {
        self.inner.wakeup.notify_one();
    }

    /// The operation's current status and progress. A `NotFound` error if it does not exist.
    pub fn get<'a>(&'a self, id: &'a OperationId) -> BoxFuture<'a, Result<OperationView>> {
        Box::pin(async move {
            let record = self.inner.journal.get(id).await?;
            record.map(|r| self.view(&r)).ok_or_else(|| Error::not_found("operation", id.as_str()))
        })
    }

    /// The operation's state as it was last journaled. A `NotFound` error if it does not exist.
    pub fn state<'a>(&'a self, id: &'a OperationId) -> BoxFuture<'a, Result<serde_json::Value>> {
        Box::pin(async move {
            let record = self.inner.journal.get(id).await?;
            record.map(|r| r.state).ok_or_else(|| Error::not_found("operation", id.as_str()))
        })
    }

    /// Lists one page of the operations that match the filter, newest first. `cursor` is the
    /// previous page's `next`.
    pub fn list<'a>(
        &'a self,
        filter: OperationFilter,
        cursor: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<OperationPage<OperationView>>> {
        Box::pin(async move {
            let parse = |c: &str| {
                OperationId::parse(c)
                    .ok_or_else(|| Error::malformed("the cursor does not belong to this list"))
            };
            let before = cursor.map(parse).transpose()?;
            let limit = limit.clamp(1, 1000);
            let mut records = self.inner.journal.list(&filter, before.as_ref(), limit + 1).await?;
            let has_more = records.len() > limit;
            records.truncate(limit);
            let next = if has_more { records.last().map(|r| r.id.to_string()) } else { None };
            Ok(OperationPage { items: records.iter().map(|r| self.view(r)).collect(), next })
        })
    }

    /// The active operation that holds `key`'s lock: the exclusive one, else the oldest that shares
    /// it.
    pub fn lock_holder<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<OperationView>>> {
        Box::pin(
            async move { Ok(self.inner.journal.lock_holder(key).await?.map(|r| self.view(&r))) },
        )
    }

    /// The active operation that prevents taking `lock` on `key`, if any.
    pub fn blocker<'a>(
        &'a self,
        key: &'a str,
        lock: crate::LockMode,
    ) -> BoxFuture<'a, Result<Option<OperationView>>> {
        Box::pin(
            async move { Ok(self.inner.journal.blocker(key, lock).await?.map(|r| self.view(&r))) },
        )
    }

    /// Whether the operation holds a lock of its own while it is active.
    #[cfg(feature = "harness")]
    pub(crate) async fn holds_lock(&self, id: &OperationId) -> Result<bool> {
        Ok(self.inner.journal.get(id).await?.is_some_and(|r| r.lock != crate::LockMode::None))
    }

    /// The record's view, with the running step's latest progress from memory.
    fn view(&self, record: &OperationRecord) -> OperationView {
        let mut view = record.view(self.registry().wording(&record.kind));
        let live = self
            .inner
            .local
            .lock()
            .get(&view.id)
            .filter(|run| run.is_claimed)
            .map(|run| (run.progress.snapshot(), run.progress.details()));
        let is_working = view.status.is_active() && view.status != crate::ExecutionStatus::Stuck;
        if let Some((progress, details)) = live
            && is_working
            && !progress.step.is_empty()
        {
            view.step = Some(progress.step);
            view.percent = progress.percent;
            view.sentence = progress.sentence;
            view.facts = details;
        }
        view
    }

    /// Resolves when the runner has stopped after a fatal error, and returns that error; `None`
    /// after a crash injected by a test. The process should then exit, as a database whose disk
    /// fails cannot be trusted.
    pub async fn fatal_error(&self) -> Option<Error> {
        self.inner.aborted.cancelled().await;
        self.inner.fatal.lock().clone()
    }

    /// Whether this runner has taken over the operations of the previous process. Before that, no
    /// runner works on them.
    pub fn has_recovered(&self) -> bool {
        self.inner.recovered.is_cancelled()
    }

    /// Resolves when all tasks of this runner have ended, after a shutdown or a fatal error.
    pub async fn stopped(&self) {
        self.inner.tasks.wait().await;
    }

    /// Stops the runner at once and permanently, and keeps the first fatal error.
    pub(crate) fn abort(&self, why: Option<Error>) {
        if let Some(e) = &why {
            tracing::error!(error = %e, inside = e.internal_detail, "the operations' journal failed; stopping");
        }
        let mut fatal = self.inner.fatal.lock();
        *fatal = fatal.take().or(why);
        self.inner.aborted.cancel();
        self.inner.tasks.close();
    }

    /// How long a step may go without reporting progress before it times out.
    pub fn stall_timeout(&self) -> Duration {
        self.options().stall_timeout
    }

    pub(crate) fn options(&self) -> &RunnerOptions {
        &self.inner.options
    }

    pub(crate) fn now(&self) -> Time {
        self.inner.clock.now()
    }

    pub(crate) fn lease_until(&self) -> Time {
        Time(self.now().micros().saturating_add(self.inner.options.lease.as_micros() as i64))
    }

    pub(crate) fn registry(&self) -> &DynRegistry {
        &self.inner.registry
    }

    pub(crate) fn entry(&self, kind: &str) -> Option<Arc<dyn DynOperation>> {
        self.inner.registry.get(kind)
    }

    /// Subscribes to the IDs of operations that have changed. A slow receiver misses some, so read
    /// their state from the journal.
    pub fn subscribe(&self) -> broadcast::Receiver<OperationId> {
        self.inner.changes.subscribe()
    }

    /// Tells the watchers that the operation has changed.
    pub(crate) fn publish(&self, id: &OperationId) {
        // Fails if there is no subscriber.
        let _ = self.inner.changes.send(id.clone());
    }

    /// Asks the fault injector what happens at this point. Never returns after a crash.
    pub(crate) async fn inject_fault(&self, point: FaultPoint) -> FaultAction {
        let fault = self.inner.options.faults.fault_at(point).await;
        if fault == FaultAction::Crash {
            self.abort(None);
        }
        if self.inner.aborted.is_cancelled() {
            // The task is dropped at this very place.
            std::future::pending::<()>().await;
        }
        fault
    }

    /// Commits a journal write of a run, with the faults that a test injects. Every such write is
    /// committed here.
    pub(crate) async fn commit(
        &self,
        tx: Transaction<'static, Any>,
        point: FaultPoint,
    ) -> std::result::Result<(), CommitError> {
        let stop = |e| Err(CommitError::Stop(RunStop::Journal(e)));
        let fault_before = self
            .inject_fault(FaultPoint { when: FaultTiming::BeforeCommit, ..point.clone() })
            .await;
        if let FaultAction::Fail(e) = fault_before {
            return stop(e);
        }
        tx.commit().await.map_err(|e| match classify_error(&e) {
            DbErrorClass::Conflict => CommitError::Conflict,
            DbErrorClass::Constraint => CommitError::Refused(store_error(e)),
            _ => CommitError::Stop(RunStop::from_sql_error(e)),
        })?;
        let lost = || {
            Error::unavailable(
                ErrorCode::ReplyLost,
                "Mainstay's database did not confirm the change",
            )
        };
        // The commit has succeeded. An injected fault only makes it look as if it had not.
        let fault_after =
            self.inject_fault(FaultPoint { when: FaultTiming::AfterCommit, ..point }).await;
        match (fault_before, fault_after) {
            (FaultAction::LoseReply, _) | (_, FaultAction::LoseReply) => stop(lost()),
            (_, FaultAction::Fail(e)) => stop(e),
            _ => Ok(()),
        }
    }

    /// The error for a caller that waits for the write. If the disk has failed, the runner stops.
    pub(crate) fn write_error(&self, e: sqlx::Error) -> Error {
        match RunStop::from_sql_error(e) {
            RunStop::Fatal(e) => {
                self.abort(Some(e.clone()));
                e
            }
            RunStop::Journal(e) => e,
            RunStop::Lost | RunStop::Shutdown => Error::internal("not a store's error"),
        }
    }

    /// Runs `write` in a transaction and commits it. After a conflict with another writer, it is
    /// retried in a new transaction.
    pub(crate) async fn write<T>(
        &self,
        write: impl for<'a> Fn(&'a mut crate::Tx) -> BoxFuture<'a, Result<T>> + Send + Sync,
    ) -> Result<T> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            if self.inner.aborted.is_cancelled() {
                let stopped = || {
                    Error::unavailable(
                        ErrorCode::StoreFailed,
                        "operations have stopped because Mainstay's database failed; restart Mainstay",
                    )
                };
                return Err(self.inner.fatal.lock().clone().unwrap_or_else(stopped));
            }
            let mut tx = self.inner.journal.begin().await?;
            let committed = match write(&mut tx).await {
                Ok(value) => tx.commit().await.map_err(|e| self.write_error(e)).map(|()| value),
                Err(e) => Err(e),
            };
            match committed {
                Err(e) if e.code == journal::BUSY => conflict_backoff().await,
                other => return other,
            }
        }
        Err(Error::unavailable(journal::BUSY, "Mainstay's database is busy; try again"))
    }
}

/// How many times a write is attempted if it conflicts with other writers.
pub(crate) const MAX_WRITE_ATTEMPTS: u32 = 20;

/// Sleeps for a short random time, so that two writers do not conflict again.
pub(crate) async fn conflict_backoff() {
    tokio::time::sleep(Duration::from_millis(rand::random_range(1..20))).await
}
