//! Passes the bytes of a file from the thread that reads it to the one that stores it. The buffered
//! data is limited by a [`Budget`], which several pipes can share.

use mainstay_drivers::{progress::Progress, storage::FileOpener};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{
    collections::VecDeque,
    io::{self, Read},
    sync::Arc,
    time::{Duration, Instant},
};

/// How often a blocked thread checks whether the work was cancelled.
pub(crate) const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The size of a chunk.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// A limit on the bytes that are buffered.
pub(crate) struct Budget {
    used: Mutex<usize>,
    freed: Condvar,
    limit: usize,
}

impl Budget {
    pub fn new(limit: usize) -> Arc<Budget> {
        Arc::new(Budget { used: Mutex::default(), freed: Condvar::new(), limit })
    }

    /// Reserves buffer space. Returns `None` if there is none within [`CANCEL_POLL_INTERVAL`]. An
    /// empty buffer always has space.
    fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Lease> {
        let is_full = |used: &mut usize| *used > 0 && *used + bytes > self.limit;
        let mut used = self.used.lock();
        self.freed.wait_while_for(&mut used, is_full, CANCEL_POLL_INTERVAL);
        if is_full(&mut used) {
            return None;
        }
        *used += bytes;
        Some(Lease { budget: self.clone(), bytes })
    }

    /// Copies `bytes` to a chunk as soon as there is buffer space. Returns `None` once
    /// `should_stop` is true.
    pub fn chunk(
        self: &Arc<Self>,
        bytes: &[u8],
        should_stop: impl Fn() -> bool,
    ) -> Option<Arc<Chunk>> {
        loop {
            if should_stop() {
                return None;
            }
            if let Some(lease) = self.reserve(bytes.len()) {
                return Some(Arc::new(Chunk { bytes: bytes.to_vec(), _lease: lease }));
            }
        }
    }
}

/// Reserved buffer space, which is released on drop.
struct Lease {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for Lease {
    fn drop(&mut self) {
        *self.budget.used.lock() -= self.bytes;
        self.budget.freed.notify_all();
    }
}

/// A buffered part of a file. Its space is free again when the last pipe has passed it on.
pub(crate) struct Chunk {
    bytes: Vec<u8>,
    _lease: Lease,
}

/// The number of items that wait for a storage, and the time at which it last took one.
pub(crate) struct Backlog(Mutex<BacklogState>);

#[derive(Clone, Copy)]
struct BacklogState {
    count: usize,
    waiting_since: Instant,
}

impl Default for Backlog {
    fn default() -> Self {
        Backlog(Mutex::new(BacklogState { count: 0, waiting_since: Instant::now() }))
    }
}

impl Backlog {
    pub fn add(&self) {
        let BacklogState { count, waiting_since } = &mut *self.0.lock();
        if *count == 0 {
            *waiting_since = Instant::now();
        }
        *count += 1;
    }
    pub fn remove(&self, taken: usize) {
        let BacklogState { count, waiting_since } = &mut *self.0.lock();
        *count = count.saturating_sub(taken);
        *waiting_since = Instant::now();
    }
    /// Returns how long data has been waiting without being taken. Returns `None` if no data is
    /// waiting.
    pub fn idle_time(&self) -> Option<Duration> {
        let BacklogState { count, waiting_since } = *self.0.lock();
        (count > 0).then(|| waiting_since.elapsed())
    }
}

/// Why a pipe was interrupted.
type PipeError = (io::ErrorKind, String);

/// The bytes of one file.
pub(crate) struct Pipe {
    state: Mutex<State>,
    changed: Condvar,
    backlog: Arc<Backlog>,
    /// The reader stops when this is cancelled.
    progress: Progress,
}

#[derive(Default)]
struct State {
    /// Whether the writing side has opened the file.
    open: bool,
    chunks: VecDeque<Arc<Chunk>>,
    /// How the file ended. `None` while more chunks may come.
    end: Option<Result<(), PipeError>>,
    /// Whether the reader is gone.
    closed: bool,
}

impl Pipe {
    pub fn new(backlog: &Arc<Backlog>, progress: &Progress) -> Arc<Pipe> {
        Arc::new(Pipe {
            state: Mutex::default(),
            changed: Condvar::new(),
            backlog: backlog.clone(),
            progress: progress.clone(),
        })
    }

    /// Marks the file as opened.
    pub fn open(&self) {
        self.state.lock().open = true;
        self.changed.notify_all();
    }

    /// Queues a chunk. It is dropped if the pipe has ended or was closed.
    pub fn push(&self, chunk: Arc<Chunk>) {
        let mut state = self.state.lock();
        if !state.closed && state.end.is_none() {
            self.backlog.add();
            state.chunks.push_back(chunk);
        }
        drop(state);
        self.changed.notify_all();
    }

    /// Marks the end of the file, or a read error. Only the first call counts.
    pub fn end(&self, end: Result<(), &io::Error>) {
        let end = end.map_err(|e| (e.kind(), e.to_string()));
        self.state.lock().end.get_or_insert(end);
        self.changed.notify_all();
    }

