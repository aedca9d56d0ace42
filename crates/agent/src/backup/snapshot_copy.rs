//! Copies a snapshot from one storage to another, which may have another format.
//!
//! The source storage writes to a [`SnapshotSink`], the target storage reads from a
//! [`SnapshotSource`], and a [`Relay`] connects them with a pipe for each file. All data is
//! verified when it is read and again after it was written. The copy is published only after both
//! sides have succeeded.

use crate::backup::pipe::{Backlog, Budget, CANCEL_POLL_INTERVAL, Pipe};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        FileSink, SnapshotEntry, SnapshotEntryKind, SnapshotLabel, SnapshotSink, SnapshotSource,
        SourceEntry, SourceEntryKind, Storage, StoredSnapshot,
    },
};
use mainstay_model::{BackupId, Error, ErrorCode, Result, backup::BackupMetadata};
use parking_lot::{Condvar, Mutex};
use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// The size of one file's buffer. Each file has its own, so that two files cannot block each other.
const FILE_BUFFER_BYTES: usize = 2 << 20;
/// How many files may be delivered before they are needed.
const MAX_FILES_AHEAD: usize = 64;

/// Stores `snapshot` of `from` in `to`, with the same label and the same files. Returns the
/// existing copy if there is one. A copy of another point in time with the same backup ID is
/// replaced: it was never recorded, as the reply was lost and the backup was made again.
pub(crate) async fn copy(
    from: &Arc<dyn Storage>,
    snapshot: &str,
    to: &Arc<dyn Storage>,
    backup: &BackupId,
    progress: &Progress,
) -> Result<StoredSnapshot> {
    let (label, metadata) = from.metadata(snapshot).await?;
    if &label.backup != backup {
        return Err(Error::integrity(format!(
            "snapshot {snapshot} belongs to backup {}, not to {backup}",
            label.backup
        )));
    }
    if let Some(old) = to.list().await?.into_iter().find(|s| &s.label.backup == backup) {
        let (_, old_metadata) = to.metadata(&old.id).await?;
        if old_metadata == metadata {
            return to.put(&label, Box::new(UnreadSource), progress).await;
        }
        to.delete(&[old.id]).await?;
    }
    copy_as(from, snapshot, to, &label, metadata, progress).await
}

/// Stores the files of `snapshot` with this label and this metadata.
pub(crate) async fn copy_as(
    from: &Arc<dyn Storage>,
    snapshot: &str,
    to: &Arc<dyn Storage>,
    label: &SnapshotLabel,
    metadata: BackupMetadata,
    progress: &Progress,
) -> Result<StoredSnapshot> {
    let relay = Arc::new(Relay::new(progress));
    let entries = from.entries(snapshot).await?;
    let bytes = entries
        .iter()
        .map(|e| if let SnapshotEntryKind::File { size } = e.kind { size } else { 0 })
        .sum();
    let source =
        CopiedSnapshot { entries: entries.into_iter(), bytes, metadata, relay: relay.clone() };
    transfer(from, snapshot, to, label, relay, source, progress).await
}

/// Reads from `from` and writes to `to` at the same time. If both fail, the error of the side that
/// failed first is returned.
async fn transfer(
    from: &Arc<dyn Storage>,
    snapshot: &str,
    to: &Arc<dyn Storage>,
    label: &SnapshotLabel,
    relay: Arc<Relay>,
    source: CopiedSnapshot,
    progress: &Progress,
) -> Result<StoredSnapshot> {
    let sink = relay.clone();
    let read_progress = Progress::default().into_background();
    let read = async {
        let read_result = from.get(snapshot, sink, &read_progress).await;
        relay.end_source(read_result.clone());
        read_result
    };
    let write = async {
        let write_result = to.put(label, Box::new(source), progress).await;
        // The source storage stops at its next write.
        read_progress.cancel();
        relay.end_target();
        write_result
    };
    let (read_result, write_result) = tokio::join!(read, write);
    match (write_result, read_result) {
        (Ok(stored), _) => Ok(stored),
        // The source storage's error is the cause; the target storage only missed its data.
        (Err(_), Err(e)) if relay.has_source_failed_first() => Err(e),
        (Err(e), _) => Err(e),
    }
}

/// The files that only one of the two storages has reached.
#[derive(Default)]
struct PendingFiles {
    /// The files that the target storage waits for.
    requested: HashMap<PathBuf, Arc<Pipe>>,
    /// The files that the source storage has begun to send before they were needed.
    delivered: HashMap<PathBuf, Arc<Pipe>>,
}

/// Connects the source storage to the target storage.
struct Relay {
    backlog: Arc<Backlog>,
    progress: Progress,
    files: Mutex<PendingFiles>,
    source_result: Mutex<Option<Result<()>>>,
    file_requested: Condvar,
    source_ended: Condvar,
    has_target_ended: AtomicBool,
    has_source_failed_first: AtomicBool,
}

impl Relay {
    fn new(progress: &Progress) -> Relay {
        Relay {
            backlog: Arc::default(),
            progress: progress.clone(),
            files: Mutex::default(),
            source_result: Mutex::default(),
            file_requested: Condvar::new(),
            source_ended: Condvar::new(),
            has_target_ended: AtomicBool::new(false),
            has_source_failed_first: AtomicBool::new(false),
        }
    }

