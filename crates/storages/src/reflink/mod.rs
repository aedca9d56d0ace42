//! Local reflink snapshots. Each file of a backup is a clone that shares its blocks with the
//! database's file (`FICLONE`: Btrfs, XFS with reflink), and a restore clones it back.
//!
//! A snapshot is taken through the engine like every other backup: the engine decides where it
//! begins and ends, and it includes the log in between. Cloning only replaces copying. Cloned files
//! are read once, for their checksums. Data that is not a file of the engine is written and read
//! back. A directory is filled in `tmp/`, synced, and renamed last, so every directory in
//! `snapshots/` is complete:
//!
//! ```text
//! <project>/<cluster>/snapshots/<id>/{files/…, mainstay.json, mainstay.files, mainstay.published}
//! ```
//!
//! A snapshot is not encrypted, and is on the database's disk: it restores within seconds after a
//! mistake, but is lost with that disk.

mod check;
mod clones;
mod directory;
mod get;
mod put;

pub use check::check;
pub use directory::SnapshotDirectory;

use crate::pool::{Pool, PoolLane};
use async_trait::async_trait;
use mainstay_drivers::{
    progress::Progress,
    storage::{
        ScrubDepth, Snapshot, SnapshotDescription, SnapshotEntry, SnapshotLabel, SnapshotSink,
        SnapshotSource, Storage, StorageUsage, StoredSnapshot,
    },
};
use mainstay_model::{Result, backup::BackupMetadata, text::shell_word};
use std::sync::{Arc, atomic::AtomicBool};

/// The snapshots of one cluster.
pub struct Snapshots {
    snapshot_dir: SnapshotDirectory,
    pool: Pool,
}

impl Snapshots {
    pub fn new(snapshot_dir: SnapshotDirectory, pool: Pool) -> Self {
        Snapshots { snapshot_dir, pool }
    }

    async fn run<T, F>(&self, lane: PoolLane, work: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&SnapshotDirectory, Arc<AtomicBool>) -> Result<T> + Send + 'static,
    {
        let snapshot_dir = self.snapshot_dir.clone();
        self.pool.run(lane, move |abandoned| work(&snapshot_dir, abandoned)).await
    }
}

#[async_trait]
impl Storage for Snapshots {
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        let label = label.clone();
        let progress = progress.clone();
        self.run(PoolLane::Write, move |snapshot_dir, abandoned| {
            put::put(snapshot_dir, &label, source, &progress, abandoned)
        })
        .await
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        let snapshot = snapshot.to_owned();
        self.run(PoolLane::Quick, move |snapshot_dir, _| {
            Ok(snapshot_dir.load(&snapshot)?.files.into_iter().map(|f| f.entry).collect())
        })
        .await
    }

    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        let snapshot = snapshot.to_owned();
        let progress = progress.clone();
        self.run(PoolLane::for_reading(&progress), move |snapshot_dir, abandoned| {
            get::get(snapshot_dir, &snapshot, sink.as_ref(), &progress, abandoned)
        })
        .await
    }

    async fn metadata(&self, snapshot: &str) -> Result<(SnapshotLabel, BackupMetadata)> {
        let snapshot = snapshot.to_owned();
        self.run(PoolLane::Quick, move |snapshot_dir, _| {
            snapshot_dir.read_record(&snapshot).map(|record| (record.label, record.facts))
        })
        .await
    }

    async fn describe(&self, snapshot: &str) -> Result<SnapshotDescription> {
        let snapshot = snapshot.to_owned();
        let described = |record: crate::Record| SnapshotDescription {
            label: record.label,
            facts: record.facts,
            data_bytes: record.data_bytes,
        };
        self.run(PoolLane::Quick, move |snapshot_dir, _| {
            snapshot_dir.read_record(&snapshot).map(described)
        })
        .await
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        self.run(PoolLane::Quick, |snapshot_dir, _| snapshot_dir.list()).await
    }

    async fn verify(&self, snapshot: &str, depth: ScrubDepth, progress: &Progress) -> Result<u64> {
        let snapshot = snapshot.to_owned();
        let progress = progress.clone();
        self.run(PoolLane::for_reading(&progress), move |snapshot_dir, abandoned| {
            get::verify(snapshot_dir, &snapshot, depth, &progress, abandoned)
        })
        .await
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        let ids = snapshots.to_vec();
        self.run(PoolLane::Quick, move |snapshot_dir, _| {
            ids.iter().try_for_each(|id| snapshot_dir.delete(id))
        })
        .await
    }

    /// Deletes only the remains of interrupted work. Deleting a snapshot already frees its space.
    async fn prune(&self) -> Result<u64> {
        self.run(PoolLane::Quick, |snapshot_dir, _| snapshot_dir.sweep().map(|()| 0)).await
    }

    async fn usage(&self) -> Result<StorageUsage> {
        self.run(PoolLane::Quick, |snapshot_dir, _| snapshot_dir.usage()).await
    }

    async fn free_bytes(&self) -> Result<Option<u64>> {
        self.run(PoolLane::Quick, |snapshot_dir, _| snapshot_dir.free_bytes().map(Some)).await
    }

    fn uses_reflinks(&self) -> bool {
        true
    }

    fn manual_commands(&self, snapshot: &str, _key_file: &str, target: &str) -> Vec<String> {
        let files = self.snapshot_dir.snapshot_path(snapshot).join(directory::FILES_DIR);
        vec![
            format!("mkdir -p -m 700 {}", shell_word(target)),
            format!(
                "cp -a --reflink=auto {}/. {}/",
                shell_word(&files.display().to_string()),
                shell_word(target)
            ),
        ]
    }
}
