//! Writes one backup to several storages at once.
//!
//! All copies are of the same point in time. So if an earlier call has already stored the backup
//! somewhere, the other storages get a copy of that. The engine is not read again, as its data has
//! changed since.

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
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_rpc::verbs::IncrementalBase;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A storage that accepts no data or does not answer for this long is skipped.
pub(crate) const STORAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Work without any progress for this long is stuck.
const STUCK: Duration = Duration::from_secs(15 * 60);
const LOOK: Duration = Duration::from_millis(100);
/// How many storages are written to at the same time.
const WRITERS: u32 = 3;

/// Limits the number of storages that are written to at the same time. A backup gets all it needs
/// at once, as its copies are written at the same speed.
pub(crate) struct Slots(Arc<Semaphore>);

impl Default for Slots {
    fn default() -> Self {
        Slots(Arc::new(Semaphore::new(WRITERS as usize)))
    }
}

impl Slots {
    pub async fn take(&self, storages: usize, progress: &Progress) -> Result<OwnedSemaphorePermit> {
        let share = u32::try_from(storages).unwrap_or(WRITERS).clamp(1, WRITERS);
        let taken = self.0.clone().acquire_many_owned(share);
        tokio::select! {
            biased;
            permit = taken => permit.map_err(Error::internal),
            () = until_cancelled(progress) => Err(cancelled()),
            () = telling(progress) => Err(cancelled()),
        }
    }
}

