//! Collects the missing rows of one table in a temporary table, and inserts them from there.
//!
//! The backup's rows arrive in batches, each row as an array of texts. Only the missing ones are
//! converted to the live types, so that old values of other rows do not matter. The temporary table
//! keeps those texts, and what the live table has stored is compared with them.

use super::{
    super::{find::Table, qualified},
    ACTION, row_error,
    table::{Column, LiveTable, read_columns},
};
use crate::connect::{Session, ident, sql};
use bytes::{Bytes, BytesMut};
use futures::{SinkExt, TryStreamExt};
use mainstay_drivers::{Result, progress::Progress};
use mainstay_engine_support::tables::missing_rows::{
    changed_type_note, changed_values, column_notes, key_not_in_backup, renamed_column,
    required_column, rows_do_not_fit, unique_key_note,
};
use mainstay_model::{Error, backup_contents::TableRows, error::sanitize};
use std::pin::pin;

/// The approximate size of the rows that are compared at a time.
const BATCH_BYTES: usize = 4 << 20;
const BATCH: &str = "pg_temp.mainstay_batch";
pub(super) const CREATE_BATCH: &str = "CREATE TEMP TABLE mainstay_batch (mainstay_texts text[])";

/// A live column, and the column of the backup that has its values.
pub(super) struct ColumnPair {
    pub live: String,
    pub backup: String,
    kind: String,
    /// The type in the backup, if it is another one.
    former_kind: Option<String>,
    /// Whether the cluster has the former type, so that a value can be converted back to it.
    is_reversible: bool,
    is_generated: bool,
}

pub(super) struct StagedTable {
    pub live: LiveTable,
    pub original: Table,
    /// The quoted name of the temporary table.
    pub name: String,
    /// The columns in the order of the texts.
    pub pairs: Vec<ColumnPair>,
    dropped: Vec<Column>,
    pub counts: TableRows,
}

/// Returns an expression for a value as its type prints it. A cast to `text` may print less.
pub(crate) fn printed(value: &str) -> String {
    format!(
        "(CASE WHEN pg_catalog.num_nulls({value}) = 0 THEN pg_catalog.format('%s', {value}) END COLLATE \"C\")"
    )
}

/// Returns the expression for the text with this index, in the row `m`.
fn text_at(index: usize) -> String {
    format!("m.mainstay_texts[{}]", index + 1)
}

impl StagedTable {
    /// Pairs the columns by name. A column of the same table that was renamed has kept its number.
    pub async fn new(
        backup: &Session,
        cluster: &Session,
        live: LiveTable,
        original: &Table,
        number: usize,
    ) -> Result<StagedTable> {
        let mut former = read_columns(backup, original.id).await?;
        let mut pairs = vec![];
        for column in &live.columns {
            let is_renamed = |old: &Column| {
                original.id == live.table.id
                    && old.number == column.number
                    && live.columns.iter().all(|other| other.name != old.name)
            };
            let by_name = former.iter().position(|old| old.name == column.name);
            let Some(index) = by_name.or_else(|| former.iter().position(is_renamed)) else {
                continue;
            };
            let old = former.remove(index);
            if column.is_generated && !live.key_columns.contains(&column.name) {
                continue;
            }
            let former_kind = Some(old.kind).filter(|kind| *kind != column.kind);
            let is_reversible = cluster
                .query_one_scalar("SELECT to_regtype($1::text) IS NOT NULL", &[&former_kind])
                .await
                .map_err(sql(ACTION))?;
            pairs.push(ColumnPair {
                live: column.name.clone(),
                backup: old.name,
                kind: column.kind.clone(),
                former_kind,
                is_reversible,
                is_generated: column.is_generated,
            });
        }
        let name = live.table.full();
        if let Some(key) = live.key_columns.iter().find(|key| pairs.iter().all(|p| p.live != **key))
        {
            return Err(key_not_in_backup(&name, key));
        }
        Ok(StagedTable {
            live,
            original: original.clone(),
            name: format!("pg_temp.mainstay_missing_{number}"),
            pairs,
            dropped: former.into_iter().filter(|old| !old.is_generated).collect(),
            counts: TableRows { name, ..TableRows::default() },
        })
    }

    /// The live columns that get their defaults.
    pub fn added_columns(&self) -> impl Iterator<Item = &Column> {
        let is_added = |column: &&Column| {
            !column.is_generated && self.pairs.iter().all(|pair| pair.live != column.name)
        };
        self.live.columns.iter().filter(is_added)
    }

    /// The columns that an insert writes, each with the index of its text.
    fn written(&self) -> impl Iterator<Item = (usize, &ColumnPair)> {
        self.pairs.iter().enumerate().filter(|(_, pair)| !pair.is_generated)
    }

