//! Implements `LiveTables`.

use super::{
    errors::{busy, row_error},
    foreign_keys::Reference,
    schema::Schema,
    sequences::{SavedSequences, lagging},
    statements::{LiveTable, Statement, by_number, rows_by_number, values},
    writer::{ANY_JOIN, LOOKUPS, Writer},
};
use crate::cells::Cells;
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::undo::{
    Constraint, ForeignKey, LiveTables, Purpose, Row, SavedTable, Write, Written, unique_key_note,
};
use mainstay_model::{change::UndoCounts, error::sanitize};
use std::collections::BTreeMap;

const ROLL_BACK: &str = "ROLLBACK TO batch; RELEASE batch";

pub(super) struct Live {
    pub writer: Writer,
    purpose: Purpose,
    saved: Vec<SavedTable>,
    schema: Schema,
    /// Each foreign key, after the index of its reference.
    keys: Vec<(usize, ForeignKey)>,
    sequences: SavedSequences,
    /// The note about each sequence that was advanced, by its name.
    advanced: BTreeMap<String, String>,
}

/// Returns the constraint whose violation an error reports.
fn violated_constraint(error: &tokio_postgres::Error) -> Option<Constraint> {
    let violation = error.as_db_error().filter(|db| db.code().code().starts_with("23"))?;
    let is_unique = ["23505", "23P01"].contains(&violation.code().code());
    Some(match (violation.constraint(), violation.column()) {
        (Some(name), _) if is_unique => Constraint::Unique(name.into()),
        (Some(name), _) => Constraint::Other(format!("the check {name}")),
        (None, Some(name)) => Constraint::Other(format!("NOT NULL of column {name}")),
        (None, None) => Constraint::Other("a constraint".into()),
    })
}

impl Live {
    pub async fn connect(
        target: &Node,
        (database, stage): (&str, &str),
        purpose: Purpose,
        saved: Vec<SavedTable>,
        sequences: SavedSequences,
    ) -> Result<Live> {
        let writer = Writer::log_in(target, database, stage).await?;
        let schema = Schema::read(&writer.admin, &saved, purpose).await?;
        let mut keys = vec![];
        for (index, reference) in schema.references.iter().enumerate() {
            keys.extend(reference.between(&schema.tables)?.into_iter().map(|key| (index, key)));
        }
        Ok(Live { writer, purpose, saved, schema, keys, sequences, advanced: BTreeMap::new() })
    }

    /// Returns the definition of the foreign key with this index.
    pub fn reference(&self, key: usize) -> &Reference {
        &self.schema.references[self.keys[key].0]
    }

    async fn assume_owner(&mut self, table: usize) -> Result<()> {
        let oid = self.schema.tables[table].definition.table.id;
        self.writer.assume(&self.schema.rights[&oid]).await
    }

    /// Gets the rights for one end of a foreign key. Those of the `other` end have to do for a table
    /// of a superuser. Returns whether they are the owner's, which a lock on a row needs.
    async fn assume_end(&mut self, end: u32, other: u32) -> Result<bool> {
        let is_owner = self.schema.rights[&end].role.is_some();
        self.writer.assume(&self.schema.rights[if is_owner { &end } else { &other }]).await?;
        Ok(is_owner)
    }

    /// Refuses what would invent or lose the values of a column that was added since.
    async fn check_added_columns(
        &self,
        table: &LiveTable,
        write: Write<'_>,
        rows: &[&Row],
    ) -> Result<()> {
        for column in table.added_columns() {
            let name = sanitize(&column.name);
            if write == Write::Insert && column.is_required {
                let reason =
                    format!("has the new column {name}, which is NOT NULL without a default");
                return Err(table.definition.refusal(&reason));
            }
            if write == Write::Delete {
                let found = self.writer.run(&table.find_later_value(column), &[rows]).await?;
                if !found.map_err(row_error(&table.saved.name))?.is_empty() {
                    let reason = format!("would lose the values of its new column {name}");
                    return Err(table.definition.refusal(&reason));
                }
            }
        }
        Ok(())
    }

