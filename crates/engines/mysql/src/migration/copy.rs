//! Copies a database: definitions with the engine's tool, then the rows of one moment, then the
//! triggers. The tool does not copy the rows, because it rounds numbers of the type `FLOAT`.

use super::{
    binlog_position::BinlogPosition,
    dump::DumpFilter,
    login,
    pipe::{self, Filter},
    prepare_target, snapshot,
};
use crate::{
    connect::{Session, ident, literal, sql_error},
    dialect::dialect,
    extract::{
        catalog::{Catalog, read_tables},
        cluster_session,
        definition::{ExactColumns, patch_column_line, read_exact_columns, require_exact_columns},
        rows::RowWriter,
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

const ACTION: &str = "reading the rows";
const MAX_ATTEMPTS: usize = 3;

/// Copies the database, and returns notes on what was left out or changed. `with_position` is for a
/// live migration. The source's binary log position at the snapshot is then returned too, and the
/// copy starts over if definitions at the source change meanwhile.
pub(super) async fn copy(
    node: &Node,
    source: &SourceDatabase,
    with_position: bool,
    progress: &Progress,
) -> Result<(Vec<String>, Option<BinlogPosition>)> {
    let copying = async {
        for _ in 0..MAX_ATTEMPTS {
            let before = source_catalog(node, source).await?;
            match try_copy(node, source, with_position.then_some(&before), progress).await {
                Ok(Some(copied)) => return Ok(copied),
                Ok(None) => {}
                Err(e) => {
                    // A change of definitions at a live source may have caused the error.
                    let is_redefined = with_position
                        && source_catalog(node, source).await.is_ok_and(|now| now != before);
                    if !is_redefined {
                        return Err(e);
                    }
                }
            }
            progress
                .start_phase("definitions at the source have changed; copying the database again");
        }
        let message = "definitions at the source changed during each copy; start again when they no longer change, or use --method once";
        Err(Error::conflict(ErrorCode::SourceRedefined, message))
    };
    let (mut notes, position) = cancellable(progress, "copying the database", copying).await?;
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
    Ok((notes, position))
}

async fn source_catalog(node: &Node, source: &SourceDatabase) -> Result<Catalog> {
    Catalog::read(
        &mut snapshot::open_source_reader(node, source).await?.with_long_timeout(),
        node,
        &source.database,
        None,
    )
    .await
}

/// Copies the database once. For a source that accepts writes, `before` has its definitions.
/// Returns `None` if they have changed by the snapshot, because the binary log after it would lack
/// that change.
async fn try_copy(
    node: &Node,
    source: &SourceDatabase,
    before: Option<&Catalog>,
    progress: &Progress,
) -> Result<Option<(Vec<String>, Option<BinlogPosition>)>> {
    prepare_target(node).await?;
    let database = &source.database;
    let mut source_session = snapshot::open_source_reader(node, source).await?.with_long_timeout();
    let mut cluster = cluster_session(node).await?;
    if node.plan.accounts.user.database.as_ref() == Some(database) {
        // The database exists already, so the tool's `CREATE DATABASE` does not give it the
        // source's character set.
        let collation_query = format!(
            "SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}",
            literal(database)
        );
        cluster
            .run(
                ACTION,
                &format!(
                    "ALTER DATABASE {} COLLATE {}",
                    ident(database),
                    literal(&source_session.scalar(ACTION, &collation_query).await?)
                ),
            )
            .await?;
    }
    // First come all definitions except the triggers, which must not fire for the copied rows.
    let original = read_exact_columns(&mut source_session, node, database, None).await?;
    let mut notes = copy_definitions(
        node,
        source,
        &["--skip-triggers", "--routines", "--events"],
        original.clone(),
        progress,
    )
    .await?;
    let copied = read_exact_columns(&mut cluster, node, database, None).await?;
    original.iter().try_for_each(|(table, columns)| {
        require_exact_columns(table, columns, copied.get(table))
    })?;
    let position = snapshot::begin(node, &mut source_session, before.is_some()).await?;
    if let Some(before) = before
        && source_catalog(node, source).await? != *before
    {
        return Ok(None);
    }
    copy_all_rows(node, database, &mut source_session, &mut cluster, progress).await?;
    let trigger_notes = copy_definitions(
        node,
        source,
        &["--triggers", "--no-create-db", "--no-create-info"],
        BTreeMap::new(),
        progress,
    )
    .await?;
    notes
        .extend(trigger_notes.into_iter().filter(|note| !notes.contains(note)).collect::<Vec<_>>());
    Ok(Some((notes, position)))
}

/// Pipes the definitions that `flags` select from the dump tool into the cluster, and returns
/// notes. `exact` has the members and defaults that replace those which the tool prints, by table
/// name.
async fn copy_definitions(
    node: &Node,
    source: &SourceDatabase,
    flags: &[&str],
    exact: BTreeMap<String, ExactColumns>,
    progress: &Progress,
) -> Result<Vec<String>> {
    let source_login = login::source_login(node, source).await?;
    let client = login::cluster_user_login(node).await?;
    let (program, vendor_flags) = dialect(node).dump;
    let common_flags = [
        "--no-data",
        "--single-transaction",
        "--no-tablespaces",
        "--default-character-set=utf8mb4",
    ];
    let mut args = vec![source_login.argument()];
    args.extend(common_flags.iter().chain(vendor_flags).chain(flags).map(ToString::to_string));
    args.extend(["--databases".into(), "--".into(), source.database.clone()]);
    let tables = exact
        .into_iter()
        .map(|(name, columns)| (format!("CREATE TABLE {} (\n", ident(&name)).into_bytes(), columns))
        .collect();
    let only_innodb = dialect(node).only_innodb || node.plan.peers.is_some();
    let dump = DumpFilter::new(dialect(node).vendor, only_innodb);
    let filter = DefinitionFilter { dump, tables, columns: ExactColumns::new() };
    Ok(pipe::feed_client_from_tool(node, tool(node, program, args)?, &client, filter, progress)
        .await?
        .dump
        .notes)
}

/// Filters the dump tool's output, and gives columns their exact members and defaults.
struct DefinitionFilter {
    dump: DumpFilter,
    /// The tables that are still to come, by the first line of their definition.
    tables: BTreeMap<Vec<u8>, ExactColumns>,
    /// The columns of the table that is being read.
    columns: ExactColumns,
}

impl Filter for DefinitionFilter {
    fn line(&mut self, line: &[u8], output: &mut impl Write) -> io::Result<()> {
        // Columns are indented. Any other line ends the current table, and may begin another.
        if !line.starts_with(b"  ") {
            self.columns = self.tables.remove(line).unwrap_or_default();
        }
        self.dump.line(&patch_column_line(line, &self.columns), output)
    }

    fn finish(&mut self, output: &mut impl Write) -> io::Result<()> {
        self.dump.finish(output)
    }

    fn keeps_comments(&self) -> bool {
        true
    }
}

/// Copies the rows of each table that the cluster has. Those are the tables of the snapshot; the
/// source may have more by now.
async fn copy_all_rows(
    node: &Node,
    database: &str,
    source: &mut Session,
    cluster: &mut Session,
    progress: &Progress,
) -> Result<()> {
    cluster.run("preparing the copy", "SET SESSION foreign_key_checks = 0").await?;
    for (name, _) in
        read_tables(cluster, database, None).await?.iter().filter(|(_, table)| table.has_rows())
    {
        let table = format!("{}.{}", ident(database), ident(name));
        let mut writer = RowWriter {
            session: &mut *cluster,
            target: node,
            table,
            read_error: |e| sql_error(SOURCE, ACTION, &e),
        };
        writer
            .copy_rows(source, database, name, progress)
            .await
            .map_err(|e| e.context(format!("table {}", sanitize(name))))?;
        snapshot::release_tables(source).await?;
    }
    Ok(())
}
