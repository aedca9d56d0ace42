//! The PostgreSQL engine, for every installed version from 15 on, alone or with an extension
//! ([`edition`]).
//!
//! A primary streams WAL to its replicas through slots named after them. A switchover is a clean
//! shutdown, a check that the replica has all WAL, and a promotion. A backup is the data directory,
//! read while it changes, with the WAL that makes it consistent. A restore starts that directory as
//! an isolated instance and verifies it with PostgreSQL's own tools before clients can connect.

mod access;
mod accounts;
mod amcheck;
mod analysis;
mod assertion_queries;
mod bootstrap;
mod browse;
mod capture;
mod cells;
mod changes;
mod collations;
mod column_versions;
mod config;
mod configure;
mod connect;
mod console;
mod current_settings;
mod databases;
mod discover;
mod disk_limits;
mod disk_state;
mod edition;
mod engine;
mod error_classes;
mod extensions;
mod extract;
mod failover;
mod former_owner;
mod grants;
mod health;
mod icu;
mod log_format;
mod login_reader;
mod login_role;
mod maintenance;
mod mask;
mod migration;
mod monitoring;
mod names;
mod next_timeline;
mod other_owners;
mod parameters;
mod partial;
mod pooler;
mod privileges;
mod probe;
mod reader;
mod recovery_target;
mod renaming;
mod replay_failure;
mod replay_stop;
mod replica_from_backup;
mod replicate;
mod restore;
mod restore_checks;
mod restore_checksums;
mod restored_files;
mod rewind;
mod roles;
mod salvage_wal;
mod script;
mod sequences;
mod session_options;
mod sessions;
mod short_segment;
mod sizing;
mod slot_sync;
mod slots;
mod standby_limits;
mod survey;
mod synchronous;
mod tools;
mod transactions;
mod trusted;
mod unfinished_drops;
mod unlogged;
mod upgrade;
mod user_changes;
mod user_logins;
mod users;
mod views;
mod wal_archive;
mod wal_names;
mod workload;
mod wraparound;
mod write_barrier;

pub use connect::{as_owner, sql};
pub use discover::is_installed;
use edition::Edition;
pub use engine::all;
pub use migration::ask_source;

/// The engine: plain PostgreSQL, or one of its editions.
pub struct Postgres(Option<&'static Edition>);

impl Postgres {
    pub const PLAIN: Postgres = Postgres(None);
}
