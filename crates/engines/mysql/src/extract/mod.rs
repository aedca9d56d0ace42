//! Restores one table, or all tables of a database, from an isolated instance of a backup into the
//! running cluster.
//!
//! The copies are created under staging names in the target database, with their indexes, foreign
//! keys and triggers. One `RENAME TABLE` then gives all of them their final names. A whole database
//! also gets its sequences, routines, views and events.
//!
//! All work in the cluster is done as the cluster's user. So code that comes with a table runs with
//! only that user's privileges, and belongs to that user afterwards, whoever its definer was.

mod browse;
pub(super) mod catalog;
pub(super) mod checksum;
mod copy;
pub(super) mod counters;
pub(super) mod definition;
mod driver;
mod final_names;
mod foreign_keys;
pub(super) mod json;
mod objects;
pub(super) mod rows;
pub(super) mod sequences;

use crate::{
    config::first_two_values,
    connect::{self, Session, admin_session, ident, server_error, sql_error},
    names::USER,
};
use mainstay_drivers::{Result, engine::Node, extract::ExtractSpec};
use mainstay_engine_support::tables::{self, Table};
use mainstay_model::{Error, ErrorCode, ErrorKind, Sensitive};

const ACTION: &str = "copying tables";

/// Makes a session read and write rows unchanged: zero in an auto-increment column, invalid dates,
/// and all times in UTC.
const COPY_SETTINGS: &str = "SET SESSION sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00', lock_wait_timeout = 7, \
                        wait_timeout = 31536000 /*M! , max_statement_time = 0 */ /*!80000 , max_execution_time = 0 */";

/// Lifts the limits that would disturb reading. A reader waits while the cluster writes, counters
/// must not be cached, and an `ENUM` may have 65535 members.
const READER_SETTINGS: &str = "SET SESSION net_write_timeout = 86400, group_concat_max_len = 1048576, sql_select_limit = 18446744073709551615, \
                         sql_big_selects = 1, sql_quote_show_create = 1 \
                         /*M! , max_recursive_iterations = 65536, idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0 */ \
                         /*!80003 , information_schema_stats_expiry = 0, cte_max_recursion_depth = 65536 */";

/// Allows foreign keys to keys that are not unique, which MySQL refuses by default from 8.4 on.
const ANY_FOREIGN_KEY: &str =
    "SET SESSION foreign_key_checks = 1 /*!80400 , restrict_fk_on_non_standard_key = OFF */";

/// The `FROM` and `WHERE` clauses that select the user tables. More conditions may follow.
const FROM_USER_TABLES: &str =
    "FROM information_schema.TABLES WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')
 AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

/// Opens a session in the running cluster, as the cluster's user.
pub(super) async fn cluster_session(target: &Node) -> Result<Session> {
    let mut session = connect::user_session(target, COPY_SETTINGS).await?.with_long_timeout();
    session.run(ACTION, READER_SETTINGS).await?;
    session.run(ACTION, ANY_FOREIGN_KEY).await?;
    Ok(session)
}

/// Makes a session read all values and definitions in the same way on every server, whatever the
/// global settings are.
pub(super) async fn prepare_reading(session: &mut Session) -> Result<()> {
    session.run_all("preparing the session", &[COPY_SETTINGS.into(), READER_SETTINGS.into()]).await
}

/// Opens an administrator session in the isolated instance of the backup.
pub(super) async fn backup_session(source: &Node) -> Result<Session> {
    let mut session = admin_session(source).await?.with_long_timeout();
    prepare_reading(&mut session).await?;
    Ok(session)
}

/// Returns the requested database, or else the cluster's default one.
fn requested_database<'a>(node: &'a Node, spec: &'a ExtractSpec) -> &'a str {
    spec.database.as_deref().or(node.plan.accounts.user.database.as_deref()).unwrap_or(USER)
}

/// Returns the quoted name of a table with its database.
pub(super) fn qualified_name(database: &str, table: &str) -> String {
    format!("{}.{}", ident(database), ident(table))
}

/// Lists the user tables of one database, or of all.
pub(super) async fn list_tables(
    session: &mut Session,
    only_database: Option<&str>,
) -> Result<Vec<Table<()>>> {
    let query = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME {FROM_USER_TABLES} ORDER BY TABLE_SCHEMA, TABLE_NAME"
    );
    let tables = session
        .rows("listing the tables", &query)
        .await?
        .into_iter()
        .filter_map(first_two_values)
        .map(|(schema, name)| new_table(&schema, &name));
    Ok(tables
        .filter(|table| only_database.is_none_or(|database| table.schema == database))
        .collect())
}

pub(super) fn new_table(schema: &str, name: &str) -> Table<()> {
    Table { id: (), schema: schema.into(), name: name.into(), quoted: (ident(schema), ident(name)) }
}

/// Finds a table by the name that a user typed, with or without its database and backticks.
pub(super) fn find_table<'a>(
    typed: &str,
    candidates: &'a [Table<()>],
    default_database: &str,
) -> Result<&'a Table<()>> {
    match tables::find(typed, candidates, default_database) {
        Err(e) if typed.contains('`') => {
            tables::find(&unquoted(typed), candidates, default_database).map_err(|_| e)
        }
        found => found,
    }
}

/// Removes the backticks around names. A backtick inside a name is written twice.
fn unquoted(typed: &str) -> String {
    let mut text = String::new();
    let mut rest = typed.chars().peekable();
    while let Some(c) = rest.next() {
        if c != '`' || rest.next_if_eq(&'`').is_some() {
            text.push(c);
        }
    }
    text
}

/// Converts an error of the cluster about a statement of the copy.
fn write_error(target: &Node, e: &sqlx::Error) -> Error {
    const DISK_FULL: [u16; 2] = [1021, 1114];
    let name = &target.plan.name;
    match server_error(e) {
        Some((code, message)) if DISK_FULL.contains(&code) => Error::new(
            ErrorKind::NoSpace,
            ErrorCode::NoSpace,
            format!("the disk of {name} is full, so nothing was copied: {message}"),
        ),
        Some((_, message)) => Error::failed(
            ErrorCode::DoesNotFit,
            format!("{name} did not accept the copy: {}", Sensitive(message)),
        ),
        None => sql_error(name, ACTION, e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_are_only_those_around_names() {
        for (typed, plain) in
            [("app.`Odd Näme`", "app.Odd Näme"), ("`app`.`a``b`", "app.a`b"), ("orders", "orders")]
        {
            assert_eq!(unquoted(typed), plain);
        }
        let all =
            [new_table("app", "Odd Näme"), new_table("app", "orders"), new_table("old", "orders")];
        for (typed, found) in [
            ("app.`Odd Näme`", "app.Odd Näme"),
            ("Odd Näme", "app.Odd Näme"),
            ("`old`.`orders`", "old.orders"),
        ] {
            assert_eq!(find_table(typed, &all, "app").unwrap().full(), found, "{typed}");
        }
        assert_eq!(find_table("orders", &all, "app").unwrap().full(), "app.orders");
        assert!(find_table("`app`.`order`", &all, "app").is_err());
    }
}
