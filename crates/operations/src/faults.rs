//! Fault injection: the runner calls a hook at every point where a process may die or a write may
//! fail.
//!
//! In production the answer is always [`Verdict::Go`]. Tests inject a fault at one point after the
//! other, and check that every operation still ends correctly.

use async_trait::async_trait;
use mainstay_model::{Error, OperationId};

/// The moment within a step or a journal write at which a fault can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum When {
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
pub struct Point {
    pub operation: OperationId,
    pub kind: String,
    /// A step's name, or one of the names below for the journal's own writes.
    pub step: String,
    pub undo: bool,
    pub when: When,
}

impl Point {
    /// A runner adopts the operation.
    pub const ADOPT: &'static str = "(adopt)";
    /// A step submits a child operation; the point names the parent.
    pub const CHILD: &'static str = "(child)";
    /// The operation ends, or is stuck.
    pub const FINISH: &'static str = "(finish)";
}

/// The fault to inject at a point.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// No fault.
    Go,
    /// The step fails with this error, or the commit does.
    Fail(Error),
    /// Simulates a crash: the runner runs and writes nothing any more.
    Crash,
    /// The effect or commit succeeds, but the runner sees a transient error.
    LoseReply,
}

/// Decides which fault is injected at each point.
#[async_trait]
pub trait Faults: Send + Sync + 'static {
    async fn at(&self, point: Point) -> Verdict;
}

/// Injects no faults. Used in production.
pub struct NoFaults;

#[async_trait]
impl Faults for NoFaults {
    async fn at(&self, _: Point) -> Verdict {
        Verdict::Go
    }
}

#[async_trait]
impl<F> Faults for F
where
    F: Fn(Point) -> Verdict + Send + Sync + 'static,
{
    async fn at(&self, point: Point) -> Verdict {
        self(point)
    }
}
