//! Copies a snapshot from one storage to another, which may have another format.
//!
//! The first storage writes to a [`SnapshotSink`], the second one reads from a [`SnapshotSource`],
//! and a pipe connects them for each file ([`Relay`]). All data is verified when it is read and
//! again after it was written. The copy is published only after both sides have succeeded.

use crate::backup::pipe::{Budget, Meter, Pipe, TICK};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        BaseReuse, FileSink, SnapshotEntry, SnapshotEntryKind, SnapshotLabel, SnapshotSink,
        SnapshotSource, SourceEntry, SourceEntryKind, Storage, StoredSnapshot,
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

/// The buffer for one file. Each file has its own, so that two files cannot block each other.
const BETWEEN: usize = 2 << 20;
/// How many files may be delivered before they are needed.
const AHEAD: usize = 64;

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
    let (label, facts) = from.metadata(snapshot).await?;
    if &label.backup != backup {
        return Err(Error::integrity(format!(
            "snapshot {snapshot} belongs to backup {}, not to {backup}",
            label.backup
        )));
    }
    if let Some(old) = to.list().await?.into_iter().find(|s| &s.label.backup == backup) {
        if to.metadata(&old.id).await?.1 == facts {
            return to.put(&label, Box::new(UnreadSource), progress).await;
        }
        to.delete(&[old.id]).await?;
    }
    copy_as(from, snapshot, to, &label, facts, progress).await
}

/// Stores the files of `snapshot` with this label and these facts.
pub(crate) async fn copy_as(
    from: &Arc<dyn Storage>,
    snapshot: &str,
    to: &Arc<dyn Storage>,
    label: &SnapshotLabel,
    facts: BackupMetadata,
    progress: &Progress,
) -> Result<StoredSnapshot> {
    let relay = Arc::new(Relay::new(progress));
    let entries = from.entries(snapshot).await?;
    let bytes = entries
        .iter()
        .map(|e| if let SnapshotEntryKind::File { size } = e.kind { size } else { 0 })
        .sum();
    let source =
        CopiedSnapshot { entries: entries.into_iter(), bytes, facts, relay: relay.clone() };
    stream(from, snapshot, to, label, relay, source, progress).await
}

async fn stream(
    from: &Arc<dyn Storage>,
    snapshot: &str,
    to: &Arc<dyn Storage>,
    label: &SnapshotLabel,
    relay: Arc<Relay>,
    source: CopiedSnapshot,
    progress: &Progress,
) -> Result<StoredSnapshot> {
    let sink = relay.clone();
    let reading = Progress::default().into_background();
    let give = async {
        let given = from.get(snapshot, sink, &reading).await;
        relay.given(given.clone());
        given
    };
    let take = async {
        let taken = to.put(label, Box::new(source), progress).await;
        // Makes the first storage stop at its next write.
        reading.cancel();
        relay.stop();
        taken
    };
    let (given, taken) = tokio::join!(give, take);
    match (taken, given) {
        (Ok(stored), _) => Ok(stored),
        // The error of the first storage is the reason; the second one only missed its data.
        (Err(_), Err(e)) if relay.broke_first() => Err(e),
        (Err(e), _) => Err(e),
    }
}

/// Files that only one side has reached.
#[derive(Default)]
struct Files {
    asked: HashMap<PathBuf, Arc<Pipe>>,
    given: HashMap<PathBuf, Arc<Pipe>>,
}

/// Connects the two sides.
struct Relay {
    meter: Arc<Meter>,
    progress: Progress,
    files: Mutex<Files>,
    outcome: Mutex<Option<Result<()>>>,
    came: Condvar,
    ended: Condvar,
    stopped: AtomicBool,
    broke_first: AtomicBool,
}

impl Relay {
    fn new(progress: &Progress) -> Relay {
        Relay {
            meter: Arc::default(),
            progress: progress.clone(),
            files: Mutex::default(),
            outcome: Mutex::default(),
            came: Condvar::new(),
            ended: Condvar::new(),
            stopped: AtomicBool::new(false),
            broke_first: AtomicBool::new(false),
        }
    }

    /// The receiving side needs a file.
    fn ask(&self, path: &Path) -> Arc<Pipe> {
        let mut files = self.files.lock();
        let pipe = files.given.remove(path).unwrap_or_else(|| {
            let pipe = Pipe::new(&self.meter, &self.progress);
            files.asked.insert(path.to_owned(), pipe.clone());
            pipe
        });
        drop(files);
        self.came.notify_all();
        if self.is_over() {
            self.break_off();
        }
        pipe
    }

