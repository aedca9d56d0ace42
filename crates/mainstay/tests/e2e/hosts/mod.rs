//! Clusters on several hosts, the machines of providers, and the gateway.

mod changes;
mod clusters;
mod failover;
mod first_host;
mod floating_address;
pub mod gateway_upgrade;
mod high_availability;
mod killed_at_each_step;
mod maintenance;
mod providers;
pub mod sessions;
mod ssh;
mod standby;
pub mod voting;
