//! Maps files to their relations. A relation is restored with all of its segments and forks, or
//! omitted with all of them.

use crate::capture::pages::segment_number;
use mainstay_drivers::partial::OmittedFiles;
use std::{collections::BTreeSet, path::Path};

/// Objects and files with lower numbers were made by `initdb`.
pub(super) const FIRST_USER_OID: u32 = 16384;
/// `pg_largeobject` and its index are catalogues, but they hold users' data.
pub(super) const LARGE_OBJECTS: [u32; 2] = [2613, 2683];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Relation {
    pub database: u32,
    pub filenode: u32,
}

impl Relation {
    /// Returns `None` for files that are never omitted. These include the init fork, from which
    /// recovery resets an unlogged relation.
    pub fn from_path(path: &Path) -> Option<Relation> {
        segment_number(path)?;
        let (database, name) = path
            .to_str()
            .filter(|path| !path.contains("_init"))?
            .strip_prefix("base/")?
            .split_once('/')?;
        Some(Relation {
            database: database.parse().ok()?,
            filenode: name.split(['_', '.']).next()?.parse().ok()?,
        })
    }
}

pub(super) fn relations(omitted: &OmittedFiles) -> BTreeSet<Relation> {
    omitted.keys().filter_map(|path| Relation::from_path(path)).collect()
}

pub(super) fn is_catalogue(oid: u32) -> bool {
    oid < FIRST_USER_OID && !LARGE_OBJECTS.contains(&oid)
}

pub(super) fn databases(relations: &BTreeSet<Relation>) -> BTreeSet<u32> {
    relations.iter().map(|relation| relation.database).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_and_forks_are_one_relation() {
        for path in ["base/5/17000", "base/5/17000.12", "base/5/17000_fsm", "base/5/17000_vm.1"] {
            assert_eq!(
                Relation::from_path(Path::new(path)),
                Some(Relation { database: 5, filenode: 17000 }),
                "{path}"
            );
        }
        for path in [
            "base/5/17000_init",
            "base/5/PG_VERSION",
            "base/5/pg_filenode.map",
            "base/5",
            "global/1262",
            "pg_xact/0000",
        ] {
            assert_eq!(Relation::from_path(Path::new(path)), None, "{path}");
        }
    }
}