    fn column_list(&self) -> String {
        Vec::from_iter(self.written().map(|(_, pair)| ident(&pair.live))).join(", ")
    }

    /// Returns the condition that the live row `l` has the key whose columns `value` returns.
    fn has_key(&self, value: impl Fn(usize, &ColumnPair) -> String) -> String {
        let columns = self.live.key_columns.iter().zip(&self.live.key.operators);
        let conditions = columns.filter_map(|(name, operator)| {
            let (index, pair) =
                self.pairs.iter().enumerate().find(|(_, pair)| pair.live == *name)?;
            Some(format!("l.{} {operator} {}", ident(name), value(index, pair)))
        });
        Vec::from_iter(conditions).join(" AND ")
    }

    /// Returns the condition that the live row `l` has the key of the staged row `m`.
    fn has_staged_key(&self) -> String {
        self.has_key(|_, pair| format!("m.{}", ident(&pair.live)))
    }

    /// Returns a subquery for the live rows that were inserted.
    pub fn inserted_rows(&self) -> String {
        let live = self.live.quoted_name();
        format!("(SELECT l.* FROM {} m JOIN {live} l ON {})", self.name, self.has_staged_key())
    }

    /// Reads all rows with `reader`, and keeps those that the live table lacks. The temporary table
    /// has the live table's checks, so it refuses the same rows.
    pub async fn fill(
        &mut self,
        reader: &Session,
        writer: &Session,
        progress: &Progress,
    ) -> Result<()> {
        let mut create = format!(
            "CREATE TABLE {} (LIKE {} INCLUDING DEFAULTS INCLUDING GENERATED INCLUDING CONSTRAINTS, mainstay_texts text[])",
            self.name,
            self.live.quoted_name()
        );
        // Columns that the backup lacks must not use up numbers of a live sequence here, as the
        // rows may only be counted. Nor must they fail as NULL: `column_problems` reports those.
        for column in self.added_columns().filter(|c| c.is_numbered || c.is_required) {
            let alter = format!("ALTER {}", ident(&column.name));
            create +=
                &format!("; ALTER TABLE {} {alter} DROP DEFAULT, {alter} DROP NOT NULL", self.name);
        }
        writer.batch_execute(&create).await.map_err(row_error(&self.counts.name))?;
        let texts = Vec::from_iter(self.pairs.iter().map(|pair| printed(&ident(&pair.backup))));
        let read = format!(
            "COPY (SELECT ARRAY[{}] FROM {}) TO STDOUT",
            texts.join(", "),
            qualified(&self.original.schema, &self.original.name)
        );
        let mut rows = pin!(reader.copy_out(&read).await.map_err(sql("reading the backup"))?);
        let mut batch = BytesMut::new();
        // Each message of the server is one whole row.
        while let Some(row) = rows.try_next().await.map_err(sql("reading the backup"))? {
            batch.extend_from_slice(&row);
            if batch.len() >= BATCH_BYTES {
                self.keep_missing(writer, batch.split().freeze(), progress).await?;
            }
        }
        self.keep_missing(writer, batch.freeze(), progress).await?;
        writer.batch_execute(&format!("ANALYZE {}", self.name)).await.map_err(sql(ACTION))
    }

    async fn keep_missing(
        &mut self,
        writer: &Session,
        batch: Bytes,
        progress: &Progress,
    ) -> Result<()> {
        writer.batch_execute(&format!("TRUNCATE {BATCH}")).await.map_err(sql(ACTION))?;
        let copy = format!("COPY {BATCH} FROM STDIN");
        let mut sink = pin!(writer.copy_in::<_, Bytes>(&copy).await.map_err(sql(ACTION))?);
        sink.send(batch).await.map_err(sql(ACTION))?;
        self.counts.in_backup += sink.finish().await.map_err(sql(ACTION))?;
        let value = |index: usize, pair: &ColumnPair| format!("{}::{}", text_at(index), pair.kind);
        // `OFFSET 0` makes the server look up each key, and not read the live table for each batch.
        let keep = format!(
            "INSERT INTO {} ({}, mainstay_texts)
             SELECT {}, m.mainstay_texts
             FROM {BATCH} m
             WHERE NOT EXISTS (SELECT FROM {} l WHERE {} OFFSET 0)",
            self.name,
            self.column_list(),
            Vec::from_iter(self.written().map(|(index, pair)| value(index, pair))).join(", "),
            self.live.quoted_name(),
            self.has_key(value)
        );
        let kept = writer.execute(&keep, &[]).await.map_err(row_error(&self.counts.name))?;
        self.counts.missing += kept;
        let TableRows { name, in_backup, missing } = &self.counts;
        let name = sanitize(name);
        progress.start_phase(&format!("{name}: {in_backup} rows compared, {missing} missing"));
        Ok(())
    }

