//! Writes a reflink snapshot: clones and hashes the files, writes and reads back data that cannot
//! be cloned, then seals and publishes it.

use super::{
    clones::{Clones, new_file},
    directory::{FILES, Seal, SnapshotDirectory, Staging, Tree, id_of, missing},
    get::drain,
};
use crate::{
    backends::local::{make_dir, trouble},
    record::{self, ListedFile, Record},
    source::{FileTicket, PathOrderCheck, Tally, UnopenedFile, admit_label},
};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        SnapshotEntry, SnapshotEntryKind, SnapshotLabel, SnapshotSource, SourceEntry,
        SourceEntryKind, StoredSnapshot, WAL_KIND,
    },
};
use mainstay_model::{Error, Result, Time, backup::Check, text::pluralize};
use rustix::fs::{Advice, fadvise};
use sha2::{Digest, Sha256};
use std::{
    io::Write,
    os::unix::fs::symlink,
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
};

pub fn put(
    snapshot_dir: &SnapshotDirectory,
    label: &SnapshotLabel,
    source: Box<dyn SnapshotSource>,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<StoredSnapshot> {
    admit_label(label)?;
    let id = id_of(label.backup.as_str());
    if let Some(stored) = already(snapshot_dir, &id)? {
        return Ok(stored);
    }
    let tally = Tally::new(progress, abandoned);
    let staging = snapshot_dir.stage(label.kind == WAL_KIND)?;
    let clones = Clones::new(&staging, &tally);
    let filled = SnapshotWriter::new(&staging, &tally, &clones).run(label, source, progress);
    let closed = clones.close();
    // What went wrong with keeping comes to light as a source that broke off; the tally knows
    // better.
    let filled = filled.map_err(|e| tally.verdict().err().unwrap_or(e))?;
    closed?;
    finish(snapshot_dir, staging, &id, filled, progress, &tally)
}

/// The same backup, published by an earlier call whose reply was lost.
fn already(snapshot_dir: &SnapshotDirectory, id: &str) -> Result<Option<StoredSnapshot>> {
    match snapshot_dir.whole(id) {
        Err(e) if missing(&e) => Ok(None),
        found => found.map(|whole| Some(stored(id, whole.record, whole.seal))),
    }
}

fn stored(id: &str, record: Record, seal: Seal) -> StoredSnapshot {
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

/// What was written, before it is verified.
struct WrittenSnapshot {
    record: Record,
    files: Vec<ListedFile>,
    /// Indexes in `files` of those that were written.
    written: Vec<usize>,
}

struct SnapshotWriter<'a> {
    staging: &'a Staging,
    tally: &'a Arc<Tally>,
    clones: &'a Arc<Clones>,
    order: PathOrderCheck,
    files: Vec<ListedFile>,
    written: Vec<usize>,
    /// Made at the end: nothing is written through them.
    links: Vec<(PathBuf, PathBuf)>,
}

impl<'a> SnapshotWriter<'a> {
    fn new(staging: &'a Staging, tally: &'a Arc<Tally>, clones: &'a Arc<Clones>) -> Self {
        SnapshotWriter {
            staging,
            tally,
            clones,
            order: PathOrderCheck::default(),
            files: vec![],
            written: vec![],
            links: vec![],
        }
    }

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
            self.order.admit(&entry)?;
            self.tally.verdict()?;
            self.entry(entry)?;
        }
        self.tally.verdict()?;
        let facts = source.finish()?;
        self.tally.verdict()?;
        for (path, target) in &self.links {
            let at = self.staging.files().join(path);
            symlink(target, &at).map_err(|e| trouble("linking", &at, e))?;
        }
        let data_bytes = self.tally.bytes();
        let files = self.tally.files();
        let record = Record {
            version: 1,
            label: label.clone(),
            facts,
            data_bytes,
            files,
            checks: self.tally.checks(),
        };
        Ok(WrittenSnapshot { record, files: self.files, written: self.written })
    }

    fn entry(&mut self, entry: SourceEntry) -> Result<()> {
        let SourceEntry { path, mode, mtime, kind } = entry;
        let (kind, sha256) = match kind {
            SourceEntryKind::Dir => {
                make_dir(&self.staging.files().join(&path))?;
                (SnapshotEntryKind::Dir, None)
            }
            SourceEntryKind::Symlink { target } => {
                self.tally.count_link();
                self.links.push((path.clone(), target.clone()));
                (SnapshotEntryKind::Symlink { target }, None)
            }
            SourceEntryKind::File { may_vanish, open, .. } => {
                let pending = UnopenedFile {
                    path: path.clone(),
                    may_vanish,
                    open,
                    kept: 0,
                    ticket: FileTicket::new(self.tally),
                };
                let Some((size, sha256)) = self.file(pending)? else { return Ok(()) };
                (SnapshotEntryKind::File { size }, Some(sha256))
            }
        };
        self.files.push(ListedFile {
            entry: SnapshotEntry { path, mode: mode & 0o7777, mtime, kind },
            sha256,
        });
        Ok(())
    }

    /// What was kept is read from where it lies; anything else is written.
    fn file(&mut self, pending: UnopenedFile) -> Result<Option<(u64, String)>> {
        let path = pending.path.clone();
        let echo = |e: std::io::Error| self.tally.verdict().err().unwrap_or_else(|| e.into());
        let Some(mut reader) = pending.open().map_err(echo)? else { return Ok(None) };
        if self.clones.take(&path) {
            return drain(&mut reader, |_| Ok(())).map(Some).map_err(echo);
        }
        let at = self.staging.files().join(&path);
        let mut out =
            new_file(&self.staging.files(), &path).map_err(|e| trouble("writing", &at, e))?;
        let mut failed = None;
        let read = drain(&mut reader, |bytes| {
            let refused = |e: &std::io::Error| {
                failed = Some(trouble("writing", &at, std::io::Error::from(e.kind())))
            };
            out.write_all(bytes).inspect_err(refused)
        });
        if let Some(e) = failed {
            self.tally.fail(e.clone());
            return Err(e);
        }
        self.written.push(self.files.len());
        read.map(Some).map_err(echo)
    }
}

