//! Reads a source once for several storages.
//!
//! A thread reads the source and passes the data on to each storage's [`QueueSource`], which is a
//! normal source for that storage. The data that the storages have not taken yet is limited, so the
//! slowest storage sets the speed. A storage that fails is left out; if the source fails, all
//! storages fail.
//!
//! A storage that uses reflinks comes first: the other storages read the same bytes that it has
//! cloned.
//!
//! A storage that has an earlier backup gets only what has changed. If all storages have that
//! backup, unchanged data is not even read.

use crate::backup::pipe::{Backlog, Budget, CANCEL_POLL_INTERVAL, CHUNK_BYTES, Pipe};
use mainstay_drivers::{
    background::exclude_one_cpu,
    progress::Progress,
    storage::{BaseReuse, FileOpener, Reflinker, SnapshotSource, SourceEntry, SourceEntryKind},
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode, Result, backup::BackupMetadata};
use parking_lot::{Condvar, Mutex};
use std::{
    collections::VecDeque,
    io::{self, Read},
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{Arc, Weak},
    thread::{self, JoinHandle},
    time::Duration,
};

/// How many bytes may be read before the slowest storage takes them.
const MAX_READ_AHEAD_BYTES: usize = 4 << 20;
/// How many entries may be read before the slowest storage takes them.
const MAX_READ_AHEAD_ENTRIES: usize = 256;
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
const CLEANUP_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The properties of a storage that decide which data it needs.
pub(crate) struct StorageNeeds {
    /// Whether the storage clones files by sharing their disk blocks.
    pub uses_reflinks: bool,
    /// The snapshot in this storage that the new one reuses data from.
    pub base: Option<String>,
}

/// The thread that reads one source, and the queue of each storage.
pub(crate) struct FanOut {
    queues: Vec<Arc<StorageQueue>>,
    thread: JoinHandle<()>,
    failure: Arc<Mutex<Option<Error>>>,
}

impl FanOut {
    /// Starts reading, and returns a source for each storage. The reading thread first waits for a
    /// storage that uses reflinks.
    pub fn start(
        source: Box<dyn SnapshotSource>,
        storages: Vec<StorageNeeds>,
        progress: &Progress,
    ) -> Result<(FanOut, Vec<QueueSource>)> {
        let all_have_base = storages.iter().all(|s| s.base.is_some());
        let reflink_index = storages.iter().position(|s| s.uses_reflinks);
        let queues: Vec<_> =
            storages.into_iter().map(|s| Arc::new(StorageQueue::new(s.base, progress))).collect();
        let reflink_queue = reflink_index.map(|index| queues[index].clone());
        let expected_bytes = source.expected_bytes();
        let sources = queues
            .iter()
            .map(|queue| QueueSource { queue: queue.clone(), expected_bytes })
            .collect();
        let failure = Arc::<Mutex<Option<Error>>>::default();
        let budget = Budget::new(MAX_READ_AHEAD_BYTES);
        let progress = progress.clone();
        let reader = SourceReader {
            source,
            queues: queues.clone(),
            reflink_queue,
            all_have_base,
            budget,
            progress,
            failure: failure.clone(),
        };
        let thread = thread::Builder::new().name("backup tee".into()).spawn(move || {
            exclude_one_cpu();
            reader.run();
        })?;
        Ok((FanOut { queues, thread, failure }, sources))
    }

    pub fn queue(&self, storage: usize) -> Arc<StorageQueue> {
        self.queues[storage].clone()
    }

    /// Returns the error of the source itself, as opposed to that of a storage.
    pub fn failure(&self) -> Option<Error> {
        self.failure.lock().clone()
    }

    /// Waits a moment for the source to clean up. If it hangs, it is left alone and ends later.
    pub async fn wait_for_cleanup(self) {
        let mut wait = Wait::new(CLEANUP_TIMEOUT, CLEANUP_POLL_INTERVAL);
        while !self.thread.is_finished() && wait.tick().await {}
    }
}

/// The entries and bytes that one storage has not taken yet. The reading thread fills it, and the
/// storage empties it through a [`QueueSource`].
pub(crate) struct StorageQueue {
    /// The snapshot in this storage that the new one reuses data from.
    base: Option<String>,
    state: Mutex<QueueState>,
    changed: Condvar,
    backlog: Arc<Backlog>,
    progress: Progress,
}

#[derive(Default)]
struct QueueState {
    entries: VecDeque<SourceEntry>,
    /// The pipes of the files that the storage may still read. They are closed with the queue.
    pipes: Vec<Weak<Pipe>>,
    /// The result of reading the source.
    outcome: Option<Result<BackupMetadata>>,
    /// Whether the storage takes no more data.
    closed: bool,
    /// The storage's means to clone files, until the reading thread takes it.
    reflinker: Option<Arc<dyn Reflinker>>,
}

