//! One repository in the restic format, version 2, readable by restic itself with any of its keys.
//!
//! `rustic_core` creates and opens it. Everything else is implemented here; decisions 0027 and 0028
//! in `docs/decisions` say why.
//!
//! restic splits files into chunks, and stores each chunk and each directory listing (a tree) as a
//! blob. Blobs are bundled into packs, and the index says which pack has which blob.

mod archive;
mod assemble;
mod backend;
mod base;
mod blobs;
mod checked_read;
mod chunk_finder;
mod chunker;
mod crypto;
mod damage;
mod damage_markers;
mod feed;
mod get;
mod header;
mod index;
mod index_files;
mod index_format;
mod keys;
mod lanes;
mod lock_file;
mod maintenance;
mod merge;
mod needed_blobs;
mod nodes;
mod object_lock;
mod opening;
mod packer;
mod prune;
mod put;
mod read_cache;
mod repo;
mod repo_state;
mod repository_lock;
mod scrub;
mod snapshot_stats;
mod snapshots;
mod spool;
mod stopwatch;
mod table;
mod traffic;
mod trees;
mod verify;
mod wal_archive;
mod wal_cache;
mod wal_lock;
mod window;

pub use lock_file::{Owner, Rank};
pub use opening::OpenParameters;
pub use repo::Clock;
pub use repo_state::RepoState;

use crate::{
    backends::ManualAccess,
    pool::{Pool, PoolLane},
    record::Record,
    repository::OpenMode,
};
use async_trait::async_trait;
use jiff::SignedDuration;
use mainstay_drivers::{
    chunks::ChunkerParams,
    delta::ContentSelection,
    progress::Progress,
    storage::{
        BaseSnapshot, BaseSnapshots, KeyManager, ObjectLocks, RepositoryKeys, ScrubDepth,
        ScrubReport, Snapshot, SnapshotDescription, SnapshotEntry, SnapshotLabel, SnapshotListing,
        SnapshotSink, SnapshotSource, Storage, StorageUsage, StoredSnapshot, WAL_KIND,
    },
    wait::Wait,
};
use mainstay_model::{
    Error, ErrorCode, Result, Secret, Time, backup::BackupMetadata, text::shell_word,
};
use read_cache::ReadCache;
use repo::Repo;
use rustic_core::{FileType, Id};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::OwnedRwLockWriteGuard;
use wal_lock::WalLock;

/// A periodic prune is skipped if the last one was less than this long ago.
const PRUNE_INTERVAL: SignedDuration = SignedDuration::from_hours(20);

#[derive(Clone)]
pub struct Restic {
    repo: Repo,
    pool: Pool,
    timeout: Duration,
    cache: Arc<ReadCache>,
    wal_lock: Arc<WalLock>,
}

impl Restic {
    pub(crate) fn open(parameters: OpenParameters, mode: OpenMode, pool: Pool) -> Result<Restic> {
        let timeout = parameters.timeout;
        // An idle lock is released within half of the time that another process's prune waits for
        // it.
        let wal_lock = Arc::new(WalLock::new(timeout / 2));
        Ok(Restic {
            repo: parameters.open_or_create(mode)?,
            pool,
            timeout,
            cache: Arc::default(),
            wal_lock,
        })
    }

    /// Deletes the lock that is kept between WAL uploads. Blocks.
    pub(crate) fn release_wal_lock(&self) {
        self.wal_lock.release();
    }

    /// Whether the storage still has this repository, and not a different one at the same path, as
    /// after a swap of disks.
    pub async fn still_exists(&self) -> Result<bool> {
        self.run(PoolLane::Quick, |repo, _| {
            match repo.objects.read(FileType::Config, &Id::default()) {
                Ok(config) => Ok(repo.cipher.open(&config).is_ok()),
                Err(e) if e.is_transient() || OpenParameters::exists(repo.objects.as_ref())? => {
                    Err(e)
                }
                Err(_) => Ok(false),
            }
        })
        .await
    }

