//! Compares the database on both sides. Rows that differ are an error; definitions that differ are
//! listed.
//!
//! A cutover has no time to compare all rows. They were compared just before, and later writes have
//! arrived through the binary log. To catch writes that bypass the log, small tables are compared
//! again, and large ones are checked by the time of their last write.

use super::{server, snapshot};
use crate::{
    connect::Session,
    extract::{
        catalog::{Catalog, Table, tables},
        checksum::Checksum,
        counters,
        definition::{Columns, exact, refuse_inexact},
        here,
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

const DOING: &str = "comparing the data";
/// How long a cutover may spend on comparing.
const QUICK_TIME: Duration = Duration::from_millis(600);
/// The largest table that a cutover compares.
const QUICK_BYTES: u64 = 16 << 20;
/// The most differences of definitions that are listed.
const LISTED: usize = 100;

type Tables = BTreeMap<String, Table>;

/// Opens a session in the cluster with the same settings as at the source. It is the cluster's
/// user's, because that user could replace a listed table with a view.
pub(super) async fn reader(node: &Node) -> Result<Session> {
    here(node).await
}

/// The definitions and checksums of the database, at the source or in the cluster.
pub(super) struct DatabaseContent {
    session: Session,
    pub tables: Tables,
    catalog: Catalog,
    exact: BTreeMap<String, Columns>,
    checksums: BTreeMap<String, Checksum>,
}

impl DatabaseContent {
    /// Reads the content through `session`, which has begun a [`snapshot`].
    pub async fn read(
        mut session: Session,
        node: &Node,
        database: &str,
    ) -> Result<DatabaseContent> {
        let tables = tables(&mut session, database, None).await?;
        let mut checksums = BTreeMap::new();
        let catalog = Catalog::read(&mut session, node, database, None).await?;
        let exact = exact(&mut session, node, database, None).await?;
        for (name, _) in tables.iter().filter(|(_, table)| is_compared(table)) {
            let checksum = Checksum::read(&mut session, database, name)
                .await
                .map_err(|e| e.context(format!("table {}", sanitize(name))))?;
            checksums.insert(name.clone(), checksum);
            snapshot::release_tables(&mut session).await?;
        }
        Ok(DatabaseContent { session, tables, catalog, exact, checksums })
    }

    pub async fn of_cluster(node: &Node, database: &str) -> Result<DatabaseContent> {
        let mut session = reader(node).await?;
        snapshot::begin(node, &mut session, false).await?;
        DatabaseContent::read(session, node, database).await
    }

    pub fn is_defined_like(&self, other: &DatabaseContent) -> bool {
        self.catalog == other.catalog
    }
}

/// Whether a table's rows are compared. A sequence is not part of a snapshot, and gets its value
/// with the counters.
fn is_compared(table: &Table) -> bool {
    table.has_rows() && !table.is_sequence
}

/// Fails unless all rows are the same. Then it advances the cluster's counters to those of the
/// source.
pub(super) async fn fully(
    source: &SourceDatabase,
    mut theirs: DatabaseContent,
    mut ours: DatabaseContent,
) -> Result<MigratedData> {
    let mut differences = missing_tables(&theirs.tables, &ours.tables);
    for (name, original) in &theirs.checksums {
        if differences.len() < 5
            && let Some(copy) = ours.checksums.get(name)
            && let Some(how) =
                original.difference(copy, &mut theirs.session, &mut ours.session).await?
        {
            differences.push(format!("the table {} {how}", sanitize(name)));
        }
    }
    refuse(&differences)?;
    // The log of `CREATE TABLE … AS SELECT` has the definition as the server prints it.
    let inexact = theirs
        .exact
        .iter()
        .try_for_each(|(table, columns)| refuse_inexact(table, columns, ours.exact.get(table)));
    inexact.map_err(|e| {
        e.with_hint("if the table was created during the migration, starting again is enough")
    })?;
    let there = &mut theirs.session;
    let here = &mut ours.session;
    // MariaDB would write a commit to its log, because of the savepoint.
    there.run(DOING, "ROLLBACK").await?;
    here.run(DOING, "ROLLBACK").await?;
    // MySQL reports a counter that is too low until the table has been opened, as it now has.
    let opened = tables(there, &source.database, None).await?;
    counters::raise_all(there, here, &source.database, [&opened, &ours.tables]).await?;
    let mut notes = definitions(&theirs.catalog, &ours.catalog);
    for (name, table) in &theirs.tables {
        notes.extend(table.is_versioned.then(|| {
            format!("the history of {} was not copied, only its current rows", sanitize(name))
        }));
    }
    notes.extend(server::accounts(there, source).await?);
    notes.extend(server::settings(there, here).await?);
    let rows = theirs.checksums.values().map(|checksum| checksum.rows).sum();
    Ok(MigratedData { tables: theirs.checksums.len() as u64, rows: Some(rows), notes })
}

fn missing_tables(theirs: &Tables, ours: &Tables) -> Vec<String> {
    let only = |these: &Tables, others: &Tables, side: &str| -> Vec<String> {
        these
            .keys()
            .filter(|name| !others.contains_key(*name))
            .map(|name| format!("only {side} has the table {}", sanitize(name)))
            .collect()
    };
    [only(theirs, ours, "the source"), only(ours, theirs, "the cluster")].concat()
}

/// Fails with the first differences, if there are any.
fn refuse(differences: &[String]) -> Result<()> {
    if differences.is_empty() {
        return Ok(());
    }
    let found = differences[..differences.len().min(5)].join("; ");
    let hint = "make sure that nothing writes to the source with sql_log_bin = 0 or while it is read-only, and start again";
    Err(Error::integrity(format!("the copy is not complete: {found}")).with_hint(hint))
}

fn definitions(theirs: &Catalog, ours: &Catalog) -> Vec<String> {
    let mut notes = theirs.lacking_in(ours);
    notes.extend(ours.beyond(theirs).map(|object| format!("{object} is only in the cluster")));
    if notes.len() > LISTED {
        let more = notes.split_off(LISTED).len();
        notes.push(format!(
            "{more} more definitions differ; compare dumps of both sides made with --no-data"
        ));
    }
    notes
}

/// The start of the last full comparison, in seconds of the source's clock and of the cluster's.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ComparisonStart([u64; 2]);

impl ComparisonStart {
    /// Reads both clocks. The cluster's time is set back a little, because the seconds of two
    /// clocks do not begin together.
    pub async fn now(there: &mut Session, here: &mut Session) -> Result<ComparisonStart> {
        let theirs = there.one(DOING, "SELECT UNIX_TIMESTAMP()").await?;
        Ok(ComparisonStart::read(&format!(
            "{theirs} {}",
            here.one(DOING, "SELECT UNIX_TIMESTAMP() - 2").await?
        )))
    }

    /// Parses the result of [`ComparisonStart::mark`]. Without a valid mark, every table counts as
    /// changed.
    pub fn read(mark: &str) -> ComparisonStart {
        let times = mark
            .split_once(' ')
            .and_then(|(theirs, ours)| Some([theirs.parse().ok()?, ours.parse().ok()?]));
        ComparisonStart(times.unwrap_or_default())
    }

    pub fn mark(&self) -> String {
        format!("{} {}", self.0[0], self.0[1])
    }
}

/// Compares what the time of a cutover allows. The source must be read-only, and the cluster must
/// have applied all of its binary log.
pub(super) async fn quickly(
    node: &Node,
    source: &SourceDatabase,
    since: &ComparisonStart,
) -> Result<MigratedData> {
    let database = &source.database;
    let (mut there, mut here) = tokio::try_join!(snapshot::reader(node, source), reader(node))?;
    let (theirs, ours) =
        tokio::try_join!(tables(&mut there, database, None), tables(&mut here, database, None))?;
    refuse(&missing_tables(&theirs, &ours))?;
    counters::raise_all(&mut there, &mut here, database, [&theirs, &ours]).await?;
    let is_changed = |name: &str| theirs[name].changed_at >= since.0[0];
    let is_unlogged = |name: &str| is_changed(name) && ours[name].changed_at < since.0[1];
    let mut unread: Vec<&str> = theirs
        .iter()
        .filter(|(_, table)| is_compared(table))
        .map(|(name, _)| name.as_str())
        .collect();
    unread.sort_by_key(|name| (!is_unlogged(name), !is_changed(name), theirs[*name].bytes));
    let all = unread.len();
    let mut notes = vec![];
    let small: Vec<&str> =
        unread.iter().copied().filter(|name| theirs[*name].bytes <= QUICK_BYTES).collect();
    let again = async {
        for session in [&mut there, &mut here] {
            // Otherwise a statement would keep running after the timeout.
            session.run(DOING, "SET SESSION /*M! max_statement_time = 2 */ /*!80000 max_execution_time = 2000 */").await?;
        }
        for name in small {
            let (original, copy) = tokio::try_join!(
                Checksum::read(&mut there, database, name),
                Checksum::read(&mut here, database, name)
            )?;
            if let Some(how) = original.brief_difference(&copy) {
                return refuse(&[format!("the table {} {how}", sanitize(name))]);
            }
            unread.retain(|other| *other != name);
        }
        let catalogs = tokio::try_join!(
            Catalog::read(&mut there, node, database, None),
            Catalog::read(&mut here, node, database, None)
        )?;
        notes = definitions(&catalogs.0, &catalogs.1);
        Ok(())
    };
    timeout(QUICK_TIME, again).await.unwrap_or(Ok(()))?;
    if let Some(name) = unread.iter().find(|name| is_unlogged(name)) {
        let sentence = format!(
            "the table {} was written to at the source, but its binary log has no such change",
            sanitize(name)
        );
        return Err(Error::conflict(ErrorCode::SourceUnlogged, sentence)
            .with_hint("repeat the cutover, which compares all rows again"));
    }
    let changed: Vec<String> =
        unread.iter().filter(|name| is_changed(name)).map(|name| sanitize(name)).collect();
    if !changed.is_empty() {
        let tables = pluralize(changed.len(), "table");
        let names = changed[..changed.len().min(5)].join(", ");
        notes.push(format!("the last writes to {tables} ({names}) came from the binary log after the comparison, and were not compared"));
    }
    Ok(MigratedData { tables: all as u64, rows: None, notes })
}
