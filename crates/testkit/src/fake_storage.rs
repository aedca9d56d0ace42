//! Fake storages that keep repositories in memory and outlive any agent. A snapshot exists once its
//! record does, which is written last. Tests can corrupt stored bytes to check that the damage is
//! detected.
//!
//! A switch `storage.<state>.<name>` in [`Faults`] affects only the storage `<name>`:
//!
//! | state | effect |
//! |---|---|
//! | `gone` | checking and opening the storage fail |
//! | `stalls` | uploads wait until the switch is off |
//! | `breaks` | uploads fail |
//! | `append_only` | deletions are refused |
//! | `crawls` | the count of transferred bytes keeps growing, even during a stall |
//! | `locks` | snapshots can be locked |
//! | `full` | one mebibyte is free |
//! | `low` | the check reports too little space, but backups still fit |

mod capabilities;
mod damage;

use crate::{Faults, now};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    progress::Progress,
    storage::{
        BaseFile, BaseReuse, BaseSnapshot, BaseSnapshots, KeyManager, ObjectLocks, RepositoryId,
        RepositoryKeys, RepositoryRef, ScrubDepth, Snapshot, SnapshotEntry, SnapshotEntryKind,
        SnapshotLabel, SnapshotSink, SnapshotSource, SourceEntryKind, Storage, StorageReport,
        StorageSpec, StorageUsage, Storages, StoredSnapshot, parse_directory,
    },
};
use mainstay_model::{
    Error, ErrorCode, ProjectId, Secret, Time,
    backup::{BackupMetadata, Check},
};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::Read,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// All repositories of the world, by `<storage>/<project>/<cluster>`.
pub struct FakeStorages {
    faults: Faults,
    repositories: Mutex<BTreeMap<String, Arc<Repository>>>,
}

#[derive(Default)]
struct Repository {
    keys: Mutex<Vec<Secret>>,
    snapshots: Mutex<BTreeMap<String, SnapshotRecord>>,
    /// The expected hashes of the files that a verification found damaged.
    damaged: Mutex<BTreeSet<Vec<u8>>>,
}

/// A saved copy of the keys and snapshots of all repositories.
#[derive(Clone, Default)]
pub(crate) struct Saved(BTreeMap<String, (Vec<Secret>, BTreeMap<String, SnapshotRecord>)>);

#[derive(Clone)]
struct SnapshotRecord {
    /// The snapshot cannot be deleted before this time.
    locked_until: Option<Time>,
    label: SnapshotLabel,
    stored: StoredSnapshot,
    entries: Vec<StoredEntry>,
}

#[derive(Clone)]
struct StoredEntry {
    entry: SnapshotEntry,
    bytes: Arc<Vec<u8>>,
    hash: Vec<u8>,
}

/// An opened repository.
struct FakeStorage {
    faults: Faults,
    /// The name of the storage that holds the repository.
    name: String,
    /// How often the transferred bytes were read while `storage.crawls` was on.
    crawl_bytes: AtomicU64,
    repository: Arc<Repository>,
}

/// Returns the location of a storage. Editions with different master keys share one location.
fn location(spec: &StorageSpec) -> &str {
    spec.name.split("-edition-").next().unwrap_or_default()
}

fn address(repository: &RepositoryRef) -> String {
    format!("{}/{}", location(&repository.storage), repository.relative_path())
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}

impl FakeStorages {
    pub fn new(faults: Faults) -> Self {
        FakeStorages { faults, repositories: Mutex::default() }
    }

    /// Returns the IDs of the published backups, by repository.
    pub fn published(&self) -> BTreeMap<String, Vec<String>> {
        let backups = |r: &Repository| {
            r.snapshots.lock().values().map(|record| record.label.backup.to_string()).collect()
        };
        self.repositories.lock().iter().map(|(address, r)| (address.clone(), backups(r))).collect()
    }

    pub(crate) fn save(&self) -> Saved {
        let copy = |r: &Repository| (r.keys.lock().clone(), r.snapshots.lock().clone());
        Saved(
            self.repositories
                .lock()
                .iter()
                .map(|(address, r)| (address.clone(), copy(r)))
                .collect(),
        )
    }

