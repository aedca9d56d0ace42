//! Takes a MySQL backup: the files of a clone, and a list of them. Each file is unlinked as soon as
//! it is opened for reading.
//!
//! The server chooses a clone's consistency point. So a group backup also includes the binary log
//! from before the clone up to the group's point, and fixing that point takes milliseconds whatever
//! the size of the data. A restore replays this log, and skips the transactions that the clone
//! already has.
//!
//! A group backup captures several clusters at one moment. Its gate opens when all of them are
//! ready to fix their consistency points.

use super::{
    binary_log::{self, BINLOG_DIR},
    checksums::{CHECKSUM_LIST, Checksums, Crc32Reader},
    clone::{CloneSource, clone_to, remove_leftovers, scratch_path},
    group::position,
    status::replica_status,
};
use crate::{
    connect::{Session, admin_session},
    counts::{self, Counts},
    parameters::lower_case,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    gate::CaptureGate,
    progress::Progress,
    storage::{Reflinker, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{Error, ErrorCode, Time, backup::BackupMetadata, node::NodeRole};
use std::{
    fs::Metadata,
    io::{self, Cursor, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    vec::IntoIter,
};
use tokio::runtime::Handle;

/// The directory of the clone's files in a backup.
const DATA_DIR: &str = "data";
/// The directory of the files that are captured after the clone: the binary logs and the checksum
/// list.
const LATE_DIR: &str = "late";

/// Returns the path in a data directory for a path in a backup.
pub(super) fn restored_path(captured: &Path) -> Option<&Path> {
    let inside =
        captured.strip_prefix(DATA_DIR).or_else(|_| captured.strip_prefix(LATE_DIR)).ok()?;
    (inside != Path::new("")).then_some(inside)
}

/// Clones the node into a scratch directory, and returns the clone as a source for a storage.
pub(super) async fn capture(
    node: &Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: &Progress,
) -> Result<Box<dyn SnapshotSource>> {
    remove_leftovers(node).await?;
    let mut session = admin_session(node).await?;
    let is_replica = node.plan.peers.is_none() && replica_status(&mut session).await?.is_some();
    let role = if is_replica { NodeRole::Replica } else { NodeRole::Primary };
    // The clone has every transaction that was committed by now.
    let as_of = now();
    let start = position(node, &mut session).await?;
    let first_log =
        if gate.is_some() { Some(binary_log::current_file(&mut session).await?) } else { None };
    let tables_before = counts::count_tables(&mut session).await?;
    let scratch = ScratchDir(scratch_path(&node.paths.root));
    progress.start_phase("copying the data on its host");
    clone_to(node, &CloneSource::Itself, &scratch.0, progress).await?;
    let stopped_at = Some(now());
    let items = list_clone(&scratch.0)?;
    let metadata = BackupMetadata {
        engine: node.plan.engine.clone(),
        engine_version: node.installed.version.clone(),
        node: node.plan.name.clone(),
        role: Some(role),
        fixed_settings: lower_case::fixed_settings(node),
        migrated_database: crate::names::migrated_database(node),
        history: start.history.clone(),
        stop: Some(start.clone()),
        start: Some(start),
        as_of: Some(as_of),
        stopped_at,
        ..BackupMetadata::default()
    };
    let bytes: u64 = items.iter().map(|item| item.size).sum();
    progress.start_phase("storing the copy");
    progress.set_total(bytes);
    Ok(Box::new(Capture {
        handle: Handle::current(),
        node: node.clone(),
        gate,
        progress: progress.clone(),
        session,
        metadata,
        tables_before,
        first_log,
        bytes,
        items: items.into_iter(),
        phase: Phase::Data,
        checksums: Arc::default(),
        reflinker: None,
        _scratch: scratch,
    }))
}

/// A temporary directory that is deleted with its content on drop.
struct ScratchDir(PathBuf);

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(e) = files::remove_dir_all(&self.0)
            && e.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(
                "the next backup removes {}, as that was not possible now: {e}",
                self.0.display()
            );
        }
    }
}