    /// Runs blocking `work` in the pool, with its own count of pending reads. The flag that `work`
    /// gets is set if the caller stops waiting.
    async fn run<T, F>(&self, lane: PoolLane, work: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&Repo, Arc<AtomicBool>) -> Result<T> + Send + 'static,
    {
        let repo = Repo { pending_reads: Arc::default(), ..self.repo.clone() };
        self.pool.run(lane, move |abandoned| work(&repo, abandoned)).await
    }

    /// Like `run`, for work that writes. `guard` is held until the work ends, even if the caller
    /// stops waiting earlier.
    async fn write<T, F>(&self, lane: PoolLane, guard: impl Send + 'static, work: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&Repo, Arc<AtomicBool>) -> Result<T> + Send + 'static,
    {
        let writing = self.repo.state.writers.clone().read_owned().await;
        self.run(lane, move |repo, abandoned| {
            let _guards = (guard, writing);
            work(repo, abandoned)
        })
        .await
    }

    /// Takes the exclusive lock against backups. It polls instead of queueing, as a later backup
    /// would have to wait behind it. `may_wait` gets the time waited so far.
    async fn lock_out_backups(
        &self,
        may_wait: impl Fn(Duration) -> bool,
    ) -> Result<OwnedRwLockWriteGuard<()>> {
        let start = Instant::now();
        loop {
            if let Ok(guard) = self.repo.state.backups.clone().try_write_owned() {
                self.repo.state.is_backup_waiting.store(false, Ordering::Relaxed);
                return Ok(guard);
            }
            if !may_wait(start.elapsed()) {
                let location = self.repo.objects.location();
                return Err(Error::unavailable(
                    ErrorCode::BackupRunning,
                    format!("the repository at {location} is busy with a backup"),
                ));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Merges index files in the background, unless a merge is running.
    fn start_merge(&self) {
        if self.repo.state.is_merging.swap(true, Ordering::AcqRel) {
            return;
        }
        let restic = self.clone();
        tokio::spawn(async move {
            let mut merged = Ok(merge::MergeOutcome::MoreLeft);
            while matches!(merged, Ok(merge::MergeOutcome::MoreLeft)) {
                merged = restic.write(PoolLane::Write, (), |repo, _| merge::merge(repo)).await;
            }
            if let Err(e) = merged {
                tracing::info!("index files will be merged later: {e}");
            }
            restic.repo.state.is_merging.store(false, Ordering::Release);
        });
    }

    /// Locks what a prune has rewritten. After a failure, the next prune does that.
    async fn lock_rewritten(&self) {
        let locked = self.run(PoolLane::Write, |repo, _| object_lock::lock_rewritten(repo)).await;
        if let Err(e) = locked {
            tracing::warn!("rewritten data of locked backups will be locked later: {e}");
        }
    }

    async fn read_record(&self, snapshot: &str) -> Result<Record> {
        let snapshot = snapshot.to_owned();
        // Recovery describes hundreds of snapshots in a row.
        let cache = self.cache.clone();
        self.run(PoolLane::Quick, move |repo, _| {
            let parsed = snapshots::get(repo, &snapshot)?;
            let blobs = cache.blobs_for(repo, &parsed)?;
            snapshots::read_record(&blobs, &parsed)
        })
        .await
    }
}

#[async_trait]
impl Storage for Restic {
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        let label = label.clone();
        let progress = progress.clone();
        let state = &self.repo.state;
        if label.kind == WAL_KIND {
            let wal_lock = self.wal_lock.clone();
            let stored = self
                .write(PoolLane::Write, (), move |repo, abandoned| {
                    wal_archive::put(repo, &label, source, &progress, abandoned, &wal_lock)
                })
                .await?;
            if state.wal_cache.lock().index_files.len() >= merge::UPLOADS_PER_MERGE {
                self.start_merge();
            }
            return Ok(stored);
        }
        // Ask a running prune to end early. The next prune clears the flag when it starts.
        state.is_backup_waiting.store(true, Ordering::Relaxed);
        let guard = state.backups.clone().read_owned().await;
        let cache = self.cache.clone();
        self.write(PoolLane::Write, guard, move |repo, abandoned| {
            put::put(repo, &cache, &label, source, &progress, abandoned)
        })
        .await
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        let snapshot = snapshot.to_owned();
        self.run(PoolLane::Quick, move |repo, _| get::entries(repo, &snapshot)).await
    }

    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        let snapshot = snapshot.to_owned();
        let progress = progress.clone();
        let cache = self.cache.clone();
        let lane = match PoolLane::for_reading(&progress) {
            PoolLane::Read if progress.is_wal_fetch() => PoolLane::Wal,
            lane => lane,
        };
        self.run(lane, move |repo, abandoned| {
            traffic::with_read_progress(repo, &progress, || {
                if progress.is_wal_fetch() {
                    get::get_wal_part(repo, &cache, &snapshot, sink.as_ref(), &progress, &abandoned)
                } else {
                    get::get(repo, &snapshot, None, sink.as_ref(), &progress, &abandoned)
                }
            })
        })
        .await
    }

    async fn get_selection(
        &self,
        snapshot: &str,
        selection: ContentSelection,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        let snapshot = snapshot.to_owned();
        let progress = progress.clone();
        self.run(PoolLane::for_reading(&progress), move |repo, abandoned| {
            traffic::with_read_progress(repo, &progress, || match &selection {
                ContentSelection::ChunkSums => get::chunk_sums(repo, &snapshot, sink.as_ref()),
                ContentSelection::Ranges(ranges) => {
                    get::get(repo, &snapshot, Some(ranges), sink.as_ref(), &progress, &abandoned)
                }
            })
        })
        .await
    }

    async fn metadata(&self, snapshot: &str) -> Result<(SnapshotLabel, BackupMetadata)> {
        self.read_record(snapshot).await.map(|record| (record.label, record.facts))
    }

    async fn describe(&self, snapshot: &str) -> Result<SnapshotDescription> {
        self.read_record(snapshot).await.map(|record| SnapshotDescription {
            label: record.label,
            facts: record.facts,
            data_bytes: record.data_bytes,
        })
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        Ok(self.list_with_damage().await?.snapshots)
    }

    async fn list_with_damage(&self) -> Result<SnapshotListing> {
        let listing = self.run(PoolLane::Quick, |repo, _| snapshots::list(repo)).await?;
        self.cache.store_listing(&listing.snapshots);
        Ok(listing)
    }

    async fn verify(&self, snapshot: &str, depth: ScrubDepth, progress: &Progress) -> Result<u64> {
        let snapshot = snapshot.to_owned();
        let progress = progress.clone();
        self.run(PoolLane::for_reading(&progress), move |repo, abandoned| {
            traffic::with_read_progress(repo, &progress, || {
                verify::verify(repo, &snapshot, depth, &progress, abandoned)
            })
        })
        .await
    }

    async fn scrub(
        &self,
        snapshots: &[String],
        depth: ScrubDepth,
        progress: &Progress,
    ) -> Result<ScrubReport> {
        let snapshots = snapshots.to_vec();
        let progress = progress.clone();
        self.run(PoolLane::Background, move |repo, abandoned| {
            traffic::with_read_progress(repo, &progress, || {
                scrub::scrub(repo, &snapshots, depth, &progress, abandoned)
            })
        })
        .await
    }

    async fn repair(&self, progress: &Progress) -> Result<()> {
        let guard = self.lock_out_backups(|waited| {
            // Update the text regularly, as work without new progress counts as stuck.
            progress.start_phase(&format!(
                "waiting for a running backup, for {} min",
                waited.as_secs() / 60
            ));
            !progress.is_cancelled()
        });
        let guard = guard.await?;
        let progress = progress.clone();
        self.write(PoolLane::Write, guard, move |repo, abandoned| {
            scrub::repair(repo, &progress, abandoned)
        })
        .await?;
        self.lock_rewritten().await;
        Ok(())
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        let ids = snapshots.to_vec();
        self.write(PoolLane::Quick, (), move |repo, _| maintenance::delete(repo, &ids)).await
    }

    /// Retries for a short time while other processes use the repository. This process's backups
    /// may start between the attempts.
    async fn prune(&self) -> Result<u64> {
        let mut wait = Wait::new(self.timeout, self.timeout / 12);
        loop {
            let guard = self.lock_out_backups(|waited| waited < self.timeout / 12).await?;
            match self
                .write(PoolLane::Write, guard, |repo, abandoned| {
                    prune::prune(repo, &Progress::default(), abandoned)
                })
                .await
            {
                Err(e) => {
                    if e.code != repository_lock::LOCKED || !wait.tick().await {
                        return Err(e);
                    }
                }
                Ok(pruned) => {
                    self.lock_rewritten().await;
                    return pruned.unreadable_snapshot_error.map_or(Ok(pruned.freed), |e| {
                        Err(e.context("no space is freed while a backup cannot be read"))
                    });
                }
            }
        }
    }

    fn is_prune_due(&self) -> bool {
        let state = &self.repo.state;
        let since = state.pruned_at.lock().map(|at| self.repo.now().duration_since(at));
        !state.cannot_remove_locks.load(Ordering::Relaxed)
            && since.is_none_or(|since| since.is_negative() || since >= PRUNE_INTERVAL)
    }

    async fn usage(&self) -> Result<StorageUsage> {
        self.run(PoolLane::Quick, |repo, _| maintenance::usage(repo)).await
    }

    async fn free_bytes(&self) -> Result<Option<u64>> {
        self.run(PoolLane::Quick, |repo, _| repo.objects.free_bytes()).await
    }

    fn transferred_bytes(&self) -> u64 {
        self.repo.objects.transferred_bytes()
    }

    fn chunker_params(&self) -> Option<ChunkerParams> {
        chunker::params(&self.repo.config)
    }

    fn manual_commands(&self, snapshot: &str, key_file: &str, target: &str) -> Vec<String> {
        let ManualAccess { mut before, options } = self.repo.objects.manual_access();
        // Use `--no-lock`: the lock of a dead host would stop restic, and a read-only key cannot
        // write a lock.
        let restic = format!(
            "restic -r {}{options} --password-file {} --no-lock",
            shell_word(&self.repo.objects.location()),
            shell_word(key_file)
        );
        before.extend([
            format!("{restic} snapshots"),
            format!("{restic} check --read-data"),
            format!("{restic} restore {} --target {}", shell_word(snapshot), shell_word(target)),
        ]);
        before
    }

    fn keys(&self) -> Option<&dyn KeyManager> {
        Some(self)
    }

    fn bases(&self) -> Option<&dyn BaseSnapshots> {
        Some(self)
    }

    fn locks(&self) -> Option<&dyn ObjectLocks> {
        Some(self)
    }
}

#[async_trait]
impl KeyManager for Restic {
    async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let keys = keys.clone();
        self.write(PoolLane::Quick, (), move |repo, _| {
            keys::add_missing(repo, &keys, keys::OtherKeys::Remove)
        })
        .await
    }

    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let keys = keys.clone();
        self.write(PoolLane::Quick, (), move |repo, _| {
            keys::add_missing(repo, &keys, keys::OtherKeys::Keep)
        })
        .await
    }

    async fn try_key(&self, key: &Secret) -> Result<()> {
        let key = key.clone();
        self.run(PoolLane::Quick, move |repo, _| keys::try_password(repo, &key)).await
    }
}

#[async_trait]
impl BaseSnapshots for Restic {
    async fn load_base(&self, snapshot: &str, manifest_paths: &[&str]) -> Result<BaseSnapshot> {
        let snapshot = snapshot.to_owned();
        let manifest_paths = manifest_paths.iter().map(ToString::to_string).collect::<Vec<_>>();
        let cache = self.cache.clone();
        self.run(PoolLane::Quick, move |repo, _| {
            base::load(repo, &cache, &snapshot, &manifest_paths)
        })
        .await
    }
}

#[async_trait]
impl ObjectLocks for Restic {
    async fn lock(&self, snapshot: &str, duration: Duration) -> Result<Option<Time>> {
        let snapshot = snapshot.to_owned();
        self.run(PoolLane::Quick, move |repo, _| object_lock::lock(repo, &snapshot, duration)).await
    }
}
