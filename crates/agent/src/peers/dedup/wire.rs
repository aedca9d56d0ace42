//! Defines the messages of a deduplicated source. Each is a frame of bytes, whose number says what
//! it holds.

use std::io::{self, Read};

/// An offer has the headers of the chunks of one batch.
pub(crate) const OFFER_FRAME: u32 = 1;
/// The answer to an offer has a byte for each chunk, which is zero if its content is not wanted.
pub(crate) const WANTED_FRAME: u32 = 2;
/// A part of the stream of records. A record is a frame of the relay or [`NEXT_CHUNK`], so that
/// small frames are compressed together.
pub(crate) const RECORDS_FRAME: u32 = 3;

/// The record that stands for the header of the next offered chunk, so that an ID crosses the link
/// only once.
pub(crate) const NEXT_CHUNK: &[u8] = &[];
/// The limit of a record's size. No frame could be longer as a message of its own.
const MAX_RECORD_BYTES: usize = 8 << 20;

pub(crate) fn write_record(records: &mut Vec<u8>, record: &[u8]) {
    records.extend_from_slice(&(record.len() as u32).to_be_bytes());
    records.extend_from_slice(record);
}

pub(crate) fn read_record(records: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    records.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_RECORD_BYTES {
        return Err(io::Error::other("a record is too long"));
    }
    let mut record = vec![0; length];
    records.read_exact(&mut record)?;
    Ok(record)
}
