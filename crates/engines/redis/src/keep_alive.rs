//! Keeps a snapshot connection alive while its reader stalls.
//!
//! The server disconnects a replica that reads nothing for `repl-timeout`, and a slow or
//! rate-limited storage can stall for longer. So whenever the reader has been idle for a while, a
//! thread reads a little ahead into a buffer.

use parking_lot::{Condvar, Mutex};
use std::{
    io::{self, ErrorKind, Read, Write},
    os::unix::net::UnixStream,
    sync::Arc,
    time::{Duration, Instant},
};

/// How much is read ahead at a time. It is more than the socket's buffer, which accepts new bytes
/// only when it is mostly empty.
const READ_AHEAD_BYTES: usize = 256 << 10;
/// The limit of the buffer, which lasts for some hours of a stalled reader.
const MAX_BUFFERED_BYTES: usize = 128 << 20;

pub(super) struct KeepAliveReader(Arc<KeepAliveShared>);

struct KeepAliveShared {
    state: Mutex<State>,
    closed: Condvar,
}

struct State {
    stream: UnixStream,
    /// The bytes that were read ahead. Those before `consumed` were passed to the reader already.
    ahead: Vec<u8>,
    consumed: usize,
    last_read: Instant,
    is_closed: bool,
}

impl KeepAliveShared {
    /// Reads ahead whenever the reader has been idle for `interval`, until the connection is
    /// closed.
    fn read_ahead_while_idle(&self, interval: Duration) {
        let mut state = self.state.lock();
        while !state.is_closed {
            let wait = interval.saturating_sub(state.last_read.elapsed());
            if wait.is_zero() {
                // The reader will get any error of the connection itself.
                let _ = state.read_ahead();
                state.last_read = Instant::now();
                continue;
            }
            self.closed.wait_for(&mut state, wait);
        }
    }
}

impl State {
    fn read_ahead(&mut self) -> io::Result<()> {
        self.stream.set_nonblocking(true)?;
        let mut buffer = vec![0; 64 << 10];
        let mut read = 0;
        while read < READ_AHEAD_BYTES && self.ahead.len() < MAX_BUFFERED_BYTES {
            match self.stream.read(&mut buffer) {
                Ok(n @ 1..) => {
                    self.ahead.extend_from_slice(&buffer[..n]);
                    read += n;
                }
                Ok(0) => break,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        self.stream.set_nonblocking(false)
    }
}

impl KeepAliveReader {
    /// `interval` must be well below the server's `repl-timeout`.
    pub fn new(stream: UnixStream, interval: Duration) -> io::Result<KeepAliveReader> {
        let state = State {
            stream,
            ahead: vec![],
            consumed: 0,
            last_read: Instant::now(),
            is_closed: false,
        };
        let shared = Arc::new(KeepAliveShared { state: Mutex::new(state), closed: Condvar::new() });
        let thread_shared = shared.clone();
        std::thread::Builder::new()
            .name("snapshot-keeper".into())
            .spawn(move || thread_shared.read_ahead_while_idle(interval))?;
        Ok(KeepAliveReader(shared))
    }
}

impl Read for KeepAliveReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut state = self.0.state.lock();
        let n = if state.consumed < state.ahead.len() {
            let n = (&state.ahead[state.consumed..]).read(buf)?;
            state.consumed += n;
            n
        } else {
            state.ahead = vec![];
            state.consumed = 0;
            state.stream.read(buf)?
        };
        state.last_read = Instant::now();
        Ok(n)
    }
}

impl Write for KeepAliveReader {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.0.state.lock().stream.write(buf)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.state.lock().stream.flush()
    }
}

impl Drop for KeepAliveReader {
    /// Shuts the socket down, so that the server notices at once, even if the thread still holds
    /// it.
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        let _ = state.stream.shutdown(std::net::Shutdown::Both);
        drop(state);
        self.0.closed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The writer fails if it cannot write anything for 400 ms.
    #[test]
    fn the_other_side_goes_on_writing_while_nobody_reads() {
        let (mut server, client) = UnixStream::pair().unwrap();
        let expected: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
        let sent = expected.clone();
        let writing = std::thread::spawn(move || {
            server.set_write_timeout(Some(Duration::from_millis(400))).unwrap();
            server.write_all(&sent)
        });
        let mut client = KeepAliveReader::new(client, Duration::from_millis(50)).unwrap();
        let mut read = vec![0; 100_000];
        client.read_exact(&mut read).unwrap();
        std::thread::sleep(Duration::from_millis(1000));
        client.read_to_end(&mut read).unwrap();
        writing.join().unwrap().expect("it was never kept waiting for long");
        assert!(read == expected, "in its order, and nothing twice");
    }
}
