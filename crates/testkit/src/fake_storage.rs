//! Fake storages that keep repositories in memory and outlive any agent. A snapshot exists once its
//! record does, which is written last. Tests can corrupt stored bytes to check that the damage is
//! detected.

mod damage;

mod capabilities;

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
    snapshots: Mutex<BTreeMap<String, Kept>>,
    /// Files whose bytes were found to be wrong, by the hash they should have.
    damaged: Mutex<BTreeSet<Vec<u8>>>,
}

/// Everything in the storages at one moment.
#[derive(Clone, Default)]
pub(crate) struct Saved(BTreeMap<String, (Vec<Secret>, BTreeMap<String, Kept>)>);

#[derive(Clone)]
struct Kept {
    /// It cannot be deleted before this time.
    locked: Option<Time>,
    label: SnapshotLabel,
    stored: StoredSnapshot,
    entries: Vec<Piece>,
}

#[derive(Clone)]
struct Piece {
    entry: SnapshotEntry,
    bytes: Arc<Vec<u8>>,
    hash: Vec<u8>,
}

/// An opened repository.
struct FakeStorage {
    faults: Faults,
    /// The storage it lies in: `storage.gone.<name>`, `storage.stalls.<name>`,
    /// `storage.breaks.<name>` and `storage.append_only.<name>` are switches for one storage among
    /// others; with `storage.crawls.<name>` it says that it moves, whatever else it does, with
    /// `storage.locks.<name>` it can lock what it has, and with `storage.full.<name>` it has a
    /// mebibyte left; with `storage.low.<name>` its check finds too little, and there is enough.
    name: String,
    looked: AtomicU64,
    repository: Arc<Repository>,
}

/// Stands for where the storage lies. One that came after it with another master key lies there
/// too.
fn place(spec: &StorageSpec) -> &str {
    spec.name.split("-edition-").next().unwrap_or_default()
}

fn address(r: &RepositoryRef) -> String {
    format!("{}/{}", place(&r.storage), r.relative_path())
}

async fn on_a_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}

impl FakeStorages {
    pub fn new(faults: Faults) -> Self {
        FakeStorages { faults, repositories: Mutex::default() }
    }

    /// Backup ids by repository.
    pub fn published(&self) -> BTreeMap<String, Vec<String>> {
        let backups = |r: &Repository| {
            r.snapshots.lock().values().map(|k| k.label.backup.to_string()).collect()
        };
        self.repositories.lock().iter().map(|(address, r)| (address.clone(), backups(r))).collect()
    }

    pub(crate) fn save(&self) -> Saved {
        let of = |r: &Repository| (r.keys.lock().clone(), r.snapshots.lock().clone());
        Saved(
            self.repositories.lock().iter().map(|(address, r)| (address.clone(), of(r))).collect(),
        )
    }

    pub(crate) fn put_back(&self, saved: Saved) {
        let of = |(keys, snapshots)| {
            Arc::new(Repository {
                keys: Mutex::new(keys),
                snapshots: Mutex::new(snapshots),
                ..Repository::default()
            })
        };
        *self.repositories.lock() =
            saved.0.into_iter().map(|(address, kept)| (address, of(kept))).collect();
    }

