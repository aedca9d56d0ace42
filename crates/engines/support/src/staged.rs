//! Backups that a server writes to its own disk first.

use crate::{
    checksummed_source::{ChecksummedSource, list_tree},
    directories::{remove_dir, track_written_bytes},
};
use mainstay_drivers::{
    Result, engine::Node, files, progress::Progress, storage::SnapshotSource, wait::Wait,
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

/// How long a server may write nothing before it counts as stalled.
pub const SERVER_STALL_TIMEOUT: Duration = Duration::from_secs(600);
const PREFIX: &str = "staged-";

/// Returns the staging directories that backups are using now.
fn in_use() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    static DIRS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    DIRS.lock()
}

/// A temporary directory beside the node's data. It is deleted on drop; after a crash, the creation
/// of the next one deletes it.
pub struct StagingDirectory(pub PathBuf);

impl StagingDirectory {
    pub async fn new(node: &Node) -> Result<StagingDirectory> {
        for entry in files::read_dir(&node.paths.root)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && !in_use().contains(&entry.path())
            {
                remove_dir(&entry.path()).await?;
            }
        }
        let staging = StagingDirectory(
            node.paths.root.join(format!("{PREFIX}{}", hex::encode(rand::random::<[u8; 8]>()))),
        );
        in_use().insert(staging.0.clone());
        node.put_dir(&staging.0).await.map(|()| staging)
    }

    /// Returns the directory's files, with a list of their checksums, as a backup source.
    pub fn source(self, metadata: BackupMetadata) -> Result<Box<dyn SnapshotSource>> {
        Ok(Box::new(ChecksummedSource::new(list_tree(&self.0)?, move || {
            // The closure owns the directory, so that it exists until the backup ends.
            let _directory = &self;
            Ok(metadata.clone())
        })))
    }
}

impl Drop for StagingDirectory {
    fn drop(&mut self) {
        let _ = files::remove_dir_all(&self.0);
        in_use().remove(&self.0);
    }
}

/// Returns the metadata for a backup of `node` that starts now.
pub fn new_backup_metadata(node: &Node) -> BackupMetadata {
    BackupMetadata {
        engine: node.plan.engine.clone(),
        engine_version: node.installed.version.clone(),
        node: node.plan.name.clone(),
        role: Some(mainstay_model::node::NodeRole::Primary),
        as_of: Some(jiff::Timestamp::now().into()),
        ..BackupMetadata::default()
    }
}

/// Runs `work`. Fails if it is cancelled, or if nothing is written below `dir` for too long.
pub async fn run_while_dir_grows<T>(
    work: impl Future<Output = Result<T>>,
    dir: &Path,
    progress: &Progress,
) -> Result<T> {
    let written = Progress::default();
    let stalled = async {
        let mut reported_bytes = 0;
        let mut wait = Wait::new(SERVER_STALL_TIMEOUT, Duration::from_millis(250));
        while !progress.is_cancelled() && wait.tick().await {
            let bytes = written.sample().done;
            if bytes != reported_bytes {
                reported_bytes = bytes;
                wait.reset();
                progress.start_phase(&format!("the server has written {} MiB", bytes >> 20));
            }
        }
    };
    tokio::select! {
        result = work => return result,
        () = track_written_bytes(dir, &written) => {}
        () = stalled => {}
    }
    Err(match progress.is_cancelled() {
        true => Error::conflict(ErrorCode::Cancelled, "the snapshot was cancelled"),
        false => Error::timed_out(format!(
            "the server has written nothing for {} s; its log may say why",
            SERVER_STALL_TIMEOUT.as_secs()
        )),
    })
}
