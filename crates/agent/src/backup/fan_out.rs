//! Reads a source once for several storages.
//!
//! A thread reads the source and passes the data on to each storage's [`QueueSource`], which is a
//! normal source for that storage. The data that the storages have not taken yet is limited, so the
//! slowest storage sets the speed. A storage that fails is left out; if the source fails, all views
//! fail.
//!
//! A storage that shares disk blocks with the data comes first: the other storages get the same
//! bytes that it has kept.
//!
//! A storage that has an earlier backup only gets what has changed. If this is true of all of them,
//! unchanged data is not even read.

use crate::backup::pipe::{Budget, CHUNK, Meter, Pipe, TICK};
use mainstay_drivers::{
    background::exclude_one_cpu,
    progress::Progress,
    storage::{BaseReuse, FileOpener, Reflinker, SnapshotSource, SourceEntry, SourceEntryKind},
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
    time::{Duration, Instant},
};

/// How many bytes may be read before the slowest storage takes them.
const AHEAD_BYTES: usize = 4 << 20;
/// How many entries may be read before the slowest storage takes them.
const AHEAD_ENTRIES: usize = 256;

/// What a storage needs from the source.
pub(crate) struct StorageNeeds {
    /// Whether it keeps files by sharing disk blocks.
    pub keeps_files: bool,
    /// The snapshot in it that the new one reuses data from.
    pub base: Option<String>,
}

/// Reads one source.
pub(crate) struct FanOut {
    lines: Vec<Arc<StorageQueue>>,
    thread: JoinHandle<()>,
    failure: Arc<Mutex<Option<Error>>>,
}

impl FanOut {
    /// Starts reading, and returns a view for each storage. Waits for a storage that keeps files.
    pub fn start(
        source: Box<dyn SnapshotSource>,
        storages: Vec<StorageNeeds>,
        progress: &Progress,
    ) -> Result<(FanOut, Vec<QueueSource>)> {
        let everywhere = storages.iter().all(|s| s.base.is_some());
        let keeping = storages.iter().position(|s| s.keeps_files);
        let lines: Vec<_> =
            storages.into_iter().map(|s| Arc::new(StorageQueue::new(s.base, progress))).collect();
        let keeping = keeping.map(|n| lines[n].clone());
        let expected = source.expected_bytes();
        let views = lines.iter().map(|line| QueueSource { line: line.clone(), expected }).collect();
        let failure = Arc::<Mutex<Option<Error>>>::default();
        let told = failure.clone();
        let budget = Budget::new(AHEAD_BYTES);
        let progress = progress.clone();
        let pump = Pump {
            source,
            lines: lines.clone(),
            keeping,
            everywhere,
            budget,
            progress,
            failure: told,
        };
        let thread = thread::Builder::new().name("backup tee".into()).spawn(move || {
            exclude_one_cpu();
            pump.run();
        })?;
        Ok((FanOut { lines, thread, failure }, views))
    }

    pub fn line(&self, storage: usize) -> Arc<StorageQueue> {
        self.lines[storage].clone()
    }

    /// The error of the source itself.
    pub fn failure(&self) -> Option<Error> {
        self.failure.lock().clone()
    }

