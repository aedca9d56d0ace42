//! What an operation is: a kind, a table of steps, and one function for each way of running them.

use crate::{
    extent::Extent,
    lock::Lock,
    step_table::{StepEnum, StepTable},
};
use async_trait::async_trait;
use mainstay_model::{Error, OperationId, Result};
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, sync::Arc};

/// The transaction a `db` step runs in: the journal's own, so that what the step writes and the
/// note that it ran are committed together.
pub type Tx = sqlx::AnyConnection;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    /// Runs in the journal's own transaction: exactly once.
    Db,
    /// Touches the world: at least once, idempotent, never inside a transaction.
    Effect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undo {
    /// [`Operation::undo`] (or [`Operation::undo_db`] for a `db` step) is called with the step.
    With,
    /// Nothing is to be undone, and why.
    Nothing(&'static str),
}

/// One row of an operation's table. Shown to people before it runs, so the name is theirs to read:
/// `stop_writes`, `wait_for_position`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub name: &'static str,
    pub kind: StepKind,
    pub undo: Undo,
    /// From the moment this step starts the operation only goes forward.
    pub point_of_no_return: bool,
    /// From this step on, clients may be paused or refused. [`Operation::check`] runs just before the first such step.
    pub disrupts: bool,
    /// One of the consecutive steps between which roles or data differ from the records.
    pub diverges: bool,
    /// What the step does, for `--dry-run`.
    pub title: &'static str,
}

impl Step {
    pub const fn db(name: &'static str, title: &'static str, undo: Undo) -> Self {
        Step { name, kind: StepKind::Db, undo, point_of_no_return: false, disrupts: false, diverges: false, title }
    }
    pub const fn effect(name: &'static str, title: &'static str, undo: Undo) -> Self {
        Step { name, kind: StepKind::Effect, undo, point_of_no_return: false, disrupts: false, diverges: false, title }
    }
    pub const fn no_return(mut self) -> Self {
        self.point_of_no_return = true;
        self
    }
    pub const fn disrupts(mut self) -> Self {
        self.disrupts = true;
        self
    }
    pub const fn diverges(mut self) -> Self {
        self.diverges = true;
        self
    }
}

/// A durable operation over the services `W` (its world).
///
/// Without `async_trait`, for whose every method the compiler proves again that all it calls is `Send`.
pub trait Operation: Send + Sync + 'static {
    type World: Send + Sync + 'static;
    /// What was asked for and what the steps found out: the only thing carried between steps.
    /// It is stored after each step.
    type State: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// The enum that [`steps!`](crate::steps) defines, or a [`Chain`](crate::Chain) of two.
    type Steps: StepTable;

    const KIND: &'static str;
    /// Bumped when steps change their meaning; a journal entry of another version is stuck, never
    /// guessed at.
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = <Self::Steps as StepTable>::ALL;
    /// What it locks when a person asks for it.
    const LOCK: Lock = Lock::Exclusive;
    /// Whether another operation that needs the lock may take its place while it is stuck, which abandons it. It never does
    /// while roles or data differ from the records ([`Step::diverges`]).
    const GIVES_WAY: bool = false;

    /// An error if the operation could not finish now. It changes nothing, and runs before clients are disturbed.
    fn check(&self, world: &Self::World, state: &Self::State) -> impl Future<Output = Result<()>> + Send {
        const { assert!(!any_disrupts(Self::STEPS), "an operation that disrupts clients must implement `check`") };
        let _ = (world, state);
        std::future::ready(Ok(()))
    }

    fn effect(&self, step: EffectOf<Self>, cx: &Cx<Self::World>, state: &mut Self::State) -> impl Future<Output = Result<()>> + Send;

    fn db(&self, step: DbOf<Self>, cx: &Cx<Self::World>, tx: &mut Tx, state: &mut Self::State) -> impl Future<Output = Result<()>> + Send {
        let _ = (cx, tx, state);
        without_steps(step)
    }

    fn undo(&self, step: UndoEffectOf<Self>, cx: &Cx<Self::World>, state: &mut Self::State) -> impl Future<Output = Result<()>> + Send {
        let _ = (cx, state);
        without_steps(step)
    }

    fn undo_db(
        &self,
        step: UndoDbOf<Self>,
        cx: &Cx<Self::World>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (cx, tx, state);
        without_steps(step)
    }

    /// Runs in the transaction that ends the operation, whatever the end: `succeeded`, `failed`
    /// (after everything was undone), `cancelled`, `stuck` or `abandoned`. The place for "the
    /// backup's row says failed and why".
    fn finished(
        &self,
        end: End<'_>,
        cx: &Cx<Self::World>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (end, cx, tx, state);
        std::future::ready(Ok(()))
    }

    /// Whether there is anything to do in this step for what was asked. One that is not needed is never shown as
    /// work: it is skipped from the beginning.
    fn needs(&self, step: Self::Steps, state: &Self::State) -> bool {
        let _ = (step, state);
        true
    }

    /// The names of the steps that are not needed.
    fn idle_steps(&self, state: &Self::State) -> Vec<&'static str> {
        let names = Self::STEPS.iter().map(|step| step.name);
        names.filter(|name| <Self::Steps as StepEnum>::parse(name).is_some_and(|step| !self.needs(step, state))).collect()
    }

    /// What a waiting caller gets: the id of the finished object, say.
    fn output(&self, state: &Self::State) -> impl Serialize {
        let _ = state;
        serde_json::Value::Null
    }
}

