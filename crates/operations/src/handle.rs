//! The calls from a running step to its runner: progress, cancellation, children and locking.

use crate::{
    operation::RunnerHandle,
    progress::RunProgress,
    runner::RunnerCore,
    view::{ExecutionStatus, OperationView},
};
use async_trait::async_trait;
use futures::StreamExt;
use mainstay_model::{Error, ErrorCode, OperationId, Result};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// A running step's link to its runner, behind its `StepContext`.
pub(crate) struct StepHandle {
    pub runner: RunnerCore,
    /// The ID of the operation that the step belongs to.
    pub operation: OperationId,
    /// The operation's live progress, to which the step reports.
    pub progress: Arc<RunProgress>,
    /// Tells the step that its operation was cancelled. It never fires if the operation can no
    /// longer roll back.
    pub cancel: CancellationToken,
    /// Whether the step may run child operations. False for `db` steps and `finished`: they run
    /// inside a write transaction, for which a child would wait forever.
    pub may_have_children: bool,
}

#[async_trait]
impl RunnerHandle for StepHandle {
    fn set_details(&self, details: serde_json::Value) {
        self.progress.set_details(details);
    }

    fn progress(&self, fraction: Option<f64>, sentence: &str) {
        self.progress.report(fraction, sentence);
        self.runner.publish(&self.operation);
    }

    fn set_stalled(&self) {
        self.progress.set_stalled();
    }

    fn is_cancelled(&self) -> bool {
        self.cancel.is_cancelled()
    }

    fn set_waiting(&self, is_waiting: bool) {
        if let Some(local) = self.runner.inner.local.lock().get_mut(&self.operation) {
            local.is_waiting = is_waiting;
        }
        self.runner.wake();
    }

    async fn cancelled(&self) {
        self.cancel.cancelled().await
    }

    async fn run_child(
        &self,
        key: &str,
        kind: &str,
        state: serde_json::Value,
    ) -> Result<serde_json::Value> {
        if !self.may_have_children {
            return Err(Error::internal(format!(
                "operation {}: only effect steps may have children",
                self.operation
            )));
        }
        let id = self.runner.ensure_child(&self.operation, key, kind, state).await?;
        self.runner.wake();
        self.wait_for_child(&id).await
    }

    async fn lock_exclusive(&self) -> Result<()> {
        while let Some(other) = self.runner.try_lock_exclusive(&self.operation).await? {
            self.progress(
                None,
                &format!("waiting for {}", self.runner.registry().name_with_id(&other)),
            );
            tokio::select! {
                () = tokio::time::sleep(self.runner.options().poll_interval) => {}
                () = self.cancel.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
            }
        }
        Ok(())
    }
}

impl StepHandle {
    /// Waits for a child, reports its progress as the parent's, and passes a cancellation on to it.
    /// The child has its own timeout, so the parent never counts as stalled meanwhile.
    async fn wait_for_child(&self, child: &OperationId) -> Result<serde_json::Value> {
        let mut views = self.runner.watch(child);
        let mut is_cancel_sent = false;
        loop {
            tokio::select! {
                view = views.next() => {
                    let Some(view) = view else { return Err(Error::internal(format!("child operation {child} disappeared"))) };
                    if view.status.is_final() {
                        return self.outcome(view);
                    }
                    if view.status == ExecutionStatus::Stuck {
                        self.progress.set_child_stuck();
                        return Err(child_stuck_error(&view));
                    }
                    self.progress(Some(f64::from(view.percent) / 100.0), &child_message(&view));
                }
                () = self.cancel.cancelled(), if !is_cancel_sent => {
                    is_cancel_sent = true;
                    // A child past its point of no return refuses, and is waited for.
                    let _ = self.runner.cancel(child, "its parent").await;
                }
                () = tokio::time::sleep(self.runner.options().poll_interval) => self.progress.touch(),
            }
        }
    }

    fn outcome(&self, view: OperationView) -> Result<serde_json::Value> {
        if view.status == ExecutionStatus::Succeeded {
            return Ok(view.output);
        }
        self.progress.set_child_failed();
        Err(child_failed_error(&view.name(), &view.id, view.error.clone()))
    }
}

/// The parent's error for a child that did not succeed. A child without an error was cancelled.
pub(crate) fn child_failed_error(name: &str, id: &OperationId, error: Option<Error>) -> Error {
    let cancelled =
        || Error::conflict(ErrorCode::ChildCancelled, format!("{name} ({id}) was cancelled"));
    error.map_or_else(cancelled, |e| e.context(format!("{name} failed")))
}

/// The child's progress message, as its parent shows it.
pub(crate) fn child_message(child: &OperationView) -> String {
    let name = child.name();
    if child.sentence.is_empty() { name } else { format!("{name}: {}", child.sentence) }
}

/// The error code of an operation that is stuck because a child is.
pub(crate) const CHILD_STUCK: ErrorCode = ErrorCode::ChildStuck;

pub(crate) fn child_stuck_error(child: &OperationView) -> Error {
    let outcome = child.outcome_phrase();
    Error::failed(CHILD_STUCK, format!("{} ({}) {outcome}", child.name(), child.id))
        .with_actions(outcome.actions)
        .with_operation(child.id.as_str())
}
