//! Corrupts or tampers with data in a fake storage, without Mainstay's knowledge.

use super::{FakeStorages, StoredEntry, stored_entry};
use mainstay_drivers::storage::SnapshotEntry;
use std::sync::Arc;

impl FakeStorages {
    /// Flips a bit in the largest file of a snapshot.
    pub fn damage(&self, snapshot: &str) {
        self.damage_in("", snapshot);
    }

    /// Flips a bit in the largest file of a snapshot, in one storage only.
    pub fn damage_in(&self, storage: &str, snapshot: &str) {
        for (_, repository) in
            self.repositories.lock().iter().filter(|(address, _)| address.starts_with(storage))
        {
            let mut snapshots = repository.snapshots.lock();
            let Some(record) = snapshots.get_mut(snapshot) else { continue };
            if let Some(item) = record.entries.iter_mut().max_by_key(|item| item.bytes.len()) {
                let mut bytes = item.bytes.to_vec();
                bytes[0] ^= 1;
                item.bytes = Arc::new(bytes);
            }
        }
    }

    /// Flips a bit in the `log` file of a snapshot. As in a deduplicating storage, all snapshots of
    /// the repository with the same file are damaged too.
    pub fn damage_shared_in(&self, storage: &str, snapshot: &str) {
        for (_, repository) in
            self.repositories.lock().iter().filter(|(address, _)| address.starts_with(storage))
        {
            let mut snapshots = repository.snapshots.lock();
            let rows = snapshots.get(snapshot).and_then(|record| {
                record.entries.iter().find(|item| item.entry.path.ends_with("log")).cloned()
            });
            let Some(StoredEntry { bytes, hash, .. }) = rows else { continue };
            let mut bytes = bytes.to_vec();
            bytes[0] ^= 1;
            let bytes = Arc::new(bytes);
            snapshots
                .values_mut()
                .flat_map(|record| &mut record.entries)
                .filter(|item| item.hash == hash)
                .for_each(|item| item.bytes = bytes.clone());
        }
    }

    /// Adds an entry to a published snapshot, as an attacker with the key could.
    pub fn smuggle(&self, snapshot: &str, entry: SnapshotEntry, bytes: &[u8]) {
        for repository in self.repositories.lock().values() {
            if let Some(record) = repository.snapshots.lock().get_mut(snapshot) {
                record.entries.push(stored_entry(entry.clone(), bytes.to_vec()));
            }
        }
    }
}
