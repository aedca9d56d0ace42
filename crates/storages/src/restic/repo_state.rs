//! The state that all users of one repository in this process share. Its locks order their work:
//!
//! | work | waits for |
//! |---|---|
//! | an upload of WAL, a deletion of snapshots, any reading | nothing |
//! | a backup | a prune, which then ends as soon as it can |
//! | a prune | nothing: it does not start while a backup runs |

use super::{damage::Damage, lock_file::LockFile, wal_cache::WalCache};
use jiff::Timestamp;
use parking_lot::Mutex;
use rustic_core::Id;
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock, Weak, atomic::AtomicBool},
    time::Instant,
};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};

#[derive(Default)]
pub struct RepoState {
    /// Shared by all writers, and held exclusively to delete the repository.
    pub(super) writers: Arc<RwLock<()>>,
    /// Shared by backups, and held exclusively by a prune.
    pub(super) backups: Arc<RwLock<()>>,
    /// Whether a backup is waiting for a prune.
    pub(super) is_backup_waiting: AtomicBool,
    /// Held while index files are replaced.
    pub(super) index_lock: Mutex<()>,
    /// Held while key files are added or deleted.
    pub(super) keys_lock: Mutex<()>,
    /// Held while a snapshot file is written, so that a backup cannot be published twice.
    pub(super) publishing: Mutex<()>,
    pub(super) uploads: Uploads,
    pub(super) wal_cache: Mutex<WalCache>,
    pub(super) damage: Mutex<Damage>,
    /// A cache of the lock files that were written or read. They never change.
    pub(super) lock_files: Mutex<HashMap<Id, LockFile>>,
    /// When a lock of a replaced control plane was first seen. The claim (fencing token) that makes
    /// it stop was already in the storage then, so its time to stop is counted from here.
    pub(super) replaced_lock_seen_at: OnceLock<Instant>,
    /// Whether the storage refuses to delete lock files, so that no more are written.
    pub(super) cannot_remove_locks: AtomicBool,
    /// Whether index files are being merged in the background.
    pub(super) is_merging: AtomicBool,
    /// When this process last pruned the repository, which decides when the next prune is due.
    pub(super) pruned_at: Mutex<Option<Timestamp>>,
}

impl RepoState {
    pub fn has_new_damage(&self) -> bool {
        self.damage.lock().has_new_damage
    }

    /// Waits until nothing writes to the repository.
    pub async fn lock_exclusively(&self) -> OwnedRwLockWriteGuard<()> {
        self.writers.clone().write_owned().await
    }
}

type Packs = Mutex<HashSet<Id>>;

/// The packs and index files of unfinished work. No snapshot refers to them yet, and they are
/// deleted if the work fails.
#[derive(Default)]
pub struct Uploads(Mutex<UploadsState>);

#[derive(Default)]
struct UploadsState {
    unfinished: HashSet<Id>,
    watches: Vec<Weak<Packs>>,
}

/// The packs that were unfinished at any time since the watch was created.
pub struct UploadWatch(Arc<Packs>);

impl Uploads {
    /// Registers a pack. Call it before writing the pack.
    pub fn begin(&self, pack: Id) {
        let UploadsState { unfinished, watches } = &mut *self.0.lock();
        unfinished.insert(pack);
        for watch in watches.iter().filter_map(Weak::upgrade) {
            watch.lock().insert(pack);
        }
    }

    /// Ends the registration of packs whose work has ended. Existing watches keep them.
    pub fn end<'a>(&self, packs: impl Iterator<Item = &'a Id>) {
        let UploadsState { unfinished, .. } = &mut *self.0.lock();
        for pack in packs {
            unfinished.remove(pack);
        }
    }

    /// Starts to collect the packs that are unfinished now or begin later, so that a prune or a
    /// merge can leave them alone.
    pub fn watch(&self) -> UploadWatch {
        let UploadsState { unfinished, watches } = &mut *self.0.lock();
        let packs = Arc::new(Mutex::new(unfinished.clone()));
        watches.retain(|watch| watch.strong_count() > 0);
        watches.push(Arc::downgrade(&packs));
        UploadWatch(packs)
    }
}

impl UploadWatch {
    pub fn contains(&self, pack: &Id) -> bool {
        self.0.lock().contains(pack)
    }
}