fn now() -> Time {
    jiff::Timestamp::now().into()
}

/// A file or directory on this host, and its path in the backup.
pub(super) struct CloneEntry {
    pub source: PathBuf,
    pub path: PathBuf,
    pub metadata: Metadata,
    /// How many bytes of it are captured.
    pub size: u64,
    /// Whether the file is unlinked once it is open.
    pub is_scratch: bool,
}

impl CloneEntry {
    pub fn read(source: PathBuf, path: PathBuf) -> Result<CloneEntry> {
        let metadata =
            files::metadata(&source).map_err(|e| Error::from(e).context(source.display()))?;
        let size = if metadata.is_file() { metadata.len() } else { 0 };
        Ok(CloneEntry { source, path, metadata, size, is_scratch: false })
    }
}

/// Lists a clone recursively, with each directory before its content.
fn list_clone(root: &Path) -> Result<Vec<CloneEntry>> {
    let mut items = vec![CloneEntry::read(root.to_owned(), DATA_DIR.into())?];
    let mut next = 0;
    while next < items.len() {
        if items[next].metadata.is_dir() {
            let source = items[next].source.clone();
            let path = items[next].path.clone();
            for entry in files::read_dir(&source)? {
                let name = entry?.file_name();
                items.push(CloneEntry {
                    is_scratch: true,
                    ..CloneEntry::read(source.join(&name), path.join(&name))?
                });
            }
        }
        next += 1;
    }
    items.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(items)
}

/// The part of the backup that is being read: the clone, then the binary logs and the checksum
/// list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Data,
    Late,
    End,
}

/// A backup that returns the clone's files, and then the files of [`LATE_DIR`].
struct Capture {
    handle: Handle,
    node: Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: Progress,
    session: Session,
    metadata: BackupMetadata,
    /// The table counts before the backup. They are exact only if they are the same afterwards.
    tables_before: Counts,
    /// The binary log that was current when the clone began. Only a group backup has it.
    first_log: Option<String>,
    /// The total size of the clone's files.
    bytes: u64,
    /// The entries of the current phase that were not returned yet.
    items: IntoIter<CloneEntry>,
    phase: Phase,
    checksums: Arc<Checksums>,
    reflinker: Option<Arc<dyn Reflinker>>,
    _scratch: ScratchDir,
}

impl SnapshotSource for Capture {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.advance().transpose()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        if self.phase != Phase::End || !self.checksums.is_complete()? {
            return Err(Error::internal("a backup was finished before its files were read"));
        }
        let mut metadata = self.metadata.clone();
        let counting = counts::record(&mut self.session, &self.tables_before, &mut metadata);
        self.handle.block_on(counting)?;
        Ok(metadata)
    }

    fn expected_bytes(&self) -> Option<u64> {
        Some(self.bytes)
    }

    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        self.reflinker = Some(reflinker);
    }
}

impl Capture {
    /// Returns the next entry. A phase begins only when all files of the previous one were read.
    fn advance(&mut self) -> Result<Option<SourceEntry>> {
        loop {
            self.require_not_cancelled()?;
            if let Some(item) = self.items.next() {
                return self.entry(item).map(Some);
            }
            if self.phase == Phase::End {
                return Ok(None);
            }
            // This is no busy loop: `is_complete` waits for the readers.
            while !self.checksums.is_complete()? {
                self.require_not_cancelled()?;
            }
            if self.phase == Phase::Late {
                self.phase = Phase::End;
                return Ok(Some(self.checksum_list()));
            }
            self.phase = Phase::Late;
            self.items = self.late_entries()?.into_iter();
        }
    }

    fn require_not_cancelled(&self) -> Result<()> {
        if self.progress.is_cancelled() {
            return Err(Error::failed(
                ErrorCode::Cancelled,
                format!("the backup of {} was cancelled", self.node.plan.name),
            ));
        }
        Ok(())
    }

