//! The read-only view of an operation, for callers.

use crate::wording::Wording;
use mainstay_model::{Error, OperationId, Time};
use serde::{Deserialize, Serialize};

/// The status of an operation as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExecutionStatus {
    Queued,
    Running,
    /// Rolling back: the steps are undone in reverse order.
    #[serde(rename = "unwinding")]
    RollingBack,
    Succeeded,
    /// Failed and rolled back, or abandoned.
    Failed,
    /// Can neither continue nor roll back. Holds its lock until a user chooses retry, skip or
    /// abandon.
    Stuck,
    /// Cancelled and rolled back.
    Cancelled,
}

impl ExecutionStatus {
    pub const ALL: [ExecutionStatus; 7] = [
        ExecutionStatus::Queued,
        ExecutionStatus::Running,
        ExecutionStatus::RollingBack,
        ExecutionStatus::Succeeded,
        ExecutionStatus::Failed,
        ExecutionStatus::Stuck,
        ExecutionStatus::Cancelled,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            ExecutionStatus::Queued => "queued",
            ExecutionStatus::Running => "running",
            ExecutionStatus::RollingBack => "unwinding",
            ExecutionStatus::Succeeded => "succeeded",
            ExecutionStatus::Failed => "failed",
            ExecutionStatus::Stuck => "stuck",
            ExecutionStatus::Cancelled => "cancelled",
        }
    }
    pub fn parse(s: &str) -> Option<ExecutionStatus> {
        ExecutionStatus::ALL.into_iter().find(|v| v.as_str() == s)
    }
    /// Whether the operation has ended: succeeded, failed or cancelled. A stuck one has not.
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

/// The status of one step of an operation.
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
    /// The step's identifier in the journal, such as `stop_writes`.
    pub name: String,
    /// What the step does, in words for users.
    pub title: String,
    pub status: StepStatus,
    /// When the step was first started. `None` if it never was.
    pub started_at: Option<Time>,
    /// When the step completed, or was skipped by a user. `None` before that.
    pub finished_at: Option<Time>,
    /// The error with which the step or its undo failed.
    pub error: Option<Error>,
    /// Whether the step has nothing to do that users would recognize. It runs all the same.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hidden: bool,
}

impl StepView {
    /// Whether users see and count the step. They see every step that has failed, or that one of
    /// them has skipped.
    pub fn is_shown(&self) -> bool {
        match self.status {
            // Only a step that a user has skipped has an end time.
            StepStatus::Skipped => self.finished_at.is_some(),
            _ => !self.is_hidden || self.error.is_some(),
        }
    }
}

/// A snapshot of an operation's status and progress.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OperationView {
    pub id: OperationId,
    /// The operation's kind, such as `back_up`.
    pub kind: String,
    /// The words for this kind. `None` if this version does not know the kind.
    #[serde(skip)]
    pub wording: Option<&'static Wording>,
    /// The ID of the project that the operation belongs to, if any.
    pub project: Option<String>,
    /// The name of the cluster or group that the operation works on, if it has a subject.
    pub cluster: Option<String>,
    /// The lock key of the operation's subject, if it has one: usually the cluster's ID.
    pub cluster_key: Option<String>,
    /// The operation that started this one as its child, if any.
    pub parent: Option<OperationId>,
    pub status: ExecutionStatus,
    /// The name of the step that runs, is being undone, or has failed, if any.
    pub step: Option<String>,
    /// The progress of the whole operation. It is 100 only after success.
    pub percent: u8,
    /// The latest progress message, for users.
    pub sentence: String,
    /// Machine-readable details that the running step has set with `StepContext::set_details`, else
    /// null.
    pub facts: serde_json::Value,
    /// The user or token that requested the operation, or Mainstay itself.
    pub requested_by: String,
    pub created_at: Time,
    /// When the operation ended. `None` while it is active or stuck.
    pub finished_at: Option<Time>,
    /// The error that made the operation stuck, or else the one that made it fail.
    pub error: Option<Error>,
    /// The result of an operation that has succeeded, else null.
    pub output: serde_json::Value,
    /// All steps in their order, each with its status.
    pub steps: Vec<StepView>,
    /// Whether the operation can no longer be cancelled or rolled back.
    pub point_of_no_return_passed: bool,
}

/// Selects operations to list. A field that is `None` matches all.
#[derive(Debug, Clone, Default)]
pub struct OperationFilter {
    /// Only operations of the project with this ID. `None` matches all.
    pub project: Option<String>,
    /// Only operations with this lock key, usually a cluster's ID. `None` matches all.
    pub cluster_key: Option<String>,
    /// Only operations of this kind, such as `back_up`. `None` matches all.
    pub kind: Option<String>,
    /// Only operations with this status. `None` matches all.
    pub status: Option<ExecutionStatus>,
    /// Whether only operations that have not ended match, including stuck ones.
    pub active_only: bool,
}

/// One page of a list, newest first. `next` is the cursor of the following one.
#[derive(Debug, Clone)]
pub struct OperationPage<T> {
    /// The operations on this page, newest first.
    pub items: Vec<T>,
    /// The cursor of the next page. `None` on the last page.
    pub next: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_shown_unless_it_was_unneeded_or_is_hidden_without_an_error() {
        // This is a step as earlier releases have stored it.
        let stored = r#"{"name":"a","title":"A","status":"done","started_at":null,"finished_at":null,"error":null}"#;
        let step: StepView = serde_json::from_str(stored).unwrap();
        let hidden = StepView { is_hidden: true, ..step.clone() };
        let failed = StepView { error: Some(Error::internal("broken")), ..hidden.clone() };
        let unneeded = StepView { status: StepStatus::Skipped, ..step.clone() };
        let skipped_by_user = StepView { finished_at: Some(Time(1)), ..unneeded.clone() };
        let shown = [step, hidden, failed, unneeded, skipped_by_user].map(|step| step.is_shown());
        assert_eq!(shown, [true, false, true, false, true]);
    }
}
