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
    outstanding: usize,
    lines: Vec<ManifestEntry>,
    failure: Option<String>,
    /// The earlier backup is to blame for the failure.
    differs: bool,
    /// Bytes that nobody reads.
    kept: u64,
    damaged: Vec<Damaged>,
}

impl Ledger {
    pub fn ticket(self: &Arc<Self>, what: &str) -> LedgerTicket {
        self.state.lock().outstanding += 1;
        LedgerTicket { ledger: self.clone(), what: what.into(), done: false }
    }

    /// The first failure is the one that tells.
    pub fn fail(&self, why: &str) {
        self.state.lock().failure.get_or_insert_with(|| why.to_string());
    }

    /// A file is not what it should be if it were unchanged.
    pub fn differs(&self, path: &str) {
        let mut state = self.state.lock();
        if state.failure.is_none() {
            state.failure = Some(format!(
                "{path} differs from the previous backup, but its size and time did not change: the disk or that backup is damaged"
            ));
            state.differs = true;
        }
    }

    pub fn is_of_the_earlier(&self) -> bool {
        self.state.lock().differs
    }

    /// A file that is taken over as it was.
    pub fn kept(&self, line: ManifestEntry) {
        let mut state = self.state.lock();
        state.kept += line.size;
        state.lines.push(line);
    }

    /// Of a file that is read in part.
    pub fn spared(&self, bytes: u64) {
        self.state.lock().kept += bytes;
    }

    pub fn kept_bytes(&self) -> u64 {
        self.state.lock().kept
    }

    pub fn damaged(&self, page: Damaged) {
        self.state.lock().damaged.push(page);
    }

    pub fn take_damaged(&self) -> Vec<Damaged> {
        std::mem::take(&mut self.state.lock().damaged)
    }

    pub fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    /// Waits until nobody reads, or for `timeout`; says whether nobody does.
    pub fn idle_within(&self, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |s| s.outstanding > 0, timeout);
        state.outstanding == 0
    }

    pub fn take_lines(&self) -> Vec<ManifestEntry> {
        std::mem::take(&mut self.state.lock().lines)
    }
}

pub(super) struct LedgerTicket {
    pub ledger: Arc<Ledger>,
    pub what: String,
    pub done: bool,
}

impl LedgerTicket {
    /// The file was removed by the server, which the log will do again.
    pub fn vanished(mut self) {
        self.done = true;
    }

    pub(crate) fn complete(&mut self, line: Option<ManifestEntry>) {
        self.done = true;
        self.ledger.state.lock().lines.extend(line);
    }
}

impl Drop for LedgerTicket {
    fn drop(&mut self) {
        let mut state = self.ledger.state.lock();
        state.outstanding -= 1;
        if !self.done {
            let what = &self.what;
            state.failure.get_or_insert_with(|| format!("{what} was not read completely"));
        }
        drop(state);
        self.ledger.changed.notify_all();
    }
}

/// A page whose checksum does not fit it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Damaged {
    /// Of its file, relative to the data directory.
    pub path: String,
    /// Its number in the relation.
    pub page: u32,
    /// The position in the log that it bears.
    pub written_at: u64,
}
