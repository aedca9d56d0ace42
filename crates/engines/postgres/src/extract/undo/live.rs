//! Implements `LiveTables` with the session of a delegate.

use super::{
    super::{
        delegate::{self, Task},
        missing_rows::sequences::{SequencePosition, lagging},
        rows::owner_session,
    },
    definition::{LOCK_TIMEOUT, admin_session, read_all, set_search_path},
    errors::{ACTION, busy, row_error},
    foreign_keys::{self, Reference},
    save::SavedSequences,
    statements::{LiveTable, Statement},
};
use crate::{
    cells::Cells,
    connect::{Session, sql},
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::{
    tables::missing_rows::unique_key_note,
    undo::{ForeignKey, LiveTables, Row, SavedTable, Write},
};
use mainstay_model::{Error, ErrorCode, change::UndoneRows, error::sanitize};
use std::collections::BTreeMap;
use tokio_postgres::types::ToSql;

/// Without other joins, the server looks up each key and does not read a table for each batch.
const BEGIN: &str = "
    BEGIN ISOLATION LEVEL READ COMMITTED;
    SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_material = off";
const ANY_JOIN: &str = "
    SET LOCAL enable_hashjoin = on; SET LOCAL enable_mergejoin = on; SET LOCAL enable_material = on";

/// The definitions on which the statements rely.
#[derive(PartialEq)]
struct Schema {
    tables: Vec<LiveTable>,
    references: Vec<Reference>,
}

impl Schema {
    async fn read(admin: &Session, saved: &[SavedTable]) -> Result<Schema> {
        const INITIAL_VALUES: &str = "
            SELECT DISTINCT attname::text, array_to_string(attmissingval, '')
            FROM pg_attribute
            WHERE attrelid = ANY ($1) AND atthasmissing
            ORDER BY 1, 2";
        let names = Vec::from_iter(saved.iter().map(|table| table.name.as_str()));
        let mut tables = vec![];
        for (definition, saved) in read_all(admin, &names).await?.into_iter().zip(saved) {
            let rows =
                admin.query(INITIAL_VALUES, &[&definition.tree]).await.map_err(sql(ACTION))?;
            let values = rows.iter().map(|row| Ok((row.cell(0)?, row.cell(1)?)));
            tables.push(LiveTable::new(definition, saved, values.collect::<Result<_>>()?)?);
        }
        let references = foreign_keys::read(admin, &tables).await?;
        // One login writes all tables. It runs each owner's functions, such as those of checks,
        // which must not get the rights of another owner.
        let linked = references.iter().flat_map(|key| [&key.child.owner, &key.parent.owner]);
        let owners =
            Vec::from_iter(tables.iter().map(|table| &table.definition.owner).chain(linked));
        if owners.windows(2).any(|pair| pair[0] != pair[1]) {
            let reason =
                "its tables, or those that foreign keys link to them, have different owners";
            return Err(mainstay_engine_support::undo::cannot_undo(reason));
        }
        Ok(Schema { references, tables })
    }

    /// Logs in with the rights of the owners of the tables, and of those that foreign keys link.
    async fn log_in(&self, target: &Node, database: &str, stage: &str) -> Result<Session> {
        let definitions = self.tables.iter().map(|table| &table.definition);
        let ends = self.references.iter().flat_map(|key| [&key.child, &key.parent]);
        let linked = ends.map(|end| (end.owner.clone(), end.has_forced_policies));
        let own = definitions.clone().map(|table| (table.owner.clone(), table.has_forced_policies));
        let (roles, policies): (Vec<String>, Vec<bool>) = own.chain(linked).unzip();
        let task = Task::Rows { roles: &roles, bypasses_policies: policies.contains(&true) };
        let path = set_search_path(definitions);
        let login = delegate::create(target, database, stage, task).await?;
        let writer = owner_session(login, database).await?;
        let settings = format!(
            "{path}; {LOCK_TIMEOUT}; SET default_transaction_isolation = 'read committed';
             SET synchronous_commit = on; SET jit = off; SET array_nulls = on;
             SET xmloption = content; SET transform_null_equals = off"
        );
        writer.batch_execute(&settings).await.map_err(sql(ACTION))?;
        Ok(writer)
    }
}

pub(super) struct Live {
    admin: Session,
    pub writer: Session,
    saved: Vec<SavedTable>,
    schema: Schema,
    /// Each key that `open` returns, after the index of its reference.
    keys: Vec<(usize, ForeignKey)>,
    sequences: SavedSequences,
    /// The note about each sequence that was advanced, by its name.
    advanced: BTreeMap<String, String>,
    is_in_transaction: bool,
}

impl Live {
    pub async fn connect(
        target: &Node,
        database: &str,
        stage: &str,
        saved: Vec<SavedTable>,
        sequences: SavedSequences,
    ) -> Result<Live> {
        let admin = admin_session(target, database).await?;
        let schema = Schema::read(&admin, &saved).await?;
        let mut keys = vec![];
        for (index, reference) in schema.references.iter().enumerate() {
            keys.extend(reference.between(&schema.tables)?.into_iter().map(|key| (index, key)));
        }
        let writer = schema.log_in(target, database, stage).await?;
        let advanced = BTreeMap::new();
        Ok(Live {
            admin,
            writer,
            saved,
            schema,
            keys,
            sequences,
            advanced,
            is_in_transaction: false,
        })
    }

    pub fn notes(&self, counts: &[UndoneRows]) -> Vec<String> {
        let mut notes = vec![];
        for (table, rows) in self.schema.tables.iter().zip(counts) {
            let name = sanitize(&rows.name);
            if !table.key.is_primary {
                notes.push(unique_key_note(&rows.name, &table.key.name));
            }
            notes.extend(table.added_columns().filter(|_| rows.restored > 0).map(|column| {
                let column = sanitize(&column.name);
                format!("column {column} of {name} was added since, and gets its default")
            }));
            let hooks = Vec::from_iter(table.definition.hooks.iter().map(|hook| sanitize(hook)));
            if !hooks.is_empty() && rows.restored + rows.reverted + rows.removed > 0 {
                let hooks = hooks.join(", ");
                notes.push(format!("the rows of {name} are reverted without firing {hooks}"));
            }
        }
        notes.extend(self.advanced.values().cloned());
        notes
    }

    /// Runs a statement with the values of these rows. The outer error is none of the server's.
    async fn run(
        &self,
        statement: &Statement,
        rows: &[&Row],
    ) -> Result<std::result::Result<Vec<tokio_postgres::Row>, tokio_postgres::Error>> {
        let mut arrays: Vec<Vec<Option<&str>>> = vec![];
        for index in &statement.columns {
            let texts =
                rows.iter().map(|row| row[*index].as_deref().map(str::from_utf8).transpose());
            arrays.push(texts.collect::<std::result::Result<_, _>>().map_err(Error::internal)?);
        }
        let parameters = Vec::from_iter(arrays.iter().map(|array| array as &(dyn ToSql + Sync)));
        Ok(self.writer.query(&statement.sql, &parameters).await)
    }

    async fn execute(&self, statements: &str) -> Result<()> {
        self.writer.batch_execute(statements).await.map_err(sql(ACTION))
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
                let found = self.run(&table.find_later_value(column), rows).await?;
                if !found.map_err(row_error(&table.saved.name))?.is_empty() {
                    let reason = format!("would lose the values of its new column {name}");
                    return Err(table.definition.refusal(&reason));
                }
            }
        }
        Ok(())
    }

    /// Advances the sequences that are behind the rows, as after `TRUNCATE … RESTART IDENTITY`.
    async fn advance_sequences(&mut self, table: usize, rows: &[&Row]) -> Result<()> {
        let table = &self.schema.tables[table];
        let live = &table.definition;
        for position in self.sequences.get(&table.saved.name).into_iter().flatten() {
            let index = table.index(&position.column);
            let Some(wanted) = index.and_then(|index| last_number(position, index, rows)) else {
                continue;
            };
            let behind = lagging(&self.admin, live.root, &live.root_name, &position.column, wanted);
            for sequence in behind.await? {
                let is_busy = |e: &Error| e.code == ErrorCode::TableBusy;
                sequence
                    .advance(&self.admin)
                    .await
                    .map_err(|e| if is_busy(&e) { busy() } else { e })?;
                self.advanced.insert(sequence.name.clone(), sequence.note());
            }
        }
        Ok(())
    }
}

