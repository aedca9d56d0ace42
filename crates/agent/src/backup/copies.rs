//! Writes one backup to several storages at once.
//!
//! All copies are of the same point in time. So if an earlier call has already stored the backup in
//! one storage, the other storages get a copy of that. The engine is not read again, as its data
//! has changed since.
//!
//! A base is an earlier backup whose unchanged data the new one reuses. The field `facts` of a
//! snapshot is its backup metadata.

#[cfg(test)]
mod tests;

use crate::{
    backup::{
        fan_out::{FanOut, QueueSource, StorageNeeds, StorageQueue},
        free_space,
        snapshot_copy::{self, UnreadSource},
        stall_watchdog::{StallWatchdog, WatchedSource},
    },
    node::locks::cancelled,
};
use futures::future::join_all;
use mainstay_drivers::{
    progress::{Progress, ProgressSample},
    storage::{
        BaseBackup, BaseSnapshot, RepositoryRef, SnapshotLabel, SnapshotSource, Storage, Storages,
        StoredSnapshot,
    },
};
use mainstay_model::{ActionKind, Error, ErrorCode, Result};
use mainstay_rpc::verbs::IncrementalBase;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A storage that accepts no data or does not answer for this long is skipped.
pub(crate) const STORAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Work without any progress for this long is stuck.
const STALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many storages are written to at the same time.
const MAX_WRITERS: u32 = 3;

/// Limits the number of storages that are written to at the same time. A backup gets all its slots
/// at once, as its copies are written at the same speed.
pub(crate) struct StorageSlots(Arc<Semaphore>);

impl Default for StorageSlots {
    fn default() -> Self {
        StorageSlots(Arc::new(Semaphore::new(MAX_WRITERS as usize)))
    }
}

impl StorageSlots {
    /// Waits for one slot for each of `storages`. A backup with more storages than there are slots
    /// takes all slots.
    pub async fn acquire(
        &self,
        storages: usize,
        progress: &Progress,
    ) -> Result<OwnedSemaphorePermit> {
        let count = u32::try_from(storages).unwrap_or(MAX_WRITERS).clamp(1, MAX_WRITERS);
        let acquiring = self.0.clone().acquire_many_owned(count);
        tokio::select! {
            biased;
            permit = acquiring => permit.map_err(Error::internal),
            () = until_cancelled(progress) => Err(cancelled()),
            () = report_waiting(progress) => Err(cancelled()),
        }
    }
}

