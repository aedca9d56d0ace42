//! Lists the databases and tables of an isolated instance, and exports one table as CSV or SQL.

use super::{
    super::connect::{Session, connect_admin, connect_admin_by_name, literal, sql},
    find::{FAMILY, Table, TableKind, find, kind, tables},
    qualified,
    transfer::{conninfo, tool},
};
use crate::{cells::Cells, connect::list_databases, names::Name, reader::Reader};
use futures::TryStreamExt;
use mainstay_drivers::{Result, engine::Node, runtime::ToolStreams};
use mainstay_engine_support::last_words;
use mainstay_model::{
    Error, ErrorCode,
    backup_contents::{BackupContents, BackupItem, ExportFormat},
};
use std::{fs::File, io::Write, pin::pin};
use tokio::io::{AsyncWriteExt, BufWriter};

fn database(source: &Node) -> &str {
    source.plan.accounts.user.database.as_deref().unwrap_or("postgres")
}

pub(super) async fn contents(source: &Node) -> Result<BackupContents> {
    const ROWS: &str =
        "SELECT format('%I.%I', n.nspname, c.relname), CASE WHEN c.reltuples >= 0 AND c.relkind = 'r' THEN c.reltuples::bigint END
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
       WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND n.nspname <> 'information_schema' AND n.nspname !~ '^pg_' ORDER BY 1";
    let all = list_databases(&connect_admin(source).await?).await?;
    // `postgres` is where Mainstay itself works.
    let databases = all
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

/// Readers of the file learn from the error that it is not complete.
pub(super) async fn export(
    source: &Node,
    name: &str,
    format: ExportFormat,
    output: File,
) -> Result<()> {
    let session = connect_admin_by_name(source, database(source)).await?;
    let all = tables(&session).await?;
    let table = find(name, &all)?;
    match (kind(&session, table).await?, format) {
        (_, ExportFormat::Csv) => {
            copy_out(
                source,
                &format!("(SELECT * FROM {}) TO STDOUT WITH (FORMAT csv, HEADER)", quoted(table)),
                output,
            )
            .await
        }
        (TableKind::Hypertable, ExportFormat::Sql) => {
            export_hypertable(source, &session, table, output).await
        }
        (_, ExportFormat::Sql) => {
            dump(source, patterns(&session, table.id).await?, Some(output)).await.map(drop)
        }
    }
}

fn quoted(table: &Table) -> String {
    format!("{}.{}", table.quoted.0, table.quoted.1)
}

/// `pg_dump` finds no rows in a hypertable, and its chunks mean nothing without TimescaleDB's
/// catalogue. The file has a plain table.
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
    let before = section("pre-data").await?;
    let after = section("post-data").await?;
    let name = quoted(table);
    let convert = format!(
        "SELECT create_hypertable({}, 'TIME_COLUMN', migrate_data => true);",
        literal(&name)
    )
    .replace(['\n', '\r'], " ");
    let first = format!(
        "-- The rows of a hypertable, in a plain table. To make it a hypertable again, run:\n-- {convert}\n"
    );
    write(&output, format!("{first}{before}COPY {name} ({columns}) FROM stdin;\n")).await?;
    copy_out(source, &format!("(SELECT {columns} FROM {name}) TO STDOUT"), output.try_clone()?)
        .await?;
    // This trigger refuses every row of a table that is no hypertable.
    let after: String = after
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("CREATE TRIGGER ts_insert_blocker "))
        .collect();
    write(&output, format!("\\.\n\n{after}")).await
}

async fn write(output: &File, text: String) -> Result<()> {
    let mut output = output.try_clone()?;
    Ok(tokio::task::spawn_blocking(move || output.write_all(text.as_bytes()))
        .await
        .map_err(Error::internal)??)
}

/// `what` follows `COPY`. Intervals are written so that every server reads the same.
async fn copy_out(source: &Node, what: &str, output: File) -> Result<()> {
    const DOING: &str = "reading the table";
    let session = Reader::open(source, &Name::new(database(source).as_bytes())).await?.session;
    session.batch_execute("SET intervalstyle = postgres").await.map_err(sql(DOING))?;
    let mut rows = pin!(session.copy_out(&format!("COPY {what}")).await.map_err(sql(DOING))?);
    let mut output = BufWriter::with_capacity(1 << 16, tokio::fs::File::from_std(output));
    while let Some(row) = rows.try_next().await.map_err(sql(DOING))? {
        output.write_all(&row).await?;
    }
    Ok(output.flush().await?)
}

/// Without an `output`, the reply is what the program printed. It copies tables without planning a
/// query, so it can be the administrator.
async fn dump(source: &Node, mut args: Vec<String>, output: Option<File>) -> Result<String> {
    args.extend(
        ["--no-owner", "--no-privileges", "--strict-names", "--no-password"].map(String::from),
    );
    args.push(conninfo(database(source)));
    let out = tool("pg_dump", args, source)
        .run_with_streams(source, ToolStreams { input: None, output })
        .await?;
    match out.status {
        0 => Ok(String::from_utf8_lossy(&out.stdout).into_owned()),
        _ => Err(Error::failed(
            ErrorCode::ToolFailed,
            format!("pg_dump failed: {}", last_words(&out)),
        )),
    }
}

/// Arguments of `pg_dump` for all tables that have rows of this one. In quotes, as patterns of
/// names have them too.
async fn patterns(session: &Session, table: u32) -> Result<Vec<String>> {
    let all = format!(
        "SELECT n.nspname::text, c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid IN ({FAMILY})"
    );
    let rows = session.query(&all, &[&table]).await.map_err(sql("listing the partitions"))?;
    rows.iter()
        .map(|row| Ok(format!("--table={}", qualified(row.cell(0)?, row.cell(1)?))))
        .collect()
}
