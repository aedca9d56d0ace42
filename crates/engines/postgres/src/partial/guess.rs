//! Guesses which files are needed, from the catalogues as they were copied. Any catalogue may have
//! been rewritten to another file, so each call can reveal more: the filenode map leads to
//! `pg_class`, that to `pg_depend`, and that to a table's parts.
//!
//! The offsets of columns follow from PostgreSQL's `src/include/catalog`.

use super::{
    heap::{Tuple, filenode_map, scan},
    relation::{Relation, databases, is_catalogue, relations},
};
use mainstay_drivers::{Result, partial::OmittedFiles};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

const TEMPLATE1: u32 = 1;
const TEMPLATE0: u32 = 4;
const PG_CLASS: u32 = 1259;
const PG_DATABASE: u32 = 1262;
const PG_CONSTRAINT: u32 = 2606;
const PG_DEPEND: u32 = 2608;
const PG_NAMESPACE: u32 = 2615;
const PG_EXTENSION: u32 = 3079;

/// The rows of `pg_database`, `pg_namespace` and `pg_class` begin with an OID and a name.
const OID_OFFSET: usize = 0;
const NAME_OFFSET: usize = 4;
const RELNAMESPACE_OFFSET: usize = 68;
const RELFILENODE_OFFSET: usize = 88;

/// The database or table to restore.
pub(super) struct PartialTarget {
    /// The name that the database has in the backup.
    pub database: String,
    /// The table as the user typed it. `None` selects the whole database.
    pub table: Option<String>,
    pub is_only_read: bool,
    /// The major version of PostgreSQL, on which the layout of `pg_class` depends.
    pub major: u32,
}

/// Returns the omitted files that the catalogues fetched so far show to be needed.
pub(super) fn next_files(
    data: &Path,
    wanted: &PartialTarget,
    omitted: &OmittedFiles,
) -> Result<BTreeSet<PathBuf>> {
    let global = data.join("global");
    let database_names = scan(
        &global,
        filenode_map(&global)?.get(&PG_DATABASE).copied().unwrap_or(PG_DATABASE),
        oid_and_name,
    )?;
    let candidates = relations(omitted);
    let mut chosen = BTreeSet::<Relation>::new();
    let is_named = |database: u32, wanted: &str| {
        database_names.iter().any(|(oid, name)| *oid == database && name == wanted)
    };
    // A database that got its name after the backup may be any of them.
    let opens_all =
        !wanted.is_only_read || database_names.iter().all(|(_, name)| *name != wanted.database);
    for database in databases(&candidates) {
        let is_wanted = is_named(database, &wanted.database);
        let is_opened = is_wanted
            || is_named(database, "postgres")
            || opens_all && !(wanted.is_only_read && database == TEMPLATE1);
        // Nobody can connect to template0.
        if database == TEMPLATE0 || !is_opened {
            continue;
        }
        let in_database = candidates
            .range(Relation { database, filenode: 0 }..=Relation { database, filenode: u32::MAX });
        // The restore itself copies template1 if the cluster's database was dropped, and it must
        // not copy a placeholder.
        if database == TEMPLATE1 || is_wanted && wanted.table.is_none() {
            chosen.extend(in_database);
            continue;
        }
        let catalogues = Catalogues::read(data.join(format!("base/{database}")), wanted.major)?;
        let table = if is_wanted { wanted.table.as_deref() } else { None };
        let needs = catalogues.needed_by_filenode(table)?;
        // A file that `pg_class` does not list may belong to any relation, so it is fetched. Until
        // `pg_class` itself was fetched, only files with the number of a catalogue are.
        let if_unknown = |filenode| !catalogues.classes.is_empty() || is_catalogue(filenode);
        chosen.extend(in_database.filter(|relation| {
            needs.get(&relation.filenode).copied().unwrap_or(if_unknown(relation.filenode))
        }));
    }
    Ok(omitted
        .keys()
        .filter(|path| Relation::from_path(path).is_none_or(|relation| chosen.contains(&relation)))
        .cloned()
        .collect())
}

fn oid_and_name(row: Tuple) -> Option<(u32, String)> {
    row.oid(OID_OFFSET).zip(row.name(NAME_OFFSET))
}

/// One version of a row of `pg_class`.
struct Class {
    oid: u32,
    name: String,
    schema: u32,
    filenode: u32,
    is_sequence: bool,
}

/// The catalogues of one database, as far as they were fetched.
struct Catalogues {
    directory: PathBuf,
    /// The filenodes from `pg_filenode.map`, by OID.
    mapped: BTreeMap<u32, u32>,
    classes: Vec<Class>,
}

