//! Object names as raw bytes. The server stores a name in the encoding of the session that created
//! it: a database created from a LATIN1 database may have a name that is not valid UTF-8, and a
//! `SQL_ASCII` database can hold names in any encoding.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Refuses a name that the server would truncate.
pub(super) fn validate_length(name: &str) -> mainstay_drivers::Result<()> {
    if name.len() > 63 {
        Err(mainstay_engine_support::users::too_long(name, "63 bytes"))
    } else {
        Ok(())
    }
}

/// The name of a database or another object, in the bytes that the server has stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(Vec<u8>);

impl Name {
    pub fn new(bytes: &[u8]) -> Name {
        Name(bytes.to_vec())
    }

    pub fn as_str(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok()
    }

    /// Returns an ASCII name of the same length, for the client library, which accepts only UTF-8.
    pub fn placeholder(&self) -> String {
        self.0.iter().map(|b| if b.is_ascii() { *b as char } else { '?' }).collect()
    }
}

/// Shows bytes that are not valid UTF-8 as `\xe9`.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.0.utf8_chunks() {
            f.write_str(chunk.valid())?;
            chunk.invalid().iter().try_for_each(|byte| write!(f, "\\x{byte:02x}"))?;
        }
        Ok(())
    }
}

/// A connection that puts the raw bytes of a database name into the startup message. The client
/// library accepts only UTF-8, so it gets a placeholder of the same length, which this stream
/// replaces.
pub(super) struct RawNameStream<S> {
    stream: S,
    name: Name,
    has_startup_message: bool,
    /// The startup message with the raw name. Its first `sent` bytes are written already.
    startup_message: Vec<u8>,
    sent: usize,
}

impl<S> RawNameStream<S> {
    pub fn new(stream: S, name: Name) -> RawNameStream<S> {
        RawNameStream { stream, name, has_startup_message: false, startup_message: vec![], sent: 0 }
    }

    fn patch_startup_message(&mut self, message: &[u8]) {
        let key = b"database\0".as_slice();
        let placeholder = self.name.placeholder();
        let field = [key, placeholder.as_bytes(), b"\0"].concat();
        self.startup_message = message.to_vec();
        self.has_startup_message = true;
        if let Some(offset) = message.windows(field.len()).position(|w| w == field) {
            let offset = offset + key.len();
            self.startup_message[offset..offset + self.name.0.len()].copy_from_slice(&self.name.0);
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RawNameStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        // The first write is the whole startup message. Its patched copy has the same length, and
        // is sent in its place. Everything after it passes unchanged.
        if !this.has_startup_message {
            this.patch_startup_message(buf);
        }
        if this.sent == this.startup_message.len() {
            return Pin::new(&mut this.stream).poll_write(cx, buf);
        }
        let written =
            ready!(Pin::new(&mut this.stream).poll_write(cx, &this.startup_message[this.sent..]))?;
        this.sent += written;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RawNameStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    #[test]
    fn what_is_no_text_is_shown_escaped() {
        assert_eq!(Name::new("café".as_bytes()).to_string(), "café");
        assert_eq!(Name::new(b"caf\xe9 1").to_string(), "caf\\xe9 1");
        assert_eq!(
            (Name::new(b"caf\xe9").placeholder().as_str(), Name::new(b"caf\xe9").as_str()),
            ("caf?", None)
        );
    }

    #[tokio::test]
    async fn the_first_message_has_the_name_itself() {
        let mut stream = RawNameStream::new(vec![], Name::new(b"caf\xe9"));
        stream.write_all(b"user\0caf?\0database\0caf?\0\0").await.unwrap();
        stream.write_all(b"database\0caf?\0").await.unwrap();
        assert_eq!(stream.stream, b"user\0caf?\0database\0caf\xe9\0\0database\0caf?\0");
    }
}
