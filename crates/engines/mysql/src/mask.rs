//! A masking script replaces sensitive values in a copy of a cluster. This removes the original
//! data that such a script does not reach: other databases, prepared transactions, binary logs,
//! statistics, and old versions of rows.

use crate::{
    connect::{self, Session, ident},
    databases::NOT_SYSTEM_DATABASE,
    dialect::{Vendor, dialect},
    transactions,
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
};
use mainstay_engine_support::remove_file;
use mainstay_model::{ActionKind, Error, ErrorCode, error::sanitize};
use std::collections::BTreeSet;

/// Rolls back prepared transactions, whose rows would appear when somebody commits them.
pub(super) async fn before_script(node: &Node) -> Result<()> {
    let mut session = connect::admin_session(node).await?.with_long_timeout();
    // The list has a limit, so it is read until it is empty.
    loop {
        let prepared = transactions::list_prepared(&mut session, node).await?;
        if prepared.is_empty() {
            return Ok(());
        }
        for transaction in prepared {
            session.run("rolling back prepared transactions", &transaction.rollback).await?;
        }
    }
}

/// Removes the original data that the script has not reached, and returns notes on what was left
/// out. `masked` are the databases in which the script has worked.
pub(super) async fn after_script(
    node: &Node,
    masked: &BTreeSet<String>,
    keep: &[String],
) -> Result<Vec<String>> {
    let mut session = connect::admin_session(node).await?.with_long_timeout();
    // MySQL detaches a prepared transaction from its session, so the script's `COMMIT` succeeds.
    if !transactions::list_prepared(&mut session, node).await?.is_empty() {
        let message = "the script left an XA transaction prepared, so the copied data is not used; \
                        end it with XA COMMIT";
        return Err(Error::failed(ErrorCode::ScriptFailed, message).with_field("script"));
    }
    let notes = drop_databases(node, &mut session, masked, keep).await?;
    match dialect(node).vendor {
        Vendor::MySql => drop_histograms(&mut session).await?,
        Vendor::MariaDb => {
            drop_history(&mut session).await?;
            drop_deleted_rows(&mut session).await?;
        }
    }
    if node.exposure == Exposure::Isolated {
        remove_binary_logs(node).await?;
        // Until replaced rows are purged, a client can lock them and see them in the list of locks.
        session.run("purging old rows at its stop", "SET GLOBAL innodb_fast_shutdown = 0").await?;
    }
    Ok(notes)
}

/// Drops each database that is neither masked nor in `keep`, and returns notes for the user.
async fn drop_databases(
    node: &Node,
    session: &mut Session,
    masked: &BTreeSet<String>,
    keep: &[String],
) -> Result<Vec<String>> {
    let action = "deleting the other databases";
    let listing = format!(
        "SELECT SCHEMA_NAME, DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {NOT_SYSTEM_DATABASE}"
    );
    let databases: Vec<(String, String)> = session
        .rows(action, &listing)
        .await?
        .into_iter()
        .filter_map(crate::config::first_two_values)
        .collect();
    let unknown =
        keep.iter().filter(|name| databases.iter().all(|(existing, _)| existing != *name));
    let mut notes: Vec<String> = unknown
        .map(|name| format!("the backup has no database {} to keep", sanitize(name)))
        .collect();
    session.run(action, "SET SESSION foreign_key_checks = 0").await?;
    for (name, collation) in &databases {
        let is_default = node.plan.accounts.user.database.as_ref() == Some(name);
        let shown = sanitize(name);
        if masked.contains(name) {
            if !is_default {
                notes.push(format!("database {shown} is kept, as the script selects it with USE"));
            }
            continue;
        }
        if keep.contains(name) {
            notes.push(format!("database {shown} is kept with all that the script has left in it"));
            continue;
        }
        if dialect(node).has_read_only_databases {
            session.run(action, &format!("ALTER DATABASE {} READ ONLY = 0", ident(name))).await?;
        }
        session.run(action, &format!("DROP DATABASE {}", ident(name))).await?;
        if is_default {
            // The credentials of the copy name this database, so it has to exist.
            let create = format!("CREATE DATABASE {} COLLATE {}", ident(name), ident(collation));
            session.run(action, &create).await?;
            notes.push(format!(
                "database {shown} is empty on the copy, as the script changes no table there"
            ));
        } else {
            let option = ActionKind::OptionKeepDatabase.action().command;
            notes.push(format!(
                "left out: database {shown}; if the script masks it too, select it with USE, or \
                 keep it with {option}"
            ));
        }
    }
    Ok(notes)
}

/// Runs `statement` for each row of `listing`. It gets the row's values as quoted identifiers.
async fn for_each<const N: usize>(
    session: &mut Session,
    action: &str,
    listing: &str,
    statement: impl Fn([String; N]) -> String,
) -> Result<()> {
    for row in session.rows(action, listing).await? {
        let names: Vec<String> = row.into_iter().flatten().map(|name| ident(&name)).collect();
        let names = names.try_into().map_err(|_| {
            Error::failed(
                ErrorCode::EngineRefused,
                format!("{action}: a name is missing in the reply"),
            )
        })?;
        session.rows(action, &statement(names)).await?;
    }
    Ok(())
}

/// Drops MySQL's histograms, which contain values of their columns.
async fn drop_histograms(session: &mut Session) -> Result<()> {
    const HISTOGRAMS: &str =
        "SELECT SCHEMA_NAME, TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMN_STATISTICS";
    let action = "deleting the histograms";
    for_each(session, action, HISTOGRAMS, |[database, table, column]| {
        format!("ANALYZE TABLE {database}.{table} DROP HISTOGRAM ON {column}")
    })
    .await?;
    // `ANALYZE TABLE` reports a failure in its result set, not as an error.
    match session.rows(action, HISTOGRAMS).await?.is_empty() {
        true => Ok(()),
        false => Err(Error::failed(
            ErrorCode::ScriptFailed,
            "a histogram with original values could not be deleted, so the copied data is not used",
        )),
    }
}

/// Deletes MariaDB's row history and column statistics. System-versioned tables keep each row as it
/// was before the script, and statistics contain values.
async fn drop_history(session: &mut Session) -> Result<()> {
    let versioned = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'SYSTEM VERSIONED' AND TABLE_SCHEMA {NOT_SYSTEM_DATABASE}"
    );
    for_each(session, "deleting the history of rows", &versioned, |[database, table]| {
        format!("DELETE HISTORY FROM {database}.{table}")
    })
    .await?;
    session.run("deleting the statistics", "DELETE FROM mysql.column_stats").await
}

/// Rebuilds the MyISAM and Aria tables. They leave deleted rows in their files, where `REPAIR
/// TABLE` can find them again.
async fn drop_deleted_rows(session: &mut Session) -> Result<()> {
    let action = "rewriting the MyISAM and Aria tables";
    let tables = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE ENGINE IN ('MyISAM', 'Aria') AND TABLE_TYPE <> 'SEQUENCE' AND TABLE_SCHEMA {NOT_SYSTEM_DATABASE}"
    );
    session.run(action, "SET SESSION system_versioning_alter_history = KEEP").await?;
    for_each(session, action, &tables, |[database, table]| {
        format!("ALTER TABLE {database}.{table} FORCE")
    })
    .await
}

/// Deletes the binary logs. A point-in-time restore logs the rows that it replays, and a
/// replication user could read them. The instance that runs the script has no log open.
async fn remove_binary_logs(node: &Node) -> Result<()> {
    for entry in files::read_dir(&node.paths.data)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("binlog.") {
            remove_file(&entry.path()).await?;
        }
    }
    Ok(())
}
