//! Waits for a turn to write to a storage.
//!
//! The queue is only in memory. After a restart, the operations ask again and get the same order,
//! which is that of their IDs.

use crate::{App, plan::storages::write_queue::QueueOrder};
use mainstay_model::{Error, ErrorCode, Result, StorageId};
use mainstay_operations::StepContext;
use std::{sync::Arc, time::Duration};

/// How often a waiting operation reports progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// The permission to write. Dropping it lets the next operation write.
pub(crate) struct WritePermit {
    app: Arc<App>,
    order: QueueOrder,
    /// Whether the operation had to wait.
    pub waited: bool,
}

impl Drop for WritePermit {
    fn drop(&mut self) {
        self.app.write_queue.leave(&self.order);
    }
}

/// Waits for permission to write to all these storages. The members of a group share one
/// permission, as they have to write at the same time. `is_automatic` says that no user asked for
/// the operation.
pub(crate) async fn acquire_permit(
    cx: &StepContext<App>,
    is_automatic: bool,
    group: Option<&str>,
    storages: &[StorageId],
) -> Result<WritePermit> {
    let queue = &cx.app.write_queue;
    for storage in storages {
        queue.set_limit(&cx.app.storage(storage).await?);
    }
    let order = QueueOrder {
        by_itself: is_automatic,
        id: sortable_part(group.unwrap_or(cx.operation.as_str())),
    };
    queue.enter(&order, storages);
    let mut permit = WritePermit { app: cx.app.clone(), order, waited: false };
    let mut released_slot = None;
    loop {
        // The wake-up is enabled before the queue is read, so that no change in between is missed.
        let changed = queue.changed.notified();
        tokio::pin!(changed);
        changed.as_mut().enable();
        let Some(message) = queue.state().waiting_message(&permit.order) else {
            return Ok(permit);
        };
        permit.waited = true;
        // While it waits, this operation does not count against the limit of parallel operations.
        released_slot.get_or_insert_with(|| cx.release_slot());
        cx.progress(None, &message);
        tokio::select! {
            () = &mut changed => {}
            () = tokio::time::sleep(PROGRESS_INTERVAL) => {}
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        }
    }
}

/// The part of an ID that contains its creation time.
fn sortable_part(id: &str) -> String {
    id.split_once('_').map_or(id, |(_, made)| made).to_owned()
}