    /// Ends the pipe and drops its content.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.end.get_or_insert_with(|| {
            Err((io::ErrorKind::BrokenPipe, "it is no longer being sent".into()))
        });
        let unread = std::mem::take(&mut state.chunks);
        drop(state);
        self.backlog.remove(unread.len());
        self.changed.notify_all();
    }

    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Returns an opener that waits until the file was opened, and fails if it could not be.
    pub fn opener(self: Arc<Self>) -> FileOpener {
        let reader = PipeReader { pipe: self, chunk: None };
        Box::new(move || {
            let opened = reader.pipe.wait(|state| state.open || state.end.is_some())?;
            let open_error =
                if opened.open { None } else { opened.end.clone().and_then(Result::err) };
            drop(opened);
            match open_error {
                Some((kind, reason)) => Err(io::Error::new(kind, reason)),
                None => Ok(Box::new(reader) as Box<dyn Read + Send>),
            }
        })
    }

    fn wait(&self, is_ready: impl Fn(&State) -> bool) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state.lock();
        while !is_ready(&state) {
            if self.progress.is_cancelled() {
                return Err(io::Error::other("cancelled"));
            }
            self.changed.wait_for(&mut state, CANCEL_POLL_INTERVAL);
        }
        Ok(state)
    }

    /// Waits for the next chunk. Returns `None` at the end of the file.
    fn take_chunk(&self) -> io::Result<Option<Arc<Chunk>>> {
        let mut state = self.wait(|state| !state.chunks.is_empty() || state.end.is_some())?;
        if let Some(chunk) = state.chunks.pop_front() {
            self.backlog.remove(1);
            return Ok(Some(chunk));
        }
        match &state.end {
            Some(Err((kind, reason))) => Err(io::Error::new(*kind, reason.clone())),
            _ => Ok(None),
        }
    }
}

/// The reading end. Dropping it drops the rest of the file.
struct PipeReader {
    pipe: Arc<Pipe>,
    /// The chunk that is being read, and the offset of its next byte.
    chunk: Option<(Arc<Chunk>, usize)>,
}

impl Read for PipeReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if buf.is_empty() {
            return Ok(0);
        }
        if self.chunk.is_none() {
            self.chunk = self.pipe.take_chunk()?.map(|chunk| (chunk, 0));
        }
        let Some((chunk, offset)) = &mut self.chunk else { return Ok(0) };
        let length = (chunk.bytes.len() - *offset).min(buf.len());
        buf[..length].copy_from_slice(&chunk.bytes[*offset..*offset + length]);
        *offset += length;
        if *offset == chunk.bytes.len() {
            self.chunk = None;
        }
        Ok(length)
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        self.pipe.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn bytes_come_out_as_they_went_in_and_little_lies_between() {
        let budget = Budget::new(1000);
        let backlog = Arc::new(Backlog::default());
        let progress = Progress::default();
        let pipe = Pipe::new(&backlog, &progress);
        let sent: Vec<u8> = (0..100_000u32).map(|n| n as u8).collect();
        let wanted = sent.clone();
        let writing_end = pipe.clone();
        let shared = budget.clone();
        let writer = thread::spawn(move || {
            writing_end.open();
            for part in sent.chunks(300) {
                writing_end.push(shared.chunk(part, || false).unwrap());
                assert!(*shared.used.lock() <= 1000);
            }
            writing_end.end(Ok(()));
        });
        let mut received = vec![];
        pipe.opener()().unwrap().read_to_end(&mut received).unwrap();
        writer.join().unwrap();
        assert_eq!((received, backlog.idle_time(), *budget.used.lock()), (wanted, None, 0));
    }

    #[test]
    fn a_pipe_that_is_closed_holds_up_nobody() {
        let budget = Budget::new(10);
        let backlog = Arc::new(Backlog::default());
        let progress = Progress::default();
        let pipe = Pipe::new(&backlog, &progress);
        let chunk = budget.chunk(&[0; 10], || false).unwrap();
        pipe.push(chunk);
        assert!(backlog.idle_time().is_some());
        assert!(budget.chunk(&[0; 10], || true).is_none(), "full, and told to stop");
        drop(pipe.clone().opener());
        assert!(pipe.is_closed());
        assert!(backlog.idle_time().is_none());
        pipe.push(budget.chunk(&[0; 10], || false).unwrap());
        assert_eq!(*budget.used.lock(), 0);
    }

    #[test]
    fn an_error_comes_out_after_what_was_good() {
        let budget = Budget::new(10);
        let backlog = Arc::new(Backlog::default());
        let progress = Progress::default();
        let pipe = Pipe::new(&backlog, &progress);
        pipe.open();
        pipe.push(budget.chunk(b"good", || false).unwrap());
        let mut reader = pipe.clone().opener()().unwrap();
        pipe.end(Err(&io::Error::other("the disk went bad")));
        let mut good = [0; 4];
        reader.read_exact(&mut good).unwrap();
        assert_eq!(
            (&good, reader.read(&mut [0; 1]).unwrap_err().to_string()),
            (b"good", "the disk went bad".to_string())
        );
        let unopened = Pipe::new(&backlog, &progress);
        progress.cancel();
        assert!(unopened.opener()().is_err());
    }
}