/// Returns the last number that the sequence may have given to one of the rows. A number beyond its
/// position was chosen by hand, and could use the sequence up.
fn last_number(position: &SequencePosition, column: usize, rows: &[&Row]) -> Option<i64> {
    let rank = |number: i64| i128::from(number) * i128::from(position.way);
    let number = |text: &[u8]| str::from_utf8(text).ok()?.parse().ok();
    let texts = rows.iter().filter_map(|row| row[column].as_deref());
    let numbers = texts.map(|text| number(text).unwrap_or(position.last));
    numbers.filter(|number| rank(*number) <= rank(position.last)).max_by_key(|n| rank(*n))
}

/// Returns the entry for the row whose number is the first value of a result.
fn entry<'a, T>(entries: &'a mut [T], found: &tokio_postgres::Row) -> Result<&'a mut T> {
    let index = usize::try_from(found.cell::<i64>(0)? - 1).ok();
    let entry = index.and_then(|index| entries.get_mut(index));
    entry.ok_or_else(|| Error::internal("PostgreSQL sent a row that was not asked for"))
}

#[async_trait]
impl LiveTables for Live {
    async fn open(&mut self, _tables: &[SavedTable]) -> Result<Vec<ForeignKey>> {
        Ok(self.keys.iter().map(|(_, key)| key.clone()).collect())
    }

