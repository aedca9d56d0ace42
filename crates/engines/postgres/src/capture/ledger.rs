//! Tracks which files of a backup are still being read, and the results. Each file that is handed
//! out holds a [`LedgerTicket`], and the final phase of the backup starts when all tickets are
//! dropped. A ticket that is dropped before its file was fully read fails the backup, even if the
//! caller ignores the error.

use super::pieces::ManifestEntry;
use parking_lot::{Condvar, Mutex};
use std::{sync::Arc, time::Duration};

#[derive(Default)]
pub(super) struct Ledger {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The number of tickets that have not been dropped.
    outstanding: usize,
    entries: Vec<ManifestEntry>,
    failure: Option<String>,
    /// Whether the failure is a mismatch with the previous backup.
    differs_from_base: bool,
    /// The bytes that are reused from the previous backup without being read.
    reused_bytes: u64,
    damaged: Vec<DamagedPage>,
}

impl Ledger {
    /// Counts the file at `path` as being read until the ticket is dropped.
    pub fn ticket(self: &Arc<Self>, path: &str) -> LedgerTicket {
        self.state.lock().outstanding += 1;
        LedgerTicket { ledger: self.clone(), path: path.into(), is_done: false }
    }

    /// Fails the backup. Only the first failure is reported.
    pub fn fail(&self, reason: &str) {
        self.state.lock().failure.get_or_insert_with(|| reason.to_string());
    }

    /// Fails the backup because a file that seemed unchanged has another checksum.
    pub fn fail_as_different(&self, path: &str) {
        let mut state = self.state.lock();
        if state.failure.is_none() {
            state.failure = Some(format!(
                "{path} differs from the previous backup, but its size and time did not change: the disk or that backup is damaged"
            ));
            state.differs_from_base = true;
        }
    }

    pub fn differs_from_base(&self) -> bool {
        self.state.lock().differs_from_base
    }

    /// Records a file that is reused from the previous backup.
    pub fn add_reused_file(&self, entry: ManifestEntry) {
        let mut state = self.state.lock();
        state.reused_bytes += entry.size;
        state.entries.push(entry);
    }

    /// Records the reused bytes of a file that is read only in part.
    pub fn add_reused_bytes(&self, bytes: u64) {
        self.state.lock().reused_bytes += bytes;
    }

    pub fn reused_bytes(&self) -> u64 {
        self.state.lock().reused_bytes
    }

    pub fn add_damaged(&self, page: DamagedPage) {
        self.state.lock().damaged.push(page);
    }

    pub fn take_damaged(&self) -> Vec<DamagedPage> {
        std::mem::take(&mut self.state.lock().damaged)
    }

    pub fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    /// Waits up to `timeout` until no file is being read, and returns whether that is so.
    pub fn wait_until_idle(&self, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| state.outstanding > 0, timeout);
        state.outstanding == 0
    }

    pub fn take_entries(&self) -> Vec<ManifestEntry> {
        std::mem::take(&mut self.state.lock().entries)
    }
}

/// Stands for one file that is being read.
pub(super) struct LedgerTicket {
    pub ledger: Arc<Ledger>,
    pub path: String,
    pub is_done: bool,
}

impl LedgerTicket {
    /// Records that the server has deleted the file, which the replay of the WAL will do too.
    pub fn mark_vanished(mut self) {
        self.is_done = true;
    }

    /// Records that the file was read to its end. `entry` is `None` for a WAL segment, which the
    /// manifest does not list.
    pub(crate) fn complete(&mut self, entry: Option<ManifestEntry>) {
        self.is_done = true;
        self.ledger.state.lock().entries.extend(entry);
    }
}

impl Drop for LedgerTicket {
    fn drop(&mut self) {
        let mut state = self.ledger.state.lock();
        state.outstanding -= 1;
        if !self.is_done {
            let path = &self.path;
            state.failure.get_or_insert_with(|| format!("{path} was not read completely"));
        }
        drop(state);
        self.ledger.changed.notify_all();
    }
}

/// A page with a wrong checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DamagedPage {
    /// The path of the page's file, relative to the data directory.
    pub path: String,
    /// The block number of the page in its relation.
    pub block: u32,
    /// The LSN in the header of the page.
    pub lsn: u64,
}
