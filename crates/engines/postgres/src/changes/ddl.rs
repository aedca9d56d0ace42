//! Applies what a committed transaction wrote to the catalogues, and notes what that means for
//! tables.

use super::{
    catalog::{Catalog, RELTABLESPACE, Row},
    database::Database,
    wal::heap::{NewTuple, TupleWrite},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The start of the name that a column gets when it is dropped.
const DROPPED_COLUMN: &[u8] = b"........pg.dropped.";

#[derive(Serialize, Deserialize)]
pub enum Action {
    Write(Catalog, TupleWrite),
    /// A tuple in the pages that fill a catalogue's new file, in a rewrite or in a new database.
    Copy(Catalog, NewTuple),
    /// The file with this filenode is cut to no pages.
    Truncate(u32),
    CreateDatabase,
}

/// One step of a transaction that has not ended yet.
#[derive(Serialize, Deserialize)]
pub struct Edit {
    pub lsn: u64,
    pub database: u32,
    pub action: Action,
}

/// What one transaction did to the catalogues of one database. Tables are named by their OIDs.
#[derive(Default)]
pub struct Ddl {
    /// The earlier state of each row that it wrote, except those of `pg_attribute`.
    pub former: BTreeMap<(Catalog, u32), Option<Row>>,
    /// The relation of each file that one of these rows had at any time.
    pub owners: HashMap<u32, u32>,
    /// The LSN at which a file that a rewrite has filled took the place of the old one.
    pub swaps: HashMap<u32, u64>,
    pub emptied: BTreeSet<u32>,
    /// The tables with a column that has another name or type.
    pub altered: BTreeSet<u32>,
    /// The tables with a column of which something else was written.
    pub touched: BTreeSet<u32>,
    pub dropped_columns: Vec<(u32, String)>,
    /// Whether it wrote the row of a lasting table in `pg_class`.
    pub changes_tables: bool,
    /// Whether it wrote a row that the copies lack.
    pub has_unknown_rows: bool,
}

impl Ddl {
    pub fn apply(&mut self, database: &mut Database, edit: &Edit, major: u32) {
        match &edit.action {
            Action::Write(catalog, write) => {
                let is_known = self.write(database, *catalog, write, edit.lsn, major).is_some();
                // Only the columns of tables are copied.
                self.has_unknown_rows |= !is_known && *catalog != Catalog::Attribute;
            }
            Action::Copy(catalog, new) => {
                let row = Row::from_tuple(new, None, catalog.row_bytes(major));
                if let Some(row) = row.filter(|row| is_kept(database, *catalog, row)) {
                    database.rows_mut(*catalog).insert(new.place, row);
                }
            }
            // `TRUNCATE` keeps a file that its own transaction has made. `VACUUM` cuts old ones.
            Action::Truncate(file) => {
                let is_new = |oid: &&u32| {
                    let former = self.former.get(&(Catalog::Class, **oid));
                    former.and_then(Option::as_ref).is_some_and(|class| class.file() != *file)
                };
                self.emptied.extend(self.owners.get(file).filter(is_new));
            }
            Action::CreateDatabase => {}
        }
    }

    fn write(
        &mut self,
        database: &mut Database,
        catalog: Catalog,
        write: &TupleWrite,
        lsn: u64,
        major: u32,
    ) -> Option<()> {
        let old = match write.old {
            Some(place) => Some(database.rows(catalog).at(place)?.clone()),
            None => None,
        };
        let new = match &write.new {
            // Another transaction may have rewritten the catalogue meanwhile.
            Some(new) if !database.catalog_files.contains_key(&new.place.file()) => return None,
            Some(new) => Some(Row::from_tuple(new, old.as_ref(), catalog.row_bytes(major))?),
            None => None,
        };
        if catalog != Catalog::Attribute {
            for oid in old.iter().chain(&new).map(Row::oid) {
                let current = || database.rows(catalog).by_oid(oid).cloned();
                self.former.entry((catalog, oid)).or_insert_with(current);
            }
        }
        match (catalog, &old, &new) {
            (Catalog::Attribute, Some(old), Some(new)) => self.note_column(old, new),
            (Catalog::Class, Some(old), Some(new)) => self.note_file(database, old, new, lsn),
            _ => {}
        }
        self.changes_tables |=
            catalog == Catalog::Class && old.iter().chain(&new).any(Row::is_table);
        for class in old.iter().chain(&new).filter(|row| row.file() != 0) {
            let rewritten = Some(class.flags().rewrite).filter(|oid| *oid != 0);
            self.owners.entry(class.file()).or_insert(rewritten.unwrap_or(class.oid()));
        }
        if let Some(place) = write.old {
            database.rows_mut(catalog).remove(place);
        }
        let new = new.filter(|row| is_kept(database, catalog, row));
        if let Some((tuple, row)) = write.new.as_ref().zip(new) {
            database.rows_mut(catalog).insert(tuple.place, row);
        }
        Some(())
    }

    fn note_column(&mut self, old: &Row, new: &Row) {
        let is_dropped = |column: &Row| column.raw_name().starts_with(DROPPED_COLUMN);
        if is_dropped(new) && !is_dropped(old) {
            self.dropped_columns.push((old.oid(), old.name()));
        } else if old != new {
            self.altered.insert(old.oid());
        } else {
            self.touched.insert(old.oid());
        }
    }

    /// A rewrite fills the file of another relation, and then swaps the two. `SET TABLESPACE` copies
    /// the file. Only `TRUNCATE` gives a table a new file in any other way.
    fn note_file(&mut self, database: &Database, old: &Row, new: &Row, lsn: u64) {
        let file = new.file();
        if file == old.file() {
            return;
        }
        if let Some(other) = database.rows(Catalog::Class).by_file(file) {
            self.owners.entry(file).or_insert(other.oid());
        }
        if self.owners.contains_key(&file) {
            self.swaps.entry(file).or_insert(lsn);
        } else if old.number(RELTABLESPACE) == new.number(RELTABLESPACE) {
            self.emptied.insert(new.oid());
        }
    }
}

fn is_kept(database: &Database, catalog: Catalog, row: &Row) -> bool {
    catalog != Catalog::Attribute
        || database.rows(Catalog::Class).by_oid(row.oid()).is_none_or(Row::is_table)
}
