//! The protocols with which storages and providers authenticate to other servers.

pub mod sigv4;
pub mod ssh;
