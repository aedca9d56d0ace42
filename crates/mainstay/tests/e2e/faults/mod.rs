//! Mainstay and its nodes are killed, rebooted or given random commands, and report what is wrong.

mod access;
mod boot;
mod cluster_deletion;
pub mod killed_at_each_step;
pub mod killed_during_operations;
mod killed_while_paused;
pub mod local_failover;
mod network_access;
pub mod nodes;
mod prometheus;
mod remedies;
mod upgrade_from_release;
pub mod walk;
pub mod webhooks;