    /// The sending side has a file. Does not wait if the file is already needed.
    fn give(&self, path: &Path) -> io::Result<Arc<Pipe>> {
        let mut files = self.files.lock();
        loop {
            if let Some(pipe) = files.asked.remove(path) {
                return Ok(pipe);
            }
            if self.stopped.load(Ordering::Acquire) || self.progress.is_cancelled() {
                return Err(unwanted());
            }
            if files.given.len() < AHEAD {
                let pipe = Pipe::new(&self.meter, &self.progress);
                files.given.insert(path.to_owned(), pipe.clone());
                return Ok(pipe);
            }
            self.came.wait_for(&mut files, TICK);
        }
    }

    /// The sending side has ended. Files that are still needed will not arrive.
    fn given(&self, outcome: Result<()>) {
        if outcome.is_err() && !self.stopped.load(Ordering::Acquire) {
            self.broke_first.store(true, Ordering::Release);
        }
        self.outcome.lock().get_or_insert(outcome);
        self.ended.notify_all();
        self.break_off();
    }

    /// The receiving side has ended.
    fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        self.break_off();
    }

    fn is_over(&self) -> bool {
        self.stopped.load(Ordering::Acquire) || self.outcome.lock().is_some()
    }

    fn broke_first(&self) -> bool {
        self.broke_first.load(Ordering::Acquire)
    }

    fn break_off(&self) {
        let reason = io::Error::other("the source storage did not send it");
        self.files.lock().asked.values().for_each(|pipe| pipe.end(Err(&reason)));
    }
}

fn unwanted() -> io::Error {
    io::Error::other("the copy is no longer wanted")
}

impl SnapshotSink for Relay {
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let pipe = self.give(&entry.path)?;
        pipe.open();
        Ok(Box::new(PipeSink {
            pipe,
            budget: Budget::new(BETWEEN),
            progress: self.progress.clone(),
            whole: false,
        }))
    }
}

/// The writing end of one file.
struct PipeSink {
    pipe: Arc<Pipe>,
    budget: Arc<Budget>,
    progress: Progress,
    whole: bool,
}

impl FileSink for PipeSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        for part in bytes.chunks(BETWEEN / 2) {
            let over = || self.pipe.is_closed() || self.progress.is_cancelled();
            let chunk = self.budget.chunk(part, over).ok_or_else(unwanted)?;
            self.pipe.push(chunk);
        }
        Ok(())
    }
    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.whole = true;
        self.pipe.end(Ok(()));
        Ok(())
    }
}

impl Drop for PipeSink {
    fn drop(&mut self) {
        if !self.whole {
            self.pipe.end(Err(&io::Error::other("the source storage stopped sending")));
        }
    }
}

/// The snapshot as a source.
struct CopiedSnapshot {
    entries: std::vec::IntoIter<SnapshotEntry>,
    bytes: u64,
    facts: BackupMetadata,
    relay: Arc<Relay>,
}

impl SnapshotSource for CopiedSnapshot {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let SnapshotEntry { path, mode, mtime, kind } = self.entries.next()?;
        let kind = match kind {
            SnapshotEntryKind::Dir => SourceEntryKind::Dir,
            SnapshotEntryKind::Symlink { target } => SourceEntryKind::Symlink { target },
            SnapshotEntryKind::File { size } => SourceEntryKind::File {
                size: Some(size),
                may_vanish: false,
                open: self.relay.ask(&path).opener(),
                reuse: BaseReuse::Nothing,
            },
        };
        Some(Ok(SourceEntry { path, mode, mtime, kind }))
    }

    /// The result of the sending side.
    fn finish(&mut self) -> Result<BackupMetadata> {
        let mut outcome = self.relay.outcome.lock();
        loop {
            match &*outcome {
                Some(given) => return given.clone().map(|()| self.facts.clone()),
                None if self.relay.progress.is_cancelled() => {
                    return Err(Error::conflict(ErrorCode::Cancelled, "the copy was cancelled"));
                }
                None => _ = self.relay.ended.wait_for(&mut outcome, TICK),
            }
        }
    }

    fn expected_bytes(&self) -> Option<u64> {
        Some(self.bytes)
    }
}

/// The source for a backup that the storage already has: nothing is read.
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
