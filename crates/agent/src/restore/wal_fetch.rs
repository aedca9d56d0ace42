//! Downloads the WAL that a restore replays: several parts of the archive at a time, and while the
//! backup itself is fetched.

use crate::{
    agent::Agent,
    host::files::blocking,
    node::{heartbeat::with_heartbeat, locks::cancelled},
    restore::{sinks::DirectorySink, stage_restore::StagedRestore, twin_sink::TwinSink},
    wal::rounds::RoundFileName,
};
use futures::{StreamExt, stream::FuturesUnordered};
use mainstay_drivers::{
    files,
    progress::Progress,
    storage::{SnapshotEntry, SnapshotEntryKind, SnapshotSink, Storage},
    wal_archive::SEGMENTS_DIR,
};
use mainstay_model::{Error, Result};
use mainstay_rpc::verbs::WalReplay;
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The name of the directory that receives the parts, as `0`, `1`, ..., oldest first.
const FETCH_DIR: &str = "mainstay_log";
/// Most of a part's time goes into waiting for the storage's replies.
const CONCURRENT_PARTS: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One download of a restore's WAL.
struct Download<'a> {
    replay: &'a WalReplay,
    /// A directory below the node's root.
    dir: PathBuf,
    progress: Progress,
    /// Whether the download's progress is shown as that of the restore.
    is_shown: AtomicBool,
}

impl<'a> Download<'a> {
    fn new(replay: &'a WalReplay, parent: &Path) -> Download<'a> {
        let progress = Progress::default().into_wal_fetch();
        progress.start_phase("fetching the WAL archive");
        progress.set_total(replay.bytes);
        Download { replay, dir: parent.join(FETCH_DIR), progress, is_shown: AtomicBool::new(false) }
    }

    /// From now on, the restore reports this download's progress as its own.
    fn show(&self) {
        self.is_shown.store(true, Ordering::Relaxed);
    }
}

impl Agent {
    /// Runs `work`, and meanwhile downloads the WAL for [`Agent::fetch_wal`]. The WAL waits in the
    /// instance's own directory, as engines refuse unknown files when they check a backup.
    pub(super) async fn with_wal_download<T>(
        &self,
        staged: &StagedRestore<'_>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let Some(replay) = staged.verb.replay.as_ref().filter(|replay| !replay.parts.is_empty())
        else {
            return work.await;
        };
        let download = Download::new(replay, &staged.node.paths.run);
        // A restore that overwrites the data keeps that directory from one attempt to the next.
        let left_over = download.dir.clone();
        blocking(move || match files::remove_dir_all(&left_over) {
            Err(e) if e.kind() != ErrorKind::NotFound => {
                Err(Error::from(e).context(left_over.display()))
            }
            _ => Ok(()),
        })
        .await?;
        let working = async {
            let result = work.await;
            if result.is_err() {
                download.progress.cancel();
            }
            download.show();
            result
        };
        let (result, downloaded) =
            futures::join!(working, Box::pin(self.download_wal(staged, &download)));
        let value = result?;
        downloaded?;
        staged.with_twin().for_each(|each| each.is_wal_fetched.store(true, Ordering::Relaxed));
        Ok(value)
    }

    /// Puts the WAL next to the data and tells the engine to replay it.
    pub(super) async fn fetch_wal(
        &self,
        staged: &StagedRestore<'_>,
        replay: &WalReplay,
    ) -> Result<()> {
        let archiver = self.wal_archiver(&staged.verb.plan.engine)?;
        let fetched = self.place_wal(staged, replay).await?;
        let target = replay.target();
        let preparing = archiver.prepare_replay(&staged.node, &fetched, &target);
        with_heartbeat(&staged.context.progress, "reading the WAL archive", preparing).await
    }

    /// Puts the WAL into the data directory, and returns the directory with its parts.
    pub(super) async fn place_wal(
        &self,
        staged: &StagedRestore<'_>,
        replay: &WalReplay,
    ) -> Result<PathBuf> {
        let paths = &staged.node.paths;
        let download = Download::new(replay, &paths.data);
        // If `with_wal_download` has fetched the WAL already, it only has to be moved.
        if staged.is_wal_fetched.swap(false, Ordering::Relaxed) {
            files::rename(paths.run.join(FETCH_DIR), &download.dir)
                .map_err(|e| Error::from(e).context("moving the downloaded WAL to the data"))?;
        } else {
            download.show();
            Box::pin(self.download_wal(staged, &download)).await?;
        }
        Ok(download.dir)
    }

