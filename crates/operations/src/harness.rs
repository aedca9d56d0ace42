//! The fault tests that every operation must pass.
//!
//! Each test runs the operation repeatedly in a fresh environment, with a fault at one point after
//! the other. The final state must equal that after a run without faults, or that from before the
//! operation. The runner reports its fault points ([`crate::faults`]), so a test finds them all
//! without knowing the operation.
//!
//! To test a rollback, the last step before the point of no return is made to fail, so that every
//! undo runs.
//!
//! A test that passes reports how many points it tried. A test that fails names the point.

mod injection;

use crate::{
    faults::{FaultAction, FaultInjector, FaultPoint, FaultTiming},
    operation::{Step, StepKind, Undo},
    runner::{OperationRunner, RetryPolicy, RunnerOptions},
    view::{ExecutionStatus, OperationView, StepStatus},
};
use async_trait::async_trait;
use injection::PointOccurrence;
use mainstay_model::{Error, ErrorCode, OperationId, Result};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio_util::sync::CancellationToken;

/// A test case: one operation with its setup. Its futures need not be `Send`, as proving that would
/// dominate the tests' compile time.
#[async_trait(?Send)]
pub trait FaultScenario: Send + Sync {
    /// The shared services that the operation's steps use.
    type AppUnderTest: Send + Sync + 'static;

    /// The kind of the operation under test.
    fn kind(&self) -> &'static str;

    /// Creates a fresh environment with everything that the operation needs. Two fresh environments
    /// have equal snapshots.
    async fn set_up(&self) -> Result<Box<dyn ScenarioEnv<Self::AppUnderTest>>>;
}

/// One test environment with its journal. It outlives the runners that start and crash in it.
#[async_trait(?Send)]
pub trait ScenarioEnv<W>: Send + Sync {
    /// Simulates a process start: builds a new runner on the same journal and environment, but does
    /// not start it. The runner must get exactly these `options`, which inject the faults.
    async fn boot(&self, options: RunnerOptions) -> Result<BootedRunner<W>>;

    /// Submits the operation under test to the runner.
    async fn submit(&self, runner: &OperationRunner<W>) -> Result<OperationId>;

    /// The environment's state and the relevant rows as comparable text, without IDs, times and
    /// other values that differ between runs.
    async fn snapshot(&self) -> Result<String>;
}

/// A runner that is not started yet, with its services.
pub struct BootedRunner<W> {
    pub runner: OperationRunner<W>,
    /// Keeps the services alive, as the runner has only a weak reference to them.
    pub app: Arc<W>,
}

/// The result of one fault test that passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultTestReport {
    /// The kind of the operation that was tested.
    pub kind: &'static str,
    /// The name of the fault test.
    pub check: &'static str,
    /// How many fault points were tried.
    pub points: usize,
}

/// Runs all fault tests.
pub async fn run_all<S: FaultScenario>(scenario: &S) -> Result<Vec<FaultTestReport>> {
    let baseline = run_baseline(scenario).await?;
    Ok(vec![
        fail_each_step(scenario, &baseline).await?,
        run_twice(scenario, &baseline).await?,
        crash_everywhere(scenario, &baseline).await?,
        lose_each_reply(scenario, &baseline).await?,
        fail_each_undo(scenario, &baseline).await?,
    ])
}

/// Tests a failure of each step: before it runs and, if it has external effects, also after it.
/// Before the point of no return, the rollback must restore the initial state. From that point on,
/// the operation must get stuck, and a retry must succeed.
pub async fn fail_each_step<S: FaultScenario>(
    scenario: &S,
    baseline: &Baseline,
) -> Result<FaultTestReport> {
    let mut points = 0;
    for (at, step) in baseline.plan.iter().enumerate() {
        for when in failure_timings(step) {
            let label = format!("fail_each_step: {} fails {when:?}", step.name);
            let kind = baseline.kind;
            let name = step.name;
            let script = FaultScript::new(move |p, _| fail_at(p, kind, name, false, when));
            let mut run = ScenarioRun::begin(scenario, script).await?;
            let view = run.finish(&label).await?;
            if baseline.plan[..=at].iter().any(|s| s.point_of_no_return) {
                run.assert_stuck_with_lock(&view, &label).await?;
                run.retry(&label, ExecutionStatus::Succeeded, &baseline.after).await?;
            } else {
                run.assert_ended(&view, &label, ExecutionStatus::Failed, &baseline.before).await?;
            }
            run.shut_down().await;
            points += 1;
        }
    }
    Ok(baseline.report("fail_each_step", points))
}

