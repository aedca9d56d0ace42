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
    connect::{Session, admin, literal},
    dialect::{Vendor, dialect},
    events, mysql,
    parameters::chosen,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{Migrator, SourceDatabase},
};

/// Empties the cluster, and lets it accept statements of any size until [`release_target`].
async fn prepare(node: &Node) -> Result<()> {
    MariaDb.clear_target(node).await?;
    allow_large_statements(&mut admin(node).await?).await
}

async fn allow_large_statements(admin: &mut Session) -> Result<()> {
    admin.run("allowing large statements", "SET GLOBAL max_allowed_packet = 1073741824").await
}

/// Follows a column with a database's name, and excludes the system databases.
const USERS: &str = "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

/// The `MigrationPreflight::source_state` of a source that was read-only already.
const WAS_READ_ONLY: &str = "read-only";

async fn is_read_only(node: &Node, source: &SourceDatabase, from: &mut Session) -> Result<bool> {
    let of_database = "SELECT OPTIONS LIKE '%READ ONLY=1%' FROM information_schema.SCHEMATA_EXTENSIONS WHERE SCHEMA_NAME =";
    let question = if dialect(node).has_read_only_databases {
        format!("{of_database} {}", literal(&source.database))
    } else {
        "SELECT @@read_only".into()
    };
    Ok(!["0", "OFF", ""].contains(&from.one("reading its state", &question).await?.as_str()))
}

/// Restores `max_allowed_packet` and enables the scheduled events, once the copy is complete.
async fn release(node: &Node) -> Result<()> {
    let mut session = admin(node).await?;
    let usual = chosen((dialect(node).parameters)(), &node.plan.settings)
        .into_iter()
        .find(|(name, _)| *name == "max_allowed_packet");
    let usual = usual.map_or("DEFAULT".into(), |(_, bytes)| bytes);
    session
        .run("changing its settings", &format!("SET GLOBAL max_allowed_packet = {usual}"))
        .await?;
    if dialect(node).vendor == Vendor::MySql {
        events::wake_all(&mut session, mysql::failover::ASLEEP).await
    } else {
        events::wake(&mut session).await
    }
}
