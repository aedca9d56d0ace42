//! Applies the rule to all saved rows, in batches.
//!
//! Foreign keys are checked after all writes, so the order of the tables and cycles do not matter.
//! If a written row breaks one, the transaction begins again, and leaves that row as it is. The same
//! happens if a row with a changed key was deleted, and could not be inserted under its former key.

use super::{
    cannot_undo,
    difference::{ChangeReader, Phase, SavedTable, saved_tables},
    display::RowList,
    live::{ForeignKey, LiveTables, Write},
    rows::{Row, RowFile, RowReader, decode, select},
    rule::{Decision, Reason, RowChange},
};
use mainstay_drivers::{Result, changes::KEPT_FILE, files, progress::Progress};
use mainstay_model::{
    Error,
    change::{self, UndoCounts, UndoneRows},
    error::sanitize,
};
use std::{
    collections::{BTreeMap, HashSet},
    hash::{BuildHasher, RandomState},
    path::{Path, PathBuf},
};

const BATCH_ROWS: usize = 5000;
const BATCH_BYTES: usize = 4 << 20;
/// Each attempt follows the foreign keys one step further from a row that has to stay.
const MAX_ATTEMPTS: usize = 20;
/// Finding a row that a constraint refuses takes statements of its own.
const MAX_REFUSED_ROWS: usize = 2000;

/// Counts what [`revert`] would do, apart from the rows that constraints make it keep.
pub async fn count(
    live: &mut dyn LiveTables,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    let context = Context::open(live, dir, progress).await?;
    let mut excluded = Excluded::default();
    let mut attempt = Attempt::run(&context, live, &excluded).await?;
    if attempt.exclude_moved(&mut excluded) {
        drop(attempt);
        attempt = Attempt::run(&context, live, &excluded).await?;
    }
    attempt.finish()
}

/// Reverts the saved rows, and leaves the transaction open.
pub async fn revert(
    live: &mut dyn LiveTables,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    let context = Context { is_writing: true, ..Context::open(live, dir, progress).await? };
    let mut excluded = Excluded::default();
    for _ in 0..MAX_ATTEMPTS {
        live.begin().await?;
        let mut attempt = Attempt::run(&context, live, &excluded).await?;
        let has_moved = attempt.exclude_moved(&mut excluded);
        if !attempt.exclude_violations(live, &mut excluded).await? && !has_moved {
            live.finish().await?;
            return attempt.finish();
        }
    }
    Err(cannot_undo("later rows depend on its rows through too long a chain of foreign keys"))
}

struct Context<'a> {
    tables: Vec<SavedTable>,
    /// The [`SavedTable::stamps`] of each table.
    stamps: Vec<Vec<usize>>,
    keys: Vec<ForeignKey>,
    dir: &'a Path,
    progress: &'a Progress,
    hasher: RandomState,
    is_writing: bool,
}

impl<'a> Context<'a> {
    async fn open(
        live: &mut dyn LiveTables,
        dir: &'a Path,
        progress: &'a Progress,
    ) -> Result<Self> {
        let tables = saved_tables(dir)?;
        let keys = live.open(&tables).await?;
        let stamps = tables.iter().map(SavedTable::stamps).collect();
        let hasher = RandomState::new();
        Ok(Context { tables, stamps, keys, dir, progress, hasher, is_writing: false })
    }

    /// Hashes the values by which a row is recognised under another key: all but its key and stamps.
    /// Returns `None` if the table has no such columns.
    fn content_hash(&self, table: usize, row: &Row) -> Option<u64> {
        let key = &self.tables[table].key;
        let is_content =
            |index: &usize| !key.contains(index) && !self.stamps[table].contains(index);
        let content = Vec::from_iter((0..row.len()).filter(is_content).map(|index| &row[index]));
        (!content.is_empty()).then(|| self.hasher.hash_one((table, content)))
    }

    /// The file with the values that have to be checked for one foreign key.
    fn suspects_path(&self, key: usize) -> PathBuf {
        self.dir.join(format!("suspects.{key}"))
    }
}

/// The rows that a foreign key keeps from being reverted. It takes two bytes for each saved row.
#[derive(Default)]
struct Excluded {
    reasons: Vec<Reason>,
    /// The index of each row's reason plus 1, by the row's number.
    rows: Vec<u16>,
    /// The content of the deleted rows that do not come back. An inserted row with it stays.
    lost: HashSet<u64>,
}

impl Excluded {
    fn get(&self, number: usize) -> Option<&Reason> {
        self.reasons.get(usize::from(*self.rows.get(number)?).checked_sub(1)?)
    }

