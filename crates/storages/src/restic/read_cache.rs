//! What one call has read from a repository, kept for a short time for the calls that follow it.

use super::{
    blobs::Blobs, index::Index, repo::Repo, seal::raw, snapshots::FoundSnapshot, trees::Tree,
};
use mainstay_drivers::storage::Snapshot;
use mainstay_model::{BackupId, Result};
use parking_lot::Mutex;
use rustic_core::{Id, TreeId, repofile::BlobType};
use std::{collections::HashMap, sync::Arc, time::Duration};

/// How long the index that was read for one snapshot is kept for the next.
const FOR_READERS: Duration = Duration::from_secs(30);
/// A backup begins to write this soon after it was prepared, unless its checkpoint is slow.
const FOR_BACKUP: Duration = Duration::from_secs(120);

type Slot<T> = Arc<Mutex<Option<T>>>;

#[derive(Default)]
pub struct ReadCache {
    blobs: Slot<Arc<Blobs>>,
    /// Readers that come together wait for one index, as each would need its memory.
    loading: Mutex<()>,
    base_index: Slot<Index>,
    base_tree: Slot<(TreeId, Tree)>,
    /// The backup of each snapshot. A record never changes, as its name is its hash.
    backups: Slot<HashMap<String, BackupId>>,
}

impl ReadCache {
    /// An index that has the snapshot, if any has. It may be out of date, so it serves to read
    /// blobs, and must not decide whether a snapshot is good.
    pub fn blobs_for(&self, repo: &Repo, found: &FoundSnapshot) -> Result<Arc<Blobs>> {
        let _one = self.loading.lock();
        let root = raw(&found.file.tree);
        let known = self.blobs.lock().clone();
        if let Some(blobs) = known.filter(|blobs| blobs.find(BlobType::Tree, &root).is_ok()) {
            return Ok(blobs);
        }
        let blobs = Arc::new(Blobs::open(repo)?);
        keep(&self.blobs, blobs.clone(), FOR_READERS);
        Ok(blobs)
    }

    /// Keeps the index that was read for the base of the next backup.
    pub fn keep_base_index(&self, index: Index) {
        keep(&self.base_index, index, FOR_BACKUP);
    }

    /// The index needs [`Index::reread`] before anything is built on it.
    pub fn take_base_index(&self) -> Option<Index> {
        self.base_index.lock().take()
    }

    /// Keeps the largest directory of the base of the next backup, which has most of its chunks.
    pub fn keep_base_tree(&self, id: TreeId, tree: Tree) {
        keep(&self.base_tree, (id, tree), FOR_BACKUP);
    }

    pub fn take_base_tree(&self) -> Option<(TreeId, Tree)> {
        self.base_tree.lock().take()
    }

    /// Notes which backups these snapshots are.
    pub fn keep_listing(&self, snapshots: &[Snapshot]) {
        let backups =
            snapshots.iter().map(|snapshot| (snapshot.id.clone(), snapshot.label.backup.clone()));
        keep(&self.backups, backups.collect(), FOR_BACKUP);
    }

    /// Leaves out the snapshots that the last listing has shown to be other backups.
    pub fn candidates_for(&self, backup: &BackupId, snapshots: &[Id]) -> Vec<Id> {
        let known = self.backups.lock().take().unwrap_or_default();
        let may_be_it =
            |id: &Id| known.get(&id.to_hex().to_string()).is_none_or(|listed| listed == backup);
        snapshots.iter().copied().filter(may_be_it).collect()
    }
}

fn keep<T: Send + 'static>(slot: &Slot<T>, value: T, time: Duration) {
    *slot.lock() = Some(value);
    let slot = Arc::downgrade(slot);
    tokio::spawn(async move {
        tokio::time::sleep(time).await;
        if let Some(slot) = slot.upgrade() {
            slot.lock().take();
        }
    });
}
