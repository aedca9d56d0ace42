//! The contracts between Mainstay and the outside: engines, runtimes, storages, notifiers,
//! providers and the endpoint. Besides traits and their plain data, the crate has only the rules
//! for background CPU use ([`background`]), outgoing connections ([`egress`]), file access
//! ([`files`]) and polling ([`wait`]). Implementations live in `engines`, `runtimes`, `storages`,
//! `notifiers` and `providers`.
//!
//! Methods are idempotent: a second call with the same arguments changes nothing. An optional
//! capability is a narrow trait in `Capabilities`, which is present only if the implementation
//! supports it.

pub mod attached;
pub mod background;
mod backups;
pub mod browse;
mod capabilities;
pub mod changes;
pub mod chunks;
pub mod claims;
pub mod clones;
pub mod console;
pub mod delta;
pub mod direct_reader;
mod discovery;
pub mod disk_limits;
pub mod disk_state;
mod edition;
pub mod egress;
pub mod endpoint;
pub mod engine;
pub mod extract;
mod failover;
pub mod files;
pub mod gate;
pub mod health;
mod info;
pub mod install;
mod location;
pub mod maintenance;
pub mod migration;
pub mod multi_primary;
mod node;
pub mod notifier;
pub mod object_versions;
pub mod objects;
pub mod partial;
pub mod peers;
pub mod pooler;
pub mod priority;
pub mod progress;
pub mod provider;
pub mod proxy;
pub mod rewind;
pub mod runtime;
pub mod script;
mod scrub;
mod server;
pub mod server_log;
pub mod sessions;
mod settings;
pub mod sharding;
mod source;
pub mod ssh;
pub mod storage;
pub mod synchronous;
pub mod test_results;
pub mod traffic;
pub mod upgrade;
pub mod users;
pub mod volatile;
pub mod wait;
pub mod wal_archive;
pub mod workload;

pub use mainstay_model::{Error, Result};
