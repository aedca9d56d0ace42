//! Operations: tasks that run in the background.

use mainstay_model::{Action, Error, Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use utoipa::ToSchema;

/// An operation: a task of one or more steps that runs in the background.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Operation {
    /// ID of the operation.
    pub id: String,
    /// Kind of the operation, such as `create_cluster` or `back_up`.
    pub kind: String,
    /// Texts for people about the operation. Absent if the server does not know its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wording: Option<OperationWording>,
    /// Name of the cluster. `null` if the operation belongs to no cluster.
    pub cluster: Option<String>,
    /// Current status of the operation.
    #[schema(value_type = OperationStatus)]
    pub status: OpenEnum<OperationStatus>,
    /// Name of the current step, or of the step that failed. `null` if no step is active.
    pub step: Option<String>,
    /// Progress in percent, 0 to 100.
    pub percent: u8,
    /// What the operation is doing, in one sentence.
    pub sentence: String,
    /// What `sentence` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// The RFC 3339 times in `sentence`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub times: Vec<String>,
    /// Only while a live migration waits for its cutover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cutover: Option<mainstay_model::migration::CutoverState>,
    /// Who started the operation: `user:NAME`, `token:NAME`, or `system` for Mainstay itself.
    pub requested_by: String,
    /// When the operation was requested.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When the operation ended. `null` while it is active.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub finished_at: Option<Time>,
    /// Why the operation failed. `null` if there was no error.
    pub error: Option<OperationError>,
    /// What failed and why, as one sentence for people. Absent unless the operation has failed or
    /// is stuck.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// What `failure` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failure_actions: Vec<Action>,
    /// The RFC 3339 times in `failure`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failure_times: Vec<String>,
    /// Steps of the operation, in order. Steps that this request does not need are left out.
    pub steps: Vec<Step>,
    /// ID of the operation that started this one. `null` if there is none.
    pub parent: Option<String>,
    /// Results of the operation, such as IDs of created objects and durations in seconds.
    pub output: serde_json::Value,
    /// Whether the operation can no longer be rolled back.
    pub point_of_no_return_passed: bool,
    /// The object that the operation creates. Only in the response that starts the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectRef>,
    /// Next steps for its cluster, if the operation is stuck or has just failed. Absent in lists,
    /// and if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<crate::Remedy>,
}

/// Texts for people about an operation. They may change in any release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationWording {
    /// Name of the operation within a sentence, such as `backup`.
    pub name: String,
    /// Heading of the operation, such as `Back up`.
    pub title: String,
    /// Phrase for the running operation, such as `Backing up shop`. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doing: Option<String>,
    /// Phrase for the operation after its success, such as `Backed up shop`. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done: Option<String>,
}

impl Operation {
    /// The operation's name within a sentence. An older server sends only the kind.
    pub fn name(&self) -> String {
        match &self.wording {
            Some(wording) => wording.name.clone(),
            None => mainstay_model::text::kind_in_words(&self.kind),
        }
    }

    /// Whether the operation ended or waits for a decision. With a status of a later version, only
    /// the time of its end shows that.
    pub fn is_over(&self) -> bool {
        self.status.known().map_or(self.finished_at.is_some(), OperationStatus::is_over)
    }

    /// The `output` of an operation that has succeeded, as one of the types in [`crate::output`].
    pub fn result<T: DeserializeOwned>(&self) -> mainstay_model::Result<T> {
        T::deserialize(&self.output).map_err(|e| {
            Error::internal(format!("cannot read the result of operation {}: {e}", self.id))
        })
    }
}

/// Reference to an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectRef {
    /// Type of the object: `cluster`, `node`, `backup`, `group_backup` or `restore`.
    pub kind: String,
    /// ID of the object.
    pub id: String,
}

/// A step of an operation.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Step {
    /// Name of the step, for scripts.
    pub name: String,
    /// Description of the step.
    pub title: String,
    /// `pending`, `running`, `done`, `failed`, `undoing` (being rolled back), `undone` or
    /// `skipped` (by a user).
    pub status: String,
    /// When the step started. `null` if it has not started.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub started_at: Option<Time>,
    /// When the step ended. `null` if it has not ended.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub finished_at: Option<Time>,
    /// Why the step failed. `null` if there was no error.
    pub error: Option<String>,
    /// What `error` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_actions: Vec<Action>,
    /// The RFC 3339 times in `error`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_times: Vec<String>,
}

/// Why an operation failed.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct OperationError {
    /// Error code, for scripts.
    pub code: String,
    /// Error message.
    pub message: String,
    /// What `message` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// The RFC 3339 times in `message`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub times: Vec<String>,
    /// Category of the error, such as `unavailable` or `no_space`. It determines the exit code of
    /// the CLI.
    #[schema(value_type = String)]
    pub kind: OpenEnum<mainstay_model::ErrorKind>,
}

/// Status of an operation: `queued`; `running`; `unwinding` (being rolled back); `succeeded`;
/// `failed`; `stuck` (needs a decision: retry, skip or abandon); `cancelled`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationStatus {
    Queued,
    Running,
    Unwinding,
    Succeeded,
    Failed,
    Stuck,
    Cancelled,
}

impl OperationStatus {
    /// Whether the operation ended or waits for a decision.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Stuck | Self::Cancelled)
    }
}
