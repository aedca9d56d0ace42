//! Restores and verifies reflink snapshots. Every restored file is checked against its hash,
//! whether it is cloned or copied.

use super::directory::{FILES, SnapshotDirectory, Tree};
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

/// So many shared files may wait for their check. Each is open meanwhile.
const OPEN_FILES: usize = 64;

/// Reads to the end, into `to`; size and hash.
pub fn drain(
    file: &mut dyn Read,
    mut to: impl FnMut(&[u8]) -> io::Result<()>,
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
        to(&block[..read])?;
        size += read as u64;
    }
}

/// A running read of a snapshot.
struct SnapshotRead {
    tree: Tree,
    progress: Progress,
    abandoned: Arc<AtomicBool>,
}

impl SnapshotRead {
    fn going_on(&self) -> Result<()> {
        match self.progress.is_cancelled() || self.abandoned.load(Ordering::Acquire) {
            true => Err(cancelled()),
            false => Ok(()),
        }
    }

    /// Reads `file`, which is the listed one or shares its blocks, and holds it against the list.
    fn hold(
        &self,
        listed: &ListedFile,
        mut file: &File,
        mut to: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<u64> {
        let path = &listed.entry.path;
        let mut failed = None;
        let over = || io::Error::other("cancelled");
        let read = drain(&mut file, |bytes| {
            self.going_on().map_err(|_| over())?;
            self.progress.add(bytes.len() as u64);
            to(bytes).inspect_err(|e| failed = Some(io::Error::new(e.kind(), e.to_string())))
        });
        self.going_on()?;
        if let Some(e) = failed {
            return Err(e.into());
        }
        let (size, sha256) = read.map_err(|e| self.tree.trouble("reading", path, e))?;
        match &listed.sha256 {
            Some(wanted) if *wanted == sha256 => Ok(size),
            _ => Err(self.tree.damaged(path, "its content has changed")),
        }
    }
}

pub fn get(
    snapshot_dir: &SnapshotDirectory,
    snapshot: &str,
    sink: &dyn SnapshotSink,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<()> {
    progress.start_phase("restoring");
    let whole = snapshot_dir.whole(snapshot)?;
    let reading = Arc::new(SnapshotRead {
        tree: Tree::open(snapshot_dir.snapshot(snapshot).join(FILES))?,
        progress: progress.clone(),
        abandoned,
    });
    let checker = reading.clone();
    let mut checks =
        Workers::new(processors(), OPEN_FILES, move |(listed, shared): &(ListedFile, File)| {
            checker.hold(listed, shared, |_| Ok(()))
        })?;
    for listed in whole.files.into_iter().filter(|f| sink.wants(&f.entry)) {
        reading.going_on()?;
        match &listed.entry.kind {
            SnapshotEntryKind::Dir => sink.create_dir(&listed.entry)?,
            SnapshotEntryKind::Symlink { target } => sink.create_symlink(&listed.entry, target)?,
            SnapshotEntryKind::File { .. } => {
                if let Some(shared) = give(&reading, &listed, sink)? {
                    checks.push((listed, shared))?;
                }
            }
        }
    }
    while checks.pop()?.is_some() {}
    Ok(())
}

/// Returns the sink's file if that shares the blocks. The caller checks that file, as it is the one
/// that will be used.
fn give(
    reading: &SnapshotRead,
    listed: &ListedFile,
    sink: &dyn SnapshotSink,
) -> Result<Option<File>> {
    let file = reading.tree.file(&listed.entry.path)?;
    let mut out = sink.create_file(&listed.entry)?;
    let mut shared = out.reflink_from(&file)?;
    match &mut shared {
        Some(shared) => shared.rewind()?,
        None => _ = reading.hold(listed, &file, |bytes| out.write(bytes))?,
    }
    out.finish()?;
    Ok(shared)
}

pub fn verify(
    snapshot_dir: &SnapshotDirectory,
    snapshot: &str,
    depth: ScrubDepth,
    progress: &Progress,
    abandoned: Arc<AtomicBool>,
) -> Result<u64> {
    progress.start_phase("verifying");
    let whole = snapshot_dir.whole(snapshot)?;
    let reading = SnapshotRead {
        tree: Tree::open(snapshot_dir.snapshot(snapshot).join(FILES))?,
        progress: progress.clone(),
        abandoned,
    };
    progress.set_total(whole.record.data_bytes);
    let mut read = 0;
    for listed in &whole.files {
        let SnapshotEntryKind::File { size } = listed.entry.kind else { continue };
        reading.going_on()?;
        let path = &listed.entry.path;
        if reading.tree.size(path)? != size {
            return Err(reading.tree.damaged(path, "its size has changed"));
        }
        if depth != ScrubDepth::Structure {
            read += reading.hold(listed, &reading.tree.file(path)?, |_| Ok(()))?;
        }
    }
    Ok(read)
}