    pub(crate) fn restore(&self, saved: Saved) {
        let rebuild = |(keys, snapshots)| {
            Arc::new(Repository {
                keys: Mutex::new(keys),
                snapshots: Mutex::new(snapshots),
                ..Repository::default()
            })
        };
        *self.repositories.lock() =
            saved.0.into_iter().map(|(address, contents)| (address, rebuild(contents))).collect();
    }

    /// Returns the content of a file in a backup.
    pub fn file(&self, backup: &str, path: &str) -> Option<Vec<u8>> {
        let find_file = |r: &Repository| {
            let snapshots = r.snapshots.lock();
            let record =
                snapshots.values().find(|record| record.label.backup.as_str() == backup)?;
            let item =
                record.entries.iter().find(|item| item.entry.path == std::path::Path::new(path))?;
            Some(item.bytes.to_vec())
        };
        self.repositories.lock().values().find_map(|r| find_file(r))
    }
}

#[async_trait]
impl Storages for FakeStorages {
    fn kinds(&self) -> Vec<&'static str> {
        vec!["local"]
    }

    fn versions(&self) -> Option<&dyn mainstay_drivers::storage::ObjectVersions> {
        Some(self)
    }

    async fn check(&self, spec: &StorageSpec) -> Result<StorageReport> {
        self.faults.before("storage.check").await?;
        if self.faults.is_on(&format!("storage.gone.{}", spec.name)) {
            return Err(Error::unavailable(
                "storage_gone".into(),
                format!("storage {} does not answer", spec.name),
            ));
        }
        let mut rows = vec![Check::new("writable", true, format!("{} takes files", spec.name))];
        if self.faults.is_on(&format!("storage.locks.{}", spec.name)) {
            rows.push(Check::new("object_lock", true, "objects can be locked"));
        }
        let is_on = |state: &str| self.faults.is_on(&format!("storage.{state}.{}", spec.name));
        let free = if is_on("full") {
            1 << 20
        } else if is_on("low") {
            800 << 20
        } else {
            100 << 30
        };
        if free < 1 << 30 {
            rows.push(Check::new("space", false, format!("only {} MiB free", free >> 20)));
        }
        Ok(StorageReport { rows, free_bytes: Some(free), total_bytes: Some(200 << 30) })
    }

    /// Parses the address `<storage>/<project>/<directory>` of each repository of the storage.
    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<RepositoryId>> {
        self.faults.before("storage.discover").await?;
        let ids = |address: &String| {
            let mut parts = address.strip_prefix(location(spec))?.split('/').skip(1);
            let project = ProjectId::parse(parts.next()?)?;
            parse_directory(parts.next()?).map(|(cluster, edition)| (project, cluster, edition))
        };
        Ok(self.repositories.lock().keys().filter_map(ids).collect())
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        self.faults.before("storage.open").await?;
        let name = repository.storage.name.clone();
        if self.faults.is_on(&format!("storage.gone.{name}")) {
            return Err(Error::unavailable(
                "storage_gone".into(),
                format!("storage {name} does not answer"),
            ));
        }
        let mut repositories = self.repositories.lock();
        let address = address(repository);
        if !repositories.contains_key(&address) {
            if !create {
                return Err(Error::not_found("repository", &address));
            }
            let created = Repository {
                keys: Mutex::new(all_keys(&repository.keys)),
                ..Repository::default()
            };
            repositories.insert(address.clone(), Arc::new(created));
        }
        let found = Arc::clone(&repositories[&address]);
        if !found.keys.lock().contains(&repository.keys.own) {
            return Err(Error::forbidden("the key does not open the repository")
                .with_code(ErrorCode::WrongKey));
        }
        Ok(Arc::new(FakeStorage {
            faults: self.faults.clone(),
            name,
            crawl_bytes: AtomicU64::new(0),
            repository: found,
        }))
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.faults.before("storage.remove").await?;
        refuse_if_append_only(&self.faults, &repository.storage.name)?;
        self.repositories.lock().remove(&address(repository));
        self.faults.after("storage.remove")
    }
}

