//! In-memory storages, for tests that need a stateful storage without a disk. They follow the same
//! contract and validate the same input as real ones, but nothing is deduplicated or encrypted.

use crate::{
    KINDS,
    record::Record,
    source::{
        CountingReader, FileTicket, JobTracker, PathOrderCheck, UnopenedFile, cancelled,
        validate_label,
    },
};
use async_trait::async_trait;
use mainstay_drivers::{
    progress::Progress,
    storage::{
        BaseFile, BaseReuse, BaseSnapshot, BaseSnapshots, KeyManager, RepositoryId, RepositoryKeys,
        RepositoryRef, ScrubDepth, Snapshot, SnapshotEntry, SnapshotEntryKind, SnapshotLabel,
        SnapshotSink, SnapshotSource, SourceEntryKind, Storage, StorageReport, StorageSpec,
        StorageUsage, Storages, StoredSnapshot,
    },
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, ProjectId, Result, Secret, StorageId, Time,
    backup::{BackupMetadata, Check},
};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, HashMap},
    io::Read,
    path::Path,
    sync::Arc,
};

/// The chunk size that is reported for a base, although this storage does not split files.
const CHUNK_BYTES: u64 = 64 << 10;

/// The storage, the project, the cluster, and the repository's number among those of the cluster.
type RepositoryAddress = (StorageId, ProjectId, ClusterId, u32);

/// Storages that keep their repositories in memory.
#[derive(Default)]
pub struct MemoryStorages {
    repositories: Mutex<HashMap<RepositoryAddress, Arc<MemoryRepository>>>,
}

/// One repository in memory.
#[derive(Default)]
pub struct MemoryRepository {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    keys: Vec<Secret>,
    snapshots: BTreeMap<String, MemorySnapshot>,
}

#[derive(Clone)]
struct MemorySnapshot {
    record: Record,
    stored: StoredSnapshot,
    /// Each entry with its content and the SHA-256 of that content.
    entries: Vec<(SnapshotEntry, Arc<Vec<u8>>, [u8; 32])>,
}

fn repository_address(repository: &RepositoryRef) -> RepositoryAddress {
    (
        repository.storage.id.clone(),
        repository.project.clone(),
        repository.cluster.clone(),
        repository.storage.edition,
    )
}

#[async_trait]
impl Storages for MemoryStorages {
    fn kinds(&self) -> Vec<&'static str> {
        KINDS.to_vec()
    }

    async fn check(&self, _spec: &StorageSpec) -> Result<StorageReport> {
        Ok(StorageReport {
            rows: vec![Check::new("writable", true, "kept in memory")],
            free_bytes: None,
            total_bytes: None,
        })
    }

    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<RepositoryId>> {
        let repositories = self.repositories.lock();
        let ids = repositories
            .keys()
            .filter(|(storage, ..)| *storage == spec.id)
            .map(|(_, project, cluster, repository_number)| {
                (project.clone(), cluster.clone(), *repository_number)
            })
            .collect();
        Ok(ids)
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        let mut repositories = self.repositories.lock();
        if let Some(found) = repositories.get(&repository_address(repository)) {
            return match found.state.lock().keys.contains(&repository.keys.own) {
                true => Ok(found.clone()),
                false => Err(Error::forbidden("the repository cannot be opened with this key")
                    .with_code(ErrorCode::WrongKey)),
            };
        }
        if !create {
            return Err(Error::not_found("repository", repository.cluster.as_str()));
        }
        let created = Arc::new(MemoryRepository::default());
        created.state.lock().keys = all_keys(&repository.keys);
        repositories.insert(repository_address(repository), created.clone());
        Ok(created)
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.repositories.lock().remove(&repository_address(repository));
        Ok(())
    }
}

fn all_keys(keys: &RepositoryKeys) -> Vec<Secret> {
    std::iter::once(&keys.own).chain(&keys.recovery).cloned().collect()
}

impl MemoryRepository {
    fn find(&self, snapshot: &str) -> Result<MemorySnapshot> {
        self.state
            .lock()
            .snapshots
            .get(snapshot)
            .cloned()
            .ok_or_else(|| Error::not_found("snapshot", snapshot))
    }

    fn find_by_backup(&self, label: &SnapshotLabel) -> Option<StoredSnapshot> {
        self.state
            .lock()
            .snapshots
            .values()
            .find(|snapshot| snapshot.record.label.backup == label.backup)
            .map(|snapshot| snapshot.stored.clone())
    }
}

