//! Caches what one call has read from a repository, for the calls that follow shortly.
//!
//! The base is the earlier snapshot that an incremental backup builds on.

use super::{
    blobs::Blobs, crypto::blob_id, index::Index, repo::Repo, snapshots::ParsedSnapshot, trees::Tree,
};
use mainstay_drivers::storage::Snapshot;
use mainstay_model::{BackupId, Result};
use parking_lot::Mutex;
use rustic_core::{Id, TreeId, repofile::BlobType};
use std::{collections::HashMap, sync::Arc, time::Duration};

/// How long the index that was read for one snapshot is kept for the next.
const READER_TTL: Duration = Duration::from_secs(30);
/// How long the data for the next backup is kept. It starts to write within this time, unless its
/// checkpoint is slow.
const BACKUP_TTL: Duration = Duration::from_secs(120);

type Slot<T> = Arc<Mutex<Option<T>>>;

#[derive(Default)]
pub struct ReadCache {
    blobs: Slot<Arc<Blobs>>,
    /// Makes concurrent readers share one index, as each index needs much memory.
    loading: Mutex<()>,
    base_index: Slot<Index>,
    base_tree: Slot<(TreeId, Tree)>,
    /// The backup ID of each snapshot. A snapshot file never changes, as its name is its hash.
    backups: Slot<HashMap<String, BackupId>>,
}

impl ReadCache {
    /// Returns the cached index if it has the snapshot's root tree, and otherwise reads a new one.
    /// It may be out of date, so it is for reading blobs, and must not decide whether a snapshot is
    /// good.
    pub fn blobs_for(&self, repo: &Repo, parsed: &ParsedSnapshot) -> Result<Arc<Blobs>> {
        let _guard = self.loading.lock();
        let root = blob_id(&parsed.file.tree);
        let cached = self.blobs.lock().clone();
        if let Some(blobs) = cached.filter(|blobs| blobs.find(BlobType::Tree, &root).is_ok()) {
            return Ok(blobs);
        }
        let blobs = Arc::new(Blobs::open(repo)?);
        store_for(&self.blobs, blobs.clone(), READER_TTL);
        Ok(blobs)
    }

    /// Keeps the index that was read for the base of the next backup.
    pub fn store_base_index(&self, index: Index) {
        store_for(&self.base_index, index, BACKUP_TTL);
    }

    /// Takes the cached index. Call [`Index::reread`] before reusing any blob in it.
    pub fn take_base_index(&self) -> Option<Index> {
        self.base_index.lock().take()
    }

    /// Keeps the largest directory of the base of the next backup, which has most of its chunks.
    pub fn store_base_tree(&self, id: TreeId, tree: Tree) {
        store_for(&self.base_tree, (id, tree), BACKUP_TTL);
    }

    pub fn take_base_tree(&self) -> Option<(TreeId, Tree)> {
        self.base_tree.lock().take()
    }

    /// Caches the backup ID of each snapshot.
    pub fn store_listing(&self, snapshots: &[Snapshot]) {
        let backups =
            snapshots.iter().map(|snapshot| (snapshot.id.clone(), snapshot.label.backup.clone()));
        store_for(&self.backups, backups.collect(), BACKUP_TTL);
    }

    /// Returns the snapshots that may be `backup`, without those that the last listing showed to be
    /// other backups. This uses up the cached listing.
    pub fn candidates_for(&self, backup: &BackupId, snapshots: &[Id]) -> Vec<Id> {
        let cached = self.backups.lock().take().unwrap_or_default();
        let may_match =
            |id: &Id| cached.get(&id.to_hex().to_string()).is_none_or(|listed| listed == backup);
        snapshots.iter().copied().filter(may_match).collect()
    }
}

/// Puts `value` into the slot, and empties the slot after `ttl`, even if it has a newer value then.
fn store_for<T: Send + 'static>(slot: &Slot<T>, value: T, ttl: Duration) {
    *slot.lock() = Some(value);
    let slot = Arc::downgrade(slot);
    tokio::spawn(async move {
        tokio::time::sleep(ttl).await;
        if let Some(slot) = slot.upgrade() {
            slot.lock().take();
        }
    });
}
