//! Implements `RowRestorer`, which adds the rows of a backup that the live tables lack. The rows
//! are first staged in temporary tables and checked, and then inserted in one transaction. The
//! `writer` is a temporary login with the rights of the tables' owners: see [`delegate`].

use super::{
    super::{
        delegate::{self, Task},
        find::{Table, find_table, list_tables},
        links::large_object_notes,
        rows::owner_session,
    },
    ACTION,
    constraints::{Moment, violations},
    parents::ParentCheck,
    row_error,
    sequences::{self, LaggingSequence},
    staged::{CREATE_BATCH, StagedTable},
    table::{LiveTable, require_own_rows},
};
use crate::{
    Postgres,
    connect::{Session, cluster_database, connect_admin_by_name, sql},
    migration::checksum::SETTINGS,
    names::Name,
    reader::Reader,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{MissingRowsSpec, OpenTransaction, RowRestorer},
    progress::Progress,
};
use mainstay_engine_support::tables::{
    missing_rows::{children_note, not_in_cluster, rows_do_not_fit},
    not_in_backup,
    parents::parent_key_taken,
};
use mainstay_model::{backup_contents::MissingRows, error::sanitize};
use std::collections::BTreeSet;

/// Clients queue behind a statement that waits for a lock, so no statement here may wait long.
const LOCK_TIMEOUT: &str = "SET lock_timeout = '10s'";

fn database<'a>(node: &'a Node, spec: &'a MissingRowsSpec) -> &'a str {
    spec.database.as_deref().unwrap_or(cluster_database(node))
}

#[async_trait]
impl RowRestorer for Postgres {
    async fn check_tables(&self, target: &Node, spec: &MissingRowsSpec) -> Result<()> {
        read_live_tables(&admin_session(target, spec).await?, spec).await.map(drop)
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
        comparison.insert(progress).await?;
        Ok((comparison.result(), Box::new(Transaction(comparison.writer))))
    }

    async fn clean_up(&self, target: &Node, spec: &MissingRowsSpec) -> Result<()> {
        delegate::remove(target, database(target, spec), &spec.stage).await
    }
}

struct Transaction(Session);

#[async_trait]
impl OpenTransaction for Transaction {
    async fn commit(self: Box<Self>) -> Result<()> {
        self.0.batch_execute("COMMIT").await.map_err(sql("committing the rows"))
    }
}

async fn admin_session(target: &Node, spec: &MissingRowsSpec) -> Result<Session> {
    let session = connect_admin_by_name(target, database(target, spec)).await?;
    session.batch_execute(LOCK_TIMEOUT).await.map_err(sql(ACTION))?;
    Ok(session)
}

/// Reads the named tables, each once.
async fn read_live_tables(cluster: &Session, spec: &MissingRowsSpec) -> Result<Vec<LiveTable>> {
    let all_tables = list_tables(cluster).await?;
    let mut tables: Vec<LiveTable> = vec![];
    for typed in &spec.tables {
        let table = find_table(typed, &all_tables).map_err(not_in_cluster)?;
        if tables.iter().all(|other| other.table.id != table.id) {
            tables.push(LiveTable::read(cluster, table).await?);
        }
    }
    Ok(tables)
}

/// Logs in with the rights of the owners of the tables, and of the tables that they refer to.
async fn open_writer(
    target: &Node,
    spec: &MissingRowsSpec,
    tables: &[LiveTable],
) -> Result<Session> {
    let mut roles = vec![];
    let mut bypasses_policies = false;
    for table in tables {
        roles.push(table.owner.clone());
        bypasses_policies |= table.has_forced_policies;
        for key in &table.foreign_keys {
            roles.push(key.parent_owner.clone());
            bypasses_policies |= key.has_forced_policies;
        }
    }
    let database = database(target, spec);
    let task = Task::Rows { roles: &roles, bypasses_policies };
    owner_session(delegate::create(target, database, &spec.stage, task).await?, database).await
}

