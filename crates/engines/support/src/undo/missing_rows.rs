//! Adds to live tables the rows that only a backup has. They are saved as deleted rows, and then
//! reverted. Where an undo would keep a row, no row is added at all.
//!
//! A *parent* is the row that a foreign key refers to. The user *names* the tables to restore.

use super::{
    attempt::Attempt,
    context::{Context, Excluded, Mode},
    difference::{ChangeReader, Phase},
    errors::{BY_HAND, busy, cannot_undo, unfit_rows},
    live::{Constraint, ForeignKey, LiveTables},
    pairing::Pairing,
    parents::ParentComparison,
    rows::{BATCH_BYTES, BATCH_ROWS, Row, RowFile, select, size},
    rule::Reason,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, extract::MissingRowsSpec, files, progress::Progress};
use mainstay_model::{
    backup_contents::{MissingRows, TableRows},
    change::{UndoCounts, UndoneRows},
    error::sanitize,
    text::pluralize,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const UNCHECKED: &str =
    "constraints and conversions are checked when the rows are added, and may still refuse them";

/// The instance with the backup. Tables and foreign keys have the indexes of the [`LiveTables`].
#[async_trait]
pub trait Backup: Send {
    /// Passes on all rows of a table, with the values of its [`Pairing::sources`].
    async fn read_rows(&mut self, table: usize, finder: &mut RowFinder<'_>) -> Result<()>;

    /// Like [`LiveTables::read_parents`].
    async fn read_parents(
        &mut self,
        key: usize,
        columns: &[String],
        values: &[&Row],
    ) -> Result<Vec<Option<Row>>>;
}

/// Saves the rows of one table whose keys the live table lacks.
pub struct RowFinder<'a> {
    live: &'a mut dyn LiveTables,
    table: usize,
    progress: &'a Progress,
    file: RowFile,
    batch: Vec<Row>,
    bytes: usize,
    counts: TableRows,
}

impl RowFinder<'_> {
    pub async fn push(&mut self, row: Row) -> Result<()> {
        self.bytes += size(&row);
        self.batch.push(row);
        if self.batch.len() < BATCH_ROWS && self.bytes < BATCH_BYTES {
            return Ok(());
        }
        self.flush().await
    }

    async fn flush(&mut self) -> Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let found = self.live.read(self.table, &[], &Vec::from_iter(&self.batch)).await?;
        self.counts.in_backup += self.batch.len() as u64;
        for (row, _) in self.batch.drain(..).zip(found).filter(|(_, live)| live.is_none()) {
            self.file.push(row.iter().map(Option::as_deref))?;
            self.counts.missing += 1;
        }
        self.bytes = 0;
        let TableRows { name, in_backup, missing } = &self.counts;
        let name = sanitize(name);
        self.progress.start_phase(&format!("{name}: {in_backup} rows compared, {missing} missing"));
        Ok(())
    }
}

/// A directory that is deleted when this is dropped.
struct TemporaryDir(PathBuf);

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        // What stays is deleted with the backup's node.
        let _ = files::remove_dir_all(&self.0);
    }
}

pub struct Restore<'a> {
    pub source: &'a Node,
    pub spec: &'a MissingRowsSpec,
    pub tables: Vec<Pairing>,
    /// The comparison for each foreign key whose parents' keys may have been used again.
    pub parents: Vec<Option<ParentComparison>>,
    /// Whether the rows are inserted, in a transaction that stays open, or only counted.
    pub inserts: bool,
    pub progress: &'a Progress,
}

