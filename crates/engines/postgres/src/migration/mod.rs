//! Migration from a PostgreSQL server that runs elsewhere, or from a dump of one.
//!
//! The source is made read-only with a database setting, which persists after the session that set
//! it. Writes in spite of it, such as a superuser's, are detected through the table statistics.

mod access;
mod catalogue;
mod check;
pub(super) mod checksum;
mod content;
mod copy;
mod cutover;
mod database;
mod definitions;
mod driver;
mod dump;
mod hypertables;
mod jobs;
pub(crate) mod live;
mod locale;
mod logical_readiness;
mod login;
mod obstacles;
mod pipe;
mod policies;
mod psql_session;
mod publication;
mod qualified_name;
mod record;
mod rights;
mod script;
mod sequences;
mod server_settings;
mod settings;
mod signature;
mod target;
mod trial;
mod unreplicated;
mod user_mappings;

pub use login::ask_source;
use mainstay_model::{
    error::sanitize,
    migration::{MigrationCheck, MigrationProfile},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub(crate) fn profile() -> MigrationProfile {
    let formats = "Plain SQL, also with gzip, or an archive of pg_dump -Fc or -Ft.";
    MigrationProfile {
        dump_formats: Some(formats.into()),
        supports_roles: true,
        supports_databases: true,
        ..MigrationProfile::default()
    }
}

/// The most names that one sentence lists.
const MAX_NAMED: usize = 50;

/// Joins the names for a message, sorted and each once. `None` if there are none.
fn list_names<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> Option<String> {
    let names: BTreeSet<String> = names.into_iter().map(|name| sanitize(name.as_ref())).collect();
    let more = names.len().saturating_sub(MAX_NAMED);
    let mut listed: Vec<String> = names.into_iter().take(MAX_NAMED).collect();
    listed.extend((more > 0).then(|| format!("and {more} more")));
    (!listed.is_empty()).then(|| listed.join(", "))
}

/// Repeats checks as the notes of a result.
fn as_notes(checks: Vec<MigrationCheck>) -> Vec<String> {
    let as_note = |check: MigrationCheck| match check.fix {
        Some(fix) => format!("{} ({fix})", check.detail),
        None => check.detail,
    };
    checks.into_iter().map(as_note).collect()
}

/// A condition: whether the schema `n` is neither a system schema nor that of TimescaleDB's chunks.
const IS_USER_SCHEMA: &str =
    "n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', '_timescaledb_internal')";

/// A condition: whether the relation `c` is not a member of an extension.
const NOT_IN_EXTENSION: &str = "NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')";

/// A `FROM` clause for the tables `c` in the schemas `n` that meet both conditions.
const FROM_USER_TABLES: &str = "
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', '_timescaledb_internal')
   AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e')
   AND c.relkind IN ('r', 'p')";

/// The state of the source before the migration, which is stored from the preflight until the end.
#[derive(Debug, Default, Serialize, Deserialize)]
struct OriginalSource {
    /// The database's own setting of `default_transaction_read_only`.
    read_only: Option<String>,
    keyless: Vec<KeylessTable>,
}

/// A table without a key, and its original replica identity.
#[derive(Debug, Serialize, Deserialize)]
struct KeylessTable {
    schema: String,
    name: String,
    /// The letter in `pg_class.relreplident`, such as `d` for the default or `n` for nothing.
    identity: String,
}

impl OriginalSource {
    /// Parses the stored JSON. A missing or unreadable text gives the default.
    fn read(text: Option<&str>) -> OriginalSource {
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }
}
