//! Reads PostgreSQL's WAL, in the formats of versions 15 to 18. The layouts follow from its
//! `src/include/access`: `xlog_internal.h`, `xlogrecord.h`, `heapam_xlog.h` and `xact.h`.

pub mod bytes;
pub mod heap;
pub mod image;
pub mod pages;
pub mod record;
pub mod spool;
#[cfg(test)]
pub mod synthetic;
pub mod xact;

/// The size of a page, of the WAL and of a table.
pub const PAGE_BYTES: usize = 8192;
