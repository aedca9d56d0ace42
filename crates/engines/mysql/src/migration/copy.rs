//! Copies a database: definitions with the engine's tool, then the rows of one moment, then the
//! triggers. The tool does not copy the rows, because it rounds numbers of the type `FLOAT`.

use super::{
    binlog_position::BinlogPosition,
    dump::Dump,
    login,
    pipe::{self, Filter},
    prepare, snapshot,
};
use crate::{
    connect::{Session, ident, literal, reading},
    dialect::dialect,
    extract::{
        catalog::{Catalog, tables},
        definition::{Columns, corrected, exact, refuse_inexact},
        here,
        rows::Writer,
    },
    tools::tool,
};
use mainstay_drivers::{Result, engine::Node, migration::SourceDatabase, progress::Progress};
use mainstay_engine_support::migrating::{SOURCE, cancellable};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::{
    collections::BTreeMap,
    io::{self, Write},
};

const DOING: &str = "reading the rows";
const TRIES: usize = 3;

/// Returns notes on what was left out or changed. With `with_position`, it also returns the
/// source's binary log position at the snapshot.
pub(super) async fn copy(
    node: &Node,
    source: &SourceDatabase,
    with_place: bool,
    progress: &Progress,
) -> Result<(Vec<String>, Option<BinlogPosition>)> {
    let copying = async {
        for _ in 0..TRIES {
            let before = catalog(node, source).await?;
            match attempt(node, source, with_place.then_some(&before), progress).await {
                Ok(Some(copied)) => return Ok(copied),
                Err(e)
                    if !with_place
                        || !catalog(node, source).await.is_ok_and(|now| now != before) =>
                {
                    return Err(e);
                }
                _ => progress.start_phase(
                    "definitions at the source have changed; copying the database again",
                ),
            }
        }
        let sentence = "definitions at the source changed during each copy; start again when they no longer change, or use --method once";
        Err(Error::conflict(ErrorCode::SourceRedefined, sentence))
    };
    let (mut notes, place) = cancellable(progress, "copying the database", copying).await?;
    if node.plan.accounts.user.database.as_ref() != Some(&source.database) {
        notes.push(format!(
            "the database keeps its name: connect to {}",
            sanitize(&source.database)
        ));
    }
    if !dialect(node).has_read_only_databases {
        let user = sanitize(&source.user);
        notes.push(format!(
            "root, {user} and other accounts with READ_ONLY ADMIN can still write to the old database; such writes are lost"
        ));
    }
    Ok((notes, place))
}

async fn catalog(node: &Node, source: &SourceDatabase) -> Result<Catalog> {
    Catalog::read(
        &mut snapshot::reader(node, source).await?.patient(),
        node,
        &source.database,
        None,
    )
    .await
}

/// Copies the database once. For a source that accepts writes, `before` has its definitions.
/// Returns `None` if they have changed by the snapshot, because the binary log after it would lack
/// that change.
async fn attempt(
    node: &Node,
    source: &SourceDatabase,
    before: Option<&Catalog>,
    progress: &Progress,
) -> Result<Option<(Vec<String>, Option<BinlogPosition>)>> {
    prepare(node).await?;
    let database = &source.database;
    let mut from = snapshot::reader(node, source).await?.patient();
    let mut to = here(node).await?;
    if node.plan.accounts.user.database.as_ref() == Some(database) {
        // The database exists already, so the tool's `CREATE DATABASE` does not give it the
        // source's character set.
        let of = format!(
            "SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}",
            literal(database)
        );
        to.run(
            DOING,
            &format!(
                "ALTER DATABASE {} COLLATE {}",
                ident(database),
                literal(&from.one(DOING, &of).await?)
            ),
        )
        .await?;
    }
    let original = exact(&mut from, node, database, None).await?;
    let mut notes = definitions(
        node,
        source,
        &["--skip-triggers", "--routines", "--events"],
        original.clone(),
        progress,
    )
    .await?;
    let copied = exact(&mut to, node, database, None).await?;
    original
        .iter()
        .try_for_each(|(table, columns)| refuse_inexact(table, columns, copied.get(table)))?;
    let place = snapshot::begin(node, &mut from, before.is_some()).await?;
    if let Some(before) = before
        && catalog(node, source).await? != *before
    {
        return Ok(None);
    }
    rows(node, database, &mut from, &mut to, progress).await?;
    let later = definitions(
        node,
        source,
        &["--triggers", "--no-create-db", "--no-create-info"],
        BTreeMap::new(),
        progress,
    )
    .await?;
    notes.extend(later.into_iter().filter(|note| !notes.contains(note)).collect::<Vec<_>>());
    Ok(Some((notes, place)))
}

/// Pipes the definitions that `flags` select from the dump tool into the cluster, and returns
/// notes.
async fn definitions(
    node: &Node,
    source: &SourceDatabase,
    which: &[&str],
    exact: BTreeMap<String, Columns>,
    progress: &Progress,
) -> Result<Vec<String>> {
    let from = login::source_file(node, source).await?;
    let client = login::cluster_user(node).await?;
    let (program, own) = dialect(node).dump;
    let all = [
        "--no-data",
        "--single-transaction",
        "--no-tablespaces",
        "--default-character-set=utf8mb4",
    ];
    let mut args = vec![from.argument()];
    args.extend(all.iter().chain(own).chain(which).map(ToString::to_string));
    args.extend(["--databases".into(), "--".into(), source.database.clone()]);
    let tables = exact
        .into_iter()
        .map(|(name, columns)| (format!("CREATE TABLE {} (\n", ident(&name)).into_bytes(), columns))
        .collect();
    let only_innodb = dialect(node).only_innodb || node.plan.peers.is_some();
    let dump = Dump::new(dialect(node).vendor, only_innodb);
    let filter = Definitions { dump, tables, columns: Columns::new() };
    Ok(pipe::from_tool(node, tool(node, program, args)?, &client, filter, progress)
        .await?
        .dump
        .notes)
}

/// Filters the dump tool's output, and gives columns their exact members and defaults.
struct Definitions {
    dump: Dump,
    /// The tables that are still to come, by the first line of their definition.
    tables: BTreeMap<Vec<u8>, Columns>,
    /// The columns of the table that is being read.
    columns: Columns,
}

impl Filter for Definitions {
    fn line(&mut self, line: &[u8], to: &mut impl Write) -> io::Result<()> {
        if !line.starts_with(b"  ") {
            self.columns = self.tables.remove(line).unwrap_or_default();
        }
        self.dump.line(&corrected(line, &self.columns), to)
    }

    fn rest(&mut self, to: &mut impl Write) -> io::Result<()> {
        self.dump.rest(to)
    }

    fn keeps_comments(&self) -> bool {
        true
    }
}

/// Copies the rows of each table that the cluster has. Those are the tables of the snapshot; the
/// source may have more by now.
async fn rows(
    node: &Node,
    database: &str,
    from: &mut Session,
    to: &mut Session,
    progress: &Progress,
) -> Result<()> {
    to.run("preparing the copy", "SET SESSION foreign_key_checks = 0").await?;
    for (name, _) in tables(to, database, None).await?.iter().filter(|(_, table)| table.has_rows())
    {
        let table = format!("{}.{}", ident(database), ident(name));
        let mut writer = Writer {
            session: &mut *to,
            target: node,
            table,
            unread: |e| reading(SOURCE, DOING, &e),
        };
        writer
            .copy_rows(from, database, name, progress)
            .await
            .map_err(|e| e.context(format!("table {}", sanitize(name))))?;
        snapshot::release_tables(from).await?;
    }
    Ok(())
}
