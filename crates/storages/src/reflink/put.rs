//! Writes a reflink snapshot: clones and hashes the files, writes and reads back data that cannot
//! be cloned, then seals and publishes it.
//!
//! A snapshot's record (`mainstay.json`) describes the backup. Its seal (`mainstay.published`)
//! holds the hashes of the record and of the list of files, and is written last.

use super::{
    clones::{Clones, create_file},
    directory::{FILES_DIR, FileTree, Seal, SnapshotDirectory, Staging, is_not_found, snapshot_id},
    get::read_and_hash,
};
use crate::{
    backends::local::{io_error, make_dir},
    record::{self, ListedFile, Record},
    source::{FileTicket, JobTracker, PathOrderCheck, UnopenedFile, validate_label},
};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        SnapshotEntry, SnapshotEntryKind, SnapshotLabel, SnapshotSource, SourceEntry,
        SourceEntryKind, StoredSnapshot, WAL_KIND,
    },
};
use mainstay_model::{
    Error, Result, Time, amount::approximate_size, backup::Check, text::pluralize,
};
use rustix::fs::{Advice, fadvise};
use sha2::{Digest, Sha256};
use std::{
    io::Write,
    os::unix::fs::symlink,
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
};

/// Stores a backup as a snapshot, unless an earlier call has published it.
pub fn put(
    snapshot_dir: &SnapshotDirectory,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<StoredSnapshot> {
    validate_label(label)?;
    let id = snapshot_id(label.backup.as_str());
    if let Some(stored) = find_published(snapshot_dir, &id)? {
        return Ok(stored);
    }
    let tracker = JobTracker::new(progress, abandoned);
    let has_few_files = label.kind == WAL_KIND;
    let staging = snapshot_dir.stage(has_few_files)?;
    let clones = Clones::new(&staging, &tracker);
    let snapshot = SnapshotWriter::new(&staging, &tracker, &clones).run(label, source, progress);
    let closed = clones.close();
    // A failed clone shows up as an error of the source. The tracker has the real cause.
    let snapshot = snapshot.map_err(|e| tracker.require_running().err().unwrap_or(e))?;
    closed?;
    verify_and_publish(snapshot_dir, staging, &id, snapshot, progress, &tracker)
}

/// Returns the snapshot if an earlier call has published it and its reply was lost.
fn find_published(snapshot_dir: &SnapshotDirectory, id: &str) -> Result<Option<StoredSnapshot>> {
    match snapshot_dir.load(id) {
        Err(e) if is_not_found(&e) => Ok(None),
        found => found.map(|loaded| Some(stored_snapshot(id, loaded.record, loaded.seal))),
    }
}

fn stored_snapshot(id: &str, record: Record, seal: Seal) -> StoredSnapshot {
    StoredSnapshot {
        snapshot: id.to_owned(),
        facts: record.facts,
        data_bytes: record.data_bytes,
        added_bytes: seal.added_bytes,
        files: record.files,
        checks: seal.checks,
        verified_at: seal.verified_at,
    }
}

/// A snapshot that was written but not yet verified.
struct WrittenSnapshot {
    record: Record,
    files: Vec<ListedFile>,
    /// The indexes in `files` of the files that were copied instead of cloned.
    written: Vec<usize>,
}

struct SnapshotWriter<'a> {
    staging: &'a Staging,
    tracker: &'a Arc<JobTracker>,
    clones: &'a Arc<Clones>,
    order: PathOrderCheck,
    files: Vec<ListedFile>,
    written: Vec<usize>,
    /// The symlinks, which are created last so that no write follows one.
    links: Vec<(PathBuf, PathBuf)>,
}

impl<'a> SnapshotWriter<'a> {
    fn new(staging: &'a Staging, tracker: &'a Arc<JobTracker>, clones: &'a Arc<Clones>) -> Self {
        SnapshotWriter {
            staging,
            tracker,
            clones,
            order: PathOrderCheck::default(),
            files: vec![],
            written: vec![],
            links: vec![],
        }
    }

