//! Writes the lists of changed rows that users read.

use super::{
    rows::Row,
    rule::{Reason, RowChange},
};
use mainstay_drivers::{Result, files};
use mainstay_model::{
    Error,
    change::{ChangedRow, ChangedValue, EffectKind},
    error::sanitize,
};
use std::{
    fs::File,
    io::{BufWriter, Write},
    path::{Path, PathBuf},
};

const MAX_CHARS: usize = 1000;

/// A file with one row as JSON on each line. It gets its name when it is closed.
pub struct RowList {
    file: BufWriter<File>,
    path: PathBuf,
}

impl RowList {
    pub fn create(path: &Path) -> Result<RowList> {
        let file = BufWriter::new(files::create(path.with_extension("new"))?);
        Ok(RowList { file, path: path.into() })
    }

    pub fn push(&mut self, row: &ChangedRow) -> Result<()> {
        let line = serde_json::to_string(row).map_err(Error::internal)?;
        Ok(writeln!(self.file, "{line}")?)
    }

    pub fn close(mut self) -> Result<()> {
        self.file.flush()?;
        Ok(files::rename(self.path.with_extension("new"), &self.path)?)
    }
}

/// Formats a value for people, like an SQL literal.
pub fn literal(value: Option<&[u8]>) -> String {
    let Some(bytes) = value else { return "NULL".into() };
    let text = match str::from_utf8(bytes) {
        Ok(text) if text.parse::<f64>().is_ok_and(f64::is_finite) => text.into(),
        Ok(text) if !text.contains('\0') => format!("'{}'", text.replace('\'', "''")),
        _ => format!("x'{}'", hex::encode(&bytes[..bytes.len().min(MAX_CHARS)])),
    };
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

pub fn unique_key_note(table: &str, key: &str) -> String {
    let [table, key] = [table, key].map(sanitize);
    format!("{table} has no primary key, so its rows are compared by the unique key {key}")
}

/// The names that a row of one table is shown with.
pub(super) struct Names<'a> {
    pub table: &'a str,
    pub columns: &'a [String],
    pub key: &'a [usize],
}

impl Names<'_> {
    pub fn show(&self, change: &RowChange, now: Option<&Row>, why: Option<&Reason>) -> ChangedRow {
        let text = |row: &Row, index: usize| literal(row[index].as_deref());
        let key_part =
            |index: &usize| format!("{} {}", self.columns[*index], text(change.row(), *index));
        let value = |index: usize| ChangedValue {
            column: self.columns[index].clone(),
            before: change.before().map(|row| text(row, index)),
            after: change.after().map(|row| text(row, index)),
            now: now.map(|row| text(row, index)),
        };
        let kind = match change {
            RowChange::Inserted(_) => EffectKind::Inserted,
            RowChange::Updated { .. } => EffectKind::Updated,
            RowChange::Deleted(_) => EffectKind::Deleted,
        };
        ChangedRow {
            table: self.table.into(),
            key: Vec::from_iter(self.key.iter().map(key_part)).join(", "),
            kind: kind.into(),
            values: change.columns().into_iter().map(value).collect(),
            reason: why.map(Reason::to_string),
        }
    }
}