    /// Returns the pipe from which the target storage reads a file.
    fn request_file(&self, path: &Path) -> Arc<Pipe> {
        let mut files = self.files.lock();
        let pipe = files.delivered.remove(path).unwrap_or_else(|| {
            let pipe = Pipe::new(&self.backlog, &self.progress);
            files.requested.insert(path.to_owned(), pipe.clone());
            pipe
        });
        drop(files);
        self.file_requested.notify_all();
        if self.has_ended() {
            self.fail_requested_files();
        }
        pipe
    }

    /// Returns the pipe to which the source storage writes a file. It waits while too many files
    /// are ahead, unless the target storage already needs this one.
    fn deliver_file(&self, path: &Path) -> io::Result<Arc<Pipe>> {
        let mut files = self.files.lock();
        loop {
            if let Some(pipe) = files.requested.remove(path) {
                return Ok(pipe);
            }
            if self.has_target_ended.load(Ordering::Acquire) || self.progress.is_cancelled() {
                return Err(abandoned_error());
            }
            if files.delivered.len() < MAX_FILES_AHEAD {
                let pipe = Pipe::new(&self.backlog, &self.progress);
                files.delivered.insert(path.to_owned(), pipe.clone());
                return Ok(pipe);
            }
            self.file_requested.wait_for(&mut files, CANCEL_POLL_INTERVAL);
        }
    }

    /// Records that the source storage has ended. Files that are still requested will not arrive.
    fn end_source(&self, result: Result<()>) {
        if result.is_err() && !self.has_target_ended.load(Ordering::Acquire) {
            self.has_source_failed_first.store(true, Ordering::Release);
        }
        self.source_result.lock().get_or_insert(result);
        self.source_ended.notify_all();
        self.fail_requested_files();
    }

    /// Records that the target storage has ended.
    fn end_target(&self) {
        self.has_target_ended.store(true, Ordering::Release);
        self.fail_requested_files();
    }

    fn has_ended(&self) -> bool {
        self.has_target_ended.load(Ordering::Acquire) || self.source_result.lock().is_some()
    }

    fn has_source_failed_first(&self) -> bool {
        self.has_source_failed_first.load(Ordering::Acquire)
    }

    /// Ends the pipes of the files that will never be delivered, so that their readers get an
    /// error.
    fn fail_requested_files(&self) {
        let error = io::Error::other("the source storage did not send it");
        self.files.lock().requested.values().for_each(|pipe| pipe.end(Err(&error)));
    }
}

fn abandoned_error() -> io::Error {
    io::Error::other("the copy is no longer wanted")
}

impl SnapshotSink for Relay {
    /// Directories and links need no work, as [`CopiedSnapshot`] has them in its list of entries.
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let pipe = self.deliver_file(&entry.path)?;
        pipe.open();
        Ok(Box::new(PipeSink {
            pipe,
            budget: Budget::new(FILE_BUFFER_BYTES),
            progress: self.progress.clone(),
            is_complete: false,
        }))
    }
}

/// The writing end of one file.
struct PipeSink {
    pipe: Arc<Pipe>,
    budget: Arc<Budget>,
    progress: Progress,
    is_complete: bool,
}

impl FileSink for PipeSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        for part in bytes.chunks(FILE_BUFFER_BYTES / 2) {
            let should_stop = || self.pipe.is_closed() || self.progress.is_cancelled();
            let chunk = self.budget.chunk(part, should_stop).ok_or_else(abandoned_error)?;
            self.pipe.push(chunk);
        }
        Ok(())
    }
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.is_complete = true;
        self.pipe.end(Ok(()));
        Ok(())
    }
}

impl Drop for PipeSink {
    fn drop(&mut self) {
        if !self.is_complete {
            self.pipe.end(Err(&io::Error::other("the source storage stopped sending")));
        }
    }
}

/// The snapshot as a source for the target storage.
struct CopiedSnapshot {
    entries: std::vec::IntoIter<SnapshotEntry>,
    bytes: u64,
    metadata: BackupMetadata,
    relay: Arc<Relay>,
}

impl SnapshotSource for CopiedSnapshot {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let SnapshotEntry { path, mode, mtime, kind } = self.entries.next()?;
        let kind = match kind {
            SnapshotEntryKind::Dir => SourceEntryKind::Dir,
            SnapshotEntryKind::Symlink { target } => SourceEntryKind::Symlink { target },
            SnapshotEntryKind::File { size } => {
                SourceEntryKind::whole_file(Some(size), self.relay.request_file(&path).opener())
            }
        };
        Some(Ok(SourceEntry { path, mode, mtime, kind }))
    }

    /// Waits for the result of the source storage.
    fn finish(&mut self) -> Result<BackupMetadata> {
        let mut result = self.relay.source_result.lock();
        loop {
            match &*result {
                Some(read_result) => return read_result.clone().map(|()| self.metadata.clone()),
                None if self.relay.progress.is_cancelled() => {
                    return Err(Error::conflict(ErrorCode::Cancelled, "the copy was cancelled"));
                }
                None => _ = self.relay.source_ended.wait_for(&mut result, CANCEL_POLL_INTERVAL),
            }
        }
    }

    fn expected_bytes(&self) -> Option<u64> {
        Some(self.bytes)
    }
}

/// The source for a backup that the storage already has. `put` then returns the existing snapshot
/// without reading, so a read means that the snapshot was deleted in between.
pub(crate) struct UnreadSource;

impl SnapshotSource for UnreadSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        Some(Err(Error::conflict(
            ErrorCode::SnapshotGone,
            "the snapshot was deleted while it was read",
        )))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Err(Error::conflict(ErrorCode::SnapshotGone, "the snapshot was deleted while it was read"))
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}