    /// Downloads all parts. After a failure it waits for the parts that are under way, so that
    /// nothing writes to the directory while that is deleted.
    async fn download_wal(
        &self,
        staged: &StagedRestore<'_>,
        download: &Download<'_>,
    ) -> Result<()> {
        let restore_progress = &staged.context.progress;
        let download_progress = &download.progress;
        if restore_progress.is_background() {
            download_progress.set_background();
        }
        let storage = self.open_repository(&download.replay.repository).await?;
        let mut running = FuturesUnordered::new();
        let mut waiting = 0..download.replay.parts.len();
        let mut failure = None;
        loop {
            if restore_progress.is_cancelled() {
                download_progress.cancel();
            }
            let free_slots =
                if download_progress.is_cancelled() { 0 } else { CONCURRENT_PARTS - running.len() };
            for number in waiting.by_ref().take(free_slots) {
                running.push(self.fetch_part(staged, download, storage.as_ref(), number));
            }
            if download.is_shown.load(Ordering::Relaxed) {
                restore_progress.mirror(&download_progress.sample());
            }
            match tokio::time::timeout(POLL_INTERVAL, running.next()).await {
                Ok(None) => break,
                Ok(Some(Err(e))) => {
                    failure.get_or_insert(e);
                    download_progress.cancel();
                }
                Ok(Some(Ok(()))) | Err(_) => {}
            }
        }
        if download_progress.is_cancelled() {
            Err(failure.unwrap_or_else(cancelled))
        } else {
            Ok(())
        }
    }

    /// Lists the files of a part that have only WAL from before the backup.
    async fn list_earlier_wal(
        &self,
        staged: &StagedRestore<'_>,
        storage: &dyn Storage,
        snapshot: &str,
    ) -> Result<Vec<PathBuf>> {
        let archiver = self.wal_archiver(&staged.verb.plan.engine)?;
        let backups = self.open_repository(&staged.verb.repository).await?;
        let (_, backup) = backups.metadata(&staged.verb.snapshot).await?;
        let is_earlier = |entry: &SnapshotEntry| {
            let SnapshotEntryKind::File { size } = entry.kind else { return false };
            let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
            archiver.precedes_backup(&name, size, &backup)
        };
        let entries = storage.entries(snapshot).await;
        let entries = entries.map_err(|e| fetch_error(e, snapshot))?;
        Ok(entries.into_iter().filter(is_earlier).map(|entry| entry.path).collect())
    }

    /// Downloads the WAL segments of one part to the subdirectory named `number`.
    async fn fetch_part(
        &self,
        staged: &StagedRestore<'_>,
        download: &Download<'_>,
        storage: &dyn Storage,
        number: usize,
    ) -> Result<()> {
        let snapshot = &download.replay.parts[number];
        let root = self.volumes.verified_root(&staged.verb.plan)?;
        let part_dir = download
            .dir
            .strip_prefix(root.path())
            .map_err(Error::internal)?
            .join(number.to_string());
        // Only the first part can begin before the backup.
        let earlier = match number {
            0 => self.list_earlier_wal(staged, storage, snapshot).await?,
            _ => vec![],
        };
        let skipped = earlier.clone();
        let shards = staged.shards.clone();
        let map_path = move |snapshot_path: &Path| {
            let is_of_other_shard = !shards.is_empty()
                && RoundFileName::of_path(snapshot_path)
                    .is_some_and(|file| !shards.contains(&file.shard));
            let is_earlier = earlier.iter().any(|path| path == snapshot_path);
            (snapshot_path.starts_with(SEGMENTS_DIR) && !is_of_other_shard && !is_earlier)
                .then(|| part_dir.join(snapshot_path))
        };
        let mut sinks = vec![];
        for each in staged.with_twin() {
            let root = self.volumes.verified_root(&each.verb.plan)?.open(".")?;
            let sink = DirectorySink::new(root, each.owner.clone(), map_path.clone());
            sinks.push(sink.temporary(staged.twin.is_some()));
        }
        let sink = Arc::new(TwinSink(sinks));
        let result = storage
            .get_except(
                snapshot,
                skipped,
                Arc::clone(&sink) as Arc<dyn SnapshotSink>,
                &download.progress,
            )
            .await;
        sink.check()?;
        result.map_err(|e| fetch_error(e, snapshot))
    }
}

fn fetch_error(error: Error, snapshot: &str) -> Error {
    error.context(format!("fetching a part of the WAL archive, snapshot {snapshot}"))
}
