//! Compares the database on both sides. Rows that differ are an error; definitions that differ are
//! listed.
//!
//! A cutover has no time to compare all rows. They were compared just before, and later writes have
//! arrived through the binary log. To catch writes that bypass the log, small tables are compared
//! again, and large ones are checked by the time of their last write.

use super::{
    account_copy,
    letter_case::{comparable, spelled_like},
    pipe::ALLOW_OLD_FOREIGN_KEYS,
    server, snapshot,
};
use crate::{
    connect::Session,
    dialect::{Vendor, dialect},
    extract::{
        catalog::{Catalog, Table, read_tables},
        checksum::Checksum,
        cluster_session, counters,
        definition::{ExactColumns, read_exact_columns, require_exact_columns},
    },
};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigratedData, SourceDatabase},
};
use mainstay_model::{Error, ErrorCode, error::sanitize, text::pluralize};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

const ACTION: &str = "comparing the data";
/// How long a cutover may spend on comparing.
const QUICK_TIMEOUT: Duration = Duration::from_millis(600);
/// The largest table that a cutover compares.
const QUICK_MAX_TABLE_BYTES: u64 = 16 << 20;
/// The most differences of definitions that are listed.
const MAX_LISTED_DIFFERENCES: usize = 100;
/// The most tables that one error or note names.
const MAX_NAMED_TABLES: usize = 5;

type Tables = BTreeMap<String, Table>;

/// Opens a session in the cluster with the same settings as at the source. It logs in as the
/// cluster's user, not as the administrator: that user could replace a listed table with a view
/// that runs code with the reader's rights.
pub(super) async fn open_cluster_reader(node: &Node) -> Result<Session> {
    let mut session = cluster_session(node).await?;
    // This session raises counters with `ALTER TABLE`. Without this setting, MySQL refuses that for
    // a table if a foreign key refers to a key of it that is not unique.
    if dialect(node).vendor == Vendor::MySql {
        session.run(ACTION, &format!("SET SESSION {ALLOW_OLD_FOREIGN_KEYS}")).await?;
    }
    Ok(session)
}

/// The definitions and checksums of the database, at the source or in the cluster.
pub(super) struct DatabaseContent {
    session: Session,
    pub tables: Tables,
    catalog: Catalog,
    /// The exact `ENUM` and `SET` members and defaults, by table name.
    exact: BTreeMap<String, ExactColumns>,
    checksums: BTreeMap<String, Checksum>,
    has_lower_case_names: bool,
}

impl DatabaseContent {
    /// Reads the content through `session`, which has begun a [`snapshot`].
    pub async fn read(
        mut session: Session,
        node: &Node,
        database: &str,
    ) -> Result<DatabaseContent> {
        let tables = read_tables(&mut session, database, None).await?;
        let mut checksums = BTreeMap::new();
        let catalog = Catalog::read(&mut session, node, database, None).await?;
        let exact = read_exact_columns(&mut session, node, database, None).await?;
        for (name, _) in tables.iter().filter(|(_, table)| is_compared(table)) {
            let checksum = Checksum::read(&mut session, database, name)
                .await
                .map_err(|e| e.context(format!("table {}", sanitize(name))))?;
            checksums.insert(name.clone(), checksum);
            snapshot::release_tables(&mut session).await?;
        }
        let has_lower_case_names = server::has_lower_case_names(&mut session).await?;
        Ok(DatabaseContent { session, tables, catalog, exact, checksums, has_lower_case_names })
    }

    pub async fn of_cluster(node: &Node, database: &str) -> Result<DatabaseContent> {
        let mut session = open_cluster_reader(node).await?;
        snapshot::begin(node, &mut session, snapshot::WITHOUT_POSITION).await?;
        DatabaseContent::read(session, node, database).await
    }

    pub fn is_defined_like(&self, cluster: &DatabaseContent) -> bool {
        let ignores_case = cluster.has_lower_case_names;
        comparable(&self.catalog, ignores_case) == comparable(&cluster.catalog, ignores_case)
    }
}

/// Whether a table's rows are compared. A sequence is not part of a snapshot, and gets its value
/// with the counters.
fn is_compared(table: &Table) -> bool {
    table.has_rows() && !table.is_sequence
}

