//! How storages and providers sign in to other servers.

pub mod sigv4;
pub mod ssh;
