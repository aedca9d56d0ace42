//! Runs a user's SQL script, such as a masking script, on restored data.

use crate::{
    MariaDb,
    connect::{self, Session, ident},
    databases::OF_USERS,
    dialect::{Vendor, dialect},
    split,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, script::ScriptRunner};
use mainstay_model::{Error, ErrorCode, error::sanitize};

#[async_trait]
impl ScriptRunner for MariaDb {
    /// A statement that changes a definition ends the transaction. The caller discards the data
    /// after an error anyway.
    async fn run(&self, node: &Node, script: &str) -> Result<()> {
        let mut session = connect::user(node, "SET autocommit = 0").await?.patient();
        if let Some(database) = &node.plan.accounts.user.database {
            session
                .run("opening its database", &format!("USE {}", connect::ident(database)))
                .await?;
        }
        // Nothing may follow the last semicolon but a statement.
        for statements in
            [script.trim_end(), "COMMIT"].into_iter().filter(|statements| !statements.is_empty())
        {
            session.try_rows(statements).await.map_err(|e| match e {
                sqlx::Error::Database(_) => Error::failed(
                    ErrorCode::ScriptFailed,
                    format!(
                        "the script failed, so the copied data was discarded: {}",
                        connect::words(&e)
                    ),
                ),
                _ => Error::unavailable(
                    ErrorCode::EngineLost,
                    format!("the connection was lost while the script ran: {}", connect::words(&e)),
                ),
            })?;
        }
        Ok(())
    }

    /// The script can change other databases too, so those that it does not select are deleted
    /// after it.
    async fn mask(&self, node: &Node, script: &str, keep: &[String]) -> Result<Vec<String>> {
        self.run(node, script).await?;
        let mut session = connect::admin(node).await?.patient();
        let notes = drop_databases(node, &mut session, keep, &selected(script)).await?;
        match dialect(node).vendor {
            Vendor::MySql => drop_histograms(&mut session).await?,
            Vendor::MariaDb => drop_history(&mut session).await?,
        }
        Ok(notes)
    }
}

/// The databases of its `USE` statements.
fn selected(script: &str) -> Vec<String> {
    let database = |statement: &str| {
        let (word, name) = statement.trim().split_once(char::is_whitespace)?;
        word.eq_ignore_ascii_case("use").then(|| name.trim().trim_matches('`').to_string())
    };
    split::without_comments(script).iter().map(String::as_str).filter_map(database).collect()
}

async fn drop_databases(
    node: &Node,
    session: &mut Session,
    keep: &[String],
    selected: &[String],
) -> Result<Vec<String>> {
    let doing = "deleting the other databases";
    let all = session
        .rows(
            doing,
            &format!(
                "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {OF_USERS}"
            ),
        )
        .await?;
    let all: Vec<String> = all.into_iter().flatten().flatten().collect();
    let unknown = keep.iter().filter(|name| !all.contains(name));
    let mut notes: Vec<String> = unknown
        .map(|name| format!("the backup has no database {} to keep", sanitize(name)))
        .collect();
    session.run(doing, "SET SESSION foreign_key_checks = 0").await?;
    for name in all.iter().filter(|name| {
        node.plan.accounts.user.database.as_ref() != Some(name) && !keep.contains(name)
    }) {
        if selected.contains(name) {
            notes.push(format!(
                "database {} is kept, as the script selects it with USE",
                sanitize(name)
            ));
            continue;
        }
        if dialect(node).has_read_only_databases {
            session.run(doing, &format!("ALTER DATABASE {} READ ONLY = 0", ident(name))).await?;
        }
        session.run(doing, &format!("DROP DATABASE {}", ident(name))).await?;
        notes.push(format!(
            "left out: database {}; if the script masks it too, keep it with --keep-database",
            sanitize(name)
        ));
    }
    Ok(notes)
}

/// Runs a statement for each row of `listing`, which has names.
async fn for_each<const N: usize>(
    session: &mut Session,
    doing: &str,
    listing: &str,
    statement: impl Fn([String; N]) -> String,
) -> Result<()> {
    for row in session.rows(doing, listing).await? {
        let names: Vec<String> = row.into_iter().flatten().map(|name| ident(&name)).collect();
        let names = names.try_into().map_err(|_| {
            Error::failed(
                ErrorCode::EngineRefused,
                format!("{doing}: a name is missing in the reply"),
            )
        })?;
        session.rows(doing, &statement(names)).await?;
    }
    Ok(())
}

/// Histograms have values of their columns.
async fn drop_histograms(session: &mut Session) -> Result<()> {
    const ALL: &str =
        "SELECT SCHEMA_NAME, TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMN_STATISTICS";
    let doing = "deleting the histograms";
    for_each(session, doing, ALL, |[database, table, column]| {
        format!("ANALYZE TABLE {database}.{table} DROP HISTOGRAM ON {column}")
    })
    .await?;
    // A refusal of that statement is a row, not an error.
    match session.rows(doing, ALL).await?.is_empty() {
        true => Ok(()),
        false => Err(Error::failed(
            ErrorCode::ScriptFailed,
            "a histogram with original values could not be deleted, so the copied data was discarded",
        )),
    }
}

/// Tables with system versioning keep every row as it was before the script, and statistics have
/// values of their columns.
async fn drop_history(session: &mut Session) -> Result<()> {
    let versioned = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'SYSTEM VERSIONED' AND TABLE_SCHEMA {OF_USERS}"
    );
    for_each(session, "deleting the history of rows", &versioned, |[database, table]| {
        format!("DELETE HISTORY FROM {database}.{table}")
    })
    .await?;
    session.run("deleting the statistics", "DELETE FROM mysql.column_stats").await
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_statements_select_a_database() {
        let script = "-- use notes;\nuse Shop;\n/* USE old; */ UPDATE t SET a = 'use x'; # use y;\nUSE `Odd Name`;\nDELETE FROM crm.people";
        assert_eq!(super::selected(script), ["Shop", "Odd Name"]);
        assert_eq!(
            super::selected("UPDATE t SET a = '; use crm;', b = '/*', c = '#'; USE shop"),
            ["shop"]
        );
    }
}
