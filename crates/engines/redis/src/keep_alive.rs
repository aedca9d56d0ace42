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

/// More than a socket holds: it takes new bytes only when most of what it held is gone.
const LITTLE: usize = 256 << 10;
/// So much read ahead is some hours of a reader that never comes back.
const MOST: usize = 128 << 20;

pub(super) struct KeepAliveReader(Arc<KeepAliveShared>);

struct KeepAliveShared {
    state: Mutex<State>,
    closed: Condvar,
}

struct State {
    stream: UnixStream,
    /// What was read ahead, from `given` on.
    ahead: Vec<u8>,
    given: usize,
    last: Instant,
    is_closed: bool,
}

impl KeepAliveShared {
    /// Ends with the connection.
    fn keep(&self, every: Duration) {
        let mut state = self.state.lock();
        while !state.is_closed {
            let wait = every.saturating_sub(state.last.elapsed());
            if wait.is_zero() {
                // Whatever is wrong with the connection its reader finds by itself.
                let _ = state.read_ahead();
                state.last = Instant::now();
                continue;
            }
            self.closed.wait_for(&mut state, wait);
        }
    }
}

impl State {
    fn read_ahead(&mut self) -> io::Result<()> {
        self.stream.set_nonblocking(true)?;
        let mut room = vec![0; 64 << 10];
        let mut read = 0;
        while read < LITTLE && self.ahead.len() < MOST {
            match self.stream.read(&mut room) {
                Ok(n @ 1..) => {
                    self.ahead.extend_from_slice(&room[..n]);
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
    /// `every` is well below what the server allows.
    pub fn new(stream: UnixStream, every: Duration) -> io::Result<KeepAliveReader> {
        let state =
            State { stream, ahead: vec![], given: 0, last: Instant::now(), is_closed: false };
        let shared = Arc::new(KeepAliveShared { state: Mutex::new(state), closed: Condvar::new() });
        let keeper = shared.clone();
        std::thread::Builder::new()
            .name("snapshot-keeper".into())
            .spawn(move || keeper.keep(every))?;
        Ok(KeepAliveReader(shared))
    }
}

impl Read for KeepAliveReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut state = self.0.state.lock();
        let n = if state.given < state.ahead.len() {
            let n = (&state.ahead[state.given..]).read(buf)?;
            state.given += n;
            n
        } else {
            (state.ahead, state.given) = (vec![], 0);
            state.stream.read(buf)?
        };
        state.last = Instant::now();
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
    /// The server hears of it at once, whatever the keeper does.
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

    /// The other side counts for how long it could not write anything.
    #[test]
    fn the_other_side_goes_on_writing_while_nobody_reads() {
        let (mut server, client) = UnixStream::pair().unwrap();
        let all: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
        let sent = all.clone();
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
        assert!(read == all, "in its order, and nothing twice");
    }
}
