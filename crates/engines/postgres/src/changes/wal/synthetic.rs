//! Builds WAL for tests.

use super::{
    PAGE_BYTES,
    record::{HEADER_BYTES, checksum},
};
use crate::wal_names::segment_name;
use std::path::Path;

pub const SEGMENT_BYTES: u64 = 1 << 20;

/// Returns a record with this resource manager and `xl_info`. `block` is a file of the database 5
/// with the data of its first page.
pub fn record(xid: u32, kind: (u8, u8), block: Option<(u32, &[u8])>, data: &[u8]) -> Vec<u8> {
    let mut body = vec![];
    if let Some((file, data)) = block {
        body.extend([0, 0x20]);
        body.extend((data.len() as u16).to_ne_bytes());
        body.extend([1663, 5, file, 0].map(u32::to_ne_bytes).concat());
    }
    body.push(254);
    body.extend((data.len() as u32).to_ne_bytes());
    body.extend(block.map_or(&[][..], |(_, data)| data));
    body.extend(data);
    with_header(xid, kind, &body)
}

pub fn with_header(xid: u32, (rmgr, info): (u8, u8), body: &[u8]) -> Vec<u8> {
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&((HEADER_BYTES + body.len()) as u32).to_ne_bytes());
    header[4..8].copy_from_slice(&xid.to_ne_bytes());
    header[16..18].copy_from_slice(&[info, rmgr]);
    let checksum = checksum(&header, body);
    header[20..].copy_from_slice(&checksum.to_ne_bytes());
    [&header[..], body].concat()
}

/// The WAL from the start of segment 1 on.
#[derive(Default, Clone)]
pub struct Wal {
    pub bytes: Vec<u8>,
    has_abandoned_record: bool,
}

impl Wal {
    pub fn end(&self) -> u64 {
        SEGMENT_BYTES + self.bytes.len() as u64
    }

    pub fn push(&mut self, record: &[u8]) {
        let mut rest = record;
        while !rest.is_empty() {
            rest = &rest[self.fill_page(rest, rest.len() < record.len())..];
        }
        self.bytes.resize(self.bytes.len().next_multiple_of(8), 0);
    }

    /// Writes only the first page of a longer record, as a server that crashes.
    pub fn push_abandoned(&mut self, record: &[u8]) {
        self.fill_page(record, false);
        self.has_abandoned_record = true;
    }

    pub fn switch(&mut self) {
        self.push(&with_header(0, (0, 0x40), &[]));
        self.bytes.resize(self.bytes.len().next_multiple_of(SEGMENT_BYTES as usize), 0);
    }

    fn fill_page(&mut self, rest: &[u8], continues: bool) -> usize {
        if self.bytes.len().is_multiple_of(PAGE_BYTES) {
            let is_long = self.end().is_multiple_of(SEGMENT_BYTES);
            let overwrites = std::mem::take(&mut self.has_abandoned_record);
            let flags = u16::from(continues) + 2 * u16::from(is_long) + 8 * u16::from(overwrites);
            let mut header = vec![0; if is_long { 40 } else { 24 }];
            header[2..4].copy_from_slice(&flags.to_ne_bytes());
            header[8..16].copy_from_slice(&self.end().to_ne_bytes());
            header[16..20].copy_from_slice(&(rest.len() as u32).to_ne_bytes());
            self.bytes.extend(header);
        }
        let length = rest.len().min(PAGE_BYTES - self.bytes.len() % PAGE_BYTES);
        self.bytes.extend(&rest[..length]);
        length
    }

    #[allow(clippy::disallowed_methods, reason = "tests own their files")]
    pub fn write(&self, dir: &Path, timeline: u32) {
        for (number, bytes) in (1..).zip(self.bytes.chunks(SEGMENT_BYTES as usize)) {
            let suffix = if bytes.len() < SEGMENT_BYTES as usize { ".partial" } else { "" };
            let name = segment_name(timeline, number, SEGMENT_BYTES) + suffix;
            std::fs::write(dir.join(name), bytes).unwrap();
        }
    }
}
