//! Implements `RowRestorer`, which adds the rows of a backup that the live tables lack. The rows
//! are first staged in temporary tables and checked, and then inserted in one transaction.

use super::{
    super::{
        backup_session, catalog::scope_condition, cluster_session, find_table, list_tables,
        sequences,
    },
    ACTION,
    constraints::{inserted_violations, staged_violations},
    parents::parent_problems,
    staged::StagedTable,
    table::LiveTable,
    triggers::RESTORE_VARIABLE,
};
use crate::{
    MariaDb,
    connect::{Session, literal},
    names::USER,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{MissingRowsSpec, OpenTransaction, RowRestorer},
    progress::Progress,
};
use mainstay_engine_support::tables::{
    missing_rows::{children_note, not_in_cluster, rows_busy, rows_do_not_fit},
    not_in_backup,
    parents::parent_key_taken,
};
use mainstay_model::{backup_contents::MissingRows, error::sanitize};

/// At this level, `INSERT … SELECT` locks none of the live rows that it reads.
const COMPARING: [&str; 2] = [
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "SET SESSION autocommit = 1, innodb_lock_wait_timeout = 10, sql_safe_updates = 0",
];
/// Foreign keys are checked after the inserts, so the order of the tables does not matter.
const INSERTING: [&str; 2] = [
    "SET SESSION sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0, \
     unique_checks = 1 /*M! , check_constraint_checks = 1 */",
    "START TRANSACTION",
];

fn database<'a>(node: &'a Node, spec: &'a MissingRowsSpec) -> &'a str {
    spec.database.as_deref().or(node.plan.accounts.user.database.as_deref()).unwrap_or(USER)
}

#[async_trait]
impl RowRestorer for MariaDb {
    async fn check_tables(&self, target: &Node, spec: &MissingRowsSpec) -> Result<()> {
        read_live_tables(&mut cluster_session(target).await?, target, spec).await.map(drop)
    }

    async fn count_rows(
        &self,
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        progress: &Progress,
    ) -> Result<MissingRows> {
        Ok(Comparison::make(source, target, spec, progress).await?.result())
    }

    async fn insert_rows(
        &self,
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        progress: &Progress,
    ) -> Result<(MissingRows, Box<dyn OpenTransaction>)> {
        let mut comparison = Comparison::make(source, target, spec, progress).await?;
        comparison.insert(target, progress).await?;
        Ok((comparison.result(), Box::new(Transaction(comparison.cluster))))
    }
}

struct Transaction(Session);

#[async_trait]
impl OpenTransaction for Transaction {
    async fn commit(self: Box<Self>) -> Result<()> {
        let Transaction(mut session) = *self;
        session.run("committing the rows", "COMMIT").await
    }
}

/// Reads the named tables, each once.
async fn read_live_tables(
    cluster: &mut Session,
    target: &Node,
    spec: &MissingRowsSpec,
) -> Result<Vec<LiveTable>> {
    let all_tables = list_tables(cluster, spec.database.as_deref()).await?;
    let mut tables: Vec<LiveTable> = vec![];
    for typed in &spec.tables {
        let table =
            find_table(typed, &all_tables, database(target, spec)).map_err(not_in_cluster)?;
        if tables.iter().all(|other| other.table != *table) {
            tables.push(LiveTable::read(cluster, table).await?);
        }
    }
    Ok(tables)
}

/// The missing rows of all tables, in the temporary tables of `cluster`.
struct Comparison {
    cluster: Session,
    tables: Vec<StagedTable>,
    notes: Vec<String>,
}

