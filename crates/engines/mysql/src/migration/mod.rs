//! Migrates one database from an external MariaDB or MySQL server, or from a dump. The database
//! keeps its name.
//!
//! It is copied from a consistent snapshot: see [`copy`]. Later changes come from the source's
//! binary log: see [`live`]. A [`trial`] loads the definitions beforehand, and [`account_plan`]
//! decides what becomes of accounts and definers.

mod account_copy;
mod account_plan;
mod advice;
mod binlog_position;
mod changes;
mod check;
mod compare;
mod copy;
mod definers;
mod driver;
pub(crate) mod dump;
mod follow;
mod grant_statements;
mod import;
mod ledger;
mod letter_case;
mod listing;
mod live;
mod login;
mod pipe;
mod rights;
mod server;
mod server_accounts;
mod snapshot;
mod target;
mod trial;
mod unlogged;
mod unsupported_statements;
mod verify;

use crate::{
    connect::{Session, literal},
    dialect::dialect,
};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase};
use mainstay_model::migration::MigrationProfile;

/// Describes the migrations into MariaDB and MySQL.
pub(crate) fn profile() -> MigrationProfile {
    MigrationProfile {
        supports_roles: true,
        supports_databases: true,
        ..MigrationProfile::default()
    }
}

async fn allow_large_statements(admin: &mut Session) -> Result<()> {
    admin.run("allowing large statements", "SET GLOBAL max_allowed_packet = 1073741824").await
}

/// The `MigrationPreflight::source_state` of a source that was read-only already.
const WAS_READ_ONLY: &str = "read-only";

/// Whether the source is read-only: the database in MySQL, or the whole server in MariaDB.
async fn is_read_only(
    node: &Node,
    source: &SourceDatabase,
    source_session: &mut Session,
) -> Result<bool> {
    let database_query = "SELECT OPTIONS LIKE '%READ ONLY=1%' FROM information_schema.SCHEMATA_EXTENSIONS WHERE SCHEMA_NAME =";
    let query = if dialect(node).has_read_only_databases {
        format!("{database_query} {}", literal(&source.database))
    } else {
        "SELECT @@read_only".into()
    };
    Ok(!["0", "OFF", ""]
        .contains(&source_session.scalar("reading its state", &query).await?.as_str()))
}