/// Tests idempotence: runs every `effect` step twice in a row, and then every undo. The final state
/// must be the same as without repetitions.
pub async fn run_twice<S: FaultScenario>(
    scenario: &S,
    baseline: &Baseline,
) -> Result<FaultTestReport> {
    let mut run = ScenarioRun::begin(scenario, FaultScript::new(lose_first_reply)).await?;
    let view = run.finish("run_twice: forward").await?;
    run.assert_ended(
        &view,
        "run_twice: every effect twice",
        ExecutionStatus::Succeeded,
        &baseline.after,
    )
    .await?;
    let mut points = run.script.fired();
    run.shut_down().await;
    if let Some(last_undoable) = baseline.last_undoable() {
        let script = FaultScript::new(move |p: &FaultPoint, n| {
            if last_undoable.is_at(p) { last_undoable.fail() } else { lose_first_reply(p, n) }
        });
        let mut run = ScenarioRun::begin(scenario, script).await?;
        let view = run.finish("run_twice: back").await?;
        run.assert_ended(
            &view,
            "run_twice: every effect and every undo twice",
            ExecutionStatus::Failed,
            &baseline.before,
        )
        .await?;
        points += run.script.fired();
        run.shut_down().await;
    }
    Ok(baseline.report("run_twice", points))
}

/// Tests crash recovery: crashes the runner at every fault point, both forward and in the longest
/// rollback. A new runner must reach the same final state as without a crash. Child operations have
/// scenarios of their own, so they are crashed only after commits.
pub async fn crash_everywhere<S: FaultScenario>(
    scenario: &S,
    baseline: &Baseline,
) -> Result<FaultTestReport> {
    let is_selected =
        |p: &PointOccurrence, kind: &str| p.kind == kind || p.when == FaultTiming::AfterCommit;
    let points = injection::inject_at_each(
        scenario,
        baseline,
        "crash_everywhere",
        &FaultAction::Crash,
        is_selected,
    )
    .await?;
    Ok(baseline.report("crash_everywhere", points))
}

/// Tests lost replies: lets each `effect` step, undo and commit succeed, but reports it as failed.
/// The final state must be the same as without the fault.
pub async fn lose_each_reply<S: FaultScenario>(
    scenario: &S,
    baseline: &Baseline,
) -> Result<FaultTestReport> {
    let is_selected = |p: &PointOccurrence, kind: &str| {
        p.kind == kind
            && matches!(p.when, FaultTiming::AfterEffectBeforeRecord | FaultTiming::AfterCommit)
    };
    let points = injection::inject_at_each(
        scenario,
        baseline,
        "lost_reply",
        &FaultAction::LoseReply,
        is_selected,
    )
    .await?;
    Ok(baseline.report("lost_reply", points))
}

/// Fails each undo in turn. The operation must get stuck and keep its lock, and a retry must
/// restore the initial state.
pub async fn fail_each_undo<S: FaultScenario>(
    scenario: &S,
    baseline: &Baseline,
) -> Result<FaultTestReport> {
    let mut points = 0;
    let Some(last_undoable) = baseline.last_undoable() else {
        return Ok(baseline.report("undo_fails", 0));
    };
    // The step that fails is undone only if it is an effect, as a failed `db` step changes nothing.
    for step in baseline.plan[..=last_undoable.at].iter().filter(|s| {
        s.undo == Undo::Required && (s.name != last_undoable.step || s.kind == StepKind::Effect)
    }) {
        let label = format!("undo_fails: undo of {} fails", step.name);
        let kind = baseline.kind;
        let name = step.name;
        let script = FaultScript::new(move |p: &FaultPoint, _| {
            if last_undoable.is_at(p) {
                last_undoable.fail()
            } else {
                fail_at(p, kind, name, true, FaultTiming::BeforeStep)
            }
        });
        let mut run = ScenarioRun::begin(scenario, script).await?;
        let view = run.finish(&label).await?;
        run.assert_stuck_with_lock(&view, &label).await?;
        run.retry(&label, ExecutionStatus::Failed, &baseline.before).await?;
        run.shut_down().await;
        points += 1;
    }
    Ok(baseline.report("undo_fails", points))
}