impl StorageQueue {
    fn new(base: Option<String>, progress: &Progress) -> StorageQueue {
        StorageQueue {
            base,
            state: Mutex::default(),
            changed: Condvar::new(),
            backlog: Arc::default(),
            progress: progress.clone(),
        }
    }

    fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Returns how long the storage has not taken data that was available.
    pub fn idle_time(&self) -> Option<Duration> {
        self.backlog.idle_time()
    }

    /// Closes the queue when the storage is done or has failed. The remaining data is dropped.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let entries = std::mem::take(&mut state.entries);
        let pipes = std::mem::take(&mut state.pipes);
        drop(state);
        self.backlog.remove(entries.len());
        pipes.iter().filter_map(Weak::upgrade).for_each(|p| p.close());
        self.changed.notify_all();
    }

    fn push(&self, entry: SourceEntry, pipe: Option<Weak<Pipe>>) {
        let mut state = self.state.lock();
        if state.closed {
            drop(state);
            return;
        }
        state.pipes.retain(|p| p.strong_count() > 0);
        state.pipes.extend(pipe);
        state.entries.push_back(entry);
        self.backlog.add();
        drop(state);
        self.changed.notify_all();
    }

    fn set_outcome(&self, outcome: Result<BackupMetadata>) {
        self.state.lock().outcome.get_or_insert(outcome);
        self.changed.notify_all();
    }

    /// Waits for the next entry or the end.
    fn next(&self) -> Option<Result<SourceEntry>> {
        let mut state = self.state.lock();
        loop {
            if let Some(entry) = state.entries.pop_front() {
                self.backlog.remove(1);
                self.changed.notify_all();
                return Some(Ok(entry));
            }
            match &state.outcome {
                _ if state.closed || self.progress.is_cancelled() => return Some(Err(cancelled())),
                Some(Ok(_)) => return None,
                Some(Err(e)) => return Some(Err(e.clone())),
                None => _ = self.changed.wait_for(&mut state, CANCEL_POLL_INTERVAL),
            }
        }
    }

    /// Waits until the storage offers its reflinker. Returns `None` if the storage has ended, or if
    /// `should_stop` is true.
    fn wait_for_reflinker(&self, should_stop: impl Fn() -> bool) -> Option<Arc<dyn Reflinker>> {
        let mut state = self.state.lock();
        while state.reflinker.is_none() && !state.closed && !should_stop() {
            self.changed.wait_for(&mut state, CANCEL_POLL_INTERVAL);
        }
        state.reflinker.take()
    }

    /// Waits a moment while too many entries are queued. Returns whether there is space now.
    fn wait_for_space(&self) -> bool {
        let is_full =
            |state: &mut QueueState| !state.closed && state.entries.len() >= MAX_READ_AHEAD_ENTRIES;
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, is_full, CANCEL_POLL_INTERVAL);
        !is_full(&mut state)
    }
}

/// The error if no storage needs the rest.
fn cancelled() -> Error {
    Error::failed(ErrorCode::Cancelled, "cancelled before it finished; no backup was stored")
}

/// The source for one storage.
pub(crate) struct QueueSource {
    queue: Arc<StorageQueue>,
    expected_bytes: Option<u64>,
}

impl SnapshotSource for QueueSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.queue.next()
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.queue.state.lock().outcome.clone().unwrap_or_else(|| Err(cancelled()))
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.expected_bytes
    }
    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        self.queue.state.lock().reflinker = Some(reflinker);
        self.queue.changed.notify_all();
    }
    fn base_snapshot(&self) -> Option<&str> {
        self.queue.base.as_deref()
    }
}

impl Drop for QueueSource {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// The thread that reads the source.
struct SourceReader {
    source: Box<dyn SnapshotSource>,
    queues: Vec<Arc<StorageQueue>>,
    reflink_queue: Option<Arc<StorageQueue>>,
    /// Whether all storages have the same earlier backup. Then only changed data is read.
    all_have_base: bool,
    budget: Arc<Budget>,
    progress: Progress,
    failure: Arc<Mutex<Option<Error>>>,
}

/// The pipe of one file to one storage.
struct FileBranch {
    pipe: Arc<Pipe>,
    /// Whether the storage has the whole file already, and needs none of its bytes.
    skips_content: bool,
}

impl SourceReader {
    fn run(mut self) {
        let outcome = catch_unwind(AssertUnwindSafe(|| self.read_source()))
            .unwrap_or_else(|_| Err(Error::internal("the source panicked")));
        if let Err(e) = &outcome {
            self.record_failure(e);
        }
        let queues = std::mem::take(&mut self.queues);
        // The source is released before the result is published, as a finished backup must not use
        // the engine any more.
        drop(self);
        queues.iter().for_each(|queue| queue.set_outcome(outcome.clone()));
    }