    /// Advances the sequences that are behind these columns of the rows, as after `TRUNCATE …
    /// RESTART IDENTITY`.
    async fn advance_sequences(
        &mut self,
        table: usize,
        columns: &[usize],
        rows: &[&Row],
    ) -> Result<()> {
        let table = &self.schema.tables[table];
        let live = &table.definition;
        let admin = &self.writer.admin;
        for position in self.sequences.get(&table.saved.name).map_or(&[][..], Vec::as_slice) {
            let index = table.index(&position.column).filter(|index| columns.contains(index));
            let Some(wanted) = index.and_then(|index| position.last_number(index, rows)) else {
                continue;
            };
            let behind = lagging(admin, live.root, &live.root_name, &position.column, wanted);
            for sequence in behind.await? {
                sequence.advance(admin).await?;
                self.advanced.insert(sequence.name.clone(), sequence.note());
            }
        }
        Ok(())
    }

    /// Runs a statement after a savepoint, which the caller has to release if it gets rows.
    async fn try_write(
        &self,
        table: &LiveTable,
        statement: &Statement,
        rows: &[&[&Row]],
    ) -> Result<std::result::Result<Vec<tokio_postgres::Row>, Constraint>> {
        self.writer.execute("SAVEPOINT batch").await?;
        let error = match self.writer.run(statement, rows).await? {
            Ok(returned) => return Ok(Ok(returned)),
            Err(error) => error,
        };
        let Some(constraint) = violated_constraint(&error) else {
            return Err(row_error(&table.saved.name)(error));
        };
        self.writer.execute(ROLL_BACK).await?;
        Ok(Err(constraint))
    }
}

#[async_trait]
impl LiveTables for Live {
    fn foreign_keys(&self) -> Vec<ForeignKey> {
        self.keys.iter().map(|(_, key)| key.clone()).collect()
    }

    async fn begin(&mut self) -> Result<()> {
        self.writer.begin().await?;
        for table in 0..self.schema.tables.len() {
            self.assume_owner(table).await?;
            self.writer.execute(&self.schema.tables[table].lock()).await?;
        }
        let now = Schema::read(&self.writer.admin, &self.saved, self.purpose).await?;
        if now == self.schema { Ok(()) } else { Err(busy()) }
    }

    async fn read(
        &mut self,
        table: usize,
        columns: &[usize],
        rows: &[&Row],
    ) -> Result<Vec<Option<Row>>> {
        self.assume_owner(table).await?;
        let table = &self.schema.tables[table];
        let statement = table.read(columns, self.writer.is_in_transaction);
        let found = self.writer.run(&statement, &[rows]).await?;
        rows_by_number(&found.map_err(row_error(&table.saved.name))?, rows.len())
    }

    async fn write(&mut self, table: usize, write: Write<'_>, rows: &[&Row]) -> Result<Written> {
        self.assume_owner(table).await?;
        self.check_added_columns(&self.schema.tables[table], write, rows).await?;
        let columns = write.columns(self.saved[table].columns.len());
        self.advance_sequences(table, &columns, rows).await?;
        let table = &self.schema.tables[table];
        let returned = match self.try_write(table, &table.write(write), &[rows]).await? {
            Ok(returned) => returned,
            Err(constraint) => return Ok(Written::Refused(constraint)),
        };
        let mut stored = vec![];
        let mut children = rows.to_vec();
        match write {
            // An insert cannot return the numbers of its rows, but keeps their order.
            Write::Insert => {
                for (found, row) in returned.iter().zip(rows) {
                    stored.push(Some(table.restore_jsonb(values(found, 0)?, row)));
                }
                children = stored.iter().flatten().collect();
            }
            Write::Update(_) => stored = rows_by_number(&returned, rows.len())?,
            Write::Delete => {
                let deleted = rows_by_number(&returned, rows.len())?;
                stored.extend(deleted.iter().map(|row| row.is_none().then(Row::new)));
                children.clear();
            }
        }
        let refusing =
            self.schema.references.iter().find(|key| key.refuses_nulls(table, &children));
        let Some(key) = refusing else {
            self.writer.execute("RELEASE batch").await?;
            return Ok(Written::Stored(stored));
        };
        self.writer.execute(ROLL_BACK).await?;
        Ok(Written::Refused(Constraint::Other(format!("the foreign key {}", key.name))))
    }

