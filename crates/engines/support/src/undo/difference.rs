//! Finds the rows that differ between two states of a table, and saves them in files.
//!
//! The rows of both states are written to disk. They are divided by the hash of their key until one
//! share fits into memory, so neither their order nor their number matters.

use super::{
    display::{Names, RowList},
    rows::{Key, RowFile, RowReader, collect_batch, decode, records, size, values},
    rule::RowChange,
};
use foldhash::quality::RandomState;
use mainstay_drivers::{Result, changes::SAMPLE_FILE, files};
use mainstay_model::{
    Error,
    change::{Effect, EffectKind},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, Hasher},
    path::{Path, PathBuf},
};
use tokio::task::JoinHandle;

const TABLES_FILE: &str = "tables.json";
/// The size of the earlier state's rows that are compared in memory.
const SHARE_BYTES: u64 = if cfg!(test) { 1 << 10 } else { 16 << 20 };
/// Keys that differ only in this many last bytes are neighbours.
const NEIGHBOUR_BYTES: usize = 3;
const MAX_SHARES: u64 = 128;
/// A share that is still too large after this many divisions has very large rows.
const MAX_DEPTH: u32 = 3;
/// The sample has this many rows of each kind of change, for each table.
const SAMPLE_ROWS: usize = 50;

/// Whether the change has given rows other keys. Each then seems to be a deleted and an inserted row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Moves {
    #[default]
    None,
    /// The inserted rows have the content of the deleted ones.
    SameContent,
    /// Nothing shows which row has got which key.
    Untraceable,
}

/// A table as it was at the time of the change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTable {
    pub database: String,
    /// The name, as an effect has it.
    pub name: String,
    /// The names of the columns whose values are saved.
    pub columns: Vec<String>,
    /// The type of each of them, in a form that the engine chooses.
    pub types: Vec<String>,
    /// The indexes of the columns of the key by which rows are compared.
    pub key: Vec<usize>,
    /// The indexes of the columns that get their values from the server, whatever is saved for them.
    pub computed: Vec<usize>,
    /// The number of saved rows in each phase. This and the following are set when the rows are saved.
    pub rows: [u64; 3],
    pub moves: Moves,
    /// Whether updated rows have only exchanged their content, as when keys were swapped or shifted.
    pub is_permuted: bool,
    /// Whether a row may have got the key of another one. That takes a deferrable key, for which
    /// the engine sets this, other writes than one update of each row, or a permutation.
    pub may_exchange_keys: bool,
}

impl SavedTable {
    pub(super) fn has(&self, phase: Phase) -> bool {
        self.rows[phase as usize] > 0
    }

    /// The indexes of the columns by which a row is recognised under another key.
    pub(super) fn content(&self) -> Vec<usize> {
        let stamps = self.stamps();
        let is_content = |index: &usize| !self.key.contains(index) && !stamps.contains(index);
        (0..self.columns.len()).filter(is_content).collect()
    }

    /// The number of rows for which the log has this kind of write.
    fn logged(&self, effects: &[Effect], kind: EffectKind) -> u64 {
        let own = effects.iter().filter(|effect| {
            effect.kind == kind
                && effect.database.as_ref() == Some(&self.database)
                && effect.table.as_ref() == Some(&self.name)
        });
        own.filter_map(|effect| effect.rows).sum()
    }

    /// Keys have changed if more rows are new than were inserted, and may have if some updates are
    /// not accounted for. `is_balanced` says whether the new rows have the content of the deleted ones.
    fn find_moves(&self, effects: &[Effect], is_balanced: bool) -> Moves {
        let logged = |kind| self.logged(effects, kind);
        let [inserted, updated, deleted] = self.rows;
        let has_moves =
            inserted > logged(EffectKind::Inserted) || updated < logged(EffectKind::Updated);
        match is_balanced {
            _ if inserted == 0 || deleted == 0 => Moves::None,
            true if has_moves || !self.content().is_empty() => Moves::SameContent,
            false if has_moves => Moves::Untraceable,
            _ => Moves::None,
        }
    }

