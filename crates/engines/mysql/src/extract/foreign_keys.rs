//! Reads a table's foreign keys, and gives those of a copy their original names.

use super::{
    ACTION,
    definition::{STEM_CHARS, staging_trigger_name},
    qualified_name,
};
use crate::connect::{Session, ident, literal};
use mainstay_drivers::Result;

/// Lists the names of the foreign keys in a database, where each must be unique.
pub(super) async fn foreign_key_names(
    session: &mut Session,
    database: &str,
) -> Result<Vec<String>> {
    let query = format!(
        "SELECT CONSTRAINT_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA = {}",
        literal(database)
    );
    Ok(session.rows(ACTION, &query).await?.into_iter().flatten().flatten().collect())
}

/// Gives a table's foreign keys their original names, once the table that had those names is
/// dropped. One statement replaces all of them, and reads no rows, as the keys hold already.
pub(super) async fn rename_foreign_keys(
    session: &mut Session,
    database: &str,
    table: &str,
    stage: &str,
) -> Result<()> {
    // A copied key whose name was in use got a suffix from `stage`, as a copied trigger does.
    let suffix = staging_trigger_name("", stage);
    let taken = foreign_key_names(session, database).await?;
    let mut clauses = vec![];
    for row in session.rows(ACTION, &foreign_keys_query(database, table)).await? {
        let row: Vec<String> = row.into_iter().map(Option::unwrap_or_default).collect();
        let [name, columns, schema, referenced, referenced_columns, update, delete] =
            row.as_slice()
        else {
            continue;
        };
        let Some(original) = name.strip_suffix(&suffix) else { continue };
        // A name of full length may have been shortened, so its original is unknown and it stays.
        if original.chars().count() >= STEM_CHARS || taken.iter().any(|other| other == original) {
            continue;
        }
        clauses.push(format!(
            "DROP FOREIGN KEY {}, ADD CONSTRAINT {} FOREIGN KEY ({columns}) REFERENCES {} ({referenced_columns}) {} {}",
            ident(name),
            ident(original),
            qualified_name(schema, referenced),
            rule_clause("UPDATE", update),
            rule_clause("DELETE", delete)
        ));
    }
    if clauses.is_empty() {
        return Ok(());
    }
    let alter = format!("ALTER TABLE {} {}", qualified_name(database, table), clauses.join(", "));
    session.run_all(ACTION, &["SET SESSION foreign_key_checks = 0".to_string(), alter]).await
}

/// Returns the `ON UPDATE` or `ON DELETE` clause. `RESTRICT` is in a comment that only MySQL runs:
/// it is MariaDB's default, and MariaDB would store it as `NO ACTION` if it were named here.
fn rule_clause(event: &str, rule: &str) -> String {
    match rule {
        "RESTRICT" => format!("/*!80000 ON {event} RESTRICT */"),
        _ => format!("ON {event} {rule}"),
    }
}

/// Returns the query for a table's foreign keys: name, columns, the referenced database, table and
/// columns, and the rules for updates and deletes.
pub(super) fn foreign_keys_query(database: &str, table: &str) -> String {
    let columns = |name: &str| {
        format!(
            "GROUP_CONCAT(CONCAT('`', REPLACE(k.{name}, '`', '``'), '`') ORDER BY k.ORDINAL_POSITION)"
        )
    };
    format!(
        "SELECT
             k.CONSTRAINT_NAME, {}, k.REFERENCED_TABLE_SCHEMA, k.REFERENCED_TABLE_NAME, {},
             r.UPDATE_RULE, r.DELETE_RULE
         FROM information_schema.KEY_COLUMN_USAGE k
         JOIN information_schema.REFERENTIAL_CONSTRAINTS r
             ON r.CONSTRAINT_SCHEMA = k.CONSTRAINT_SCHEMA
             AND r.CONSTRAINT_NAME = k.CONSTRAINT_NAME
             AND r.TABLE_NAME = k.TABLE_NAME
         WHERE k.TABLE_SCHEMA = {} AND k.TABLE_NAME = {} AND k.REFERENCED_TABLE_NAME IS NOT NULL
         GROUP BY k.CONSTRAINT_NAME,
         k.REFERENCED_TABLE_SCHEMA, k.REFERENCED_TABLE_NAME, r.UPDATE_RULE, r.DELETE_RULE",
        columns("COLUMN_NAME"),
        columns("REFERENCED_COLUMN_NAME"),
        literal(database),
        literal(table)
    )
}
