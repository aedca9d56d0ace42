//! Lists the databases and tables of an isolated instance, and exports one table as CSV or SQL.

use super::{
    FROM_USER_TABLES, backup_session,
    catalog::read_tables,
    definition::{read_triggers, show_create_table},
    find_table, list_tables, qualified_name,
    rows::{
        BATCH_BYTES, Column, backup_read_error, column_value, insert_prefix, read_columns,
        row_literal, select_query,
    },
};
use crate::{
    config::first_two_values,
    connect::{Session, ident, literal},
    names::USER,
};
use futures::TryStreamExt;
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::tables::{Table, not_in_backup};
use mainstay_model::backup_contents::{BackupContents, BackupItem, ExportFormat};
use std::{borrow::Cow, fs::File};
use tokio::io::{AsyncWriteExt, BufWriter};

fn default_database(source: &Node) -> &str {
    source.plan.accounts.user.database.as_deref().unwrap_or(USER)
}

/// Lists all user databases, and the tables of the default database only.
pub(super) async fn list_contents(source: &Node) -> Result<BackupContents> {
    const DATABASES: &str = "
        SELECT SCHEMA_NAME
        FROM information_schema.SCHEMATA
        WHERE SCHEMA_NAME NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')
        ORDER BY SCHEMA_NAME";
    let mut session = backup_session(source).await?;
    let databases = session
        .rows("listing the databases", DATABASES)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .collect();
    let database = literal(default_database(source));
    let tables = format!(
        "SELECT TABLE_NAME, TABLE_ROWS {FROM_USER_TABLES} AND TABLE_SCHEMA = {database} ORDER BY TABLE_NAME"
    );
    let item = |(name, rows): (String, String)| {
        let query = format!("SELECT * FROM {} LIMIT 50", ident(&name));
        BackupItem { name, rows: rows.parse().ok(), query, exportable: true }
    };
    let items = session
        .rows("listing the tables", &tables)
        .await?
        .into_iter()
        .filter_map(first_two_values)
        .map(item)
        .collect();
    Ok(BackupContents { partial: false, databases, items })
}

/// Writes a table to `output`. After an error the file is incomplete, which only that error shows.
pub(super) async fn export(
    source: &Node,
    name: &str,
    format: ExportFormat,
    output: File,
) -> Result<()> {
    let mut session = backup_session(source).await?;
    let candidates = list_tables(&mut session, None).await?;
    let table = find_table(name, &candidates, default_database(source)).map_err(not_in_backup)?;
    match format {
        ExportFormat::Csv => export_csv(&mut session, table, output).await,
        ExportFormat::Sql => export_sql(&mut session, source, table, output).await,
    }
}

/// The statements at the start of an SQL file.
const FILE_PROLOGUE: &str =
    "SET NAMES utf8mb4;
SET @old_sql_mode = @@sql_mode, @old_time_zone = @@time_zone, @old_foreign_key_checks = @@foreign_key_checks;
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00', foreign_key_checks = 0;\n";
/// The statements at the end of an SQL file.
const FILE_EPILOGUE: &str =
    "SET NAMES utf8mb4;
SET sql_mode = @old_sql_mode, time_zone = @old_time_zone, foreign_key_checks = @old_foreign_key_checks;\n";

