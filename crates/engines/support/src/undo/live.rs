//! What an undo needs from the running cluster.

use super::{difference::SavedTable, rows::Row};
use async_trait::async_trait;
use mainstay_drivers::Result;

/// A foreign key of which the child, the parent or both are saved tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKey {
    /// The name for messages.
    pub name: String,
    /// The index of the saved table that refers, and the indexes of its saved columns.
    pub child: Option<(usize, Vec<usize>)>,
    /// The same for the table that is referred to, with the columns in the same order.
    pub parent: Option<(usize, Vec<usize>)>,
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

/// A session in the running cluster, at the isolation level `READ COMMITTED`. A `table` is an index
/// into the saved tables. Values are in the form in which they were saved, so that equal bytes mean
/// equal values. A call gets at most 5000 rows and about 4 MiB, unless it gets only one row.
#[async_trait]
pub trait LiveTables: Send {
    /// Fails with [`cannot_undo`](super::cannot_undo) unless each table still has its saved columns,
    /// types and key. Returns the foreign keys from and to the tables. It is called once, first.
    async fn open(&mut self, tables: &[SavedTable]) -> Result<Vec<ForeignKey>>;

    /// Begins the transaction, after rolling back an open one. From then on the tables' definitions
    /// cannot change, and neither foreign keys nor triggers act on its writes.
    async fn begin(&mut self) -> Result<()>;

    /// Returns the live row with the key of each of these rows, in their order. After `begin`, it
    /// locks them for update.
    async fn read(&mut self, table: usize, rows: &[&Row]) -> Result<Vec<Option<Row>>>;

    /// Writes all rows or none. Returns the name of the constraint, such as a unique key or a
    /// check, if one refuses a row; the transaction then goes on. Sequences are advanced past
    /// inserted rows.
    async fn write(
        &mut self,
        table: usize,
        write: Write<'_>,
        rows: &[&Row],
    ) -> Result<Option<String>>;

    /// Returns for each of these values of a foreign key's columns, none of which is NULL, whether
    /// a child has them and no parent does. It locks the parents against deletion. `key` is an
    /// index into the result of `open`.
    async fn find_orphans(&mut self, key: usize, values: &[&Row]) -> Result<Vec<bool>>;

    /// Makes the checks that the server has skipped, other than those of foreign keys.
    async fn finish(&mut self) -> Result<()> {
        Ok(())
    }
}
