//! Collects the missing rows of one table in a temporary table, and inserts them from there.
//!
//! The backup's rows arrive in batches, in the types of the backup. A checksum shows that they have
//! arrived unchanged. After the insert, the stored rows are compared with them once more.

use super::{
    super::{
        checksum::sum_expression,
        qualified_name,
        rows::{self, RowWriter, backup_read_error},
    },
    ACTION, number, numbers, row_error,
    table::{Column, LiveTable, read_columns},
    triggers,
};
use crate::connect::{Session, ident};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_engine_support::tables::missing_rows::{
    changed_type_note, changed_values, column_notes, key_not_in_backup, renamed_column,
    required_column, rows_do_not_fit, unique_key_note,
};
use mainstay_model::{Error, backup_contents::TableRows, error::sanitize};

/// The first column of a temporary table, as the server may require a primary key.
pub(super) const ROW_NUMBER: &str = "mainstay_row BIGINT AUTO_INCREMENT PRIMARY KEY";
/// An `INSERT` may keep clients from taking auto-increment numbers, so each is short.
const ROWS_PER_INSERT: u64 = 5000;

pub(super) struct StagedTable {
    pub live: LiveTable,
    /// The quoted name of the temporary table.
    pub name: String,
    /// The quoted name of the temporary table for one batch.
    batch: String,
    /// The columns that have values in the backup.
    former: Vec<Column>,
    pub counts: TableRows,
}

fn is_same_name(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}

fn column_list<'a>(columns: impl Iterator<Item = &'a Column>) -> String {
    Vec::from_iter(columns.map(|column| ident(&column.name))).join(", ")
}

impl StagedTable {
    /// `prefix` begins the names of the temporary tables.
    pub async fn new(backup: &mut Session, live: LiveTable, prefix: &str) -> Result<StagedTable> {
        let mut former = read_columns(backup, &live.table).await?;
        former.retain(|column| !column.is_generated);
        let table = StagedTable {
            name: qualified_name(&live.table.schema, &format!("{prefix}_missing")),
            batch: qualified_name(&live.table.schema, &format!("{prefix}_batch")),
            counts: TableRows { name: live.table.full(), ..TableRows::default() },
            former,
            live,
        };
        if let Some(key) = table.live.key.columns.iter().find(|key| table.value(key).is_none()) {
            return Err(key_not_in_backup(&table.counts.name, key));
        }
        Ok(table)
    }

    fn former_column(&self, name: &str) -> Option<&Column> {
        self.former.iter().find(|column| is_same_name(&column.name, name))
    }

    /// The live columns that get the backup's values.
    fn written(&self) -> impl Iterator<Item = &Column> {
        let columns = self.live.columns.iter();
        columns.filter(|column| !column.is_generated && self.former_column(&column.name).is_some())
    }

    /// The live columns that get their defaults.
    fn added(&self) -> impl Iterator<Item = &Column> {
        let columns = self.live.columns.iter();
        columns.filter(|column| !column.is_generated && self.former_column(&column.name).is_none())
    }

    /// The columns that only the backup has.
    fn dropped(&self) -> impl Iterator<Item = &Column> {
        let live = &self.live.columns;
        self.former.iter().filter(|old| !live.iter().any(|new| is_same_name(&new.name, &old.name)))
    }

    /// Returns the value of the staged row `m` for a live column, if the backup has one.
    pub fn value(&self, name: &str) -> Option<String> {
        let column = self.written().find(|column| is_same_name(&column.name, name))?;
        Some(column.comparable(&format!("m.{}", ident(name))))
    }

    /// Returns the condition that the live row `l` has the values of the staged row `m` in these
    /// columns, if the backup has all of them.
    pub fn has_values(&self, columns: &[String]) -> Option<String> {
        let equal = |name: &String| Some(format!("l.{} = {}", ident(name), self.value(name)?));
        Some(columns.iter().map(equal).collect::<Option<Vec<_>>>()?.join(" AND "))
    }

    fn has_key(&self) -> String {
        self.has_values(&self.live.key.columns).unwrap_or_default()
    }

