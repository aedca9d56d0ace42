//! The contracts between Mainstay and the outside: engines, runtimes, storages, notifiers, endpoint. Traits and
//! their plain data, how work for them gives way to others ([`background`]), and which addresses they may connect to
//! ([`outgoing`]), nothing else; implementations live in `engines`, `runtimes`, `storages` and `notifiers`.
//!
//! Every verb is `ensure`-shaped: a second call with the same arguments finds its work done and
//! changes nothing. What only some implementations can do is an accessor to a narrow trait, and
//! its presence is the capability.

mod abilities;
pub mod attached;
pub mod background;
mod backups;
pub mod console;
mod edition;
pub mod endpoint;
pub mod engine;
pub mod extract;
mod failover;
pub mod gate;
pub mod migration;
pub mod multi_primary;
pub mod notifier;
pub mod outgoing;
mod place;
pub mod pooler;
pub mod progress;
pub mod runtime;
pub mod script;
pub mod sessions;
pub mod storage;
pub mod synchronous;
pub mod tested;
pub mod upgrade;
pub mod upkeep;
pub mod wal_archive;

pub use mainstay_model::{Error, Result};