/// Fails unless all rows are the same. Then it advances the cluster's counters to those of the
/// source.
pub(super) async fn compare_fully(
    node: &Node,
    source: &SourceDatabase,
    mut at_source: DatabaseContent,
    mut in_cluster: DatabaseContent,
) -> Result<MigratedData> {
    let ignores_case = in_cluster.has_lower_case_names;
    if ignores_case {
        in_cluster.tables = spelled_like(in_cluster.tables, &at_source.tables);
        in_cluster.exact = spelled_like(in_cluster.exact, &at_source.tables);
        in_cluster.checksums = spelled_like(in_cluster.checksums, &at_source.tables);
    }
    let mut differences = missing_tables(&at_source.tables, &in_cluster.tables);
    for (name, original) in &at_source.checksums {
        if differences.len() < MAX_NAMED_TABLES
            && let Some(copy) = in_cluster.checksums.get(name)
            && let Some(difference) =
                original.difference(copy, &mut at_source.session, &mut in_cluster.session).await?
        {
            differences.push(format!("the table {} {difference}", sanitize(name)));
        }
    }
    require_no_differences(&differences)?;
    // The log of `CREATE TABLE … AS SELECT` has the definition as the server prints it.
    let inexact = at_source.exact.iter().try_for_each(|(table, columns)| {
        require_exact_columns(table, columns, in_cluster.exact.get(table))
    });
    inexact.map_err(|e| {
        e.with_hint("if the table was created during the migration, starting again is enough")
    })?;
    let source_session = &mut at_source.session;
    let cluster_session = &mut in_cluster.session;
    // The snapshots end with a rollback. They have a savepoint, so MariaDB would write a commit to
    // its binary log.
    source_session.run(ACTION, "ROLLBACK").await?;
    cluster_session.run(ACTION, "ROLLBACK").await?;
    // MySQL reports a counter that is too low until the table has been opened, as it now has.
    let opened = read_tables(source_session, &source.database, None).await?;
    counters::raise_all(
        source_session,
        cluster_session,
        &source.database,
        [&opened, &in_cluster.tables],
    )
    .await?;
    let mut notes = definition_differences(&at_source.catalog, &in_cluster.catalog, ignores_case);
    for (name, table) in &at_source.tables {
        notes.extend(table.is_versioned.then(|| {
            format!("the history of {} was not copied, only its current rows", sanitize(name))
        }));
    }
    let plan = account_copy::plan_for_source(node, source, source_session).await?;
    notes.extend(account_copy::differences(node, &plan).await?);
    let settings = server::setting_differences(node, source_session, cluster_session).await?;
    notes.extend(plan.warnings.into_iter().chain(settings).map(|warning| warning.detail));
    let rows = at_source.checksums.values().map(|checksum| checksum.rows).sum();
    Ok(MigratedData { tables: at_source.checksums.len() as u64, rows: Some(rows), notes })
}

fn missing_tables(source_tables: &Tables, cluster_tables: &Tables) -> Vec<String> {
    let only_in = |tables: &Tables, others: &Tables, side: &str| -> Vec<String> {
        tables
            .keys()
            .filter(|name| !others.contains_key(*name))
            .map(|name| format!("only {side} has the table {}", sanitize(name)))
            .collect()
    };
    [
        only_in(source_tables, cluster_tables, "the source"),
        only_in(cluster_tables, source_tables, "the cluster"),
    ]
    .concat()
}

/// Fails with the first differences, if there are any.
fn require_no_differences(differences: &[String]) -> Result<()> {
    if differences.is_empty() {
        return Ok(());
    }
    let found = differences[..differences.len().min(MAX_NAMED_TABLES)].join("; ");
    let hint = "make sure that nothing writes to the source with sql_log_bin = 0 or while it is read-only, and start again";
    Err(Error::integrity(format!("the copy is not complete: {found}")).with_hint(hint))
}

fn definition_differences(source: &Catalog, cluster: &Catalog, ignores_case: bool) -> Vec<String> {
    let source = &comparable(source, ignores_case);
    let cluster = &comparable(cluster, ignores_case);
    let mut notes = source.differences_in(cluster);
    notes.extend(
        cluster.objects_not_in(source).map(|object| format!("{object} is only in the cluster")),
    );
    if notes.len() > MAX_LISTED_DIFFERENCES {
        let more = notes.split_off(MAX_LISTED_DIFFERENCES).len();
        notes.push(format!(
            "{more} more definitions differ; compare dumps of both sides made with --no-data"
        ));
    }
    notes
}

/// The start of the last full comparison, in seconds of the source's clock and of the cluster's.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ComparisonStart {
    source_time: u64,
    cluster_time: u64,
}

impl ComparisonStart {
    /// Reads both clocks. The cluster's time is set back a little, because the seconds of two
    /// clocks do not begin together.
    pub async fn now(
        source_session: &mut Session,
        cluster_session: &mut Session,
    ) -> Result<ComparisonStart> {
        let source_time = source_session.scalar(ACTION, "SELECT UNIX_TIMESTAMP()").await?;
        Ok(ComparisonStart::read(&format!(
            "{source_time} {}",
            cluster_session.scalar(ACTION, "SELECT UNIX_TIMESTAMP() - 2").await?
        )))
    }