pub type EffectOf<O> = <<O as Operation>::Steps as StepTable>::Effect;
pub type DbOf<O> = <<O as Operation>::Steps as StepTable>::Db;
pub type UndoEffectOf<O> = <<O as Operation>::Steps as StepTable>::UndoEffect;
pub type UndoDbOf<O> = <<O as Operation>::Steps as StepTable>::UndoDb;

/// Fails the build if an operation leaves out a method for which it has steps.
fn without_steps<S: StepEnum>(_: S) -> std::future::Ready<Result<()>> {
    const { assert!(S::COUNT == 0, "an operation has steps for a method that it does not implement") };
    std::future::ready(Ok(()))
}

const fn any_disrupts(steps: &[Step]) -> bool {
    match steps {
        [] => false,
        [first, rest @ ..] => first.disrupts || any_disrupts(rest),
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum End<'a> {
    Succeeded,
    /// Failed and fully undone.
    Failed(&'a Error),
    Cancelled,
    /// Failed past the point of no return, or an undo failed: a person must choose.
    Stuck(&'a Error),
    /// A person gave it up while it was stuck.
    Abandoned,
}

/// What a backup or a restore stores in place of an error if its operation was cancelled.
pub const CANCELLED: &str = "cancelled";

impl End<'_> {
    /// Why the operation did not succeed; `None` if it did.
    pub fn failure(&self) -> Option<String> {
        match self {
            End::Succeeded => None,
            End::Failed(e) | End::Stuck(e) => Some(e.message.clone()),
            End::Cancelled => Some(CANCELLED.into()),
            End::Abandoned => Some("abandoned".into()),
        }
    }
}

/// An operation as it ends or gets stuck, for the [`Listener`].
#[derive(Debug, Clone, Copy)]
pub struct Ended<'a> {
    pub id: &'a OperationId,
    pub kind: &'a str,
    /// Of its subject, where it has one.
    pub project: Option<&'a str>,
    pub cluster: Option<&'a str>,
    pub key: Option<&'a str>,
    /// The operation it was a part of.
    pub parent: Option<&'a OperationId>,
    pub requested_by: &'a str,
    pub state: &'a serde_json::Value,
    pub end: End<'a>,
}

/// An operation that has disturbed clients, and of which a user or another operation has skipped a step or given up the rest.
#[derive(Debug, Clone, Copy)]
pub struct Unfinished<'a> {
    pub kind: &'a str,
    /// Of its subject, where it has one.
    pub key: Option<&'a str>,
    /// Whether it has ended and has no parent, so that no operation works on the subject any more.
    pub is_last: bool,
    /// Whether it has ended while roles or data differed from the records.
    pub is_diverged: bool,
}

/// Told of every end there is, beside the operation itself.
#[async_trait]
pub trait Listener<W>: Send + Sync + 'static {
    /// Runs after [`Operation::finished`] in the same transaction, so that what is noted here and the
    /// end itself are committed together. An error is the end's error: only what must not be lost
    /// belongs here.
    async fn ended(&self, ended: &Ended<'_>, world: &W, tx: &mut Tx) -> Result<()>;

    /// Runs in the transaction of the skip, or in that of the abandonment after [`Operation::finished`].
    async fn left_unfinished(&self, _unfinished: &Unfinished<'_>, _world: &W, _tx: &mut Tx) -> Result<()> {
        Ok(())
    }

    /// The running steps of these operations were dropped. What they have started elsewhere should be stopped too.
    async fn interrupted(&self, _operations: &[OperationId], _world: &W) {}
}

