//! Forwards a session's bytes and shows them to its protocol tracker (`SessionTracker`). All state
//! is kept here, so polling can stop at any moment and resume with another node.

use super::session::BUFFER_BYTES;
use mainstay_drivers::sessions::{Duplex, SessionMobility, SessionTracker};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::ReadBuf;

pub(super) struct Pump {
    pub(super) tracker: Box<dyn SessionTracker>,
    to_node: PumpBuffer,
    to_client: PumpBuffer,
}

impl Pump {
    pub(super) fn new(tracker: Box<dyn SessionTracker>) -> Pump {
        Pump { tracker, to_node: PumpBuffer::new(), to_client: PumpBuffer::new() }
    }

    /// Forwards bytes, and is ready with `None` when the session has ended. During a pause, `known`
    /// is the session's last mobility, and this is ready with the new one when it changes.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut dyn Duplex,
        node: &mut dyn Duplex,
        known: Option<SessionMobility>,
    ) -> Poll<Option<SessionMobility>> {
        loop {
            let up = self
                .to_node
                .step(cx, client, node, |bytes| self.tracker.client_sent(bytes, known.is_some()));
            let down = self.to_client.step(cx, node, client, |bytes| {
                self.tracker.node_sent(bytes);
                bytes.len()
            });
            match (up, down) {
                (Err(_), _) | (_, Err(_)) => return Poll::Ready(None),
                _ if self.to_node.is_shut && self.to_client.is_shut => return Poll::Ready(None),
                _ if known.is_some_and(|known| known != self.mobility()) => {
                    return Poll::Ready(Some(self.mobility()));
                }
                (Ok(false), Ok(false)) => return Poll::Pending,
                _ => {}
            }
        }
    }

    fn mobility(&self) -> SessionMobility {
        match self.tracker.mobility() {
            SessionMobility::Idle if !self.to_node.is_idle() || !self.to_client.is_idle() => {
                SessionMobility::Busy
            }
            mobility => mobility,
        }
    }
}

/// The buffer of one direction. Bytes up to `written` were forwarded, those up to `cleared` may be
/// forwarded, and the rest up to `read` is held back.
struct PumpBuffer {
    buffer: Box<[u8]>,
    written: usize,
    cleared: usize,
    read: usize,
    needs_flush: bool,
    has_ended: bool,
    is_shut: bool,
}

impl PumpBuffer {
    fn new() -> PumpBuffer {
        PumpBuffer {
            buffer: vec![0; BUFFER_BYTES].into(),
            written: 0,
            cleared: 0,
            read: 0,
            needs_flush: false,
            has_ended: false,
            is_shut: false,
        }
    }

    fn is_idle(&self) -> bool {
        self.written == self.cleared && !self.needs_flush && !self.has_ended
    }

    /// Reads and writes what it can without blocking. Returns whether any bytes moved.
    fn step(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut dyn Duplex,
        to: &mut dyn Duplex,
        clear: impl FnOnce(&mut [u8]) -> usize,
    ) -> io::Result<bool> {
        let mut has_moved = false;
        if self.written == self.read && !self.has_ended {
            let mut buffer = ReadBuf::new(&mut self.buffer);
            if Pin::new(from).poll_read(cx, &mut buffer)?.is_ready() {
                self.read = buffer.filled().len();
                self.written = 0;
                self.cleared = 0;
                self.has_ended = self.read == 0;
                has_moved = true;
            }
        }
        if self.cleared < self.read {
            self.cleared += clear(&mut self.buffer[self.cleared..self.read]);
        }
        if self.written < self.cleared {
            match Pin::new(&mut *to).poll_write(cx, &self.buffer[self.written..self.cleared])? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(n) => {
                    self.written += n;
                    self.needs_flush = true;
                    has_moved = true;
                }
                Poll::Pending => {}
            }
        }
        if self.needs_flush {
            self.needs_flush = Pin::new(&mut *to).poll_flush(cx)?.is_pending();
        }
        if self.has_ended && !self.needs_flush && !self.is_shut {
            self.is_shut = Pin::new(to).poll_shutdown(cx)?.is_ready();
        }
        Ok(has_moved)
    }
}
