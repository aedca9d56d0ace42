//! The Redis family and its shards, engines whose nodes vote, and attached and experimental
//! engines.

mod attached;
mod defaults;
mod experimental;
mod extra_endpoints;
mod imports;
mod kafka_nodes;
mod key_changes;
mod key_pitr;
mod keycloak;
mod marked_values;
mod minor_upgrades;
mod objects;
mod primary_data_loss;
mod rabbitmq;
mod rabbitmq_messages;
mod shard_changes;
mod shard_faults;
pub mod shard_pitr;
mod shards;
pub mod terminal;
mod unusual_objects;
mod voting;
