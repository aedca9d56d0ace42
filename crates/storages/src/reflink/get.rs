//! Restores and verifies reflink snapshots. Every restored file is checked against its hash,
//! whether it is cloned or copied.

use super::directory::{FILES_DIR, FileTree, SnapshotDirectory};
use crate::{
    record::ListedFile,
    source::cancelled,
    workers::{Workers, processors},
};
use aws_lc_rs::digest::{Context, SHA256};
use mainstay_drivers::{
    progress::Progress,
    storage::{ScrubDepth, SnapshotEntryKind, SnapshotSink},
};
use mainstay_model::Result;
use std::{
    fs::File,
    io::{self, Read, Seek},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The most cloned files that may wait for their verification. Each stays open meanwhile.
const MAX_OPEN_FILES: usize = 64;

/// Reads `file` to its end, and passes each block to `consume`. Returns the size and the SHA-256.
pub fn read_and_hash(
    file: &mut dyn Read,
    mut consume: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<(u64, String)> {
    let mut size = 0;
    let mut hash = Context::new(&SHA256);
    let mut block = vec![0; 256 << 10];
    loop {
        let read = match file.read(&mut block) {
            Ok(0) => return Ok((size, hex::encode(hash.finish()))),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            other => other?,
        };
        hash.update(&block[..read]);
        consume(&block[..read])?;
        size += read as u64;
    }
}

/// A running read of a snapshot.
struct SnapshotRead {
    tree: FileTree,
    progress: Progress,
    /// Set by the thread pool when the caller has stopped waiting for the read.
    abandoned: Arc<AtomicBool>,
}

impl SnapshotRead {
    fn require_running(&self) -> Result<()> {
        match self.progress.is_cancelled() || self.abandoned.load(Ordering::Acquire) {
            true => Err(cancelled()),
            false => Ok(()),
        }
    }

    /// Reads `file`, which is the listed file or a clone of it, and compares its hash with the
    /// list. Returns its size.
    fn verify_file(
        &self,
        listed: &ListedFile,
        mut file: &File,
        mut consume: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<u64> {
        let path = &listed.entry.path;
        // `read_and_hash` has one error for all causes. A cancellation and a failed write are told
        // apart here, so that they are not reported as a failure to read the snapshot.
        let mut write_error = None;
        let stopped = || io::Error::other("cancelled");
        let read = read_and_hash(&mut file, |bytes| {
            self.require_running().map_err(|_| stopped())?;
            self.progress.add(bytes.len() as u64);
            consume(bytes)
                .inspect_err(|e| write_error = Some(io::Error::new(e.kind(), e.to_string())))
        });
        self.require_running()?;
        if let Some(e) = write_error {
            return Err(e.into());
        }
        let (size, sha256) = read.map_err(|e| self.tree.io_error("reading", path, e))?;
        match &listed.sha256 {
            Some(expected) if *expected == sha256 => Ok(size),
            _ => Err(self.tree.damaged_error(path, "its content has changed")),
        }
    }
}

/// Restores the entries that `sink` wants.
pub fn get(
    snapshot_dir: &SnapshotDirectory,
    snapshot: &str,
    sink: &dyn SnapshotSink,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<()> {
    progress.start_phase("restoring");
    let loaded = snapshot_dir.load(snapshot)?;
    let reader = Arc::new(SnapshotRead {
        tree: FileTree::open(snapshot_dir.snapshot_path(snapshot).join(FILES_DIR))?,
        progress: progress.clone(),
        abandoned,
    });
    let checker = reader.clone();
    let mut checks =
        Workers::new(processors(), MAX_OPEN_FILES, move |(listed, clone): &(ListedFile, File)| {
            checker.verify_file(listed, clone, |_| Ok(()))
        })?;
    for listed in loaded.files.into_iter().filter(|f| sink.wants(&f.entry)) {
        reader.require_running()?;
        match &listed.entry.kind {
            SnapshotEntryKind::Dir => sink.create_dir(&listed.entry)?,
            SnapshotEntryKind::Symlink { target } => sink.create_symlink(&listed.entry, target)?,
            SnapshotEntryKind::File { .. } => {
                if let Some(clone) = restore_file(&reader, &listed, sink)? {
                    checks.push((listed, clone))?;
                }
            }
        }
    }
    // Wait for the verification of the remaining clones.
    while checks.pop()?.is_some() {}
    Ok(())
}

/// Clones or copies a file into the sink. A copy is verified here. A clone is returned for the
/// caller to verify, as it is the file that will be used.
fn restore_file(
    reader: &SnapshotRead,
    listed: &ListedFile,
    sink: &dyn SnapshotSink,
) -> Result<Option<File>> {
    let file = reader.tree.open_file(&listed.entry.path)?;
    let mut target = sink.create_file(&listed.entry)?;
    let mut clone = target.reflink_from(&file)?;
    match &mut clone {
        Some(clone) => clone.rewind()?,
        None => _ = reader.verify_file(listed, &file, |bytes| target.write(bytes))?,
    }
    target.finish()?;
    Ok(clone)
}

/// Checks the size of every file and, beyond `ScrubDepth::Structure`, its hash. Returns the number
/// of bytes read.
pub fn verify(
    snapshot_dir: &SnapshotDirectory,
    snapshot: &str,
    depth: ScrubDepth,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<u64> {
    progress.start_phase("verifying");
    let loaded = snapshot_dir.load(snapshot)?;
    let reader = SnapshotRead {
        tree: FileTree::open(snapshot_dir.snapshot_path(snapshot).join(FILES_DIR))?,
        progress: progress.clone(),
        abandoned,
    };
    progress.set_total(loaded.record.data_bytes);
    let mut read_bytes = 0;
    for listed in &loaded.files {
        let SnapshotEntryKind::File { size } = listed.entry.kind else { continue };
        reader.require_running()?;
        let path = &listed.entry.path;
        if reader.tree.size(path)? != size {
            return Err(reader.tree.damaged_error(path, "its size has changed"));
        }
        if depth != ScrubDepth::Structure {
            read_bytes += reader.verify_file(listed, &reader.tree.open_file(path)?, |_| Ok(()))?;
        }
    }
    Ok(read_bytes)
}