    /// The indexes of the columns with the time of a row's last write, such as `updated_at`.
    pub(super) fn stamps(&self) -> Vec<usize> {
        let is_stamp = |(name, kind): (&String, &String)| {
            let name = name.to_lowercase();
            let kind = kind.to_lowercase();
            ["update", "modif", "changed"].iter().any(|word| name.contains(word))
                && ["timestamp", "datetime"].iter().any(|word| kind.contains(word))
        };
        let columns = self.columns.iter().zip(&self.types).enumerate();
        columns.filter(|(_, column)| is_stamp(*column)).map(|(index, _)| index).collect()
    }

    pub(super) fn names(&self) -> Names<'_> {
        Names { table: &self.name, columns: &self.columns, key: &self.key }
    }
}

/// What the change did to a row. An undo takes them in this order, as a row that it deletes or
/// updates may have a unique value that another row needs back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Inserted,
    Updated,
    Deleted,
}

impl Phase {
    pub const ALL: [Phase; 3] = [Phase::Inserted, Phase::Updated, Phase::Deleted];

    pub fn path(self, dir: &Path, table: usize) -> PathBuf {
        dir.join(format!("{table}.{}", self as u8))
    }
}

/// Reads the saved rows of one table and phase.
pub(super) struct ChangeReader(RowReader, Phase);

impl ChangeReader {
    pub fn open(dir: &Path, table: usize, phase: Phase) -> Result<ChangeReader> {
        Ok(ChangeReader(RowReader::open(&phase.path(dir, table))?, phase))
    }

    pub fn next(&mut self) -> Result<Option<RowChange>> {
        let Some(row) = self.0.next()?.and_then(decode) else { return Ok(None) };
        Ok(Some(match self.1 {
            Phase::Inserted => RowChange::Inserted(row),
            Phase::Deleted => RowChange::Deleted(row),
            Phase::Updated => {
                let after = self.0.next()?.and_then(decode);
                let after = after.ok_or_else(|| Error::internal("a saved row is cut off"))?;
                RowChange::Updated { before: row, after }
            }
        }))
    }

    pub fn next_batch(&mut self) -> Result<Batch> {
        let both =
            |change: &RowChange| change.before().into_iter().chain(change.after()).map(size).sum();
        collect_batch(|| self.next(), both)
    }

    pub fn read_ahead(mut self) -> ReadAhead {
        ReadAhead(tokio::task::spawn_blocking(move || (self.next_batch(), self)))
    }
}

type Batch = Option<Vec<RowChange>>;

/// Reads the next batch while the server works on the last one.
pub(super) struct ReadAhead(JoinHandle<(Result<Batch>, ChangeReader)>);

impl ReadAhead {
    pub async fn next(&mut self) -> Result<Batch> {
        let (batch, reader) = (&mut self.0).await.map_err(Error::internal)?;
        *self = reader.read_ahead();
        batch
    }
}

/// Returns the tables of which a [`RowSaver`] has saved rows.
pub fn saved_tables(dir: &Path) -> Result<Vec<SavedTable>> {
    serde_json::from_slice(&files::read(dir.join(TABLES_FILE))?).map_err(Error::internal)
}

/// Which rows the two states of a table have.
#[derive(Clone, Copy, PartialEq)]
pub enum States {
    AllRows,
    /// Those that the change has written, also if it gave them the same values.
    WrittenRows,
}

/// Saves the rows of a change, one table after the other.
pub struct RowSaver {
    dir: PathBuf,
    states: States,
    tables: Vec<SavedTable>,
}

impl RowSaver {
    pub fn new(dir: &Path, states: States) -> RowSaver {
        RowSaver { dir: dir.into(), states, tables: vec![] }
    }

    fn state_paths(&self) -> [PathBuf; 2] {
        ["before", "after"].map(|name| self.dir.join(name))
    }

    /// Returns the files for a table's rows before and after the change.
    pub fn begin_table(&self) -> Result<[RowFile; 2]> {
        let [before, after] = self.state_paths();
        Ok([RowFile::create(&before)?, RowFile::create(&after)?])
    }

