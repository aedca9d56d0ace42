//! Archives the WAL of clusters.

pub mod archive;
mod change_index;
mod change_search;
pub mod move_spool;
pub mod resume;
pub mod rounds;
mod shard_source;
mod shard_spool;
pub mod spool;
