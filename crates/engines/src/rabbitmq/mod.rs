//! RabbitMQ 4. Its nodes vote, on definitions and on each quorum queue.
//!
//! **A running broker has no consistent copy of its messages**, so its backup is its definitions; a stopped one's is its files.
//! **Those files only work under the node name that wrote them**, so the first node of every cluster has the same name, which
//! each cluster resolves to an address of its own. The others are named by their addresses. There is no `epmd`, which would be
//! one process for all clusters.

mod accounts;
mod api;
mod assertion_queries;
mod backups;
mod config;
mod defaults;
mod definitions;
mod engine;
mod member;
mod members;
mod own_user;
mod queue_type;

const NAME: &str = "rabbitmq";

pub(crate) struct RabbitMq;
