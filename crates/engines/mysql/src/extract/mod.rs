//! Restores one table, or all tables of a database, from an isolated instance of a backup into the
//! running cluster.
//!
//! The copies are created under staging names in the target database, with their indexes, foreign
//! keys and triggers. One `RENAME TABLE` then gives all of them their final names.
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
mod json;
pub(super) mod rows;

use crate::{
    config::pair,
    connect::{self, Session, admin, ident, reading, server_error},
    names::USER,
};
use mainstay_drivers::{Result, engine::Node, extract::ExtractSpec};
use mainstay_engine_support::tables::{self, Table};
use mainstay_model::{Error, ErrorCode, ErrorKind};

const DOING: &str = "copying tables";

/// Makes a session read and write rows unchanged: zero in an auto-increment column, invalid dates,
/// and all times in UTC.
const SETTINGS: &str = "SET SESSION sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00', lock_wait_timeout = 7, \
                        wait_timeout = 31536000 /*M! , max_statement_time = 0 */ /*!80000 , max_execution_time = 0 */";

/// Lifts the limits that would disturb reading. A reader waits while the cluster writes, counters
/// must not be cached, and an `ENUM` may have 65535 members.
const OF_READER: &str = "SET SESSION net_write_timeout = 86400, group_concat_max_len = 1048576, sql_select_limit = 18446744073709551615, \
                         sql_big_selects = 1, sql_quote_show_create = 1 \
                         /*M! , max_recursive_iterations = 65536, idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0 */ \
                         /*!80003 , information_schema_stats_expiry = 0, cte_max_recursion_depth = 65536 */";

/// The `FROM` and `WHERE` clauses that select the user tables. More conditions may follow.
const OF_TABLES: &str =
    "FROM information_schema.TABLES WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')
 AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

/// Opens a session in the running cluster, as the cluster's user.
pub(super) async fn here(target: &Node) -> Result<Session> {
    let mut session = connect::user(target, SETTINGS).await?.patient();
    session.run(DOING, OF_READER).await?;
    Ok(session)
}

/// Makes a session read all values and definitions in the same way on every server, whatever the
/// global settings are.
pub(super) async fn prepare_reading(session: &mut Session) -> Result<()> {
    session.run_all("preparing the session", &[SETTINGS.into(), OF_READER.into()]).await
}

/// Opens an administrator session in the isolated instance of the backup.
async fn there(source: &Node) -> Result<Session> {
    let mut session = admin(source).await?.patient();
    prepare_reading(&mut session).await?;
    Ok(session)
}

/// Returns the requested database, or else the cluster's default one.
fn database<'a>(node: &'a Node, part: &'a ExtractSpec) -> &'a str {
    part.database.as_deref().or(node.plan.accounts.user.database.as_deref()).unwrap_or(USER)
}

/// Returns the quoted name of a table with its database.
fn full(database: &str, table: &str) -> String {
    format!("{}.{}", ident(database), ident(table))
}

/// Lists the user tables of one database, or of all.
async fn listed(session: &mut Session, within: Option<&str>) -> Result<Vec<Table<()>>> {
    let all =
        format!("SELECT TABLE_SCHEMA, TABLE_NAME {OF_TABLES} ORDER BY TABLE_SCHEMA, TABLE_NAME");
    let tables = session
        .rows("listing the tables", &all)
        .await?
        .into_iter()
        .filter_map(pair)
        .map(|(schema, name)| table(&schema, &name));
    Ok(tables.filter(|table| within.is_none_or(|database| table.schema == database)).collect())
}

fn table(schema: &str, name: &str) -> Table<()> {
    Table { id: (), schema: schema.into(), name: name.into(), quoted: (ident(schema), ident(name)) }
}

/// Finds a table by the name that a user typed, with or without its database and backticks.
fn find<'a>(typed: &str, all: &'a [Table<()>], own: &str) -> Result<&'a Table<()>> {
    match tables::find(typed, all, own) {
        Err(e) if typed.contains('`') => tables::find(&unquoted(typed), all, own).map_err(|_| e),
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
fn refused(target: &Node, e: &sqlx::Error) -> Error {
    const FULL: [u16; 2] = [1021, 1114];
    let name = &target.plan.name;
    match server_error(e) {
        Some((code, said)) if FULL.contains(&code) => Error::new(
            ErrorKind::NoSpace,
            ErrorCode::NoSpace,
            format!("the disk of {name} is full, so nothing was copied: {said}"),
        ),
        Some((_, said)) => {
            Error::failed(ErrorCode::DoesNotFit, format!("{name} did not accept the copy: {said}"))
        }
        None => reading(name, DOING, e),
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
        let all = [table("app", "Odd Näme"), table("app", "orders"), table("old", "orders")];
        for (typed, found) in [
            ("app.`Odd Näme`", "app.Odd Näme"),
            ("Odd Näme", "app.Odd Näme"),
            ("`old`.`orders`", "old.orders"),
        ] {
            assert_eq!(find(typed, &all, "app").unwrap().full(), found, "{typed}");
        }
        assert_eq!(find("orders", &all, "app").unwrap().full(), "app.orders");
        assert!(find("`app`.`order`", &all, "app").is_err());
    }
}
