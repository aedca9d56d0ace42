//! Redis, Valkey and KeyDB: one engine under three names. They differ in what their programs and their
//! package's user are called, and KeyDB in what [`keydb`] says; replication, persistence and commands are the same.
//!
//! Three ideas carry this folder. **The role lies beside the append-only log**, as a file that the
//! configuration includes: a server whose log was lost has lost its role too and refuses to start,
//! instead of coming up empty and having its replicas copy the emptiness. **A backup is the
//! replication stream**: we attach as a replica that wants the snapshot alone. **A restored file
//! becomes a log before it is served**, because a server that keeps a log ignores the snapshot
//! file and would start with nothing.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests own their files"))]

mod access_list;
mod accounts;
mod aof_manifest;
mod assertion_queries;
mod browse;
mod capture;
mod cluster;
mod command;
mod comparison;
mod config;
mod connect;
mod console;
mod discover;
pub(crate) mod dragonfly;
mod engine;
mod extract;
mod failover;
mod flavour;
mod hold;
mod info;
mod key_counts;
mod keydb;
mod keydb_members;
mod limits;
mod log_format;
mod migration;
mod names;
mod parameters;
mod patient;
mod probe;
mod rdb;
mod replicate;
mod restore;
mod role;
mod sessions;
mod sizing;
mod stored;
mod stream;
mod users;
mod values;
mod walk;
mod workload;
mod zero_tail;

use crate::flavour::{Flavour, REDIS, VALKEY};
pub use dragonfly::Dragonfly;
use mainstay_drivers::engine::WireProtocol;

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

const WIRE: WireProtocol = WireProtocol { refusal, plain_text_refusal: refusal, ..WireProtocol::PLAIN };

fn refusal(why: &str) -> Vec<u8> {
    format!("-ERR {why}\r\n").into()
}
