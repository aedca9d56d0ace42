//! Detects whether a backup with a single storage is stuck. With several storages, the queues in
//! between detect this, but a single storage reads the source directly.
//!
//! A storage that waits for the source is inside a call to the source. A storage that is in no such
//! call, although it has an unfinished file or could ask for the next one, is not taking data.
//! Before its first call and after the end of the source, the storage has other work, for which the
//! limit is longer.

use mainstay_drivers::storage::{
    FileOpener, Reflinker, SnapshotSource, SourceEntry, SourceEntryKind,
};
use mainstay_model::{Error, ErrorCode, Result, backup::BackupMetadata};
use parking_lot::Mutex;
use std::{
    io::{self, Read},
    sync::Arc,
    time::{Duration, Instant},
};

/// Tracks the calls of a storage to the source and to the files that it has opened.
#[derive(Default)]
pub(crate) struct StallWatchdog(Mutex<State>);

#[derive(Default)]
struct State {
    /// The time of the last event, or `None` before the first call.
    last_event_at: Option<Instant>,
    /// The number of calls that are asking for the next entry.
    next_calls: usize,
    /// The number of calls that are opening or reading a file.
    read_calls: usize,
    /// The number of files that the storage has open.
    open_files: usize,
    /// Whether the storage has read the whole source.
    ended: bool,
    /// Whether the backup was given up, so that further calls fail.
    closed: bool,
}

impl StallWatchdog {
    fn record(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        state.last_event_at = Some(Instant::now());
    }

    /// Returns how long the storage has not taken data that was available. Returns `None` while it
    /// waits for the source, before its first call, and after the end of the source.
    pub fn idle_time(&self) -> Option<Duration> {
        let state = self.0.lock();
        let waits_for_entry = state.open_files == 0 && state.next_calls > 0;
        let is_waiting = state.ended || state.read_calls > 0 || waits_for_entry;
        state.last_event_at.filter(|_| !is_waiting).map(|since| since.elapsed())
    }

    /// Ends the source, so that a storage that continues later publishes nothing.
    pub fn close(&self) {
        self.0.lock().closed = true;
    }

    fn is_closed(&self) -> bool {
        self.0.lock().closed
    }

    /// Counts a read, unless the source was ended.
    fn read<T>(&self, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if self.is_closed() {
            return Err(io::Error::other("the backup has ended"));
        }
        self.record(|state| state.read_calls += 1);
        let result = call();
        self.record(|state| state.read_calls -= 1);
        result
    }
}

/// Counts a file as open until the guard is dropped.
struct OpenFileGuard(Arc<StallWatchdog>);

impl OpenFileGuard {
    fn new(watchdog: &Arc<StallWatchdog>) -> Self {
        watchdog.record(|state| state.open_files += 1);
        OpenFileGuard(watchdog.clone())
    }
}

impl Drop for OpenFileGuard {
    fn drop(&mut self) {
        self.0.record(|state| state.open_files -= 1);
    }
}

/// The source of a single storage.
pub(crate) struct WatchedSource {
    pub source: Box<dyn SnapshotSource>,
    pub base: Option<String>,
    pub watchdog: Arc<StallWatchdog>,
}

impl SnapshotSource for WatchedSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if self.watchdog.is_closed() {
            return Some(Err(Error::failed(
                ErrorCode::Cancelled,
                "cancelled before it finished; no backup was stored",
            )));
        }
        self.watchdog.record(|state| state.next_calls += 1);
        let entry = self.source.next();
        self.watchdog.record(|state| state.next_calls -= 1);
        Some(entry?.map(|entry| {
            let kind = match entry.kind {
                SourceEntryKind::File { size, may_vanish, open, reuse } => SourceEntryKind::File {
                    size,
                    may_vanish,
                    open: watched_opener(open, OpenFileGuard::new(&self.watchdog)),
                    reuse,
                },
                other => other,
            };
            SourceEntry { kind, ..entry }
        }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        self.watchdog.record(|state| state.ended = true);
        if self.watchdog.is_closed() {
            return Err(Error::failed(
                ErrorCode::Cancelled,
                "cancelled before it finished; no backup was stored",
            ));
        }
        self.source.finish()
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.source.expected_bytes()
    }

    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        self.source.offer_reflinker(reflinker);
    }

    fn base_snapshot(&self) -> Option<&str> {
        self.base.as_deref()
    }
}

