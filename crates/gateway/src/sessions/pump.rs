//! Forwards a session's bytes and shows them to its protocol tracker (`SessionTracker`). All state
//! is kept here, so polling can stop at any moment and resume with another node.
//!
//! A session's *mobility* says whether it can move to another node now: it is idle, busy, or pinned
//! to its node permanently.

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

/// Why [`Pump::poll`] has stopped forwarding.
pub(super) enum PumpEvent {
    SessionEnded,
    MobilityChanged(SessionMobility),
}

impl Pump {
    pub(super) fn new(tracker: Box<dyn SessionTracker>) -> Pump {
        Pump { tracker, to_node: PumpBuffer::new(), to_client: PumpBuffer::new() }
    }

    /// Forwards bytes until the session ends. `last_mobility` is set only while the session is
    /// being paused for a switchover. Forwarding then also stops when the mobility differs from it.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut dyn Duplex,
        node: &mut dyn Duplex,
        last_mobility: Option<SessionMobility>,
    ) -> Poll<PumpEvent> {
        loop {
            let moved_to_node = self.to_node.step(cx, client, node, |bytes| {
                self.tracker.client_sent(bytes, last_mobility.is_some())
            });
            let moved_to_client = self.to_client.step(cx, node, client, |bytes| {
                self.tracker.node_sent(bytes);
                bytes.len()
            });
            match (moved_to_node, moved_to_client) {
                (Err(_), _) | (_, Err(_)) => return Poll::Ready(PumpEvent::SessionEnded),
                _ if self.to_node.is_shut_down && self.to_client.is_shut_down => {
                    return Poll::Ready(PumpEvent::SessionEnded);
                }
                _ if last_mobility
                    .is_some_and(|last_mobility| last_mobility != self.mobility()) =>
                {
                    return Poll::Ready(PumpEvent::MobilityChanged(self.mobility()));
                }
                (Ok(false), Ok(false)) => return Poll::Pending,
                _ => {}
            }
        }
    }

    /// Returns the tracker's mobility, except that a session is busy while bytes are still on their
    /// way.
    fn mobility(&self) -> SessionMobility {
        match self.tracker.mobility() {
            SessionMobility::Idle if !self.to_node.is_idle() || !self.to_client.is_idle() => {
                SessionMobility::Busy
            }
            mobility => mobility,
        }
    }
}

/// The buffer of one direction. Bytes up to `written` were forwarded, those up to `released` may be
/// forwarded, and the rest up to `read` is held back by the tracker.
struct PumpBuffer {
    buffer: Box<[u8]>,
    written: usize,
    released: usize,
    read: usize,
    needs_flush: bool,
    is_at_eof: bool,
    is_shut_down: bool,
}

impl PumpBuffer {
    fn new() -> PumpBuffer {
        PumpBuffer {
            buffer: vec![0; BUFFER_BYTES].into(),
            written: 0,
            released: 0,
            read: 0,
            needs_flush: false,
            is_at_eof: false,
            is_shut_down: false,
        }
    }

    fn is_idle(&self) -> bool {
        self.written == self.released && !self.needs_flush && !self.is_at_eof
    }

    /// Reads and writes what it can without blocking. Returns whether any bytes moved. `release`
    /// gets the bytes that are not released yet, and returns how many of them may be forwarded.
    fn step(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut dyn Duplex,
        to: &mut dyn Duplex,
        release: impl FnOnce(&mut [u8]) -> usize,
    ) -> io::Result<bool> {
        let mut has_moved = false;
        if self.written == self.read && !self.is_at_eof {
            let mut buffer = ReadBuf::new(&mut self.buffer);
            if Pin::new(from).poll_read(cx, &mut buffer)?.is_ready() {
                self.read = buffer.filled().len();
                self.written = 0;
                self.released = 0;
                self.is_at_eof = self.read == 0;
                has_moved = true;
            }
        }
        if self.released < self.read {
            self.released += release(&mut self.buffer[self.released..self.read]);
        }
        if self.written < self.released {
            match Pin::new(&mut *to).poll_write(cx, &self.buffer[self.written..self.released])? {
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
        if self.is_at_eof && !self.needs_flush && !self.is_shut_down {
            self.is_shut_down = Pin::new(to).poll_shutdown(cx)?.is_ready();
        }
        Ok(has_moved)
    }
}
