//! Durable operations: an ordered list of named steps that survives a crash at any point.
//!
//! This crate knows nothing of clusters. It keeps a journal in SQL, runs the steps of the
//! registered [`Operation`]s, and adopts the operations of a runner that has died. A failure before
//! the point of no return rolls the operation back. After that point it leaves the operation stuck
//! until a user decides. `docs/development/adding-an-operation.md` shows how to write an operation.

pub mod operation;

mod clock;
mod dispatch;
mod fail_unfinished;
mod failure_message;
pub mod faults;
mod force_cancel;
mod handle;
#[cfg(feature = "harness")]
pub mod harness;
mod history;
mod journal;
mod lock;
mod next_action;
mod progress;
mod record;
mod registry;
mod run;
mod runner;
mod schema;
mod step;
mod step_effects;
mod step_table;
mod submit;
mod user_actions;
mod view;
mod watch;
mod wording;

pub use clock::{Clock, SystemClock};
pub use faults::{FaultAction, FaultInjector, FaultPoint, FaultTiming, NoFaults};
pub use journal::{Journal, JournalDatabase};
pub use lock::{LockMode, OperationSubject};
pub use operation::{
    DbStep, EffectStep, EndedOperation, Operation, OperationListener, OperationOutcome,
    ReleasedSlot, Step, StepContext, StepKind, Tx, Undo, UndoDbStep, UndoEffectStep,
    UnfinishedOperation,
};
pub use registry::OperationRegistry;
pub use run::stuck_hint;
pub use runner::{OperationRunner, RetryPolicy, RunnerCore, RunnerOptions};
pub use step_table::{ChainedSteps, StepEnum, StepTable};
pub use submit::Submission;
pub use user_actions::AllowedActions;
pub use view::{
    ExecutionStatus, OperationFilter, OperationPage, OperationView, StepStatus, StepView,
};
pub use wording::Wording;
