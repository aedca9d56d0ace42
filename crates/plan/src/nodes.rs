//! Decisions about nodes: replication, promotion, failover and shards.

pub mod better_copy;
pub mod candidate;
pub mod failover;
pub mod leader;
pub mod multi_primary;
pub mod primary_failure;
pub mod safe_to_destroy;
pub mod shards;
pub mod single_copy;
pub mod slot_map;
pub mod stopped_replicas;
pub mod survival;