    /// Passes all entries on to the queues, and returns the backup's metadata.
    fn read_source(&mut self) -> Result<BackupMetadata> {
        if let Some(reflinker) = self
            .reflink_queue
            .as_ref()
            .and_then(|queue| queue.wait_for_reflinker(|| self.progress.is_cancelled()))
        {
            self.source.offer_reflinker(reflinker);
        }
        while let Some(entry) = self.source.next() {
            self.forward_entry(entry?)?;
            while !self.queues.iter().all(|queue| queue.wait_for_space()) {
                self.require_still_wanted()?;
            }
        }
        self.require_still_wanted()?;
        self.source.finish()
    }

    /// Records an error of the source, unless reading was stopped on purpose.
    fn record_failure(&self, e: &Error) {
        if !self.is_abandoned() {
            self.failure.lock().get_or_insert_with(|| e.clone());
        }
    }

    /// Whether no storage needs the rest.
    fn is_abandoned(&self) -> bool {
        self.progress.is_cancelled() || self.queues.iter().all(|queue| queue.is_closed())
    }

    fn require_still_wanted(&self) -> Result<()> {
        if self.is_abandoned() { Err(cancelled()) } else { Ok(()) }
    }

    /// Puts an entry into the queue of each storage. For a file, it also reads the content into one
    /// pipe for each storage, and returns only at the end of the file.
    fn forward_entry(&self, entry: SourceEntry) -> Result<()> {
        let SourceEntry { path, mode, mtime, kind } = entry;
        let enqueue = |queue: &StorageQueue, kind, pipe| {
            queue.push(SourceEntry { path: path.clone(), mode, mtime, kind }, pipe)
        };
        match kind {
            SourceEntryKind::Dir => {
                self.queues.iter().for_each(|queue| enqueue(queue, SourceEntryKind::Dir, None))
            }
            SourceEntryKind::Symlink { target } => {
                self.queues.iter().for_each(|queue| {
                    enqueue(queue, SourceEntryKind::Symlink { target: target.clone() }, None)
                });
            }
            SourceEntryKind::File { size, may_vanish, open, reuse } => {
                let mut branches = vec![];
                for queue in self.queues.iter().filter(|queue| !queue.is_closed()) {
                    let pipe = Pipe::new(&queue.backlog, &self.progress);
                    let reuse = self.reuse_for(queue, &reuse);
                    let skips_content = !self.all_have_base && reuse == BaseReuse::Whole;
                    enqueue(
                        queue,
                        SourceEntryKind::File {
                            size,
                            may_vanish,
                            open: pipe.clone().opener(),
                            reuse,
                        },
                        Some(Arc::downgrade(&pipe)),
                    );
                    branches.push(FileBranch { pipe, skips_content });
                }
                let sent = self.forward_file(open, &branches);
                let result = sent
                    .as_ref()
                    .map_or_else(|e| self.ignore_if_vanished(&path, may_vanish, e), |()| Ok(()));
                // The error is recorded before the storages see it, so that it does not count as
                // theirs.
                if let Err(e) = &result {
                    self.record_failure(e);
                }
                branches.iter().for_each(|branch| branch.pipe.end(sent.as_ref().map(|_| ())));
                return result;
            }
        }
        self.require_still_wanted()
    }

    /// Decides what this storage reuses from its earlier backup. If another storage needs all
    /// bytes, only whole files are reused: bytes that are read again may differ in ways that do not
    /// matter to the engine, but that change the file's checksum.
    fn reuse_for(&self, queue: &StorageQueue, reuse: &BaseReuse) -> BaseReuse {
        match queue.base.is_some() && (self.all_have_base || *reuse == BaseReuse::Whole) {
            true => reuse.clone(),
            false => BaseReuse::Nothing,
        }
    }

    /// Reads a file, and passes each chunk to the storages that need its content. It waits while
    /// the buffered chunks use up the budget.
    fn forward_file(&self, open: FileOpener, branches: &[FileBranch]) -> io::Result<()> {
        let mut reader = open()?;
        branches.iter().for_each(|branch| branch.pipe.open());
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let read = match reader.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(read) => read,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e),
            };
            let chunk = self.budget.chunk(&buffer[..read], || self.is_abandoned());
            let chunk = chunk.ok_or_else(|| io::Error::other("the backup has ended"))?;
            branches
                .iter()
                .filter(|branch| !branch.skips_content)
                .for_each(|branch| branch.pipe.push(chunk.clone()));
        }
    }

    /// Ignores a file that was deleted before it was opened, if the source allows that.
    fn ignore_if_vanished(&self, path: &Path, may_vanish: bool, e: &io::Error) -> Result<()> {
        self.require_still_wanted()?;
        match may_vanish && e.kind() == io::ErrorKind::NotFound {
            true => Ok(()),
            false => Err(Error::failed(
                ErrorCode::SourceUnreadable,
                format!("reading {} for the backup: {e}", path.display()),
            )),
        }
    }
}
