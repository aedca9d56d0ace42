//! Failover and replication between three hosts. Nothing runs beside these tests.

mod candidates;
mod failures;
mod lag;
mod load;
mod many_clusters;
mod replication;
mod semi_sync;
mod shutdowns;
mod takeovers;
mod unsafe_setups;
