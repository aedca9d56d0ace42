//! Copies a database: definitions with the engine's tool, then the rows of one moment, then the
//! triggers. The tool does not copy the rows, because it rounds numbers of the type `FLOAT`.

use super::{
    account_copy,
    advice::{Obstacle, Origin, Refusal, with_advice},
    binlog_position::BinlogPosition,
    dump::DumpFilter,
    letter_case::spelled_like,
    login,
    pipe::{self, Filter},
    server, snapshot,
    target::{self, Target},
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
use mainstay_drivers::{
    Result, engine::Node, migration::SourceDatabase, progress::Progress, runtime::ToolCommand,
};
use mainstay_engine_support::migrating::{SOURCE, cancellable};
use mainstay_model::{Error, ErrorCode, error::sanitize, migration::MigrationCheck};
use std::{
    collections::BTreeMap,
    io::{self, Write},
};

const ACTION: &str = "reading the rows";
const MAX_ATTEMPTS: usize = 3;
const NO_SUCH_TABLE: u16 = 1146;

/// The dump tool's flags for all definitions except the triggers, and for those.
pub(super) const WITHOUT_TRIGGERS: [&str; 3] = ["--skip-triggers", "--routines", "--events"];
const ONLY_TRIGGERS: [&str; 3] = ["--triggers", "--no-create-db", "--no-create-info"];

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
    let mut source_session = snapshot::open_source_reader(node, source).await?.with_long_timeout();
    let mut definitions = DefinitionCopy::new(Target::cluster(node), source, progress);
    definitions.before_rows(&mut source_session).await?;
    let position = snapshot::begin(node, &mut source_session, before.is_some()).await?;
    if let Some(before) = before
        && source_catalog(node, source).await? != *before
    {
        return Ok(None);
    }
    let mut cluster = cluster_session(node).await?;
    copy_all_rows(node, &source.database, &mut source_session, &mut cluster, progress).await?;
    definitions.after_rows(&mut source_session).await?;
    Ok(Some((definitions.notes, position)))
}

/// Copies everything except the rows, into the cluster or into the scratch server of a trial. A
/// trial tests before the migration whether the cluster accepts the definitions.
pub(super) struct DefinitionCopy<'a> {
    target: Target<'a>,
    source: &'a SourceDatabase,
    progress: &'a Progress,
    notes: Vec<String>,
    /// What the server refused in a trial.
    pub obstacles: Vec<MigrationCheck>,
    /// A trial's warnings about the accounts and definers that the migration would lose.
    pub warnings: Vec<MigrationCheck>,
}

impl<'a> DefinitionCopy<'a> {
    pub fn new(target: Target<'a>, source: &'a SourceDatabase, progress: &'a Progress) -> Self {
        DefinitionCopy {
            target,
            source,
            progress,
            notes: vec![],
            obstacles: vec![],
            warnings: vec![],
        }
    }

    /// Empties the target, and copies all definitions except the triggers, which must not fire for
    /// the copied rows.
    pub async fn before_rows(&mut self, source_session: &mut Session) -> Result<()> {
        let node = self.target.server;
        let database = &self.source.database;
        target::prepare(node).await?;
        let mut cluster = cluster_session(node).await?;
        // The database may exist already, so that the tool's `CREATE DATABASE` would not give it
        // the source's character set.
        let collation_query = format!(
            "SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}",
            literal(database)
        );
        if !cluster.scalar(ACTION, &collation_query).await?.is_empty() {
            let collation = literal(&source_session.scalar(ACTION, &collation_query).await?);
            let alter = format!("ALTER DATABASE {} COLLATE {collation}", ident(database));
            cluster.run(ACTION, &alter).await?;
        }
        let original = read_exact_columns(source_session, node, database, None).await?;
        self.copy_from_tool(&WITHOUT_TRIGGERS, original.clone()).await?;
        if !self.obstacles.is_empty() {
            return Ok(());
        }
        let mut copied = read_exact_columns(&mut cluster, node, database, None).await?;
        if server::has_lower_case_names(&mut cluster).await? {
            copied = spelled_like(copied, &original);
        }
        original.iter().try_for_each(|(table, columns)| {
            require_exact_columns(table, columns, copied.get(table))
        })
    }

