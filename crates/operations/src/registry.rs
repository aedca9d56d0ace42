//! The registry of all kinds of operations, and the boundary at which their types are erased.
//!
//! Generic code is compiled in the crate that uses it, once for each type. So there are three
//! layers, and the more often one is compiled, the less it does:
//!
//! - The runner sees only [`DynOperation`] and [`AnyApp`]. It is compiled once, in this crate.
//! - [`Registered`] awaits a step and saves its state. It is compiled for each type of services.
//! - [`Loaded`] only forwards calls. It is compiled for each operation.

use crate::{
    operation::{
        DbStep, EffectStep, EndedOperation, Operation, OperationListener, OperationOutcome, Step,
        StepContext, Tx, UndoDbStep, UndoEffectStep, UnfinishedOperation,
    },
    step_table::StepEnum,
    wording::Wording,
};
use async_trait::async_trait;
use futures::future::BoxFuture;
use mainstay_model::{Error, OperationId, Result};
use serde_json::Value;
use std::{any::Any, collections::BTreeMap, marker::PhantomData, sync::Arc};

/// All operations, by kind. The fault tests enumerate it, so none is left untested.
pub struct OperationRegistry<W> {
    pub(crate) erased: DynRegistry,
    app_type: PhantomData<fn(W)>,
}

impl<W: Send + Sync + 'static> Default for OperationRegistry<W> {
    fn default() -> Self {
        OperationRegistry { erased: DynRegistry::default(), app_type: PhantomData }
    }
}

impl<W: Send + Sync + 'static> OperationRegistry<W> {
    /// Registers the operation under its kind.
    pub fn with<O: Operation<AppState = W>>(mut self, operation: O) -> Self {
        let registered = Registered::<W> {
            version: O::VERSION,
            steps: O::STEPS,
            wording: &O::WORDING,
            is_preemptible: O::PREEMPTIBLE,
            loader: Box::new(operation),
        };
        self.erased.entries.insert(O::KIND, Arc::new(registered));
        self
    }
    /// Sets the listener, replacing any earlier one.
    pub fn with_listener(mut self, listener: impl OperationListener<W>) -> Self {
        self.erased.listener = Some(Arc::new(ErasedListener::<W>(Box::new(listener))));
        self
    }
    /// The names of all registered kinds of operation.
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.erased.kinds()
    }
    /// The `Operation::VERSION` of this kind. `None` if the kind is not registered.
    pub fn version(&self, kind: &str) -> Option<i64> {
        self.erased.get(kind).map(|entry| entry.version())
    }
    /// The steps of an operation of this kind. `None` if the kind is not registered.
    pub fn steps(&self, kind: &str) -> Option<&'static [Step]> {
        self.erased.steps(kind)
    }
}

/// An [`OperationRegistry`] without the type of its services.
#[derive(Default)]
pub(crate) struct DynRegistry {
    entries: BTreeMap<&'static str, Arc<dyn DynOperation>>,
    listener: Option<Arc<dyn OperationListener<AnyApp>>>,
}

impl DynRegistry {
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.entries.keys().copied()
    }

    pub fn get(&self, kind: &str) -> Option<Arc<dyn DynOperation>> {
        self.entries.get(kind).cloned()
    }

    pub fn steps(&self, kind: &str) -> Option<&'static [Step]> {
        self.entries.get(kind).map(|entry| entry.steps())
    }

    pub fn wording(&self, kind: &str) -> Option<&'static Wording> {
        self.entries.get(kind).map(|entry| entry.wording())
    }

    pub fn listener(&self) -> Option<Arc<dyn OperationListener<AnyApp>>> {
        self.listener.clone()
    }
}

/// The shared services without their type.
pub(crate) struct AnyApp(pub Arc<dyn Any + Send + Sync>);

impl AnyApp {
    /// Never fails, as a runner accepts a registry and services only of the same type.
    fn downcast<W: Send + Sync + 'static>(&self) -> Result<Arc<W>> {
        Arc::clone(&self.0)
            .downcast::<W>()
            .map_err(|_| Error::internal("the runner has services of another type"))
    }
}

fn typed_context<W: Send + Sync + 'static>(cx: &StepContext<AnyApp>) -> Result<StepContext<W>> {
    Ok(cx.with_app(AnyApp::downcast::<W>(&cx.app)?))
}

struct ErasedListener<W>(Box<dyn OperationListener<W>>);

