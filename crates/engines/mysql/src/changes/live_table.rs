//! Reads and writes the rows of one table of the running cluster. In queries, `l` is a live row.
//!
//! The session is not in strict mode, in which some stored values cannot be written, such as the
//! `ENUM` value 0. A value that the server alters is found when the rows are read again.

use super::{
    definition::{Definition, Statement, is_same_column},
    stage::{ACTION, Cluster, Stage, batch_index},
    values::Field,
};
use crate::{
    connect::{ident, server_error},
    extract::{
        missing_rows::table::{Column, PRIMARY},
        rows::column_value,
    },
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{Row, SavedTable, Write};
use mainstay_model::{Error, Sensitive, error::sanitize};
use std::borrow::Cow;

pub(super) struct LiveTable {
    pub definition: Definition,
    /// Its fields are the saved columns.
    pub stage: Stage,
    /// The indexes of the saved columns of the key.
    key: Vec<usize>,
    /// The join of each staged row with its live row.
    join: String,
    /// The keys of the staged rows.
    staged_keys: Vec<Row>,
}

impl LiveTable {
    /// Fails unless the table still has its saved columns and key. `number` tells it from others.
    pub async fn open(
        cluster: &mut Cluster,
        saved: &SavedTable,
        number: usize,
    ) -> Result<LiveTable> {
        let name = (saved.database.clone(), saved.name.clone());
        let definition = Definition::read(&mut cluster.session, &name).await?;
        let mut fields = vec![];
        for (name, kind) in saved.columns.iter().zip(&saved.types) {
            let shown = sanitize(name);
            let column = definition.column(name);
            let column = column
                .ok_or_else(|| definition.refusal(&format!("has no column {shown} any more")))?;
            if column.definition() != *kind {
                return Err(definition.refusal(&format!("has another type in column {shown} now")));
            }
            fields.push(Field::new(column));
        }
        let key = definition.require_key()?;
        let is_in_key =
            |i: &usize| key.columns.iter().any(|c| is_same_column(c, &saved.columns[*i]));
        if key.columns.len() != saved.key.len() || !saved.key.iter().all(is_in_key) {
            return Err(definition.refusal("has another key now"));
        }
        let stage = format!("mainstay_rows_{number}");
        let stage = Stage::create(cluster, (&saved.database, &stage), fields, false).await?;
        // A scan of a small table would wait for the locks of other rows.
        let hint = if key.name == PRIMARY { " FORCE INDEX (PRIMARY)" } else { "" };
        let condition = Stage::matches(saved.key.iter().map(|i| (*i, &saved.columns[*i])));
        let join = format!(
            "{} m STRAIGHT_JOIN {} l{hint} ON {condition}",
            stage.name,
            definition.quoted_name()
        );
        Ok(LiveTable { definition, stage, key: saved.key.clone(), join, staged_keys: vec![] })
    }

    /// Returns the index of a column among the saved ones.
    pub fn saved_index(&self, name: &str) -> Option<usize> {
        self.stage.fields.iter().position(|field| is_same_column(&field.column.name, name))
    }

    /// The columns that the table has got since the change.
    pub fn added_columns(&self) -> impl Iterator<Item = &Column> {
        let columns = self.definition.columns.iter();
        columns.filter(|column| !column.is_generated && self.saved_index(&column.name).is_none())
    }

    /// Fails if the table's definition shows that the statement would not be exact.
    pub fn check(&self, statement: Statement) -> Result<()> {
        if let Statement::Insert = statement
            && let Some(column) = self.added_columns().find(|column| column.is_required)
        {
            let name = sanitize(&column.name);
            let reason = format!("has the new column {name}, which is NOT NULL; give it a default");
            return Err(self.definition.refusal(&reason));
        }
        self.definition.check_triggers(statement)
    }

    /// A rollback also takes back the staged rows.
    pub fn forget_staged_rows(&mut self) {
        self.staged_keys.clear();
    }

    /// Stages the keys of the rows, and these further columns.
    async fn stage(
        &mut self,
        cluster: &mut Cluster,
        columns: &[usize],
        rows: &[&Row],
    ) -> Result<()> {
        let key = |row: &&Row| Vec::from_iter(self.key.iter().map(|index| row[*index].clone()));
        let keys = Vec::from_iter(rows.iter().map(key));
        if columns.is_empty() && !keys.is_empty() && keys == self.staged_keys {
            return Ok(());
        }
        let mut all = self.key.clone();
        all.extend(columns.iter().filter(|index| !self.key.contains(index)));
        self.stage.fill(cluster, &all, rows).await?;
        self.staged_keys = keys;
        Ok(())
    }

    /// Returns these fields of the live row for each staged one. `lock` ends the query.
    async fn fetch(
        &self,
        cluster: &mut Cluster,
        fields: &[Field],
        lock: &str,
    ) -> Result<Vec<Option<Row>>> {
        let values = String::from_iter(fields.iter().map(|field| format!(", {}", field.select())));
        let mut found = vec![None; self.staged_keys.len()];
        for row in cluster.query(&format!("SELECT m.n{values} FROM {} {lock}", self.join)).await? {
            let mut values = vec![];
            for (index, field) in fields.iter().enumerate() {
                let value =
                    column_value(&row, index).map(|value| field.saved(value)).transpose()?;
                values.push(value.map(Cow::into_owned));
            }
            let index = batch_index(&row, found.len())?;
            found[index] = Some(values);
        }
        Ok(found)
    }

    pub async fn read(
        &mut self,
        cluster: &mut Cluster,
        rows: &[&Row],
        is_locking: bool,
    ) -> Result<Vec<Option<Row>>> {
        self.stage(cluster, &[], rows).await?;
        self.fetch(cluster, &self.stage.fields, if is_locking { "FOR UPDATE" } else { "" }).await
    }

    /// Returns the name of the constraint that refuses a row.
    pub async fn write(
        &mut self,
        cluster: &mut Cluster,
        write: Write<'_>,
        rows: &[&Row],
    ) -> Result<Option<String>> {
        let (statement, mut columns) = match write {
            Write::Insert => (Statement::Insert, Vec::from_iter(0..self.stage.fields.len())),
            Write::Update(columns) => (Statement::Update, columns.to_vec()),
            Write::Delete => (Statement::Delete, vec![]),
        };
        columns.retain(|index| !self.stage.fields[*index].column.is_generated);
        self.check(statement)?;
        self.stage(cluster, &columns, rows).await?;
        let text = match statement {
            Statement::Insert => self.insert_statement(&columns),
            Statement::Update if columns.is_empty() => {
                return Err(self.definition.refusal("has a generated column that cannot be set"));
            }
            Statement::Update => self.update_statement(&columns),
            Statement::Delete => {
                self.check_added_values(cluster).await?;
                format!("DELETE l FROM {}", self.join)
            }
        };
        if self.definition.triggers(statement).is_empty() {
            return self.execute(cluster, statement, &text).await;
        }
        self.execute_with_triggers(cluster, statement, &text, &columns, rows).await
    }

    fn insert_statement(&self, columns: &[usize]) -> String {
        let names = columns.iter().map(|index| ident(&self.stage.fields[*index].column.name));
        let values = columns.iter().map(|index| format!("c{index}"));
        format!(
            "INSERT INTO {} ({}) SELECT {} FROM {} ORDER BY n",
            self.definition.quoted_name(),
            Vec::from_iter(names).join(", "),
            Vec::from_iter(values).join(", "),
            self.stage.name
        )
    }

    /// The columns that the server does not compute, except these saved ones.
    fn other_fields(&self, columns: &[usize]) -> Vec<Field> {
        let is_set = |c: &Column| self.saved_index(&c.name).is_some_and(|i| columns.contains(&i));
        let others = self.definition.columns.iter().filter(|c| !c.is_generated && !is_set(c));
        others.map(Field::new).collect()
    }

    fn update_statement(&self, columns: &[usize]) -> String {
        let set = |index: &usize| format!("{} = m.c{index}", self.stage.fields[*index].live());
        let mut assignments = Vec::from_iter(columns.iter().map(set));
        // `ON UPDATE CURRENT_TIMESTAMP` applies only to a column that the statement does not set.
        for field in self.other_fields(columns).iter().filter(|field| field.column.is_auto_updated)
        {
            assignments.push(format!("{0} = {0}", field.live()));
        }
        format!("UPDATE {} SET {}", self.join, assignments.join(", "))
    }

    /// Fails if a staged row has got a value in a new column, which deleting the row would lose.
    async fn check_added_values(&self, cluster: &mut Cluster) -> Result<()> {
        for column in self.added_columns() {
            let value = Field::new(column).live();
            let default = column.exact(&format!("DEFAULT({value})"));
            let has_value = match column.defaults_to_null {
                true => format!("{value} IS NOT NULL"),
                false => format!("NOT ({} <=> {default})", column.exact(&value)),
            };
            let query = format!("SELECT 1 FROM {} WHERE {has_value} LIMIT 1", self.join);
            match cluster.session.try_rows(&query).await {
                Ok(rows) if rows.is_empty() => continue,
                Err(e) if server_error(&e).is_none() => return Err(cluster.error(&e)),
                // The server also refuses the query if the column has no constant default.
                _ => {}
            }
            let name = sanitize(&column.name);
            let reason =
                format!("has values in the new column {name} of rows that the change inserted");
            return Err(self.definition.refusal(&reason));
        }
        Ok(())
    }

    async fn execute(
        &self,
        cluster: &mut Cluster,
        statement: Statement,
        text: &str,
    ) -> Result<Option<String>> {
        const NO_PARTITION: u16 = 1526;
        const DUPLICATE_ENTRY: [u16; 2] = [1062, 1586];
        const CHECK_FAILED: [u16; 2] = [3819, 4025];
        const NULL_REFUSED: u16 = 1048;
        const SIGNAL: u16 = 1644;
        let Err(e) = cluster.session.try_execute(text).await else { return Ok(None) };
        let quoted = |text: &str| sanitize(text.split(['\'', '`']).nth(1).unwrap_or_default());
        match server_error(&e) {
            // The message begins with the row's values, which not every reader may see.
            Some((code, message)) if DUPLICATE_ENTRY.contains(&code) => {
                let key = message.rsplit_once(" for key ").map_or("", |(_, key)| key);
                Ok(Some(format!("the unique key {}", quoted(key))))
            }
            Some((code, message)) if CHECK_FAILED.contains(&code) => {
                Ok(Some(format!("the check {}", quoted(message))))
            }
            Some((NO_PARTITION, _)) => {
                Err(self.definition.refusal("has no partition for some of the rows; add it first"))
            }
            Some((NULL_REFUSED, message)) => {
                Err(self.definition.refusal(&format!("refuses a row: {}", Sensitive(message))))
            }
            Some((SIGNAL, _)) => {
                let triggers = self.definition.triggers(statement);
                Err(self.definition.trigger_refusal("refuse a row", triggers))
            }
            _ => Err(cluster.error(&e)),
        }
    }

    /// The server cannot turn triggers off, so this fails if one has changed anything.
    async fn execute_with_triggers(
        &self,
        cluster: &mut Cluster,
        statement: Statement,
        text: &str,
        columns: &[usize],
        rows: &[&Row],
    ) -> Result<Option<String>> {
        let triggers = self.definition.triggers(statement);
        let others =
            if let Statement::Update = statement { self.other_fields(columns) } else { vec![] };
        let before = self.fetch(cluster, &others, "").await?;
        let statements = count_statements(cluster).await?;
        if let Some(constraint) = self.execute(cluster, statement, text).await? {
            return Ok(Some(constraint));
        }
        if count_statements(cluster).await? != statements + 1 {
            return Err(self.definition.trigger_refusal("write rows", triggers));
        }
        if let Statement::Delete = statement {
            return Ok(None);
        }
        let set = columns.iter().map(|index| self.stage.fields[*index].clone());
        let fields = Vec::from_iter(others.into_iter().chain(set));
        let expected = before.into_iter().zip(rows).map(|(others, row)| {
            let set = columns.iter().map(|index| row[*index].clone());
            Some(Vec::from_iter(others.into_iter().flatten().chain(set)))
        });
        if Vec::from_iter(expected) != self.fetch(cluster, &fields, "").await? {
            return Err(self.definition.trigger_refusal("change the rows", triggers));
        }
        Ok(None)
    }
}

/// Returns the number of writing statements of the session, with those of triggers and functions.
async fn count_statements(cluster: &mut Cluster) -> Result<u64> {
    const COUNTERS: &str = "
        SHOW SESSION STATUS WHERE Variable_name IN (
            'Com_insert', 'Com_insert_select', 'Com_replace', 'Com_replace_select',
            'Com_update', 'Com_update_multi', 'Com_delete', 'Com_delete_multi'
        )";
    let rows = cluster.session.rows(ACTION, COUNTERS).await?;
    let counts = rows.into_iter().filter_map(|mut row| row.pop()?);
    counts.map(|count| count.parse::<u64>().map_err(Error::internal)).sum()
}
