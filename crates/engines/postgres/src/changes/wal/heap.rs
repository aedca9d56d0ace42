//! Reads the records that write tuples: their number for any table, and their contents for a
//! catalogue.

use super::{
    bytes::{Cursor, u16_at},
    record::{Block, Kind, Record},
};
use serde::{Deserialize, Serialize};

/// The offsets in the main data of a deletion and of an update.
const OLD_NUMBER_OFFSET: usize = 4;
const FLAGS_OFFSET: usize = 7;
const NEW_NUMBER_OFFSET: usize = 12;
/// The offsets in the main data of an insert of several tuples.
const COUNT_OFFSET: usize = 2;
const NUMBERS_OFFSET: usize = 4;
/// An upsert takes back its tuple, as another transaction was faster.
const DELETE_IS_SUPER: u8 = 1 << 3;
const DELETE_IS_MOVE: u8 = 1 << 4;
const UPDATE_HAS_PREFIX: u8 = 1 << 5;
const UPDATE_HAS_SUFFIX: u8 = 1 << 6;
/// A record has this many bytes in place of the fixed part of a tuple's header. The last of them is
/// the size of the whole header.
const LOGGED_HEADER_BYTES: usize = 5;
const TUPLE_HEADER_BYTES: usize = 23;

/// The rows that were written in one file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    pub inserted: i64,
    pub updated: i64,
    pub deleted: i64,
    /// The rows that an update has taken out, to insert them into another partition.
    pub moved: i64,
}

impl Counts {
    pub fn from_record(record: &Record) -> Option<Counts> {
        let mut counts = Counts::default();
        match record.kind {
            Kind::Insert => counts.inserted = 1,
            Kind::MultiInsert => counts.inserted = u16_at(record.data, COUNT_OFFSET)?.into(),
            Kind::Update => counts.updated = 1,
            Kind::Delete => match record.data.get(FLAGS_OFFSET)? {
                flags if flags & DELETE_IS_SUPER != 0 => counts.inserted = -1,
                flags if flags & DELETE_IS_MOVE != 0 => counts.moved = 1,
                _ => counts.deleted = 1,
            },
            _ => {}
        }
        Some(counts)
    }

    pub fn add(&mut self, other: Counts) {
        self.inserted += other.inserted;
        self.updated += other.updated;
        self.deleted += other.deleted;
        self.moved += other.moved;
    }

    pub fn growth(&self) -> i64 {
        self.inserted - self.deleted - self.moved
    }
}

/// Where a tuple is: its filenode, its page, and its number there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Place(pub u32, pub u32, pub u16);

impl Place {
    pub fn new(block: &Block, number: u16) -> Place {
        Place(block.file, block.number, number)
    }

    pub fn file(self) -> u32 {
        self.0
    }
}

/// A new tuple. An update within a page logs only the `bytes` that differ from the old tuple.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NewTuple {
    pub place: Place,
    /// The position of the `bytes` in the tuple's columns.
    pub offset: usize,
    pub bytes: Vec<u8>,
}

/// An insert, an update or a deletion of one tuple.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TupleWrite {
    pub old: Option<Place>,
    pub new: Option<NewTuple>,
}

/// Returns the tuples that a record writes.
pub fn tuple_writes(record: &Record) -> Option<Vec<TupleWrite>> {
    let block = record.blocks.first()?;
    let page = match block.data {
        [] if record.kind != Kind::Delete => Some(block.image.as_ref()?.restore()?),
        _ => None,
    };
    let mut input = Cursor(block.data);
    let mut read_tuple = |number: u16| {
        let (offset, bytes) = match &page {
            Some(page) => (0, page.columns(number)?),
            None => logged_columns(record, &mut input)?,
        };
        Some(NewTuple { place: Place::new(block, number), offset, bytes: bytes.into() })
    };
    let number_at = |offset: usize| u16_at(record.data, offset);
    if record.kind == Kind::MultiInsert {
        let insert = |index: u16| {
            // With the flag, the tuples fill a new page from its start.
            let listed = || number_at(NUMBERS_OFFSET + 2 * usize::from(index));
            let number = if record.has_flag { index + 1 } else { listed()? };
            Some(TupleWrite { old: None, new: Some(read_tuple(number)?) })
        };
        return (0..number_at(COUNT_OFFSET)?).map(insert).collect();
    }
    let new = match record.kind {
        Kind::Delete => None,
        Kind::Update => Some(read_tuple(number_at(NEW_NUMBER_OFFSET)?)?),
        _ => Some(read_tuple(number_at(0)?)?),
    };
    let old = match record.kind {
        // An update has a second block if the old tuple is on another page. Newer releases add
        // pages of the visibility map.
        Kind::Delete | Kind::Update => {
            let old_block = record.blocks.iter().rfind(|block| block.is_main_fork)?;
            Some(Place::new(old_block, number_at(OLD_NUMBER_OFFSET)?))
        }
        _ => None,
    };
    Some(vec![TupleWrite { old, new }])
}

/// Reads the next tuple from a block's data. Returns its columns, after the number of their leading
/// bytes that are left out.
fn logged_columns<'a>(record: &Record, input: &mut Cursor<'a>) -> Option<(usize, &'a [u8])> {
    let mut prefix = 0;
    let mut tuple = match record.kind {
        Kind::InPlace => return Some((0, input.0)),
        Kind::MultiInsert => {
            let length = LOGGED_HEADER_BYTES + usize::from(input.u16()?);
            let tuple = input.take(length)?;
            // The last tuple lacks the padding.
            let _ = input.take(length % 2);
            Cursor(tuple)
        }
        Kind::Update => {
            let flags = record.data.get(FLAGS_OFFSET)?;
            if flags & UPDATE_HAS_PREFIX != 0 {
                prefix = input.u16()?.into();
            }
            if flags & UPDATE_HAS_SUFFIX != 0 {
                input.u16()?;
            }
            Cursor(input.0)
        }
        _ => Cursor(input.0),
    };
    let header_bytes = usize::from(*tuple.take(LOGGED_HEADER_BYTES)?.last()?);
    tuple.take(header_bytes.checked_sub(TUPLE_HEADER_BYTES)?)?;
    Some((prefix, tuple.0))
}