/// What a step is given besides its state.
pub struct Cx<W> {
    pub world: Arc<W>,
    pub operation: OperationId,
    /// Grows with every adoption of any operation, across restarts and even an older store: the
    /// fencing number that goes with every effect.
    pub generation: i64,
    pub requested_by: String,
    pub(crate) handle: Arc<dyn Handle>,
    pub(crate) extent: Extent,
}

impl<W> Clone for Cx<W> {
    fn clone(&self) -> Self {
        Cx {
            world: self.world.clone(),
            operation: self.operation.clone(),
            generation: self.generation,
            requested_by: self.requested_by.clone(),
            handle: self.handle.clone(),
            extent: self.extent.clone(),
        }
    }
}

impl<W> Cx<W> {
    /// Says how far the running step is (0 to 1, where known) in one sentence. Also the heartbeat:
    /// a step that says something is not stalled. Cheap to call often.
    pub fn progress(&self, part: Option<f64>, sentence: &str) {
        self.handle.progress(part, sentence);
    }
    /// What programs need to know of the running step, so that they do not read its sentence. Set it before that.
    pub fn set_facts(&self, facts: impl Serialize) {
        self.handle.set_facts(serde_json::to_value(facts).unwrap_or_default());
    }
    /// The error for a wait that has seen no progress for too long. The step is not tried again, as it would only wait again.
    pub fn stalled(&self, sentence: impl Into<String>) -> Error {
        self.handle.set_stalled();
        Error::timed_out(sentence)
    }
    /// Whether the step may have had an effect that was not undone.
    pub fn has_begun(&self, step: impl StepEnum) -> bool {
        self.extent.begun.contains(&step.name())
    }
    /// Whether the step has completed or was skipped, and the operation has not turned back.
    pub fn has_passed(&self, step: impl StepEnum) -> bool {
        self.extent.passed.contains(&step.name())
    }
    /// Becomes true when the operation was cancelled and can still be undone.
    pub fn is_cancelled(&self) -> bool {
        self.handle.is_cancelled()
    }
    /// Resolves when [`Cx::is_cancelled`] becomes true.
    pub async fn cancelled(&self) {
        self.handle.cancelled().await
    }
    /// While the returned value exists, the operation does not count towards the limit of operations that run at once.
    /// For waiting.
    pub fn aside(&self) -> Aside {
        self.handle.set_aside(true);
        Aside(self.handle.clone())
    }
    /// Runs another operation to its end under this one's lock and returns its output. `key` makes
    /// it one child however often the step is run: a child that is already there is waited for.
    /// A child that failed is this step's error; with one that is stuck this operation is stuck too.
    pub async fn child(&self, key: &str, kind: &str, state: serde_json::Value) -> Result<serde_json::Value> {
        self.handle.child(key, kind, state).await
    }
    /// From here to its end, an operation that was submitted without a lock works on its subject alone. Waits for all others
    /// that work on it. An error if one of them is stuck.
    pub async fn lock_alone(&self) -> Result<()> {
        self.handle.lock_alone().await
    }
}

/// See [`Cx::aside`].
pub struct Aside(Arc<dyn Handle>);

impl Drop for Aside {
    fn drop(&mut self) {
        self.0.set_aside(false);
    }
}

/// The runner's side of a [`Cx`].
#[async_trait]
pub(crate) trait Handle: Send + Sync {
    fn progress(&self, part: Option<f64>, sentence: &str);
    fn set_facts(&self, facts: serde_json::Value);
    fn set_stalled(&self);
    fn is_cancelled(&self) -> bool;
    fn set_aside(&self, aside: bool);
    async fn cancelled(&self);
    async fn child(&self, key: &str, kind: &str, state: serde_json::Value) -> Result<serde_json::Value>;
    async fn lock_alone(&self) -> Result<()>;
}

/// Every operation there is, by kind. Tests enumerate it, so that no operation escapes its loops.
pub struct Registry<W> {
    entries: BTreeMap<&'static str, Arc<dyn Erased<W>>>,
    listener: Option<Arc<dyn Listener<W>>>,
}

impl<W: Send + Sync + 'static> Default for Registry<W> {
    fn default() -> Self {
        Registry { entries: BTreeMap::new(), listener: None }
    }
}

