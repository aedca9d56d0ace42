//! The contract of an operation: its kind, its table of steps, and the methods that run and undo
//! them.

use crate::{
    lock::LockMode,
    step_effects::StepEffects,
    step_table::{StepEnum, StepTable},
    wording::Wording,
};
use async_trait::async_trait;
use mainstay_model::{Action, Error, OperationId, Result};
use serde::{Serialize, de::DeserializeOwned};
use std::sync::Arc;

/// The transaction in which a `db` step runs. It is the journal's own, so the step's writes and the
/// record that it ran commit together.
pub type Tx = sqlx::AnyConnection;

/// Whether a step runs in the journal's database transaction, or has effects outside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    /// Runs in the journal's own transaction, so it commits exactly once.
    Db,
    /// Changes something outside the database. Runs at least once, never inside a transaction, and
    /// must be idempotent.
    Effect,
}

/// How a step is rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undo {
    /// [`Operation::undo`] (or [`Operation::undo_db`] for a `db` step) is called with the step.
    Required,
    /// The step has no undo. The text gives the reason.
    NotNeeded(&'static str),
}

/// One step of an operation. Users see it before it runs, so give it a readable name:
/// `stop_writes`, `wait_for_position`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// The step's identifier in the journal, such as `stop_writes`.
    pub name: &'static str,
    /// Whether the step runs in the journal's transaction, or has effects outside the database.
    pub kind: StepKind,
    /// Whether a rollback undoes the step, or why it has no undo.
    pub undo: Undo,
    /// From the moment this step starts the operation only goes forward.
    pub point_of_no_return: bool,
    /// From this step on, clients may be paused or refused. [`Operation::check`] runs just before
    /// the first such step.
    pub disrupts: bool,
    /// Whether the nodes' real roles or data may differ from what the control plane has stored
    /// during this step. Such steps are consecutive, and that state lasts from the start of the
    /// first to the end of the last.
    pub diverges: bool,
    /// Whether the step was added after its operation was released. An unfinished operation that
    /// was started without the step continues, and skips it.
    pub is_added: bool,
    /// The feature that the operation's subject must have for users to see the step, such as
    /// replicas. See [`OperationListener::has_feature`].
    pub shown_with: Option<&'static str>,
    /// What the step does, in words for users. Progress and `--dry-run` show it.
    pub title: &'static str,
}

impl Step {
    /// A step that runs in the journal's transaction, and so commits exactly once.
    pub const fn db(name: &'static str, title: &'static str, undo: Undo) -> Self {
        Step {
            name,
            kind: StepKind::Db,
            undo,
            point_of_no_return: false,
            disrupts: false,
            diverges: false,
            is_added: false,
            shown_with: None,
            title,
        }
    }
    /// A step that changes something outside the database, and must be idempotent.
    pub const fn effect(name: &'static str, title: &'static str, undo: Undo) -> Self {
        Step {
            name,
            kind: StepKind::Effect,
            undo,
            point_of_no_return: false,
            disrupts: false,
            diverges: false,
            is_added: false,
            shown_with: None,
            title,
        }
    }
    /// Marks the step as the point of no return.
    pub const fn no_return(mut self) -> Self {
        self.point_of_no_return = true;
        self
    }
    /// Marks the step as one from which on clients may be paused or refused.
    pub const fn disrupts(mut self) -> Self {
        self.disrupts = true;
        self
    }
    /// Marks the step as one during which node roles or data may differ from what the control plane
    /// has stored.
    pub const fn diverges(mut self) -> Self {
        self.diverges = true;
        self
    }
    /// Marks the step as one that earlier releases of the operation do not have.
    pub const fn added(mut self) -> Self {
        self.is_added = true;
        self
    }
    /// Hides the step from users unless the operation's subject has this feature. The step still
    /// runs, so a subject that gets the feature after the submission is not harmed.
    pub const fn shown_with(mut self, feature: &'static str) -> Self {
        self.shown_with = Some(feature);
        self
    }
}

