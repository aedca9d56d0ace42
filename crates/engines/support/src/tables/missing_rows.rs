//! The errors and notes that all SQL engines share for a restore of missing rows. Such a restore
//! adds to live tables the rows that only a backup has, and changes no existing row.
//!
//! A *parent* is the row that a foreign key refers to. The user *names* the tables to restore.

use mainstay_model::{Error, ErrorCode, error::sanitize, text::pluralize};

const BY_HAND: &str = "restore the table under another name, and copy the rows with SQL";

/// The error for a table to which no missing rows can be added at all.
pub fn unsuitable_table(table: &str, reason: &str) -> Error {
    let message = format!("missing rows cannot be added to {}: {reason}", sanitize(table));
    Error::conflict(ErrorCode::NoExtract, message).with_field("tables").with_hint(BY_HAND)
}

pub fn no_key(table: &str) -> Error {
    let reason = "it has no primary key, and no unique key of NOT NULL columns, so nothing shows which rows are missing";
    unsuitable_table(table, reason)
}

pub fn key_not_in_backup(table: &str, column: &str) -> Error {
    unsuitable_table(table, &format!("the backup has no values for its key {}", sanitize(column)))
}

/// Explains the error for a name that the cluster's tables do not have.
pub fn not_in_cluster(error: Error) -> Error {
    error
        .context("in the cluster")
        .with_field("tables")
        .with_hint("a table that was dropped has to be restored as a whole")
}

/// The error for rows that do not fit the live tables. `problems` has one sentence for each cause.
pub fn rows_do_not_fit(problems: &[String]) -> Error {
    Error::conflict(ErrorCode::DoesNotFit, format!("no row was added: {}", problems.join("; ")))
}

/// Describes rows whose parents are missing. `is_named` tells whether the parent table gets its
/// missing rows too.
pub fn orphans(table: &str, rows: u64, key: &str, parent: &str, is_named: bool) -> String {
    let parent = sanitize(parent);
    let way_out = if is_named {
        "insert those rows first, or drop the foreign key".to_string()
    } else {
        format!("add {parent} to the tables")
    };
    format!(
        "{parent} lacks the parent of {} of {} (foreign key {}), so {way_out}",
        pluralize(rows, "row"),
        sanitize(table),
        sanitize(key)
    )
}

/// Describes rows whose values in a unique key belong to other rows by now.
pub fn conflicts(table: &str, rows: u64, key: &str) -> String {
    format!(
        "other rows of {} now have the values of {} in the unique key {}, so change those first, or {BY_HAND}",
        sanitize(table),
        pluralize(rows, "missing row"),
        sanitize(key)
    )
}

/// Describes a column that would not store the values of the backup.
pub fn changed_values(table: &str, rows: u64, column: &str) -> String {
    format!(
        "column {} of {} would store other values than the backup has for {}, so {BY_HAND}",
        sanitize(column),
        sanitize(table),
        pluralize(rows, "row")
    )
}

/// Describes a column that was added after the backup, and needs a value.
pub fn required_column(table: &str, column: &str) -> String {
    format!(
        "column {} of {} is not in the backup and is NOT NULL, so give it a default",
        sanitize(column),
        sanitize(table)
    )
}

/// Describes a column that only the backup has, and one of its type that only the live table has.
pub fn renamed_column(table: &str, former: &str, present: &str) -> String {
    format!(
        "column {} of {} may have been renamed to {}, and would lose its values, so rename it back until the rows are restored, or {BY_HAND}",
        sanitize(former),
        sanitize(table),
        sanitize(present)
    )
}

/// The notes about the columns that only the live table has, and those that only the backup has.
pub fn column_notes(table: &str, added: &[&str], dropped: &[&str]) -> Vec<String> {
    let table = sanitize(table);
    let added = added.iter().map(|column| {
        format!("column {} of {table} is not in the backup, and gets its default", sanitize(column))
    });
    let dropped = dropped.iter().map(|column| {
        format!(
            "{table} has no column {} any more, so the values of that column are not restored",
            sanitize(column)
        )
    });
    added.chain(dropped).collect()
}

pub fn changed_type_note(table: &str, column: &str, former: &str, present: &str) -> String {
    format!(
        "column {} of {} is converted from {} to {}",
        sanitize(column),
        sanitize(table),
        sanitize(former),
        sanitize(present)
    )
}

pub fn unique_key_note(table: &str, key: &str) -> String {
    format!(
        "{} has no primary key, so its rows are compared by the unique key {}",
        sanitize(table),
        sanitize(key)
    )
}

/// The note about the tables that refer to `table`, and were not named.
pub fn children_note(table: &str, children: &[String]) -> Option<String> {
    let children: Vec<String> = children.iter().map(|child| sanitize(child)).collect();
    (!children.is_empty()).then(|| {
        format!(
            "these tables refer to {} and may have lost rows too, but were not named: {}",
            sanitize(table),
            children.join(", ")
        )
    })
}

/// The error for a lock that a client has held for too long. It is transient, so the step is
/// retried.
pub fn rows_busy() -> Error {
    Error::unavailable(
        ErrorCode::TableBusy,
        "no row was added, as a long transaction locks one of the tables",
    )
}