fn failure() -> Error {
    Error::failed(ErrorCode::Injected, "the fault harness let it fail")
}

/// A rule that injects a failure if `p` is this moment of this step or undo, and nothing elsewhere.
fn fail_at(p: &FaultPoint, kind: &str, step: &str, undo: bool, when: FaultTiming) -> FaultAction {
    if p.kind == kind && p.step == step && p.undo == undo && p.when == when {
        FaultAction::Fail(failure())
    } else {
        FaultAction::Proceed
    }
}

/// The moments at which a step can fail: before it runs and, for an effect, after it.
fn failure_timings(step: &Step) -> Vec<FaultTiming> {
    match step.kind {
        StepKind::Db => vec![FaultTiming::BeforeStep],
        StepKind::Effect => vec![FaultTiming::BeforeStep, FaultTiming::AfterEffectBeforeRecord],
    }
}

/// Loses the first reply of each effect and each undo.
fn lose_first_reply(p: &FaultPoint, times: usize) -> FaultAction {
    if p.when == FaultTiming::AfterEffectBeforeRecord && times == 0 {
        FaultAction::LoseReply
    } else {
        FaultAction::Proceed
    }
}

/// The last step before the point of no return. Failing it exercises every undo that can run.
#[derive(Debug, Clone, Copy)]
struct LastUndoableStep {
    /// The kind of the operation under test.
    kind: &'static str,
    /// The step's index in `Baseline::plan`.
    at: usize,
    step: &'static str,
    /// The latest moment at which the step can fail.
    when: FaultTiming,
}

impl LastUndoableStep {
    fn is_at(&self, p: &FaultPoint) -> bool {
        p.kind == self.kind && p.step == self.step && !p.undo && p.when == self.when
    }
    fn fail(&self) -> FaultAction {
        FaultAction::Fail(failure())
    }
}

/// The result of a run without faults, with which the other runs are compared.
pub struct Baseline {
    kind: &'static str,
    /// The fault points that the run passed.
    points: Vec<PointOccurrence>,
    /// The steps that were not skipped.
    plan: Vec<Step>,
    /// The environment's snapshot before the operation, which a rollback must restore.
    before: String,
    /// The environment's snapshot after the operation has succeeded.
    after: String,
}

impl Baseline {
    fn report(&self, check: &'static str, points: usize) -> FaultTestReport {
        FaultTestReport { kind: self.kind, check, points }
    }
    /// `None` if no step comes before the point of no return.
    fn last_undoable(&self) -> Option<LastUndoableStep> {
        let end = self.plan.iter().position(|s| s.point_of_no_return).unwrap_or(self.plan.len());
        let at = end.checked_sub(1)?;
        let step = &self.plan[at];
        Some(LastUndoableStep {
            kind: self.kind,
            at,
            step: step.name,
            when: *failure_timings(step).last()?,
        })
    }
}

/// Runs the operation without faults.
pub async fn run_baseline<S: FaultScenario>(scenario: &S) -> Result<Baseline> {
    let kind = scenario.kind();
    let env = scenario.set_up().await?;
    // The initial state, before the operation is submitted.
    let before = env.snapshot().await?;
    let no_faults = FaultScript::new(|_, _| FaultAction::Proceed);
    let mut run = ScenarioRun::start_in(kind, env, no_faults).await?;
    let view = run.finish("undisturbed").await?;
    let after = run.env.snapshot().await?;
    run.assert_ended(&view, "undisturbed", ExecutionStatus::Succeeded, &after).await?;
    let plan = run
        .booted
        .runner
        .steps(kind)
        .ok_or_else(|| mismatch(kind, "undisturbed", "the kind is not registered"))?;
    let needed =
        plan.iter().zip(&view.steps).filter(|(_, seen)| seen.status != StepStatus::Skipped);
    let plan = needed.map(|(step, _)| *step).collect();
    let points = injection::occurrences(run.script.seen());
    run.shut_down().await;
    Ok(Baseline { kind, points, plan, before, after })
}

