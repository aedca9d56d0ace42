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
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// The size of a chunk.
pub(crate) const CHUNK: usize = 256 << 10;

/// The most bytes that may be buffered.
pub(crate) struct Budget {
    used: Mutex<usize>,
    freed: Condvar,
    limit: usize,
}

impl Budget {
    pub fn new(limit: usize) -> Arc<Budget> {
        Arc::new(Budget { used: Mutex::default(), freed: Condvar::new(), limit })
    }

    /// Reserves buffer space. `None` if there is none within a tick. An empty buffer always has
    /// space.
    fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Lease> {
        let full = |used: &mut usize| *used > 0 && *used + bytes > self.limit;
        let mut used = self.used.lock();
        self.freed.wait_while_for(&mut used, full, TICK);
        if full(&mut used) {
            return None;
        }
        *used += bytes;
        Some(Lease { budget: self.clone(), bytes })
    }

    /// Copies `bytes` to a chunk as soon as there is buffer space. `None` if `over` says to stop.
    pub fn chunk(self: &Arc<Self>, bytes: &[u8], over: impl Fn() -> bool) -> Option<Arc<Chunk>> {
        loop {
            if over() {
                return None;
            }
            if let Some(lease) = self.reserve(bytes.len()) {
                return Some(Arc::new(Chunk { bytes: bytes.to_vec(), _lease: lease }));
            }
        }
    }
}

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

/// Its buffer space is free again when the last pipe has passed it on.
pub(crate) struct Chunk {
    bytes: Vec<u8>,
    _lease: Lease,
}

/// How many bytes wait for a storage, and when it last took some.
pub(crate) struct Meter(Mutex<(usize, Instant)>);

impl Default for Meter {
    fn default() -> Self {
        Meter(Mutex::new((0, Instant::now())))
    }
}

impl Meter {
    pub fn offered(&self) {
        let mut state = self.0.lock();
        if state.0 == 0 {
            state.1 = Instant::now();
        }
        state.0 += 1;
    }
    pub fn taken(&self, count: usize) {
        let mut state = self.0.lock();
        *state = (state.0.saturating_sub(count), Instant::now());
    }
    /// How long data has been waiting without being taken.
    pub fn idle(&self) -> Option<Duration> {
        let state = self.0.lock();
        (state.0 > 0).then(|| state.1.elapsed())
    }
}

/// Why a pipe was interrupted.
type Broken = (io::ErrorKind, String);

/// The bytes of one file.
pub(crate) struct Pipe {
    state: Mutex<State>,
    changed: Condvar,
    meter: Arc<Meter>,
    /// Lets the reader stop when the work is cancelled.
    progress: Progress,
}

#[derive(Default)]
struct State {
    open: bool,
    chunks: VecDeque<Arc<Chunk>>,
    end: Option<Result<(), Broken>>,
    /// The reader is gone.
    closed: bool,
}

impl Pipe {
    pub fn new(meter: &Arc<Meter>, progress: &Progress) -> Arc<Pipe> {
        Arc::new(Pipe {
            state: Mutex::default(),
            changed: Condvar::new(),
            meter: meter.clone(),
            progress: progress.clone(),
        })
    }

    /// The file was opened.
    pub fn open(&self) {
        self.state.lock().open = true;
        self.changed.notify_all();
    }

    pub fn push(&self, chunk: Arc<Chunk>) {
        let mut state = self.state.lock();
        if !state.closed && state.end.is_none() {
            self.meter.offered();
            state.chunks.push_back(chunk);
        }
        drop(state);
        self.changed.notify_all();
    }

