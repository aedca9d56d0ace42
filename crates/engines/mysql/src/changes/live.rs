//! The session that compares and writes the rows of the running cluster. It is that of the cluster's
//! user, so the code of triggers gets no further privileges.

use super::{
    definition::{Definition, Statement},
    foreign_keys::{self, Constraint},
    live_table::LiveTable,
    references::{self, Reference},
    stage::{ACTION, Cluster},
    triggers::RESTORE_VARIABLE,
    values::Field,
};
use crate::{
    connect::{ident, literal},
    extract::{catalog::scope_condition, cluster_session, sequences},
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, extract::OpenTransaction};
use mainstay_engine_support::undo::{
    ForeignKey, LiveTables, Purpose, Row, SavedTable, Write, Written, errors::busy,
};
use mainstay_model::{change::UndoCounts, error::sanitize};

const SETTINGS: [&str; 2] = [
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "SET SESSION autocommit = 1, completion_type = 0, innodb_lock_wait_timeout = 10, sql_safe_updates = 0, \
     sql_auto_is_null = 0, foreign_key_checks = 0, unique_checks = 1 \
     /*M! , check_constraint_checks = 1, idle_write_transaction_timeout = 0 */",
];
const REDEFINED: &str = "the definition of a table was changed at the same time";

pub(super) struct Live {
    pub cluster: Cluster,
    target: Node,
    /// It begins the names of the temporary tables, which would hide others of the same name.
    stage: String,
    tables: Vec<LiveTable>,
    /// The foreign keys from and to the tables.
    pub constraints: Vec<Constraint>,
    /// Those that the writes can break.
    pub references: Vec<(ForeignKey, Reference)>,
    is_locking: bool,
}

impl Live {
    pub async fn connect(target: &Node, stage: &str) -> Result<Live> {
        let mut session = cluster_session(target).await?;
        session.run_all(ACTION, &SETTINGS.map(String::from)).await?;
        // A user's trigger can read this variable to skip its work.
        session.run(ACTION, &format!("SET @{RESTORE_VARIABLE} = 1")).await?;
        Ok(Live {
            cluster: Cluster::new(session, target).await?,
            target: target.clone(),
            stage: stage.into(),
            tables: vec![],
            constraints: vec![],
            references: vec![],
            is_locking: false,
        })
    }

    /// Waits for an interrupted call, which holds this lock until its session has ended. Galera, the
    /// mode with `peers`, has no such locks.
    pub async fn lock(&mut self) -> Result<()> {
        let lock = format!("SELECT GET_LOCK({}, 60)", literal(&self.stage));
        if self.target.plan.peers.is_none()
            && self.cluster.session.scalar(ACTION, &lock).await? != "1"
        {
            return Err(busy("an earlier attempt is still being rolled back"));
        }
        Ok(())
    }

    /// Opens the tables of an undo. Fails unless they still have their saved columns and keys.
    pub async fn open_saved(&mut self, tables: &[SavedTable]) -> Result<()> {
        for saved in tables {
            let name = (saved.database.clone(), saved.name.clone());
            let definition = Definition::read(&mut self.cluster.session, &name).await?;
            let fields = definition.require_unchanged(saved)?.into_iter().map(Field::new).collect();
            self.add_table(definition, saved, fields).await?;
        }
        self.open_references(Purpose::Undo).await
    }

    /// The `fields` describe the saved columns.
    pub async fn add_table(
        &mut self,
        definition: Definition,
        saved: &SavedTable,
        fields: Vec<Field>,
    ) -> Result<()> {
        // A `DELETE` finds the alias of its table only in a current database.
        self.cluster.query(&format!("USE {}", ident(&saved.database))).await?;
        let stage = format!("{}_rows_{}", self.stage, self.tables.len());
        let table = LiveTable::open(&mut self.cluster, definition, saved, fields, &stage).await?;
        self.tables.push(table);
        Ok(())
    }