/// Reports every minute that the backup is waiting, as an operation without progress counts as
/// stuck. Never returns.
async fn report_waiting(progress: &Progress) {
    for minutes in 0u64.. {
        progress.start_phase(&format!("waiting for other backups on this host, for {minutes} min"));
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

async fn until_cancelled(progress: &Progress) {
    while !progress.is_cancelled() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Awaits a request to a storage, and fails after `timeout`.
pub(crate) async fn with_storage_timeout<T>(
    timeout: Duration,
    request: impl Future<Output = Result<T>>,
) -> Result<T> {
    let timed_out = || {
        Error::unavailable(
            ErrorCode::StorageSilent,
            format!("the storage did not answer within {} s", timeout.as_secs()),
        )
    };
    tokio::time::timeout(timeout, request).await.unwrap_or_else(|_| Err(timed_out()))
}

/// Detects whether there is progress between two checks.
struct StallDetector {
    last: ProgressSample,
    since: Instant,
}

impl StallDetector {
    fn new(sample: ProgressSample, now: Instant) -> Self {
        StallDetector { last: sample, since: now }
    }

    /// Whether the progress has not changed for [`STALL_TIMEOUT`].
    fn is_stuck(&mut self, sample: ProgressSample, now: Instant) -> bool {
        if sample != self.last {
            self.last = sample;
            self.since = now;
        }
        now.saturating_duration_since(self.since) >= STALL_TIMEOUT
    }
}

/// Runs `work` until it ends or makes no progress for too long. Stalled work is dropped, and can be
/// started again.
pub(crate) async fn with_stall_timeout<T>(
    progress: &Progress,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let stuck = async {
        let mut detector = StallDetector::new(progress.sample(), Instant::now());
        while !detector.is_stuck(progress.sample(), Instant::now()) {
            tokio::time::sleep(STALL_TIMEOUT / 100).await;
        }
    };
    tokio::select! {
        result = work => result,
        () = stuck => {
            let minutes = STALL_TIMEOUT.as_secs() / 60;
            let message = format!("no data was written to the storage for {minutes} minutes; check the storage and the database");
            Err(Error::unavailable(ErrorCode::StorageStuck, message))
        }
    }
}

/// The copies of one backup, in the order of the request.
pub(crate) struct Copies {
    targets: Vec<CopyTarget>,
    timeout: Duration,
}

/// One storage, and the state of its copy.
struct CopyTarget {
    name: String,
    /// `None` if the storage could not be opened. `result` then has the error.
    storage: Option<Arc<dyn Storage>>,
    /// The snapshot in this storage that the new one reuses data from.
    base: Option<String>,
    /// `None` while the storage still needs the backup.
    result: Option<Result<StoredSnapshot>>,
}

/// The errors that concern only the earlier backup, so that a full read still works.
const BASE_ERRORS: [ErrorCode; 2] = [ErrorCode::BaseLost, ErrorCode::BaseDiffers];

impl CopyTarget {
    /// Opens the storage, and checks whether it already has the backup.
    async fn find(
        storages: &dyn Storages,
        repository: &RepositoryRef,
        label: &SnapshotLabel,
        progress: &Progress,
    ) -> CopyTarget {
        let name = repository.storage.name.clone();
        match with_storage_timeout(STORAGE_TIMEOUT, storages.open(repository, true)).await {
            Err(e) => CopyTarget { name, storage: None, base: None, result: Some(Err(e)) },
            Ok(storage) => {
                let result = existing_copy(&*storage, label, progress).await.transpose();
                CopyTarget { name, storage: Some(storage), base: None, result }
            }
        }
    }

    fn stored_copy(&self) -> Option<(&Arc<dyn Storage>, &StoredSnapshot)> {
        Some((self.storage.as_ref()?, self.result.as_ref()?.as_ref().ok()?))
    }

    /// Loads what the storage has of an earlier backup. Returns `None` if that fails, and then all
    /// data is read.
    async fn load_base(&mut self, snapshot: &str, manifest_paths: &[&str]) -> Option<BaseSnapshot> {
        let base = match with_storage_timeout(
            STORAGE_TIMEOUT,
            self.storage.as_ref()?.bases()?.load_base(snapshot, manifest_paths),
        )
        .await
        {
            Ok(base) => base,
            Err(e) => {
                tracing::warn!(
                    storage = self.name,
                    "the previous backup cannot be used, so a full backup is made: {e}"
                );
                return None;
            }
        };
        self.base = Some(snapshot.to_owned());
        Some(base)
    }

    /// Whether this storage lacks the backup that `reference` describes.
    fn needs_copy_of(&self, reference: &StoredSnapshot) -> bool {
        match &self.result {
            None => true,
            Some(Ok(stored)) => stored.facts != reference.facts,
            Some(Err(_)) => false,
        }
    }
}

/// Returns the backup if the storage already has it.
async fn existing_copy(
    storage: &dyn Storage,
    label: &SnapshotLabel,
    progress: &Progress,
) -> Result<Option<StoredSnapshot>> {
    let snapshots = with_storage_timeout(STORAGE_TIMEOUT, storage.list()).await?;
    match snapshots.iter().any(|s| s.label.backup == label.backup) {
        // For a backup that it has already, a storage returns the snapshot without reading the
        // source.
        true => storage.put(label, Box::new(UnreadSource), progress).await.map(Some),
        false => Ok(None),
    }
}

impl Copies {
    /// Opens all storages, and notes which of them have the backup already.
    pub async fn find(
        storages: &dyn Storages,
        repositories: &[RepositoryRef],
        label: &SnapshotLabel,
        progress: &Progress,
    ) -> Copies {
        let mut targets = vec![];
        // The storages are opened one after the other, as deriving a key needs more memory than the
        // rest of a backup.
        for repository in repositories {
            targets.push(CopyTarget::find(storages, repository, label, progress).await);
        }
        Copies { targets, timeout: STORAGE_TIMEOUT }
    }

    /// Copies the backup to the other storages if one of them already has it. Returns `false` if
    /// none has.
    pub async fn complete_from_stored_copy(
        &mut self,
        label: &SnapshotLabel,
        progress: &Progress,
    ) -> bool {
        let Some((from, reference)) = self
            .targets
            .iter()
            .find_map(CopyTarget::stored_copy)
            .map(|(storage, stored)| (storage.clone(), stored.clone()))
        else {
            return false;
        };
        for target in self.targets.iter_mut().filter(|target| target.needs_copy_of(&reference)) {
            let Some(to) = &target.storage else { continue };
            let copied = with_stall_timeout(
                progress,
                snapshot_copy::copy(&from, &reference.snapshot, to, &label.backup, progress),
            )
            .await;
            target.result = Some(copied);
        }
        true
    }

    /// Skips storages without enough free space. `expected` is what the backup will add to each
    /// storage, estimated from earlier backups. A storage that does not report its free space is
    /// used.
    pub async fn skip_full_storages(&mut self, expected: &[Option<u64>], data_bytes: u64) {
        for (index, target) in
            self.targets.iter_mut().enumerate().filter(|(_, target)| target.result.is_none())
        {
            let Some(storage) = &target.storage else { continue };
            let needed = free_space::needed_bytes(
                expected.get(index).copied().flatten(),
                data_bytes,
                storage.uses_reflinks(),
            );
            match with_storage_timeout(self.timeout, storage.free_bytes()).await {
                Ok(Some(free)) if free < needed => {
                    target.result =
                        Some(Err(free_space::no_space_error(&target.name, free, needed)))
                }
                Ok(_) => {}
                Err(e) => tracing::info!(storage = target.name, "the free space is unknown: {e}"),
            }
        }
    }

    /// Loads an earlier backup from the storages that still need the new one. If their copies
    /// differ, the result has only what they agree on.
    pub async fn load_common_base(
        &mut self,
        wanted: &IncrementalBase,
        manifest_paths: &[&str],
    ) -> Option<BaseBackup> {
        let mut common: Option<BaseSnapshot> = None;
        for (target, snapshot) in self
            .targets
            .iter_mut()
            .zip(&wanted.snapshots)
            .filter(|(target, _)| target.result.is_none())
        {
            let Some(snapshot) = snapshot else { continue };
            let Some(loaded) = target.load_base(snapshot, manifest_paths).await else { continue };
            match &mut common {
                None => common = Some(loaded),
                Some(base) if base.facts == loaded.facts && base.manifests == loaded.manifests => {
                    retain_common_files(base, &loaded)
                }
                // This storage's base differs from that of the first one, so it gets all data.
                Some(_) => target.base = None,
            }
        }
        let is_in_all_storages = self
            .targets
            .iter()
            .filter(|target| target.result.is_none())
            .all(|target| target.base.is_some());
        Some(BaseBackup { backup: wanted.backup.clone(), base: common?, is_in_all_storages })
    }

    /// Makes all storages store the full data, without an earlier backup.
    pub fn forget_bases(&mut self) {
        self.targets.iter_mut().for_each(|target| target.base = None);
    }

    /// Whether a storage still needs the backup.
    pub fn has_pending(&self) -> bool {
        self.targets.iter().any(|target| target.result.is_none())
    }

    pub fn has_no_stored_copy(&self) -> bool {
        self.targets.iter().all(|target| target.stored_copy().is_none())
    }

    /// Reads the source once, into all storages that need the backup. An error of the source is the
    /// error of all of them. A storage whose base turns out to be unusable stays pending, so that
    /// the caller can read all data for it.
    pub async fn read_once(
        &mut self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<()> {
        let pending: Vec<_> =
            self.targets.iter_mut().filter(|target| target.result.is_none()).collect();
        let storages: Vec<_> = pending
            .iter()
            .filter_map(|target| Some((target.name.clone(), target.storage.clone()?)))
            .collect();
        let bases: Vec<_> = pending.iter().map(|target| target.base.clone()).collect();
        let results = match &storages[..] {
            [(name, storage)] => {
                let base = bases.into_iter().next().flatten();
                vec![
                    put_single(name, &**storage, label, source, base, progress, self.timeout).await,
                ]
            }
            several => match put_all(several, label, source, bases, progress, self.timeout).await {
                Err(e) if BASE_ERRORS.contains(&e.code) => {
                    storages.iter().map(|_| Err(e.clone())).collect()
                }
                other => other?,
            },
        };
        for (target, result) in pending.into_iter().zip(results) {
            let is_base_unusable = target.base.take().is_some()
                && result.as_ref().is_err_and(|e| BASE_ERRORS.contains(&e.code));
            target.result = (!is_base_unusable).then_some(result);
        }
        // An abandoned call may still have completed a copy, which is of another point in time.
        self.complete_from_stored_copy(label, progress).await;
        Ok(())
    }

    /// Returns the result of each storage. One that is still pending has lost its base, and was not
    /// given a full read.
    pub fn results(self) -> Vec<Result<StoredSnapshot>> {
        let missing = || {
            Err(Error::unavailable(
                ErrorCode::BaseLost,
                "the previous backup, which this one needs, was deleted in the meantime; start the backup again",
            ))
        };
        self.targets.into_iter().map(|target| target.result.unwrap_or_else(missing)).collect()
    }
}

/// Removes from `base` what `other` does not have.
fn retain_common_files(base: &mut BaseSnapshot, other: &BaseSnapshot) {
    base.files.retain(|path, file| match other.files.get(path) {
        Some(other_file) if (other_file.size, other_file.mtime) == (file.size, file.mtime) => {
            // The chunk size stays known only if both storages use the same one.
            file.chunk_size = file.chunk_size.filter(|size| other_file.chunk_size == Some(*size));
            true
        }
        _ => false,
    });
}

/// Stores the source in a single storage, which reads it directly.
async fn put_single(
    name: &str,
    storage: &dyn Storage,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    base: Option<String>,
    progress: &Progress,
    timeout: Duration,
) -> Result<StoredSnapshot> {
    let watchdog = Arc::<StallWatchdog>::default();
    let watched = Box::new(WatchedSource { source, base, watchdog: watchdog.clone() });
    tokio::select! {
        stored = with_stall_timeout(progress, storage.put(label, watched, progress)) => stored,
        () = wait_for_stall(|| watchdog.idle_time(), storage, timeout) => {
            watchdog.close();
            let check = ActionKind::CheckStorage.target(name).without_program();
            let message = format!(
                "storage {name} accepted no data for {} s and was skipped; check it with {check}, or choose another one",
                timeout.as_secs()
            );
            Err(Error::failed(ErrorCode::StorageStalled, message).with_action(check))
        }
    }
}

/// Reads the source once for several storages. Returns the result of each storage, or the error of
/// the source if that made all of them fail.
async fn put_all(
    storages: &[(String, Arc<dyn Storage>)],
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    bases: Vec<Option<String>>,
    progress: &Progress,
    timeout: Duration,
) -> Result<Vec<Result<StoredSnapshot>>> {
    let needs = storages
        .iter()
        .zip(bases)
        .map(|((_, storage), base)| StorageNeeds { uses_reflinks: storage.uses_reflinks(), base })
        .collect();
    let (fan_out, sources) = FanOut::start(source, needs, progress)?;
    let progresses: Vec<Progress> = storages.iter().map(|_| Progress::default()).collect();
    let puts = storages.iter().zip(sources).zip(&progresses).enumerate().map(
        |(index, (((name, storage), queue_source), copy_progress))| {
            let queue = fan_out.queue(index);
            async move {
                put_from_queue(
                    name,
                    &**storage,
                    label,
                    queue_source,
                    &queue,
                    copy_progress,
                    timeout,
                )
                .await
            }
        },
    );
    let results = tokio::select! {
        results = join_all(puts) => results,
        () = mirror_slowest(progress, &progresses) => vec![],
    };
    let failure = fan_out.failure();
    fan_out.wait_for_cleanup().await;
    match failure {
        Some(e) if results.iter().all(Result::is_err) => Err(e),
        _ => Ok(results),
    }
}

/// Stores the data of one queue of a [`FanOut`]. A storage that takes no data for `timeout` is
/// given up, so that it does not hold up the others.
async fn put_from_queue(
    name: &str,
    storage: &dyn Storage,
    label: &SnapshotLabel,
    source: QueueSource,
    queue: &StorageQueue,
    progress: &Progress,
    timeout: Duration,
) -> Result<StoredSnapshot> {
    let result = tokio::select! {
        stored = with_stall_timeout(progress, storage.put(label, Box::new(source), progress)) => stored,
        () = wait_for_stall(|| queue.idle_time(), storage, timeout) => {
            // The message includes what the storage is waiting for, for example another process
            // that uses it.
            let phase = progress.sample().sentence;
            let waiting_note = if phase.starts_with("waiting") { format!(": it is {phase}") } else { String::new() };
            let message = format!("storage {name} accepted no data for {} s and was skipped{waiting_note}", timeout.as_secs());
            Err(Error::failed(ErrorCode::StorageStalled, message))
        }
    };
    // An empty phase makes `mirror_slowest` show another copy from now on.
    progress.start_phase("");
    // Closing the queue frees its memory for the other storages.
    queue.close();
    result
}

/// Returns when the storage has taken no data for `timeout`. A storage that still transfers
/// earlier data is slow, not broken.
async fn wait_for_stall(
    idle_time: impl Fn() -> Option<Duration>,
    storage: &dyn Storage,
    timeout: Duration,
) {
    let mut last_transferred = storage.transferred_bytes();
    let mut since = Instant::now();
    while idle_time().is_none_or(|idle| idle.min(since.elapsed()) < timeout) {
        tokio::time::sleep(POLL_INTERVAL).await;
        let transferred = storage.transferred_bytes();
        if transferred != last_transferred {
            last_transferred = transferred;
            since = Instant::now();
        }
    }
}

/// Reports the progress of the slowest copy, and passes a cancellation on to all. Never returns.
async fn mirror_slowest(progress: &Progress, copies: &[Progress]) {
    loop {
        if progress.is_cancelled() {
            copies.iter().for_each(Progress::cancel);
        }
        let samples =
            copies.iter().map(Progress::sample).filter(|sample| !sample.sentence.is_empty());
        // A copy that is still in the storages' phase `reading` is slower than one in a later
        // phase. Otherwise the one that has done the least is the slowest.
        if let Some(slowest) =
            samples.min_by_key(|sample| (sample.sentence != "reading", sample.done))
        {
            progress.mirror(&slowest);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
