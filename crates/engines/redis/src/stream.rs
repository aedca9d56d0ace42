//! Receives an RDB snapshot as a replica does. The server forks, streams the snapshot as fast as it
//! is read, and keeps serving clients.
//!
//! The stream ends either after an announced length, or with an announced 40-byte marker that is
//! not part of the file. A connection that closes before that is an error, never the end of the
//! file.

use crate::{
    archive::entries::encode,
    keep_alive::KeepAliveReader,
    rdb::{Header, RdbVerifier},
};
use mainstay_drivers::progress::Progress;
use mainstay_model::{Secret, node::WalPosition};
use std::{
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// While the server prepares the snapshot, it sends a newline every second. It has failed if it is
/// silent for this long.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
const MARKER_BYTES: usize = 40;
const BUFFER_BYTES: usize = 256 * 1024;
/// No line that the server sends before the snapshot is longer.
const MAX_LINE_BYTES: usize = 1024;

/// Receives the header when the snapshot has been read to its end and is intact.
pub(super) type VerifiedHeader = Arc<OnceLock<Header>>;

/// How the end of the snapshot is recognized.
enum Framing {
    Marker([u8; MARKER_BYTES]),
    /// The number of bytes that the server has still to send.
    Length(u64),
}

/// Reads the RDB file from a replication connection, and verifies it on the way.
pub(super) struct SnapshotStream {
    connection: KeepAliveReader,
    buffer: Box<[u8]>,
    /// `buffer[start..end]` has the bytes that were received and not consumed yet.
    start: usize,
    end: usize,
    framing: Framing,
    /// Whether the last byte of the file has been received.
    is_complete: bool,
    verifier: RdbVerifier,
    verified_header: VerifiedHeader,
    progress: Progress,
}

impl SnapshotStream {
    /// Connects and logs in, without requesting the snapshot yet. If the reader stalls, the
    /// connection is read ahead at `keep_alive_interval`.
    pub fn connect(
        socket: &Path,
        (user, password): (&str, &Secret),
        keep_alive_interval: Duration,
        progress: Progress,
        verified_header: VerifiedHeader,
    ) -> io::Result<SnapshotStream> {
        let connection = UnixStream::connect(socket)?;
        connection.set_read_timeout(Some(SILENCE_TIMEOUT))?;
        connection.set_write_timeout(Some(SILENCE_TIMEOUT))?;
        let mut stream = SnapshotStream {
            connection: KeepAliveReader::new(connection, keep_alive_interval)?,
            buffer: vec![0; BUFFER_BYTES].into(),
            start: 0,
            end: 0,
            framing: Framing::Length(0),
            is_complete: false,
            verifier: RdbVerifier::default(),
            verified_header,
            progress,
        };
        stream.run_command(&["AUTH", user, password.reveal()])?;
        stream.run_command(&["REPLCONF", "capa", "eof"])?;
        stream.run_command(&["REPLCONF", "rdb-only", "1"])?;
        Ok(stream)
    }

    /// Announces the replica's version. Valkey writes the snapshot in that version's format, and
    /// fails at a value that the format cannot hold.
    pub fn announce_version(&mut self, version: &str) -> io::Result<()> {
        self.run_command(&["REPLCONF", "version", version])
    }

    /// Requests the snapshot, and returns when it has begun. Later writes are not in it.
    pub fn begin(mut self) -> io::Result<SnapshotStream> {
        self.send(&["SYNC"])?;
        self.receive_announcement()
    }

    /// Like [`SnapshotStream::begin`], but first passes the snapshot's position to `on_fork`.
    pub fn begin_at_position(
        mut self,
        on_fork: impl FnOnce(WalPosition),
    ) -> io::Result<SnapshotStream> {
        self.send(&["PSYNC", "?", "-1"])?;
        let reply = self.read_reply()?;
        let position = reply.strip_prefix("+FULLRESYNC ").and_then(|rest| {
            let (id, offset) = rest.split_once(' ')?;
            Some(WalPosition::from_bytes(id, offset, offset.parse().ok()?))
        });
        on_fork(position.ok_or_else(|| rejection_error("PSYNC", &reply))?);
        self.receive_announcement()
    }

    fn receive_announcement(mut self) -> io::Result<SnapshotStream> {
        self.framing = self.read_announcement()?;
        self.account_for_buffered_bytes();
        Ok(self)
    }

    fn send(&mut self, words: &[&str]) -> io::Result<()> {
        self.connection.write_all(encode(words).as_bytes())
    }

    /// Sends a command that must get a status reply.
    fn run_command(&mut self, words: &[&str]) -> io::Result<()> {
        self.send(words)?;
        let reply = self.read_line()?;
        if reply.starts_with('+') { Ok(()) } else { Err(rejection_error(words[0], &reply)) }
    }

    fn read_line(&mut self) -> io::Result<String> {
        loop {
            if let Some(n) = self.buffer[self.start..self.end].iter().position(|b| *b == b'\n') {
                let line = String::from_utf8_lossy(&self.buffer[self.start..self.start + n])
                    .trim_end()
                    .to_string();
                self.start += n + 1;
                return Ok(line);
            }
            if self.end - self.start > MAX_LINE_BYTES {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the answer of the server is too long",
                ));
            }
            self.fill(BUFFER_BYTES)?;
        }
    }

    /// Reads the next line that is not empty.
    fn read_reply(&mut self) -> io::Result<String> {
        loop {
            let line = self.read_line()?;
            if !line.is_empty() {
                return Ok(line);
            }
        }
    }

    /// Reads the line that precedes the snapshot: its length, or its end marker.
    fn read_announcement(&mut self) -> io::Result<Framing> {
        let line = self.read_reply()?;
        let framing = match line.strip_prefix("$EOF:") {
            Some(marker) => marker.as_bytes().try_into().ok().map(Framing::Marker),
            None => line.strip_prefix('$').and_then(|n| n.parse().ok()).map(Framing::Length),
        };
        framing.ok_or_else(|| rejection_error("SYNC", &line))
    }

    /// Accounts for the bytes after the announcement that are in the buffer already. They may be
    /// the whole file.
    fn account_for_buffered_bytes(&mut self) {
        let buffered = (self.end - self.start) as u64;
        if let Framing::Length(announced) = &mut self.framing {
            // Bytes beyond the announced length are not part of the file.
            self.end -= buffered.saturating_sub(*announced) as usize;
            *announced = announced.saturating_sub(buffered);
            self.is_complete = *announced == 0;
        } else {
            self.strip_marker();
        }
    }

    /// Reads at most `limit` more bytes into the buffer. The end of the connection is an error.
    fn fill(&mut self, limit: usize) -> io::Result<usize> {
        if self.progress.is_cancelled() {
            return Err(io::Error::other("the backup was cancelled"));
        }
        self.buffer.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        let room = self.end..BUFFER_BYTES.min(self.end.saturating_add(limit));
        match self.connection.read(&mut self.buffer[room]) {
            Ok(0) => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the server closed the connection before the end of the snapshot",
            )),
            Ok(n) => {
                self.end += n;
                Ok(n)
            }
            // A read with a timeout is interrupted when the process is suspended.
            Err(e) if e.kind() == io::ErrorKind::Interrupted => self.fill(limit),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("the server sent nothing for {SILENCE_TIMEOUT:?}"),
            )),
            Err(e) => Err(e),
        }
    }

    /// Returns how many buffered bytes certainly belong to the file. The last 40 may be the marker.
    fn available_bytes(&self) -> usize {
        let withheld = match self.framing {
            Framing::Marker(_) if !self.is_complete => MARKER_BYTES,
            _ => 0,
        };
        (self.end - self.start).saturating_sub(withheld)
    }

    /// Removes the marker if it has arrived. The server sends it last, so it can only be at the end
    /// of the buffer.
    fn strip_marker(&mut self) {
        if let Framing::Marker(marker) = &self.framing
            && self.buffer[self.start..self.end].ends_with(marker)
        {
            self.end -= MARKER_BYTES;
            self.is_complete = true;
        }
    }

    fn receive_more(&mut self) -> io::Result<()> {
        match self.framing {
            Framing::Marker(_) => {
                self.fill(BUFFER_BYTES)?;
                self.strip_marker();
            }
            Framing::Length(left) => {
                let left = left - self.fill(usize::try_from(left).unwrap_or(BUFFER_BYTES))? as u64;
                self.framing = Framing::Length(left);
                self.is_complete = left == 0;
            }
        }
        Ok(())
    }

    /// Verifies the complete file, and publishes its header. Returns 0, with which `read` reports
    /// the end of the file.
    fn finish(&mut self) -> io::Result<usize> {
        let damaged = |reason| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the snapshot from the server is damaged: {reason}"),
            )
        };
        let header = self.verifier.verdict().map_err(damaged)?;
        // A repeated read at the end would set the same header.
        let _ = self.verified_header.set(header);
        Ok(0)
    }
}