/// Reports every minute that it is waiting, as an operation without progress counts as stuck. Never
/// returns.
async fn telling(progress: &Progress) {
    for minutes in 0u64.. {
        progress.start_phase(&format!("waiting for other backups on this host, for {minutes} min"));
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

async fn until_cancelled(progress: &Progress) {
    while !progress.is_cancelled() {
        tokio::time::sleep(LOOK).await;
    }
}

/// The result of `ask`, or an error after `timeout`.
pub(crate) async fn within<T>(
    timeout: Duration,
    ask: impl Future<Output = Result<T>>,
) -> Result<T> {
    let silent = || {
        Error::unavailable(
            ErrorCode::StorageSilent,
            format!("the storage did not answer within {} s", timeout.as_secs()),
        )
    };
    tokio::time::timeout(timeout, ask).await.unwrap_or_else(|_| Err(silent()))
}

/// Detects whether there is progress between two checks.
struct StallDetector {
    last: ProgressSample,
    since: Instant,
}

impl StallDetector {
    fn new(seen: ProgressSample, now: Instant) -> Self {
        StallDetector { last: seen, since: now }
    }

    /// Only the time without any progress counts.
    fn is_stuck(&mut self, seen: ProgressSample, now: Instant) -> bool {
        if seen != self.last {
            (self.last, self.since) = (seen, now);
        }
        now.saturating_duration_since(self.since) >= STUCK
    }
}

/// Runs the work until it ends or makes no progress for too long. Then it is dropped and can be
/// started again.
pub(crate) async fn moving<T>(
    progress: &Progress,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let stuck = async {
        let mut stillness = StallDetector::new(progress.sample(), Instant::now());
        while !stillness.is_stuck(progress.sample(), Instant::now()) {
            tokio::time::sleep(STUCK / 100).await;
        }
    };
    tokio::select! {
        result = work => result,
        () = stuck => {
            let minutes = STUCK.as_secs() / 60;
            let message = format!("no data was written to the storage for {minutes} minutes; check the storage and the database");
            Err(Error::unavailable(ErrorCode::StorageStuck, message))
        }
    }
}

/// The copies of one backup, in the order of the request.
pub(crate) struct Copies {
    each: Vec<CopyTarget>,
    timeout: Duration,
}

struct CopyTarget {
    name: String,
    storage: Option<Arc<dyn Storage>>,
    /// The snapshot in it that the new one reuses data from.
    base: Option<String>,
    result: Option<Result<StoredSnapshot>>,
}

/// Errors that are about the earlier backup only: the backup works if all data is read.
const OF_THE_BASE: [ErrorCode; 2] = [ErrorCode::BaseLost, ErrorCode::BaseDiffers];

impl CopyTarget {
    async fn find(
        storages: &dyn Storages,
        repository: &RepositoryRef,
        label: &SnapshotLabel,
        progress: &Progress,
    ) -> CopyTarget {
        let name = repository.storage.name.clone();
        match within(STORAGE_TIMEOUT, storages.open(repository, true)).await {
            Err(e) => CopyTarget { name, storage: None, base: None, result: Some(Err(e)) },
            Ok(storage) => {
                let result = existing_copy(&*storage, label, progress).await.transpose();
                CopyTarget { name, storage: Some(storage), base: None, result }
            }
        }
    }

    fn good(&self) -> Option<(&Arc<dyn Storage>, &StoredSnapshot)> {
        Some((self.storage.as_ref()?, self.result.as_ref()?.as_ref().ok()?))
    }

    /// What the storage has of an earlier backup. If it does not answer, all data is read.
    async fn earlier(&mut self, snapshot: &str, lists: &[&str]) -> Option<BaseSnapshot> {
        let found = match within(
            STORAGE_TIMEOUT,
            self.storage.as_ref()?.bases()?.load_base(snapshot, lists),
        )
        .await
        {
            Ok(found) => found,
            Err(e) => {
                tracing::warn!(
                    storage = self.name,
                    "the previous backup cannot be used, so a full backup is made: {e}"
                );
                return None;
            }
        };
        self.base = Some(snapshot.to_owned());
        Some(found)
    }

    /// Whether it needs a copy of the backup `good`.
    fn lacks(&self, good: &StoredSnapshot) -> bool {
        match &self.result {
            None => true,
            Some(Ok(stored)) => stored.facts != good.facts,
            Some(Err(_)) => false,
        }
    }
}

/// The backup, if the storage already has it.
async fn existing_copy(
    storage: &dyn Storage,
    label: &SnapshotLabel,
    progress: &Progress,
) -> Result<Option<StoredSnapshot>> {
    let all = within(STORAGE_TIMEOUT, storage.list()).await?;
    match all.iter().any(|s| s.label.backup == label.backup) {
        true => storage.put(label, Box::new(UnreadSource), progress).await.map(Some),
        false => Ok(None),
    }
}

impl Copies {
    pub async fn find(
        storages: &dyn Storages,
        repositories: &[RepositoryRef],
        label: &SnapshotLabel,
        progress: &Progress,
    ) -> Copies {
        let mut each = vec![];
        // One after the other, as deriving a key needs more memory than the rest of a backup.
        for repository in repositories {
            each.push(CopyTarget::find(storages, repository, label, progress).await);
        }
        Copies { each, timeout: STORAGE_TIMEOUT }
    }

    /// Copies the backup to the other storages if one of them already has it. `false` if none has.
    pub async fn complete_from_a_good_one(
        &mut self,
        label: &SnapshotLabel,
        progress: &Progress,
    ) -> bool {
        let Some((from, good)) =
            self.each.iter().find_map(CopyTarget::good).map(|(s, g)| (s.clone(), g.clone()))
        else {
            return false;
        };
        for one in self.each.iter_mut().filter(|one| one.lacks(&good)) {
            let Some(to) = &one.storage else { continue };
            let copied = moving(
                progress,
                snapshot_copy::copy(&from, &good.snapshot, to, &label.backup, progress),
            )
            .await;
            one.result = Some(copied);
        }
        true
    }

    /// Skips storages without enough free space. `expected` is what the backup will add to each, by
    /// earlier backups; `data` is the size of the data. A storage that does not report its free
    /// space is used.
    pub async fn leave_out_full(&mut self, expected: &[Option<u64>], data: u64) {
        for (n, one) in self.each.iter_mut().enumerate().filter(|(_, one)| one.result.is_none()) {
            let Some(storage) = &one.storage else { continue };
            let needed = free_space::needed(
                expected.get(n).copied().flatten(),
                data,
                storage.uses_reflinks(),
            );
            match within(self.timeout, storage.free_bytes()).await {
                Ok(Some(free)) if free < needed => {
                    one.result = Some(Err(free_space::full(&one.name, free, needed)))
                }
                Ok(_) => {}
                Err(e) => tracing::info!(storage = one.name, "the free space is unknown: {e}"),
            }
        }
    }

    /// What the storages that still need the backup know about an earlier one. If they differ, only
    /// what they agree on.
    pub async fn known(&mut self, on: &IncrementalBase, lists: &[&str]) -> Option<BaseBackup> {
        let mut agreed: Option<BaseSnapshot> = None;
        for (one, snapshot) in
            self.each.iter_mut().zip(&on.snapshots).filter(|(one, _)| one.result.is_none())
        {
            let Some(snapshot) = snapshot else { continue };
            let Some(found) = one.earlier(snapshot, lists).await else { continue };
            match &mut agreed {
                None => agreed = Some(found),
                Some(base) if base.facts == found.facts && base.manifests == found.manifests => {
                    narrow(base, &found)
                }
                Some(_) => one.base = None,
            }
        }
        let is_in_all_storages =
            self.each.iter().filter(|one| one.result.is_none()).all(|one| one.base.is_some());
        Some(BaseBackup { backup: on.backup.clone(), base: agreed?, is_in_all_storages })
    }

    /// Makes all storages store all data.
    pub fn forget_bases(&mut self) {
        self.each.iter_mut().for_each(|one| one.base = None);
    }

    /// Whether a storage still needs the backup.
    pub fn has_open(&self) -> bool {
        self.each.iter().any(|one| one.result.is_none())
    }

    pub fn none_is_good(&self) -> bool {
        self.each.iter().all(|one| one.good().is_none())
    }

    /// Reads the source once, into all storages that need the backup. An error of the source is the
    /// error of all of them.
    pub async fn read_once(
        &mut self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<()> {
        let open: Vec<_> = self.each.iter_mut().filter(|one| one.result.is_none()).collect();
        let storages: Vec<_> =
            open.iter().filter_map(|one| Some((one.name.clone(), one.storage.clone()?))).collect();
        let bases: Vec<_> = open.iter().map(|one| one.base.clone()).collect();
        let results = match &storages[..] {
            [(name, only)] => {
                let base = bases.into_iter().next().flatten();
                vec![put_alone(name, &**only, label, source, base, progress, self.timeout).await]
            }
            all => match one_pass(all, label, source, bases, progress, self.timeout).await {
                Err(e) if OF_THE_BASE.contains(&e.code) => {
                    storages.iter().map(|_| Err(e.clone())).collect()
                }
                other => other?,
            },
        };
        for (one, result) in open.into_iter().zip(results) {
            let spoiled = one.base.take().is_some()
                && result.as_ref().is_err_and(|e| OF_THE_BASE.contains(&e.code));
            one.result = (!spoiled).then_some(result);
        }
        // A call that was given up may still have completed a copy, and that is of another point in
        // time.
        self.complete_from_a_good_one(label, progress).await;
        Ok(())
    }

    pub fn results(self) -> Vec<Result<StoredSnapshot>> {
        let missing = || {
            Err(Error::unavailable(
                ErrorCode::BaseLost,
                "the previous backup, which this one needs, was deleted in the meantime; start the backup again",
            ))
        };
        self.each.into_iter().map(|one| one.result.unwrap_or_else(missing)).collect()
    }
}

/// Removes from `base` what `other` does not have.
fn narrow(base: &mut BaseSnapshot, other: &BaseSnapshot) {
    base.files.retain(|path, held| match other.files.get(path) {
        Some(there) if (there.size, there.mtime) == (held.size, held.mtime) => {
            held.chunk_size = held.chunk_size.filter(|piece| there.chunk_size == Some(*piece));
            true
        }
        _ => false,
    });
}

/// A single storage reads the source directly.
async fn put_alone(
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
        stored = moving(progress, storage.put(label, watched, progress)) => stored,
        () = left_lying(|| watchdog.idle(), storage, timeout) => {
            watchdog.close();
            let message = format!(
                "storage {name} accepted no data for {} s and was skipped; check it with `storage check {name}`, or choose another one",
                timeout.as_secs()
            );
            Err(Error::failed(ErrorCode::StorageStalled, message))
        }
    }
}

/// Reads the source once for several storages.
async fn one_pass(
    storages: &[(String, Arc<dyn Storage>)],
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    bases: Vec<Option<String>>,
    progress: &Progress,
    timeout: Duration,
) -> Result<Vec<Result<StoredSnapshot>>> {
    let keeping: Vec<bool> = storages.iter().map(|(_, storage)| storage.uses_reflinks()).collect();
    let storing = keeping
        .into_iter()
        .zip(bases)
        .map(|(keeps_files, base)| StorageNeeds { keeps_files, base })
        .collect();
    let (tee, views) = FanOut::start(source, storing, progress)?;
    let own: Vec<Progress> = storages.iter().map(|_| Progress::default()).collect();
    let puts = storages.iter().zip(views).zip(&own).enumerate().map(
        |(n, (((name, storage), view), own))| {
            let line = tee.line(n);
            async move { put(name, &**storage, label, view, &line, own, timeout).await }
        },
    );
    let results = tokio::select! {
        results = join_all(puts) => results,
        () = show(progress, &own) => vec![],
    };
    let failure = tee.failure();
    tee.settle().await;
    match failure {
        Some(e) if results.iter().all(Result::is_err) => Err(e),
        _ => Ok(results),
    }
}

async fn put(
    name: &str,
    storage: &dyn Storage,
    label: &SnapshotLabel,
    view: QueueSource,
    line: &StorageQueue,
    own: &Progress,
    timeout: Duration,
) -> Result<StoredSnapshot> {
    let result = tokio::select! {
        stored = moving(own, storage.put(label, Box::new(view), own)) => stored,
        () = left_lying(|| line.idle(), storage, timeout) => {
            // Adds what the storage is waiting for, for example another process that uses it.
            let waits = Some(own.sample().sentence).filter(|s| s.starts_with("waiting")).map(|s| format!(": it is {s}")).unwrap_or_default();
            let message = format!("storage {name} accepted no data for {} s and was skipped{waits}", timeout.as_secs());
            Err(Error::failed(ErrorCode::StorageStalled, message))
        }
    };
    // Another copy is shown from now on.
    own.start_phase("");
    // Frees the memory that it holds, for the other storages.
    line.close();
    result
}

/// Returns when the storage has taken no data for `timeout`. A storage that still transfers
/// earlier data is slow, not broken.
async fn left_lying(idle: impl Fn() -> Option<Duration>, storage: &dyn Storage, timeout: Duration) {
    let mut moved = storage.transferred_bytes();
    let mut since = Instant::now();
    while idle().is_none_or(|idle| idle.min(since.elapsed()) < timeout) {
        tokio::time::sleep(LOOK).await;
        let now = storage.transferred_bytes();
        if now != moved {
            (moved, since) = (now, Instant::now());
        }
    }
}

/// Reports the progress of the slowest copy, and passes a cancellation on to all. Never returns.
async fn show(progress: &Progress, own: &[Progress]) {
    loop {
        if progress.is_cancelled() {
            own.iter().for_each(Progress::cancel);
        }
        let looks = own.iter().map(Progress::sample).filter(|look| !look.sentence.is_empty());
        if let Some(slowest) = looks.min_by_key(|l| (l.sentence != "reading", l.done)) {
            progress.mirror(&slowest);
        }
        tokio::time::sleep(LOOK).await;
    }
}