fn refuse_if_append_only(faults: &Faults, name: &str) -> Result<()> {
    match faults.is_on(&format!("storage.append_only.{name}")) {
        true => Err(Error::conflict(
            ErrorCode::AppendOnly,
            format!("storage {name} is append-only: nothing can be deleted from it"),
        )),
        false => Ok(()),
    }
}

fn all_keys(keys: &RepositoryKeys) -> Vec<Secret> {
    std::iter::once(&keys.own).chain(&keys.recovery).cloned().collect()
}

fn stored_entry(entry: SnapshotEntry, bytes: Vec<u8>) -> StoredEntry {
    StoredEntry { entry, hash: Sha256::digest(&bytes).to_vec(), bytes: Arc::new(bytes) }
}

/// Reads all entries of a source. A file that the source marks as unchanged is taken from `base`.
/// Any error of the source fails the backup.
fn read_source(
    mut source: Box<dyn SnapshotSource>,
    base: Option<&SnapshotRecord>,
    progress: &Progress,
    before_entry: impl Fn() -> Result<()>,
) -> Result<(Vec<StoredEntry>, BackupMetadata)> {
    let mut items = vec![];
    progress.set_total(source.expected_bytes().unwrap_or(0));
    while let Some(entry) = source.next() {
        let entry = entry?;
        before_entry()?;
        if progress.is_cancelled() {
            return Err(Error::conflict(ErrorCode::Cancelled, "the backup was cancelled"));
        }
        let mut bytes = vec![];
        let kind = match entry.kind {
            SourceEntryKind::Dir => SnapshotEntryKind::Dir,
            SourceEntryKind::Symlink { target } => SnapshotEntryKind::Symlink { target },
            SourceEntryKind::File { open, reuse: BaseReuse::Whole, .. } => {
                open()?.read_to_end(&mut bytes)?;
                assert!(bytes.is_empty(), "what is kept was read all the same");
                let lost = || {
                    Error::failed(ErrorCode::BaseLost, format!("{} is gone", entry.path.display()))
                };
                let old = base
                    .and_then(|b| b.entries.iter().find(|item| item.entry.path == entry.path))
                    .ok_or_else(lost)?;
                bytes = old.bytes.to_vec();
                SnapshotEntryKind::File { size: bytes.len() as u64 }
            }
            SourceEntryKind::File { open, may_vanish, .. } => {
                match open().and_then(|mut reader| reader.read_to_end(&mut bytes)) {
                    Ok(_) => SnapshotEntryKind::File { size: bytes.len() as u64 },
                    Err(e) if may_vanish && e.kind() == std::io::ErrorKind::NotFound => continue,
                    Err(e) => return Err(Error::from(e).context(entry.path.display())),
                }
            }
        };
        progress.add(bytes.len() as u64);
        items.push(stored_entry(
            SnapshotEntry { path: entry.path, mode: entry.mode, mtime: entry.mtime, kind },
            bytes,
        ));
    }
    let facts = source.finish()?;
    Ok((items, facts))
}

impl FakeStorage {
    /// Repairs a file that is known to be damaged, in all snapshots, when it is uploaded again.
    fn repair(&self, new: &[StoredEntry]) {
        let mut damaged = self.repository.damaged.lock();
        let mut snapshots = self.repository.snapshots.lock();
        for uploaded in new.iter().filter(|item| damaged.remove(&item.hash)) {
            snapshots
                .values_mut()
                .flat_map(|record| &mut record.entries)
                .filter(|item| item.hash == uploaded.hash)
                .for_each(|item| item.bytes = uploaded.bytes.clone());
        }
    }

    fn find(&self, snapshot: &str) -> Result<SnapshotRecord> {
        self.repository
            .snapshots
            .lock()
            .get(snapshot)
            .cloned()
            .ok_or_else(|| Error::not_found("snapshot", snapshot))
    }

