//! The log of a cluster's connections.
//!
//! Connections of one hour that differ only in their time share an entry, so a client that connects
//! for each request does not fill the log. Refused connections, those with TLS and those without
//! have a limit each, so that a scanner cannot push out the others. Logins are saved in a
//! second file.

use super::logins::LoginLog;
use crate::system::files::write_atomically;
use mainstay_model::{
    Time,
    connection::{
        ConnectionAttempt, ConnectionOutcome, EndpointKind, LoggedConnections, LoggedLogins,
    },
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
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
    logins: Mutex<LoginLog>,
    is_unsaved: AtomicBool,
    /// Locked while the file is written, so that a file that was deleted does not come back.
    is_deleted: Mutex<bool>,
}

impl ConnectionLog {
    /// Opens the log with its saved entries.
    pub(crate) fn open(file: PathBuf, clock: fn() -> Time) -> Self {
        let log = ConnectionLog {
            file,
            clock,
            parts: Mutex::default(),
            logins: Mutex::default(),
            is_unsaved: AtomicBool::new(false),
            is_deleted: Mutex::new(false),
        };
        for entry in load::<LoggedConnections>(&log.file) {
            log.add(entry);
        }
        for entry in load::<LoggedLogins>(&log.logins_file()) {
            log.logins.lock().add(entry);
        }
        log
    }

    fn logins_file(&self) -> PathBuf {
        self.file.with_extension("logins.json")
    }

    pub(crate) fn record_login(
        &self,
        user: Option<String>,
        address: IpAddr,
        endpoint: EndpointKind,
    ) {
        let now = (self.clock)();
        let entry = LoggedLogins { user, address, endpoint, first_at: now, last_at: now, count: 1 };
        self.logins.lock().add(entry);
        self.is_unsaved.store(true, Relaxed);
    }

    /// Returns the logins of the last [`RETENTION_DAYS`] days, and the last one of each user.
    pub(crate) fn logins(&self) -> Vec<LoggedLogins> {
        let oldest = (self.clock)().plus_days(-RETENTION_DAYS);
        self.logins.lock().entries(oldest)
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

    /// Writes the files, and blocks meanwhile. The next call retries after a failure.
    pub(crate) fn save(&self) {
        let is_deleted = self.is_deleted.lock();
        if *is_deleted || !self.is_unsaved.swap(false, Relaxed) {
            return;
        }
        let logins = self.logins();
        let mut saved = store(&self.file, &self.entries());
        if !logins.is_empty() {
            saved = saved.and(store(&self.logins_file(), &logins));
        }
        if let Err(e) = saved {
            self.is_unsaved.store(true, Relaxed);
            tracing::warn!("the connection log {} cannot be saved: {e}", self.file.display());
        }
    }

    /// Removes the files, and turns later calls of `save` into no-ops.
    pub(crate) fn delete(&self) {
        *self.is_deleted.lock() = true;
        // A cluster that had no client usually has no file.
        let _ = fs::remove_file(&self.file);
        let _ = fs::remove_file(self.logins_file());
    }
}

fn load<T: DeserializeOwned>(file: &Path) -> Vec<T> {
    let saved = fs::read(file).and_then(|bytes| Ok(serde_json::from_slice::<Vec<T>>(&bytes)?));
    match saved {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => vec![],
        Err(e) => {
            tracing::warn!(
                "the connection log {} cannot be read, and starts empty: {e}",
                file.display()
            );
            vec![]
        }
    }
}

fn store<T: Serialize>(file: &Path, entries: &[T]) -> io::Result<()> {
    write_atomically(file, &serde_json::to_vec(entries)?)
}

#[cfg(test)]
mod tests {
    use super::*;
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
    fn the_last_login_of_a_user_outlasts_other_users_a_restart_and_its_age() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("log.json");
        let log = ConnectionLog::open(file.clone(), || NOW);
        let log_in = |user: &str, address: u32| {
            let address = IpAddr::from(Ipv4Addr::from(address));
            log.record_login(Some(user.into()), address, EndpointKind::ReadWrite);
        };
        log_in("ann", 1);
        log_in("ann", 1);
        for address in 0..3_000 {
            log_in("web", address);
        }
        assert_eq!(log.logins().len(), 2_001);
        log.save();
        let kept = ConnectionLog::open(file, || NOW.plus_days(400)).logins();
        let counts: Vec<_> =
            kept.iter().map(|entry| (entry.user.as_deref(), entry.count)).collect();
        assert_eq!(counts, [(Some("ann"), 2), (Some("web"), 1)]);
        log.delete();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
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
