//! Puts records together from the pages of the WAL. It can stop and continue anywhere, also in the
//! middle of a record.

use super::{
    PAGE_BYTES,
    bytes::{u16_at, u32_at, u64_at},
    record::{HEADER_BYTES, Kind, Record},
};
use crate::tools::format_lsn;
use mainstay_drivers::Result;
use mainstay_model::Error;
use serde::{Deserialize, Serialize};

/// The flags of a page.
const CONTINUES_RECORD: u16 = 1;
const LONG_HEADER: u16 = 2;
/// After a crash, the server has given up the record that should have continued on this page.
const OVERWRITES_RECORD: u16 = 8;
const SHORT_HEADER_BYTES: usize = 24;
const LONG_HEADER_BYTES: usize = 40;

pub fn damaged(lsn: u64) -> Error {
    Error::integrity(format!("the WAL at {} is not readable", format_lsn(lsn)))
}

#[derive(Serialize, Deserialize)]
pub struct Assembler {
    pub segment_bytes: u64,
    /// The LSN of the next byte to read.
    pub position: u64,
    /// The LSN up to which all records are read, or are not wanted.
    pub complete_until: u64,
    /// Whether a page header has shown where records begin.
    is_synchronized: bool,
    /// The record that is being read: its LSN, the number of its missing bytes, and the others.
    start: u64,
    missing: usize,
    bytes: Vec<u8>,
    /// Whether it is of no [`Kind`], so that its bytes are not kept.
    is_skipped: bool,
}

impl Assembler {
    /// Begins with the first record that ends after `from`, unless it began on an earlier page.
    pub fn new(from: u64, segment_bytes: u64) -> Assembler {
        Assembler {
            segment_bytes,
            position: from - from % PAGE_BYTES as u64,
            complete_until: from,
            is_synchronized: false,
            start: 0,
            missing: 0,
            bytes: vec![],
            is_skipped: false,
        }
    }

    pub fn page_start(&self) -> u64 {
        self.position - self.position % PAGE_BYTES as u64
    }

    /// Reads on in the page at [`Self::page_start`], which may be cut off.
    pub fn read_page(
        &mut self,
        page: &[u8],
        take: &mut impl FnMut(&Record) -> Result<()>,
    ) -> Result<()> {
        let page_start = self.page_start();
        if self.position == page_start && !self.read_header(page)? {
            return Ok(());
        }
        while let Some(rest) = page.get((self.position - page_start) as usize..) {
            if self.missing == 0 {
                let Some(length) = u32_at(rest, 0) else { break };
                if (length as usize) < HEADER_BYTES {
                    return Err(damaged(self.position));
                }
                self.start = self.position;
                self.missing = length as usize;
                self.bytes.clear();
                self.is_skipped = false;
            }
            let part = &rest[..self.missing.min(rest.len())];
            if !self.is_skipped {
                self.bytes.extend_from_slice(part);
                self.is_skipped =
                    self.bytes.len() >= HEADER_BYTES && Kind::from_header(&self.bytes).is_none();
            }
            self.missing -= part.len();
            self.position += part.len() as u64;
            if self.missing > 0 {
                break;
            }
            self.end_record(take)?;
        }
        Ok(())
    }

    fn end_record(&mut self, take: &mut impl FnMut(&Record) -> Result<()>) -> Result<()> {
        self.position = self.position.next_multiple_of(8);
        if !self.is_skipped {
            let record = Record::parse(&self.bytes, self.start, self.position)
                .ok_or_else(|| damaged(self.start))?;
            if record.kind == Kind::Switch {
                self.position = self.position.next_multiple_of(self.segment_bytes);
            } else if record.end > self.complete_until {
                take(&record)?;
            }
        }
        self.bytes.clear();
        self.complete_until = self.complete_until.max(self.position);
        Ok(())
    }

    /// Returns whether records follow.
    fn read_header(&mut self, page: &[u8]) -> Result<bool> {
        let Some(((flags, address), rest_of_record)) =
            u16_at(page, 2).zip(u64_at(page, 8)).zip(u32_at(page, 16))
        else {
            return Ok(false);
        };
        // Reading has begun after a switch record.
        if address == 0 && !self.is_synchronized {
            self.position = (self.position + 1).next_multiple_of(self.segment_bytes);
            return Ok(false);
        }
        let continued = if flags & CONTINUES_RECORD == 0 { 0 } else { rest_of_record as usize };
        if !self.is_synchronized || flags & OVERWRITES_RECORD != 0 {
            self.missing = continued;
            self.is_skipped = true;
        }
        if address != self.position || continued != self.missing {
            return Err(damaged(self.position));
        }
        self.is_synchronized = true;
        let is_long = flags & LONG_HEADER != 0;
        self.position += if is_long { LONG_HEADER_BYTES } else { SHORT_HEADER_BYTES } as u64;
        Ok(true)
    }
}
