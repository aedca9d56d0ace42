//! Splits a WAL record into its blocks and its main data.

use super::{
    bytes::{Cursor, u32_at},
    image::Image,
};

pub const HEADER_BYTES: usize = 24;
const XID_OFFSET: usize = 4;
const INFO_OFFSET: usize = 16;
const RMGR_OFFSET: usize = 17;
const CRC_OFFSET: usize = 20;

/// The IDs of the parts of a record that are no blocks.
const SHORT_DATA: u8 = 255;
const LONG_DATA: u8 = 254;
const ORIGIN: u8 = 253;
const TOP_LEVEL_XID: u8 = 252;
/// The flags of a block.
const FORK: u8 = 0x0f;
const HAS_IMAGE: u8 = 0x10;
const SAME_FILE: u8 = 0x80;

/// The kinds of records that are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The rest of the segment is empty.
    Switch,
    /// Whole pages of a file that is being filled.
    NewPages,
    Commit,
    Abort,
    TruncateFile,
    /// `CREATE DATABASE` with the strategy `FILE_COPY`, and with `WAL_LOG`.
    CopyDatabase,
    CreateDatabase,
    RunningTransactions,
    Insert,
    MultiInsert,
    Delete,
    Update,
    InPlace,
}

impl Kind {
    /// Reads the resource manager and its operation from a record's header.
    pub fn from_header(header: &[u8]) -> Option<Kind> {
        let info = header.get(INFO_OFFSET)? & 0xf0;
        // Transactions and heaps use the highest bit as a flag.
        Some(match (*header.get(RMGR_OFFSET)?, info, info & 0x70) {
            (0, 0x40, _) => Kind::Switch,
            (0, 0xb0, _) => Kind::NewPages,
            (1, _, 0x00 | 0x30) => Kind::Commit,
            (1, _, 0x20 | 0x40) => Kind::Abort,
            (2, 0x20, _) => Kind::TruncateFile,
            (4, 0x00, _) => Kind::CopyDatabase,
            (4, 0x10, _) => Kind::CreateDatabase,
            (8, 0x10, _) => Kind::RunningTransactions,
            (9, _, 0x50) => Kind::MultiInsert,
            (10, _, 0x00) => Kind::Insert,
            (10, _, 0x10) => Kind::Delete,
            (10, _, 0x20 | 0x40) => Kind::Update,
            (10, _, 0x70) => Kind::InPlace,
            _ => return None,
        })
    }
}

/// A page that a record changes.
pub struct Block<'a> {
    /// The OID of the database, which is 0 for the shared catalogues.
    pub database: u32,
    pub file: u32,
    pub number: u32,
    pub is_main_fork: bool,
    /// The page after the change. A record with an image mostly lacks the `data`.
    pub image: Option<Image<'a>>,
    pub data: &'a [u8],
}

pub struct Record<'a> {
    pub lsn: u64,
    /// The LSN after it.
    pub end: u64,
    /// The ID of the transaction or subtransaction, or 0.
    pub xid: u32,
    pub kind: Kind,
    /// The highest bit of `xl_info`, whose meaning depends on the kind.
    pub has_flag: bool,
    pub blocks: Vec<Block<'a>>,
    pub data: &'a [u8],
}

pub fn checksum(header: &[u8; HEADER_BYTES], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(body), &header[..CRC_OFFSET])
}

impl<'a> Record<'a> {
    /// Returns `None` if the record is damaged.
    pub fn parse(bytes: &'a [u8], lsn: u64, end: u64) -> Option<Record<'a>> {
        let (header, body) = bytes.split_first_chunk()?;
        if u32_at(header, CRC_OFFSET)? != checksum(header, body) {
            return None;
        }
        let (blocks, data) = split(body)?;
        Some(Record {
            lsn,
            end,
            xid: u32_at(header, XID_OFFSET)?,
            kind: Kind::from_header(header)?,
            has_flag: header[INFO_OFFSET] & 0x80 != 0,
            blocks,
            data,
        })
    }
}

/// The headers of all parts come first, and their contents follow in the same order.
fn split(body: &[u8]) -> Option<(Vec<Block<'_>>, &[u8])> {
    let mut input = Cursor(body);
    let mut blocks: Vec<(Block, usize)> = vec![];
    let mut content_bytes = 0;
    while input.0.len() > content_bytes {
        match input.u8()? {
            SHORT_DATA => content_bytes += usize::from(input.u8()?),
            LONG_DATA => content_bytes += input.u32()? as usize,
            ORIGIN => _ = input.u16()?,
            TOP_LEVEL_XID => _ = input.u32()?,
            _ => {
                let flags = input.u8()?;
                let data_bytes = usize::from(input.u16()?);
                let image = match flags & HAS_IMAGE {
                    0 => None,
                    _ => Some(Image::parse_header(&mut input)?),
                };
                let (database, file) = match flags & SAME_FILE {
                    0 => parse_file(input.take(FILE_BYTES)?)?,
                    _ => blocks.last().map(|(last, _)| (last.database, last.file))?,
                };
                content_bytes += data_bytes + image.as_ref().map_or(0, |image| image.length);
                let number = input.u32()?;
                let is_main_fork = flags & FORK == 0;
                let block = Block { database, file, number, is_main_fork, image, data: &[] };
                blocks.push((block, data_bytes));
            }
        }
    }
    if input.0.len() != content_bytes {
        return None;
    }
    let fill = |(mut block, data_bytes): (Block<'static>, usize)| {
        let image = match block.image.take() {
            Some(image) => Some(Image { bytes: input.take(image.length)?, ..image }),
            None => None,
        };
        Some(Block { image, data: input.take(data_bytes)?, ..block })
    };
    let blocks = blocks.into_iter().map(fill).collect::<Option<_>>()?;
    Some((blocks, input.0))
}

/// The size of a file's name: its tablespace, database and filenode.
pub const FILE_BYTES: usize = 12;

/// Returns a file's database and filenode.
pub fn parse_file(bytes: &[u8]) -> Option<(u32, u32)> {
    u32_at(bytes, 4).zip(u32_at(bytes, 8))
}