    fn add(&mut self, number: usize, reason: Reason) {
        let index = self.reasons.iter().position(|known| *known == reason).unwrap_or_else(|| {
            self.reasons.push(reason);
            self.reasons.len() - 1
        });
        self.rows.resize(self.rows.len().max(number + 1), 0);
        self.rows[number] = index as u16 + 1;
    }
}

/// A saved row, and its live state.
struct Item {
    /// Its place among the saved rows of all tables.
    number: usize,
    change: RowChange,
    now: Option<Row>,
}

impl Item {
    /// The row after it was reverted.
    fn reverted(&self) -> Option<Row> {
        let before = self.change.before()?;
        let mut row = self.now.as_ref().unwrap_or(before).clone();
        self.change.columns().into_iter().for_each(|index| row[index].clone_from(&before[index]));
        Some(row)
    }
}

/// Rows that are written by one statement. Only an update has `columns`.
struct Statement {
    table: usize,
    phase: Phase,
    columns: Vec<usize>,
    items: Vec<Item>,
}

/// The end of a foreign key at which a row was written.
#[derive(Clone, Copy, PartialEq)]
enum Side {
    Child,
    Parent,
}

/// One pass over the saved rows.
struct Attempt<'a> {
    context: &'a Context<'a>,
    counts: Vec<UndoneRows>,
    kept: RowList,
    /// For each foreign key, the values that a write has given to a child or taken from a parent.
    suspects: Vec<RowFile>,
    /// The hashes of the keys by which a child would get a new row in place of its deleted parent.
    replaced_parents: HashSet<u64>,
    /// The content of the deleted rows that do not come back, in tables with deleted inserts.
    lost: HashSet<u64>,
    /// The single rows that a constraint has refused, each with its name.
    refused: Vec<(Statement, String)>,
}

