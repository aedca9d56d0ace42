//! Matches a live table with its saved rows, and builds the statements that read and write them.
//!
//! A statement gets one array of texts for each column that it needs, and sees them as the rows `m`.

use super::{
    columns::{Column, printed, printed_as},
    definition::Definition,
    keys::UniqueKey,
};
use crate::{
    cells::Cells,
    connect::{Session, ident, literal},
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{Purpose, Row, SavedTable, Write, cannot_undo};
use mainstay_model::{Error, error::sanitize};
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::types::{ToSql, Type};

/// A statement, and the indexes of the values that are its parameters.
pub(super) struct Statement {
    pub sql: String,
    pub columns: Vec<usize>,
}

impl Statement {
    /// Runs it with the values of one or two lists of rows. The indexes of the second list's values
    /// follow those of the first. The outer error is none of the server's.
    pub async fn run(
        &self,
        session: &Session,
        lists: &[&[&Row]],
    ) -> Result<std::result::Result<Vec<tokio_postgres::Row>, tokio_postgres::Error>> {
        let width = lists[0].first().map_or(usize::MAX, |row| row.len());
        let mut arrays: Vec<Vec<Option<&str>>> = vec![];
        for index in &self.columns {
            let rows = lists[index / width].iter();
            let texts =
                rows.map(|row| row[index % width].as_deref().map(str::from_utf8).transpose());
            arrays.push(texts.collect::<std::result::Result<_, _>>().map_err(Error::internal)?);
        }
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = vec![];
        for array in &arrays {
            parameters.push((array, Type::TEXT_ARRAY));
        }
        Ok(session.query_typed(&self.sql, &parameters).await)
    }
}

/// Returns the texts of a result row, from the one with the index `first` on.
pub(super) fn values(row: &tokio_postgres::Row, first: usize) -> Result<Row> {
    (first..row.len()).map(|index| Ok(row.cell::<Option<&str>>(index)?.map(Vec::from))).collect()
}

/// Assigns result rows, which begin with a number `m.n`, to the `count` given rows.
pub(super) fn rows_by_number(
    found: &[tokio_postgres::Row],
    count: usize,
) -> Result<Vec<Option<Row>>> {
    by_number(found.iter().map(|row| Ok((row.cell(0)?, values(row, 1)?))), count)
}

/// Puts each result at the place of the given row whose number it has.
pub(super) fn by_number<T: Clone>(
    found: impl Iterator<Item = Result<(i64, T)>>,
    count: usize,
) -> Result<Vec<Option<T>>> {
    let mut rows = vec![None; count];
    for result in found {
        let (number, row) = result?;
        let index = usize::try_from(number - 1).ok();
        let Some(entry) = index.and_then(|index| rows.get_mut(index)) else {
            return Err(Error::internal("PostgreSQL sent a row that was not asked for"));
        };
        if entry.replace(row).is_some() {
            return Err(cannot_undo("a table would have two rows with the same key"));
        }
    }
    Ok(rows)
}

/// Returns the rows `m`, with the column `v{index}` for each parameter, and their numbers as `n`.
pub(super) fn given_rows(columns: &[usize]) -> String {
    let arrays = (1..=columns.len()).map(|number| format!("pg_catalog.unnest(${number}::text[])"));
    let names = columns.iter().map(|index| format!("v{index}"));
    format!("ROWS FROM ({}) WITH ORDINALITY m ({}, n)", list(arrays), list(names))
}

pub(super) fn list(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

#[derive(PartialEq)]
pub(super) struct LiveTable {
    pub definition: Definition,
    pub saved: SavedTable,
    /// The live key that has the columns of the saved one.
    pub key: UniqueKey,
    /// The value that each column has in the rows that are older than the column.
    pub initial_values: BTreeMap<String, String>,
    /// The saved types that the cluster has, so that a value can be converted back to them.
    pub known_types: Vec<String>,
}

impl LiveTable {
    /// Fails unless the table still has the saved columns, types and key.
    pub fn new(definition: Definition, saved: &SavedTable, purpose: Purpose) -> Result<LiveTable> {
        definition.require_writable()?;
        for (index, (name, kind)) in saved.columns.iter().zip(&saved.types).enumerate() {
            let shown = sanitize(name);
            let reason = match definition.column(name) {
                None => format!("has no column {shown} any more"),
                Some(_) if purpose == Purpose::MissingRows => continue,
                Some(live) if live.kind != *kind => {
                    let [now, then] = [&live.kind, kind].map(|kind| sanitize(kind));
                    format!("has its column {shown} with the type {now} now, and not {then}")
                }
                Some(live) if live.is_generated && !saved.key.contains(&index) => {
                    format!("generates its column {shown} now")
                }
                Some(_) => continue,
            };
            return Err(definition.refusal(&reason));
        }
        let wanted = BTreeSet::from_iter(saved.key.iter().map(|index| &saved.columns[*index]));
        let is_same =
            |key: &&UniqueKey| BTreeSet::from_iter(key.columns.iter().flatten()) == wanted;
        let key = definition.unique_keys.iter().find(is_same).cloned();
        let key = key.ok_or_else(|| definition.refusal("has another key now"))?;
        Ok(LiveTable {
            definition,
            saved: saved.clone(),
            key,
            initial_values: BTreeMap::new(),
            known_types: vec![],
        })
    }

    pub fn index(&self, column: &str) -> Option<usize> {
        self.saved.columns.iter().position(|name| name == column)
    }

    /// The columns that were added since the change.
    pub fn added_columns(&self) -> impl Iterator<Item = &Column> {
        let is_added =
            |column: &&Column| !column.is_generated && self.index(&column.name).is_none();
        self.definition.columns.iter().filter(is_added)
    }

    /// The keys that the server checks with triggers, which do not fire.
    pub fn deferrable_keys(&self) -> impl Iterator<Item = &UniqueKey> {
        self.definition.unique_keys.iter().filter(|key| key.is_deferrable)
    }

    fn name(&self, index: usize) -> String {
        ident(&self.saved.columns[index])
    }

    /// The live type of a saved column.
    fn kind(&self, index: usize) -> &str {
        self.definition.column(&self.saved.columns[index]).map_or("", |column| &column.kind)
    }

    fn value(&self, index: usize) -> String {
        format!("m.v{index}::{}", self.kind(index))
    }

    /// Prints a column of the live row `l`. A value of another type is converted back, if possible.
    fn stored(&self, index: usize) -> String {
        let text = printed_as(&format!("l.{}", self.name(index)), self.kind(index));
        let former = &self.saved.types[index];
        let is_converted = self.kind(index) != former && self.kind(index) != "jsonb";
        match is_converted && self.known_types.contains(former) {
            true => printed(&format!("{text}::{former}")),
            false => text,
        }
    }

    /// Puts the given text in place of what was converted to `jsonb`, which keeps all meaning.
    pub fn restore_jsonb(&self, mut stored: Row, given: &Row) -> Row {
        for (index, former) in self.saved.types.iter().enumerate() {
            if former != "jsonb" && self.kind(index) == "jsonb" {
                stored[index].clone_from(&given[index]);
            }
        }
        stored
    }

    /// Returns the condition that the live row `l` has the key of the row `m`.
    fn has_key(&self) -> String {
        let columns = self.key.columns.iter().flatten().zip(&self.key.operators);
        let conditions = columns.filter_map(|(name, operator)| {
            Some(format!("l.{} {operator} {}", ident(name), self.value(self.index(name)?)))
        });
        Vec::from_iter(conditions).join(" AND ")
    }

    /// Selects the number of each given row that has a live one, and then the live values.
    /// `OFFSET 0` makes the server look up each key, and not read the table for each batch.
    pub fn read(&self, columns: &[usize], locks: bool) -> Statement {
        let sql = format!(
            "SELECT m.n, found.* FROM {}, LATERAL (SELECT {} FROM {} l WHERE {} OFFSET 0 {}) found",
            given_rows(&self.saved.key),
            list(columns.iter().map(|index| format!("{} AS v{index}", self.stored(*index)))),
            self.definition.own_rows(),
            self.has_key(),
            if locks { "FOR UPDATE" } else { "" }
        );
        Statement { sql, columns: self.saved.key.clone() }
    }

    /// An insert returns the stored values, a deletion the numbers of its rows, and an update both.
    pub fn write(&self, write: Write<'_>) -> Statement {
        match write {
            Write::Insert => {
                let all = 0..self.saved.columns.len();
                let is_written = |index: &usize| {
                    let column = self.definition.column(&self.saved.columns[*index]);
                    column.is_some_and(|c| !c.is_generated) && !self.saved.computed.contains(index)
                };
                let columns = Vec::from_iter(all.clone().filter(is_written));
                let sql = format!(
                    "INSERT INTO {} AS l ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {} RETURNING {}",
                    self.definition.quoted_name(),
                    list(columns.iter().map(|index| self.name(*index))),
                    list(columns.iter().map(|index| self.value(*index))),
                    given_rows(&columns),
                    list(all.map(|index| self.stored(index)))
                );
                Statement { sql, columns }
            }
            Write::Update(changed) => {
                let columns = [&self.saved.key[..], changed].concat();
                let sql = format!(
                    "{} RETURNING m.n, {}",
                    self.update(changed, &columns),
                    list(changed.iter().map(|index| self.stored(*index)))
                );
                Statement { sql, columns }
            }
            Write::Delete => {
                let sql = format!(
                    "DELETE FROM {} l USING {} WHERE {} RETURNING m.n",
                    self.definition.own_rows(),
                    given_rows(&self.saved.key),
                    self.has_key()
                );
                Statement { sql, columns: self.saved.key.clone() }
            }
        }
    }

    /// Returns an `UPDATE` that ends with its condition. The rows `m` have these `columns`.
    fn update(&self, changed: &[usize], columns: &[usize]) -> String {
        format!(
            "UPDATE {} l SET {} FROM {} WHERE {}",
            self.definition.own_rows(),
            list(changed.iter().map(|i| format!("{} = {}", self.name(*i), self.value(*i)))),
            given_rows(columns),
            self.has_key()
        )
    }

    /// Updates only the rows that have the values of a second list of rows in the `changed` columns.
    /// It selects one row: their numbers, and whether all have stored the values as they were given.
    pub fn compare_and_set(&self, changed: &[usize]) -> Statement {
        let has_values = |offset: usize| {
            let is_same = |index: &usize| {
                format!("{} IS NOT DISTINCT FROM m.v{}", self.stored(*index), offset + index)
            };
            Vec::from_iter(changed.iter().map(is_same)).join(" AND ")
        };
        let width = self.saved.columns.len();
        let second = Vec::from_iter(changed.iter().map(|index| width + index));
        let columns = [&self.saved.key[..], changed, &second].concat();
        let sql = format!(
            "WITH updated AS ({} AND {} RETURNING m.n, {} AS is_exact)
             SELECT pg_catalog.array_agg(n), pg_catalog.bool_and(is_exact) FROM updated",
            self.update(changed, &columns),
            has_values(width),
            has_values(0)
        );
        Statement { sql, columns }
    }

    /// Selects a row if one of the given ones has got a value of its own in this added column.
    pub fn find_later_value(&self, column: &Column) -> Statement {
        let initial = self.initial_values.get(&column.name).map_or("NULL".into(), |v| literal(v));
        let sql = format!(
            "SELECT FROM {} JOIN {} l ON {} WHERE {} IS DISTINCT FROM {initial} LIMIT 1",
            given_rows(&self.saved.key),
            self.definition.own_rows(),
            self.has_key(),
            printed(&format!("l.{}", ident(&column.name)))
        );
        Statement { sql, columns: self.saved.key.clone() }
    }

    /// Returns the statement that keeps the table's definition as it is. The check of a deferrable
    /// key cannot see the uncommitted rows of clients, so with such a key those have to wait.
    pub fn lock(&self) -> String {
        let share = if self.deferrable_keys().next().is_some() { "SHARE" } else { "" };
        format!("LOCK TABLE {} IN {share} ROW EXCLUSIVE MODE", self.definition.own_rows())
    }

    /// Counts the live rows `w` with the given keys for which another row `o` has the values of `key`.
    pub fn count_conflicts(&self, key: &UniqueKey) -> Statement {
        let mut values = "l.tableoid AS leaf, l.ctid AS place".to_string();
        let mut conflict = "(o.leaf, o.place) <> (w.leaf, w.place)".to_string();
        for (index, (expression, operator)) in
            key.expressions.iter().zip(&key.operators).enumerate()
        {
            values += &format!(", {expression} AS k{index}");
            conflict += &format!(
                " AND (o.k{index} {operator} w.k{index} OR {} AND o.k{index} IS NULL AND w.k{index} IS NULL)",
                key.nulls_are_equal
            );
        }
        let rows = format!(
            "SELECT {values} FROM {} l WHERE {}",
            self.definition.own_rows(),
            key.condition
        );
        let sql = format!(
            "SELECT pg_catalog.count(*) FROM {}, LATERAL ({rows} AND {} OFFSET 0) w
             WHERE EXISTS (SELECT FROM ({rows}) o WHERE {conflict} OFFSET 0)",
            given_rows(&self.saved.key),
            self.has_key()
        );
        Statement { sql, columns: self.saved.key.clone() }
    }
}
