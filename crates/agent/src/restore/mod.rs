//! Restores backups next to a node's current data, checks them, and swaps them in.

pub mod browse;
mod change_states;
pub mod checks;
mod clones;
pub mod delta;
mod disk_watch;
pub mod extract;
pub mod markers;
mod minor_upgrade;
mod missing_rows;
mod partial;
pub mod recovery;
mod scratch;
pub mod script;
mod shard_parts;
mod shard_replay;
pub mod sinks;
pub mod stage_restore;
pub mod swap;
pub(crate) mod transactions;
mod twin_sink;
mod undo_change;
pub mod upgrade;
mod wal_fetch;
