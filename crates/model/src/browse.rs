//! Pages of a cluster's live data.

use crate::{Error, ErrorCode, Result, row_selection::RowSelection};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The number of tables or keys on one page of the data browser.
pub const ITEMS_PER_PAGE: usize = 100;
/// The number of rows on one page of the data browser.
pub const ROWS_PER_PAGE: usize = 50;

/// A request for one page of tables, keys or rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    /// The database to browse. `None` means the cluster's default database.
    pub database: Option<String>,
    /// For a page of tables or keys: a pattern, which may be empty. For a page of rows: the name of
    /// the table or key.
    pub name: String,
    /// The `next_cursor` of the previous page. `None` for the first page.
    pub cursor: Option<String>,
    /// The filter and sort order of the rows.
    #[serde(default)]
    pub selection: RowSelection,
}

impl PageRequest {
    /// Parses the cursor as a numeric offset, which is 0 without a cursor.
    pub fn offset(&self) -> Result<u64> {
        let invalid = || {
            Error::invalid("cursor", "this is not the next_cursor of a page")
                .with_code(ErrorCode::InvalidCursor)
        };
        self.cursor.as_deref().map_or(Ok(0), |cursor| cursor.parse().map_err(|_| invalid()))
    }
}

/// One page of the tables or keys of a database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataItems {
    /// Names of all databases.
    pub databases: Vec<String>,
    /// Database of this page.
    pub database: String,
    /// Tables or keys. A page of keys can be empty although more follow.
    pub items: Vec<DataItem>,
    /// Cursor of the next page. `null` on the last page.
    pub next_cursor: Option<String>,
}

/// A table, view or key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataItem {
    /// Name of the table or key. In a key, `\xHH` is a byte that is not text, and `\\` a backslash.
    pub name: String,
    /// `table`, `view`, or the type of a key, such as `hash`.
    pub kind: String,
    /// Estimated number of rows. `null` if unknown.
    pub rows: Option<u64>,
    /// Size in bytes. `null` if unknown.
    pub size_bytes: Option<u64>,
    /// Seconds until a key expires. `null` if it does not.
    pub ttl_seconds: Option<u64>,
}

/// One page of the rows of a table, or of the value of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataRows {
    /// Names of the columns.
    pub columns: Vec<String>,
    /// Values as text. A long value is cut and ends with `…`.
    pub rows: Vec<Vec<Option<String>>>,
    /// Cursor of the next page. `null` on the last page.
    pub next_cursor: Option<String>,
    /// Whether `sort` and `filter` can be used. `false` for keys, and if the primary's host runs an
    /// older version of Mainstay.
    #[serde(default)]
    pub sortable: bool,
}

/// How many characters of each value are shown, so that a page of the widest table fits into one
/// message.
pub fn max_value_chars(columns: usize) -> usize {
    (16_000 / columns.max(1)).clamp(4, 1_000)
}

/// Truncates the text to `chars` characters, and appends `…` if it was longer.
pub fn truncate_chars(text: &str, chars: usize) -> String {
    match text.char_indices().nth(chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into(),
    }
}

/// Truncates `found` to `size` items and returns the next cursor, if more follow. `found` must have
/// been read from `offset` with a limit of `size + 1`.
pub fn truncate_page<T>(found: &mut Vec<T>, offset: u64, size: usize) -> Option<String> {
    let has_more = found.len() > size;
    found.truncate(size);
    has_more.then(|| offset.saturating_add(size as u64).to_string())
}