impl Restore<'_> {
    pub async fn run(
        self,
        live: &mut dyn LiveTables,
        backup: &mut dyn Backup,
    ) -> Result<MissingRows> {
        let dir = TemporaryDir(self.source.paths.run.join(format!("{}_rows", self.spec.stage)));
        self.source.put_dir(&dir.0).await?;
        self.run_in(&dir.0, live, backup).await.map_err(unfit_rows)
    }

    async fn run_in(
        mut self,
        dir: &Path,
        live: &mut dyn LiveTables,
        backup: &mut dyn Backup,
    ) -> Result<MissingRows> {
        let progress = self.progress;
        let mut found = MissingRows::default();
        let mut problems = vec![];
        for (table, pairing) in self.tables.iter_mut().enumerate() {
            let file = RowFile::create(&Phase::Deleted.path(dir, table))?;
            let counts = TableRows { name: pairing.name.clone(), ..TableRows::default() };
            let batch = vec![];
            let mut finder =
                RowFinder { live: &mut *live, table, progress, file, batch, bytes: 0, counts };
            backup.read_rows(table, &mut finder).await?;
            finder.flush().await?;
            finder.file.close()?;
            pairing.saved.rows[Phase::Deleted as usize] = finder.counts.missing;
            if finder.counts.missing > 0 {
                found.notes.append(&mut pairing.notes);
                problems.append(&mut pairing.problems);
            }
            found.tables.push(finder.counts);
        }
        let saved = self.tables.iter().map(|pairing| pairing.saved.clone()).collect();
        let context = Context::new(saved, live.foreign_keys(), Mode::Add, dir, progress);
        progress.start_phase("checking the foreign keys");
        for key in 0..context.keys.len() {
            problems.extend(self.check_parents(&context, key, live, backup).await?);
        }
        require_none(&problems)?;
        let counts = match self.inserts {
            true => self.insert(&context, live).await?,
            false => {
                let announce = |table: &TableRows| UndoneRows {
                    name: table.name.clone(),
                    restored: table.missing,
                    ..UndoneRows::default()
                };
                let tables = found.tables.iter().map(announce).collect();
                let mut counts = UndoCounts { tables, notes: vec![] };
                live.finish(&mut counts).await?;
                counts.notes.extend((!found.is_empty()).then(|| UNCHECKED.into()));
                counts
            }
        };
        // A client may have inserted some of the keys meanwhile.
        for (table, rows) in found.tables.iter_mut().zip(&counts.tables) {
            table.missing = rows.restored;
        }
        found.notes.extend(counts.notes);
        Ok(found)
    }

    /// Describes the missing rows whose live parents may be other rows than in the backup, and those
    /// whose parents are neither live nor in a named table.
    async fn check_parents(
        &mut self,
        context: &Context<'_>,
        index: usize,
        live: &mut dyn LiveTables,
        backup: &mut dyn Backup,
    ) -> Result<Vec<String>> {
        let key = &context.keys[index];
        let Some((table, columns)) = &key.child else { return Ok(vec![]) };
        let mut comparison =
            self.parents[index].take().filter(|_| !self.spec.allow_changed_parents);
        let compared = comparison.as_ref().map_or(vec![], |found| found.columns.clone());
        let mut orphans: u64 = 0;
        let mut reader = ChangeReader::open(context.dir, *table, Phase::Deleted)?;
        while let Some(batch) = reader.next_batch()? {
            let mut children: BTreeMap<Row, u64> = BTreeMap::new();
            for values in batch.iter().map(|change| select(change.row(), columns)) {
                if !values.contains(&None) {
                    *children.entry(values).or_default() += 1;
                }
            }
            let values = Vec::from_iter(children.keys());
            if values.is_empty() {
                continue;
            }
            let parents = live.read_parents(index, &compared, &values).await?;
            let mut originals = vec![].into_iter();
            if comparison.is_some() && parents.iter().any(Option::is_some) {
                originals = backup.read_parents(index, &compared, &values).await?.into_iter();
            }
            for (rows, parent) in children.values().zip(parents) {
                let original = originals.next().flatten();
                match (parent, &mut comparison) {
                    (Some(parent), Some(found)) => found.compare(*rows, &parent, original.as_ref()),
                    (None, _) if key.parent.is_none() => orphans += rows,
                    _ => {}
                }
            }
        }
        let name = &self.tables[*table].name;
        let changed = comparison.and_then(|found| found.problem(name, &key.parent_name));
        Ok((orphans > 0).then(|| self.orphans(key, orphans)).into_iter().chain(changed).collect())
    }

    async fn insert(&self, context: &Context<'_>, live: &mut dyn LiveTables) -> Result<UndoCounts> {
        let mut attempt = Attempt::run(context, live, &Excluded::default()).await?;
        let mut refused: BTreeMap<(usize, Constraint), u64> = BTreeMap::new();
        for (table, constraint) in attempt.refusals() {
            *refused.entry((table, constraint.clone())).or_default() += 1;
        }
        for (table, key, rows) in attempt.deferred_conflicts(live).await? {
            refused.insert((table, Constraint::Unique(key)), rows);
        }
        let describe = |((table, constraint), rows): ((usize, Constraint), u64)| {
            describe_refusal(&self.tables[table].name, &constraint, rows)
        };
        require_none(&Vec::from_iter(refused.into_iter().map(describe)))?;
        let mut orphans: BTreeMap<usize, u64> = BTreeMap::new();
        let mut has_new_parent = false;
        let checking = attempt.suspects.check(live, |_, key, reason| match reason {
            Reason::HasOtherParent(_) => has_new_parent = true,
            _ => *orphans.entry(key).or_default() += 1,
        });
        checking.await?;
        if has_new_parent {
            return Err(busy("a client has just taken the key of a missing parent"));
        }
        let describe = |(key, rows): (usize, u64)| self.orphans(&context.keys[key], rows);
        require_none(&Vec::from_iter(orphans.into_iter().map(describe)))?;
        attempt.finish(live).await
    }

    /// Describes rows whose parents are missing.
    fn orphans(&self, key: &ForeignKey, rows: u64) -> String {
        let parent = sanitize(&key.parent_name);
        let way_out = match key.parent {
            Some(_) => "insert those rows first, or drop the foreign key".to_string(),
            None => format!("add {parent} to the tables"),
        };
        format!(
            "{parent} lacks the parent of {} of {} (foreign key {}), so {way_out}",
            pluralize(rows, "row"),
            sanitize(key.child.as_ref().map_or("", |(table, _)| &self.tables[*table].name)),
            sanitize(&key.name)
        )
    }
}

fn describe_refusal(table: &str, constraint: &Constraint, rows: u64) -> String {
    let table = sanitize(table);
    let rows = pluralize(rows, "missing row");
    let name = sanitize(&constraint.to_string());
    match constraint {
        Constraint::Unique(_) => format!(
            "other rows of {table} now have the values of {rows} in {name}, so change those first, or {BY_HAND}"
        ),
        Constraint::Other(_) => format!("{name} of {table} refuses {rows}"),
    }
}

fn require_none(problems: &[String]) -> Result<()> {
    if problems.is_empty() { Ok(()) } else { Err(cannot_undo(problems.join("; "))) }
}
