//! Dragonfly speaks the protocol of Redis, but has its own persistence and replication.
//!
//! It has no append-only file, so a restarted node has only its last snapshot. Therefore a replica
//! stops following a primary that has restarted, instead of discarding its newer data.

mod backups;
pub(crate) mod config;
mod engine;
mod failover;
mod memory;
mod probe;
pub(crate) mod server;
mod snapshot_files;
mod startup;
mod workload;

pub(crate) const NAME: &str = "dragonfly";

pub struct Dragonfly;