/// Wraps `open` so that the opening and each read are counted. The file counts as open from the
/// moment that the storage gets its entry.
fn watched_opener(open: FileOpener, guard: OpenFileGuard) -> FileOpener {
    Box::new(move || {
        let inner = guard.0.read(open)?;
        Ok(Box::new(WatchedFile { inner, guard }))
    })
}

/// A file whose reads are counted. `inner` comes before `guard`, so that the file is closed before
/// it is counted as closed, as a source may wait for that.
struct WatchedFile {
    inner: Box<dyn Read + Send>,
    guard: OpenFileGuard,
}

impl Read for WatchedFile {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let WatchedFile { inner, guard } = self;
        guard.0.read(|| inner.read(buf))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::BaseReuse;
    use mainstay_model::Time;
    use std::thread::sleep;

    const PAUSE: Duration = Duration::from_millis(100);

    /// Two files of one byte. The second one is slow.
    struct TwoFiles(usize);

    struct SlowReader(u8);

    impl Read for SlowReader {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            if self.0 == 9 {
                return Ok(0);
            }
            sleep(PAUSE * u32::from(std::mem::replace(&mut self.0, 9)));
            Ok(buf.len().min(1))
        }
    }

    impl SnapshotSource for TwoFiles {
        fn next(&mut self) -> Option<Result<SourceEntry>> {
            self.0 += 1;
            let n = self.0;
            let open: FileOpener =
                Box::new(move || Ok(Box::new(SlowReader(if n == 2 { 3 } else { 0 }))));
            let kind = SourceEntryKind::File {
                size: None,
                may_vanish: false,
                open,
                reuse: BaseReuse::Nothing,
            };
            (n < 3).then(|| {
                Ok(SourceEntry { path: format!("f{n}").into(), mode: 0o600, mtime: Time(0), kind })
            })
        }
        fn finish(&mut self) -> Result<BackupMetadata> {
            Ok(BackupMetadata::default())
        }
        fn expected_bytes(&self) -> Option<u64> {
            None
        }
    }

    fn file(entry: Option<Result<SourceEntry>>) -> FileOpener {
        let Some(Ok(SourceEntry { kind: SourceEntryKind::File { open, .. }, .. })) = entry else {
            panic!("no file")
        };
        open
    }

    #[test]
    fn what_is_left_lying_is_told_from_what_does_not_come() {
        let watchdog = Arc::<StallWatchdog>::default();
        let mut source =
            WatchedSource { source: Box::new(TwoFiles(0)), base: None, watchdog: watchdog.clone() };
        assert_eq!(watchdog.idle_time(), None, "it has not begun");
        let first = file(source.next());
        sleep(PAUSE);
        assert!(watchdog.idle_time().is_some_and(|idle| idle >= PAUSE), "a file is not opened");
        let mut first = first().unwrap();
        assert!(watchdog.idle_time().is_some_and(|idle| idle < PAUSE), "it was opened just now");
        let mut bytes = vec![];
        first.read_to_end(&mut bytes).unwrap();
        drop(first);
        sleep(PAUSE);
        assert!(
            watchdog.idle_time().is_some_and(|idle| idle >= PAUSE),
            "the next is not asked for"
        );
        let mut second = file(source.next())().unwrap();
        let idle = std::thread::scope(|scope| {
            let watch = scope.spawn(|| {
                sleep(PAUSE * 2);
                watchdog.idle_time()
            });
            second.read_to_end(&mut bytes).unwrap();
            watch.join().unwrap()
        });
        assert_eq!(idle, None, "it waits for the source");
        drop(second);
        assert!(source.next().is_none());
        assert!(source.finish().is_ok());
        sleep(PAUSE);
        assert_eq!(watchdog.idle_time(), None, "what it does now is its own");
    }

    #[test]
    fn what_was_given_up_gives_nothing() {
        let watchdog = Arc::<StallWatchdog>::default();
        let mut source =
            WatchedSource { source: Box::new(TwoFiles(0)), base: None, watchdog: watchdog.clone() };
        let first = file(source.next());
        let second = file(source.next());
        let mut first = first().unwrap();
        watchdog.close();
        assert!(first.read(&mut [0; 4]).is_err());
        assert!(second().is_err());
        assert!(source.next().is_some_and(|entry| entry.is_err()));
        assert!(source.finish().is_err());
    }
}