    /// Copies the triggers, the accounts and the definers.
    pub async fn after_rows(&mut self, source_session: &mut Session) -> Result<()> {
        self.copy_from_tool(&ONLY_TRIGGERS, BTreeMap::new()).await?;
        if !self.obstacles.is_empty() || !self.target.cluster.migration.with_roles {
            return Ok(());
        }
        let plan =
            account_copy::plan_for_source(self.target.cluster, self.source, source_session).await?;
        // The check of the source has reported this already.
        if !plan.knows_all_accounts && self.target.is_trial() {
            return Ok(());
        }
        self.obstacles = account_copy::apply(self.target, &plan, Origin::Source).await?;
        Ok(())
    }

    /// Pipes the definitions that `flags` select from the dump tool into the target. `exact` has
    /// the members and defaults that replace those which the tool prints, by table name.
    async fn copy_from_tool(
        &mut self,
        flags: &[&str],
        exact: BTreeMap<String, ExactColumns>,
    ) -> Result<()> {
        let Target { cluster, server } = self.target;
        let source_login = login::source_login(cluster, self.source).await?;
        let client = login::cluster_user_login(server).await?;
        let databases = std::slice::from_ref(&self.source.database);
        let reader = dump_tool(cluster, source_login.argument(), flags, databases)?;
        let first_line = |name: &str| format!("CREATE TABLE {} (\n", ident(name)).into_bytes();
        let tables =
            exact.into_iter().map(|(name, columns)| (first_line(&name), columns)).collect();
        let dump = DumpFilter::new(dialect(cluster).vendor, self.target.only_innodb());
        let filter = DefinitionFilter {
            dump: self.target.set_up(dump),
            tables,
            columns: ExactColumns::new(),
        };
        let copied =
            pipe::feed_client_from_tool(server, reader, &client, filter, self.progress).await;
        let dump = copied.map_err(|e| with_advice(e, Origin::Source))?.dump;
        for warning in dump.account_warnings() {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
        for note in dump.notes {
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
        // The triggers of a table that was refused can only fail too.
        let had_obstacles = !self.obstacles.is_empty();
        let is_new = |found: &&Obstacle| !had_obstacles || found.refusal.code != NO_SUCH_TABLE;
        let obstacles = dump.obstacles.iter().filter(is_new);
        self.obstacles.extend(obstacles.map(|found| found.to_check(cluster, Origin::Source)));
        Ok(())
    }
}

/// Returns the command that prints the definitions which `flags` select. `login` is the argument
/// that names an option file.
pub(super) fn dump_tool(
    node: &Node,
    login: String,
    flags: &[&str],
    databases: &[String],
) -> Result<ToolCommand> {
    let (program, vendor_flags) = dialect(node).dump;
    let common_flags = [
        "--no-data",
        "--single-transaction",
        "--no-tablespaces",
        "--default-character-set=utf8mb4",
    ];
    let mut args = vec![login];
    args.extend(common_flags.iter().chain(vendor_flags).chain(flags).map(ToString::to_string));
    args.extend(["--databases", "--"].map(String::from));
    args.extend_from_slice(databases);
    tool(node, program, args)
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

    fn has_printed_definitions(&self) -> bool {
        true
    }

    fn is_trial(&self) -> bool {
        self.dump.is_trial()
    }

    fn record_refusals(&mut self, refusals: Vec<Refusal>) {
        self.dump.record_refusals(refusals);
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
    let mut tables = read_tables(cluster, database, None).await?;
    if server::has_lower_case_names(cluster).await? {
        tables = spelled_like(tables, &read_tables(source, database, None).await?);
    }
    for (name, _) in tables.iter().filter(|(_, table)| table.has_rows()) {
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