/// Reads the whole source into a snapshot, one file after the other.
fn read_source(
    label: &SnapshotLabel,
    mut source: Box<dyn SnapshotSource>,
    base: Option<MemorySnapshot>,
    progress: &Progress,
) -> Result<MemorySnapshot> {
    validate_label(label)?;
    progress.start_phase("reading");
    progress.set_total(source.expected_bytes().unwrap_or(0));
    let tracker = JobTracker::new(progress, Arc::default());
    let mut order = PathOrderCheck::with_base(base.is_some());
    let mut entries = Vec::new();
    while let Some(entry) = source.next() {
        let entry = entry?;
        order.validate_entry(&entry)?;
        tracker.require_running()?;
        let mut bytes = Vec::new();
        let kind = match entry.kind {
            SourceEntryKind::Dir => SnapshotEntryKind::Dir,
            SourceEntryKind::Symlink { target } => SnapshotEntryKind::Symlink { target },
            SourceEntryKind::File { may_vanish, open, size, reuse } => {
                let reused_bytes = reuse.reused_bytes(size.unwrap_or_default());
                let file = UnopenedFile {
                    path: entry.path.clone(),
                    may_vanish,
                    open,
                    reused_bytes,
                    ticket: FileTicket::new(&tracker),
                };
                let Some(mut reader) = open_file(file, &tracker)? else { continue };
                reader
                    .read_to_end(&mut bytes)
                    .map_err(|e| tracker.require_running().err().unwrap_or_else(|| e.into()))?;
                if reuse != BaseReuse::Nothing {
                    bytes = merge_with_base(
                        base.as_ref(),
                        &entry.path,
                        &reuse,
                        &bytes,
                        size.unwrap_or_default(),
                    )?;
                }
                SnapshotEntryKind::File { size: bytes.len() as u64 }
            }
        };
        let hash = Sha256::digest(&bytes).into();
        entries.push((
            SnapshotEntry { path: entry.path, mode: entry.mode & 0o7777, mtime: entry.mtime, kind },
            Arc::new(bytes),
            hash,
        ));
    }
    tracker.require_running()?;
    let metadata = source.finish()?;
    tracker.require_running()?;
    Ok(new_snapshot(label, metadata, &tracker, entries))
}

/// Returns the base's content of the file, with the changed ranges replaced by `new_bytes`.
fn merge_with_base(
    base: Option<&MemorySnapshot>,
    path: &Path,
    reuse: &BaseReuse,
    new_bytes: &[u8],
    size: u64,
) -> Result<Vec<u8>> {
    let base_lost = || {
        Error::failed(
            ErrorCode::BaseLost,
            format!("{} is missing in the previous backup", path.display()),
        )
    };
    let (_, base_bytes, _) = base
        .and_then(|base| base.entries.iter().find(|(entry, ..)| entry.path == path))
        .ok_or_else(base_lost)?;
    let mut content = base_bytes.to_vec();
    let mut new_bytes = new_bytes;
    let changed = if let BaseReuse::Except(changed) = reuse { &changed[..] } else { &[] };
    // If the file has grown, all bytes beyond its old end must be new.
    let has_grown = changed
        .last()
        .is_some_and(|range| range.start <= base_bytes.len() as u64 && range.end == size);
    let has_shrunk = matches!(reuse, BaseReuse::Except(_)) && size < base_bytes.len() as u64;
    if base_bytes.len() as u64 != size && !has_grown && !has_shrunk {
        return Err(base_lost());
    }
    content.resize(usize::try_from(size).map_err(Error::internal)?, 0);
    for range in changed {
        let target = range.start as usize..range.end as usize;
        let (new, rest) = new_bytes.split_at_checked(target.len()).ok_or_else(base_lost)?;
        content.get_mut(target).ok_or_else(base_lost)?.copy_from_slice(new);
        new_bytes = rest;
    }
    Ok(content)
}

fn open_file(file: UnopenedFile, tracker: &JobTracker) -> Result<Option<CountingReader>> {
    file.open().map_err(|e| tracker.require_running().err().unwrap_or_else(|| e.into()))
}

fn new_snapshot(
    label: &SnapshotLabel,
    metadata: BackupMetadata,
    tracker: &JobTracker,
    entries: Vec<(SnapshotEntry, Arc<Vec<u8>>, [u8; 32])>,
) -> MemorySnapshot {
    let data_bytes = tracker.bytes();
    let files = tracker.files();
    let record = Record {
        version: 1,
        label: label.clone(),
        facts: metadata,
        data_bytes,
        files,
        checks: tracker.checks(),
    };
    let mut checks = record.checks.clone();
    checks.push(Check::new("read_back", true, "kept in memory"));
    let stored = StoredSnapshot {
        snapshot: hex::encode(Sha256::digest(label.backup.as_str())),
        facts: record.facts.clone(),
        data_bytes,
        added_bytes: data_bytes,
        files,
        checks,
        verified_at: Time::from(jiff::Timestamp::now()),
    };
    MemorySnapshot { record, stored, entries }
}

