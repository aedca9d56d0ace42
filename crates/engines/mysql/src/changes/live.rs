//! The session in which an undo compares and writes the rows of the running cluster. It is that of
//! the cluster's user, so the code of triggers gets no further privileges.

use super::{
    definition::{Definition, Statement},
    foreign_keys::{self, Constraint},
    live_table::LiveTable,
    references::Reference,
    stage::{ACTION, Cluster, busy},
};
use crate::{
    connect::{ident, literal},
    extract::{
        catalog::scope_condition, cluster_session, missing_rows::triggers::RESTORE_VARIABLE,
        sequences,
    },
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, extract::OpenTransaction};
use mainstay_engine_support::undo::{ForeignKey, LiveTables, Row, SavedTable, Write};
use mainstay_model::{Error, change::UndoCounts, error::sanitize};

const SETTINGS: [&str; 2] = [
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "SET SESSION autocommit = 1, completion_type = 0, innodb_lock_wait_timeout = 10, sql_safe_updates = 0, \
     sql_auto_is_null = 0, foreign_key_checks = 0, unique_checks = 1 \
     /*M! , check_constraint_checks = 1, idle_write_transaction_timeout = 0 */",
];
const REDEFINED: &str = "the definition of a table was changed at the same time";

pub(super) struct Live {
    cluster: Cluster,
    tables: Vec<LiveTable>,
    /// The foreign keys from and to the tables.
    constraints: Vec<Constraint>,
    references: Vec<Reference>,
    is_locking: bool,
}

impl Live {
    pub async fn connect(target: &Node) -> Result<Live> {
        let mut session = cluster_session(target).await?;
        session.run_all(ACTION, &SETTINGS.map(String::from)).await?;
        // A user's trigger can read this variable to skip its work.
        session.run(ACTION, &format!("SET @{RESTORE_VARIABLE} = 1")).await?;
        let max_packet_bytes = session.scalar(ACTION, "SELECT @@max_allowed_packet").await?;
        let max_packet_bytes = max_packet_bytes.parse().map_err(Error::internal)?;
        let cluster = Cluster { session, node_name: target.plan.name.clone(), max_packet_bytes };
        Ok(Live {
            cluster,
            tables: vec![],
            constraints: vec![],
            references: vec![],
            is_locking: false,
        })
    }

    /// Waits for an interrupted call, which holds this lock until its session has ended.
    pub async fn lock(&mut self, stage: &str) -> Result<()> {
        let lock = format!("SELECT GET_LOCK({}, 60)", literal(stage));
        match self.cluster.session.scalar(ACTION, &lock).await?.as_str() {
            "1" => Ok(()),
            _ => Err(busy("an earlier attempt is still being rolled back")),
        }
    }

    /// Makes the checks of the writes that `counts` announces, and notes the new columns.
    pub fn review(&self, counts: &mut UndoCounts) -> Result<()> {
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
            for column in table.added_columns().filter(|_| rows.restored > 0) {
                counts.notes.push(format!(
                    "column {} of {} was added after the change, and gets its default in the restored rows",
                    sanitize(&column.name),
                    sanitize(&rows.name)
                ));
            }
        }
        Ok(())
    }

    /// Advances MariaDB's sequences past the written rows. The server does so for `AUTO_INCREMENT`.
    pub async fn advance_sequences(
        &mut self,
        target: &Node,
        counts: &mut UndoCounts,
    ) -> Result<()> {
        let session = &mut self.cluster.session;
        for (table, rows) in self.tables.iter().zip(&counts.tables) {
            if rows.restored > 0 {
                let (database, name) = &table.definition.name;
                let scope = scope_condition("TABLE_SCHEMA", database, "TABLE_NAME", Some(name));
                let columns = sequences::find_columns(session, &scope).await?;
                counts.notes.extend(sequences::advance(target, session, columns, false).await?);
            }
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
    async fn open(&mut self, tables: &[SavedTable]) -> Result<Vec<ForeignKey>> {
        for (number, saved) in tables.iter().enumerate() {
            self.tables.push(LiveTable::open(&mut self.cluster, saved, number).await?);
        }
        // A `DELETE` finds the alias of its table only in a current database.
        if let Some(first) = tables.first() {
            self.cluster.query(&format!("USE {}", ident(&first.database))).await?;
        }
        self.constraints = self.read_constraints().await?;
        let mut keys = vec![];
        for constraint in &self.constraints {
            let opened = Reference::open(&mut self.cluster, &self.tables, constraint, keys.len());
            if let Some((key, reference)) = opened.await? {
                keys.push(key);
                self.references.push(reference);
            }
        }
        Ok(keys)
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

    async fn read(&mut self, table: usize, rows: &[&Row]) -> Result<Vec<Option<Row>>> {
        self.tables[table].read(&mut self.cluster, rows, self.is_locking).await
    }

    async fn write(
        &mut self,
        table: usize,
        write: Write<'_>,
        rows: &[&Row],
    ) -> Result<Option<String>> {
        self.tables[table].write(&mut self.cluster, write, rows).await
    }

    async fn find_orphans(&mut self, key: usize, values: &[&Row]) -> Result<Vec<bool>> {
        self.references[key].find_orphans(&mut self.cluster, values).await
    }

    /// Another table may have got a foreign key to one of these.
    async fn finish(&mut self) -> Result<()> {
        if self.read_constraints().await? == self.constraints {
            Ok(())
        } else {
            Err(busy(REDEFINED))
        }
    }
}

#[async_trait]
impl OpenTransaction for Live {
    async fn commit(mut self: Box<Self>) -> Result<()> {
        self.cluster.session.run("committing the undo", "COMMIT").await
    }
}
