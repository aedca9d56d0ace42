//! One pass over all saved rows, which applies the rule to them in batches.

use super::{
    context::{Context, Excluded, Mode},
    difference::{ChangeReader, Moves, Phase, SavedTable},
    display::RowList,
    errors::{altered_values, cannot_undo},
    exchanges::KeptRows,
    foreign_keys::{Side, Suspects},
    live::{Constraint, LiveTables, Write, Written},
    rows::Row,
    rule::{Decision, Reason, RowChange},
};
use mainstay_drivers::{Result, changes::KEPT_FILE};
use mainstay_model::{
    Error,
    change::{self, UndoCounts, UndoneRows},
    error::sanitize,
};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Finding a row that a constraint refuses takes statements of its own.
const MAX_REFUSED_ROWS: usize = 2000;

/// A saved row, and its live state.
struct Item {
    /// Its place among the saved rows of all tables.
    number: usize,
    change: RowChange,
    now: Option<Row>,
}

/// Rows that are written by one statement. Only an update has `columns`.
struct Statement {
    table: usize,
    phase: Phase,
    columns: Vec<usize>,
    items: Vec<Item>,
}

impl Statement {
    fn write(&self) -> Write<'_> {
        match self.phase {
            Phase::Inserted => Write::Delete,
            Phase::Updated => Write::Update(&self.columns),
            Phase::Deleted => Write::Insert,
        }
    }
}

fn saved_rows(items: &[Item]) -> Vec<&Row> {
    items.iter().map(|item| item.change.row()).collect()
}

/// Fails unless the table has stored these columns of the row as it was given them.
fn require_stored(table: &SavedTable, columns: &[usize], row: &Row, stored: &Row) -> Result<()> {
    let is_altered = |(at, index): &(usize, &usize)| {
        stored.get(*at) != Some(&row[**index]) && !table.computed.contains(index)
    };
    match columns.iter().enumerate().find(is_altered) {
        Some((_, index)) => Err(altered_values(&table.name, &table.columns[*index])),
        None => Ok(()),
    }
}

pub(super) struct Attempt<'a> {
    context: &'a Context<'a>,
    counts: Vec<UndoneRows>,
    kept: Option<RowList>,
    pub suspects: Suspects<'a>,
    /// The content of the deleted rows that do not come back: of those that are known to have a new
    /// key, and of those that may have taken the key of another deleted row.
    pub lost: HashSet<u64>,
    unplaced: HashSet<u64>,
    /// The tables in which a row does not get its earlier state back.
    incomplete: BTreeSet<usize>,
    /// Those rows, for the tables in which rows may have exchanged their keys.
    kept_updates: BTreeMap<usize, KeptRows>,
    /// The keys of the rows that a count would have deleted.
    freed_keys: HashSet<u64>,
    /// The single rows that a constraint has refused.
    refused: Vec<(Statement, Constraint)>,
}