impl Catalogues {
    fn read(directory: PathBuf, major: u32) -> Result<Catalogues> {
        // Version 18 has added `relallfrozen`.
        let relkind_offset = if major >= 18 { 119 } else { 115 };
        let mapped = filenode_map(&directory)?;
        let classes =
            scan(&directory, mapped.get(&PG_CLASS).copied().unwrap_or(PG_CLASS), |row| {
                let is_sequence = row.byte(relkind_offset)? == b'S';
                Some(Class {
                    oid: row.oid(OID_OFFSET)?,
                    name: row.name(NAME_OFFSET)?,
                    schema: row.oid(RELNAMESPACE_OFFSET)?,
                    filenode: row.oid(RELFILENODE_OFFSET)?,
                    is_sequence,
                })
            })?;
        Ok(Catalogues { directory, mapped, classes })
    }

    /// Reads the rows of the catalogue with this OID, from every file that a version of its row in
    /// `pg_class` names.
    fn rows<T>(&self, catalogue: u32, read: impl Fn(Tuple) -> Option<T>) -> Result<Vec<T>> {
        let filenodes: BTreeSet<u32> = self
            .classes
            .iter()
            .filter(|class| class.oid == catalogue)
            .map(|class| class.filenode)
            .collect();
        let mut rows = vec![];
        for filenode in filenodes {
            rows.extend(scan(&self.directory, filenode, &read)?);
        }
        Ok(rows)
    }

    /// Returns for each known filenode whether it is needed. The catalogues and the tables of
    /// extensions always are. A `table` adds itself and all sequences.
    fn needed_by_filenode(&self, table: Option<&str>) -> Result<BTreeMap<u32, bool>> {
        let always = self
            .classes
            .iter()
            .filter(|class| is_catalogue(class.oid) || table.is_some() && class.is_sequence);
        let mut roots: Vec<u32> = always.map(|class| class.oid).collect();
        if let Some(table) = table {
            roots.extend(self.find(table)?);
        }
        let needed = self.with_dependants(roots)?;
        let mut needs: BTreeMap<u32, bool> =
            self.mapped.values().map(|filenode| (*filenode, true)).collect();
        for class in &self.classes {
            *needs.entry(class.filenode).or_default() |= needed.contains(&class.oid);
        }
        Ok(needs)
    }

    /// Returns the OIDs of the relations that a user may mean by this name. A name without a schema
    /// means the relation in `public`, or else those in all other schemas.
    fn find(&self, wanted: &str) -> Result<Vec<u32>> {
        let normalize = |name: &str| name.replace('"', "").to_lowercase();
        let wanted = normalize(wanted);
        let schemas: BTreeMap<u32, String> =
            self.rows(PG_NAMESPACE, oid_and_name)?.into_iter().collect();
        let mut exact = vec![];
        let mut elsewhere = vec![];
        for class in &self.classes {
            let Some(schema) = schemas.get(&class.schema) else { continue };
            let has_name = normalize(&class.name) == wanted;
            if has_name && schema == "public"
                || normalize(&format!("{schema}.{}", class.name)) == wanted
            {
                exact.push(class.oid);
            } else if has_name {
                elsewhere.push(class.oid);
            }
        }
        Ok(if exact.is_empty() { elsewhere } else { exact })
    }

    /// Extends `pending` by the tables of extensions, and then by all TOAST tables, indexes,
    /// partitions and tables that inherit.
    fn with_dependants(&self, mut pending: Vec<u32>) -> Result<BTreeSet<u32>> {
        let mut dependants = BTreeMap::<u32, Vec<u32>>::new();
        // The columns are `classid`, `objid`, `refclassid` and `refobjid`.
        for dependency in self
            .rows(PG_DEPEND, |row| Some((row.oid(0)?, row.oid(4)?, row.oid(12)?, row.oid(16)?)))?
        {
            match dependency {
                (PG_CLASS, member, PG_EXTENSION, _) => pending.push(member),
                // The index of a primary key depends on its table through the constraint.
                (PG_CLASS | PG_CONSTRAINT, dependant, PG_CLASS | PG_CONSTRAINT, parent) => {
                    dependants.entry(parent).or_default().push(dependant)
                }
                _ => {}
            }
        }
        let mut needed = BTreeSet::new();
        while let Some(oid) = pending.pop() {
            needed.insert(oid);
            pending.extend(dependants.remove(&oid).unwrap_or_default());
        }
        Ok(needed)
    }
}
