//! Converts model objects to and from the JSON documents in the `doc` columns.

use crate::error::error;
use mainstay_model::{Error, Result};
use serde::Serialize;
use sqlx::{Row, any::AnyRow};

/// A type that is stored as a JSON document. Each type implements the method itself, so that its
/// parser is compiled once in this crate. A generic parser would be compiled in every crate that
/// awaits a query.
pub(crate) trait Document: Sized {
    fn from_json(json: &str) -> serde_json::Result<Self>;
}

pub(crate) fn write<T: Serialize>(object: &T) -> Result<String> {
    serde_json::to_string(object)
        .map_err(|e| Error::internal(format!("a document does not write: {e}")))
}

/// Parses the document in the first column of `row`. An unreadable document is damaged, or was
/// written by a newer Mainstay. It is never skipped, as a list would then be incomplete without
/// saying so.
pub(crate) fn read<T: Document>(row: &AnyRow) -> Result<T> {
    let text: &str = row.try_get(0).map_err(error)?;
    T::from_json(text).map_err(|e| {
        let noun = std::any::type_name::<T>().rsplit("::").next().unwrap_or_default();
        Error::integrity(format!(
            "a record of the type {noun} in Mainstay's database is not readable: {e}"
        ))
    })
}

pub(crate) fn read_all<T: Document>(rows: &[AnyRow]) -> Result<Vec<T>> {
    rows.iter().map(read).collect()
}

/// Returns the snake_case name of an enum's variant, for a column.
pub(crate) fn variant_name<T: Serialize>(value: &T) -> Result<String> {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(name)) => Ok(name),
        other => Err(Error::internal(format!("not a word: {other:?}"))),
    }
}