    async fn compare_and_set(
        &mut self,
        table: usize,
        columns: &[usize],
        before: &[&Row],
        after: &[&Row],
    ) -> Result<Vec<bool>> {
        self.assume_owner(table).await?;
        self.advance_sequences(table, columns, before).await?;
        let table = &self.schema.tables[table];
        let statement = table.compare_and_set(columns);
        let Ok(returned) = self.try_write(table, &statement, &[before, after]).await? else {
            return Ok(vec![false; before.len()]);
        };
        let mut numbers = vec![];
        for row in &returned {
            if row.cell::<Option<bool>>(1)? == Some(true) {
                numbers = row.cell(0)?;
            }
        }
        self.writer.execute(if numbers.is_empty() { ROLL_BACK } else { "RELEASE batch" }).await?;
        let updated = by_number(numbers.into_iter().map(|number| Ok((number, ()))), before.len())?;
        Ok(updated.iter().map(Option::is_some).collect())
    }

    async fn read_parents(
        &mut self,
        key: usize,
        columns: &[String],
        values: &[&Row],
    ) -> Result<Vec<Option<Row>>> {
        let Reference { child, parent, .. } = self.reference(key);
        let (parent, child) = (parent.id, child.id);
        let locks = self.assume_end(parent, child).await? && self.writer.is_in_transaction;
        let reference = self.reference(key);
        let found = self.writer.run(&reference.read_parents(columns, locks), &[values]).await?;
        rows_by_number(&found.map_err(row_error(&reference.parent.name))?, values.len())
    }

    async fn has_children(&mut self, key: usize, values: &[&Row]) -> Result<Vec<bool>> {
        let Reference { child, parent, .. } = self.reference(key);
        let (parent, child) = (parent.id, child.id);
        self.assume_end(child, parent).await?;
        let reference = self.reference(key);
        self.writer.execute(ANY_JOIN).await?;
        let found = self.writer.run(&reference.find_children(), &[values]).await?;
        let found = found.map_err(row_error(&reference.child.name))?;
        self.writer.execute(LOOKUPS).await?;
        Ok(rows_by_number(&found, values.len())?.iter().map(Option::is_some).collect())
    }

    fn deferred_keys(&self, table: usize) -> Vec<String> {
        self.schema.tables[table].deferrable_keys().map(|key| key.name.clone()).collect()
    }

    async fn count_conflicts(&mut self, table: usize, name: &str, rows: &[&Row]) -> Result<u64> {
        self.assume_owner(table).await?;
        let table = &self.schema.tables[table];
        let mut conflicts = 0;
        // Partitions in different schemas can have keys of the same name.
        for key in &table.definition.unique_keys {
            if key.name == name {
                let found = self.writer.run(&table.count_conflicts(key), &[rows]).await?;
                for row in found.map_err(row_error(&table.saved.name))? {
                    conflicts += row.cell::<i64>(0)?.unsigned_abs();
                }
            }
        }
        Ok(conflicts)
    }

    async fn finish(&mut self, counts: &mut UndoCounts) -> Result<()> {
        let notes = &mut counts.notes;
        for (table, rows) in self.schema.tables.iter().zip(&counts.tables) {
            if rows.restored + rows.reverted + rows.removed == 0 {
                continue;
            }
            let name = sanitize(&rows.name);
            if !table.key.is_primary {
                notes.push(unique_key_note(&rows.name, &table.key.name));
            }
            notes.extend(table.added_columns().filter(|_| rows.restored > 0).map(|column| {
                let column = sanitize(&column.name);
                format!("column {column} of {name} was added since, and gets its default")
            }));
            let hooks = Vec::from_iter(table.definition.hooks.iter().map(|hook| sanitize(hook)));
            if !hooks.is_empty() {
                let hooks = hooks.join(", ");
                notes.push(format!("the rows of {name} are written without firing {hooks}"));
            }
        }
        notes.extend(self.advanced.values().cloned());
        Ok(())
    }
}
