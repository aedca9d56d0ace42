//! Iterates over the events of a MariaDB or MySQL binary log. After the file's magic number, each
//! event is a header (timestamp, type, server ID, size and more) and a body that depends on the
//! type.

use mainstay_drivers::files;
use std::{
    io::{self, BufReader, Read, Seek, SeekFrom},
    path::Path,
};

/// The offsets of the fields in an event's header, which begins with the timestamp.
const TYPE_AT: usize = 4;
const SERVER_ID_AT: usize = 5;
const SIZE_AT: usize = 9;

/// The offset of the first event, after the magic number.
pub(crate) const FIRST_EVENT_OFFSET: u64 = 4;

pub(super) const HEADER_BYTES: usize = 19;

pub(crate) struct Event<'a> {
    /// The offset in the file.
    pub offset: u64,
    /// The size with the header.
    pub size: u64,
    /// The Unix time of the event.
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
    mut visit: impl FnMut(Event<'_>) -> io::Result<bool>,
) -> io::Result<()> {
    let mut log = BufReader::with_capacity(256 << 10, files::open(path)?);
    log.seek(SeekFrom::Start(from))?;
    let mut offset = from;
    let mut body = vec![];
    while offset + HEADER_BYTES as u64 <= to {
        let mut header = [0; HEADER_BYTES];
        log.read_exact(&mut header)?;
        let size = u64::from(read_u32(&header[SIZE_AT..]));
        // A crash of the server may leave a partial event at the end of the file.
        if size < HEADER_BYTES as u64 || offset + size > to {
            break;
        }
        let body_bytes = size - HEADER_BYTES as u64;
        body.clear();
        if wanted.contains(&header[TYPE_AT]) {
            log.by_ref().take(body_bytes).read_to_end(&mut body)?;
        } else {
            log.seek_relative(body_bytes as i64)?;
        }
        if !visit(Event {
            offset,
            size,
            second: read_u32(&header),
            kind: header[TYPE_AT],
            server: read_u32(&header[SERVER_ID_AT..]),
            body: &body,
        })? {
            break;
        }
        offset += size;
    }
    Ok(())
}

/// Reads a little-endian number from the start of `bytes`. Returns 0 if there are too few.
pub(crate) fn read_u32(bytes: &[u8]) -> u32 {
    bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes))
}

/// Like [`read_u32`], for a number of eight bytes.
pub(crate) fn read_u64(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Encodes an event, for tests.
#[cfg(test)]
pub(crate) fn encode_event(kind: u8, second: u32, server: u32, body: &[u8]) -> Vec<u8> {
    let size = (HEADER_BYTES + body.len()) as u32;
    [&second.to_le_bytes()[..], &[kind], &server.to_le_bytes(), &size.to_le_bytes(), &[0; 6], body]
        .concat()
}
