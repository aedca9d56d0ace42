//! Verifies the files that a copy started from. All pages are checked by their checksums. Data that
//! was not written since a backup is also compared with that backup's hashes, which find a zeroed
//! or stale page too.
//!
//! The copy is a cluster that was started from reflinks of a running node, without reading them.
//! This reads a second set of those reflinks, which nobody writes to ([`UNVERIFIED_LABEL`]).
//!
//! No lock of the node is held, so the copy can be restarted, refreshed and deleted meanwhile. If
//! its files are deleted, the verification ends with an error.

use super::{chunks::ChunkComparer, stage::file_size};
use crate::{
    agent::{Agent, CallContext},
    host::files::{blocking, error_at},
    node::{locks::cancelled, volumes::Label},
    restore::markers::{Marker, Stage},
};
use mainstay_drivers::{
    clones::ClonedData,
    delta::{ChunkChecksum, ContentSelection},
    direct_reader::DirectReader,
    engine::{Engine, NodePlan},
    progress::Progress,
    storage::{FileSink, SnapshotEntry, SnapshotSink},
};
use mainstay_model::{Error, ErrorCode, Result, error::sanitize};
use mainstay_rpc::verbs::{ReferenceBackup, UNVERIFIED_LABEL, VerifyClone};
use rustix::io::Errno;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{SyncSender, sync_channel},
    },
};

const READ_BYTES: u64 = 4 << 20;
/// How many files' checksums may wait for their file to be read.
const LISTS_AHEAD: usize = 64;
/// Two writes closer together than this may give a file the same time.
const MTIME_RESOLUTION_SECONDS: i64 = 2;
/// How many damaged files the result names.
const MAX_NAMED_FILES: usize = 5;

/// A path in the backup, with the checksums of that file's chunks.
type ChunkList = (PathBuf, Vec<ChunkChecksum>);

impl Agent {
    /// Verifies the files that the copy started from, and deletes them. Returns a description of
    /// the damage, or `None` if the files are good.
    pub(crate) async fn verify_clone(
        &self,
        verb: VerifyClone,
        context: &CallContext,
    ) -> Result<Option<String>> {
        let VerifyClone { plan, reference } = verb;
        let label = Label::parse(UNVERIFIED_LABEL)?;
        context.progress.set_background();
        let key = format!("{}/{UNVERIFIED_LABEL}", plan.id);
        let _lock = self.locks.acquire(key, &context.progress).await?;
        let missing = || {
            let message =
                format!("{} no longer has the files that the copy started from", plan.name);
            Error::conflict(ErrorCode::DataMissing, message)
        };
        let marker = self.markers.get(&plan.id, &label)?.ok_or_else(missing)?;
        let damage = match marker.stage {
            Stage::Verified { damage } => damage,
            Stage::Unverified { cloned } => {
                let verifier = self.verifier(&plan, &label, *cloned, &context.progress)?;
                let verifier = self.compare_with_backup(verifier, &reference).await?;
                let damage = blocking(move || verifier.finish()).await?;
                // The reply may be lost, so the result is recorded before the files are deleted.
                let stage = Stage::Verified { damage: damage.clone() };
                self.markers.put(&plan.id, &label, Marker { stage, ..marker }).await?;
                damage
            }
            _ => return Err(missing()),
        };
        let root = self.volumes.verified_root(&plan)?;
        blocking(move || root.discard(UNVERIFIED_LABEL)).await?;
        Ok(damage)
    }

    fn verifier(
        &self,
        plan: &NodePlan,
        label: &Label,
        mut cloned: ClonedData,
        progress: &Progress,
    ) -> Result<Verifier> {
        let map_path = self.path_mapper(plan)?;
        let files = std::mem::take(&mut cloned.files);
        progress.start_phase("verifying the data that the copy started from");
        progress.set_total(files.iter().map(file_size).sum());
        let with_data_path =
            |entry: SnapshotEntry| Some((entry.path.clone(), (map_path(&entry.path)?, entry)));
        Ok(Verifier {
            engine: Arc::clone(self.engine(&plan.engine)?),
            root: self.volumes.staging_paths(&plan.id, label).data,
            unread: files.into_iter().filter_map(with_data_path).collect(),
            cloned,
            damage: vec![],
            progress: progress.clone(),
        })
    }

    /// Verifies the files that the backup has too.
    async fn compare_with_backup(
        &self,
        mut verifier: Verifier,
        reference: &ReferenceBackup,
    ) -> Result<Verifier> {
        let storage = self.open_repository(&reference.repository).await?;
        let settled_before = reference.began_at.plus_seconds(-MTIME_RESOLUTION_SECONDS);
        // A file is unchanged if it has the size and time that it had in the backup, and was last
        // written before the backup began.
        let mut entries = storage.entries(&reference.snapshot).await?;
        entries.retain(|old| {
            verifier.unread.get(&old.path).is_some_and(|(_, new)| {
                new.kind == old.kind && new.mtime == old.mtime && new.mtime < settled_before
            })
        });
        let unchanged: BTreeSet<PathBuf> = entries.into_iter().map(|entry| entry.path).collect();
        let (sender, lists) = sync_channel::<ChunkList>(LISTS_AHEAD);
        let wanted = verifier.unread.keys().cloned().collect();
        let sink = Arc::new(ChunkLists { wanted, sender });
        let progress = verifier.progress.clone();
        let comparing = blocking(move || {
            for (snapshot_path, chunks) in lists {
                verifier.verify(&snapshot_path, &chunks, unchanged.contains(&snapshot_path))?;
            }
            Ok(verifier)
        });
        // The block drops the sink when the storage is done, which ends the comparison.
        let listing = async {
            let selection = ContentSelection::ChunkSums;
            storage.get_selection(&reference.snapshot, selection, sink, &progress).await
        };
        let (listed, compared) = tokio::join!(listing, comparing);
        let verifier = compared?;
        listed.map(|()| verifier)
    }
}

