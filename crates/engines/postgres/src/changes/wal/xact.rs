//! Reads the records that end transactions.

use super::{
    bytes::{Cursor, u32_at, u64_at},
    record::{FILE_BYTES, Record, parse_file},
};
use mainstay_model::Time;

/// The flags that say which parts a record has.
const HAS_DATABASE: u32 = 1 << 0;
const HAS_SUBTRANSACTIONS: u32 = 1 << 1;
const HAS_FILES: u32 = 1 << 2;
const HAS_INVALIDATIONS: u32 = 1 << 3;
const IS_PREPARED: u32 = 1 << 4;
const HAS_STATISTICS: u32 = 1 << 8;
const INVALIDATION_BYTES: usize = 16;
const OLDEST_RUNNING_OFFSET: usize = 16;
/// PostgreSQL counts microseconds from the year 2000.
const EPOCH: i64 = 946_684_800_000_000;

/// A commit or a rollback.
pub struct TransactionEnd {
    pub time: Time,
    pub xid: u32,
    /// The subtransactions that end with it, without those that were rolled back earlier.
    pub subtransactions: Vec<u32>,
    /// The database and the filenode of each file that is deleted.
    pub deleted_files: Vec<(u32, u32)>,
    /// The OID of the session's database, if the transaction has changed catalogues.
    pub changed_catalogs: Option<u32>,
}

impl TransactionEnd {
    pub fn parse(record: &Record, major: u32) -> Option<TransactionEnd> {
        let mut input = Cursor(record.data);
        let micros = u64_at(input.take(8)?, 0)?.cast_signed();
        let flags = if record.has_flag { input.u32()? } else { 0 };
        let has = |flag: u32| flags & flag != 0;
        let database = if has(HAS_DATABASE) { u32_at(input.take(8)?, 0) } else { None };
        let mut array =
            |flag, item_bytes| if has(flag) { input.array(item_bytes) } else { Some(&[][..]) };
        let (subtransactions, _) = array(HAS_SUBTRANSACTIONS, 4)?.as_chunks();
        let files = array(HAS_FILES, FILE_BYTES)?;
        array(HAS_STATISTICS, if major >= 18 { 16 } else { 12 })?;
        array(HAS_INVALIDATIONS, INVALIDATION_BYTES)?;
        Some(TransactionEnd {
            time: Time(micros.checked_add(EPOCH)?),
            xid: if has(IS_PREPARED) { input.u32()? } else { record.xid },
            subtransactions: subtransactions.iter().copied().map(u32::from_ne_bytes).collect(),
            deleted_files: files.chunks(FILE_BYTES).filter_map(parse_file).collect(),
            changed_catalogs: database.filter(|_| has(HAS_INVALIDATIONS)),
        })
    }

    pub fn xids(&self) -> impl Iterator<Item = u32> {
        std::iter::once(self.xid).chain(self.subtransactions.iter().copied())
    }
}

/// Reads the oldest transaction from a list of those that are running or prepared.
pub fn oldest_running(record: &Record) -> Option<u32> {
    u32_at(record.data, OLDEST_RUNNING_OFFSET)
}

/// Whether the first transaction ID is the older one. The numbers wrap around.
pub fn precedes(xid: u32, other: u32) -> bool {
    xid.wrapping_sub(other).cast_signed() < 0
}