impl Comparison {
    /// Finds the missing rows, and fails with all reasons for which they do not fit.
    async fn make(
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        progress: &Progress,
    ) -> Result<Comparison> {
        let mut cluster = cluster_session(target).await?;
        cluster.run_all(ACTION, &COMPARING.map(String::from)).await?;
        // Waits for an interrupted earlier call, which holds this lock until its session has ended.
        // Galera, the mode with `peers`, has no such locks.
        let lock = format!("SELECT GET_LOCK({}, 60)", literal(&spec.stage));
        if target.plan.peers.is_none() && cluster.scalar(ACTION, &lock).await? != "1" {
            return Err(rows_busy());
        }
        let live_tables = read_live_tables(&mut cluster, target, spec).await?;
        let named = Vec::from_iter(live_tables.iter().map(|live| live.table.full()));
        let mut backup = backup_session(source).await?;
        let mut tables = vec![];
        let mut notes = vec![];
        let mut problems = vec![];
        for (number, live) in live_tables.into_iter().enumerate() {
            let name = live.table.full();
            let originals = list_tables(&mut backup, Some(&live.table.schema)).await?;
            find_table(&name, &originals, &live.table.schema).map_err(not_in_backup)?;
            progress.start_phase(&format!("comparing the rows of {}", sanitize(&name)));
            let prefix = format!("{}_{number}", spec.stage);
            let mut table = StagedTable::new(&mut backup, live, &prefix).await?;
            table.fill(&mut backup, &mut cluster, target, progress).await?;
            if table.counts.missing > 0 {
                problems.extend(table.column_problems());
                problems.extend(table.trigger_problems());
                notes.extend(table.notes());
                let mut children = table.live.children(&mut cluster).await?;
                children.retain(|child| !named.contains(child));
                notes.extend(children_note(&name, &children));
            }
            tables.push(table);
        }
        progress.start_phase("checking the keys");
        problems.extend(staged_violations(&mut cluster, &tables, &spec.stage).await?);
        if !spec.allow_changed_parents {
            problems.extend(parent_problems(&mut cluster, &mut backup, &tables).await?);
        }
        if problems.is_empty() {
            Ok(Comparison { cluster, tables, notes })
        } else {
            Err(rows_do_not_fit(&problems))
        }
    }

    /// Advances the sequences that would repeat the numbers of the staged rows.
    async fn advance_sequences(&mut self, target: &Node) -> Result<()> {
        for table in self.tables.iter().filter(|table| table.counts.missing > 0) {
            let live = &table.live.table;
            let scope =
                scope_condition("TABLE_SCHEMA", &live.schema, "TABLE_NAME", Some(&live.name));
            let mut all = sequences::find_columns(&mut self.cluster, &scope).await?;
            for columns in all.values_mut() {
                columns.retain(|column| table.value(&column.name).is_some());
                columns.iter_mut().for_each(|column| column.table.clone_from(&table.name));
            }
            // This is not a cutover (`false`), so the queries have no time limit.
            self.notes.extend(sequences::advance(target, &mut self.cluster, all, false).await?);
        }
        Ok(())
    }

    /// Inserts the rows, and leaves the transaction open.
    async fn insert(&mut self, target: &Node, progress: &Progress) -> Result<()> {
        self.advance_sequences(target).await?;
        // A user's trigger can read this variable to skip its work for the restored rows.
        self.cluster.run(ACTION, &format!("SET @{RESTORE_VARIABLE} = 1")).await?;
        self.cluster.run_all(ACTION, &INSERTING.map(String::from)).await?;
        let mut parents: Vec<(String, String)> = vec![];
        for table in &self.tables {
            parents.extend(table.live.foreign_keys.iter().map(|key| key.parent.clone()));
        }
        for table in self.tables.iter_mut().filter(|table| table.counts.missing > 0) {
            progress
                .start_phase(&format!("inserting the rows of {}", sanitize(&table.counts.name)));
            // Keys and triggers may have changed during the comparison, but cannot after this read.
            let lock = format!("SELECT 1 FROM {} LIMIT 0", table.live.quoted_name());
            self.cluster.run(ACTION, &lock).await?;
            table.live = LiveTable::read(&mut self.cluster, &table.live.table).await?;
            let staged = table.counts.missing;
            table.insert(&mut self.cluster, &target.plan.name).await?;
            let name = (table.live.table.schema.clone(), table.live.table.name.clone());
            // A client has taken a staged row's key, so the row's children would get another
            // parent.
            if table.counts.missing < staged && parents.contains(&name) {
                return Err(parent_key_taken(&table.counts.name));
            }
        }
        progress.start_phase("checking the rows and keys");
        let mut problems = inserted_violations(&mut self.cluster, &self.tables).await?;
        for table in self.tables.iter().filter(|table| table.counts.missing > 0) {
            problems.extend(table.differences(&mut self.cluster).await?);
        }
        if problems.is_empty() { Ok(()) } else { Err(rows_do_not_fit(&problems)) }
    }

    fn result(&self) -> MissingRows {
        MissingRows {
            tables: self.tables.iter().map(|table| table.counts.clone()).collect(),
            notes: self.notes.clone(),
        }
    }
}