    /// Saves what differs between the two files. A table without a difference is left out.
    pub async fn end_table(
        &mut self,
        mut table: SavedTable,
        states: [RowFile; 2],
        effects: &[Effect],
    ) -> Result<()> {
        states.into_iter().try_for_each(RowFile::close)?;
        let paths = self.state_paths();
        let create = |phase: Phase| RowFile::create(&phase.path(&self.dir, self.tables.len()));
        let mut comparison = Comparison {
            key: table.key.clone(),
            inserted: create(Phase::Inserted)?,
            updated: create(Phase::Updated)?,
            deleted: create(Phase::Deleted)?,
            content: table.content(),
            hasher: RandomState::default(),
            totals: Totals::default(),
        };
        let compare = move || -> Result<Totals> {
            comparison.compare(&paths, 0)?;
            let Comparison { inserted, updated, deleted, totals, .. } = comparison;
            [inserted, updated, deleted].into_iter().try_for_each(RowFile::close)?;
            Ok(totals)
        };
        let Totals { rows, same_rows, balance, updated_balance } =
            tokio::task::spawn_blocking(compare).await.map_err(Error::internal)??;
        let rewritten = if self.states == States::WrittenRows { same_rows } else { 0 };
        let updated = rows[Phase::Updated as usize] + rewritten;
        table.may_exchange_keys |= updated != table.logged(effects, EffectKind::Updated);
        table.rows = rows;
        table.moves = table.find_moves(effects, balance == 0);
        table.is_permuted =
            updated_balance.is_some_and(|sum| sum == 0 || sum.wrapping_add(balance) == 0);
        table.may_exchange_keys |= table.is_permuted;
        if rows != [0; 3] {
            self.tables.push(table);
        }
        Ok(())
    }

    /// Writes the list of the tables, and the sample.
    pub fn finish(self) -> Result<()> {
        let mut sample = RowList::create(&self.dir.join(SAMPLE_FILE))?;
        for (index, table) in self.tables.iter().enumerate() {
            for phase in Phase::ALL.into_iter().rev() {
                let mut reader = ChangeReader::open(&self.dir, index, phase)?;
                for change in std::iter::from_fn(|| reader.next().transpose()).take(SAMPLE_ROWS) {
                    sample.push(&table.names().show(&change?, None, None))?;
                }
            }
        }
        sample.close()?;
        let tables = serde_json::to_vec(&self.tables).map_err(Error::internal)?;
        Ok(files::write(self.dir.join(TABLES_FILE), tables)?)
    }
}

struct Comparison {
    key: Vec<usize>,
    inserted: RowFile,
    updated: RowFile,
    deleted: RowFile,
    content: Vec<usize>,
    hasher: RandomState,
    totals: Totals,
}

#[derive(Default)]
struct Totals {
    rows: [u64; 3],
    /// The number of rows that both states have.
    same_rows: u64,
    /// The sum of the hashes of the inserted rows' content, less that of the deleted rows.
    balance: u64,
    /// The same for the new and the old content of the updated rows. `None` if no content differs.
    updated_balance: Option<u64>,
}

impl Comparison {
    fn content_hash(&self, record: &[u8]) -> u64 {
        let content =
            values(record).enumerate().filter(|(at, _)| self.content.binary_search(at).is_ok());
        let mut hasher = self.hasher.build_hasher();
        content.for_each(|value| value.hash(&mut hasher));
        hasher.finish()
    }

    /// Compares two files, and deletes them.
    fn compare(&mut self, paths: &[PathBuf; 2], depth: u32) -> Result<()> {
        let [before, after] = paths;
        let bytes = files::metadata(before)?.len();
        if bytes <= SHARE_BYTES || depth == MAX_DEPTH {
            self.compare_in_memory(before, after)?;
            return Ok(paths.iter().try_for_each(files::remove_file)?);
        }
        let shares = (2 * bytes / SHARE_BYTES).min(MAX_SHARES);
        let share_path = |path: &Path, share: u64| path.with_added_extension(share.to_string());
        let hasher = RandomState::default();
        for path in paths {
            let outputs = (0..shares).map(|share| RowFile::create(&share_path(path, share)));
            let mut outputs = outputs.collect::<Result<Vec<_>>>()?;
            let mut input = RowReader::open(path)?;
            while let Some(record) = input.next()? {
                // Neighbouring keys stay together at first. Otherwise the undo of each share would
                // write to every page of the table again.
                let ignored = if depth == 0 { NEIGHBOUR_BYTES } else { 0 };
                let mut state = hasher.build_hasher();
                Key { record, columns: &self.key }.hash_without_end(ignored, &mut state);
                outputs[(state.finish() % shares) as usize].push_record(record)?;
            }
            outputs.into_iter().try_for_each(RowFile::close)?;
            files::remove_file(path)?;
        }
        for share in 0..shares {
            self.compare(&[share_path(before, share), share_path(after, share)], depth + 1)?;
        }
        Ok(())
    }