impl<'a> Attempt<'a> {
    pub async fn run(
        context: &'a Context<'a>,
        live: &mut dyn LiveTables,
        excluded: &Excluded,
    ) -> Result<Attempt<'a>> {
        let new_counts = |t: &SavedTable| UndoneRows { name: t.name.clone(), ..Default::default() };
        let kept = || RowList::create(&context.dir.join(KEPT_FILE));
        let mut attempt = Attempt {
            context,
            counts: context.tables.iter().map(new_counts).collect(),
            kept: (context.mode != Mode::Add).then(kept).transpose()?,
            suspects: Suspects::create(&context.keys, context.dir)?,
            lost: HashSet::new(),
            unplaced: HashSet::new(),
            incomplete: BTreeSet::new(),
            kept_updates: BTreeMap::new(),
            freed_keys: HashSet::new(),
            refused: vec![],
        };
        if context.mode != Mode::Count {
            live.begin().await?;
        }
        let mut number = 0;
        for phase in Phase::ALL {
            for table in (0..context.tables.len()).filter(|t| context.tables[*t].has(phase)) {
                let mut batches = ChangeReader::open(context.dir, table, phase)?.read_ahead();
                while let Some(batch) = batches.next().await? {
                    let item = |(number, change)| Item { number, change, now: None };
                    let mut items = Vec::from_iter((number..).zip(batch).map(item));
                    number += items.len();
                    let is_plain =
                        phase == Phase::Updated && !context.tables[table].may_exchange_keys;
                    if is_plain && context.mode == Mode::Revert {
                        items = attempt.revert_untouched(live, table, items).await?;
                    }
                    attempt.read(live, table, &mut items).await?;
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

    /// Most updated rows are still as the change has left them. This sets those back without reading
    /// them, unless a foreign key needs their values. Returns the other rows.
    async fn revert_untouched(
        &mut self,
        live: &mut dyn LiveTables,
        table: usize,
        items: Vec<Item>,
    ) -> Result<Vec<Item>> {
        let mut by_columns: BTreeMap<Vec<usize>, Vec<Item>> = BTreeMap::new();
        for item in items {
            by_columns.entry(item.change.columns()).or_default().push(item);
        }
        let mut others = vec![];
        for (columns, mut items) in by_columns {
            if self.suspects.involves(table, &columns) {
                others.extend(items);
                continue;
            }
            let after = Vec::from_iter(items.iter().filter_map(|item| item.change.after()));
            let is_set = live.compare_and_set(table, &columns, &saved_rows(&items), &after).await?;
            let mut is_set = is_set.into_iter();
            others.extend(items.extract_if(.., |_| is_set.next() != Some(true)));
            if !items.is_empty() {
                self.count(table, Phase::Updated, &columns, items.len());
            }
            // The server would be idle while their many values are freed.
            tokio::task::spawn_blocking(move || drop(items));
        }
        Ok(others)
    }

    async fn read(
        &self,
        live: &mut dyn LiveTables,
        table: usize,
        items: &mut [Item],
    ) -> Result<()> {
        if items.is_empty() {
            return Ok(());
        }
        let context = self.context;
        let count = if context.mode == Mode::Add { 0 } else { context.tables[table].columns.len() };
        let now = live.read(table, &Vec::from_iter(0..count), &saved_rows(items)).await?;
        if now.len() != items.len() {
            return Err(Error::internal("not every live row was looked up"));
        }
        // The server finds a key that differs only in letter case, for example.
        let is_freed = |row: &Row| {
            !self.freed_keys.is_empty() && self.freed_keys.contains(&context.key_hash(table, row))
        };
        for (item, now) in items.iter_mut().zip(now) {
            item.now = now.filter(|row| !is_freed(row));
        }
        Ok(())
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
            context.tables[table].moves == Moves::SameContent
                && !excluded.lost.is_empty()
                && excluded.lost.contains(&context.content_hash(table, item.change.row()))
        };
        // A later write to any column of such a row may belong to the row that had another key.
        let is_entangled = |item: &Item| {
            let content = |row: &Row| context.content_hash(table, row);
            context.tables[table].may_exchange_keys
                && item.now.as_ref().map(content) != item.change.after().map(content)
        };
        for item in items {
            match (item.change.decide(item.now.as_ref(), stamps), excluded.get(item.number)) {
                (Decision::Nothing, _) => self.counts[table].unchanged += 1,
                (Decision::Keep(reason), _) => self.keep(table, &item, &reason)?,
                (_, Some(reason)) => self.keep(table, &item, reason)?,
                (Decision::Update(columns), _) => {
                    if is_entangled(&item) {
                        self.note_incomplete(table, &item.change);
                    }
                    by_columns.entry(columns).or_default().push(item);
                }
                _ if is_moved(&item) => self.keep(table, &item, &Reason::KeepsNewKey)?,
                _ => by_columns.entry(vec![]).or_default().push(item),
            }
        }
        let statement = |(columns, items)| Statement { table, phase, columns, items };
        Ok(by_columns.into_iter().map(statement).collect())
    }

    /// Notes a row that does not get all of its earlier state back.
    fn note_incomplete(&mut self, table: usize, change: &RowChange) {
        self.incomplete.extend(change.before().map(|_| table));
        let is_update = matches!(change, RowChange::Updated { .. });
        if is_update && self.context.tables[table].may_exchange_keys {
            self.kept_updates.entry(table).or_default().add(change);
        }
    }

    fn keep(&mut self, table: usize, item: &Item, reason: &Reason) -> Result<()> {
        self.counts[table].kept += 1;
        self.note_incomplete(table, &item.change);
        if let RowChange::Deleted(row) = &item.change {
            let saved = &self.context.tables[table];
            if saved.moves == Moves::SameContent {
                self.lost.insert(self.context.content_hash(table, row));
            } else if saved.has(Phase::Updated) {
                self.unplaced.insert(self.context.content_hash(table, row));
            }
            let is_replaced = matches!(reason, Reason::HasSuccessor | Reason::Refused(_));
            if is_replaced && self.context.mode != Mode::Count {
                let all = item.change.columns();
                self.suspects.note(table, &all, Side::LostParent, item.number, row)?;
            }
        }
        let Some(kept) = &mut self.kept else { return Ok(()) };
        let names = self.context.tables[table].names();
        kept.push(&names.show(&item.change, item.now.as_ref(), Some(reason)))
    }

    /// Writes the rows. If a constraint refuses them, it halves them until it has single rows.
    async fn write(&mut self, live: &mut dyn LiveTables, statement: Statement) -> Result<()> {
        let context = self.context;
        let Statement { table, phase, .. } = statement;
        if context.mode == Mode::Count {
            if phase == Phase::Inserted && context.tables[table].has(Phase::Deleted) {
                let rows = saved_rows(&statement.items).into_iter();
                self.freed_keys.extend(rows.map(|row| context.key_hash(table, row)));
            }
            self.count(table, phase, &statement.columns, statement.items.len());
            return Ok(());
        }
        let mut pending = vec![statement];
        while let Some(mut statement) = pending.pop() {
            let written =
                live.write(table, statement.write(), &saved_rows(&statement.items)).await?;
            match written {
                Written::Stored(stored) => self.record(&statement, stored)?,
                Written::Refused(constraint) if self.refused.len() >= MAX_REFUSED_ROWS => {
                    return Err(cannot_undo(format!(
                        "{} of {} refuses the earlier values of more than {MAX_REFUSED_ROWS} rows",
                        sanitize(&constraint.to_string()),
                        sanitize(&context.tables[table].name)
                    )));
                }
                Written::Refused(constraint) if statement.items.len() == 1 => {
                    self.refused.push((statement, constraint));
                }
                Written::Refused(_) => {
                    let items = statement.items.split_off(statement.items.len() / 2);
                    let columns = statement.columns.clone();
                    pending.push(Statement { table, phase, columns, items });
                    pending.push(statement);
                }
            }
        }
        Ok(())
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
        let refused = std::mem::take(&mut self.refused);
        for (statement, constraint) in &refused {
            self.keep(statement.table, &statement.items[0], &Reason::Refused(constraint.clone()))?;
        }
        self.refused = refused;
        Ok(())
    }

    fn count(&mut self, table: usize, phase: Phase, columns: &[usize], rows: usize) {
        let counts = &mut self.counts[table];
        *match phase {
            Phase::Inserted => &mut counts.removed,
            Phase::Updated => &mut counts.reverted,
            Phase::Deleted => &mut counts.restored,
        } += rows as u64;
        for name in columns.iter().map(|index| &self.context.tables[table].columns[*index]) {
            if !counts.columns.contains(name) {
                counts.columns.push(name.clone());
            }
        }
    }

    /// Checks and counts the written rows, and notes what they give to or take from foreign keys.
    fn record(&mut self, statement: &Statement, stored: Vec<Option<Row>>) -> Result<()> {
        let Statement { table, phase, items, .. } = statement;
        let saved = &self.context.tables[*table];
        let is_deletion = *phase == Phase::Inserted;
        if stored.len() != items.len() || stored.iter().any(|row| row.is_none() != is_deletion) {
            let name = sanitize(&saved.name);
            return Err(cannot_undo(format!("{name} would store other values in its key")));
        }
        let columns = statement.write().columns(saved.columns.len());
        let set = if is_deletion { (0..saved.columns.len()).collect() } else { columns.clone() };
        let has_keys = self.suspects.involves(*table, &set);
        for (item, stored) in items.iter().zip(stored) {
            if let Some(now) = item.now.as_ref().filter(|_| has_keys) {
                self.suspects.note(*table, &set, Side::Parent, item.number, now)?;
            }
            let Some(stored) = stored else { continue };
            require_stored(saved, &columns, item.change.row(), &stored)?;
            if has_keys {
                let mut row = item.now.as_ref().unwrap_or(item.change.row()).clone();
                columns.iter().zip(stored).for_each(|(index, value)| row[*index] = value);
                self.suspects.note(*table, &set, Side::Child, item.number, &row)?;
            }
        }
        self.count(*table, *phase, &statement.columns, items.len());
        Ok(())
    }

    /// Finds a table in which a row that does not get its earlier state back may be one of those that
    /// were deleted or overwritten under another key.
    pub fn endangered_table(&mut self) -> Result<Option<&'a SavedTable>> {
        let context = self.context;
        for table in self.incomplete.iter().copied() {
            let saved = &context.tables[table];
            let UndoneRows { removed, reverted, .. } = self.counts[table];
            if (saved.moves == Moves::Untraceable || saved.is_permuted) && removed + reverted > 0 {
                return Ok(Some(saved));
            }
            let mut kept = self.kept_updates.get_mut(&table);
            if reverted == 0 || self.unplaced.is_empty() && kept.is_none() {
                continue;
            }
            let content = saved.content();
            let is_unplaced = |row: &Row| self.unplaced.contains(&context.content_hash(table, row));
            let mut reader = ChangeReader::open(context.dir, table, Phase::Updated)?;
            while let Some(change) = reader.next()? {
                if change.after().is_some_and(is_unplaced)
                    || kept.as_mut().is_some_and(|kept| kept.has_successor(&change, &content))
                {
                    return Ok(Some(saved));
                }
            }
        }
        Ok(None)
    }

    /// Lists the table and the constraint of each refused row.
    pub fn refusals(&self) -> impl Iterator<Item = (usize, &Constraint)> {
        self.refused.iter().map(|(statement, constraint)| (statement.table, constraint))
    }

    /// Lists the table, the name and the number of rows of each deferred key that is violated.
    pub async fn deferred_conflicts(
        &self,
        live: &mut dyn LiveTables,
    ) -> Result<Vec<(usize, String, u64)>> {
        let context = self.context;
        let mut conflicts = vec![];
        for table in (0..context.tables.len()).filter(|_| context.mode != Mode::Count) {
            for key in live.deferred_keys(table) {
                let mut count = 0;
                for phase in [Phase::Updated, Phase::Deleted] {
                    if !context.tables[table].has(phase) {
                        continue;
                    }
                    let mut reader = ChangeReader::open(context.dir, table, phase)?;
                    while let Some(batch) = reader.next_batch()? {
                        let rows = Vec::from_iter(batch.iter().map(RowChange::row));
                        count += live.count_conflicts(table, &key, &rows).await?;
                    }
                }
                conflicts.extend((count > 0).then_some((table, key, count)));
            }
        }
        Ok(conflicts)
    }

    pub async fn finish(self, live: &mut dyn LiveTables) -> Result<UndoCounts> {
        let mut counts = UndoCounts { tables: self.counts, notes: vec![] };
        live.finish(&mut counts).await?;
        self.kept.map_or(Ok(()), RowList::close)?;
        Ok(counts)
    }
}
