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
    AfterCommit,
}

/// A point in an operation's run at which a fault can be injected.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FaultPoint {
    pub operation: OperationId,
    pub kind: String,
    /// A step's name, or one of the names below for the journal's own writes.
    pub step: String,
    pub undo: bool,
    pub when: FaultTiming,
}

impl FaultPoint {
    /// A runner adopts the operation.
    pub const ADOPT: &'static str = "(adopt)";
    /// A step submits a child operation; the point names the parent.
    pub const CHILD: &'static str = "(child)";
    /// The operation ends, or is stuck.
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
