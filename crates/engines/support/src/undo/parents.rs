//! Decides whether the live parents of missing rows are still the rows that the backup has under
//! their keys. A new row may have taken such a key, for example after a `TRUNCATE`.
//!
//! No server records whether a row was updated or replaced. So a parent counts as the same row only
//! if it is unchanged, or has kept its *identity*: another unique key, or its time of creation.

use super::rows::Row;
use mainstay_model::{error::sanitize, text::pluralize};
use std::collections::BTreeSet;

/// The comparison for one foreign key.
pub struct ParentComparison {
    /// The columns besides the key that both the live table and the backup have.
    pub(super) columns: Vec<String>,
    /// The indexes in `columns` of each identity.
    identities: Vec<Vec<usize>>,
    /// Whether a column may have been renamed, so that a difference in it would not show.
    may_be_renamed: bool,
    differing: BTreeSet<usize>,
    /// The number of missing rows whose parent may be another row.
    children: u64,
}

impl ParentComparison {
    /// All arguments are names of columns: those that the foreign key refers to, those of the parent
    /// table in the cluster and in the backup, and those of each unique key or time of creation.
    pub fn new(
        key: &[String],
        live: &[String],
        backup: &[String],
        identities: &[Vec<String>],
    ) -> ParentComparison {
        let mut columns = live.to_vec();
        columns.retain(|name| backup.contains(name) && !key.contains(name));
        let mut indexes = vec![];
        for identity in identities {
            let mut names = identity.clone();
            names.retain(|name| !key.contains(name));
            // A unique key that contains the whole key, or is part of it, tells nothing more.
            if names.is_empty() || key.iter().all(|name| identity.contains(name)) {
                continue;
            }
            let found = names.iter().map(|name| columns.iter().position(|column| column == name));
            indexes.extend(found.collect::<Option<Vec<usize>>>());
        }
        ParentComparison {
            columns,
            identities: indexes,
            may_be_renamed: live.iter().any(|name| !backup.contains(name))
                && backup.iter().any(|name| !live.contains(name)),
            differing: BTreeSet::new(),
            children: 0,
        }
    }

    /// Compares the hashes of a live parent, which has so many missing children, with the backup's.
    pub(super) fn compare(&mut self, children: u64, live: &Row, original: Option<&Row>) {
        if original.is_some_and(|original| self.is_same_row(live, original)) {
            return;
        }
        self.children += children;
        if let Some(original) = original {
            self.differing.extend((0..live.len()).filter(|at| live[*at] != original[*at]));
        }
    }

    fn is_same_row(&self, live: &Row, original: &Row) -> bool {
        let is_kept = |at: &usize| live[*at].is_some() && live[*at] == original[*at];
        (live == original && !self.may_be_renamed)
            || self.identities.iter().any(|identity| identity.iter().all(is_kept))
    }

    /// Describes the missing rows of `table` whose parent may be another row. It names no values,
    /// which not every reader of the error may see.
    pub(super) fn problem(&self, table: &str, parent: &str) -> Option<String> {
        if self.children == 0 {
            return None;
        }
        let names = Vec::from_iter(self.differing.iter().map(|at| sanitize(&self.columns[*at])));
        let difference = if names.is_empty() {
            "cannot be compared with the backup".to_string()
        } else {
            format!("differ from the backup in {}", names.join(", "))
        };
        let parent = sanitize(parent);
        Some(format!(
            "the parents in {parent} of {} of {} {difference}, and may be new rows that have taken the keys, \
             so give such rows other keys and restore {parent} too, or allow changed parents (--allow-changed-parents) if they were only updated",
            pluralize(self.children, "missing row"),
            sanitize(table)
        ))
    }
}
