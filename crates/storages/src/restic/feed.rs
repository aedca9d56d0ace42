//! Yields the entries of a [`SnapshotSource`], and then `mainstay.json`. The source runs on its own
//! thread, because it may block until all its entries were read, or hang.

use crate::{
    record::{self, Record},
    source::{FileTicket, JobTracker, PathOrderCheck},
};
use mainstay_drivers::{
    storage::{SnapshotLabel, SnapshotSource, SourceEntry, SourceEntryKind},
    wait::Wait,
};
use mainstay_model::{Error, Result};
use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

const QUEUE_LENGTH: usize = 16;
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// An entry, and the ticket to drop once the entry was read.
type Item = (SourceEntry, FileTicket);

pub struct SourceFeed {
    items: Receiver<Item>,
    tracker: Arc<JobTracker>,
    thread: JoinHandle<Option<Record>>,
}

impl SourceFeed {
    /// Starts the source's thread. Its errors are recorded in `tracker`.
    pub fn start(
        source: Box<dyn SnapshotSource>,
        label: SnapshotLabel,
        tracker: &Arc<JobTracker>,
    ) -> Result<SourceFeed> {
        let (sender, items) = sync_channel(QUEUE_LENGTH);
        let thread_tracker = tracker.clone();
        let thread = thread::Builder::new().name("backup source".into()).spawn(move || {
            let result = catch_unwind(AssertUnwindSafe(|| {
                send_entries(source, label, &sender, &thread_tracker)
            }));
            result
                .unwrap_or_else(|_| Err(Error::internal("the source panicked")))
                .map_err(|e| thread_tracker.fail(e))
                .ok()
                .flatten()
        })?;
        Ok(SourceFeed { items, tracker: tracker.clone(), thread })
    }

    /// Returns the next entry, or `None` at the end and after an error.
    pub fn next(&self) -> Option<Item> {
        while !self.tracker.is_stopped() {
            match self.items.recv_timeout(CANCEL_CHECK_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                received => return received.ok(),
            }
        }
        None
    }

    /// Returns the record, or the backup's first error. After an error, the source gets five
    /// seconds to clean up. If it hangs, its thread is detached, and ends when the source returns.
    pub fn finish(self) -> Result<Record> {
        drop(self.items);
        if let Err(e) = self.tracker.require_running() {
            let mut wait = Wait::new(Duration::from_secs(5), Duration::from_millis(5));
            while !self.thread.is_finished() && wait.tick_blocking() {}
            return Err(e);
        }
        self.thread
            .join()
            .ok()
            .flatten()
            .ok_or_else(|| Error::internal("the source ended without a result"))
    }
}

/// Sends all entries and then the record. Returns `None` if the backup has stopped.
fn send_entries(
    mut source: Box<dyn SnapshotSource>,
    label: SnapshotLabel,
    sender: &SyncSender<Item>,
    tracker: &Arc<JobTracker>,
) -> Result<Option<Record>> {
    let mut order = PathOrderCheck::with_base(source.base_snapshot().is_some());
    while let Some(entry) = source.next() {
        let entry = entry?;
        order.validate_entry(&entry)?;
        if tracker.is_stopped() || sender.send((entry, FileTicket::new(tracker))).is_err() {
            return Ok(None);
        }
    }
    if !tracker.wait_until_read() {
        return Ok(None);
    }
    let metadata = source.finish()?;
    let data_bytes = tracker.bytes();
    let files = tracker.files();
    let record =
        Record { version: 1, label, facts: metadata, data_bytes, files, checks: tracker.checks() };
    let sent = sender.send((record_entry(&record)?, FileTicket::new(tracker))).is_ok();
    Ok(sent.then_some(record))
}

fn record_entry(record: &Record) -> Result<SourceEntry> {
    let json = record.to_json()?;
    let size = Some(json.len() as u64);
    let open = Box::new(move || Ok(Box::new(io::Cursor::new(json)) as Box<dyn io::Read + Send>));
    let kind = SourceEntryKind::whole_file(size, open);
    Ok(SourceEntry { path: record::NAME.into(), mode: 0o600, mtime: record.label.created_at, kind })
}
