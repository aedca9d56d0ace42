//! Operations on nodes: replication, promotion, failover and shards.

pub mod add_node;
pub mod cold_start;
pub mod move_node;
pub mod node_steps;
pub mod promote;
pub mod remove_node;
pub mod resync;
pub mod resync_node;
pub mod shard_steps;
pub mod shards;
mod system_move;
