//! Background tasks for nodes: replication, promotion, failover and shards.

pub mod fail_over;
pub mod kept_aside;
pub mod leaders;
pub mod read_only;
pub mod rejoin;
pub mod shards;
