//! Mainstay's own database: one file for each table, with the same SQL for SQLite and PostgreSQL.
//!
//! An object is stored as one JSON document, next to the few columns that are searched, sorted or
//! unique. So a new field needs no migration, and a query needs no long list of columns. The
//! document is authoritative: the columns are derived from it, and written only in the same
//! statement.
//!
//! Every query takes a connection, so that it runs inside its caller's transaction.
//! [`Store::begin_write`] is the only way to start a write: connections from [`Store::read`] and
//! [`Store::pool`] are read-only. Writes are serialized on both databases. So what a write has read
//! is still true when it commits, and no commit fails on PostgreSQL that could not fail on SQLite.

pub mod accounts;
pub mod addresses;
pub mod alerts;
pub mod assertions;
pub mod audit;
pub mod backups;
pub mod changes;
pub mod clusters;
pub mod data_changes;
mod doc;
pub mod dry_run;
mod error;
pub mod groups;
pub mod hosts;
pub mod idempotency;
pub mod kv;
pub mod lease;
pub mod lineages;
pub mod links;
pub mod machines;
pub mod members;
pub mod metrics;
pub mod nodes;
pub mod notifiers;
mod open;
pub mod outbox;
pub mod overviews;
mod page;
pub mod projects;
pub mod providers;
mod query;
#[cfg(test)]
mod query_plans;
pub mod restore_test_results;
pub mod restores;
pub mod retention;
pub mod schedules;
mod schema;
pub mod scrubs;
mod seal;
pub mod secrets;
mod select;
pub mod sessions;
mod sqlite;
pub mod sso;
pub mod storages;
pub mod tokens;
mod transfer;
pub mod undeletable_objects;
pub mod users;
pub mod wal;

pub use error::{commit, error};
pub use open::{CLUSTER_ENGINE, CLUSTER_SETTINGS, Store, StoreKind};
pub use page::{Page, Paging};
pub use schema::is_from_first_release;
pub use seal::Sealer;
pub use sqlite::url as sqlite_url;
pub use transfer::transfer;
