//! What the reader of the WAL knows about one database, or about the shared catalogues.

use super::{
    catalog::{Catalog, Row, Rows},
    wal::xact::precedes,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

/// The OID that stands for the shared catalogues.
pub const SHARED: u32 = 0;

/// The moment at which the catalogues were read from the server, which is ahead of the reader.
#[derive(Clone, Serialize, Deserialize)]
pub struct Snapshot {
    /// Every commit that it sees is before this LSN.
    pub lsn: u64,
    /// It sees the transactions before `xmax`, except those that were `running`.
    pub xmax: u32,
    pub running: Vec<u32>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Database {
    /// The files of the catalogues that are copied, and of those whose filenode `pg_class` lacks.
    pub catalog_files: BTreeMap<u32, Option<Catalog>>,
    rows: [Rows; 5],
    /// The number of rows by the table's OID, where it is newer than that in `pg_class`.
    pub estimates: BTreeMap<u32, u64>,
    /// The sums of these numbers for partitioned tables.
    #[serde(skip)]
    pub totals: HashMap<u32, u64>,
    pub snapshot: Option<Snapshot>,
    /// Whether the WAL has shown that the copies lack something, so that they are read again.
    pub is_stale: bool,
}

impl Database {
    /// Returns a database without rows, whose catalogues are in the files that `initdb` has made.
    pub fn new() -> Database {
        let catalog_files = Catalog::LOCAL.map(|catalog| (catalog.oid(), Some(catalog))).into();
        Database { catalog_files, ..Database::default() }
    }

    /// Returns a database whose catalogues have to be read from the server.
    pub fn unknown() -> Database {
        Database { is_stale: true, ..Database::new() }
    }

    pub fn rows(&self, catalog: Catalog) -> &Rows {
        &self.rows[catalog as usize]
    }

    pub fn rows_mut(&mut self, catalog: Catalog) -> &mut Rows {
        &mut self.rows[catalog as usize]
    }

    /// Whether the copies were read after the WAL had reached this LSN.
    pub fn is_ahead_of(&self, lsn: u64) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| lsn < snapshot.lsn)
    }

    /// Whether the copies have the changes of the transaction that commits at this LSN already.
    pub fn has_commit(&self, xid: u32, lsn: u64) -> bool {
        let sees = |at: &Snapshot| precedes(xid, at.xmax) && !at.running.contains(&xid);
        self.is_ahead_of(lsn) && self.snapshot.as_ref().is_some_and(sees)
    }

    /// Whether the pages of a new database have filled the copies. They have not if a catalogue of
    /// its template was rewritten.
    pub fn has_catalogs(&self) -> bool {
        let is_in_first_file = |catalog: Catalog| {
            let class = self.rows(Catalog::Class).by_oid(catalog.oid());
            class.is_some_and(|class| class.file() == catalog.oid())
        };
        is_in_first_file(Catalog::Namespace) && is_in_first_file(Catalog::Inherits)
    }

    pub fn estimate(&self, class: &Row) -> u64 {
        self.estimates.get(&class.oid()).copied().or_else(|| class.tuples()).unwrap_or(0)
    }

    /// Takes the number of rows from a row of `pg_class` that `VACUUM` or `ANALYZE` has written.
    pub fn update_estimate(&mut self, class: &Row) {
        let is_known = || self.rows(Catalog::Class).by_oid(class.oid()).is_some();
        if let Some(tuples) = class.tuples().filter(|_| class.is_table() && is_known()) {
            self.estimates.insert(class.oid(), tuples);
            self.totals.clear();
        }
    }

    pub fn delete_file(&mut self, file: u32) {
        if let Some(catalog) = self.catalog_files.remove(&file).flatten() {
            self.rows_mut(catalog).remove_file(file);
        }
    }
}