/// A durable operation: an ordered list of steps that continues after a crash.
///
/// It does not use `async_trait`, which makes the compiler prove again for each method that
/// everything it calls is `Send`.
pub trait Operation: Send + Sync + 'static {
    /// The shared services that steps use, as `cx.app`.
    type AppState: Send + Sync + 'static;
    /// The request and the results of earlier steps. It is the only data passed between steps, and
    /// is stored after each one.
    type State: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// The enum that [`steps!`](crate::steps) defines, or a `ChainedSteps` of two.
    type Steps: StepTable;

    /// The operation's name in the journal and the registry.
    const KIND: &'static str;
    /// The words with which users read about the operation.
    const WORDING: Wording;
    /// The version of the operation's steps. Increase it when they change their meaning. An
    /// unfinished operation of another version becomes stuck instead of continuing.
    const VERSION: i64 = 1;
    /// All steps of the operation, in their order.
    const STEPS: &'static [Step] = <Self::Steps as StepTable>::ALL;
    /// The lock that the operation takes on its subject by default. As a child it takes none.
    const LOCK: LockMode = LockMode::Exclusive;
    /// Whether the operation, while stuck, is abandoned automatically for another one that needs
    /// its lock. That never happens while node roles or data differ from what is stored
    /// ([`Step::diverges`]).
    const PREEMPTIBLE: bool = false;

    /// Checks preconditions: an error if the operation could not finish now. Changes nothing. Runs
    /// before clients are disrupted.
    fn check(
        &self,
        app: &Self::AppState,
        state: &Self::State,
    ) -> impl Future<Output = Result<()>> + Send {
        const {
            assert!(
                !any_disrupts(Self::STEPS),
                "an operation that disrupts clients must implement `check`"
            )
        };
        let _ = (app, state);
        std::future::ready(Ok(()))
    }

    /// Runs an `effect` step. It may be repeated after a crash or an error, so it must be
    /// idempotent.
    fn effect(
        &self,
        step: EffectStep<Self>,
        cx: &StepContext<Self::AppState>,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Runs a `db` step in the journal's transaction.
    fn db(
        &self,
        step: DbStep<Self>,
        cx: &StepContext<Self::AppState>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (cx, tx, state);
        assert_no_steps(step)
    }

    /// Undoes an `effect` step, also one that failed or was interrupted halfway. Must be
    /// idempotent.
    fn undo(
        &self,
        step: UndoEffectStep<Self>,
        cx: &StepContext<Self::AppState>,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (cx, state);
        assert_no_steps(step)
    }

    /// Undoes a committed `db` step in the journal's transaction.
    fn undo_db(
        &self,
        step: UndoDbStep<Self>,
        cx: &StepContext<Self::AppState>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (cx, tx, state);
        assert_no_steps(step)
    }

    /// Runs in the transaction that records the outcome: succeeded, failed (after the rollback),
    /// cancelled, stuck or abandoned. Use it, for example, to mark a backup's row as failed. It
    /// runs again when a stuck operation gets its next outcome.
    fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<Self::AppState>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (end, cx, tx, state);
        std::future::ready(Ok(()))
    }

    /// Whether this request needs the step. Asked at submission: a step that is not needed is
    /// skipped from the start.
    fn needs_step(&self, step: Self::Steps, state: &Self::State) -> bool {
        let _ = (step, state);
        true
    }

    /// The names of the steps that this request does not need, according to `needs_step`.
    fn skipped_steps(&self, state: &Self::State) -> Vec<&'static str> {
        step_names::<Self::Steps>(|step| !self.needs_step(step, state))
    }

    /// Whether to hide the step from users, because it is not expected to do what its title says. A
    /// hidden step still runs, and keeps its role as the point of no return. Asked at submission,
    /// and again after each step for as long as the step is hidden.
    fn hides_step(&self, step: Self::Steps, state: &Self::State) -> bool {
        let _ = (step, state);
        false
    }

    /// The names of the steps that users do not see, according to `hides_step`.
    fn hidden_steps(&self, state: &Self::State) -> Vec<&'static str> {
        step_names::<Self::Steps>(|step| self.hides_step(step, state))
    }

    /// The result for a caller that waits for the operation, for example the ID of the new object.
    fn output(&self, state: &Self::State) -> impl Serialize {
        let _ = state;
        serde_json::Value::Null
    }
}

/// The enum of the `effect` steps of the operation `O`.
pub type EffectStep<O> = <<O as Operation>::Steps as StepTable>::Effect;
/// The enum of the `db` steps of the operation `O`.
pub type DbStep<O> = <<O as Operation>::Steps as StepTable>::Db;
/// The enum of the `effect` steps of the operation `O` that have an undo.
pub type UndoEffectStep<O> = <<O as Operation>::Steps as StepTable>::UndoEffect;
/// The enum of the `db` steps of the operation `O` that have an undo.
pub type UndoDbStep<O> = <<O as Operation>::Steps as StepTable>::UndoDb;

/// The names of the steps for which `is_selected` is true.
fn step_names<S: StepTable>(is_selected: impl Fn(S) -> bool) -> Vec<&'static str> {
    let names = S::ALL.iter().map(|step| step.name);
    names.filter(|name| S::parse(name).is_some_and(&is_selected)).collect()
}

