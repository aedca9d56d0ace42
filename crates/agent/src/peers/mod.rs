//! Work that spans hosts. Only the first host opens storages and keeps the barriers of groups; the
//! others ask it.

pub mod barrier;
pub mod borrowed;
pub mod dedup;
pub mod lent;
pub mod relay;
pub mod seed;
