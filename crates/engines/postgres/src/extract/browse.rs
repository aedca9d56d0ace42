//! Lists the databases and tables of an isolated instance, and exports one table as CSV or SQL.

use super::{
    super::connect::{Session, connect_admin, connect_admin_by_name, literal, sql},
    find::{INHERITANCE_TREE, Table, TableKind, find_table, list_tables, table_kind},
    qualified,
    transfer::{admin_tool, dbname_argument},
};
use crate::{cells::Cells, connect::list_databases, names::Name, reader::Reader};
use futures::TryStreamExt;
use mainstay_drivers::{Result, engine::Node, runtime::ToolStreams};
use mainstay_engine_support::{stderr_summary, tables::not_in_backup};
use mainstay_model::{
    Error, ErrorCode, Sensitive,
    backup_contents::{BackupContents, BackupItem, ExportFormat},
};
use std::{fs::File, io::Write, pin::pin};
use tokio::io::{AsyncWriteExt, BufWriter};

fn database(source: &Node) -> &str {
    source.plan.accounts.user.database.as_deref().unwrap_or("postgres")
}

/// Lists the backup's databases, and the tables of the cluster's own database with their estimated
/// rows.
pub(super) async fn contents(source: &Node) -> Result<BackupContents> {
    const ROWS: &str = "SELECT
             format('%I.%I', n.nspname, c.relname),
             CASE WHEN c.reltuples >= 0 AND c.relkind = 'r' THEN c.reltuples::bigint END
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE c.relkind IN ('r', 'p')
             AND NOT c.relispartition
             AND n.nspname <> 'information_schema'
             AND n.nspname !~ '^pg_'
         ORDER BY 1";
    let all_databases = list_databases(&connect_admin(source).await?).await?;
    // The database `postgres` is left out, as only Mainstay uses it.
    let databases = all_databases
        .iter()
        .filter_map(|(_, name)| name.as_str())
        .filter(|name| *name != "postgres")
        .map(String::from)
        .collect();
    let rows = connect_admin_by_name(source, database(source))
        .await?
        .query(ROWS, &[])
        .await
        .map_err(sql("listing the tables"))?;
    let item = |row: &tokio_postgres::Row| {
        let name: String = row.cell(0)?;
        let query = format!("SELECT * FROM {name} LIMIT 50");
        Ok(BackupItem { name, rows: row.count(1)?, query, exportable: true })
    };
    Ok(BackupContents {
        partial: false,
        databases,
        items: rows.iter().map(item).collect::<Result<_>>()?,
    })
}

/// Writes a table to `output`. After an error, the file is incomplete.
pub(super) async fn export(
    source: &Node,
    name: &str,
    format: ExportFormat,
    output: File,
) -> Result<()> {
    let session = connect_admin_by_name(source, database(source)).await?;
    let all_tables = list_tables(&session).await?;
    let table = find_table(name, &all_tables).map_err(not_in_backup)?;
    match (table_kind(&session, table).await?, format) {
        (_, ExportFormat::Csv) => {
            copy_out(
                source,
                &format!(
                    "(SELECT * FROM {}) TO STDOUT WITH (FORMAT csv, HEADER)",
                    quoted_name(table)
                ),
                output,
            )
            .await
        }
        (TableKind::Hypertable, ExportFormat::Sql) => {
            export_hypertable(source, &session, table, output).await
        }
        (_, ExportFormat::Sql) => {
            dump(source, table_arguments(&session, table.id).await?, Some(output)).await.map(drop)
        }
    }
}

fn quoted_name(table: &Table) -> String {
    let (schema, name) = &table.quoted;
    format!("{schema}.{name}")
}

