//! Backups that a server writes to its own disk first.

use crate::{
    checksummed_source::{ChecksummedSource, below},
    directories::{remove_dir, watch},
};
use mainstay_drivers::{Result, engine::Node, files, progress::Progress, storage::SnapshotSource};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

/// How long a server may write nothing.
pub const STILL: Duration = Duration::from_secs(600);
const PREFIX: &str = "staged-";

fn in_use() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    static DIRS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    DIRS.lock()
}

/// A directory beside the node's data. It is deleted when this is dropped, or else with the next
/// one.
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
        let made = StagingDirectory(
            node.paths.root.join(format!("{PREFIX}{}", hex::encode(rand::random::<[u8; 8]>()))),
        );
        in_use().insert(made.0.clone());
        node.put_dir(&made.0).await.map(|()| made)
    }

    /// Its files, with a list of their checksums.
    pub fn source(self, facts: BackupMetadata) -> Result<Box<dyn SnapshotSource>> {
        Ok(Box::new(ChecksummedSource::new(below(&self.0)?, move || {
            let _until_read = &self;
            Ok(facts.clone())
        })))
    }
}

impl Drop for StagingDirectory {
    fn drop(&mut self) {
        let _ = files::remove_dir_all(&self.0);
        in_use().remove(&self.0);
    }
}

/// What is known of a backup of `node` that begins now.
pub fn facts_now(node: &Node) -> BackupMetadata {
    BackupMetadata {
        engine: node.plan.engine.clone(),
        engine_version: node.installed.version.clone(),
        node: node.plan.name.clone(),
        role: Some(mainstay_model::node::NodeRole::Primary),
        as_of: Some(jiff::Timestamp::now().into()),
        ..BackupMetadata::default()
    }
}

/// Gives up if it is cancelled, or nothing is written below `dir` for a long time.
pub async fn while_it_grows<T>(
    work: impl Future<Output = Result<T>>,
    dir: &Path,
    progress: &Progress,
) -> Result<T> {
    let written = Progress::default();
    let stands_still = async {
        let mut last = 0;
        let mut moved = tokio::time::Instant::now();
        while moved.elapsed() < STILL && !progress.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(250)).await;
            if std::mem::replace(&mut last, written.sample().done) != last {
                moved = tokio::time::Instant::now();
                progress.start_phase(&format!("the server has written {} MiB", last >> 20));
            }
        }
    };
    tokio::select! {
        done = work => return done,
        () = watch(dir, &written) => {}
        () = stands_still => {}
    }
    Err(match progress.is_cancelled() {
        true => Error::conflict(ErrorCode::Cancelled, "the snapshot was cancelled"),
        false => Error::timed_out(format!(
            "the server has written nothing for {} s; its log may say why",
            STILL.as_secs()
        )),
    })
}