    /// Returns a sentence for each column that cannot take the staged rows.
    pub async fn column_problems(&self, writer: &Session) -> Result<Vec<String>> {
        let required = self.added_columns().filter(|column| column.is_required);
        let mut problems =
            Vec::from_iter(required.map(|column| required_column(&self.counts.name, &column.name)));
        // In a table that was created again, the numbers of the columns do not show a new name.
        if self.original.id != self.live.table.id {
            problems.extend(self.dropped.iter().filter_map(|old| {
                let new = self.added_columns().find(|new| new.kind == old.kind)?;
                Some(renamed_column(&self.counts.name, &old.name, &new.name))
            }));
        }
        problems.extend(self.compare_values(writer, "m", &format!("{} m", self.name)).await?);
        Ok(problems)
    }

    /// Compares the columns of the rows `alias` in `from` with the backup's texts. A value of
    /// another type is equal if it converts back to the same text, and `jsonb` keeps all meaning.
    async fn compare_values(
        &self,
        writer: &Session,
        alias: &str,
        from: &str,
    ) -> Result<Vec<String>> {
        let differences = self.written().map(|(index, pair)| {
            let text = text_at(index);
            let stored = printed(&format!("{alias}.{}", ident(&pair.live)));
            let otherwise = match &pair.former_kind {
                Some(_) if pair.kind == "jsonb" => "false".into(),
                Some(former) if pair.is_reversible => {
                    format!("{} IS DISTINCT FROM {text}", printed(&format!("{stored}::{former}")))
                }
                _ => "true".to_string(),
            };
            format!(
                ", pg_catalog.count(CASE WHEN {stored} IS NOT DISTINCT FROM {text} THEN NULL WHEN {otherwise} THEN true END)"
            )
        });
        let query = format!(
            "SELECT ARRAY[pg_catalog.count(*){}] FROM {from}",
            String::from_iter(differences)
        );
        let TableRows { name, missing, .. } = &self.counts;
        let counts: Vec<i64> =
            writer.query_one_scalar(&query, &[]).await.map_err(row_error(name))?;
        let mut counts = counts.into_iter().map(i64::unsigned_abs);
        let rows = counts.next().unwrap_or_default();
        if rows != *missing {
            let name = sanitize(name);
            return Err(Error::integrity(format!(
                "no row was added: {name} would have {rows} of {missing} missing rows"
            )));
        }
        let changed = self.written().zip(counts).filter(|(_, rows)| *rows > 0);
        Ok(changed.map(|((_, pair), rows)| changed_values(name, rows, &pair.live)).collect())
    }

    /// Inserts the staged rows, except those that a client has inserted meanwhile, and compares what
    /// the live table has stored with the backup.
    pub async fn insert(&mut self, writer: &Session) -> Result<()> {
        let live = self.live.quoted_name();
        let staged = &self.name;
        let has_key = self.has_staged_key();
        let columns = self.column_list();
        let forget = format!(
            "DELETE FROM {staged} m WHERE EXISTS (SELECT FROM {live} l WHERE {has_key} OFFSET 0)"
        );
        writer.execute(&forget, &[]).await.map_err(row_error(&self.counts.name))?;
        let insert = format!(
            "INSERT INTO {live} ({columns}) OVERRIDING SYSTEM VALUE SELECT {columns} FROM {staged}"
        );
        let inserted = writer.execute(&insert, &[]).await.map_err(row_error(&self.counts.name))?;
        self.counts.missing = inserted;
        let both = format!("{staged} m JOIN {live} l ON {has_key}");
        let problems = self.compare_values(writer, "l", &both).await?;
        if problems.is_empty() { Ok(()) } else { Err(rows_do_not_fit(&problems)) }
    }

    pub fn notes(&self) -> Vec<String> {
        let name = &self.counts.name;
        let added = Vec::from_iter(self.added_columns().map(|column| column.name.as_str()));
        let dropped = Vec::from_iter(self.dropped.iter().map(|column| column.name.as_str()));
        let mut notes = column_notes(name, &added, &dropped);
        notes.extend(self.written().filter_map(|(_, pair)| {
            Some(changed_type_note(name, &pair.live, pair.former_kind.as_ref()?, &pair.kind))
        }));
        if !self.live.key.is_primary {
            notes.push(unique_key_note(name, &self.live.key.name));
        }
        if !self.live.hooks.is_empty() {
            let hooks = Vec::from_iter(self.live.hooks.iter().map(|hook| sanitize(hook)));
            notes.push(format!(
                "the rows of {} are added as they were, without firing {}",
                sanitize(name),
                hooks.join(", ")
            ));
        }
        notes
    }
}
