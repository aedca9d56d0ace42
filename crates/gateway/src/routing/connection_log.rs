//! The log of a cluster's connections.
//!
//! Connections of one hour that differ only in their time share an entry, so a client that connects
//! for each request does not fill the log. Refused connections, those with TLS and those without
//! have a limit each, so that a scanner cannot push out the others.

use crate::system::files::write_atomically;
use mainstay_model::{
    Time,
    connection::{ConnectionAttempt, ConnectionOutcome, LoggedConnections},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs, io,
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

/// The limit for each of the three parts.
const MAX_ENTRIES: usize = 500;
const RETENTION_DAYS: i64 = 30;
const HOUR_MICROS: i64 = 3_600_000_000;

/// The key starts with the hour, so the oldest entry comes first.
type Part = BTreeMap<(i64, ConnectionAttempt), LoggedConnections>;

pub(crate) struct ConnectionLog {
    file: PathBuf,
    clock: fn() -> Time,
    /// The accepted connections with TLS, those without TLS, and the refused ones, in this order.
    parts: Mutex<[Part; 3]>,
    is_unsaved: AtomicBool,
    /// Locked while the file is written, so that a file that was deleted does not come back.
    is_deleted: Mutex<bool>,
}

impl ConnectionLog {
    /// Opens the log with its saved entries.
    pub(crate) fn open(file: PathBuf, clock: fn() -> Time) -> Self {
        let saved = fs::read(&file)
            .and_then(|bytes| Ok(serde_json::from_slice::<Vec<LoggedConnections>>(&bytes)?));
        let log = ConnectionLog {
            file,
            clock,
            parts: Mutex::default(),
            is_unsaved: AtomicBool::new(false),
            is_deleted: Mutex::new(false),
        };
        match saved {
            Ok(entries) => entries.into_iter().for_each(|entry| log.add(entry)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => tracing::warn!(
                "the connection log {} cannot be read, and starts empty: {e}",
                log.file.display()
            ),
        }
        log
    }

    pub(crate) fn record(&self, attempt: ConnectionAttempt) {
        let now = (self.clock)();
        self.add(LoggedConnections { attempt, first_at: now, last_at: now, count: 1 });
        self.is_unsaved.store(true, Relaxed);
    }

    fn add(&self, new: LoggedConnections) {
        let mut parts = self.parts.lock();
        let part = match (new.attempt.outcome, new.attempt.tls) {
            (ConnectionOutcome::Accepted, Some(true)) => &mut parts[0],
            (ConnectionOutcome::Accepted, _) => &mut parts[1],
            _ => &mut parts[2],
        };
        let key = (new.first_at.micros() / HOUR_MICROS, new.attempt);
        if let Some(existing) = part.get_mut(&key) {
            existing.last_at = existing.last_at.max(new.last_at);
            existing.count += new.count;
            return;
        }
        if part.len() >= MAX_ENTRIES {
            part.pop_first();
        }
        part.insert(key, new);
    }

    /// Returns the entries of the last [`RETENTION_DAYS`] days.
    pub(crate) fn entries(&self) -> Vec<LoggedConnections> {
        let oldest = (self.clock)().plus_days(-RETENTION_DAYS);
        self.parts
            .lock()
            .iter()
            .flat_map(Part::values)
            .filter(|entry| entry.last_at >= oldest)
            .copied()
            .collect()
    }

    /// Writes the file, and blocks meanwhile. The next call retries after a failure.
    pub(crate) fn save(&self) {
        let is_deleted = self.is_deleted.lock();
        if *is_deleted || !self.is_unsaved.swap(false, Relaxed) {
            return;
        }
        let bytes = serde_json::to_vec(&self.entries()).map_err(io::Error::from);
        if let Err(e) = bytes.and_then(|bytes| write_atomically(&self.file, &bytes)) {
            self.is_unsaved.store(true, Relaxed);
            tracing::warn!("the connection log {} cannot be saved: {e}", self.file.display());
        }
    }

    /// Removes the file, and turns later calls of `save` into no-ops.
    pub(crate) fn delete(&self) {
        *self.is_deleted.lock() = true;
        // A cluster that had no client usually has no file.
        let _ = fs::remove_file(&self.file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::connection::EndpointKind;
    use std::net::Ipv4Addr;

    const NOW: Time = Time::from_micros(1_000 * 24 * HOUR_MICROS);

    fn attempt(address: u32, outcome: ConnectionOutcome) -> ConnectionAttempt {
        ConnectionAttempt {
            address: Ipv4Addr::from(address).into(),
            endpoint: EndpointKind::ReadWrite,
            tls: Some(false),
            outcome,
        }
    }

    #[test]
    fn neither_a_busy_client_nor_a_scanner_pushes_out_other_clients() {
        let dir = tempfile::tempdir().unwrap();
        let log = ConnectionLog::open(dir.path().join("log.json"), || NOW);
        log.record(attempt(1, ConnectionOutcome::Accepted));
        for n in 0..2_000 {
            log.record(attempt(2, ConnectionOutcome::Accepted));
            log.record(attempt(n, ConnectionOutcome::NotAllowed));
        }
        let (accepted, refused): (Vec<_>, Vec<_>) = log
            .entries()
            .into_iter()
            .partition(|e| e.attempt.outcome == ConnectionOutcome::Accepted);
        assert_eq!(accepted.iter().map(|entry| entry.count).collect::<Vec<_>>(), [1, 2_000]);
        assert_eq!(refused.len(), MAX_ENTRIES);
    }

    #[test]
    fn saved_entries_are_kept_for_thirty_days_or_until_the_log_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("log.json");
        let log = ConnectionLog::open(file.clone(), || NOW);
        log.record(attempt(1, ConnectionOutcome::Accepted));
        log.save();
        assert_eq!(ConnectionLog::open(file.clone(), || NOW.plus_days(29)).entries().len(), 1);
        assert!(ConnectionLog::open(file.clone(), || NOW.plus_days(31)).entries().is_empty());
        log.record(attempt(2, ConnectionOutcome::Accepted));
        log.delete();
        log.save();
        assert!(!file.exists());
    }
}
