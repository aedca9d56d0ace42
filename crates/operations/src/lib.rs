//! Durable operations: an ordered list of named steps that survives a crash at any point.
//!
//! This crate knows nothing of clusters. It keeps a journal in SQL, runs the steps of the
//! registered [`Operation`]s, and adopts the operations of a runner that has died. A failure before
//! the point of no return rolls the operation back. After that point it leaves the operation stuck
//! until a user decides. `docs/development/adding-an-operation.md` shows how to write an operation.

pub mod operation;

mod choices;
mod clock;
mod extent;
mod failure;
pub mod faults;
mod force_cancel;
mod handle;
#[cfg(feature = "harness")]
pub mod harness;
mod history;
mod interrupt;
mod journal;
mod lock;
mod next;
mod progress;
mod record;
mod recovery;
mod run;
mod runner;
mod schema;
mod step;
mod step_table;
mod submit;
mod view;
mod watch;

pub use choices::Choices;
pub use clock::{Clock, SystemClock};
pub use faults::{Faults, NoFaults, Point, Verdict, When};
pub use journal::{Database, Journal};
pub use lock::{Lock, Subject};
pub use operation::{
    Aside, Cx, DbOf, EffectOf, End, Ended, Listener, Operation, Registry, Step, StepKind, Tx, Undo,
    UndoDbOf, UndoEffectOf, Unfinished,
};
pub use run::ways_out;
pub use runner::{Retry, Runner, RunnerOptions};
pub use step_table::{Chain, StepEnum, StepTable};
pub use submit::Submit;
pub use view::{Filter, Page, Status, StepStatus, StepView, View};