/// The missing rows of all tables, in the temporary tables of `writer`.
struct Comparison {
    cluster: Session,
    writer: Session,
    tables: Vec<StagedTable>,
    sequences: Vec<LaggingSequence>,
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
        let database = database(target, spec);
        let cluster = admin_session(target, spec).await?;
        let live_tables = read_live_tables(&cluster, spec).await?;
        let backup = connect_admin_by_name(source, database).await?;
        let originals: Vec<Table> = list_tables(&backup).await?;
        let reader = Reader::open(source, &Name::new(database.as_bytes())).await?.session;
        let writer = open_writer(target, spec, &live_tables).await?;
        // The functions of checks and indexes often name objects without their schemas.
        let schemas = BTreeSet::from_iter(live_tables.iter().map(|t| t.table.quoted.0.clone()));
        let path =
            format!("SET search_path = pg_catalog, public, {}", Vec::from_iter(schemas).join(", "));
        reader.batch_execute(&format!("{SETTINGS} {path}")).await.map_err(sql(ACTION))?;
        let prepare = format!(
            "{path}; {LOCK_TIMEOUT}; SET default_transaction_isolation = 'read committed';
             SET synchronous_commit = on; SET jit = off; {CREATE_BATCH}"
        );
        writer.batch_execute(&prepare).await.map_err(sql(ACTION))?;
        let roots = Vec::from_iter(live_tables.iter().map(|table| table.root));
        let mut found =
            Comparison { cluster, writer, tables: vec![], sequences: vec![], notes: vec![] };
        let mut problems = vec![];
        for (number, live) in live_tables.into_iter().enumerate() {
            let name = live.table.full();
            let original = find_table(&name, &originals).map_err(not_in_backup)?;
            require_own_rows(&backup, original).await?;
            let mut table =
                StagedTable::new(&backup, &found.cluster, live, original, number).await?;
            table.fill(&reader, &found.writer, progress).await?;
            if table.counts.missing > 0 {
                problems.extend(table.column_problems(&found.writer).await?);
                found.notes.extend(table.notes());
                let children = table.live.other_children(&found.cluster, &roots).await?;
                found.notes.extend(children_note(&name, &children));
                for objects in large_object_notes(&backup, original.id).await? {
                    found.notes.push(format!("{}: {objects} are not restored", sanitize(&name)));
                }
                found.sequences.extend(sequences::find(&backup, &found.cluster, &table).await?);
            }
            found.tables.push(table);
        }
        progress.start_phase("checking the keys");
        problems.extend(violations(&found.writer, &found.tables, Moment::Staged).await?);
        if !spec.allow_changed_parents {
            let check = ParentCheck {
                cluster: &found.cluster,
                writer: &found.writer,
                backup: &backup,
                reader: &reader,
                originals: &originals,
            };
            problems.extend(check.problems(&found.tables).await?);
        }
        if problems.is_empty() { Ok(found) } else { Err(rows_do_not_fit(&problems)) }
    }

    /// Inserts the rows, and leaves the transaction open.
    async fn insert(&mut self, progress: &Progress) -> Result<()> {
        for sequence in &self.sequences {
            sequence.advance(&self.cluster).await?;
        }
        let mut parents: Vec<u32> = vec![];
        for table in &self.tables {
            parents.extend(table.live.foreign_keys.iter().map(|key| key.parent_root));
        }
        self.writer.batch_execute("BEGIN").await.map_err(sql(ACTION))?;
        for table in self.tables.iter_mut().filter(|table| table.counts.missing > 0) {
            let name = table.counts.name.clone();
            progress.start_phase(&format!("inserting the rows of {}", sanitize(&name)));
            let quoted = table.live.quoted_name();
            let lock = format!("LOCK TABLE {quoted} IN ROW EXCLUSIVE MODE");
            self.writer.batch_execute(&lock).await.map_err(row_error(&name))?;
            // Keys and triggers may have changed during the comparison, but cannot from here on.
            table.live = LiveTable::read(&self.cluster, &table.live.table).await?;
            // The check of a deferrable key cannot see the uncommitted rows of clients.
            if table.live.unique_keys.iter().any(|key| key.is_deferrable) {
                let lock = format!("LOCK TABLE {quoted} IN SHARE ROW EXCLUSIVE MODE");
                self.writer.batch_execute(&lock).await.map_err(row_error(&name))?;
            }
            let staged = table.counts.missing;
            table.insert(&self.writer).await?;
            // A client has taken a staged row's key, so its children would get another parent.
            if table.counts.missing < staged && parents.contains(&table.live.root) {
                return Err(parent_key_taken(&name));
            }
        }
        progress.start_phase("checking the keys");
        let problems = violations(&self.writer, &self.tables, Moment::Inserted).await?;
        if problems.is_empty() { Ok(()) } else { Err(rows_do_not_fit(&problems)) }
    }

    fn result(&self) -> MissingRows {
        let sequence_notes = self.sequences.iter().map(LaggingSequence::note);
        MissingRows {
            tables: self.tables.iter().map(|table| table.counts.clone()).collect(),
            notes: self.notes.iter().cloned().chain(sequence_notes).collect(),
        }
    }
}
