//! RabbitMQ 4. Its nodes form a quorum for the definitions and for each quorum queue.
//!
//! **A running broker's messages cannot be copied consistently**, so its backup has only the
//! definitions; a stopped broker's backup has its files. **Those files only work under the node
//! name that wrote them**, so the first node of every cluster has the same name, which each cluster
//! resolves to its own address. The other nodes are named after their addresses, and a restore
//! merges their files into a first node. `epmd` is not used, as all clusters would share that one
//! process.

mod accounts;
mod api;
mod assertion_queries;
mod backups;
mod config;
mod copies;
mod defaults;
mod definitions;
mod engine;
mod guest;
mod health;
mod logins;
mod maintenance;
mod member;
mod members;
mod merge;
mod migration;
mod objects;
mod own_user;
mod permissions;
mod queue_type;
mod upgrade;
mod users;
mod virtual_hosts;
mod volatile;

const NAME: &str = "rabbitmq";

pub(crate) struct RabbitMq;