/// Exports a hypertable as a plain table. `pg_dump` finds no rows in a hypertable, and its chunks
/// are useless without TimescaleDB's catalogue.
async fn export_hypertable(
    source: &Node,
    session: &Session,
    table: &Table,
    output: File,
) -> Result<()> {
    const COLUMNS: &str =
        "SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
        WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped AND attgenerated = ''";
    let columns: String = session
        .query_one_scalar(COLUMNS, &[&table.id])
        .await
        .map_err(sql("listing the columns"))?;
    let section = |name: &str| {
        let args = vec![
            format!("--table={}", qualified(&table.schema, &table.name)),
            format!("--section={name}"),
            "--encoding=UTF8".into(),
        ];
        dump(source, args, None)
    };
    let pre_data = section("pre-data").await?;
    let post_data = section("post-data").await?;
    let name = quoted_name(table);
    let convert = format!(
        "SELECT create_hypertable({}, 'TIME_COLUMN', migrate_data => true);",
        literal(&name)
    )
    .replace(['\n', '\r'], " ");
    let header = format!(
        "-- The rows of a hypertable, in a plain table. To make it a hypertable again, run:\n-- {convert}\n"
    );
    write(&output, format!("{header}{pre_data}COPY {name} ({columns}) FROM stdin;\n")).await?;
    copy_out(source, &format!("(SELECT {columns} FROM {name}) TO STDOUT"), output.try_clone()?)
        .await?;
    // This trigger refuses every row of a table that is no hypertable.
    let post_data: String = post_data
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("CREATE TRIGGER ts_insert_blocker "))
        .collect();
    write(&output, format!("\\.\n\n{post_data}")).await
}

/// Appends the text to the file, on a blocking thread.
async fn write(output: &File, text: String) -> Result<()> {
    let mut output = output.try_clone()?;
    Ok(tokio::task::spawn_blocking(move || output.write_all(text.as_bytes()))
        .await
        .map_err(Error::internal)??)
}

/// Runs `COPY` with `arguments`, and writes its output. Intervals get a format that every server
/// reads in the same way.
async fn copy_out(source: &Node, arguments: &str, output: File) -> Result<()> {
    const DOING: &str = "reading the table";
    let session = Reader::open(source, &Name::new(database(source).as_bytes())).await?.session;
    session.batch_execute("SET intervalstyle = postgres").await.map_err(sql(DOING))?;
    let mut rows = pin!(session.copy_out(&format!("COPY {arguments}")).await.map_err(sql(DOING))?);
    let mut output = BufWriter::with_capacity(1 << 16, tokio::fs::File::from_std(output));
    while let Some(row) = rows.try_next().await.map_err(sql(DOING))? {
        output.write_all(&row).await?;
    }
    Ok(output.flush().await?)
}

/// Runs `pg_dump`. Without an `output`, it returns the dump. The tool copies tables without
/// planning a query, so it may run as the administrator.
async fn dump(source: &Node, mut args: Vec<String>, output: Option<File>) -> Result<String> {
    args.extend(
        ["--no-owner", "--no-privileges", "--strict-names", "--no-password"].map(String::from),
    );
    args.push(dbname_argument(database(source)));
    let out = admin_tool("pg_dump", args, source)
        .run_with_streams(source, ToolStreams { input: None, output })
        .await?;
    match out.status {
        0 => Ok(String::from_utf8_lossy(&out.stdout).into_owned()),
        _ => Err(Error::failed(
            ErrorCode::ToolFailed,
            format!("pg_dump failed: {}", Sensitive(stderr_summary(&out))),
        )),
    }
}

/// Returns the arguments of `pg_dump` that select a table with its partitions and children. The
/// names are quoted, as the tool reads them as patterns.
async fn table_arguments(session: &Session, table: u32) -> Result<Vec<String>> {
    let query = format!(
        "SELECT n.nspname::text, c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid IN ({INHERITANCE_TREE})"
    );
    let rows = session.query(&query, &[&table]).await.map_err(sql("listing the partitions"))?;
    rows.iter()
        .map(|row| Ok(format!("--table={}", qualified(row.cell(0)?, row.cell(1)?))))
        .collect()
}
