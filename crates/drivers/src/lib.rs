//! The contracts between Mainstay and the outside: engines, runtimes, storages, notifiers, providers, endpoint. Traits and
//! their plain data, how work for them gives way to others ([`background`]), and which addresses they may connect to
//! ([`outgoing`]) and which [`files`] they may open, nothing else; implementations live in `engines`, `runtimes`, `storages`, `notifiers` and `providers`.
//!
//! Every verb is `ensure`-shaped: a second call with the same arguments finds its work done and
//! changes nothing. What only some implementations can do is a narrow trait in `Abilities`, and
//! its presence is the capability.

mod abilities;
pub mod attached;
pub mod background;
mod backups;
pub mod browse;
pub mod chunks;
pub mod claims;
pub mod console;
pub mod delta;
pub mod direct_reader;
pub mod disk_limits;
mod edition;
pub mod endpoint;
pub mod engine;
pub mod extract;
mod failover;
pub mod files;
mod found;
pub mod gate;
pub mod health;
mod info;
pub mod install;
pub mod migration;
pub mod multi_primary;
mod node;
pub mod notifier;
pub mod outgoing;
pub mod partial;
pub mod peers;
mod place;
pub mod pooler;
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
pub mod stored;
pub mod synchronous;
pub mod tested;
pub mod traffic;
pub mod upgrade;
pub mod upkeep;
pub mod users;
pub mod versions;
pub mod wal_archive;
pub mod workload;

pub use mainstay_model::{Error, Result};