    /// Returns the hook that runs before each uploaded entry, and applies the switches `stalls` and
    /// `breaks`.
    fn entry_hook(&self, progress: &Progress) -> impl Fn() -> Result<()> + Send + 'static {
        let faults = self.faults.clone();
        let name = self.name.clone();
        let progress = progress.clone();
        move || {
            while faults.is_on(&format!("storage.stalls.{name}")) && !progress.is_cancelled() {
                std::thread::sleep(Duration::from_millis(2));
            }
            match faults.is_on(&format!("storage.breaks.{name}")) {
                true => {
                    Err(Error::failed("storage_broken".into(), format!("storage {name} broke")))
                }
                false => Ok(()),
            }
        }
    }

    fn find_by_label(&self, label: &SnapshotLabel) -> Option<StoredSnapshot> {
        self.repository
            .snapshots
            .lock()
            .values()
            .find(|record| record.label.backup == label.backup)
            .map(|record| record.stored.clone())
    }
}

fn check_hash(item: &StoredEntry) -> Result<()> {
    if Sha256::digest(item.bytes.as_slice()).to_vec() == item.hash {
        return Ok(());
    }
    Err(Error::integrity(format!("{} is damaged in the storage", item.entry.path.display())))
}

/// Writes one entry to `sink`, and sleeps for `chunk_delay` before each 1,000 bytes.
fn restore_entry(item: &StoredEntry, sink: &dyn SnapshotSink, chunk_delay: Duration) -> Result<()> {
    check_hash(item)?;
    match &item.entry.kind {
        SnapshotEntryKind::Dir => sink.create_dir(&item.entry)?,
        SnapshotEntryKind::Symlink { target } => sink.create_symlink(&item.entry, target)?,
        SnapshotEntryKind::File { .. } => {
            let mut file = sink.create_file(&item.entry)?;
            for chunk in item.bytes.chunks(1_000) {
                std::thread::sleep(chunk_delay);
                file.write(chunk)?;
            }
            file.finish()?;
        }
    }
    Ok(())
}

