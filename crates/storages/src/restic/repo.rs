//! An opened repository: its objects, its key, and what its users share.

use super::{crypto::Cipher, lock_file::Owner, repo_state::RepoState};
use crate::{backends::Objects, workers::processors};
use jiff::Timestamp;
use mainstay_model::{ErrorKind, Result, Time};
use rustic_core::{Id, repofile::ConfigFile};
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

pub type Clock = Arc<dyn Fn() -> Time + Send + Sync>;

/// Whole packs are held in memory, several at a time.
pub const PACK_BYTES: usize = 16 << 20;
/// Requests under way to a place where most of the time goes into waiting for a reply.
const REMOTE_READERS: usize = 8;

/// An opened repository.
#[derive(Clone)]
pub(crate) struct Repo {
    pub objects: Arc<dyn Objects>,
    pub cipher: Cipher,
    pub config: ConfigFile,
    /// Where large tables are kept while they are in use.
    pub scratch: Option<PathBuf>,
    /// Where damage is noted that the storage does not let us note.
    pub state_dir: Option<PathBuf>,
    pub clock: Clock,
    pub state: Arc<RepoState>,
    pub keep_delete: Duration,
    pub owner: Owner,
    /// The fingerprint of the password it was opened with, and its key file.
    pub opened_with: (String, Option<Id>),
    /// How many reads the current work waits for.
    pub pending_reads: Arc<AtomicUsize>,
}

impl Repo {
    /// How many threads read from the place.
    pub fn readers(&self) -> usize {
        if self.objects.is_remote() { REMOTE_READERS } else { processors().max(2) }
    }

    pub fn now(&self) -> Timestamp {
        Timestamp::from_microsecond((self.clock)().micros()).unwrap_or_default()
    }

    pub fn track_read<T>(&self, read: impl FnOnce() -> T) -> T {
        self.pending_reads.fetch_add(1, Ordering::Relaxed);
        let result = read();
        self.pending_reads.fetch_sub(1, Ordering::Relaxed);
        result
    }

    pub fn create_reserve(&self) {
        if let Err(e) = self.objects.create_reserve() {
            tracing::info!("no space could be reserved for a full disk: {e}");
        }
    }

    /// Does small work that frees space, or adds a key, even if the disk is full.
    pub fn with_reserve<T>(&self, work: impl Fn() -> Result<T>) -> Result<T> {
        match work() {
            Err(e) if e.kind == ErrorKind::NoSpace && self.objects.release_reserve()? => work(),
            result => result,
        }
    }
}
