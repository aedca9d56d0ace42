//! What an undo needs from the running cluster.

use super::rows::Row;
use async_trait::async_trait;
use mainstay_drivers::Result;
use mainstay_model::change::UndoCounts;

/// Why rows are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The tables must still have their saved columns, types and keys.
    Undo,
    /// Rows are only inserted, and their values are converted to the live types.
    MissingRows,
}

/// A foreign key of which the child, the parent or both are saved tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKey {
    /// The name for messages.
    pub name: String,
    /// The index of the saved table that refers, and the indexes of its saved columns.
    pub child: Option<(usize, Vec<usize>)>,
    /// The same for the table that is referred to, with the columns in the same order.
    pub parent: Option<(usize, Vec<usize>)>,
    /// The names of that table and of these columns.
    pub parent_name: String,
    pub parent_columns: Vec<String>,
}

/// One statement. Its rows have all saved columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Write<'a> {
    Insert,
    /// Sets the saved columns with these indexes, in the rows with the same keys.
    Update(&'a [usize]),
    /// Deletes the rows with the same keys.
    Delete,
}

impl Write<'_> {
    /// The indexes of the columns that get values, of a table with `count` saved ones.
    pub fn columns(self, count: usize) -> Vec<usize> {
        match self {
            Write::Insert => (0..count).collect(),
            Write::Update(columns) => columns.into(),
            Write::Delete => vec![],
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Constraint {
    /// It has the name of a unique key.
    Unique(String),
    /// It has a description, such as `the check positive_price`.
    Other(String),
}

impl std::fmt::Display for Constraint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Constraint::Unique(name) => write!(f, "the unique key {name}"),
            Constraint::Other(description) => f.write_str(description),
        }
    }
}

pub enum Written {
    /// What each row has in the [`Write::columns`] now, or `None` if there is no such row.
    Stored(Vec<Option<Row>>),
    /// No row was written, and the transaction goes on.
    Refused(Constraint),
}

/// A session in the running cluster, at the isolation level `READ COMMITTED`. A `table` is an index
/// into the saved tables, and a `key` one into the foreign keys. Values are in the form in which they
/// were saved, so that equal bytes mean equal values. Keys are compared by the server, as a collation
/// may ignore differences. A call gets 1 to 5000 rows, with about 4 MiB unless it gets only one.
#[async_trait]
pub trait LiveTables: Send {
    /// The foreign keys that writing the tables can break.
    fn foreign_keys(&self) -> Vec<ForeignKey>;

    /// Begins the transaction, after rolling back an open one. From then on the tables' definitions
    /// cannot change, and neither foreign keys nor triggers act on its writes.
    async fn begin(&mut self) -> Result<()>;

    /// Returns these saved columns of the live row with the key of each of the rows, in their order.
    /// After `begin`, it locks them for update.
    async fn read(
        &mut self,
        table: usize,
        columns: &[usize],
        rows: &[&Row],
    ) -> Result<Vec<Option<Row>>>;

    /// Writes all rows or none. Sequences are advanced past inserted rows.
    async fn write(&mut self, table: usize, write: Write<'_>, rows: &[&Row]) -> Result<Written>;

    /// Sets the columns from `before` in those rows that have the values of `after` in all of them,
    /// which saves reading them first. Returns for each row whether it now has exactly the values
    /// of `before` in them. The others are left as they are, and it may leave any row.
    async fn compare_and_set(
        &mut self,
        _table: usize,
        _columns: &[usize],
        before: &[&Row],
        _after: &[&Row],
    ) -> Result<Vec<bool>> {
        Ok(vec![false; before.len()])
    }

    /// Finds the parent for each of these values of a foreign key, none of which is NULL. Returns
    /// hashes of its columns with these names. After `begin`, it locks the parents against deletion.
    async fn read_parents(
        &mut self,
        key: usize,
        columns: &[String],
        values: &[&Row],
    ) -> Result<Vec<Option<Row>>>;

    /// Returns for each of these values of a foreign key whether a child has them.
    async fn has_children(&mut self, key: usize, values: &[&Row]) -> Result<Vec<bool>>;

    /// The names of the unique keys that `write` does not check.
    fn deferred_keys(&self, _table: usize) -> Vec<String> {
        vec![]
    }

    /// Counts the live rows with the keys of these rows that violate one of the `deferred_keys`.
    async fn count_conflicts(&mut self, _table: usize, _name: &str, _rows: &[&Row]) -> Result<u64> {
        Ok(0)
    }

    /// Makes the last checks of the writes that `counts` has or announces, and adds its notes.
    async fn finish(&mut self, counts: &mut UndoCounts) -> Result<()>;
}
