//! Reads and writes the rows of one table of the running cluster. In queries, `l` is a live row.
//!
//! The session is not in strict mode, in which some stored values cannot be written, such as the
//! `ENUM` value 0. A value that the server alters is found when the rows are read again.
//! Only a conversion needs that mode, as a text that is no number would be equal to the stored 0.

use super::{
    columns::{Column, PRIMARY},
    definition::{Definition, Statement, is_same_column},
    stage::{ACTION, Cluster, Stage, batch_index},
    triggers,
    values::Field,
};
use crate::{
    connect::{ident, server_error},
    extract::rows::column_value,
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{
    Constraint, Row, SavedTable, Write, Written, errors::altered_values,
};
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
    /// The `fields` are the saved columns, which are staged in a temporary table named `stage`.
    pub async fn open(
        cluster: &mut Cluster,
        definition: Definition,
        saved: &SavedTable,
        fields: Vec<Field>,
        stage: &str,
    ) -> Result<LiveTable> {
        let key = definition.key_for_inserts()?;
        let stage = Stage::create(cluster, (&saved.database, stage), fields, false).await?;
        // A scan of a small table would wait for the locks of other rows.
        let hint = if key.name == PRIMARY { " FORCE INDEX (PRIMARY)" } else { "" };
        let condition = stage.matches(saved.key.iter().map(|i| (*i, &saved.columns[*i])));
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
        columns: &[usize],
        rows: &[&Row],
        is_locking: bool,
    ) -> Result<Vec<Option<Row>>> {
        self.stage(cluster, &[], rows).await?;
        self.fetch(cluster, &self.fields(columns), if is_locking { "FOR UPDATE" } else { "" }).await
    }

    fn fields(&self, columns: &[usize]) -> Vec<Field> {
        columns.iter().map(|index| self.stage.fields[*index].clone()).collect()
    }

    pub async fn write(
        &mut self,
        cluster: &mut Cluster,
        write: Write<'_>,
        rows: &[&Row],
    ) -> Result<Written> {
        const STRICT: &str =
            "SET @mainstay_mode = @@sql_mode, sql_mode = CONCAT(@@sql_mode, ',STRICT_ALL_TABLES')";
        let statement = match write {
            Write::Insert => Statement::Insert,
            Write::Update(_) => Statement::Update,
            Write::Delete => Statement::Delete,
        };
        let all = write.columns(self.stage.fields.len());
        let mut columns = all.clone();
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
        let is_converted = |index: &usize| self.stage.fields[*index].converted_to.is_some();
        let (converted, unconverted): (Vec<usize>, Vec<usize>) =
            all.into_iter().partition(is_converted);
        columns.retain(|index| !converted.contains(index));
        if !converted.is_empty() {
            cluster.query(STRICT).await?;
        }
        let refusing = match self.definition.triggers(statement) {
            [] => self.execute(cluster, statement, &text).await?,
            _ => self.execute_with_triggers(cluster, statement, &text, &columns, rows).await?,
        };
        if !converted.is_empty() {
            cluster.query("SET sql_mode = @mainstay_mode").await?;
        }
        if let Some(constraint) = refusing {
            return Ok(Written::Refused(constraint));
        }
        let mut stored = self.fetch(cluster, &self.fields(&unconverted), "").await?;
        // Only an insert converts values, so their indexes are their places in the stored rows too.
        for index in converted {
            self.check_converted(cluster, index).await?;
            for (stored, row) in stored.iter_mut().zip(rows) {
                stored.iter_mut().for_each(|values| values.insert(index, row[index].clone()));
            }
        }
        Ok(Written::Stored(stored))
    }

    /// Fails unless a column of another type has stored values that are equal to the staged ones.
    async fn check_converted(&self, cluster: &mut Cluster, index: usize) -> Result<()> {
        let field = &self.stage.fields[index];
        let live = field.converted_to.as_ref().unwrap_or(&field.column);
        let [stored, staged] =
            [field.live(), format!("m.c{index}")].map(|value| live.exact(&value));
        let query =
            format!("SELECT 1 FROM {} WHERE NOT ({stored} <=> {staged}) LIMIT 1", self.join);
        if cluster.query(&query).await?.is_empty() {
            return Ok(());
        }
        let error = altered_values(&self.definition.name.1, &live.name);
        Err(match self.definition.triggers(Statement::Insert) {
            [] => error,
            fired => {
                error.with_hint(format!("if a trigger is the cause, {}", triggers::advice(fired)))
            }
        })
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
    ) -> Result<Option<Constraint>> {
        const NO_PARTITION: u16 = 1526;
        const DUPLICATE_ENTRY: [u16; 2] = [1062, 1586];
        const CHECK_FAILED: [u16; 2] = [3819, 4025];
        // These are about NULL, and about values that strict mode does not convert.
        const VALUE_REFUSED: [u16; 9] = [1048, 1264, 1265, 1292, 1364, 1366, 1406, 1416, 3140];
        const SIGNAL: u16 = 1644;
        let Err(e) = cluster.session.try_execute(text).await else { return Ok(None) };
        let quoted = |text: &str| sanitize(text.split(['\'', '`']).nth(1).unwrap_or_default());
        match server_error(&e) {
            // The message begins with the row's values, which not every reader may see.
            Some((code, message)) if DUPLICATE_ENTRY.contains(&code) => {
                let key = message.rsplit_once(" for key ").map_or("", |(_, key)| key);
                Ok(Some(Constraint::Unique(quoted(key))))
            }
            Some((code, message)) if CHECK_FAILED.contains(&code) => {
                Ok(Some(Constraint::Other(format!("the check {}", quoted(message)))))
            }
            Some((NO_PARTITION, _)) => {
                Err(self.definition.refusal("has no partition for some of the rows; add it first"))
            }
            Some((code, message)) if VALUE_REFUSED.contains(&code) => {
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
    ) -> Result<Option<Constraint>> {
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
        let fields = [others, self.fields(columns)].concat();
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