impl<'a> Attempt<'a> {
    async fn run(
        context: &'a Context<'a>,
        live: &mut dyn LiveTables,
        excluded: &Excluded,
    ) -> Result<Attempt<'a>> {
        let new_counts = |t: &SavedTable| UndoneRows { name: t.name.clone(), ..Default::default() };
        let suspects = (0..context.keys.len()).map(|k| RowFile::create(&context.suspects_path(k)));
        let mut attempt = Attempt {
            context,
            counts: context.tables.iter().map(new_counts).collect(),
            kept: RowList::create(&context.dir.join(KEPT_FILE))?,
            suspects: suspects.collect::<Result<_>>()?,
            replaced_parents: HashSet::new(),
            lost: HashSet::new(),
            refused: vec![],
        };
        let mut number = 0;
        for phase in Phase::ALL {
            for table in 0..context.tables.len() {
                let mut reader = ChangeReader::open(context.dir, table, phase)?;
                while let Some(batch) = next_batch(&mut reader)? {
                    let rows = Vec::from_iter(batch.iter().map(RowChange::row));
                    let now = live.read(table, &rows).await?;
                    if now.len() != batch.len() {
                        return Err(Error::internal("not every live row was looked up"));
                    }
                    let items = (number..).zip(batch.into_iter().zip(now));
                    let items = items.map(|(number, (change, now))| Item { number, change, now });
                    let items = Vec::from_iter(items);
                    number += items.len();
                    for statement in attempt.decide(table, phase, items, excluded)? {
                        attempt.write(live, statement).await?;
                    }
                    let rows = change::count(number as u64, "row");
                    context.progress.start_phase(&format!("{rows} compared"));
                }
            }
        }
        attempt.retry_refused(live).await?;
        Ok(attempt)
    }

    /// Lists the rows that stay, and returns the statements for the others.
    fn decide(
        &mut self,
        table: usize,
        phase: Phase,
        items: Vec<Item>,
        excluded: &Excluded,
    ) -> Result<Vec<Statement>> {
        let mut by_columns: BTreeMap<Vec<usize>, Vec<Item>> = BTreeMap::new();
        let context = self.context;
        let stamps = &context.stamps[table];
        let is_moved = |item: &Item| {
            let hash = || context.content_hash(table, item.change.row());
            !excluded.lost.is_empty() && hash().is_some_and(|hash| excluded.lost.contains(&hash))
        };
        for item in items {
            match (item.change.decide(item.now.as_ref(), stamps), excluded.get(item.number)) {
                (Decision::Nothing, _) => self.counts[table].unchanged += 1,
                (Decision::Keep(reason), _) => self.keep(table, &item, &reason)?,
                (_, Some(reason)) => self.keep(table, &item, reason)?,
                (Decision::Delete, _) if is_moved(&item) => {
                    self.keep(table, &item, &Reason::KeepsNewKey)?;
                }
                (Decision::Update(columns), _) => by_columns.entry(columns).or_default().push(item),
                (Decision::Insert | Decision::Delete, _) => {
                    by_columns.entry(vec![]).or_default().push(item);
                }
            }
        }
        let statement = |(columns, items)| Statement { table, phase, columns, items };
        Ok(by_columns.into_iter().map(statement).collect())
    }

    fn keep(&mut self, table: usize, item: &Item, reason: &Reason) -> Result<()> {
        self.counts[table].kept += 1;
        if let (RowChange::Deleted(row), 1..) = (&item.change, self.counts[table].removed) {
            self.lost.extend(self.context.content_hash(table, row));
        }
        if *reason == Reason::HasSuccessor {
            for (index, key) in self.context.keys.iter().enumerate() {
                if let Some((_, columns)) = key.parent.as_ref().filter(|(t, _)| *t == table) {
                    let values = select(item.change.row(), columns);
                    self.replaced_parents.insert(self.context.hasher.hash_one((index, &values)));
                }
            }
        }
        let names = self.context.tables[table].names();
        self.kept.push(&names.show(&item.change, item.now.as_ref(), Some(reason)))
    }

    /// Writes the rows. If a constraint refuses them, it halves them until it has single rows.
    async fn write(&mut self, live: &mut dyn LiveTables, statement: Statement) -> Result<()> {
        let mut pending = vec![statement];
        while let Some(mut statement) = pending.pop() {
            match self.try_write(live, &statement).await? {
                None => self.record(&statement)?,
                Some(constraint) if self.refused.len() >= MAX_REFUSED_ROWS => {
                    return Err(cannot_undo(format!(
                        "{} of {} refuses the earlier values of more than {MAX_REFUSED_ROWS} rows",
                        sanitize(&constraint),
                        sanitize(&self.context.tables[statement.table].name)
                    )));
                }
                Some(constraint) if statement.items.len() == 1 => {
                    self.refused.push((statement, constraint));
                }
                Some(_) => {
                    let items = statement.items.split_off(statement.items.len() / 2);
                    let columns = statement.columns.clone();
                    pending.push(Statement { items, columns, ..statement });
                    pending.push(statement);
                }
            }
        }
        Ok(())
    }

    /// Runs one statement, and makes sure that the table has stored what it was given.
    async fn try_write(
        &self,
        live: &mut dyn LiveTables,
        statement: &Statement,
    ) -> Result<Option<String>> {
        if !self.context.is_writing {
            return Ok(None);
        }
        let Statement { table, phase, columns, items } = statement;
        let write = match phase {
            Phase::Inserted => Write::Delete,
            Phase::Updated => Write::Update(columns),
            Phase::Deleted => Write::Insert,
        };
        let rows = Vec::from_iter(items.iter().map(|item| item.change.row()));
        if let Some(constraint) = live.write(*table, write, &rows).await? {
            return Ok(Some(constraint));
        }
        let stored = live.read(*table, &rows).await?;
        let stamps = &self.context.stamps[*table];
        let is_reverted = |(item, now): (&Item, &Option<Row>)| {
            item.change.decide(now.as_ref(), stamps) == Decision::Nothing
        };
        if stored.len() == items.len() && items.iter().zip(&stored).all(is_reverted) {
            return Ok(None);
        }
        let name = sanitize(&self.context.tables[*table].name);
        Err(cannot_undo(format!("{name} would store other values than it had before")))
    }

    /// A refused row may fit after the others were written, as when unique values were shifted.
    async fn retry_refused(&mut self, live: &mut dyn LiveTables) -> Result<()> {
        loop {
            let refused = std::mem::take(&mut self.refused);
            let before = refused.len();
            // Each round goes in the other direction, which resolves a shift in either one.
            for (statement, _) in refused.into_iter().rev() {
                self.write(live, statement).await?;
            }
            if self.refused.len() == before {
                break;
            }
        }
        for (statement, constraint) in std::mem::take(&mut self.refused) {
            self.keep(statement.table, &statement.items[0], &Reason::Refused(constraint))?;
        }
        Ok(())
    }

    /// Counts the written rows, and notes the values that they give to or take from foreign keys.
    fn record(&mut self, statement: &Statement) -> Result<()> {
        let Statement { table, phase, columns, items } = statement;
        let counts = &mut self.counts[*table];
        *match phase {
            Phase::Inserted => &mut counts.removed,
            Phase::Updated => &mut counts.reverted,
            Phase::Deleted => &mut counts.restored,
        } += items.len() as u64;
        for name in columns.iter().map(|index| &self.context.tables[*table].columns[*index]) {
            if !counts.columns.contains(name) {
                counts.columns.push(name.clone());
            }
        }
        let is_written = |(end, key_columns): &&(usize, Vec<usize>)| {
            let is_set =
                *phase != Phase::Updated || columns.iter().any(|c| key_columns.contains(c));
            self.context.is_writing && end == table && is_set
        };
        for (key, file) in self.context.keys.iter().zip(&mut self.suspects) {
            for (side, end) in [(Side::Child, &key.child), (Side::Parent, &key.parent)] {
                let Some((_, key_columns)) = end.as_ref().filter(is_written) else { continue };
                for item in items {
                    let row = if side == Side::Child { item.reverted() } else { item.now.clone() };
                    let values = row.map(|row| select(&row, key_columns));
                    let Some(values) = values.filter(|values| !values.contains(&None)) else {
                        continue;
                    };
                    let origin = (item.number << 1 | side as usize).to_le_bytes();
                    file.push(values.iter().map(Option::as_deref).chain([Some(&origin[..])]))?;
                }
            }
        }
        Ok(())
    }

    /// Excludes the inserted rows that may be lost ones under another key. Returns whether there are
    /// new lost rows.
    fn exclude_moved(&mut self, excluded: &mut Excluded) -> bool {
        let known = excluded.lost.len();
        excluded.lost.extend(self.lost.drain());
        excluded.lost.len() > known
    }

    /// Excludes the written rows that break a foreign key. Returns whether there are any.
    async fn exclude_violations(
        &mut self,
        live: &mut dyn LiveTables,
        excluded: &mut Excluded,
    ) -> Result<bool> {
        std::mem::take(&mut self.suspects).into_iter().try_for_each(RowFile::close)?;
        self.context.progress.start_phase("checking the foreign keys");
        let mut has_violations = false;
        for (index, key) in self.context.keys.iter().enumerate() {
            let mut reader = RowReader::open(&self.context.suspects_path(index))?;
            while let Some(batch) = next_suspects(&mut reader)? {
                let values = Vec::from_iter(batch.iter().map(|(.., values)| values));
                let orphans = live.find_orphans(index, &values).await?;
                if orphans.len() != batch.len() {
                    return Err(Error::internal("not every foreign key was looked up"));
                }
                for ((number, side, values), is_orphan) in batch.into_iter().zip(orphans) {
                    let hash = self.context.hasher.hash_one((index, &values));
                    let reason = match side {
                        Side::Parent if is_orphan => Reason::IsReferredTo,
                        Side::Child if is_orphan => Reason::LacksParent,
                        Side::Child if self.replaced_parents.contains(&hash) => {
                            Reason::HasOtherParent
                        }
                        _ => continue,
                    };
                    excluded.add(number, reason(key.name.clone()));
                    has_violations = true;
                }
            }
        }
        Ok(has_violations)
    }

    fn finish(self) -> Result<UndoCounts> {
        self.kept.close()?;
        for key in 0..self.context.keys.len() {
            files::remove_file(self.context.suspects_path(key))?;
        }
        Ok(UndoCounts { tables: self.counts, notes: vec![] })
    }
}

