//! Nodes: create, start, stop, probe and promote them.

mod attached;
mod certificate;
pub mod consoles;
mod disk_use;
pub mod extensions;
pub mod health;
pub mod heartbeat;
mod hold_back;
pub mod lifecycle;
pub mod locks;
pub mod members;
pub mod membership;
pub mod migration;
mod paced;
pub mod probe;
pub mod ready;
pub mod registry;
pub mod reindex;
mod replaced_files;
pub mod settings;
mod shards;
pub mod slow;
pub mod switchover;
pub mod terminal;
pub mod upkeep;
mod users;
pub mod volumes;
