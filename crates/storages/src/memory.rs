//! In-memory storages, for tests that need a stateful storage without a disk. They follow the same
//! contract and validate the same input as real ones, but nothing is deduplicated or encrypted.

use crate::{
    KINDS,
    record::Record,
    source::{
        CountingReader, FileTicket, PathOrderCheck, Tally, UnopenedFile, admit_label, cancelled,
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

/// Nothing is cut here; what builds on it may think so.
const PIECE: u64 = 64 << 10;

type Address = (StorageId, ProjectId, ClusterId, u32);

/// See the module.
#[derive(Default)]
pub struct MemoryStorages {
    repositories: Mutex<HashMap<Address, Arc<Memory>>>,
}

/// One repository.
#[derive(Default)]
pub struct Memory {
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
    entries: Vec<(SnapshotEntry, Arc<Vec<u8>>, [u8; 32])>,
}

fn address(r: &RepositoryRef) -> Address {
    (r.storage.id.clone(), r.project.clone(), r.cluster.clone(), r.storage.edition)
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
        let all = self.repositories.lock();
        let here = all
            .keys()
            .filter(|(storage, ..)| *storage == spec.id)
            .map(|(_, p, c, e)| (p.clone(), c.clone(), *e))
            .collect();
        Ok(here)
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        let mut all = self.repositories.lock();
        if let Some(found) = all.get(&address(repository)) {
            return match found.state.lock().keys.contains(&repository.keys.own) {
                true => Ok(found.clone()),
                false => Err(Error::forbidden("the repository cannot be opened with this key")
                    .with_code(ErrorCode::WrongKey)),
            };
        }
        if !create {
            return Err(Error::not_found("repository", repository.cluster.as_str()));
        }
        let made = Arc::new(Memory::default());
        made.state.lock().keys = all_keys(&repository.keys);
        all.insert(address(repository), made.clone());
        Ok(made)
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.repositories.lock().remove(&address(repository));
        Ok(())
    }
}

fn all_keys(keys: &RepositoryKeys) -> Vec<Secret> {
    std::iter::once(&keys.own).chain(&keys.recovery).cloned().collect()
}

impl Memory {
    fn find(&self, snapshot: &str) -> Result<MemorySnapshot> {
        self.state
            .lock()
            .snapshots
            .get(snapshot)
            .cloned()
            .ok_or_else(|| Error::not_found("snapshot", snapshot))
    }

    fn known(&self, label: &SnapshotLabel) -> Option<StoredSnapshot> {
        self.state
            .lock()
            .snapshots
            .values()
            .find(|k| k.record.label.backup == label.backup)
            .map(|k| k.stored.clone())
    }
}

/// Reads the source, one file after the other.
fn read(
    label: &SnapshotLabel,
    mut source: Box<dyn SnapshotSource>,
    base: Option<MemorySnapshot>,
    progress: &Progress,
) -> Result<MemorySnapshot> {
    admit_label(label)?;
    progress.start_phase("reading");
    progress.set_total(source.expected_bytes().unwrap_or(0));
    let tally = Tally::new(progress, Arc::default());
    let mut order = PathOrderCheck::on_a_base(base.is_some());
    let mut entries = Vec::new();
    while let Some(entry) = source.next() {
        let entry = entry?;
        order.admit(&entry)?;
        tally.verdict()?;
        let mut bytes = Vec::new();
        let kind = match entry.kind {
            SourceEntryKind::Dir => SnapshotEntryKind::Dir,
            SourceEntryKind::Symlink { target } => SnapshotEntryKind::Symlink { target },
            SourceEntryKind::File { may_vanish, open, size, reuse } => {
                let kept = reuse.reused_bytes(size.unwrap_or_default());
                let pending = UnopenedFile {
                    path: entry.path.clone(),
                    may_vanish,
                    open,
                    kept,
                    ticket: FileTicket::new(&tally),
                };
                let Some(mut reader) = opened(pending, &tally)? else { continue };
                reader
                    .read_to_end(&mut bytes)
                    .map_err(|e| tally.verdict().err().unwrap_or_else(|| e.into()))?;
                if reuse != BaseReuse::Nothing {
                    bytes = woven(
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
    tally.verdict()?;
    let facts = source.finish()?;
    tally.verdict()?;
    Ok(kept(label, facts, &tally, entries))
}

/// What is kept, from the base, with what is new between.
fn woven(
    base: Option<&MemorySnapshot>,
    path: &Path,
    keep: &BaseReuse,
    fresh: &[u8],
    size: u64,
) -> Result<Vec<u8>> {
    let lost = || {
        Error::failed(
            ErrorCode::BaseLost,
            format!("{} is missing in the previous backup", path.display()),
        )
    };
    let (_, old, _) =
        base.and_then(|b| b.entries.iter().find(|(e, ..)| e.path == path)).ok_or_else(lost)?;
    let mut out = old.to_vec();
    let mut fresh = fresh;
    let changed = if let BaseReuse::Except(changed) = keep { &changed[..] } else { &[] };
    // Beyond the old end all is new.
    let grown = changed.last().is_some_and(|r| r.start <= old.len() as u64 && r.end == size);
    if old.len() as u64 != size
        && !grown
        && !(matches!(keep, BaseReuse::Except(_)) && size < old.len() as u64)
    {
        return Err(lost());
    }
    out.resize(usize::try_from(size).map_err(Error::internal)?, 0);
    for range in changed {
        let at = range.start as usize..range.end as usize;
        let (new, rest) = fresh.split_at_checked(at.len()).ok_or_else(lost)?;
        out.get_mut(at).ok_or_else(lost)?.copy_from_slice(new);
        fresh = rest;
    }
    Ok(out)
}

fn opened(pending: UnopenedFile, tally: &Tally) -> Result<Option<CountingReader>> {
    pending.open().map_err(|e| tally.verdict().err().unwrap_or_else(|| e.into()))
}

fn kept(
    label: &SnapshotLabel,
    facts: BackupMetadata,
    tally: &Tally,
    entries: Vec<(SnapshotEntry, Arc<Vec<u8>>, [u8; 32])>,
) -> MemorySnapshot {
    let data_bytes = tally.bytes();
    let files = tally.files();
    let record = Record {
        version: 1,
        label: label.clone(),
        facts,
        data_bytes,
        files,
        checks: tally.checks(),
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
impl Storage for Memory {
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        if let Some(stored) = self.known(label) {
            return Ok(stored);
        }
        let label = label.clone();
        let progress = progress.clone();
        let lost = |e: Error| Error::failed(ErrorCode::BaseLost, e.message);
        let base = source.base_snapshot().map(|id| self.find(id)).transpose().map_err(lost)?;
        let kept = tokio::task::spawn_blocking(move || read(&label, source, base, &progress))
            .await
            .map_err(Error::internal)??;
        let stored = kept.stored.clone();
        Ok(self
            .state
            .lock()
            .snapshots
            .entry(stored.snapshot.clone())
            .or_insert(kept)
            .stored
            .clone())
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        Ok(self.find(snapshot)?.entries.into_iter().map(|(e, _, _)| e).collect())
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
                    let mut out = sink.create_file(&entry)?;
                    out.write(&bytes)?;
                    out.finish()?;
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
        let one = |(id, k): (&String, &MemorySnapshot)| Snapshot {
            id: id.clone(),
            label: k.record.label.clone(),
            time: k.stored.verified_at,
        };
        let mut list: Vec<_> = self.state.lock().snapshots.iter().map(one).collect();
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
        let kept = self.find(snapshot)?;
        match kept
            .entries
            .iter()
            .find(|(_, bytes, hash)| Sha256::digest(bytes.as_slice()).as_slice() != hash.as_slice())
        {
            None => Ok(kept.entries.iter().map(|(_, bytes, _)| bytes.len() as u64).sum()),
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
        let repository_bytes = state.snapshots.values().map(|k| k.stored.added_bytes).sum();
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
impl KeyManager for Memory {
    async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        self.state.lock().keys = all_keys(keys);
        Ok(())
    }

    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let mut state = self.state.lock();
        let missing: Vec<Secret> =
            all_keys(keys).into_iter().filter(|k| !state.keys.contains(k)).collect();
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
impl BaseSnapshots for Memory {
    async fn load_base(&self, snapshot: &str, lists: &[&str]) -> Result<BaseSnapshot> {
        let found = self.find(snapshot)?;
        let mut base = BaseSnapshot {
            facts: found.record.facts,
            files: HashMap::new(),
            manifests: HashMap::new(),
        };
        for (entry, bytes, _) in found.entries {
            let SnapshotEntryKind::File { size } = entry.kind else { continue };
            if lists.iter().any(|list| entry.path == Path::new(list)) {
                base.manifests.insert(entry.path.clone(), bytes.to_vec());
            }
            base.files
                .insert(entry.path, BaseFile { size, mtime: entry.mtime, chunk_size: Some(PIECE) });
        }
        Ok(base)
    }
}
