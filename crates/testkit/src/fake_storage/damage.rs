//! Corrupts or tampers with data in a fake storage, without Mainstay's knowledge.

use super::{FakeStorages, Piece, piece};
use mainstay_drivers::storage::SnapshotEntry;
use std::sync::Arc;

impl FakeStorages {
    /// Flips a bit in the largest file of a snapshot.
    pub fn damage(&self, snapshot: &str) {
        self.damage_in("", snapshot);
    }

    /// The same in one storage only.
    pub fn damage_in(&self, storage: &str, snapshot: &str) {
        for (_, repository) in
            self.repositories.lock().iter().filter(|(address, _)| address.starts_with(storage))
        {
            let mut snapshots = repository.snapshots.lock();
            let Some(kept) = snapshots.get_mut(snapshot) else { continue };
            if let Some(piece) = kept.entries.iter_mut().max_by_key(|p| p.bytes.len()) {
                let mut bytes = piece.bytes.to_vec();
                bytes[0] ^= 1;
                piece.bytes = Arc::new(bytes);
            }
        }
    }

    /// The same in a snapshot's rows, for every snapshot there that has the same ones: a storage
    /// keeps them once.
    pub fn damage_shared_in(&self, storage: &str, snapshot: &str) {
        for (_, repository) in
            self.repositories.lock().iter().filter(|(address, _)| address.starts_with(storage))
        {
            let mut snapshots = repository.snapshots.lock();
            let rows = snapshots
                .get(snapshot)
                .and_then(|k| k.entries.iter().find(|p| p.entry.path.ends_with("log")).cloned());
            let Some(Piece { bytes, hash, .. }) = rows else { continue };
            let mut bytes = bytes.to_vec();
            bytes[0] ^= 1;
            let bytes = Arc::new(bytes);
            snapshots
                .values_mut()
                .flat_map(|k| &mut k.entries)
                .filter(|p| p.hash == hash)
                .for_each(|p| p.bytes = bytes.clone());
        }
    }

    /// Adds an entry to a snapshot, as somebody with the key could.
    pub fn smuggle(&self, snapshot: &str, entry: SnapshotEntry, bytes: &[u8]) {
        for repository in self.repositories.lock().values() {
            if let Some(kept) = repository.snapshots.lock().get_mut(snapshot) {
                kept.entries.push(piece(entry.clone(), bytes.to_vec()));
            }
        }
    }
}
