//! Shows the first bytes of a session to its engine, until the outcome of the login is known. It
//! never changes or delays a byte.

use mainstay_drivers::engine::{LoginProgress, LoginReader};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// At most this much of each direction is kept.
const MAX_BYTES: usize = 16 * 1024;

/// Gets the name of the user that has logged in, or `None` if the login is unreadable.
type Recorder = Box<dyn Fn(Option<String>) + Send + Sync>;

pub(crate) struct LoginWatch {
    read: LoginReader,
    record: Recorder,
    from_client: Vec<u8>,
    from_node: Vec<u8>,
}

impl LoginWatch {
    pub(crate) fn new(read: LoginReader, record: Recorder) -> LoginWatch {
        LoginWatch { read, record, from_client: vec![], from_node: vec![] }
    }

    /// Adds further bytes of each direction, and returns whether the watch is over. A refused login
    /// is not recorded, because its name may be a password in the wrong field.
    #[cold]
    pub(crate) fn observe(&mut self, from_client: &[u8], from_node: &[u8]) -> bool {
        append(&mut self.from_client, from_client);
        append(&mut self.from_node, from_node);
        match (self.read)(&self.from_client, &self.from_node) {
            LoginProgress::Pending if self.from_node.len() < MAX_BYTES => return false,
            LoginProgress::Pending | LoginProgress::Unreadable => (self.record)(None),
            LoginProgress::Accepted(user) => (self.record)(Some(user)),
            LoginProgress::Refused => {}
        }
        true
    }
}

fn append(kept: &mut Vec<u8>, bytes: &[u8]) {
    let length = bytes.len().min(MAX_BYTES - kept.len());
    kept.extend_from_slice(&bytes[..length]);
}

/// A connection to a node, whose login can be watched.
pub(crate) struct Watched<S> {
    pub(super) inner: S,
    /// This is set only during a login.
    watch: Option<Box<LoginWatch>>,
}

impl<S> Watched<S> {
    pub(crate) fn new(inner: S) -> Self {
        Watched { inner, watch: None }
    }

    pub(crate) fn watch_login(&mut self, watch: LoginWatch) {
        self.watch = Some(Box::new(watch));
    }

    #[inline]
    fn observe(&mut self, from_client: &[u8], from_node: &[u8]) {
        if self.watch.as_mut().is_some_and(|watch| watch.observe(from_client, from_node)) {
            self.watch = None;
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
        self.observe(&[], &buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
        self.observe(&bytes[..written], &[]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
