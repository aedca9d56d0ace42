//! Decodes the messages of a record batch.

use crate::kafka::batches;
use bytes::{Buf, Bytes};
use flate2::read::MultiGzDecoder;
use std::{
    io::{self, Read},
    ops::Range,
};

/// The position of a batch's attributes, which are the first field after its checksum.
const ATTRIBUTES: usize = 21;
/// The bits of the attributes: the compression, whether the broker has set the timestamps, and
/// whether the batch is a transaction marker.
const CODEC: u16 = 0x07;
const APPEND_TIME: u16 = 0x08;
const CONTROL: u16 = 0x20;
/// The limit for a batch after decompression, which keeps a source from exhausting the memory.
const MAX_BYTES: usize = 256 << 20;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct LogRecord {
    pub offset: i64,
    /// The timestamp, which is negative if the message has none.
    pub timestamp: i64,
    /// The key, the value and the headers, as Kafka encodes them.
    pub content: Bytes,
}

pub(super) struct RecordBatch {
    pub offsets: Range<i64>,
    pub producer: i64,
    count: i32,
    attributes: u16,
    first_time: i64,
    last_time: i64,
    body: Bytes,
}

impl RecordBatch {
    pub fn parse(mut bytes: Bytes) -> io::Result<RecordBatch> {
        let offsets = batches::validated_offsets(&bytes).map_err(io::Error::other)?;
        bytes.advance(ATTRIBUTES);
        let attributes = bytes.get_u16();
        let _last_delta = bytes.get_i32();
        let first_time = bytes.get_i64();
        let last_time = bytes.get_i64();
        let producer = bytes.get_i64();
        let _epoch = bytes.get_i16();
        let _sequence = bytes.get_i32();
        let count = bytes.get_i32();
        Ok(RecordBatch { offsets, producer, count, attributes, first_time, last_time, body: bytes })
    }

    /// Whether the batch is a marker that commits or aborts a transaction.
    pub fn ends_transaction(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// Decompresses and decodes the messages. Each stores its time and its offset as a difference
    /// from the batch's first.
    pub fn records(&self) -> io::Result<Vec<LogRecord>> {
        let mut records = vec![];
        if self.count <= 0 {
            return Ok(records);
        }
        let mut rest = decompress(self.attributes & CODEC, &self.body)?;
        for _ in 0..self.count {
            let length = usize::try_from(varint(&mut rest)?).map_err(|_| malformed())?;
            if length == 0 || length > rest.len() {
                return Err(malformed());
            }
            let mut content = rest.split_to(length);
            let _attributes = content.get_u8();
            let created = self.first_time.wrapping_add(varint(&mut content)?);
            let offset = self.offsets.start.wrapping_add(varint(&mut content)?);
            if !self.offsets.contains(&offset) {
                return Err(malformed());
            }
            let is_append_time = self.attributes & APPEND_TIME != 0;
            let timestamp = if is_append_time { self.last_time } else { created };
            records.push(LogRecord { offset, timestamp, content });
        }
        Ok(records)
    }
}

fn malformed() -> io::Error {
    io::Error::other("has a malformed message")
}

fn too_large() -> io::Error {
    io::Error::other(format!("has more than {} MB", MAX_BYTES >> 20))
}

/// Reads a signed number in zigzag encoding.
fn varint(bytes: &mut Bytes) -> io::Result<i64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = bytes.try_get_u8().map_err(|_| malformed())?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(((value >> 1) as i64) ^ -((value & 1) as i64));
        }
    }
    Err(malformed())
}

fn decompress(codec: u16, body: &Bytes) -> io::Result<Bytes> {
    let compressed: &[u8] = body;
    match codec {
        0 => Ok(body.clone()),
        1 => read_limited(MultiGzDecoder::new(compressed)),
        2 => snappy(compressed),
        3 => read_limited(lz4_flex::frame::FrameDecoder::new(compressed)),
        4 => read_limited(zstd::stream::read::Decoder::new(compressed)?),
        _ => Err(io::Error::other("has an unknown compression")),
    }
}