    /// Returns the join of each staged row `m` with its live row `l`.
    pub fn with_live_rows(&self) -> String {
        format!("{} m STRAIGHT_JOIN {} l ON {}", self.name, self.live.quoted_name(), self.has_key())
    }

    /// Returns the rest of a query for the rows `m` of `table` that the live table lacks.
    fn lacking(&self, table: &str) -> String {
        let first = self.live.key.columns.first().map(|name| ident(name)).unwrap_or_default();
        let live = self.live.quoted_name();
        format!("FROM {table} m LEFT JOIN {live} l ON {} WHERE l.{first} IS NULL", self.has_key())
    }

    /// Reads all rows of the backup, and keeps those that the live table lacks.
    pub async fn fill(
        &mut self,
        backup: &mut Session,
        cluster: &mut Session,
        target: &Node,
        progress: &Progress,
    ) -> Result<()> {
        let database = &self.live.table.schema;
        let table = &self.live.table.name;
        let definitions = String::from_iter(
            self.former.iter().map(|c| format!(", {} {} NULL", ident(&c.name), c.definition())),
        );
        let create = |name: &str| {
            format!("CREATE TEMPORARY TABLE {name} ({ROW_NUMBER}{definitions}) ENGINE = InnoDB")
        };
        let reset = "SET @mainstay_rows = 0, @mainstay_sum = CAST(0 AS DECIMAL(65))".to_string();
        cluster.run_all(ACTION, &[create(&self.name), create(&self.batch), reset]).await?;
        let mut columns = rows::read_columns(backup, database, table).await?;
        columns.retain(|column| !column.is_generated);
        let sum = format!("COALESCE({}, 0)", sum_expression(&columns));
        let values = Vec::from_iter(self.former.iter().map(|c| format!("m.{}", ident(&c.name))));
        // Each batch is added to the count and the checksum, and only its missing rows are kept.
        let after_batch = [
            format!(
                "SELECT @mainstay_rows + COUNT(*), @mainstay_sum + {sum} INTO @mainstay_rows, @mainstay_sum FROM {}",
                self.batch
            ),
            format!(
                "INSERT INTO {} ({}) SELECT {} {}",
                self.name,
                column_list(self.former.iter()),
                values.join(", "),
                self.lacking(&self.batch)
            ),
            format!("TRUNCATE {}", self.batch),
        ];
        let mut writer = RowWriter {
            read_error: backup_read_error,
            session: &mut *cluster,
            target,
            table: self.batch.clone(),
        };
        writer.copy_batches(backup, database, table, &after_batch, progress).await?;
        let total = format!("SELECT COUNT(*), {sum} FROM {}", self.live.quoted_name());
        let arrived =
            "SELECT CAST(@mainstay_rows AS DECIMAL(65)), CAST(@mainstay_sum AS DECIMAL(65))";
        if backup.rows(ACTION, &total).await? != cluster.rows(ACTION, arrived).await? {
            return Err(Error::integrity(format!(
                "no row was added: the cluster would store other values for {} than the backup has",
                sanitize(&self.counts.name)
            )));
        }
        self.counts.in_backup = number(cluster, "SELECT CAST(@mainstay_rows AS UNSIGNED)").await?;
        self.counts.missing =
            number(cluster, &format!("SELECT COUNT(*) FROM {}", self.name)).await?;
        Ok(())
    }

    /// Returns a sentence for each column that cannot take the staged rows.
    pub fn column_problems(&self) -> Vec<String> {
        let required = self.added().filter(|column| column.is_required);
        let required = required.map(|column| required_column(&self.counts.name, &column.name));
        let renamed = self.dropped().filter_map(|old| {
            let new = self.added().find(|new| new.kind == old.kind)?;
            Some(renamed_column(&self.counts.name, &old.name, &new.name))
        });
        renamed.chain(required).collect()
    }