fn size(row: &Row) -> usize {
    row.iter().flatten().map(Vec::len).sum()
}

/// Collects items until there are enough of them. Returns `None` if there is none.
fn collect_batch<T>(
    mut next: impl FnMut() -> Result<Option<T>>,
    size: impl Fn(&T) -> usize,
) -> Result<Option<Vec<T>>> {
    let mut batch = vec![];
    let mut bytes = 0;
    while batch.len() < BATCH_ROWS && bytes < BATCH_BYTES {
        let Some(item) = next()? else { break };
        bytes += size(&item);
        batch.push(item);
    }
    Ok(Some(batch).filter(|batch| !batch.is_empty()))
}

fn next_batch(reader: &mut ChangeReader) -> Result<Option<Vec<RowChange>>> {
    let both =
        |change: &RowChange| change.before().into_iter().chain(change.after()).map(size).sum();
    collect_batch(|| reader.next(), both)
}

/// Reads what [`Attempt::record`] has noted: a row's number, its side, and the values.
fn next_suspects(reader: &mut RowReader) -> Result<Option<Vec<(usize, Side, Row)>>> {
    let parse = |record: Vec<u8>| {
        let mut values = decode(&record)?;
        let origin = usize::from_le_bytes(values.pop()??.try_into().ok()?);
        Some((origin >> 1, if origin & 1 == 0 { Side::Child } else { Side::Parent }, values))
    };
    let cut_off = || Error::internal("the values of a foreign key are cut off");
    let next = || reader.next()?.map(|record| parse(record).ok_or_else(cut_off)).transpose();
    collect_batch(next, |(.., values)| size(values))
}
