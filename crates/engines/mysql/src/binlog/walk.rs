//! Iterates over the events of a MariaDB or MySQL binary log. After the file's magic number, each
//! event is a header (timestamp, type, server ID, size and more) and a body that depends on the
//! type.

use mainstay_drivers::files;
use std::{
    io::{self, BufReader, Read, Seek, SeekFrom},
    path::Path,
};

/// The offset of the first event, after the magic number.
pub(crate) const START: u64 = 4;

const HEAD: usize = 19;

pub(crate) struct Event<'a> {
    /// The offset in the file.
    pub at: u64,
    pub second: u32,
    pub kind: u8,
    pub server: u32,
    /// Empty unless the event's type was requested. It may end with a checksum.
    pub body: &'a [u8],
}

/// Calls `visit` for each event between two offsets, until it returns `false`. Only events of the
/// types in `wanted` have their bodies.
pub(crate) fn walk(
    path: &Path,
    (from, to): (u64, u64),
    wanted: &[u8],
    mut note: impl FnMut(Event<'_>) -> io::Result<bool>,
) -> io::Result<()> {
    let mut log = BufReader::with_capacity(256 << 10, files::open(path)?);
    log.seek(SeekFrom::Start(from))?;
    let mut at = from;
    let mut body = vec![];
    while at + HEAD as u64 <= to {
        let mut head = [0; HEAD];
        log.read_exact(&mut head)?;
        let size = u64::from(number(&head[9..]));
        // A crash of the server may leave a partial event at the end of the file.
        if size < HEAD as u64 || at + size > to {
            break;
        }
        let rest = size - HEAD as u64;
        body.clear();
        if wanted.contains(&head[4]) {
            log.by_ref().take(rest).read_to_end(&mut body)?;
        } else {
            log.seek_relative(rest as i64)?;
        }
        if !note(Event {
            at,
            second: number(&head),
            kind: head[4],
            server: number(&head[5..]),
            body: &body,
        })? {
            break;
        }
        at += size;
    }
    Ok(())
}

pub(crate) fn number(bytes: &[u8]) -> u32 {
    bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes))
}

pub(crate) fn long(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Encodes an event, for tests.
#[cfg(test)]
pub(crate) fn written(kind: u8, second: u32, server: u32, body: &[u8]) -> Vec<u8> {
    let size = (HEAD + body.len()) as u32;
    [&second.to_le_bytes()[..], &[kind], &server.to_le_bytes(), &size.to_le_bytes(), &[0; 6], body]
        .concat()
}