/// Fails the build if an operation leaves out a method for which it has steps.
fn assert_no_steps<S: StepEnum>(_: S) -> std::future::Ready<Result<()>> {
    const { assert!(S::COUNT == 0, "an operation has steps for a method that it does not implement") };
    std::future::ready(Ok(()))
}

const fn any_disrupts(steps: &[Step]) -> bool {
    match steps {
        [] => false,
        [first, rest @ ..] => first.disrupts || any_disrupts(rest),
    }
}

/// The outcome of an operation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum OperationOutcome<'a> {
    Succeeded,
    /// Failed and fully undone.
    Failed(&'a Error),
    /// Cancelled and fully undone.
    Cancelled,
    /// Failed past the point of no return, failed in an undo, or was interrupted. A user must
    /// retry, skip or abandon it.
    Stuck(&'a Error),
    /// Given up while it was stuck.
    Abandoned,
}

/// What a backup or a restore stores in place of an error if its operation was cancelled.
pub const CANCELLED: &str = "cancelled";

impl OperationOutcome<'_> {
    /// Why the operation did not succeed; `None` if it did.
    pub fn failure(&self) -> Option<String> {
        match self {
            OperationOutcome::Succeeded => None,
            OperationOutcome::Failed(e) | OperationOutcome::Stuck(e) => Some(e.message.clone()),
            OperationOutcome::Cancelled => Some(CANCELLED.into()),
            OperationOutcome::Abandoned => Some("abandoned".into()),
        }
    }

    /// What the text of [`Self::failure`] advises.
    pub fn failure_actions(&self) -> Vec<Action> {
        match self {
            OperationOutcome::Failed(e) | OperationOutcome::Stuck(e) => e.actions.clone(),
            _ => vec![],
        }
    }
}

/// An operation that ends or gets stuck, as the [`OperationListener`] sees it.
#[derive(Debug, Clone, Copy)]
pub struct EndedOperation<'a> {
    pub id: &'a OperationId,
    /// The operation's kind, such as `back_up`.
    pub kind: &'a str,
    /// The ID of the project of the operation's subject, if it has one.
    pub project: Option<&'a str>,
    /// The name of the cluster or group that the operation worked on, if it has a subject.
    pub cluster: Option<&'a str>,
    /// The lock key of the operation's subject, if it has one: usually the cluster's ID.
    pub lock_key: Option<&'a str>,
    /// The parent, if this is a child operation.
    pub parent: Option<&'a OperationId>,
    /// The user or token that requested the operation, or Mainstay itself.
    pub requested_by: &'a str,
    /// The operation's `State` as JSON: its request and the results of its steps.
    pub state: &'a serde_json::Value,
    pub outcome: OperationOutcome<'a>,
}

/// An operation that has disrupted clients and did not run all its steps: a user skipped one, or
/// the operation was abandoned.
#[derive(Debug, Clone, Copy)]
pub struct UnfinishedOperation<'a> {
    /// The operation's kind, such as `promote`.
    pub kind: &'a str,
    /// The lock key of the operation's subject, if it has one.
    pub lock_key: Option<&'a str>,
    /// Whether the operation has no parent. If so, no parent goes on working on its cluster after
    /// it.
    pub is_top_level: bool,
    /// Whether the operation was abandoned while node roles or data differed from what is stored.
    pub is_diverged: bool,
}

/// Hooks that run for operations of every kind, in addition to each operation's own `finished`.
#[async_trait]
pub trait OperationListener<W>: Send + Sync + 'static {
    /// Called when an operation ends or gets stuck, but not when it is abandoned. Runs after
    /// [`Operation::finished`] in the same transaction. An error fails that transaction, so write
    /// only what must not be lost.
    async fn on_ended(&self, ended: &EndedOperation<'_>, app: &W, tx: &mut Tx) -> Result<()>;

    /// Runs after [`Operation::finished`] in the transaction that ends the operation, if it has
    /// disrupted clients and was abandoned or had a step skipped by a user.
    async fn on_unfinished(
        &self,
        _unfinished: &UnfinishedOperation<'_>,
        _app: &W,
        _tx: &mut Tx,
    ) -> Result<()> {
        Ok(())
    }

    /// Called after a forced cancel has dropped the running steps of these operations. Stop the
    /// work that they started elsewhere.
    async fn on_interrupted(&self, _operations: &[OperationId], _app: &W) {}

    /// Whether the subject with this lock key has a feature that [`Step::shown_with`] names. Asked
    /// in the transaction that submits an operation.
    async fn has_feature(
        &self,
        _lock_key: &str,
        _feature: &str,
        _app: &W,
        _tx: &mut Tx,
    ) -> Result<bool> {
        Ok(true)
    }
}

