//! Fault injection: the runner calls a hook at every point where a process may die or a write may
//! fail.
//!
//! In production the answer is always [`FaultAction::Proceed`]. Tests inject a fault at one point
//! after the other, and check that every operation still ends correctly.

use async_trait::async_trait;
use mainstay_model::{Error, OperationId};

/// The moment within a step or a journal write at which a fault can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FaultTiming {
    /// A step, or its undo, is about to run.
    BeforeStep,
    /// An effect or its undo has happened, but is not recorded yet.
    AfterEffectBeforeRecord,
    /// A journal write is complete but not committed.
    BeforeCommit,
    /// A journal write has just been committed.
    AfterCommit,
}

/// A point in an operation's run at which a fault can be injected.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FaultPoint {
    /// The ID of the operation that has reached this point.
    pub operation: OperationId,
    /// The operation's kind, such as `back_up`.
    pub kind: String,
    /// The step's name, or `ADOPT`, `CHILD` or `FINISH` for the journal's own writes.
    pub step: String,
    /// Whether the step is being undone.
    pub undo: bool,
    /// The moment within the step or the journal write.
    pub when: FaultTiming,
}

impl FaultPoint {
    /// The value of `step` for the journal write by which a runner takes ownership of an operation.
    pub const ADOPT: &'static str = "(adopt)";
    /// The value of `step` for the journal write that submits a child operation. The point's
    /// `operation` is the parent.
    pub const CHILD: &'static str = "(child)";
    /// The value of `step` for the journal write by which an operation ends or gets stuck.
    pub const FINISH: &'static str = "(finish)";
}

/// The fault to inject at a point.
#[derive(Debug, Clone, PartialEq)]
pub enum FaultAction {
    /// No fault.
    Proceed,
    /// The step fails with this error, or the commit does.
    Fail(Error),
    /// Simulates a crash: the runner runs and writes nothing any more.
    Crash,
    /// The effect or commit succeeds, but the runner sees a transient error.
    LoseReply,
}

/// Decides which fault is injected at each point.
#[async_trait]
pub trait FaultInjector: Send + Sync + 'static {
    /// Returns the fault to inject at this point, or `Proceed` for none.
    async fn fault_at(&self, point: FaultPoint) -> FaultAction;
}

/// Injects no faults. Used in production.
pub struct NoFaults;

#[async_trait]
impl FaultInjector for NoFaults {
    async fn fault_at(&self, _: FaultPoint) -> FaultAction {
        FaultAction::Proceed
    }
}

#[async_trait]
impl<F> FaultInjector for F
where
    F: Fn(FaultPoint) -> FaultAction + Send + Sync + 'static,
{
    async fn fault_at(&self, point: FaultPoint) -> FaultAction {
        self(point)
    }
}