    /// Stores all entries of the source in the staging directory. The source clones its files
    /// through `clones` as it opens them.
    fn run(
        mut self,
        label: &SnapshotLabel,
        mut source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<WrittenSnapshot> {
        progress.start_phase("reading");
        progress.set_total(source.expected_bytes().unwrap_or(0));
        source.offer_reflinker(self.clones.clone());
        while let Some(entry) = source.next() {
            let entry = entry?;
            self.order.validate_entry(&entry)?;
            self.tracker.require_running()?;
            self.add_entry(entry)?;
        }
        self.tracker.require_running()?;
        let metadata = source.finish()?;
        self.tracker.require_running()?;
        for (path, target) in &self.links {
            let full_path = self.staging.files_dir().join(path);
            symlink(target, &full_path).map_err(|e| io_error("linking", &full_path, e))?;
        }
        let data_bytes = self.tracker.bytes();
        let files = self.tracker.files();
        let record = Record {
            version: 1,
            label: label.clone(),
            facts: metadata,
            data_bytes,
            files,
            checks: self.tracker.checks(),
        };
        Ok(WrittenSnapshot { record, files: self.files, written: self.written })
    }

    fn add_entry(&mut self, entry: SourceEntry) -> Result<()> {
        let SourceEntry { path, mode, mtime, kind } = entry;
        let (kind, sha256) = match kind {
            SourceEntryKind::Dir => {
                make_dir(&self.staging.files_dir().join(&path))?;
                (SnapshotEntryKind::Dir, None)
            }
            SourceEntryKind::Symlink { target } => {
                self.tracker.count_link();
                self.links.push((path.clone(), target.clone()));
                (SnapshotEntryKind::Symlink { target }, None)
            }
            SourceEntryKind::File { may_vanish, open, .. } => {
                let file = UnopenedFile {
                    path: path.clone(),
                    may_vanish,
                    open,
                    reused_bytes: 0,
                    ticket: FileTicket::new(self.tracker),
                };
                let Some((size, sha256)) = self.store_file(file)? else { return Ok(()) };
                (SnapshotEntryKind::File { size }, Some(sha256))
            }
        };
        self.files.push(ListedFile {
            entry: SnapshotEntry { path, mode: mode & 0o7777, mtime, kind },
            sha256,
        });
        Ok(())
    }

    /// Hashes a file, and copies it unless it was cloned. Returns its size and SHA-256, or `None`
    /// if it has vanished.
    fn store_file(&mut self, file: UnopenedFile) -> Result<Option<(u64, String)>> {
        let path = file.path.clone();
        let first_error =
            |e: std::io::Error| self.tracker.require_running().err().unwrap_or_else(|| e.into());
        let Some(mut reader) = file.open().map_err(first_error)? else { return Ok(None) };
        if self.clones.take_cloned(&path) {
            return read_and_hash(&mut reader, |_| Ok(())).map(Some).map_err(first_error);
        }
        let full_path = self.staging.files_dir().join(&path);
        let mut target = create_file(&self.staging.files_dir(), &path)
            .map_err(|e| io_error("writing", &full_path, e))?;
        let mut write_error = None;
        let read = read_and_hash(&mut reader, |bytes| {
            let record_error = |e: &std::io::Error| {
                write_error = Some(io_error("writing", &full_path, std::io::Error::from(e.kind())))
            };
            target.write_all(bytes).inspect_err(record_error)
        });
        if let Some(e) = write_error {
            self.tracker.fail(e.clone());
            return Err(e);
        }
        // The caller adds this file to `files` next, at this index.
        self.written.push(self.files.len());
        read.map(Some).map_err(first_error)
    }
}

/// Reads the staged snapshot back, writes its metadata, and publishes it. If another call was
/// faster, that call's snapshot is returned.
fn verify_and_publish(
    snapshot_dir: &SnapshotDirectory,
    staging: Staging,
    id: &str,
    snapshot: WrittenSnapshot,
    progress: &Progress,
    tracker: &JobTracker,
) -> Result<StoredSnapshot> {
    progress.start_phase("verifying");
    staging.sync()?;
    let (check, bytes) = read_back(&staging, &snapshot, progress, tracker)?;
    let record = snapshot.record.to_json()?;
    let list = record::to_lines(&snapshot.files)?;
    let mut checks = snapshot.record.checks.clone();
    checks.push(check);
    let seal = Seal {
        version: 1,
        record_sha256: hex::encode(Sha256::digest(&record)),
        list_sha256: hex::encode(Sha256::digest(&list)),
        added_bytes: bytes + (record.len() + list.len()) as u64,
        verified_at: Time::from(jiff::Timestamp::now()),
        checks,
    };
    staging.write_metadata(&record, &list, &seal)?;
    tracker.require_running()?;
    match snapshot_dir.publish(staging, id)? {
        true => Ok(stored_snapshot(id, snapshot.record, seal)),
        false => find_published(snapshot_dir, id)?
            .ok_or_else(|| Error::internal("no name is free for the snapshot")),
    }
}

/// Checks the size of every file, and the content of the copied files. Clones were already hashed
/// from their stored blocks. Also returns the number of bytes read.
fn read_back(
    staging: &Staging,
    snapshot: &WrittenSnapshot,
    progress: &Progress,
    tracker: &JobTracker,
) -> Result<(Check, u64)> {
    let tree = FileTree::open(staging.path.join(FILES_DIR))?;
    let mut file_count = 0;
    for listed in &snapshot.files {
        let SnapshotEntryKind::File { size } = listed.entry.kind else { continue };
        file_count += 1;
        if tree.size(&listed.entry.path)? != size {
            return Err(
                tree.damaged_error(&listed.entry.path, "its length differs from the source")
            );
        }
    }
    let mut bytes = 0;
    for listed in snapshot.written.iter().map(|n| &snapshot.files[*n]) {
        tracker.require_running()?;
        let path = &listed.entry.path;
        let mut file = tree.open_file(path)?;
        // Read from the disk, not from the page cache.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        let (size, sha256) =
            read_and_hash(&mut file, |_| Ok(())).map_err(|e| tree.io_error("reading", path, e))?;
        if listed.sha256.as_deref() != Some(sha256.as_str()) {
            return Err(tree.damaged_error(path, "it returned different data than was written"));
        }
        bytes += size;
        progress.add(size);
    }
    let written_count = snapshot.written.len();
    let cloned_count = file_count - snapshot.written.len();
    let detail = format!(
        "{} stored as shared disk blocks; {}, {}, written, read back and identical",
        pluralize(cloned_count, "file"),
        pluralize(written_count, "file"),
        approximate_size(bytes)
    );
    Ok((Check::new("read_back", true, detail), bytes))
}