fn mismatch(kind: &str, label: &str, what: impl std::fmt::Display) -> Error {
    Error::failed(ErrorCode::Harness, format!("{kind}, {label}: {what}"))
}

type Rule = Box<dyn Fn(&FaultPoint, usize) -> FaultAction + Send + Sync>;

/// Injects faults by a rule, which gets the point and how often it was passed before.
struct FaultScript {
    rule: Mutex<Rule>,
    /// Every point that the runner has passed, in order.
    seen: Mutex<Vec<FaultPoint>>,
    /// The number of faults that were injected.
    hits: AtomicUsize,
}

impl FaultScript {
    fn new(
        rule: impl Fn(&FaultPoint, usize) -> FaultAction + Send + Sync + 'static,
    ) -> Arc<FaultScript> {
        Arc::new(FaultScript {
            rule: Mutex::new(Box::new(rule)),
            seen: Mutex::default(),
            hits: AtomicUsize::new(0),
        })
    }
    fn disable(&self) {
        *self.rule.lock() = Box::new(|_, _| FaultAction::Proceed);
    }
    fn fired(&self) -> usize {
        self.hits.load(Ordering::SeqCst)
    }
    fn seen(&self) -> Vec<FaultPoint> {
        self.seen.lock().clone()
    }
}

#[async_trait]
impl FaultInjector for FaultScript {
    async fn fault_at(&self, point: FaultPoint) -> FaultAction {
        let times = {
            let mut seen = self.seen.lock();
            let times = seen.iter().filter(|p| **p == point).count();
            seen.push(point.clone());
            times
        };
        let fault = (*self.rule.lock())(&point, times);
        if fault != FaultAction::Proceed {
            self.hits.fetch_add(1, Ordering::SeqCst);
        }
        fault
    }
}

/// How long one run may take before it counts as hanging.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);

/// One run of an operation in one environment, with a new runner after each crash.
struct ScenarioRun<W> {
    kind: &'static str,
    env: Box<dyn ScenarioEnv<W>>,
    script: Arc<FaultScript>,
    booted: BootedRunner<W>,
    shutdown: CancellationToken,
    id: OperationId,
}

fn options(script: &Arc<FaultScript>) -> RunnerOptions {
    let ms = Duration::from_millis;
    RunnerOptions {
        faults: script.clone(),
        retry: RetryPolicy { max_attempts: 3, base: ms(1), max: ms(4) },
        shutdown_grace: ms(100),
        cancel_grace: ms(200),
        poll_interval: ms(10),
        ..RunnerOptions::default()
    }
}

async fn boot<W: Send + Sync + 'static>(
    env: &dyn ScenarioEnv<W>,
    script: &Arc<FaultScript>,
) -> Result<(BootedRunner<W>, CancellationToken)> {
    let booted = env.boot(options(script)).await?;
    booted.runner.set_app(Arc::downgrade(&booted.app));
    Ok((booted, CancellationToken::new()))
}