fn read_limited(decoder: impl Read) -> io::Result<Bytes> {
    let mut plain = vec![];
    decoder.take(MAX_BYTES as u64 + 1).read_to_end(&mut plain)?;
    if plain.len() > MAX_BYTES { Err(too_large()) } else { Ok(plain.into()) }
}

/// Decompresses both Snappy formats: Java's clients write a header and length-prefixed blocks, and
/// other clients write one bare block.
fn snappy(compressed: &[u8]) -> io::Result<Bytes> {
    const HEADER: usize = 16;
    let mut plain = vec![];
    if !compressed.starts_with(b"\x82SNAPPY\0") {
        append_snappy_block(&mut plain, compressed)?;
        return Ok(plain.into());
    }
    let mut rest = compressed.get(HEADER..).ok_or_else(malformed)?;
    while !rest.is_empty() {
        let length = rest.try_get_u32().map_err(|_| malformed())?;
        let (block, after) = rest.split_at_checked(length as usize).ok_or_else(malformed)?;
        append_snappy_block(&mut plain, block)?;
        rest = after;
    }
    Ok(plain.into())
}

fn append_snappy_block(plain: &mut Vec<u8>, block: &[u8]) -> io::Result<()> {
    if plain.len() + snap::raw::decompress_len(block)? > MAX_BYTES {
        return Err(too_large());
    }
    plain.extend(snap::raw::Decoder::new().decompress_vec(block)?);
    Ok(())
}

/// Makes a batch that spans ten offsets, and whose first and last times are 1000 and 2000.
#[cfg(test)]
pub(super) fn test_batch(
    base: i64,
    producer: i64,
    attributes: u16,
    count: i32,
    body: &[u8],
) -> Vec<u8> {
    use bytes::BufMut;
    let mut checked: Vec<u8> = vec![];
    checked.put_u16(attributes);
    checked.put_i32(9);
    checked.put_i64(1000);
    checked.put_i64(2000);
    checked.put_i64(producer);
    checked.put_bytes(0, 6);
    checked.put_i32(count);
    checked.put_slice(body);
    let mut batch: Vec<u8> = vec![];
    batch.put_i64(base);
    batch.put_u32(checked.len() as u32 + 9);
    batch.put_slice(&[0, 0, 0, 0, 2]);
    batch.put_u32(crc32c::crc32c(&checked));
    batch.put_slice(&checked);
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One message at the offset +3 and the time -2, with the value `x` and no key or headers.
    const BODY: [u8; 8] = [14, 0, 3, 6, 1, 2, b'x', 0];

    fn decode(attributes: u16, count: i32, body: &[u8]) -> io::Result<Vec<LogRecord>> {
        RecordBatch::parse(test_batch(40, -1, attributes, count, body).into())?.records()
    }

    #[test]
    fn a_message_has_its_own_offset_and_time() {
        let content = Bytes::copy_from_slice(&BODY[4..]);
        assert_eq!(
            decode(0, 1, &BODY).unwrap(),
            [LogRecord { offset: 43, timestamp: 998, content }]
        );
        assert_eq!(decode(APPEND_TIME, 1, &BODY).unwrap()[0].timestamp, 2000);
    }

    #[test]
    fn both_formats_of_snappy_are_read() {
        let block = |plain: &[u8]| snap::raw::Encoder::new().compress_vec(plain).unwrap();
        let mut framed = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
        for half in BODY.chunks(4).map(block) {
            framed.extend((half.len() as u32).to_be_bytes());
            framed.extend(half);
        }
        let expected = decode(0, 1, &BODY).unwrap();
        assert_eq!(decode(2, 1, &block(&BODY[..])).unwrap(), expected);
        assert_eq!(decode(2, 1, &framed).unwrap(), expected);
    }

    #[test]
    fn a_batch_that_lacks_a_message_is_refused() {
        assert!(decode(0, 2, &BODY).is_err());
        for length in 0..BODY.len() {
            assert!(decode(0, 1, &BODY[..length]).is_err(), "{length} bytes");
        }
    }
}
