//! MariaDB, every version from 10.11.8 on that is installed.
//!
//! Replicas follow by GTID. **The role lies beside the data**, in a file of statements that the server runs before it
//! lets anybody in: without that file it does not start, and until the file says otherwise it takes no writes. A backup
//! is the stream of `mariadb-backup`, read while clients write. A restore is that stream unpacked, prepared and brought
//! up out of everybody's reach.
//!
//! User and database have the same names in every cluster: MariaDB cannot rename a database, and a backup has to fit
//! any cluster.

mod accounts;
mod assertion_queries;
mod binlog;
mod browse;
mod capture;
mod certificate;
mod collations;
mod config;
mod connect;
mod console;
mod counts;
mod damage;
mod databases;
mod defaults;
mod dialect;
mod discover;
mod disk_limits;
mod engine;
mod events;
mod extract;
mod failover;
mod galera;
mod galera_config;
mod grants;
mod gtid;
mod health;
mod hold;
mod log_format;
mod login_file;
mod migration;
pub(crate) mod mysql;
mod names;
mod observe;
mod parameters;
mod probe;
mod prove;
mod read_only_sessions;
mod rejoin;
mod renamed;
mod replicate;
mod restore;
mod role;
mod row_filter;
mod script;
mod sequences;
mod sizing;
mod start_limits;
mod stored;
mod stream_files;
mod text_settings;
mod time_zones;
mod tools;
mod transactions;
mod unpack;
mod upgrade;
mod users;
mod workload;
mod zone_setting;

pub use mysql::MySql;

pub struct MariaDb;
