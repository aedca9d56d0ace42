//! The read-only view of an operation, for callers.

use mainstay_model::{Error, OperationId, Time};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExecutionStatus {
    Queued,
    Running,
    /// Rolling back: the steps are undone in reverse order.
    Unwinding,
    Succeeded,
    /// Failed and rolled back, or abandoned.
    Failed,
    /// Can neither continue nor roll back. Holds its lock until a user chooses retry, skip or
    /// abandon.
    Stuck,
    Cancelled,
}

impl ExecutionStatus {
    pub const ALL: [ExecutionStatus; 7] = [
        ExecutionStatus::Queued,
        ExecutionStatus::Running,
        ExecutionStatus::Unwinding,
        ExecutionStatus::Succeeded,
        ExecutionStatus::Failed,
        ExecutionStatus::Stuck,
        ExecutionStatus::Cancelled,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            ExecutionStatus::Queued => "queued",
            ExecutionStatus::Running => "running",
            ExecutionStatus::Unwinding => "unwinding",
            ExecutionStatus::Succeeded => "succeeded",
            ExecutionStatus::Failed => "failed",
            ExecutionStatus::Stuck => "stuck",
            ExecutionStatus::Cancelled => "cancelled",
        }
    }
    pub fn parse(s: &str) -> Option<ExecutionStatus> {
        ExecutionStatus::ALL.into_iter().find(|v| v.as_str() == s)
    }
    pub fn is_final(self) -> bool {
        matches!(
            self,
            ExecutionStatus::Succeeded | ExecutionStatus::Failed | ExecutionStatus::Cancelled
        )
    }
    /// Whether the operation has not ended, and so still holds its lock. A stuck operation is
    /// active too.
    pub fn is_active(self) -> bool {
        !self.is_final()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepStatus {
    Pending,
    /// An effect that was started and whose end is not known yet.
    Running,
    Done,
    Failed,
    Undoing,
    Undone,
    /// The step was not needed, or a user skipped it while the operation was stuck.
    Skipped,
}

/// One step as it is shown, and as it is kept in the journal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StepView {
    pub name: String,
    pub title: String,
    pub status: StepStatus,
    pub started_at: Option<Time>,
    pub finished_at: Option<Time>,
    pub error: Option<Error>,
}

/// A snapshot of an operation's status and progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OperationView {
    pub id: OperationId,
    pub kind: String,
    pub project: Option<String>,
    /// The cluster's name.
    pub cluster: Option<String>,
    /// The lock key: the cluster's ID.
    pub cluster_key: Option<String>,
    pub parent: Option<OperationId>,
    pub status: ExecutionStatus,
    /// The step that runs, is undone, or failed.
    pub step: Option<String>,
    pub percent: u8,
    /// The latest progress message, for users.
    pub sentence: String,
    /// Machine-readable details that the running step has set with
    /// [`StepContext::set_facts`](crate::Cx::set_facts).
    pub facts: serde_json::Value,
    pub requested_by: String,
    pub created_at: Time,
    pub finished_at: Option<Time>,
    pub error: Option<Error>,
    /// The result of an operation that has succeeded, else null.
    pub output: serde_json::Value,
    pub steps: Vec<StepView>,
    pub point_of_no_return_passed: bool,
}

/// Selects operations to list. A field that is `None` matches all.
#[derive(Debug, Clone, Default)]
pub struct OperationFilter {
    pub project: Option<String>,
    pub cluster_key: Option<String>,
    pub kind: Option<String>,
    pub status: Option<ExecutionStatus>,
    pub active_only: bool,
}

/// One page of a list, newest first. `next` is the cursor of the following one.
#[derive(Debug, Clone)]
pub struct OperationPage<T> {
    pub items: Vec<T>,
    pub next: Option<String>,
}