    /// Inserts the staged rows, except those that a client has inserted meanwhile.
    pub async fn insert(&mut self, cluster: &mut Session, server: &str) -> Result<()> {
        let failed = |e: sqlx::Error| row_error(server, &self.counts.name, &e);
        // `DELETE` with a join would lock the live rows.
        let present = format!("SELECT m.mainstay_row FROM {}", self.with_live_rows());
        let present =
            Vec::from_iter(cluster.rows(ACTION, &present).await?.concat().into_iter().flatten());
        for numbers in present.chunks(ROWS_PER_INSERT as usize) {
            let forget =
                format!("DELETE FROM {} WHERE mainstay_row IN ({})", self.name, numbers.join(", "));
            cluster.run(ACTION, &forget).await?;
        }
        let last = number(cluster, &format!("SELECT MAX(mainstay_row) FROM {}", self.name)).await?;
        let columns = column_list(self.written());
        let mut writes = triggers::count_writes(cluster).await?;
        let mut inserted = 0;
        for first in (1..=last).step_by(ROWS_PER_INSERT as usize) {
            let insert = format!(
                "INSERT INTO {} ({columns}) SELECT {columns} FROM {} WHERE mainstay_row >= {first} AND mainstay_row < {}",
                self.live.quoted_name(),
                self.name,
                first + ROWS_PER_INSERT
            );
            inserted += cluster.try_execute(&insert).await.map_err(failed)?;
            // The `INSERT` itself counts once. Any further write comes from a trigger.
            writes += 1;
            if !self.live.triggers.is_empty() && triggers::count_writes(cluster).await? != writes {
                let problem = triggers::problem(&self.counts.name, &self.live.triggers);
                return Err(rows_do_not_fit(&[problem]));
            }
        }
        self.counts.missing = inserted;
        Ok(())
    }

    /// Compares what the live table has stored with the backup, and describes each difference.
    pub async fn differences(&self, cluster: &mut Session) -> Result<Vec<String>> {
        let sums = String::from_iter(self.written().map(|column| {
            let [live, staged] =
                ["l", "m"].map(|row| column.exact(&format!("{row}.{}", ident(&column.name))));
            format!(", SUM(NOT ({live} <=> {staged}))")
        }));
        let query = format!("SELECT COUNT(*){sums} FROM {}", self.with_live_rows());
        let mut counts = numbers(cluster, &query).await?.into_iter();
        let TableRows { name, missing, .. } = &self.counts;
        let mut problems = vec![];
        if counts.next() != Some(*missing) {
            problems.push(format!("{} would store the rows under other keys", sanitize(name)));
        }
        let changed = self.written().zip(counts).filter(|(_, rows)| *rows > 0);
        problems.extend(changed.map(|(column, rows)| changed_values(name, rows, &column.name)));
        if !problems.is_empty() && !self.live.triggers.is_empty() {
            let advice = triggers::advice(&self.live.triggers);
            problems.push(format!("if a trigger is the cause, {advice}"));
        }
        Ok(problems)
    }

    /// Returns a sentence for each trigger whose text shows that it would write.
    pub fn trigger_problems(&self) -> Vec<String> {
        let writing = self.live.triggers.iter().filter(|trigger| trigger.may_write());
        let problem = |trigger| triggers::problem(&self.counts.name, std::slice::from_ref(trigger));
        writing.map(problem).collect()
    }

    pub fn notes(&self) -> Vec<String> {
        let name = &self.counts.name;
        let added = Vec::from_iter(self.added().map(|column| column.name.as_str()));
        let dropped = Vec::from_iter(self.dropped().map(|column| column.name.as_str()));
        let mut notes = column_notes(name, &added, &dropped);
        notes.extend(self.written().filter_map(|column| {
            let former = self.former_column(&column.name).filter(|old| old.kind != column.kind)?;
            Some(changed_type_note(name, &column.name, &former.kind, &column.kind))
        }));
        if !self.live.has_primary_key() {
            notes.push(unique_key_note(name, &self.live.key.name));
        }
        if !self.live.triggers.is_empty() {
            notes.push(format!(
                "the triggers of {} fire, and no row is added if one of them changes any data ({})",
                sanitize(name),
                triggers::names(&self.live.triggers)
            ));
        }
        notes
    }
}
