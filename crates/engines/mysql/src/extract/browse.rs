//! Lists the databases and tables of an isolated instance, and exports one table as CSV or SQL.

use super::{
    OF_TABLES,
    catalog::tables,
    definition::{create_table, triggers},
    find, full, listed,
    rows::{BATCH, Column, columns, insert, select, unread, value, written},
    there,
};
use crate::{
    config::pair,
    connect::{Session, ident, literal},
    names::USER,
};
use futures::TryStreamExt;
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::tables::Table;
use mainstay_model::backup_contents::{BackupContents, BackupItem, ExportFormat};
use std::{borrow::Cow, fs::File};
use tokio::io::{AsyncWriteExt, BufWriter};

fn database(source: &Node) -> &str {
    source.plan.accounts.user.database.as_deref().unwrap_or(USER)
}

pub(super) async fn contents(source: &Node) -> Result<BackupContents> {
    const DATABASES: &str = "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA
     WHERE SCHEMA_NAME NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') ORDER BY SCHEMA_NAME";
    let mut session = there(source).await?;
    let databases = session
        .rows("listing the databases", DATABASES)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .collect();
    let own = literal(database(source));
    let tables = format!(
        "SELECT TABLE_NAME, TABLE_ROWS {OF_TABLES} AND TABLE_SCHEMA = {own} ORDER BY TABLE_NAME"
    );
    let item = |(name, rows): (String, String)| {
        let query = format!("SELECT * FROM {} LIMIT 50", ident(&name));
        BackupItem { name, rows: rows.parse().ok(), query, exportable: true }
    };
    let items = session
        .rows("listing the tables", &tables)
        .await?
        .into_iter()
        .filter_map(pair)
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
    let mut session = there(source).await?;
    let all = listed(&mut session, None).await?;
    let table = find(name, &all, database(source))?;
    match format {
        ExportFormat::Csv => rows(&mut session, table, output).await,
        ExportFormat::Sql => statements(&mut session, source, table, output).await,
    }
}

/// The statements at the start and at the end of an SQL file.
const FILE_SETTINGS: [&str; 2] = [
    "SET NAMES utf8mb4;
SET @old_sql_mode = @@sql_mode, @old_time_zone = @@time_zone, @old_foreign_key_checks = @@foreign_key_checks;
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', time_zone = '+00:00', foreign_key_checks = 0;\n",
    "SET NAMES utf8mb4;
SET sql_mode = @old_sql_mode, time_zone = @old_time_zone, foreign_key_checks = @old_foreign_key_checks;\n",
];

/// Writes a table as SQL for the engine's client. Its triggers will belong to the user who loads
/// the file.
async fn statements(
    session: &mut Session,
    source: &Node,
    table: &Table<()>,
    output: File,
) -> Result<()> {
    let database = &table.schema;
    let name = &table.name;
    let quoted = ident(&table.name);
    let mut output = BufWriter::with_capacity(1 << 16, tokio::fs::File::from_std(output));
    let create = create_table(session, source, database, name).await?;
    output
        .write_all(
            format!("{}DROP TABLE IF EXISTS {quoted};\n{create};\n", FILE_SETTINGS[0]).as_bytes(),
        )
        .await?;
    let original = tables(session, database, Some(name)).await?.remove(name);
    if original.as_ref().is_some_and(|table| table.is_versioned) {
        output
            .write_all(b"-- Left out: the history of the table. These are its current rows.\n")
            .await?;
    }
    if original.is_none_or(|table| table.has_rows()) {
        let mut columns = columns(session, database, name).await?;
        columns.retain(|column| !column.is_generated);
        let head = insert(&quoted, &columns);
        let mut length = 0;
        let mut rows = session
            .stream(select(columns.iter().map(Column::exact), &full(database, name)))
            .map_err(unread)?;
        while let Some(row) = rows.try_next().await.map_err(unread)? {
            // Only strings contain these characters. The client refuses a NUL, and drops a CR
            // before a line end.
            let row = written(&row, &columns)
                .replace('\0', "\\0")
                .replace('\r', "\\r")
                .replace('\n', "\\n");
            let before = match length {
                0 => head.clone(),
                _ if length + row.len() > BATCH / 2 => format!(";\n{head}"),
                _ => ",".into(),
            };
            length = row.len() + if before == "," { length } else { 0 };
            output.write_all(format!("{before}\n{row}").as_bytes()).await?;
        }
        output.write_all(if length > 0 { b";\n".as_slice() } else { b"" }).await?;
    }
    for trigger in triggers(session, database, name).await? {
        let create = trigger.create(&ident(&trigger.name), &quoted);
        output
            .write_all(
                format!("{};\nDELIMITER ;;\n{create}\n;;\nDELIMITER ;\n", trigger.settings)
                    .as_bytes(),
            )
            .await?;
    }
    output.write_all(FILE_SETTINGS[1].as_bytes()).await?;
    Ok(output.flush().await?)
}

async fn rows(session: &mut Session, table: &Table<()>, output: File) -> Result<()> {
    let columns = columns(session, &table.schema, &table.name).await?;
    let mut output = BufWriter::with_capacity(1 << 16, tokio::fs::File::from_std(output));
    output
        .write_all(&line(columns.iter().map(|column| Some(column.name.as_bytes().into()))))
        .await?;
    let query = select(columns.iter().map(Column::readable), &full(&table.schema, &table.name));
    let mut rows = session.stream(query).map_err(unread)?;
    while let Some(row) = rows.try_next().await.map_err(unread)? {
        output
            .write_all(&line(
                columns.iter().enumerate().map(|(at, column)| column.shown(value(&row, at))),
            ))
            .await?;
    }
    Ok(output.flush().await?)
}

/// Formats a line of CSV. NULL is an empty field, and an empty string is in quotes.
fn line<'a>(values: impl Iterator<Item = Option<Cow<'a, [u8]>>>) -> Vec<u8> {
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
        let line = line(values.into_iter().map(|value| value.map(|text| text.as_bytes().into())));
        assert_eq!(String::from_utf8(line).unwrap(), "a,,\"\",\"say \"\"no\"\", then\nleave\",ö\n");
    }
}
