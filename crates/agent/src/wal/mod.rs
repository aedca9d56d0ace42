//! Archives the WAL of clusters.

pub mod archive;
pub mod move_spool;
pub mod resume;
pub mod spool;