    /// A file as a backup holds it.
    pub fn file(&self, backup: &str, path: &str) -> Option<Vec<u8>> {
        let held = |r: &Repository| {
            let snapshots = r.snapshots.lock();
            let kept = snapshots.values().find(|k| k.label.backup.as_str() == backup)?;
            let piece = kept.entries.iter().find(|p| p.entry.path == std::path::Path::new(path))?;
            Some(piece.bytes.to_vec())
        };
        self.repositories.lock().values().find_map(|r| held(r))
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
        let is = |state: &str| self.faults.is_on(&format!("storage.{state}.{}", spec.name));
        let free = if is("full") {
            1 << 20
        } else if is("low") {
            800 << 20
        } else {
            100 << 30
        };
        if free < 1 << 30 {
            rows.push(Check::new("space", false, format!("only {} MiB free", free >> 20)));
        }
        Ok(StorageReport { rows, free_bytes: Some(free), total_bytes: Some(200 << 30) })
    }

    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<RepositoryId>> {
        self.faults.before("storage.discover").await?;
        let ids = |address: &String| {
            let mut parts = address.strip_prefix(place(spec))?.split('/').skip(1);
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
        let mut all = self.repositories.lock();
        let address = address(repository);
        if !all.contains_key(&address) {
            if !create {
                return Err(Error::not_found("repository", &address));
            }
            let made = Repository {
                keys: Mutex::new(all_keys(&repository.keys)),
                ..Repository::default()
            };
            all.insert(address.clone(), Arc::new(made));
        }
        let found = Arc::clone(&all[&address]);
        if !found.keys.lock().contains(&repository.keys.own) {
            return Err(Error::forbidden("the key does not open the repository")
                .with_code(ErrorCode::WrongKey));
        }
        Ok(Arc::new(FakeStorage {
            faults: self.faults.clone(),
            name,
            looked: AtomicU64::new(0),
            repository: found,
        }))
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.faults.before("storage.remove").await?;
        append_only(&self.faults, &repository.storage.name)?;
        self.repositories.lock().remove(&address(repository));
        self.faults.after("storage.remove")
    }
}

fn append_only(faults: &Faults, name: &str) -> Result<()> {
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

fn piece(entry: SnapshotEntry, bytes: Vec<u8>) -> Piece {
    Piece { entry, hash: Sha256::digest(&bytes).to_vec(), bytes: Arc::new(bytes) }
}

/// Reads a source to its end. Any error of it is the error of the backup.
fn read(
    mut source: Box<dyn SnapshotSource>,
    base: Option<&Kept>,
    progress: &Progress,
    pace: impl Fn() -> Result<()>,
) -> Result<(Vec<Piece>, BackupMetadata)> {
    let mut pieces = vec![];
    progress.set_total(source.expected_bytes().unwrap_or(0));
    while let Some(entry) = source.next() {
        let entry = entry?;
        pace()?;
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
                    .and_then(|b| b.entries.iter().find(|p| p.entry.path == entry.path))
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
        pieces.push(piece(
            SnapshotEntry { path: entry.path, mode: entry.mode, mtime: entry.mtime, kind },
            bytes,
        ));
    }
    let facts = source.finish()?;
    Ok((pieces, facts))
}

impl FakeStorage {
    /// What is known to be damaged and comes again is whole for all that have it.
    fn mend(&self, new: &[Piece]) {
        let mut known = self.repository.damaged.lock();
        let mut snapshots = self.repository.snapshots.lock();
        for piece in new.iter().filter(|p| known.remove(&p.hash)) {
            snapshots
                .values_mut()
                .flat_map(|k| &mut k.entries)
                .filter(|p| p.hash == piece.hash)
                .for_each(|p| p.bytes = piece.bytes.clone());
        }
    }

    fn find(&self, snapshot: &str) -> Result<Kept> {
        self.repository
            .snapshots
            .lock()
            .get(snapshot)
            .cloned()
            .ok_or_else(|| Error::not_found("snapshot", snapshot))
    }

    /// What the storage does before it takes the next entry.
    fn pace(&self, progress: &Progress) -> impl Fn() -> Result<()> + Send + 'static {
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

    fn stored(&self, label: &SnapshotLabel) -> Option<StoredSnapshot> {
        self.repository
            .snapshots
            .lock()
            .values()
            .find(|k| k.label.backup == label.backup)
            .map(|k| k.stored.clone())
    }
}

fn good(piece: &Piece) -> Result<()> {
    if Sha256::digest(piece.bytes.as_slice()).to_vec() == piece.hash {
        return Ok(());
    }
    Err(Error::integrity(format!("{} is damaged in the storage", piece.entry.path.display())))
}

/// Writes one entry, a few bytes at a time.
fn deliver(piece: &Piece, sink: &dyn SnapshotSink, pace: Duration) -> Result<()> {
    good(piece)?;
    match &piece.entry.kind {
        SnapshotEntryKind::Dir => sink.create_dir(&piece.entry)?,
        SnapshotEntryKind::Symlink { target } => sink.create_symlink(&piece.entry, target)?,
        SnapshotEntryKind::File { .. } => {
            let mut file = sink.create_file(&piece.entry)?;
            for chunk in piece.bytes.chunks(1_000) {
                std::thread::sleep(pace);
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
        if let Some(there) = self.stored(label) {
            return Ok(there);
        }
        let reading = progress.clone();
        let label = label.clone();
        let pace = self.pace(progress);
        let lost = |e: Error| Error::failed(ErrorCode::BaseLost, e.message);
        let base = source.base_snapshot().map(|id| self.find(id)).transpose().map_err(lost)?;
        let (entries, facts) =
            on_a_thread(move || read(source, base.as_ref(), &reading, pace)).await?;
        let data_bytes = entries.iter().map(|p| p.bytes.len() as u64).sum();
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
        self.mend(&entries);
        self.repository
            .snapshots
            .lock()
            .insert(snapshot, Kept { locked: None, label, stored: stored.clone(), entries });
        self.faults.after("storage.publish")?;
        Ok(stored)
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        Ok(self.find(snapshot)?.entries.into_iter().map(|p| p.entry).collect())
    }

    /// Directories first, then files from three threads.
    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        self.faults.before("storage.get").await?;
        let kept = self.find(snapshot)?;
        let faults = self.faults.clone();
        let progress = progress.clone();
        on_a_thread(move || {
            let (files, others): (Vec<_>, Vec<_>) = kept
                .entries
                .into_iter()
                .filter(|p| sink.wants(&p.entry))
                .partition(|p| matches!(p.entry.kind, SnapshotEntryKind::File { .. }));
            others.iter().try_for_each(|p| deliver(p, sink.as_ref(), Duration::ZERO))?;
            faults.before_blocking("storage.get.half")?;
            let pace = faults.delay_of("storage.get.chunk");
            let one = |worker: usize| {
                files
                    .iter()
                    .skip(worker)
                    .step_by(3)
                    .try_for_each(|p| deliver(p, sink.as_ref(), pace))
            };
            let one = &one;
            let ends: Vec<Result<()>> = std::thread::scope(|s| {
                let workers: Vec<_> = (0..3).map(|n| s.spawn(move || one(n))).collect();
                workers
                    .into_iter()
                    .map(|w| w.join().unwrap_or_else(|_| Err(Error::internal("a worker panicked"))))
                    .collect()
            });
            progress.add(files.iter().map(|p| p.bytes.len() as u64).sum());
            ends.into_iter().collect()
        })
        .await
    }

    async fn metadata(&self, snapshot: &str) -> Result<(SnapshotLabel, BackupMetadata)> {
        self.faults.before("storage.facts").await?;
        let kept = self.find(snapshot)?;
        Ok((kept.label, kept.stored.facts))
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        self.faults.before("storage.list").await?;
        let of = |(id, k): (&String, &Kept)| Snapshot {
            id: id.clone(),
            label: k.label.clone(),
            time: k.label.created_at,
        };
        let mut all: Vec<_> = self.repository.snapshots.lock().iter().map(of).collect();
        all.sort_by_key(|s| s.time);
        Ok(all)
    }

    async fn verify(&self, snapshot: &str, depth: ScrubDepth, _: &Progress) -> Result<u64> {
        self.faults.before("storage.verify").await?;
        let kept = self.find(snapshot)?;
        let mut known = self.repository.damaged.lock();
        for piece in &kept.entries {
            if depth != ScrubDepth::Structure || known.contains(&piece.hash) {
                good(piece).inspect_err(|_| {
                    known.insert(piece.hash.clone());
                })?;
            }
        }
        Ok(kept.stored.data_bytes)
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        self.faults.before("storage.delete").await?;
        append_only(&self.faults, &self.name)?;
        if self
            .repository
            .snapshots
            .lock()
            .iter()
            .any(|(id, k)| snapshots.contains(id) && k.locked.is_some_and(|t| t > now()))
        {
            return Err(Error::forbidden("it is locked").with_code(ErrorCode::ObjectLocked));
        }
        self.repository.snapshots.lock().retain(|id, _| !snapshots.contains(id));
        self.faults.after("storage.delete")
    }

    async fn prune(&self) -> Result<u64> {
        self.faults.before("storage.prune").await?;
        append_only(&self.faults, &self.name)?;
        Ok(0)
    }

    async fn usage(&self) -> Result<StorageUsage> {
        let snapshots = self.repository.snapshots.lock();
        Ok(StorageUsage {
            repository_bytes: snapshots.values().map(|k| k.stored.data_bytes).sum(),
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
            true => self.looked.fetch_add(1, Ordering::Relaxed),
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