    /// Waits a moment for the source to clean up. If it hangs, it is left alone and ends later.
    pub async fn settle(self) {
        let start = Instant::now();
        while !self.thread.is_finished() && start.elapsed() < Duration::from_secs(5) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// What is on its way to one storage.
pub(crate) struct StorageQueue {
    base: Option<String>,
    state: Mutex<QueueState>,
    changed: Condvar,
    meter: Arc<Meter>,
    progress: Progress,
}

#[derive(Default)]
struct QueueState {
    entries: VecDeque<SourceEntry>,
    pipes: Vec<Weak<Pipe>>,
    /// The result of reading the source.
    outcome: Option<Result<BackupMetadata>>,
    /// Whether the storage takes no more data.
    closed: bool,
    keeper: Option<Arc<dyn Reflinker>>,
}

impl StorageQueue {
    fn new(base: Option<String>, progress: &Progress) -> StorageQueue {
        StorageQueue {
            base,
            state: Mutex::default(),
            changed: Condvar::new(),
            meter: Arc::default(),
            progress: progress.clone(),
        }
    }

    fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// How long the storage has not taken data that was available.
    pub fn idle(&self) -> Option<Duration> {
        self.meter.idle()
    }

    /// Call this when the storage is done or has failed. The remaining data is dropped.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let entries = std::mem::take(&mut state.entries);
        let pipes = std::mem::take(&mut state.pipes);
        drop(state);
        self.meter.taken(entries.len());
        pipes.iter().filter_map(Weak::upgrade).for_each(|p| p.close());
        self.changed.notify_all();
    }

    fn offer(&self, entry: SourceEntry, pipe: Option<Weak<Pipe>>) {
        let mut state = self.state.lock();
        if state.closed {
            drop(state);
            return;
        }
        state.pipes.retain(|p| p.strong_count() > 0);
        state.pipes.extend(pipe);
        state.entries.push_back(entry);
        self.meter.offered();
        drop(state);
        self.changed.notify_all();
    }

    fn conclude(&self, outcome: Result<BackupMetadata>) {
        self.state.lock().outcome.get_or_insert(outcome);
        self.changed.notify_all();
    }

    /// Waits for the next entry or the end.
    fn next(&self) -> Option<Result<SourceEntry>> {
        let mut state = self.state.lock();
        loop {
            if let Some(entry) = state.entries.pop_front() {
                self.meter.taken(1);
                self.changed.notify_all();
                return Some(Ok(entry));
            }
            match &state.outcome {
                _ if state.closed || self.progress.is_cancelled() => return Some(Err(given_up())),
                Some(Ok(_)) => return None,
                Some(Err(e)) => return Some(Err(e.clone())),
                None => _ = self.changed.wait_for(&mut state, TICK),
            }
        }
    }

    /// Waits until the storage can keep files. `None` if it is already done.
    fn keeper(&self, over: impl Fn() -> bool) -> Option<Arc<dyn Reflinker>> {
        let mut state = self.state.lock();
        while state.keeper.is_none() && !state.closed && !over() {
            self.changed.wait_for(&mut state, TICK);
        }
        state.keeper.take()
    }

    /// Waits a moment while too many entries are queued. `false` if it is time to check the other
    /// storages.
    fn wait_for_space(&self) -> bool {
        let full = |s: &mut QueueState| !s.closed && s.entries.len() >= AHEAD_ENTRIES;
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, full, TICK);
        !full(&mut state)
    }
}

/// The error if no storage needs the rest.
fn given_up() -> Error {
    Error::failed(ErrorCode::Cancelled, "cancelled before it finished; no backup was stored")
}

/// The source for one storage.
pub(crate) struct QueueSource {
    line: Arc<StorageQueue>,
    expected: Option<u64>,
}

impl SnapshotSource for QueueSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.line.next()
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.line.state.lock().outcome.clone().unwrap_or_else(|| Err(given_up()))
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.expected
    }
    fn offer_reflinker(&mut self, keeper: Arc<dyn Reflinker>) {
        self.line.state.lock().keeper = Some(keeper);
        self.line.changed.notify_all();
    }
    fn base_snapshot(&self) -> Option<&str> {
        self.line.base.as_deref()
    }
}

impl Drop for QueueSource {
    fn drop(&mut self) {
        self.line.close();
    }
}

/// The thread that reads the source.
struct Pump {
    source: Box<dyn SnapshotSource>,
    lines: Vec<Arc<StorageQueue>>,
    keeping: Option<Arc<StorageQueue>>,
    /// Whether all storages have the same earlier backup. Then only changed data is read.
    everywhere: bool,
    budget: Arc<Budget>,
    progress: Progress,
    failure: Arc<Mutex<Option<Error>>>,
}

/// One file on its way to one storage.
struct FileBranch {
    pipe: Arc<Pipe>,
    /// Whether the storage does not need the bytes.
    spared: bool,
}

impl Pump {
    fn run(mut self) {
        let outcome = catch_unwind(AssertUnwindSafe(|| self.drain()))
            .unwrap_or_else(|_| Err(Error::internal("the source panicked")));
        if let Err(e) = &outcome {
            self.note(e);
        }
        let lines = std::mem::take(&mut self.lines);
        // Releases the source before the result is known: a finished backup must not use the engine
        // any more.
        drop(self);
        lines.iter().for_each(|line| line.conclude(outcome.clone()));
    }

