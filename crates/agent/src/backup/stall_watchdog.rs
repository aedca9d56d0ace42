//! Detects whether a backup with a single storage is stuck. (Several storages have buffers in
//! between, which detect this; a single storage reads the source directly.)
//!
//! A storage that waits for the source is inside a call to it. If it is not, although it has an
//! unfinished file or could ask for the next one, it is not taking data. Before its first call and
//! after the end of the source it has other work, for which the limit is longer.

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

/// Shared by the source and all files that the storage has opened.
#[derive(Default)]
pub(crate) struct StallWatchdog(Mutex<State>);

#[derive(Default)]
struct State {
    /// The time of the last event; `None` before the first call.
    since: Option<Instant>,
    /// The number of calls that are asking for the next entry.
    asking: usize,
    /// The number of calls that are opening or reading a file.
    reading: usize,
    /// The number of files that the storage has open.
    held: usize,
    ended: bool,
    closed: bool,
}

impl StallWatchdog {
    fn note(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        state.since = Some(Instant::now());
    }

    /// How long the storage has not taken data that was available.
    pub fn idle(&self) -> Option<Duration> {
        let state = self.0.lock();
        let waits = state.ended || state.reading > 0 || state.held == 0 && state.asking > 0;
        state.since.filter(|_| !waits).map(|since| since.elapsed())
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
        self.note(|state| state.reading += 1);
        let result = call();
        self.note(|state| state.reading -= 1);
        result
    }
}

/// A file that the storage has open.
struct HeldFile(Arc<StallWatchdog>);

impl HeldFile {
    fn new(watchdog: &Arc<StallWatchdog>) -> Self {
        watchdog.note(|state| state.held += 1);
        HeldFile(watchdog.clone())
    }
}

impl Drop for HeldFile {
    fn drop(&mut self) {
        self.0.note(|state| state.held -= 1);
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
        self.watchdog.note(|state| state.asking += 1);
        let entry = self.source.next();
        self.watchdog.note(|state| state.asking -= 1);
        Some(entry?.map(|entry| {
            let kind = match entry.kind {
                SourceEntryKind::File { size, may_vanish, open, reuse } => SourceEntryKind::File {
                    size,
                    may_vanish,
                    open: watched(open, HeldFile::new(&self.watchdog)),
                    reuse,
                },
                other => other,
            };
            SourceEntry { kind, ..entry }
        }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        self.watchdog.note(|state| state.ended = true);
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

    fn offer_reflinker(&mut self, keeper: Arc<dyn Reflinker>) {
        self.source.offer_reflinker(keeper);
    }

    fn base_snapshot(&self) -> Option<&str> {
        self.base.as_deref()
    }
}

fn watched(open: FileOpener, held: HeldFile) -> FileOpener {
    Box::new(move || {
        let inner = held.0.read(open)?;
        Ok(Box::new(WatchedFile { inner, held }))
    })
}

/// The file is closed before it is counted as closed, as a source may wait for that.
struct WatchedFile {
    inner: Box<dyn Read + Send>,
    held: HeldFile,
}

impl Read for WatchedFile {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let WatchedFile { inner, held } = self;
        held.0.read(|| inner.read(buf))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::BaseReuse;
    use mainstay_model::Time;
    use std::thread::sleep;

    const A_WHILE: Duration = Duration::from_millis(100);

    /// Two files of one byte. The second one is slow.
    struct Few(usize);

    struct Slow(u8);

    impl Read for Slow {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            if self.0 == 9 {
                return Ok(0);
            }
            sleep(A_WHILE * u32::from(std::mem::replace(&mut self.0, 9)));
            Ok(buf.len().min(1))
        }
    }

    impl SnapshotSource for Few {
        fn next(&mut self) -> Option<Result<SourceEntry>> {
            self.0 += 1;
            let n = self.0;
            let open: FileOpener = Box::new(move || Ok(Box::new(Slow(if n == 2 { 3 } else { 0 }))));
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
            WatchedSource { source: Box::new(Few(0)), base: None, watchdog: watchdog.clone() };
        assert_eq!(watchdog.idle(), None, "it has not begun");
        let one = file(source.next());
        sleep(A_WHILE);
        assert!(watchdog.idle().is_some_and(|idle| idle >= A_WHILE), "a file is not opened");
        let mut one = one().unwrap();
        assert!(watchdog.idle().is_some_and(|idle| idle < A_WHILE), "it was opened just now");
        let mut all = vec![];
        one.read_to_end(&mut all).unwrap();
        drop(one);
        sleep(A_WHILE);
        assert!(watchdog.idle().is_some_and(|idle| idle >= A_WHILE), "the next is not asked for");
        let mut two = file(source.next())().unwrap();
        let seen = std::thread::scope(|scope| {
            let watch = scope.spawn(|| {
                sleep(A_WHILE * 2);
                watchdog.idle()
            });
            two.read_to_end(&mut all).unwrap();
            watch.join().unwrap()
        });
        assert_eq!(seen, None, "it waits for the source");
        drop(two);
        assert!(source.next().is_none());
        assert!(source.finish().is_ok());
        sleep(A_WHILE);
        assert_eq!(watchdog.idle(), None, "what it does now is its own");
    }

    #[test]
    fn what_was_given_up_gives_nothing() {
        let watchdog = Arc::<StallWatchdog>::default();
        let mut source =
            WatchedSource { source: Box::new(Few(0)), base: None, watchdog: watchdog.clone() };
        let one = file(source.next());
        let two = file(source.next());
        let mut one = one().unwrap();
        watchdog.close();
        assert!(one.read(&mut [0; 4]).is_err());
        assert!(two().is_err());
        assert!(source.next().is_some_and(|entry| entry.is_err()));
        assert!(source.finish().is_err());
    }
}