#[async_trait]
impl Storage for MemoryRepository {
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        if let Some(stored) = self.find_by_backup(label) {
            return Ok(stored);
        }
        let label = label.clone();
        let progress = progress.clone();
        let base_lost = |e: Error| Error::failed(ErrorCode::BaseLost, e);
        let base = source.base_snapshot().map(|id| self.find(id)).transpose().map_err(base_lost)?;
        let snapshot =
            tokio::task::spawn_blocking(move || read_source(&label, source, base, &progress))
                .await
                .map_err(Error::internal)??;
        let stored = snapshot.stored.clone();
        Ok(self
            .state
            .lock()
            .snapshots
            .entry(stored.snapshot.clone())
            .or_insert(snapshot)
            .stored
            .clone())
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        Ok(self.find(snapshot)?.entries.into_iter().map(|(entry, _, _)| entry).collect())
    }

    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        progress.start_phase("restoring");
        for (entry, bytes, _) in self.find(snapshot)?.entries {
            if progress.is_cancelled() {
                return Err(cancelled());
            }
            if !sink.wants(&entry) {
                continue;
            }
            match &entry.kind {
                SnapshotEntryKind::Dir => sink.create_dir(&entry)?,
                SnapshotEntryKind::Symlink { target } => sink.create_symlink(&entry, target)?,
                SnapshotEntryKind::File { .. } => {
                    let mut file = sink.create_file(&entry)?;
                    file.write(&bytes)?;
                    file.finish()?;
                    progress.add(bytes.len() as u64);
                }
            }
        }
        Ok(())
    }

    async fn metadata(&self, snapshot: &str) -> Result<(SnapshotLabel, BackupMetadata)> {
        let record = self.find(snapshot)?.record;
        Ok((record.label, record.facts))
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        let to_snapshot = |(id, snapshot): (&String, &MemorySnapshot)| Snapshot {
            id: id.clone(),
            label: snapshot.record.label.clone(),
            time: snapshot.stored.verified_at,
        };
        let mut list: Vec<_> = self.state.lock().snapshots.iter().map(to_snapshot).collect();
        list.sort_by(|a, b| {
            (a.label.created_at, &a.label.backup).cmp(&(b.label.created_at, &b.label.backup))
        });
        Ok(list)
    }

    async fn verify(
        &self,
        snapshot: &str,
        _depth: ScrubDepth,
        _progress: &Progress,
    ) -> Result<u64> {
        let found = self.find(snapshot)?;
        match found
            .entries
            .iter()
            .find(|(_, bytes, hash)| Sha256::digest(bytes.as_slice()).as_slice() != hash.as_slice())
        {
            None => Ok(found.entries.iter().map(|(_, bytes, _)| bytes.len() as u64).sum()),
            Some((entry, ..)) => {
                Err(Error::integrity(format!("{} changed in memory", entry.path.display())))
            }
        }
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        self.state.lock().snapshots.retain(|id, _| !snapshots.contains(id));
        Ok(())
    }

    async fn prune(&self) -> Result<u64> {
        Ok(0)
    }

    async fn usage(&self) -> Result<StorageUsage> {
        let state = self.state.lock();
        let repository_bytes =
            state.snapshots.values().map(|snapshot| snapshot.stored.added_bytes).sum();
        Ok(StorageUsage { repository_bytes, snapshots: state.snapshots.len() as u64 })
    }

    fn manual_commands(&self, _snapshot: &str, _key_file: &str, _target: &str) -> Vec<String> {
        Vec::new()
    }

    fn keys(&self) -> Option<&dyn KeyManager> {
        Some(self)
    }

    fn bases(&self) -> Option<&dyn BaseSnapshots> {
        Some(self)
    }
}

#[async_trait]
impl KeyManager for MemoryRepository {
    async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        self.state.lock().keys = all_keys(keys);
        Ok(())
    }

    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let mut state = self.state.lock();
        let missing: Vec<Secret> =
            all_keys(keys).into_iter().filter(|key| !state.keys.contains(key)).collect();
        state.keys.extend(missing);
        Ok(())
    }

    async fn try_key(&self, key: &Secret) -> Result<()> {
        match self.state.lock().keys.contains(key) {
            true => Ok(()),
            false => Err(Error::forbidden("the repository cannot be opened with this key")
                .with_code(ErrorCode::WrongKey)),
        }
    }
}

#[async_trait]
impl BaseSnapshots for MemoryRepository {
    async fn load_base(&self, snapshot: &str, manifest_paths: &[&str]) -> Result<BaseSnapshot> {
        let found = self.find(snapshot)?;
        let mut base = BaseSnapshot {
            facts: found.record.facts,
            files: HashMap::new(),
            manifests: HashMap::new(),
        };
        for (entry, bytes, _) in found.entries {
            let SnapshotEntryKind::File { size } = entry.kind else { continue };
            if manifest_paths.iter().any(|path| entry.path == Path::new(path)) {
                base.manifests.insert(entry.path.clone(), bytes.to_vec());
            }
            base.files.insert(
                entry.path,
                BaseFile { size, mtime: entry.mtime, chunk_size: Some(CHUNK_BYTES) },
            );
        }
        Ok(base)
    }
}
