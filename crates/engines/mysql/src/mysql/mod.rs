//! MySQL, every version from 8.4 on that is installed. What it shares with MariaDB is beside this folder.
//!
//! Backups and replicas begin with a clone: the server writes a copy of its InnoDB data into a directory on this host. A
//! backup is that directory, read into the storage and removed. Other tables are not in a clone, so a server that has any
//! is refused with the statement that converts them.
//!
//! Replicas follow by sets of transactions. MySQL sends a replica whatever that lacks and does not mind what it has
//! beside that, so histories are compared here before a replica begins to follow: see [`role`].

pub(super) mod accounts;
mod binary_log;
mod capture;
mod clone;
mod config;
mod create_select;
pub(super) mod discover;
mod engine;
mod events;
pub(super) mod failover;
mod group;
mod group_config;
mod group_log;
pub(super) mod gtid;
pub(super) mod parameters;
mod password;
mod point_in_time;
pub(super) mod probe;
mod rejoin;
mod replicate;
mod restore;
mod role;
mod shutdown;
mod status;
mod stored;
mod sums;

use crate::discover::discover;

pub(crate) const NAME: &str = "mysql";

pub struct MySql;
