//! Checks the foreign keys after all writes, so the order of the tables and cycles do not matter.

use super::{
    live::{ForeignKey, LiveTables},
    rows::{Row, RowFile, RowReader, collect_batch, decode, select, size},
    rule::Reason,
};
use mainstay_drivers::{Result, files};
use mainstay_model::Error;
use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
    path::{Path, PathBuf},
};

/// What a row is to a foreign key.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Side {
    /// A write has given it the values.
    Child,
    /// A write has taken the values from it.
    Parent,
    /// It had the values, and does not come back. Another row may have them now.
    LostParent,
}

/// A row's number, its side, and its values.
type Suspect = (usize, Side, Row);

/// The values that have to be checked, in one file for each foreign key.
pub(super) struct Suspects<'a> {
    keys: &'a [ForeignKey],
    dir: &'a Path,
    files: Vec<RowFile>,
    has_lost_parents: bool,
}

fn path(dir: &Path, key: usize) -> PathBuf {
    dir.join(format!("suspects.{key}"))
}

/// Returns the columns of this end of a foreign key, if it is in the table and one of them is set.
fn written<'a>(
    end: &'a Option<(usize, Vec<usize>)>,
    table: usize,
    set: &[usize],
) -> Option<&'a [usize]> {
    let (_, columns) = end.as_ref().filter(|(index, _)| *index == table)?;
    columns.iter().any(|column| set.contains(column)).then_some(&columns[..])
}

impl<'a> Suspects<'a> {
    pub fn create(keys: &'a [ForeignKey], dir: &'a Path) -> Result<Suspects<'a>> {
        let files = (0..keys.len()).map(|key| RowFile::create(&path(dir, key)));
        Ok(Suspects { keys, dir, files: files.collect::<Result<_>>()?, has_lost_parents: false })
    }

    /// Whether a foreign key has one of these columns.
    pub fn involves(&self, table: usize, set: &[usize]) -> bool {
        let mut ends = self.keys.iter().flat_map(|key| [&key.child, &key.parent]);
        ends.any(|end| written(end, table, set).is_some())
    }

    /// Notes a row's values for each foreign key that has one of the `set` columns at this side.
    pub fn note(
        &mut self,
        table: usize,
        set: &[usize],
        side: Side,
        number: usize,
        row: &Row,
    ) -> Result<()> {
        for (key, file) in self.keys.iter().zip(&mut self.files) {
            let end = if side == Side::Child { &key.child } else { &key.parent };
            let Some(columns) = written(end, table, set) else { continue };
            let values = select(row, columns);
            if !values.contains(&None) {
                self.has_lost_parents |= side == Side::LostParent;
                let origin = (number << 2 | side as usize).to_le_bytes();
                file.push(values.iter().map(Option::as_deref).chain([Some(&origin[..])]))?;
            }
        }
        Ok(())
    }

    /// Reports each written row that breaks a foreign key, with its number and the key's index.
    pub async fn check(
        &mut self,
        live: &mut dyn LiveTables,
        mut report: impl FnMut(usize, usize, Reason) + Send,
    ) -> Result<()> {
        std::mem::take(&mut self.files).into_iter().try_for_each(RowFile::close)?;
        let hasher = RandomState::new();
        for (index, key) in self.keys.iter().enumerate() {
            let path = path(self.dir, index);
            let mut successors = HashSet::new();
            let mut reader = RowReader::open(&path)?;
            while self.has_lost_parents
                && let Some(batch) = next_suspects(&mut reader, true)?
            {
                let parents = read_parents(live, index, &key.parent_columns, &batch).await?;
                successors.extend(parents.iter().flatten().map(|parent| hasher.hash_one(parent)));
            }
            let columns = if successors.is_empty() { &[][..] } else { &key.parent_columns[..] };
            let mut reader = RowReader::open(&path)?;
            while let Some(batch) = next_suspects(&mut reader, false)? {
                let parents = read_parents(live, index, columns, &batch).await?;
                let mut taken = vec![];
                for ((number, side, values), parent) in batch.iter().zip(parents) {
                    let is_successor = |row: &Row| successors.contains(&hasher.hash_one(row));
                    match (side, parent) {
                        (Side::Parent, None) => taken.push((*number, values)),
                        (Side::Child, None) => {
                            report(*number, index, Reason::LacksParent(key.name.clone()));
                        }
                        (Side::Child, Some(parent)) if is_successor(&parent) => {
                            report(*number, index, Reason::HasOtherParent(key.name.clone()));
                        }
                        _ => {}
                    }
                }
                if taken.is_empty() {
                    continue;
                }
                let (numbers, values): (Vec<usize>, Vec<&Row>) = taken.into_iter().unzip();
                let found = live.has_children(index, &values).await?;
                for (number, _) in numbers.into_iter().zip(found).filter(|(_, has)| *has) {
                    report(number, index, Reason::IsReferredTo(key.name.clone()));
                }
            }
            files::remove_file(path)?;
        }
        Ok(())
    }
}

async fn read_parents(
    live: &mut dyn LiveTables,
    key: usize,
    columns: &[String],
    batch: &[Suspect],
) -> Result<Vec<Option<Row>>> {
    let values = Vec::from_iter(batch.iter().map(|(.., values)| values));
    let parents = live.read_parents(key, columns, &values).await?;
    if parents.len() != batch.len() {
        return Err(Error::internal("not every foreign key was looked up"));
    }
    Ok(parents)
}

/// Reads either the lost parents, or the other suspects.
fn next_suspects(reader: &mut RowReader, is_lost: bool) -> Result<Option<Vec<Suspect>>> {
    let parse = |record: &[u8]| {
        let mut values = decode(record)?;
        let origin = usize::from_le_bytes(values.pop()??.try_into().ok()?);
        let side = *[Side::Child, Side::Parent, Side::LostParent].get(origin & 3)?;
        Some((origin >> 2, side, values))
    };
    let next = || -> Result<Option<Suspect>> {
        while let Some(record) = reader.next()? {
            let cut_off = || Error::internal("the values of a foreign key are cut off");
            let suspect = parse(record).ok_or_else(cut_off)?;
            if (suspect.1 == Side::LostParent) == is_lost {
                return Ok(Some(suspect));
            }
        }
        Ok(None)
    };
    collect_batch(next, |(.., values)| size(values))
}
