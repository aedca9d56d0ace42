//! The MySQL engine, for every installed version from 8.4 on. Code shared with MariaDB is in the
//! parent folder.
//!
//! Backups and replicas begin with a clone: the server copies its InnoDB data into a directory on
//! this host. A backup reads that directory into the storage and deletes it. The files of other
//! tables, such as MyISAM's, are added to it.
//!
//! Replication uses GTID sets. MySQL sends a replica the transactions that it lacks, but ignores
//! extra ones on the replica. So Mainstay compares both sets before replication starts: see
//! [`role`].

pub(super) mod accounts;
mod binary_log;
mod capture;
mod checksums;
mod clone;
mod config;
mod create_select;
pub(super) mod discover;
mod disk_state;
mod engine;
pub(super) mod events;
pub(super) mod failover;
mod group;
mod group_config;
mod group_log;
pub(super) mod gtid;
pub(super) mod hash_functions;
pub(super) mod login_cache;
mod non_innodb;
pub(super) mod parameters;
mod password;
mod point_in_time;
pub(super) mod probe;
mod rejoin;
mod replicate;
mod restore;
mod role;
mod salvage;
mod shutdown;
pub(super) mod status;

pub(crate) const NAME: &str = "mysql";

pub struct MySql;