    fn drain(&mut self) -> Result<BackupMetadata> {
        if let Some(keeper) =
            self.keeping.as_ref().and_then(|line| line.keeper(|| self.progress.is_cancelled()))
        {
            self.source.offer_reflinker(keeper);
        }
        while let Some(entry) = self.source.next() {
            self.pass_on(entry?)?;
            while !self.lines.iter().all(|line| line.wait_for_space()) {
                self.going_on()?;
            }
        }
        self.going_on()?;
        self.source.finish()
    }

    /// Records an error of the source, unless reading was stopped on purpose.
    fn note(&self, e: &Error) {
        if !self.is_over() {
            self.failure.lock().get_or_insert_with(|| e.clone());
        }
    }

    /// Whether no storage needs the rest.
    fn is_over(&self) -> bool {
        self.progress.is_cancelled() || self.lines.iter().all(|line| line.is_closed())
    }

    fn going_on(&self) -> Result<()> {
        if self.is_over() { Err(given_up()) } else { Ok(()) }
    }

    fn pass_on(&self, entry: SourceEntry) -> Result<()> {
        let SourceEntry { path, mode, mtime, kind } = entry;
        let to = |line: &StorageQueue, kind, pipe| {
            line.offer(SourceEntry { path: path.clone(), mode, mtime, kind }, pipe)
        };
        match kind {
            SourceEntryKind::Dir => {
                self.lines.iter().for_each(|line| to(line, SourceEntryKind::Dir, None))
            }
            SourceEntryKind::Symlink { target } => {
                self.lines.iter().for_each(|line| {
                    to(line, SourceEntryKind::Symlink { target: target.clone() }, None)
                });
            }
            SourceEntryKind::File { size, may_vanish, open, reuse } => {
                let mut lanes = vec![];
                for line in self.lines.iter().filter(|line| !line.is_closed()) {
                    let pipe = Pipe::new(&line.meter, &self.progress);
                    let reuse = self.kept_by(line, &reuse);
                    let spared = !self.everywhere && reuse == BaseReuse::Whole;
                    to(
                        line,
                        SourceEntryKind::File {
                            size,
                            may_vanish,
                            open: pipe.clone().opener(),
                            reuse,
                        },
                        Some(Arc::downgrade(&pipe)),
                    );
                    lanes.push(FileBranch { pipe, spared });
                }
                let sent = self.send(open, &lanes);
                let verdict =
                    sent.as_ref().map_or_else(|e| self.excuse(&path, may_vanish, e), |()| Ok(()));
                // Recorded before the storages see it, so that it does not count as their error.
                if let Err(e) = &verdict {
                    self.note(e);
                }
                lanes.iter().for_each(|lane| lane.pipe.end(sent.as_ref().map(|_| ())));
                return verdict;
            }
        }
        self.going_on()
    }

    /// What this storage takes over from its earlier backup. Only whole files if another storage
    /// needs all bytes: bytes that are read again may differ in ways that do not matter to the
    /// engine, but to the file's checksum.
    fn kept_by(&self, line: &StorageQueue, keep: &BaseReuse) -> BaseReuse {
        match line.base.is_some() && (self.everywhere || *keep == BaseReuse::Whole) {
            true => keep.clone(),
            false => BaseReuse::Nothing,
        }
    }

    fn send(&self, open: FileOpener, lanes: &[FileBranch]) -> io::Result<()> {
        let mut reader = open()?;
        lanes.iter().for_each(|lane| lane.pipe.open());
        let mut buffer = vec![0; CHUNK];
        loop {
            let n = match reader.read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(n) => n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e),
            };
            let chunk = self.budget.chunk(&buffer[..n], || self.is_over());
            let chunk = chunk.ok_or_else(|| io::Error::other("the backup has ended"))?;
            lanes.iter().filter(|lane| !lane.spared).for_each(|lane| lane.pipe.push(chunk.clone()));
        }
    }

    /// Ignores a file that was deleted before it was opened, if the source allows that.
    fn excuse(&self, path: &Path, may_vanish: bool, e: &io::Error) -> Result<()> {
        self.going_on()?;
        match may_vanish && e.kind() == io::ErrorKind::NotFound {
            true => Ok(()),
            false => Err(Error::failed(
                ErrorCode::SourceUnreadable,
                format!("reading {} for the backup: {e}", path.display()),
            )),
        }
    }
}
