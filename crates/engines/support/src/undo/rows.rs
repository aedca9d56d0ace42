//! Files of rows. A record is its length, and each value is its length followed by its bytes.

use mainstay_drivers::{Result, files};
use mainstay_model::Error;
use std::{
    fs::File,
    hash::{Hash, Hasher},
    io::{BufRead, BufReader, BufWriter, Read, Write},
    path::Path,
};

/// A value as the engine prints and reads it. `None` is NULL.
pub type Value = Option<Vec<u8>>;
pub type Row = Vec<Value>;

const NULL: u32 = u32::MAX;
const BUFFER_BYTES: usize = 64 << 10;
pub(super) const BATCH_ROWS: usize = 5000;
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// Writes rows to a file.
pub struct RowFile {
    file: BufWriter<File>,
    record: Vec<u8>,
}

impl RowFile {
    pub(super) fn create(path: &Path) -> Result<RowFile> {
        let file = BufWriter::with_capacity(BUFFER_BYTES, files::create(path)?);
        Ok(RowFile { file, record: vec![] })
    }

    pub fn push<'a>(&mut self, values: impl IntoIterator<Item = Option<&'a [u8]>>) -> Result<()> {
        let mut record = std::mem::take(&mut self.record);
        record.clear();
        for value in values {
            let length = value.map_or(Ok(NULL), |bytes| u32::try_from(bytes.len()));
            record.extend_from_slice(&length.map_err(Error::internal)?.to_le_bytes());
            record.extend_from_slice(value.unwrap_or_default());
        }
        self.push_record(&record)?;
        self.record = record;
        Ok(())
    }

    pub(super) fn push_record(&mut self, record: &[u8]) -> Result<()> {
        self.file.write_all(&(record.len() as u64).to_le_bytes())?;
        Ok(self.file.write_all(record)?)
    }

    pub(super) fn close(mut self) -> Result<()> {
        Ok(self.file.flush()?)
    }
}

/// Reads the records of a [`RowFile`].
pub(super) struct RowReader {
    file: BufReader<File>,
    record: Vec<u8>,
}

impl RowReader {
    pub fn open(path: &Path) -> Result<RowReader> {
        let file = BufReader::with_capacity(BUFFER_BYTES, files::open(path)?);
        Ok(RowReader { file, record: vec![] })
    }

    pub fn next(&mut self) -> Result<Option<&[u8]>> {
        if self.file.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut length = [0; 8];
        self.file.read_exact(&mut length)?;
        self.record.resize(u64::from_le_bytes(length) as usize, 0);
        self.file.read_exact(&mut self.record)?;
        Ok(Some(&self.record))
    }
}

fn cut_off() -> Error {
    Error::internal("a file of saved rows is cut off")
}

/// Returns the records of a whole [`RowFile`].
pub(super) fn records(mut bytes: &[u8]) -> Result<Vec<&[u8]>> {
    let mut records = vec![];
    while !bytes.is_empty() {
        let (length, rest) = bytes.split_first_chunk().ok_or_else(cut_off)?;
        let length = u64::from_le_bytes(*length) as usize;
        let (record, rest) = rest.split_at_checked(length).ok_or_else(cut_off)?;
        records.push(record);
        bytes = rest;
    }
    Ok(records)
}

/// Returns the values of a record.
pub(super) fn values(mut record: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let (length, rest) = record.split_first_chunk()?;
        let length = Some(u32::from_le_bytes(*length)).filter(|length| *length != NULL);
        let (value, rest) = rest.split_at_checked(length.unwrap_or(0) as usize)?;
        record = rest;
        Some(length.map(|_| value))
    })
}

/// The values that a record has in these columns.
pub(super) struct Key<'a> {
    pub record: &'a [u8],
    pub columns: &'a [usize],
}

impl Key<'_> {
    fn values(&self) -> impl Iterator<Item = &[u8]> {
        let value = |index: &usize| values(self.record).nth(*index).flatten().unwrap_or_default();
        self.columns.iter().map(value)
    }

    /// Leaves out this many bytes at the end of the last value.
    pub fn hash_without_end(&self, bytes: usize, state: &mut impl Hasher) {
        for (number, value) in (1..).zip(self.values()) {
            let ignored = if number == self.columns.len() { bytes } else { 0 };
            value[..value.len().saturating_sub(ignored)].hash(state);
        }
    }
}

impl Hash for Key<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.hash_without_end(0, state);
    }
}

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.values().eq(other.values())
    }
}

impl Eq for Key<'_> {}

/// Returns the row of a record. An empty record stands for a row that does not exist.
pub(super) fn decode(record: &[u8]) -> Option<Row> {
    (!record.is_empty()).then(|| values(record).map(|value| value.map(Vec::from)).collect())
}

pub(super) fn select(row: &Row, columns: &[usize]) -> Row {
    columns.iter().map(|index| row[*index].clone()).collect()
}

pub(super) fn size(row: &Row) -> usize {
    row.iter().flatten().map(Vec::len).sum()
}

/// Collects items until there are enough of them. Returns `None` if there is none.
pub(super) fn collect_batch<T>(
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