fn finish(
    snapshot_dir: &SnapshotDirectory,
    staging: Staging,
    id: &str,
    filled: WrittenSnapshot,
    progress: &Progress,
    tally: &Tally,
) -> Result<StoredSnapshot> {
    progress.start_phase("verifying");
    staging.sync()?;
    let (check, bytes) = read_back(&staging, &filled, progress, tally)?;
    let record = filled.record.to_json()?;
    let list = record::to_lines(&filled.files)?;
    let mut checks = filled.record.checks.clone();
    checks.push(check);
    let seal = Seal {
        version: 1,
        record_sha256: hex::encode(Sha256::digest(&record)),
        list_sha256: hex::encode(Sha256::digest(&list)),
        added_bytes: bytes + (record.len() + list.len()) as u64,
        verified_at: Time::from(jiff::Timestamp::now()),
        checks,
    };
    staging.seal(&record, &list, &seal)?;
    tally.verdict()?;
    match snapshot_dir.publish(staging, id)? {
        true => Ok(stored(id, filled.record, seal)),
        false => already(snapshot_dir, id)?
            .ok_or_else(|| Error::internal("no name is free for the snapshot")),
    }
}

/// Sizes of all, content of what was written; what was kept was read from where it lies.
fn read_back(
    staging: &Staging,
    filled: &WrittenSnapshot,
    progress: &Progress,
    tally: &Tally,
) -> Result<(Check, u64)> {
    let tree = Tree::open(staging.path.join(FILES))?;
    let mut kept = 0;
    for listed in &filled.files {
        let SnapshotEntryKind::File { size } = listed.entry.kind else { continue };
        kept += 1;
        if tree.size(&listed.entry.path)? != size {
            return Err(tree.damaged(&listed.entry.path, "its length differs from the source"));
        }
    }
    let mut bytes = 0;
    for listed in filled.written.iter().map(|n| &filled.files[*n]) {
        tally.verdict()?;
        let path = &listed.entry.path;
        let mut file = tree.file(path)?;
        // From the disk, not from what is still in memory.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        let (size, sha256) =
            drain(&mut file, |_| Ok(())).map_err(|e| tree.trouble("reading", path, e))?;
        if listed.sha256.as_deref() != Some(sha256.as_str()) {
            return Err(tree.damaged(path, "it returned different data than was written"));
        }
        bytes += size;
        progress.add(size);
    }
    let wrote = filled.written.len();
    let shared = kept - filled.written.len();
    let detail = format!(
        "{} stored as shared disk blocks; {}, {bytes} bytes, written, read back and identical",
        pluralize(shared, "file"),
        pluralize(wrote, "file")
    );
    Ok((Check::new("read_back", true, detail), bytes))
}