impl<W: Send + Sync + 'static> Registry<W> {
    pub fn with<O: Operation<World = W>>(mut self, operation: O) -> Self {
        self.entries.insert(O::KIND, Arc::new(Typed(operation)));
        self
    }
    /// In place of the one there.
    pub fn heard_by(mut self, listener: impl Listener<W>) -> Self {
        self.listener = Some(Arc::new(listener));
        self
    }
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.entries.keys().copied()
    }
    pub fn version(&self, kind: &str) -> Option<i64> {
        self.entries.get(kind).map(|o| o.version())
    }
    pub fn steps(&self, kind: &str) -> Option<&'static [Step]> {
        self.entries.get(kind).map(|o| o.steps())
    }
    pub(crate) fn get(&self, kind: &str) -> Option<Arc<dyn Erased<W>>> {
        self.entries.get(kind).cloned()
    }
    pub(crate) fn listener(&self) -> Option<Arc<dyn Listener<W>>> {
        self.listener.clone()
    }
}

/// An operation with its state as JSON, so that a registry can hold all of them.
#[async_trait]
pub(crate) trait Erased<W>: Send + Sync {
    fn version(&self) -> i64;
    fn steps(&self) -> &'static [Step];
    async fn effect(&self, step: &str, undo: bool, cx: &Cx<W>, state: &mut serde_json::Value) -> Result<()>;
    async fn db(&self, step: &str, undo: bool, cx: &Cx<W>, tx: &mut Tx, state: &mut serde_json::Value) -> Result<()>;
    async fn finished(&self, end: End<'_>, cx: &Cx<W>, tx: &mut Tx, state: &mut serde_json::Value) -> Result<()>;
    fn idle_steps(&self, state: &serde_json::Value) -> Result<Vec<&'static str>>;
    fn gives_way(&self) -> bool;
    async fn check(&self, world: &W, state: &serde_json::Value) -> Result<()>;
    fn output(&self, state: &serde_json::Value) -> Result<serde_json::Value>;
}

struct Typed<O>(O);

/// The names in the journal were compared with the operation's table when it was adopted.
fn parse<S: StepEnum>(step: &str) -> Result<S> {
    S::parse(step).ok_or_else(|| Error::internal(format!("the operation has no code for its step {step}")))
}

fn read<S: DeserializeOwned>(state: &serde_json::Value) -> Result<S> {
    serde_json::from_value(state.clone()).map_err(|e| Error::internal(format!("operation state does not read: {e}")))
}

fn write<S: Serialize>(state: &S) -> Result<serde_json::Value> {
    serde_json::to_value(state).map_err(|e| Error::internal(format!("operation state does not write: {e}")))
}

#[async_trait]
impl<O: Operation> Erased<O::World> for Typed<O> {
    fn version(&self) -> i64 {
        O::VERSION
    }
    fn steps(&self) -> &'static [Step] {
        O::STEPS
    }
    async fn effect(&self, step: &str, undo: bool, cx: &Cx<O::World>, state: &mut serde_json::Value) -> Result<()> {
        let mut typed = read::<O::State>(state)?;
        let result = if undo { self.0.undo(parse(step)?, cx, &mut typed).await } else { self.0.effect(parse(step)?, cx, &mut typed).await };
        *state = write(&typed)?;
        result
    }
    async fn db(&self, step: &str, undo: bool, cx: &Cx<O::World>, tx: &mut Tx, state: &mut serde_json::Value) -> Result<()> {
        let mut typed = read::<O::State>(state)?;
        let result =
            if undo { self.0.undo_db(parse(step)?, cx, tx, &mut typed).await } else { self.0.db(parse(step)?, cx, tx, &mut typed).await };
        *state = write(&typed)?;
        result
    }
    async fn finished(&self, end: End<'_>, cx: &Cx<O::World>, tx: &mut Tx, state: &mut serde_json::Value) -> Result<()> {
        let mut typed = read::<O::State>(state)?;
        self.0.finished(end, cx, tx, &mut typed).await?;
        *state = write(&typed)?;
        Ok(())
    }
    fn idle_steps(&self, state: &serde_json::Value) -> Result<Vec<&'static str>> {
        Ok(self.0.idle_steps(&read::<O::State>(state)?))
    }
    fn gives_way(&self) -> bool {
        O::GIVES_WAY
    }
    async fn check(&self, world: &O::World, state: &serde_json::Value) -> Result<()> {
        self.0.check(world, &read::<O::State>(state)?).await
    }
    fn output(&self, state: &serde_json::Value) -> Result<serde_json::Value> {
        let typed = read::<O::State>(state)?;
        write(&self.0.output(&typed))
    }
}