/// Writes a table as SQL for the engine's client. Its triggers will belong to the user who loads
/// the file.
async fn export_sql(
    session: &mut Session,
    source: &Node,
    table: &Table<()>,
    output: File,
) -> Result<()> {
    let database = &table.schema;
    let name = &table.name;
    let quoted = ident(&table.name);
    let mut output = BufWriter::with_capacity(1 << 16, tokio::fs::File::from_std(output));
    let create = show_create_table(session, source, database, name).await?;
    output
        .write_all(format!("{FILE_PROLOGUE}DROP TABLE IF EXISTS {quoted};\n{create};\n").as_bytes())
        .await?;
    let original = read_tables(session, database, Some(name)).await?.remove(name);
    if original.as_ref().is_some_and(|table| table.is_versioned) {
        output
            .write_all(b"-- Left out: the history of the table. These are its current rows.\n")
            .await?;
    }
    if original.is_none_or(|table| table.has_rows()) {
        let mut columns = read_columns(session, database, name).await?;
        columns.retain(|column| !column.is_generated);
        let insert_start = insert_prefix(&quoted, &columns);
        // The size of the rows in the current `INSERT`. It is 0 only before the first row.
        let mut batch_bytes = 0;
        let mut rows = session
            .stream(select_query(
                columns.iter().map(Column::exact_expression),
                &qualified_name(database, name),
            ))
            .map_err(backup_read_error)?;
        while let Some(row) = rows.try_next().await.map_err(backup_read_error)? {
            // Only strings contain these characters. The client refuses a NUL, and drops a CR
            // before a line end.
            let row = row_literal(&row, &columns)
                .replace('\0', "\\0")
                .replace('\r', "\\r")
                .replace('\n', "\\n");
            // A row begins the first `INSERT`, begins a new one if the current is full, or
            // continues it.
            let separator = match batch_bytes {
                0 => insert_start.clone(),
                _ if batch_bytes + row.len() > BATCH_BYTES / 2 => format!(";\n{insert_start}"),
                _ => ",".into(),
            };
            batch_bytes = row.len() + if separator == "," { batch_bytes } else { 0 };
            output.write_all(format!("{separator}\n{row}").as_bytes()).await?;
        }
        output.write_all(if batch_bytes > 0 { b";\n".as_slice() } else { b"" }).await?;
    }
    for trigger in read_triggers(session, database, name).await? {
        let create = trigger.create(&ident(&trigger.name), &quoted);
        output
            .write_all(
                format!("{};\nDELIMITER ;;\n{create}\n;;\nDELIMITER ;\n", trigger.settings)
                    .as_bytes(),
            )
            .await?;
    }
    output.write_all(FILE_EPILOGUE.as_bytes()).await?;
    Ok(output.flush().await?)
}

async fn export_csv(session: &mut Session, table: &Table<()>, output: File) -> Result<()> {
    let columns = read_columns(session, &table.schema, &table.name).await?;
    let mut output = BufWriter::with_capacity(1 << 16, tokio::fs::File::from_std(output));
    output
        .write_all(&csv_line(columns.iter().map(|column| Some(column.name.as_bytes().into()))))
        .await?;
    let query = select_query(
        columns.iter().map(Column::readable_expression),
        &qualified_name(&table.schema, &table.name),
    );
    let mut rows = session.stream(query).map_err(backup_read_error)?;
    while let Some(row) = rows.try_next().await.map_err(backup_read_error)? {
        output
            .write_all(&csv_line(
                columns
                    .iter()
                    .enumerate()
                    .map(|(index, column)| column.display_value(column_value(&row, index))),
            ))
            .await?;
    }
    Ok(output.flush().await?)
}

/// Formats a line of CSV. NULL is an empty field, and an empty string is in quotes.
fn csv_line<'a>(values: impl Iterator<Item = Option<Cow<'a, [u8]>>>) -> Vec<u8> {
    let mut line = vec![];
    for value in values {
        match value {
            None => {}
            Some(text) if text.is_empty() || text.iter().any(|byte| b",\"\r\n".contains(byte)) => {
                line.push(b'"');
                for byte in text.iter() {
                    line.extend(if *byte == b'"' {
                        &b"\"\""[..]
                    } else {
                        std::slice::from_ref(byte)
                    });
                }
                line.push(b'"');
            }
            Some(text) => line.extend_from_slice(&text),
        }
        line.push(b',');
    }
    line.pop();
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_read_back_what_they_were_made_of() {
        let values = [Some("a"), None, Some(""), Some("say \"no\", then\nleave"), Some("ö")];
        let line =
            csv_line(values.into_iter().map(|value| value.map(|text| text.as_bytes().into())));
        assert_eq!(String::from_utf8(line).unwrap(), "a,,\"\",\"say \"\"no\"\", then\nleave\",ö\n");
    }
}
