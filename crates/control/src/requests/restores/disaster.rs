//! Disaster recovery: every cluster comes back after the loss of the machine, or is restored for a
//! rehearsal.
//!
//! [`prepare`] and [`plan`] work on the recovered database alone, so that the plan is shown before
//! Mainstay starts and takes over its hosts and storages. No progress is stored: what is still to
//! do follows from which nodes have data.

pub mod coverage;
mod engine;
mod objections;
pub mod plan;
pub mod prepare;
pub mod rehearse;
pub mod restore;
mod side_by_side;
mod survivors;
mod unfinished;

use crate::App;
use mainstay_model::{ClusterId, Error, ErrorCode, OperationId, Result, Time};
use mainstay_operations::{ExecutionStatus, OperationView};
use std::time::Duration;

/// The most operations in a row that a recovery waits for before it submits its own.
const MAX_AWAITED_OPERATIONS: usize = 20;

#[derive(Debug, Clone, Default)]
pub struct Options {
    /// No cluster is restored to a later time.
    pub until: Option<Time>,
    /// Names of storages that may stay unread.
    pub without_storages: Vec<String>,
    /// Whether installed builds are used, and none is installed.
    pub use_installed: bool,
    /// Names or IDs of clusters that may come back with less than was off-site, or not at all.
    pub allow_data_loss: Vec<String>,
    /// With `None`, the members of a group come back together. But if that would leave out notable
    /// data, and no running schedule backs the group up, the user has to choose.
    pub groups: Option<GroupChoice>,
}

/// The time at which the members of a group come back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupChoice {
    /// All come back at the newest time that they have in common.
    Together,
    /// Each comes back at its own newest time.
    Newest,
}

impl Options {
    fn allows_loss(&self, id: &ClusterId, name: &str) -> bool {
        self.allow_data_loss.iter().any(|allowed| allowed == id.as_str() || allowed == name)
    }
}

/// Shows what the recovery is doing.
pub trait Watcher: Sync {
    fn note(&self, text: &str);
    /// It is called again and again while the operation runs, and once when it has ended.
    fn progress(&self, operation: OperationView);
}

/// Waits for the operation. Fails unless it succeeds.
async fn wait_for_success(app: &App, watcher: &dyn Watcher, operation: &OperationId) -> Result<()> {
    let mut waiting = std::pin::pin!(app.runner.wait(operation));
    let ended = loop {
        match tokio::time::timeout(Duration::from_millis(200), &mut waiting).await {
            Ok(ended) => break ended?,
            Err(_) => watcher.progress(app.runner.get(operation).await?),
        }
    };
    watcher.progress(ended.clone());
    match ended.status {
        ExecutionStatus::Succeeded => Ok(()),
        _ => Err(ended.error.unwrap_or_else(|| {
            Error::failed(ErrorCode::Cancelled, format!("operation {operation} was cancelled"))
        })),
    }
}

/// Waits for operations that Mainstay has started by itself, such as the start of a cluster's
/// endpoint. Each ends or times out by itself. If new ones keep coming, it returns although the
/// cluster is locked, and the refusal of the caller's request names the holder of the lock.
async fn wait_until_free(app: &App, cluster: &ClusterId) -> Result<()> {
    for _ in 0..MAX_AWAITED_OPERATIONS {
        let holder = app.runner.lock_holder(cluster.as_str()).await?;
        let Some(holder) = holder.filter(|holder| holder.status != ExecutionStatus::Stuck) else {
            break;
        };
        app.runner.wait(&holder.id).await?;
    }
    Ok(())
}