/// The context of a running step: the shared services, and the calls to its runner.
pub struct StepContext<W> {
    /// The shared services. In the control plane, this is the `App`.
    pub app: Arc<W>,
    /// The ID of the operation that the step belongs to.
    pub operation: OperationId,
    /// The fencing token to send with every effect. It grows each time a runner adopts any
    /// operation, also across restarts and after the database was restored from an older copy.
    pub generation: i64,
    /// The user or token that requested the operation, or Mainstay itself.
    pub requested_by: String,
    pub(crate) handle: Arc<dyn RunnerHandle>,
    /// Which steps may have had an effect so far.
    pub(crate) effects: StepEffects,
}

impl<W> Clone for StepContext<W> {
    fn clone(&self) -> Self {
        self.with_app(self.app.clone())
    }
}

impl<W> StepContext<W> {
    /// Returns the context of the same step with other shared services.
    pub(crate) fn with_app<A>(&self, app: Arc<A>) -> StepContext<A> {
        StepContext {
            app,
            operation: self.operation.clone(),
            generation: self.generation,
            requested_by: self.requested_by.clone(),
            handle: self.handle.clone(),
            effects: self.effects.clone(),
        }
    }
    /// Reports the step's progress: the fraction done (0 to 1, if known) and a message. This is
    /// also the heartbeat that keeps the step from counting as stalled. Cheap to call often.
    pub fn progress(&self, fraction: Option<f64>, message: &str) {
        self.handle.progress(fraction, message);
    }
    /// Sets machine-readable details of the running step, so that clients need not parse its
    /// message. Call it before `progress`.
    pub fn set_details(&self, details: impl Serialize) {
        self.handle.set_details(serde_json::to_value(details).unwrap_or_default());
    }
    /// Marks the step as having stopped making progress, and returns a timeout error with this
    /// message. The step is not retried, as it would only wait again.
    pub fn mark_stalled(&self, sentence: impl Into<String>) -> Error {
        self.handle.set_stalled();
        Error::timed_out(sentence)
    }
    /// Whether the step may have had an effect that was not undone.
    pub fn may_have_run(&self, step: impl StepEnum) -> bool {
        self.effects.may_have_run.contains(&step.name())
    }
    /// Whether the step has completed or was skipped, and the operation is not rolling back.
    pub fn has_passed(&self, step: impl StepEnum) -> bool {
        self.effects.passed.contains(&step.name())
    }
    /// Becomes true when the operation was cancelled and can still be undone.
    pub fn is_cancelled(&self) -> bool {
        self.handle.is_cancelled()
    }
    /// Resolves when [`StepContext::is_cancelled`] becomes true.
    pub async fn cancelled(&self) {
        self.handle.cancelled().await
    }
    /// Lets another operation start: until the returned guard is dropped, this one does not count
    /// towards the runner's `max_parallel`. Use it during long waits.
    pub fn release_slot(&self) -> ReleasedSlot {
        self.handle.set_waiting(true);
        ReleasedSlot(self.handle.clone())
    }
    /// Runs a child operation under this one's lock, waits for its end, and returns its output.
    /// `key` makes the call idempotent: a child with that key is reused unless it failed or was
    /// cancelled. A failed child is this step's error, and a stuck child makes this operation stuck
    /// too.
    pub async fn run_child(
        &self,
        key: &str,
        kind: &str,
        state: serde_json::Value,
    ) -> Result<serde_json::Value> {
        self.handle.run_child(key, kind, state).await
    }
    /// Takes the exclusive lock on the operation's cluster or other subject, if it was submitted
    /// without one, and holds it to the end. Waits for the other operations on that subject. An
    /// error if the lock's holder is stuck and cannot be abandoned automatically.
    pub async fn lock_exclusive(&self) -> Result<()> {
        self.handle.lock_exclusive().await
    }
}

/// The guard from `StepContext::release_slot`. Until it is dropped, the operation does not count
/// towards `max_parallel`.
pub struct ReleasedSlot(Arc<dyn RunnerHandle>);

impl Drop for ReleasedSlot {
    fn drop(&mut self) {
        self.0.set_waiting(false);
    }
}

/// The runner's side of a [`StepContext`].
#[async_trait]
pub(crate) trait RunnerHandle: Send + Sync {
    fn progress(&self, fraction: Option<f64>, sentence: &str);
    fn set_details(&self, details: serde_json::Value);
    fn set_stalled(&self);
    fn is_cancelled(&self) -> bool;
    fn set_waiting(&self, is_waiting: bool);
    async fn cancelled(&self);
    async fn run_child(
        &self,
        key: &str,
        kind: &str,
        state: serde_json::Value,
    ) -> Result<serde_json::Value>;
    async fn lock_exclusive(&self) -> Result<()>;
}
