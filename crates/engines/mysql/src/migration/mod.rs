//! Migrates one database from an external MariaDB or MySQL server, or from a dump. The database
//! keeps its name.
//!
//! It is copied from a consistent snapshot: see [`copy`]. Later changes come from the source's
//! binary log: see [`live`].

mod binlog_position;
mod changes;
mod check;
mod compare;
mod copy;
mod driver;
mod dump;
mod follow;
mod import;
mod listing;
mod live;
mod login;
mod pipe;
mod server;
mod snapshot;
mod unlogged;
mod unsupported_statements;
mod verify;

use crate::{
    MariaDb,
    connect::{Session, admin_session, literal},
    dialect::{Vendor, dialect},
    events, mysql,
    parameters::chosen_lines,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{Migrator, SourceDatabase},
};

/// Empties the cluster, and lets it accept statements of any size until [`release_target`].
async fn prepare_target(node: &Node) -> Result<()> {
    MariaDb.clear_target(node).await?;
    allow_large_statements(&mut admin_session(node).await?).await
}

async fn allow_large_statements(admin: &mut Session) -> Result<()> {
    admin.run("allowing large statements", "SET GLOBAL max_allowed_packet = 1073741824").await
}

/// Follows a column with a database's name, and excludes the system databases.
const NOT_SYSTEM_DATABASE: &str =
    "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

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

/// Restores `max_allowed_packet` and enables the scheduled events, once the copy is complete.
async fn release_target(node: &Node) -> Result<()> {
    let mut session = admin_session(node).await?;
    let configured = chosen_lines((dialect(node).parameters)(), &node.plan.settings)
        .into_iter()
        .find(|(name, _)| *name == "max_allowed_packet");
    let configured = configured.map_or("DEFAULT".into(), |(_, bytes)| bytes);
    session
        .run("changing its settings", &format!("SET GLOBAL max_allowed_packet = {configured}"))
        .await?;
    if dialect(node).vendor == Vendor::MySql {
        events::enable_selected(&mut session, mysql::failover::DISABLED_ON_REPLICA).await
    } else {
        events::enable_replicated(&mut session).await
    }
}