    /// Parses the result of [`ComparisonStart::mark`]. Without a valid mark, every table counts as
    /// changed.
    pub fn read(mark: &str) -> ComparisonStart {
        let times = mark.split_once(' ').and_then(|(source_time, cluster_time)| {
            Some([source_time.parse().ok()?, cluster_time.parse().ok()?])
        });
        let [source_time, cluster_time]: [u64; 2] = times.unwrap_or_default();
        ComparisonStart { source_time, cluster_time }
    }

    /// Returns both times as text, which the caller keeps from the comparison until the cutover.
    pub fn mark(&self) -> String {
        format!("{} {}", self.source_time, self.cluster_time)
    }
}

/// Compares what the time of a cutover allows. The source must be read-only, and the cluster must
/// have applied all of its binary log.
pub(super) async fn compare_quickly(
    node: &Node,
    source: &SourceDatabase,
    since: &ComparisonStart,
) -> Result<MigratedData> {
    let database = &source.database;
    let (mut source_session, mut cluster_session) =
        tokio::try_join!(snapshot::open_source_reader(node, source), open_cluster_reader(node))?;
    let (source_tables, mut cluster_tables) = tokio::try_join!(
        read_tables(&mut source_session, database, None),
        read_tables(&mut cluster_session, database, None)
    )?;
    let ignores_case = server::has_lower_case_names(&mut cluster_session).await?;
    if ignores_case {
        cluster_tables = spelled_like(cluster_tables, &source_tables);
    }
    require_no_differences(&missing_tables(&source_tables, &cluster_tables))?;
    counters::raise_all(
        &mut source_session,
        &mut cluster_session,
        database,
        [&source_tables, &cluster_tables],
    )
    .await?;
    // A table is changed if the source wrote to it since the full comparison. If the cluster did
    // not, that write has bypassed the binary log.
    let is_changed = |name: &str| source_tables[name].changed_at >= since.source_time;
    let is_unlogged =
        |name: &str| is_changed(name) && cluster_tables[name].changed_at < since.cluster_time;
    // The most suspect tables come first: unlogged ones, then changed ones, each from small to
    // large.
    let mut uncompared: Vec<&str> = source_tables
        .iter()
        .filter(|(_, table)| is_compared(table))
        .map(|(name, _)| name.as_str())
        .collect();
    uncompared
        .sort_by_key(|name| (!is_unlogged(name), !is_changed(name), source_tables[*name].bytes));
    let table_count = uncompared.len();
    let mut notes = vec![];
    let small: Vec<&str> = uncompared
        .iter()
        .copied()
        .filter(|name| source_tables[*name].bytes <= QUICK_MAX_TABLE_BYTES)
        .collect();
    // `recheck` removes each table that it finds equal from `uncompared`. If it runs out of time,
    // that is no error, and the remaining tables are judged by the time of their last write.
    let recheck = async {
        for session in [&mut source_session, &mut cluster_session] {
            // Otherwise a statement would keep running after the timeout.
            session.run(ACTION, "SET SESSION /*M! max_statement_time = 2 */ /*!80000 max_execution_time = 2000 */").await?;
        }
        for name in small {
            let (original, copy) = tokio::try_join!(
                Checksum::read(&mut source_session, database, name),
                Checksum::read(&mut cluster_session, database, name)
            )?;
            if let Some(difference) = original.brief_difference(&copy) {
                return require_no_differences(&[format!(
                    "the table {} {difference}",
                    sanitize(name)
                )]);
            }
            uncompared.retain(|other| *other != name);
        }
        let (source_catalog, cluster_catalog) = tokio::try_join!(
            Catalog::read(&mut source_session, node, database, None),
            Catalog::read(&mut cluster_session, node, database, None)
        )?;
        notes = definition_differences(&source_catalog, &cluster_catalog, ignores_case);
        Ok(())
    };
    timeout(QUICK_TIMEOUT, recheck).await.unwrap_or(Ok(()))?;
    if let Some(name) = uncompared.iter().find(|name| is_unlogged(name)) {
        let message = format!(
            "the table {} was written to at the source, but its binary log has no such change",
            sanitize(name)
        );
        return Err(Error::conflict(ErrorCode::SourceUnlogged, message)
            .with_hint("repeat the cutover, which compares all rows again"));
    }
    let changed: Vec<String> =
        uncompared.iter().filter(|name| is_changed(name)).map(|name| sanitize(name)).collect();
    if !changed.is_empty() {
        let tables = pluralize(changed.len(), "table");
        let names = changed[..changed.len().min(MAX_NAMED_TABLES)].join(", ");
        notes.push(format!("the last writes to {tables} ({names}) came from the binary log after the comparison, and were not compared"));
    }
    Ok(MigratedData { tables: table_count as u64, rows: None, notes })
}
