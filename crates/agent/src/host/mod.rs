//! The host: disks, memory, engines, ports.

mod build_updates;
pub mod builds;
pub mod calls;
pub mod description;
pub mod directories;
pub mod disks;
pub mod endpoint;
pub mod engine_cache;
pub mod engines;
pub mod files;
pub mod firewall;
pub mod gateway_processes;
pub mod guards;
pub mod health;
pub mod installation;
mod kernel;
pub mod machine;
pub mod network;
pub mod owner;
mod peer_ports;
pub mod pooler;
pub mod report;
mod setup;
pub(crate) mod users;
pub mod watcher;
