//! Work that spans hosts. Only the first host opens storages and runs the barriers of groups; the
//! other hosts call it.

pub mod barrier;
pub mod dedup;
pub mod relay;
pub mod remote_storage;
pub mod seed;
pub mod storage_proxy;