#[async_trait]
impl<W: Send + Sync + 'static> OperationListener<AnyApp> for ErasedListener<W> {
    async fn on_ended(&self, ended: &EndedOperation<'_>, app: &AnyApp, tx: &mut Tx) -> Result<()> {
        let app = app.downcast::<W>()?;
        self.0.on_ended(ended, &app, tx).await
    }

    async fn on_unfinished(
        &self,
        unfinished: &UnfinishedOperation<'_>,
        app: &AnyApp,
        tx: &mut Tx,
    ) -> Result<()> {
        let app = app.downcast::<W>()?;
        self.0.on_unfinished(unfinished, &app, tx).await
    }

    async fn on_interrupted(&self, operations: &[OperationId], app: &AnyApp) {
        let Ok(app) = app.downcast::<W>() else { return };
        self.0.on_interrupted(operations, &app).await;
    }

    async fn has_feature(
        &self,
        lock_key: &str,
        feature: &str,
        app: &AnyApp,
        tx: &mut Tx,
    ) -> Result<bool> {
        let app = app.downcast::<W>()?;
        self.0.has_feature(lock_key, feature, &app, tx).await
    }
}

/// An `Operation` with its types erased and its state as JSON, so that one registry can hold all
/// kinds.
#[async_trait]
pub(crate) trait DynOperation: Send + Sync {
    fn version(&self) -> i64;
    fn steps(&self) -> &'static [Step];
    fn wording(&self) -> &'static Wording;
    fn is_preemptible(&self) -> bool;
    fn skipped_steps(&self, state: &Value) -> Result<Vec<&'static str>>;
    fn hidden_steps(&self, state: &Value) -> Result<Vec<&'static str>>;
    fn output(&self, state: &Value) -> Result<Value>;
    async fn check(&self, app: &AnyApp, state: &Value) -> Result<()>;
    async fn effect(
        &self,
        step: &str,
        undo: bool,
        cx: &StepContext<AnyApp>,
        state: &mut Value,
    ) -> Result<()>;
    async fn db(
        &self,
        step: &str,
        undo: bool,
        cx: &StepContext<AnyApp>,
        tx: &mut Tx,
        state: &mut Value,
    ) -> Result<()>;
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<AnyApp>,
        tx: &mut Tx,
        state: &mut Value,
    ) -> Result<()>;
}

/// One kind of operation in the registry.
struct Registered<W> {
    version: i64,
    steps: &'static [Step],
    wording: &'static Wording,
    is_preemptible: bool,
    loader: Box<dyn StateLoader<W>>,
}

impl<W: Send + Sync + 'static> Registered<W> {
    fn load(&self, state: &Value) -> Result<Box<dyn LoadedOperation<W> + '_>> {
        self.loader.load_state(state.clone()).map_err(read_error)
    }
}

#[async_trait]
impl<W: Send + Sync + 'static> DynOperation for Registered<W> {
    fn version(&self) -> i64 {
        self.version
    }

    fn steps(&self) -> &'static [Step] {
        self.steps
    }

    fn wording(&self) -> &'static Wording {
        self.wording
    }

    fn is_preemptible(&self) -> bool {
        self.is_preemptible
    }

    fn skipped_steps(&self, state: &Value) -> Result<Vec<&'static str>> {
        Ok(self.load(state)?.skipped_steps())
    }

    fn hidden_steps(&self, state: &Value) -> Result<Vec<&'static str>> {
        Ok(self.load(state)?.hidden_steps())
    }

    fn output(&self, state: &Value) -> Result<Value> {
        self.load(state)?.output().map_err(write_error)
    }

    async fn check(&self, app: &AnyApp, state: &Value) -> Result<()> {
        let app = app.downcast::<W>()?;
        let loaded = self.load(state)?;
        let check = loaded.check(&app);
        check.await
    }

    async fn effect(
        &self,
        step: &str,
        undo: bool,
        cx: &StepContext<AnyApp>,
        state: &mut Value,
    ) -> Result<()> {
        let cx = typed_context::<W>(cx)?;
        let mut loaded = self.load(state)?;
        let result = loaded.effect(step, undo, &cx).ok_or_else(|| unknown_step(step))?.await;
        // The state is returned even after an error, with what the step has changed so far.
        *state = loaded.state().map_err(write_error)?;
        result
    }

    async fn db(
        &self,
        step: &str,
        undo: bool,
        cx: &StepContext<AnyApp>,
        tx: &mut Tx,
        state: &mut Value,
    ) -> Result<()> {
        let cx = typed_context::<W>(cx)?;
        let mut loaded = self.load(state)?;
        let result = loaded.db(step, undo, &cx, tx).ok_or_else(|| unknown_step(step))?.await;
        *state = loaded.state().map_err(write_error)?;
        result
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<AnyApp>,
        tx: &mut Tx,
        state: &mut Value,
    ) -> Result<()> {
        let cx = typed_context::<W>(cx)?;
        let mut loaded = self.load(state)?;
        loaded.finished(end, &cx, tx).await?;
        *state = loaded.state().map_err(write_error)?;
        Ok(())
    }
}

