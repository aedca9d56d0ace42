//! Takes a MySQL backup: the files of a clone, and a list of them. Each file is unlinked as soon as
//! it is opened for reading.
//!
//! The server chooses a clone's consistency point. So a group backup also includes the binary log
//! from before the clone up to the group's point, and fixing that point takes milliseconds whatever
//! the size of the data. A restore replays this log, and skips the transactions that the clone
//! already has.

use super::{
    binary_log::{self, DIRECTORY},
    clone::{CloneSource, clone_to, remove_left_behind, scratch},
    group::position,
    status::status,
    sums::{Crc32Reader, LIST, Sums},
};
use crate::{
    connect::{Session, admin},
    counts::{self, Counts},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    gate::CaptureGate,
    progress::Progress,
    storage::{BaseReuse, Reflinker, SnapshotSource, SourceEntry, SourceEntryKind},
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
const DATA: &str = "data";
/// The directory of the files that are captured after the clone: the binary logs and the checksum
/// list.
const LATE: &str = "late";

/// Returns the path in a data directory for a path in a backup.
pub(super) fn restored(captured: &Path) -> Option<&Path> {
    let inside = captured.strip_prefix(DATA).or_else(|_| captured.strip_prefix(LATE)).ok()?;
    (inside != Path::new("")).then_some(inside)
}

pub(super) async fn capture(
    node: &Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: &Progress,
) -> Result<Box<dyn SnapshotSource>> {
    remove_left_behind(node).await?;
    let mut session = admin(node).await?;
    let is_replica = node.plan.peers.is_none() && status(&mut session).await?.is_some();
    let role = if is_replica { NodeRole::Replica } else { NodeRole::Primary };
    // The clone has every transaction that was committed by now.
    let as_of = now();
    let start = position(node, &mut session).await?;
    let log = if gate.is_some() { Some(binary_log::current(&mut session).await?) } else { None };
    let before = counts::tables(&mut session).await?;
    let scratch = Scratch(scratch(&node.paths.root));
    progress.start_phase("copying the data on its host");
    clone_to(node, &CloneSource::Itself, &scratch.0, progress).await?;
    let stopped_at = Some(now());
    let items = files_below(&scratch.0)?;
    let facts = BackupMetadata {
        engine: node.plan.engine.clone(),
        engine_version: node.installed.version.clone(),
        node: node.plan.name.clone(),
        role: Some(role),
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
        facts,
        before,
        log,
        bytes,
        items: items.into_iter(),
        phase: Phase::Data,
        sums: Arc::default(),
        keeper: None,
        _scratch: scratch,
    }))
}

/// A temporary directory that is deleted with its content on drop.
struct Scratch(PathBuf);

impl Drop for Scratch {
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
    pub from: PathBuf,
    pub path: PathBuf,
    pub metadata: Metadata,
    /// How many bytes of it are captured.
    pub size: u64,
    /// Whether the file is unlinked once it is open.
    pub is_scratch: bool,
}

impl CloneEntry {
    pub fn of(from: PathBuf, path: PathBuf) -> Result<CloneEntry> {
        let metadata =
            files::metadata(&from).map_err(|e| Error::from(e).context(from.display()))?;
        let size = if metadata.is_file() { metadata.len() } else { 0 };
        Ok(CloneEntry { from, path, metadata, size, is_scratch: false })
    }
}