    /// It is called after all tables were added.
    pub async fn open_references(&mut self, purpose: Purpose) -> Result<()> {
        self.constraints = self.read_constraints().await?;
        for constraint in &self.constraints {
            let Some(key) = references::describe(&self.tables, constraint, purpose)? else {
                continue;
            };
            let Some((table, columns)) = key.child.as_ref().or(key.parent.as_ref()) else {
                continue;
            };
            let table = &self.tables[*table];
            let fields = columns.iter().map(|index| table.stage.fields[*index].clone()).collect();
            let name = format!("{}_key_{}", self.stage, self.references.len());
            let stage = (table.definition.name.0.as_str(), name.as_str());
            let opened =
                Reference::open(&mut self.cluster, constraint.clone(), stage, fields).await?;
            self.references.push((key, opened));
        }
        Ok(())
    }

    async fn read_constraints(&mut self) -> Result<Vec<Constraint>> {
        let mut all = foreign_keys::read_all(&mut self.cluster.session).await?;
        all.retain(|key| {
            let ends = [&key.child.table, &key.parent.table];
            self.tables.iter().any(|table| ends.contains(&&table.definition.name))
        });
        Ok(all)
    }
}

#[async_trait]
impl LiveTables for Live {
    fn foreign_keys(&self) -> Vec<ForeignKey> {
        self.references.iter().map(|(key, _)| key.clone()).collect()
    }

    async fn begin(&mut self) -> Result<()> {
        self.cluster.query("ROLLBACK").await?;
        self.cluster.query("START TRANSACTION").await?;
        self.is_locking = true;
        for table in &mut self.tables {
            table.forget_staged_rows();
            // The definition cannot change after this read.
            let name = table.definition.quoted_name();
            self.cluster.query(&format!("SELECT 1 FROM {name} LIMIT 0 FOR UPDATE")).await?;
            let now = Definition::read(&mut self.cluster.session, &table.definition.name).await?;
            if now != table.definition {
                return Err(busy(REDEFINED));
            }
        }
        Ok(())
    }

    async fn read(
        &mut self,
        table: usize,
        columns: &[usize],
        rows: &[&Row],
    ) -> Result<Vec<Option<Row>>> {
        self.tables[table].read(&mut self.cluster, columns, rows, self.is_locking).await
    }

    async fn write(&mut self, table: usize, write: Write<'_>, rows: &[&Row]) -> Result<Written> {
        self.tables[table].write(&mut self.cluster, write, rows).await
    }

    async fn read_parents(
        &mut self,
        key: usize,
        columns: &[String],
        values: &[&Row],
    ) -> Result<Vec<Option<Row>>> {
        let (_, reference) = &self.references[key];
        reference.read_parents(&mut self.cluster, columns, values, self.is_locking).await
    }

    async fn has_children(&mut self, key: usize, values: &[&Row]) -> Result<Vec<bool>> {
        self.references[key].1.has_children(&mut self.cluster, values).await
    }

    /// It also advances MariaDB's sequences past the inserted rows, as the server does for
    /// `AUTO_INCREMENT`.
    async fn finish(&mut self, counts: &mut UndoCounts) -> Result<()> {
        // Another table may have got a foreign key to one of these.
        if self.is_locking && self.read_constraints().await? != self.constraints {
            return Err(busy(REDEFINED));
        }
        for (table, rows) in self.tables.iter().zip(&counts.tables) {
            for (statement, rows) in [
                (Statement::Insert, rows.restored),
                (Statement::Update, rows.reverted),
                (Statement::Delete, rows.removed),
            ] {
                if rows > 0 {
                    table.check(statement)?;
                }
            }
            if rows.restored == 0 {
                continue;
            }
            counts.notes.extend(table.added_columns().map(|column| format!(
                "column {} of {} was added after the change, and gets its default in the restored rows",
                sanitize(&column.name),
                sanitize(&rows.name)
            )));
            if self.is_locking {
                let session = &mut self.cluster.session;
                let (database, name) = &table.definition.name;
                let scope = scope_condition("TABLE_SCHEMA", database, "TABLE_NAME", Some(name));
                let columns = sequences::find_columns(session, &scope).await?;
                counts
                    .notes
                    .extend(sequences::advance(&self.target, session, columns, false).await?);
            }
        }
        Ok(())
    }
}

#[async_trait]
impl OpenTransaction for Live {
    async fn commit(mut self: Box<Self>) -> Result<()> {
        self.cluster.session.run("committing the rows", "COMMIT").await
    }
}
