//! The files with the keys that a change has deleted, one for each database.

use crate::{archive::blocking, values::Key};
use mainstay_drivers::{Result, files};
use mainstay_engine_support::undo::literal;
use mainstay_model::{
    Time,
    change::{ChangedRow, ChangedValue, EffectKind},
};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    path::Path,
};

const FILE_PREFIX: &str = "keys.";
/// A batch ends after this many keys, or with the key that exceeds this size.
pub(super) const BATCH_KEYS: usize = 500;
pub(super) const BATCH_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct SavedKey {
    pub key: Key,
    /// The type, as `TYPE` reports it.
    pub kind: String,
    /// The expiry time, in milliseconds since 1970.
    pub expires: Option<i64>,
    /// The bytes that the key takes in a server.
    pub memory: u64,
    /// The serialized value, as `DUMP` returns it.
    pub dump: Vec<u8>,
}

pub(super) fn database_name(database: u32) -> String {
    format!("database {database}")
}

impl SavedKey {
    /// Describes the key for users, without its value.
    pub fn show(&self, database: u32) -> ChangedRow {
        let expires = self.expires.map(|millis| Time::from_micros(millis.saturating_mul(1000)));
        let expires = expires.map(|time| time.to_string());
        let values = vec![
            value_before("type", Some(self.kind.as_bytes())),
            value_before("expires", expires.as_ref().map(String::as_bytes)),
        ];
        ChangedRow { values, ..show_name(database, &self.key) }
    }
}

pub(super) fn show_name(database: u32, key: &[u8]) -> ChangedRow {
    let key = match str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.into(),
        _ => format!("x'{}'", hex::encode(key)),
    };
    let kind = EffectKind::Deleted.into();
    ChangedRow { table: database_name(database), key, kind, values: vec![], reason: None }
}

pub(super) fn value_before(column: &str, value: Option<&[u8]>) -> ChangedValue {
    ChangedValue { column: column.into(), before: Some(literal(value)), after: None, now: None }
}

/// Returns the numbers of the databases that have a file.
pub(super) fn databases(dir: &Path) -> Result<Vec<u32>> {
    let mut numbers = vec![];
    for entry in files::read_dir(dir)? {
        let name = entry?.file_name();
        numbers.extend(
            name.to_str().and_then(|name| name.strip_prefix(FILE_PREFIX)?.parse::<u32>().ok()),
        );
    }
    numbers.sort_unstable();
    Ok(numbers)
}

pub(super) struct KeyWriter(BufWriter<File>);

impl KeyWriter {
    pub fn create(dir: &Path, database: u32) -> Result<KeyWriter> {
        Ok(KeyWriter(BufWriter::new(files::create(dir.join(format!("{FILE_PREFIX}{database}")))?)))
    }

    pub async fn append(mut self, keys: Vec<SavedKey>) -> Result<KeyWriter> {
        blocking(move || {
            for saved in keys {
                self.0.write_all(&saved.expires.unwrap_or(-1).to_le_bytes())?;
                self.0.write_all(&saved.memory.to_le_bytes())?;
                for bytes in [&saved.key[..], saved.kind.as_bytes(), &saved.dump] {
                    self.0.write_all(&(bytes.len() as u64).to_le_bytes())?;
                    self.0.write_all(bytes)?;
                }
            }
            Ok(self)
        })
        .await
    }

    pub async fn close(mut self) -> Result<()> {
        blocking(move || Ok(self.0.flush().and_then(|()| self.0.get_ref().sync_all())?)).await
    }
}

/// Reads a file in batches.
pub(super) struct KeyReader(Option<BufReader<File>>);

impl KeyReader {
    pub fn open(dir: &Path, database: u32) -> Result<KeyReader> {
        let file = files::open(dir.join(format!("{FILE_PREFIX}{database}")))?;
        Ok(KeyReader(Some(BufReader::new(file))))
    }

    pub async fn next_batch(&mut self) -> Result<Option<Vec<SavedKey>>> {
        let Some(mut input) = self.0.take() else { return Ok(None) };
        let (input, batch) =
            blocking(move || Ok(read_batch(&mut input).map(|batch| (input, batch))?)).await?;
        self.0 = Some(input);
        Ok((!batch.is_empty()).then_some(batch))
    }
}

fn read_batch(input: &mut impl BufRead) -> io::Result<Vec<SavedKey>> {
    let mut batch = vec![];
    let mut bytes = 0;
    while batch.len() < BATCH_KEYS && bytes < BATCH_BYTES && !input.fill_buf()?.is_empty() {
        let expires = Some(read_number(input)?.cast_signed()).filter(|time| *time >= 0);
        let memory = read_number(input)?;
        let key = read_bytes(input)?;
        let kind = String::from_utf8_lossy(&read_bytes(input)?).into();
        let dump = read_bytes(input)?;
        bytes += (key.len() + dump.len()) as u64;
        batch.push(SavedKey { key, kind, expires, memory, dump });
    }
    Ok(batch)
}

fn read_number(input: &mut impl Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
}

fn read_bytes(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let length = read_number(input)?;
    let mut bytes = vec![];
    let is_whole = input.take(length).read_to_end(&mut bytes)? as u64 == length;
    if is_whole { Ok(bytes) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_read_as_written_and_never_in_part() {
        let dir = tempfile::tempdir().unwrap();
        let saved = SavedKey {
            key: vec![0xff],
            kind: "list".into(),
            expires: Some(7),
            memory: 90,
            dump: vec![1, 2],
        };
        let keys = vec![saved.clone(), SavedKey { expires: None, ..saved }];
        let writer = KeyWriter::create(dir.path(), 12).unwrap();
        writer.append(keys.clone()).await.unwrap().close().await.unwrap();
        assert_eq!(databases(dir.path()).unwrap(), [12]);
        let mut reader = KeyReader::open(dir.path(), 12).unwrap();
        assert_eq!(reader.next_batch().await.unwrap(), Some(keys));
        assert_eq!(reader.next_batch().await.unwrap(), None);
        let file = std::fs::read(dir.path().join("keys.12")).unwrap();
        for cut in (1..file.len()).filter(|cut| *cut != file.len() / 2) {
            assert!(read_batch(&mut &file[..cut]).is_err(), "{cut}");
        }
    }
}
