//! The MariaDB engine, for every installed version from 10.11.8 on, and the MySQL engine.
//!
//! The module `mysql` has the code that only MySQL needs. For most other work, [`MySql`] uses the
//! trait implementations of [`MariaDb`], which look up the node's vendor in `dialect`. The rest of
//! this text describes MariaDB.
//!
//! Replication uses GTIDs. **A node's role is stored in its data directory**, in an SQL file that
//! the server runs before it accepts connections. Without that file the server does not start, and
//! it is read-only until the file makes it writable. A backup is the `mariadb-backup` stream, read
//! while clients write. A restore unpacks and prepares that stream, and starts an isolated
//! instance.
//!
//! The user and the database have the same names in every cluster, because MariaDB cannot rename a
//! database and a backup must be restorable to any cluster.

mod accounts;
mod analysis;
mod assertion_queries;
mod binlog;
mod browse;
mod capture;
mod certificate;
mod changes;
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
mod disk_state;
mod engine;
mod event_owners;
mod events;
mod extract;
mod failover;
mod galera;
mod galera_config;
mod grants;
mod gtid;
mod health;
mod joined_deletes;
mod log_format;
mod login_file;
mod login_reader;
mod mask;
mod memory_tables;
mod migration;
mod missing_tables;
pub(crate) mod mysql;
mod name_list;
mod names;
mod observe;
mod parameters;
mod probe;
mod read_only_sessions;
mod rejoin;
mod replicate;
mod restore;
mod restore_checks;
mod role;
mod row_filter;
mod script;
mod semi_sync;
mod sequences;
mod sizing;
mod split;
mod start_limits;
mod storage_engines;
mod stream_files;
mod text_settings;
mod time_zones;
mod tools;
mod transactions;
mod unpack;
mod upgrade;
mod users;
mod workload;
mod write_barrier;
mod zone_setting;

pub use mysql::MySql;

/// The MariaDB engine. Many of its trait implementations also serve MySQL nodes.
pub struct MariaDb;