/// The error for a step that the operation does not have. The step names in the journal were
/// checked against the operation's table at adoption, so an unknown one is a bug.
fn unknown_step(step: &str) -> Error {
    Error::internal(format!("the operation has no code for its step {step}"))
}

fn read_error(e: serde_json::Error) -> Error {
    Error::internal(format!("operation state does not read: {e}"))
}

fn write_error(e: serde_json::Error) -> Error {
    Error::internal(format!("operation state does not write: {e}"))
}

/// Deserializes the state of one kind of operation.
trait StateLoader<W>: Send + Sync {
    fn load_state(&self, state: Value) -> serde_json::Result<Box<dyn LoadedOperation<W> + '_>>;
}

impl<O: Operation> StateLoader<O::AppState> for O {
    fn load_state(
        &self,
        state: Value,
    ) -> serde_json::Result<Box<dyn LoadedOperation<O::AppState> + '_>> {
        // States are read only with `from_value` and written only with `to_value`. Any other
        // function of serde_json would compile the serde code of every state once more.
        let state = serde_json::from_value::<O::State>(state)?;
        Ok(Box::new(Loaded::<O> { operation: self, state }))
    }
}

type StepFuture<'a> = BoxFuture<'a, Result<()>>;

/// An operation with its deserialized state. `effect` and `db` return `None` for an unknown step.
trait LoadedOperation<W>: Send + Sync {
    fn state(&self) -> serde_json::Result<Value>;
    fn output(&self) -> serde_json::Result<Value>;
    fn skipped_steps(&self) -> Vec<&'static str>;
    fn hidden_steps(&self) -> Vec<&'static str>;
    fn check<'a>(&'a self, app: &'a W) -> StepFuture<'a>;
    fn effect<'a>(
        &'a mut self,
        step: &str,
        undo: bool,
        cx: &'a StepContext<W>,
    ) -> Option<StepFuture<'a>>;
    fn db<'a>(
        &'a mut self,
        step: &str,
        undo: bool,
        cx: &'a StepContext<W>,
        tx: &'a mut Tx,
    ) -> Option<StepFuture<'a>>;
    fn finished<'a>(
        &'a mut self,
        end: OperationOutcome<'a>,
        cx: &'a StepContext<W>,
        tx: &'a mut Tx,
    ) -> StepFuture<'a>;
}

/// An operation of type `O` with its typed state, for the length of one call.
struct Loaded<'o, O: Operation> {
    operation: &'o O,
    state: O::State,
}

impl<O: Operation> LoadedOperation<O::AppState> for Loaded<'_, O> {
    fn state(&self) -> serde_json::Result<Value> {
        serde_json::to_value(&self.state)
    }

    fn output(&self) -> serde_json::Result<Value> {
        serde_json::to_value(O::output(self.operation, &self.state))
    }

    fn skipped_steps(&self) -> Vec<&'static str> {
        O::skipped_steps(self.operation, &self.state)
    }

    fn hidden_steps(&self) -> Vec<&'static str> {
        O::hidden_steps(self.operation, &self.state)
    }

    fn check<'a>(&'a self, app: &'a O::AppState) -> StepFuture<'a> {
        Box::pin(O::check(self.operation, app, &self.state))
    }

    fn effect<'a>(
        &'a mut self,
        step: &str,
        undo: bool,
        cx: &'a StepContext<O::AppState>,
    ) -> Option<StepFuture<'a>> {
        let future: StepFuture<'a> = if undo {
            let step = <UndoEffectStep<O> as StepEnum>::parse(step)?;
            Box::pin(O::undo(self.operation, step, cx, &mut self.state))
        } else {
            let step = <EffectStep<O> as StepEnum>::parse(step)?;
            Box::pin(O::effect(self.operation, step, cx, &mut self.state))
        };
        Some(future)
    }

    fn db<'a>(
        &'a mut self,
        step: &str,
        undo: bool,
        cx: &'a StepContext<O::AppState>,
        tx: &'a mut Tx,
    ) -> Option<StepFuture<'a>> {
        let future: StepFuture<'a> = if undo {
            let step = <UndoDbStep<O> as StepEnum>::parse(step)?;
            Box::pin(O::undo_db(self.operation, step, cx, tx, &mut self.state))
        } else {
            let step = <DbStep<O> as StepEnum>::parse(step)?;
            Box::pin(O::db(self.operation, step, cx, tx, &mut self.state))
        };
        Some(future)
    }

    fn finished<'a>(
        &'a mut self,
        end: OperationOutcome<'a>,
        cx: &'a StepContext<O::AppState>,
        tx: &'a mut Tx,
    ) -> StepFuture<'a> {
        Box::pin(O::finished(self.operation, end, cx, tx, &mut self.state))
    }
}
