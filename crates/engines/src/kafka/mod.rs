//! Apache Kafka. Every node is a broker and a voting controller. Clients connect to every broker,
//! each through an endpoint of its own.
//!
//! **A backup fetches from the leaders, as a consumer does**, so it has all partitions however many
//! nodes there are. Record batches are the same on the wire and on disk, so a restore creates the
//! topics and installs the batches as their segments, with their offsets.

mod accounts;
mod acls;
mod balance;
mod batches;
mod capture;
mod client_login;
mod cluster;
mod config;
mod cut;
mod elect;
mod engine;
mod groups;
mod health;
mod lag;
mod manifest;
mod members;
mod migration;
mod objects;
mod offset_log;
mod partition_reader;
mod resource_settings;
mod restore;
mod retention;
mod transactions;
mod upgrade;
mod users;
mod wire;

const NAME: &str = "kafka";

pub(crate) struct Kafka;