    async fn begin(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.is_in_transaction, true) {
            self.execute("ROLLBACK").await?;
        }
        self.execute(BEGIN).await?;
        for table in &self.schema.tables {
            self.writer
                .batch_execute(&table.begin())
                .await
                .map_err(row_error(&table.saved.name))?;
        }
        let is_unchanged = Schema::read(&self.admin, &self.saved).await? == self.schema;
        if is_unchanged { Ok(()) } else { Err(busy()) }
    }

    async fn read(&mut self, table: usize, rows: &[&Row]) -> Result<Vec<Option<Row>>> {
        let table = &self.schema.tables[table];
        let found = self.run(&table.read(self.is_in_transaction), rows).await?;
        let mut live = vec![None; rows.len()];
        for row in found.map_err(row_error(&table.saved.name))? {
            let value = |index| Ok(row.cell::<Option<String>>(index)?.map(String::into_bytes));
            let values = (1..row.len()).map(value).collect::<Result<Row>>()?;
            if entry(&mut live, &row)?.replace(values).is_some() {
                return Err(table.definition.refusal("would have two rows with the same key"));
            }
        }
        Ok(live)
    }

    async fn write(
        &mut self,
        table: usize,
        write: Write<'_>,
        rows: &[&Row],
    ) -> Result<Option<String>> {
        self.check_added_columns(&self.schema.tables[table], write, rows).await?;
        let gives_values = write != Write::Delete;
        if gives_values {
            self.advance_sequences(table, rows).await?;
        }
        let table = &self.schema.tables[table];
        let refuses = |key: &&Reference| gives_values && key.refuses_nulls(table, rows);
        if let Some(key) = self.schema.references.iter().find(refuses) {
            return Ok(Some(key.name.clone()));
        }
        self.execute("SAVEPOINT batch").await?;
        if let Err(e) = self.run(&table.write(write), rows).await? {
            // This class has the violations of constraints.
            let violation = e.as_db_error().filter(|db| db.code().code().starts_with("23"));
            let Some(violation) = violation else { return Err(row_error(&table.saved.name)(e)) };
            let column = violation.column().map(|name| format!("NOT NULL of column {name}"));
            let name = violation.constraint().map(String::from).or(column);
            self.execute("ROLLBACK TO batch; RELEASE batch").await?;
            return Ok(Some(name.unwrap_or_else(|| "a constraint".into())));
        }
        if gives_values && table.deferrable_keys().next().is_some() {
            self.run(&table.note_written(), rows).await?.map_err(sql(ACTION))?;
        }
        self.execute("RELEASE batch").await?;
        Ok(None)
    }

    async fn find_orphans(&mut self, key: usize, values: &[&Row]) -> Result<Vec<bool>> {
        let reference = &self.schema.references[self.keys[key].0];
        self.execute(ANY_JOIN).await?;
        let found = self.run(&reference.find_orphans(), values).await?;
        let mut orphans = vec![false; values.len()];
        for row in found.map_err(row_error(&format!("foreign key {}", reference.name)))? {
            *entry(&mut orphans, &row)? = true;
        }
        Ok(orphans)
    }

    async fn finish(&mut self) -> Result<()> {
        for table in &self.schema.tables {
            for key in table.deferrable_keys() {
                let query = table.count_conflicts(key);
                let conflicts = self.writer.query_one_scalar::<i64, _>(&query, &[]).await;
                if conflicts.map_err(row_error(&table.saved.name))? > 0 {
                    let key = sanitize(&key.name);
                    let reason = format!("has later rows with the same values of the key {key}");
                    return Err(table.definition.refusal(&reason));
                }
            }
        }
        Ok(())
    }
}