impl<W: Send + Sync + 'static> ScenarioRun<W> {
    /// Starts the operation in a fresh environment.
    async fn begin<S: FaultScenario<AppUnderTest = W>>(
        scenario: &S,
        script: Arc<FaultScript>,
    ) -> Result<ScenarioRun<W>> {
        Self::start_in(scenario.kind(), scenario.set_up().await?, script).await
    }

    /// Boots a runner in `env`, submits the operation, and starts the runner.
    async fn start_in(
        kind: &'static str,
        env: Box<dyn ScenarioEnv<W>>,
        script: Arc<FaultScript>,
    ) -> Result<ScenarioRun<W>> {
        let (booted, shutdown) = boot(&*env, &script).await?;
        let id = env.submit(&booted.runner).await?;
        booted.runner.start(shutdown.clone()).await;
        Ok(ScenarioRun { kind, env, script, booted, shutdown, id })
    }

    fn mismatch(&self, label: &str, what: impl std::fmt::Display) -> Error {
        mismatch(self.kind, label, what)
    }

    /// Runs until the operation has ended or is stuck, with a new runner after each crash.
    async fn finish(&mut self, label: &str) -> Result<OperationView> {
        match tokio::time::timeout(RUN_TIMEOUT, self.run()).await {
            Ok(view) => view,
            Err(_) => Err(self.mismatch(
                label,
                format!(
                    "still {:?} after {RUN_TIMEOUT:?}",
                    self.booted.runner.get(&self.id).await?
                ),
            )),
        }
    }

    /// Does the work of `finish`, without a timeout.
    async fn run(&mut self) -> Result<OperationView> {
        loop {
            let view = tokio::select! {
                biased;
                _ = self.booted.runner.fatal_error() => None,
                view = self.booted.runner.wait(&self.id) => Some(view?),
            };
            // The runner may have died in the commit that ended the operation.
            if let Some(view) =
                view.filter(|v| v.status.is_final() || v.status == ExecutionStatus::Stuck)
            {
                return Ok(view);
            }
            self.booted.runner.stopped().await;
            (self.booted, self.shutdown) = boot(&*self.env, &self.script).await?;
            self.booted.runner.start(self.shutdown.clone()).await;
        }
    }

    /// Checks that the operation ended with `status`, that the environment's snapshot equals
    /// `expected`, and that the lock is free.
    async fn assert_ended(
        &self,
        view: &OperationView,
        label: &str,
        status: ExecutionStatus,
        expected: &str,
    ) -> Result<()> {
        if view.status != status {
            let why = view.error.as_ref().map_or("no error".into(), |e| format!("{}: {e}", e.code));
            return Err(self.mismatch(
                label,
                format!(
                    "ended as {:?} instead of {status:?} ({why}; {})",
                    view.status, view.sentence
                ),
            ));
        }
        let found = self.env.snapshot().await?;
        if found != expected {
            return Err(self.mismatch(
                label,
                format!(
                    "the world is not what it must be\n--- expected\n{expected}\n--- found\n{found}"
                ),
            ));
        }
        if let Some(key) = &view.cluster_key
            && let Some(holder) = self.booted.runner.lock_holder(key).await?
        {
            return Err(self
                .mismatch(label, format!("{} ({}) still holds the lock", holder.kind, holder.id)));
        }
        Ok(())
    }

    /// Checks that the operation is stuck with an error, and still holds its lock if it took one.
    async fn assert_stuck_with_lock(&self, view: &OperationView, label: &str) -> Result<()> {
        if view.status != ExecutionStatus::Stuck || view.error.is_none() {
            return Err(self.mismatch(
                label,
                format!("is {:?} ({}) instead of stuck with an error", view.status, view.sentence),
            ));
        }
        if !self.booted.runner.holds_lock(&self.id).await? {
            return Ok(());
        }
        let Some(key) = &view.cluster_key else { return Ok(()) };
        match self.booted.runner.lock_holder(key).await? {
            Some(holder) if holder.id == self.id => Ok(()),
            other => Err(self.mismatch(
                label,
                format!("stuck, but the lock is held by {:?}", other.map(|h| h.kind)),
            )),
        }
    }

    /// Removes the fault, retries the operation, and checks how it ends.
    async fn retry(&mut self, label: &str, status: ExecutionStatus, expected: &str) -> Result<()> {
        self.script.disable();
        self.booted.runner.retry(&self.id, "harness").await?;
        let view = self.finish(label).await?;
        self.assert_ended(&view, &format!("{label}, then retry"), status, expected).await
    }

    async fn shut_down(self) {
        self.shutdown.cancel();
        self.booted.runner.stopped().await;
    }
}

impl<W> Drop for ScenarioRun<W> {
    /// Stops the runner, also after a failed test.
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}