    /// Converts a file or directory into an entry for the storage. A file's checksum is recorded
    /// when it has been read to its end.
    fn entry(&self, item: CloneEntry) -> Result<SourceEntry> {
        let CloneEntry { source, path, metadata, size, is_scratch } = item;
        let mode = metadata.mode() & 0o7777;
        let mtime = modification_time(&metadata);
        if metadata.is_dir() {
            return Ok(SourceEntry { path, mode, mtime, kind: SourceEntryKind::Dir });
        }
        if !metadata.is_file() {
            return Err(Error::failed(
                ErrorCode::OddFile,
                format!("{} is neither a file nor a directory", source.display()),
            ));
        }
        // The list has the path that the file gets in a restore.
        let ticket = self.checksums.register(restored_path(&path).unwrap_or(&path));
        let reflinker = self.reflinker.clone();
        let entry = path.clone();
        let open = move || -> io::Result<Box<dyn Read + Send>> {
            let file = files::open(&source)?;
            if is_scratch {
                files::remove_file(&source)?;
            }
            let file = match reflinker {
                Some(reflinker) => reflinker.reflink(&entry, file, size),
                None => file,
            };
            Ok(Box::new(Crc32Reader::new(file, size, ticket)))
        };
        let kind = SourceEntryKind::whole_file(Some(size), Box::new(open));
        Ok(SourceEntry { path, mode, mtime, kind })
    }

    /// Returns the entries that follow the clone. In a group backup, it fixes the consistency point
    /// now, and adds the binary logs up to that point.
    fn late_entries(&mut self) -> Result<Vec<CloneEntry>> {
        // The directories of this phase exist only in the backup. They take their mode and time
        // from the node's root directory.
        let mut items = vec![CloneEntry::read(self.node.paths.root.clone(), LATE_DIR.into())?];
        let Some(gate) = &self.gate else { return Ok(items) };
        let Some(first) = &self.first_log else { return Ok(items) };
        gate.wait_until_open()?;
        let as_of = now();
        let node = &self.node;
        let session = &mut self.session;
        let point = async {
            Ok::<_, Error>((
                binary_log::files_since(session, first).await?,
                position(node, session).await?,
            ))
        };
        let (logs, stop) = self.handle.block_on(point)?;
        gate.report_point_fixed();
        self.metadata.as_of = Some(as_of);
        self.metadata.stopped_at = Some(now());
        self.metadata.history = stop.history.clone();
        self.metadata.stop = Some(stop);
        let log_dir = Path::new(LATE_DIR).join(BINLOG_DIR);
        items.push(CloneEntry::read(self.node.paths.root.clone(), log_dir.clone())?);
        for (name, size) in logs {
            let item = CloneEntry::read(self.node.paths.data.join(&name), log_dir.join(&name))?;
            let size = size.unwrap_or(item.size);
            items.push(CloneEntry { size, ..item });
        }
        Ok(items)
    }

    fn checksum_list(&self) -> SourceEntry {
        let list = self.checksums.list().into_bytes();
        let size = Some(list.len() as u64);
        let open = Box::new(move || Ok(Box::new(Cursor::new(list)) as Box<dyn Read + Send>));
        let kind = SourceEntryKind::whole_file(size, open);
        SourceEntry {
            path: Path::new(LATE_DIR).join(CHECKSUM_LIST),
            mode: 0o600,
            mtime: now(),
            kind,
        }
    }
}

fn modification_time(metadata: &Metadata) -> Time {
    Time::from_micros(
        metadata.mtime().saturating_mul(1_000_000).saturating_add(metadata.mtime_nsec() / 1000),
    )
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;

    #[test]
    fn files_come_after_their_directories() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("shop")).unwrap();
        for name in ["shop/a.ibd", "shop-2", "ibdata1"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        let items = list_clone(dir.path()).unwrap();
        let found: Vec<_> =
            items.iter().map(|i| (i.path.to_str().unwrap(), i.size, i.is_scratch)).collect();
        let expected = [
            ("data", 0, false),
            ("data/ibdata1", 7, true),
            ("data/shop", 0, true),
            ("data/shop/a.ibd", 10, true),
            ("data/shop-2", 6, true),
        ];
        assert_eq!(found, expected);
    }
}
