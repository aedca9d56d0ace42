//! The product from outside: the binary, real engines, `psql`, `redis-cli` and `restic`.
//!
//! Every test has a Mainstay of its own with its own data directory and address block, so that they
//! run side by side; what a test started is gone when it ends, however it ends.
#![allow(clippy::disallowed_methods, reason = "tests play the part of a person at a terminal")]

mod access;
mod attached;
mod background;
mod builds;
mod candidates;
mod checked;
mod clients;
mod cloud;
mod copies;
mod daily;
mod damage;
mod deletes;
mod drills;
mod experimental;
mod fails_over;
mod failures;
mod first_host;
mod fleet;
mod from_nothing;
mod groups;
mod hosts;
mod isolation;
mod keycloak;
mod kill;
mod kills;
mod kills_on_hosts;
mod main_job;
mod many;
mod migrations;
mod nodes;
mod notices;
mod object_lock;
mod one_address;
mod orphans;
mod pitr;
mod places;
mod plans;
mod pooling;
mod proof;
mod providers;
mod recover;
mod replication;
mod schedules;
mod servers;
mod sessions;
mod shard_faults;
mod sharded;
mod shards;
mod snapshots;
mod soak;
mod ssh_hosts;
mod standby;
mod support;
mod takeovers;
mod terminal;
mod tls;
mod untidy;
mod upgrade;
mod upkeep;
mod voting;
mod voting_hosts;
mod wrong_setups;
