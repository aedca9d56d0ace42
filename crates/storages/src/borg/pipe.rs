//! Named pipes that notice when the program at the other end is gone.

use parking_lot::Mutex;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{CWD, FileType, Mode, mknodat},
    io::Errno,
};
use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Returns whether the caller has cancelled the run.
pub type CancelCheck = Arc<dyn Fn() -> bool + Send + Sync>;

/// The state that the pipes to one run of a program share.
#[derive(Clone)]
pub struct PipeSession {
    has_ended: Arc<AtomicBool>,
    cancel_check: CancelCheck,
    open_pipes: Arc<Mutex<Vec<File>>>,
}

impl PipeSession {
    pub fn new(cancel_check: CancelCheck) -> Self {
        PipeSession { has_ended: Arc::default(), cancel_check, open_pipes: Arc::default() }
    }
    /// Records that the program has ended.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }
    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
    /// Whether the caller no longer needs the result.
    pub fn is_cancelled(&self) -> bool {
        (self.cancel_check)()
    }
    /// Keeps a pipe open until the program was killed. Closing it would look like the regular end
    /// of its data.
    pub fn keep_open(&self, pipe: Writer) {
        self.open_pipes.lock().push(pipe.file);
    }
    fn require_running(&self) -> io::Result<()> {
        match self.has_ended() || self.is_cancelled() {
            true => Err(io::ErrorKind::BrokenPipe.into()),
            false => Ok(()),
        }
    }
}

/// Creates a named pipe.
pub fn create(path: &Path, mode: u32) -> io::Result<()> {
    mknodat(CWD, path, FileType::Fifo, Mode::from_bits_truncate(mode), 0)?;
    Ok(())
}

const NONBLOCK: i32 = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// Waits up to [`POLL_TIMEOUT`] for `events`, and returns those that occurred.
fn poll_file(file: &File, events: PollFlags) -> io::Result<PollFlags> {
    let mut fds = [PollFd::new(file, events)];
    match poll(&mut fds, Some(&POLL_TIMEOUT)) {
        Ok(_) => Ok(fds[0].revents()),
        Err(Errno::INTR) => Ok(PollFlags::empty()),
        Err(e) => Err(e.into()),
    }
}

pub struct Writer {
    file: File,
    session: PipeSession,
}

impl Writer {
    /// Waits until the program has opened the pipe for reading, and opens it.
    pub fn open(path: &Path, session: &PipeSession) -> io::Result<Self> {
        let mut pause = Duration::from_micros(50);
        loop {
            match OpenOptions::new().write(true).custom_flags(NONBLOCK).open(path) {
                Ok(file) => return Ok(Writer { file, session: session.clone() }),
                // The pipe has no reader yet.
                Err(e) if e.raw_os_error() == Some(Errno::NXIO.raw_os_error()) => {}
                Err(e) => return Err(e),
            }
            session.require_running()?;
            std::thread::sleep(pause);
            pause = (pause * 2).min(Duration::from_millis(4));
        }
    }
}

impl Write for Writer {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        loop {
            match self.file.write(buf) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            poll_file(&self.file, PollFlags::OUT)?;
            self.session.require_running()?;
        }
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub struct Reader {
    file: File,
    session: PipeSession,
}

impl Reader {
    pub fn open(path: &Path, session: &PipeSession) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).custom_flags(NONBLOCK).open(path)?;
        Ok(Reader { file, session: session.clone() })
    }
}

impl Read for Reader {
    /// Returns 0 only when the program has closed the pipe or has ended. A plain read would also
    /// return 0 before the program has opened the pipe.
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            if self.session.is_cancelled() {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            // Read the flag before polling, so that data written just before the end is not missed.
            let has_ended = self.session.has_ended();
            let events = poll_file(&self.file, PollFlags::IN)?;
            if events.intersects(PollFlags::IN | PollFlags::HUP) {
                match self.file.read(buf) {
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                    result => return result,
                }
            } else if has_ended {
                return Ok(0);
            }
        }
    }
}