    fn compare_in_memory(&mut self, before: &Path, after: &Path) -> Result<()> {
        let bytes = files::read(before)?;
        let columns = self.key.clone();
        // The rows keep the order in which they were read.
        let mut earlier = Vec::from_iter(records(&bytes)?.into_iter().map(Some));
        let mut places = HashMap::with_capacity_and_hasher(earlier.len(), RandomState::default());
        for (place, record) in earlier.iter().flatten().enumerate() {
            if places.insert(Key { record, columns: &columns }, place).is_some() {
                return Err(Error::integrity("two restored rows of a table have the same key"));
            }
        }
        let mut input = RowReader::open(after)?;
        while let Some(record) = input.next()? {
            let place = places.get(&Key { record, columns: &columns });
            match place.and_then(|place| earlier[*place].take()) {
                Some(old) if old == record => self.totals.same_rows += 1,
                Some(old) => {
                    self.updated.push_record(old)?;
                    self.updated.push_record(record)?;
                    self.totals.rows[Phase::Updated as usize] += 1;
                    let change = self.content_hash(record).wrapping_sub(self.content_hash(old));
                    if change != 0 {
                        let sum = self.totals.updated_balance.unwrap_or(0);
                        self.totals.updated_balance = Some(sum.wrapping_add(change));
                    }
                }
                None => {
                    self.inserted.push_record(record)?;
                    self.totals.rows[Phase::Inserted as usize] += 1;
                    self.totals.balance =
                        self.totals.balance.wrapping_add(self.content_hash(record));
                }
            }
        }
        for record in earlier.into_iter().flatten() {
            self.deleted.push_record(record)?;
            self.totals.rows[Phase::Deleted as usize] += 1;
            self.totals.balance = self.totals.balance.wrapping_sub(self.content_hash(record));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use std::collections::BTreeMap;

    #[tokio::test]
    async fn the_saved_rows_lead_from_one_state_to_the_other() {
        for seed in 0..20 {
            let mut random = StdRng::seed_from_u64(seed);
            let dir = tempfile::tempdir().unwrap();
            let mut saver = RowSaver::new(dir.path(), States::AllRows);
            let mut files = saver.begin_table().unwrap();
            let mut states = [BTreeMap::new(), BTreeMap::new()];
            for key in 0..seed * 30 + 30 {
                for (state, file) in states.iter_mut().zip(&mut files) {
                    let values = [None, Some(vec![]), Some(vec![0; 9])];
                    let Some(value) = values.get(random.random_range(0..4)) else { continue };
                    let row = vec![value.clone(), Some(key.to_string().into_bytes())];
                    file.push(row.iter().map(Option::as_deref)).unwrap();
                    state.insert(row[1].clone(), row);
                }
            }
            let columns = vec!["value".into(), "id".into()];
            let (database, name) = ("shop".into(), "orders".into());
            let table = SavedTable { database, name, columns, key: vec![1], ..Default::default() };
            saver.end_table(table, files, &[]).await.unwrap();
            saver.finish().unwrap();
            let [mut state, wanted] = states;
            for phase in Phase::ALL {
                let mut reader = ChangeReader::open(dir.path(), 0, phase).unwrap();
                while let Some(change) = reader.next().unwrap() {
                    assert_ne!(change.before(), change.after());
                    assert_eq!(state.remove(&change.row()[1]).as_ref(), change.before());
                    state.extend(change.after().map(|row| (row[1].clone(), row.clone())));
                }
            }
            assert_eq!(state, wanted, "seed {seed}");
        }
    }
}
