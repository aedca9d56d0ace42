//! Work that spans hosts. Only the first host opens storages and keeps the barriers of groups; the
//! others ask it.

pub mod barrier;
pub mod dedup;
pub mod relay;
pub mod remote_storage;
pub mod seed;
pub mod storage_proxy;
