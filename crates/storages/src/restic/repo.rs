//! An opened repository: its objects, its key, and the state that its users share.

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

/// The target size of a pack. Several whole packs are held in memory at a time.
pub const PACK_BYTES: usize = 16 << 20;
/// The number of concurrent reads from a remote storage, where most of the time is spent waiting
/// for replies.
const REMOTE_READERS: usize = 8;

/// An opened repository.
#[derive(Clone)]
pub(crate) struct Repo {
    pub objects: Arc<dyn Objects>,
    pub cipher: Cipher,
    pub config: ConfigFile,
    /// The directory for the temporary files of large indexes.
    pub scratch: Option<PathBuf>,
    /// The directory for damage markers that the storage does not accept.
    pub state_dir: Option<PathBuf>,
    pub clock: Clock,
    pub state: Arc<RepoState>,
    /// How long an unused pack stays before a prune deletes it.
    pub keep_delete: Duration,
    pub owner: Owner,
    /// How long an upload that is soon repeated waits for the lock of another process.
    pub short_lock_timeout: Duration,
    /// The fingerprint of the password that opened the repository.
    pub opening_fingerprint: String,
    /// The key file of that password, if it is known.
    pub opening_key_file: Option<Id>,
    /// How many reads the current call is waiting for. The module `traffic` shows the storage's
    /// traffic as the progress of a reading call only while this is not zero.
    pub pending_reads: Arc<AtomicUsize>,
}

impl Repo {
    /// Returns how many threads read from the storage.
    pub fn readers(&self) -> usize {
        if self.objects.is_remote() { REMOTE_READERS } else { processors().max(2) }
    }

    pub fn now(&self) -> Timestamp {
        Timestamp::from_microsecond((self.clock)().micros()).unwrap_or_default()
    }

    /// Runs `read`, and counts it as pending meanwhile.
    pub fn track_read<T>(&self, read: impl FnOnce() -> T) -> T {
        self.pending_reads.fetch_add(1, Ordering::Relaxed);
        let result = read();
        self.pending_reads.fetch_sub(1, Ordering::Relaxed);
        result
    }

    /// Writes the reserve file, whose deletion makes room on a full disk. A failure is only logged.
    pub fn create_reserve(&self) {
        if let Err(e) = self.objects.create_reserve() {
            tracing::info!("no space could be reserved for a full disk: {e}");
        }
    }

    /// Runs small work that frees space or adds a key. If the disk is full, it deletes the reserve
    /// file and retries.
    pub fn retry_without_reserve<T>(&self, work: impl Fn() -> Result<T>) -> Result<T> {
        match work() {
            Err(e) if e.kind == ErrorKind::NoSpace && self.objects.release_reserve()? => work(),
            result => result,
        }
    }
}