#[async_trait]
impl Storage for FakeStorage {
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        self.faults.before("storage.put").await?;
        if let Some(existing) = self.find_by_label(label) {
            return Ok(existing);
        }
        let thread_progress = progress.clone();
        let label = label.clone();
        let before_entry = self.entry_hook(progress);
        let lost = |e: Error| Error::failed(ErrorCode::BaseLost, e.message);
        let base = source.base_snapshot().map(|id| self.find(id)).transpose().map_err(lost)?;
        let (entries, facts) = run_blocking(move || {
            read_source(source, base.as_ref(), &thread_progress, before_entry)
        })
        .await?;
        let data_bytes = entries.iter().map(|item| item.bytes.len() as u64).sum();
        let snapshot =
            hex::encode(&Sha256::digest(format!("{}/{}", label.backup, label.cluster))[..8]);
        let stored = StoredSnapshot {
            snapshot: snapshot.clone(),
            facts,
            data_bytes,
            added_bytes: data_bytes,
            files: entries.len() as u64,
            checks: vec![Check::new("read_back", true, "every byte was read back")],
            verified_at: now(),
        };
        self.faults.before("storage.publish").await?;
        self.repair(&entries);
        self.repository.snapshots.lock().insert(
            snapshot,
            SnapshotRecord { locked_until: None, label, stored: stored.clone(), entries },
        );
        self.faults.after("storage.publish")?;
        Ok(stored)
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        Ok(self.find(snapshot)?.entries.into_iter().map(|item| item.entry).collect())
    }

    /// Restores the directories and symlinks first, then the files on three threads.
    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        self.faults.before("storage.get").await?;
        let record = self.find(snapshot)?;
        let faults = self.faults.clone();
        let progress = progress.clone();
        run_blocking(move || {
            let (files, others): (Vec<_>, Vec<_>) = record
                .entries
                .into_iter()
                .filter(|item| sink.wants(&item.entry))
                .partition(|item| matches!(item.entry.kind, SnapshotEntryKind::File { .. }));
            others
                .iter()
                .try_for_each(|item| restore_entry(item, sink.as_ref(), Duration::ZERO))?;
            faults.before_blocking("storage.get.half")?;
            let chunk_delay = faults.delay_of("storage.get.chunk");
            let restore_share = |worker: usize| {
                files
                    .iter()
                    .skip(worker)
                    .step_by(3)
                    .try_for_each(|item| restore_entry(item, sink.as_ref(), chunk_delay))
            };
            let restore_share = &restore_share;
            let results: Vec<Result<()>> = std::thread::scope(|s| {
                let workers: Vec<_> = (0..3).map(|n| s.spawn(move || restore_share(n))).collect();
                workers
                    .into_iter()
                    .map(|w| w.join().unwrap_or_else(|_| Err(Error::internal("a worker panicked"))))
                    .collect()
            });
            progress.add(files.iter().map(|item| item.bytes.len() as u64).sum());
            results.into_iter().collect()
        })
        .await
    }

    async fn metadata(&self, snapshot: &str) -> Result<(SnapshotLabel, BackupMetadata)> {
        self.faults.before("storage.facts").await?;
        let record = self.find(snapshot)?;
        Ok((record.label, record.stored.facts))
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        self.faults.before("storage.list").await?;
        let describe = |(id, record): (&String, &SnapshotRecord)| Snapshot {
            id: id.clone(),
            label: record.label.clone(),
            time: record.label.created_at,
        };
        let mut snapshots: Vec<_> = self.repository.snapshots.lock().iter().map(describe).collect();
        snapshots.sort_by_key(|s| s.time);
        Ok(snapshots)
    }

    /// Checks the hashes and remembers a damaged file. At the depth `Structure`, it checks only the
    /// files that are already known to be damaged.
    async fn verify(&self, snapshot: &str, depth: ScrubDepth, _: &Progress) -> Result<u64> {
        self.faults.before("storage.verify").await?;
        let record = self.find(snapshot)?;
        let mut damaged = self.repository.damaged.lock();
        for item in &record.entries {
            if depth != ScrubDepth::Structure || damaged.contains(&item.hash) {
                check_hash(item).inspect_err(|_| {
                    damaged.insert(item.hash.clone());
                })?;
            }
        }
        Ok(record.stored.data_bytes)
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        self.faults.before("storage.delete").await?;
        refuse_if_append_only(&self.faults, &self.name)?;
        if self.repository.snapshots.lock().iter().any(|(id, record)| {
            snapshots.contains(id) && record.locked_until.is_some_and(|t| t > now())
        }) {
            return Err(Error::forbidden("it is locked").with_code(ErrorCode::ObjectLocked));
        }
        self.repository.snapshots.lock().retain(|id, _| !snapshots.contains(id));
        self.faults.after("storage.delete")
    }

    async fn prune(&self) -> Result<u64> {
        self.faults.before("storage.prune").await?;
        refuse_if_append_only(&self.faults, &self.name)?;
        Ok(0)
    }

    async fn usage(&self) -> Result<StorageUsage> {
        let snapshots = self.repository.snapshots.lock();
        Ok(StorageUsage {
            repository_bytes: snapshots.values().map(|record| record.stored.data_bytes).sum(),
            snapshots: snapshots.len() as u64,
        })
    }

    async fn free_bytes(&self) -> Result<Option<u64>> {
        self.faults.before("storage.free").await?;
        Ok(Some(if self.faults.is_on(&format!("storage.full.{}", self.name)) {
            1 << 20
        } else {
            100 << 30
        }))
    }

    fn transferred_bytes(&self) -> u64 {
        match self.faults.is_on(&format!("storage.crawls.{}", self.name)) {
            true => self.crawl_bytes.fetch_add(1, Ordering::Relaxed),
            false => 0,
        }
    }

    fn manual_commands(&self, snapshot: &str, key_file: &str, target: &str) -> Vec<String> {
        vec![format!("fake-restore --password-file {key_file} {snapshot} --target {target}")]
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