/// The state of one verification: the files that are left, and the damage found so far.
struct Verifier {
    engine: Arc<dyn Engine>,
    root: PathBuf,
    cloned: ClonedData,
    /// The files that are left, by their paths in a backup. Each has its path below `root` and its
    /// entry.
    unread: BTreeMap<PathBuf, (PathBuf, SnapshotEntry)>,
    /// The first problem of each damaged file.
    damage: Vec<String>,
    progress: Progress,
}

impl Verifier {
    /// Verifies one file. Without `chunks`, only the pages are checked. With `is_unchanged`, all
    /// chunks are compared with the backup; otherwise only those that the engine knows to be
    /// unchanged.
    fn verify(
        &mut self,
        snapshot_path: &Path,
        chunks: &[ChunkChecksum],
        is_unchanged: bool,
    ) -> Result<()> {
        let Some((path, entry)) = self.unread.remove(snapshot_path) else { return Ok(()) };
        if let Some(problem) = self.first_problem(&path, file_size(&entry), chunks, is_unchanged)? {
            self.damage.push(format!("{} {problem}", sanitize(&path.to_string_lossy())));
        }
        Ok(())
    }

    /// Reads a file, and describes the first damage in it. Returns `None` if there is none.
    fn first_problem(
        &self,
        path: &Path,
        size: u64,
        chunks: &[ChunkChecksum],
        is_unchanged: bool,
    ) -> Result<Option<String>> {
        let clones = self.engine.capabilities().backups.and_then(|backups| backups.live_clones());
        let clones = clones.ok_or_else(|| Error::internal("the engine has no live clones"))?;
        let full_path = self.root.join(path);
        let mut reader = DirectReader::open(&full_path).map_err(|e| error_at(&full_path, e))?;
        let mut comparer = ChunkComparer::new(chunks);
        let is_compared = |start: u64, part: &[u8]| {
            is_unchanged || clones.is_unchanged(&self.cloned, path, start, part)
        };
        for offset in (0..size).step_by(READ_BYTES as usize) {
            if self.progress.is_cancelled() {
                return Err(cancelled());
            }
            let end = size.min(offset + READ_BYTES);
            let bytes = match reader.read(offset..end) {
                Ok(bytes) if bytes.len() as u64 == end - offset => bytes,
                // Btrfs reports a wrong checksum of its own as an I/O error.
                Err(e) if Errno::from_io_error(&e) != Some(Errno::IO) => {
                    return Err(error_at(&full_path, e));
                }
                // An I/O error or a short read counts as damage.
                _ => return Ok(Some(format!("cannot be read after byte {offset}"))),
            };
            if let Some(page) = clones.find_damaged_page(&self.cloned, path, offset, bytes) {
                return Ok(Some(format!("has a page with a wrong checksum at byte {page}")));
            }
            if let Some(chunk) = comparer.find_difference(bytes, is_compared) {
                return Ok(Some(format!("differs from its backup after byte {chunk}")));
            }
            self.progress.add(end - offset);
        }
        Ok(None)
    }

    /// Verifies the files that are left, and describes all damage.
    fn finish(mut self) -> Result<Option<String>> {
        while let Some(snapshot_path) = self.unread.keys().next().cloned() {
            self.verify(&snapshot_path, &[], false)?;
        }
        let count = self.damage.len();
        if count > MAX_NAMED_FILES {
            self.damage.truncate(MAX_NAMED_FILES);
            self.damage.push(format!("{count} files are damaged in all"));
        }
        Ok((count > 0).then(|| self.damage.join(", ")))
    }
}

/// Receives the checksums of the wanted files from a storage.
struct ChunkLists {
    wanted: BTreeSet<PathBuf>,
    sender: SyncSender<ChunkList>,
}

impl SnapshotSink for ChunkLists {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        self.wanted.contains(&entry.path)
    }
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let snapshot_path = entry.path.clone();
        Ok(Box::new(ChunkListSink { snapshot_path, bytes: vec![], sender: self.sender.clone() }))
    }
}

/// Collects the checksums of one file, which the storage sends in place of its content.
struct ChunkListSink {
    snapshot_path: PathBuf,
    bytes: Vec<u8>,
    sender: SyncSender<ChunkList>,
}

impl FileSink for ChunkListSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        let chunks = ChunkChecksum::parse_list(&self.bytes);
        self.sender.send((self.snapshot_path, chunks)).map_err(io::Error::other)
    }
}
