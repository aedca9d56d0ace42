//! Matches a live table with its saved rows, and builds the statements that read and write them.
//!
//! A statement gets one array of texts for each column that it needs, and sees them as the rows `m`.

use super::{
    super::missing_rows::{
        constraints::conflicts_query, keys::UniqueKey, staged::printed, table::Column,
    },
    definition::Definition,
};
use crate::connect::{ident, literal};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{SavedTable, Write};
use mainstay_model::error::sanitize;
use std::collections::{BTreeMap, BTreeSet};

/// A statement, and the indexes of the values that are its parameters.
pub(super) struct Statement {
    pub sql: String,
    pub columns: Vec<usize>,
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
    initial_values: BTreeMap<String, String>,
}

impl LiveTable {
    /// Fails unless the table still has the saved columns, types and key.
    pub fn new(
        definition: Definition,
        saved: &SavedTable,
        initial_values: BTreeMap<String, String>,
    ) -> Result<LiveTable> {
        definition.require_writable()?;
        for (index, (name, kind)) in saved.columns.iter().zip(&saved.types).enumerate() {
            let shown = sanitize(name);
            let reason = match definition.column(name) {
                None => format!("has no column {shown} any more"),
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
        Ok(LiveTable { definition, saved: saved.clone(), key, initial_values })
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

    fn value(&self, index: usize) -> String {
        format!("m.v{index}::{}", self.saved.types[index])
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
    pub fn read(&self, locks: bool) -> Statement {
        let indexes = 0..self.saved.columns.len();
        let sql = format!(
            "SELECT m.n, found.* FROM {}, LATERAL (SELECT {} FROM {} l WHERE {} OFFSET 0 {}) found",
            given_rows(&self.saved.key),
            list(indexes.map(|i| format!("{} AS v{i}", printed(&format!("l.{}", self.name(i)))))),
            self.definition.own_rows(),
            self.has_key(),
            if locks { "FOR UPDATE" } else { "" }
        );
        Statement { sql, columns: self.saved.key.clone() }
    }

    pub fn write(&self, write: Write<'_>) -> Statement {
        let table = self.definition.own_rows();
        let has_key = self.has_key();
        let mut columns = self.saved.key.clone();
        let sql = match write {
            Write::Insert => {
                let is_written = |index: &usize| {
                    let column = self.definition.column(&self.saved.columns[*index]);
                    column.is_some_and(|column| !column.is_generated)
                };
                columns = (0..self.saved.columns.len()).filter(is_written).collect();
                format!(
                    "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {}",
                    self.definition.quoted_name(),
                    list(columns.iter().map(|index| self.name(*index))),
                    list(columns.iter().map(|index| self.value(*index))),
                    given_rows(&columns)
                )
            }
            Write::Update(changed) => {
                columns.extend(changed);
                let set = changed.iter().map(|i| format!("{} = {}", self.name(*i), self.value(*i)));
                let rows = given_rows(&columns);
                format!("UPDATE {table} l SET {} FROM {rows} WHERE {has_key}", list(set))
            }
            Write::Delete => {
                format!("DELETE FROM {table} l USING {} WHERE {has_key}", given_rows(&columns))
            }
        };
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

    /// The temporary table with the keys of the written rows, if there are deferrable keys.
    fn written_keys(&self) -> String {
        format!("pg_temp.mainstay_written_{}", self.definition.table.id)
    }

    /// Returns the statements that keep the table's definition as it is. The check of a deferrable
    /// key cannot see the uncommitted rows of clients, so with such a key those have to wait.
    pub fn begin(&self) -> String {
        let table = self.definition.own_rows();
        if self.deferrable_keys().next().is_none() {
            return format!("LOCK TABLE {table} IN ROW EXCLUSIVE MODE");
        }
        format!(
            "LOCK TABLE {table} IN SHARE ROW EXCLUSIVE MODE; CREATE TABLE {} ({})",
            self.written_keys(),
            list(self.saved.key.iter().map(|index| format!("v{index} text")))
        )
    }

    pub fn note_written(&self) -> Statement {
        let columns = self.saved.key.clone();
        let values = list(columns.iter().map(|index| format!("v{index}")));
        let rows = given_rows(&columns);
        let sql = format!("INSERT INTO {} SELECT {values} FROM {rows}", self.written_keys());
        Statement { sql, columns }
    }

    /// Counts the written rows that violate a deferrable key.
    pub fn count_conflicts(&self, key: &UniqueKey) -> String {
        let table = self.definition.own_rows();
        let written = format!(
            "(SELECT l.* FROM {} m JOIN {table} l ON {})",
            self.written_keys(),
            self.has_key()
        );
        conflicts_query(&table, &self.key, key, &written)
    }
}
