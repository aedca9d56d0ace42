//! Builds the submissions of operations, runs child operations, and names the directories that
//! operations create.

use crate::App;
use mainstay_model::{ProjectId, Result, cluster::Cluster};
use mainstay_operations::{LockMode, Operation, OperationSubject, Submission};

/// The lock key and the name for an operation on this cluster.
pub fn subject(cluster: &Cluster) -> OperationSubject {
    subject_of(&cluster.project, cluster.name.as_str(), cluster.id.as_str())
}

/// `key` is what the operation locks. `name` is the cluster's name, and empty if there is no
/// cluster.
pub fn subject_of(project: &ProjectId, name: &str, key: &str) -> OperationSubject {
    OperationSubject { project: project.as_str().into(), cluster: name.into(), key: key.into() }
}

/// Builds the submission of `O` from its own state type, so that no caller builds JSON.
pub fn submission<O: Operation>(
    state: &O::State,
    subject: Option<OperationSubject>,
    lock: LockMode,
    by: &str,
) -> Result<Submission> {
    let state = serde_json::to_value(state).map_err(mainstay_model::Error::internal)?;
    Ok(Submission { kind: O::KIND, state, subject, lock, requested_by: by.into() })
}

/// Runs `O` as a child of another operation. A repeated step finds the same child again by `key`.
pub(crate) async fn child<O: Operation>(
    cx: &mainstay_operations::StepContext<App>,
    key: &str,
    state: &O::State,
) -> Result<serde_json::Value> {
    let state = serde_json::to_value(state).map_err(mainstay_model::Error::internal)?;
    cx.run_child(key, O::KIND, state).await
}

/// The name of a directory next to a node's data. It contains the operation's ID, so that a
/// repeated step finds it again.
pub(crate) fn label(purpose: &str, operation: &mainstay_model::OperationId) -> String {
    format!("{purpose}-{operation}")
}