fn rejection_error(command: &str, reply: &str) -> io::Error {
    io::Error::other(format!(
        "the server rejected {command}: {}",
        mainstay_model::error::sanitize(reply)
    ))
}

impl Read for SnapshotStream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.available_bytes() == 0 {
            if self.is_complete {
                return self.finish();
            }
            self.receive_more()?;
        }
        let n = self.available_bytes().min(out.len());
        let chunk = &self.buffer[self.start..self.start + n];
        out[..n].copy_from_slice(chunk);
        self.verifier.feed(chunk);
        self.start += n;
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_checksums::crc64;
    use std::{os::unix::net::UnixListener, thread};

    fn file() -> Vec<u8> {
        let mut file = b"REDIS0010\xfe\x00\xfb\x02\x00".to_vec();
        file.extend((0..600_000u32).map(|n| (n % 251) as u8));
        file.push(0xff);
        let crc = crc64(0, &file);
        file.extend(crc.to_le_bytes());
        file
    }

    /// Acts as a server that accepts a login and two `REPLCONF`s, sends `bytes` in pieces, and
    /// closes the connection.
    fn read_from_server_that_sends(
        bytes: Vec<u8>,
        piece: usize,
    ) -> (io::Result<Vec<u8>>, VerifiedHeader) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        let listener = UnixListener::bind(&path).unwrap();
        let server = thread::spawn(move || {
            let (mut connection, _) = listener.accept().unwrap();
            for _ in 0..3 {
                assert!(connection.read(&mut [0; 512]).unwrap() > 0);
                connection.write_all(b"+OK\r\n").unwrap();
            }
            assert!(connection.read(&mut [0; 512]).unwrap() > 0);
            for chunk in bytes.chunks(piece) {
                let _ = connection.write_all(chunk);
            }
        });
        let verified_header = VerifiedHeader::default();
        let stream = SnapshotStream::connect(
            &path,
            ("u", &Secret::new("p")),
            Duration::from_secs(20),
            Progress::default(),
            verified_header.clone(),
        );
        let stream = stream.and_then(SnapshotStream::begin);
        let read = stream.and_then(|mut stream| {
            let mut all = vec![];
            stream.read_to_end(&mut all).map(|_| all)
        });
        server.join().unwrap();
        (read, verified_header)
    }

    const MARKER: &[u8] = b"0123456789abcdef0123456789abcdef01234567";

    fn marked(file: &[u8]) -> Vec<u8> {
        [b"\n\n$EOF:", MARKER, b"\r\n", file, MARKER].concat()
    }

    #[test]
    fn the_mark_is_no_part_of_the_file() {
        for piece in [1 << 20, 65_536, 4_099] {
            let (read, verified_header) = read_from_server_that_sends(marked(&file()), piece);
            assert!(read.unwrap() == file(), "{piece}");
            assert_eq!(verified_header.get().unwrap().first_database, Some((0, 2)));
        }
        let (read, _) = read_from_server_that_sends(marked(&file()[600_000..]), 7);
        let message = read.unwrap_err().to_string();
        assert!(message.contains("does not start"), "{message}");
    }

    #[test]
    fn a_length_ends_the_file_too() {
        let sent = [format!("${}\r\n", file().len()).as_bytes(), &file(), b"*1\r\n$4\r\nPING\r\n"]
            .concat();
        let (read, verified_header) = read_from_server_that_sends(sent, 10_000);
        assert!(read.unwrap() == file());
        assert!(verified_header.get().is_some());
    }

    #[test]
    fn a_connection_that_ends_early_is_no_end_of_the_file() {
        let whole = marked(&file());
        for cut in [3, 47, 60, 1000, whole.len() / 2, whole.len() - MARKER_BYTES, whole.len() - 1] {
            let (read, verified_header) =
                read_from_server_that_sends(whole[..cut].to_vec(), 1 << 20);
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::UnexpectedEof, "{cut}");
            assert!(verified_header.get().is_none());
        }
    }

    #[test]
    fn a_flipped_bit_and_a_refusal_are_told() {
        let mut flipped = file();
        flipped[300_000] ^= 1;
        let (read, verified_header) = read_from_server_that_sends(marked(&flipped), 1 << 20);
        assert!(read.unwrap_err().to_string().contains("checksum"));
        assert!(verified_header.get().is_none());
        let (read, _) = read_from_server_that_sends(
            b"-NOMASTERLINK Can't SYNC while not connected with my master\r\n".to_vec(),
            100,
        );
        assert!(read.unwrap_err().to_string().contains("NOMASTERLINK"));
    }
}
