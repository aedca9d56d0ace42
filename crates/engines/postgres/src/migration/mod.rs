//! Migration from a PostgreSQL server that runs elsewhere, or from a dump of one.
//!
//! The source is made read-only with a database setting, which persists after the session that set
//! it. Writes in spite of it, such as a superuser's, are detected through the table statistics.

mod catalogue;
mod check;
pub(super) mod checksum;
mod content;
mod copy;
mod cutover;
mod definitions;
mod driver;
mod dump;
mod hypertables;
pub(crate) mod live;
mod logical_readiness;
mod login;
mod pipe;
mod policies;
mod psql_session;
mod publication;
mod script;
mod settings;
mod target;
mod unreplicated;

pub use login::ask_source;
use mainstay_model::migration::MigrationProfile;
use serde::{Deserialize, Serialize};

pub(crate) fn profile() -> MigrationProfile {
    let formats = "Plain SQL, also with gzip, or an archive of pg_dump -Fc or -Ft.";
    MigrationProfile { dump_formats: Some(formats.into()), ..MigrationProfile::default() }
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
