//! Limits the runs of Borg on each server. Every run is an SSH connection. A Hetzner Storage Box
//! allows ten for each account, and sshd refuses some logins when ten are under way.
//!
//! A run holds its slot only while its process lives. But runs can depend on each other, as the two
//! ends of a copy do. So if no run could start for a long time, one starts beyond the limit.

use mainstay_model::{Error, Result};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MAX_RUNS: usize = 8;
/// The most slots that long runs may hold, so that some are always left for WAL and claims. A
/// further long run waits for a slot, but gives it back at once and runs without one. The write
/// queue limits the number of backups.
const MAX_COUNTED_LONG_RUNS: usize = 6;
/// The most long reads at once. The pool has no more readers, so further runs would only wait with
/// an open connection.
const MAX_LONG_READS: usize = 2;
/// If no run has started for this long, one starts beyond the limit.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RunKind {
    Short,
    /// A run that writes a backup, or reads it back.
    LongWrite,
    /// A run that restores or verifies a backup.
    LongRead,
}

/// The servers, by the arguments with which ssh logs in.
#[derive(Default)]
pub struct Connections(Mutex<HashMap<Vec<String>, Arc<Server>>>);

/// A permit to run Borg. Dropping it frees the slot.
pub struct Connection {
    _permits: Vec<OwnedSemaphorePermit>,
}

struct Server {
    runs: Arc<Semaphore>,
    long_runs: Arc<Semaphore>,
    long_reads: Arc<Semaphore>,
    last_start: Mutex<Instant>,
    stall: Duration,
}

impl Connections {
    /// Waits for a slot. A repository on this host has no `ssh_args`, and no limit.
    pub async fn open(&self, ssh_args: Option<&[String]>, kind: RunKind) -> Result<Connection> {
        let Some(ssh_args) = ssh_args else { return Ok(Connection { _permits: vec![] }) };
        let new_server = || Arc::new(Server::new(STALL_TIMEOUT));
        let server = self.0.lock().entry(ssh_args.to_vec()).or_insert_with(new_server).clone();
        server.open(kind).await
    }
}

impl Server {
    fn new(stall: Duration) -> Server {
        Server {
            runs: Arc::new(Semaphore::new(MAX_RUNS)),
            long_runs: Arc::new(Semaphore::new(MAX_COUNTED_LONG_RUNS)),
            long_reads: Arc::new(Semaphore::new(MAX_LONG_READS)),
            last_start: Mutex::new(Instant::now()),
            stall,
        }
    }

    /// Waits for a slot. A long run keeps it only within [`MAX_COUNTED_LONG_RUNS`].
    async fn open(&self, kind: RunKind) -> Result<Connection> {
        let mut permits = vec![];
        if kind == RunKind::LongRead {
            permits.push(self.long_reads.clone().acquire_owned().await.map_err(Error::internal)?);
        }
        let slot = self.wait_for_slot().await?;
        if kind == RunKind::Short {
            permits.extend(slot);
        } else if let Ok(counted) = self.long_runs.clone().try_acquire_owned() {
            permits.push(counted);
            permits.extend(slot);
        }
        Ok(Connection { _permits: permits })
    }

    /// Returns `None` if the run starts beyond the limit.
    async fn wait_for_slot(&self) -> Result<Option<OwnedSemaphorePermit>> {
        let mut acquire = std::pin::pin!(self.runs.clone().acquire_owned());
        loop {
            let slot = tokio::time::timeout(self.stall, &mut acquire).await.ok();
            let mut last_start = self.last_start.lock();
            if slot.is_some() || last_start.elapsed() >= self.stall {
                *last_start = Instant::now();
                return slot.transpose().map_err(Error::internal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// Tries `count` runs, and returns those that start without waiting.
    fn start(server: &Server, kind: RunKind, count: usize) -> Vec<Connection> {
        (0..count).filter_map(|_| server.open(kind).now_or_never()?.ok()).collect()
    }

    #[tokio::test]
    async fn runs_wait_for_a_place() {
        let server = Server::new(STALL_TIMEOUT);
        let reads = start(&server, RunKind::LongRead, 5);
        let mut short = start(&server, RunKind::Short, 10);
        assert_eq!((reads.len(), short.len()), (2, 6));
        assert!(start(&server, RunKind::LongWrite, 1).is_empty());
        short.pop();
        assert_eq!(start(&server, RunKind::Short, 3).len(), 1);
    }

    #[tokio::test]
    async fn backups_leave_places_for_short_runs() {
        let server = Server::new(STALL_TIMEOUT);
        let backups = start(&server, RunKind::LongWrite, 9);
        assert_eq!((backups.len(), start(&server, RunKind::Short, 5).len()), (9, 2));
    }

    #[tokio::test]
    async fn runs_that_wait_for_each_other_go_on() {
        let server = Server::new(Duration::from_millis(50));
        let _waiting = start(&server, RunKind::Short, MAX_RUNS);
        let other_end = server.open(RunKind::LongWrite);
        assert!(tokio::time::timeout(STALL_TIMEOUT, other_end).await.unwrap().is_ok());
    }
}
