//! Redis, Valkey and KeyDB: one engine under three names. They differ in the names of their
//! programs and OS users; KeyDB's other differences are in [`keydb`]. Replication, persistence and
//! commands are the same.
//!
//! **A node's role is stored beside the append-only file**, in a file that the configuration
//! includes. A server that lost this directory refuses to start, instead of starting empty and
//! making its replicas delete their data. **A backup uses the replication protocol**: Mainstay
//! connects as a replica that requests only the snapshot. **A restored snapshot is converted to an
//! append-only file before clients connect**, because a server with `appendonly yes` ignores the
//! snapshot and would start empty.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests own their files"))]

mod access_list;
mod accounts;
mod aof_manifest;
mod archive;
mod assertion_queries;
mod browse;
mod capture;
mod changes;
mod cluster;
mod command;
mod comparison;
mod config;
mod connect;
mod console;
mod discover;
mod disk_state;
pub(crate) mod dragonfly;
mod engine;
mod extract;
mod failover;
mod flavour;
mod info;
mod keep_alive;
mod key_counts;
mod keydb;
mod keydb_members;
mod limits;
mod log_format;
mod migration;
mod names;
mod parameters;
mod probe;
mod rdb;
mod replicate;
mod restore;
mod role;
mod sessions;
mod sizing;
mod stream;
mod users;
mod values;
mod walk;
mod workload;
mod write_barrier;
mod zero_tail;

use crate::flavour::{Flavour, REDIS, VALKEY};
pub use dragonfly::Dragonfly;
use mainstay_drivers::engine::WireProtocol;

/// The engine for Redis, Valkey or KeyDB.
pub struct RedisFamily {
    flavour: &'static Flavour,
}

impl RedisFamily {
    pub const REDIS: RedisFamily = RedisFamily { flavour: &REDIS };
    pub const VALKEY: RedisFamily = RedisFamily { flavour: &VALKEY };
    pub const KEYDB: RedisFamily = RedisFamily { flavour: &keydb::FLAVOUR };

    fn is_keydb(&self) -> bool {
        self.flavour.name == keydb::FLAVOUR.name
    }
}

const WIRE: WireProtocol =
    WireProtocol { refusal, plain_text_refusal: refusal, ..WireProtocol::PLAIN };

/// Encodes the error with which the gateway refuses a client.
fn refusal(reason: &str) -> Vec<u8> {
    format!("-ERR {reason}\r\n").into()
}