/// Lists a clone recursively, with each directory before its content.
fn files_below(root: &Path) -> Result<Vec<CloneEntry>> {
    let mut items = vec![CloneEntry::of(root.to_owned(), DATA.into())?];
    let mut next = 0;
    while next < items.len() {
        if items[next].metadata.is_dir() {
            let from = items[next].from.clone();
            let path = items[next].path.clone();
            for entry in files::read_dir(&from)? {
                let name = entry?.file_name();
                items.push(CloneEntry {
                    is_scratch: true,
                    ..CloneEntry::of(from.join(&name), path.join(&name))?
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

struct Capture {
    handle: Handle,
    node: Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: Progress,
    session: Session,
    facts: BackupMetadata,
    /// The table counts before the backup. They are exact only if they are the same afterwards.
    before: Counts,
    /// The binary log that was current when the clone began. Only a group backup has it.
    log: Option<String>,
    bytes: u64,
    items: IntoIter<CloneEntry>,
    phase: Phase,
    sums: Arc<Sums>,
    keeper: Option<Arc<dyn Reflinker>>,
    _scratch: Scratch,
}

impl SnapshotSource for Capture {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.advance().transpose()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        if self.phase != Phase::End || !self.sums.is_complete()? {
            return Err(Error::internal("a backup was finished before its files were read"));
        }
        let mut facts = self.facts.clone();
        let session = &mut self.session;
        let counted = async {
            Ok::<_, Error>((counts::tables(session).await?, counts::rows(session).await?))
        };
        let (after, rows) = self.handle.block_on(counted)?;
        facts.memory_tables = self.handle.block_on(counts::memory_tables(session))?;
        facts.estimates.extend(rows);
        facts.estimates.extend(after.clone());
        if after == self.before {
            facts.exact = after;
        }
        Ok(facts)
    }

    fn expected_bytes(&self) -> Option<u64> {
        Some(self.bytes)
    }

    fn offer_reflinker(&mut self, keeper: Arc<dyn Reflinker>) {
        self.keeper = Some(keeper);
    }
}

impl Capture {
    /// Returns the next entry. A phase begins only when all files of the previous one were read.
    fn advance(&mut self) -> Result<Option<SourceEntry>> {
        loop {
            self.refuse_cancelled()?;
            if let Some(item) = self.items.next() {
                return self.entry(item).map(Some);
            }
            if self.phase == Phase::End {
                return Ok(None);
            }
            while !self.sums.is_complete()? {
                self.refuse_cancelled()?;
            }
            if self.phase == Phase::Late {
                self.phase = Phase::End;
                return Ok(Some(self.checksum_list()));
            }
            self.phase = Phase::Late;
            self.items = self.conclude()?.into_iter();
        }
    }

    fn refuse_cancelled(&self) -> Result<()> {
        if self.progress.is_cancelled() {
            return Err(Error::failed(
                ErrorCode::Cancelled,
                format!("the backup of {} was cancelled", self.node.plan.name),
            ));
        }
        Ok(())
    }

    fn entry(&self, item: CloneEntry) -> Result<SourceEntry> {
        let CloneEntry { from, path, metadata, size, is_scratch } = item;
        let mode = metadata.mode() & 0o7777;
        let mtime = modified(&metadata);
        if metadata.is_dir() {
            return Ok(SourceEntry { path, mode, mtime, kind: SourceEntryKind::Dir });
        }
        if !metadata.is_file() {
            return Err(Error::failed(
                ErrorCode::OddFile,
                format!("{} is neither a file nor a directory", from.display()),
            ));
        }
        // The list has the path that the file gets in a restore.
        let ticket = self.sums.register(restored(&path).unwrap_or(&path));
        let keeper = self.keeper.clone();
        let entry = path.clone();
        let open = move || -> io::Result<Box<dyn Read + Send>> {
            let file = files::open(&from)?;
            if is_scratch {
                files::remove_file(&from)?;
            }
            let file = match keeper {
                Some(keeper) => keeper.reflink(&entry, file, size),
                None => file,
            };
            Ok(Box::new(Crc32Reader::new(file, size, ticket)))
        };
        let kind = SourceEntryKind::File {
            size: Some(size),
            may_vanish: false,
            open: Box::new(open),
            reuse: BaseReuse::Nothing,
        };
        Ok(SourceEntry { path, mode, mtime, kind })
    }

    /// Returns the entries that follow the clone. In a group backup, it fixes the consistency point
    /// now, and adds the binary logs up to that point.
    fn conclude(&mut self) -> Result<Vec<CloneEntry>> {
        let mut items = vec![CloneEntry::of(self.node.paths.root.clone(), LATE.into())?];
        let (Some(gate), Some(first)) = (&self.gate, &self.log) else { return Ok(items) };
        gate.wait_until_open()?;
        let as_of = now();
        let node = &self.node;
        let session = &mut self.session;
        let point = async {
            Ok::<_, Error>((
                binary_log::since(session, first).await?,
                position(node, session).await?,
            ))
        };
        let (logs, stop) = self.handle.block_on(point)?;
        gate.report_point_fixed();
        self.facts.as_of = Some(as_of);
        self.facts.stopped_at = Some(now());
        self.facts.history = stop.history.clone();
        self.facts.stop = Some(stop);
        let place = Path::new(LATE).join(DIRECTORY);
        items.push(CloneEntry::of(self.node.paths.root.clone(), place.clone())?);
        for (name, size) in logs {
            let item = CloneEntry::of(self.node.paths.data.join(&name), place.join(&name))?;
            let size = size.unwrap_or(item.size);
            items.push(CloneEntry { size, ..item });
        }
        Ok(items)
    }

    fn checksum_list(&self) -> SourceEntry {
        let list = self.sums.list().into_bytes();
        let size = Some(list.len() as u64);
        let open = Box::new(move || Ok(Box::new(Cursor::new(list)) as Box<dyn Read + Send>));
        let kind =
            SourceEntryKind::File { size, may_vanish: false, open, reuse: BaseReuse::Nothing };
        SourceEntry { path: Path::new(LATE).join(LIST), mode: 0o600, mtime: now(), kind }
    }
}

fn modified(metadata: &Metadata) -> Time {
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
        let items = files_below(dir.path()).unwrap();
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