    /// The file has ended. Only the first call counts.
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
        let left = std::mem::take(&mut state.chunks);
        drop(state);
        self.meter.taken(left.len());
        self.changed.notify_all();
    }

    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Waits until the file was opened; an error if that failed.
    pub fn opener(self: Arc<Self>) -> FileOpener {
        let reader = Reader { pipe: self, chunk: None };
        Box::new(move || {
            let there = reader.pipe.wait(|s| s.open || s.end.is_some())?;
            let broken = there.end.clone().and_then(Result::err).filter(|_| !there.open);
            drop(there);
            broken.map_or(Ok(Box::new(reader) as Box<dyn Read + Send>), |(kind, reason)| {
                Err(io::Error::new(kind, reason))
            })
        })
    }

    fn wait(&self, until: impl Fn(&State) -> bool) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state.lock();
        while !until(&state) {
            if self.progress.is_cancelled() {
                return Err(io::Error::other("cancelled"));
            }
            self.changed.wait_for(&mut state, TICK);
        }
        Ok(state)
    }

    fn take(&self) -> io::Result<Option<Arc<Chunk>>> {
        let mut state = self.wait(|s| !s.chunks.is_empty() || s.end.is_some())?;
        if let Some(chunk) = state.chunks.pop_front() {
            self.meter.taken(1);
            return Ok(Some(chunk));
        }
        match &state.end {
            Some(Err((kind, reason))) => Err(io::Error::new(*kind, reason.clone())),
            _ => Ok(None),
        }
    }
}

/// The reading end. Dropping it drops the rest of the file.
struct Reader {
    pipe: Arc<Pipe>,
    chunk: Option<(Arc<Chunk>, usize)>,
}

impl Read for Reader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if buf.is_empty() {
            return Ok(0);
        }
        if self.chunk.is_none() {
            self.chunk = self.pipe.take()?.map(|c| (c, 0));
        }
        let Some((chunk, at)) = &mut self.chunk else { return Ok(0) };
        let n = (chunk.bytes.len() - *at).min(buf.len());
        buf[..n].copy_from_slice(&chunk.bytes[*at..*at + n]);
        *at += n;
        if *at == chunk.bytes.len() {
            self.chunk = None;
        }
        Ok(n)
    }
}

impl Drop for Reader {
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
        let meter = Arc::new(Meter::default());
        let progress = Progress::default();
        let pipe = Pipe::new(&meter, &progress);
        let sent: Vec<u8> = (0..100_000u32).map(|n| n as u8).collect();
        let wanted = sent.clone();
        let into = pipe.clone();
        let shared = budget.clone();
        let writer = thread::spawn(move || {
            into.open();
            for part in sent.chunks(300) {
                into.push(shared.chunk(part, || false).unwrap());
                assert!(*shared.used.lock() <= 1000);
            }
            into.end(Ok(()));
        });
        let mut out = vec![];
        pipe.opener()().unwrap().read_to_end(&mut out).unwrap();
        writer.join().unwrap();
        assert_eq!((out, meter.idle(), *budget.used.lock()), (wanted, None, 0));
    }

    #[test]
    fn a_pipe_that_is_closed_holds_up_nobody() {
        let budget = Budget::new(10);
        let meter = Arc::new(Meter::default());
        let progress = Progress::default();
        let pipe = Pipe::new(&meter, &progress);
        let chunk = budget.chunk(&[0; 10], || false).unwrap();
        pipe.push(chunk);
        assert!(meter.idle().is_some());
        assert!(budget.chunk(&[0; 10], || true).is_none(), "full, and told to stop");
        drop(pipe.clone().opener());
        assert!(pipe.is_closed());
        assert!(meter.idle().is_none());
        pipe.push(budget.chunk(&[0; 10], || false).unwrap());
        assert_eq!(*budget.used.lock(), 0);
    }

    #[test]
    fn an_error_comes_out_after_what_was_good() {
        let budget = Budget::new(10);
        let meter = Arc::new(Meter::default());
        let progress = Progress::default();
        let pipe = Pipe::new(&meter, &progress);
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
        let waits = Pipe::new(&meter, &progress);
        progress.cancel();
        assert!(waits.opener()().is_err());
    }
}
