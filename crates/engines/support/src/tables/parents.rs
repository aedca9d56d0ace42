//! Decides whether the live parents of missing rows are still the rows that the backup has under
//! their keys. A new row may have taken such a key, for example after a `TRUNCATE`.
//!
//! No server records whether a row was updated or replaced. So a parent counts as the same row only
//! if it is unchanged, or has kept its *identity*: another unique key, or its time of creation.

use mainstay_model::{Error, ErrorCode, error::sanitize, text::pluralize};
use std::collections::{BTreeSet, HashMap};

/// The number of parents that are looked up in the backup at a time.
pub const PARENTS_PER_QUERY: usize = 500;

/// The texts of a parent's key, and then a hash for each of [`ParentComparison::columns`].
pub type ParentRow = Vec<Option<String>>;

/// The comparison for one foreign key.
pub struct ParentComparison {
    key_length: usize,
    /// The columns besides the key that both the live table and the backup have.
    pub columns: Vec<String>,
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
            key_length: key.len(),
            columns,
            identities: indexes,
            may_be_renamed: live.iter().any(|name| !backup.contains(name))
                && backup.iter().any(|name| !live.contains(name)),
            differing: BTreeSet::new(),
            children: 0,
        }
    }

    /// Compares live parents, each with its number of missing children, with the backup's rows.
    pub fn compare(&mut self, live: &[(u64, ParentRow)], backup: &[ParentRow]) {
        let key_length = self.key_length;
        let mut originals: HashMap<_, Vec<_>> = HashMap::new();
        // In MySQL, several parents can have one key.
        for row in backup {
            let (key, hashes) = row.split_at(key_length);
            originals.entry(key).or_default().push(hashes);
        }
        for (children, row) in live {
            let (key, hashes) = row.split_at(key_length);
            let candidates = originals.get(key).cloned().unwrap_or_default();
            if candidates.iter().any(|original| self.is_same_row(hashes, original)) {
                continue;
            }
            self.children += *children;
            for original in candidates {
                self.differing.extend((0..hashes.len()).filter(|at| hashes[*at] != original[*at]));
            }
        }
    }

    fn is_same_row(&self, live: &[Option<String>], original: &[Option<String>]) -> bool {
        let is_kept = |at: &usize| live[*at].is_some() && live[*at] == original[*at];
        (live == original && !self.may_be_renamed)
            || self.identities.iter().any(|identity| identity.iter().all(is_kept))
    }

    /// Describes the missing rows of `table` whose parent may be another row. It names no values,
    /// which not every reader of the error may see.
    pub fn problem(&self, table: &str, parent: &str) -> Option<String> {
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

/// The error for a missing parent whose key a client took after the comparison. It is transient, so
/// the step is retried, and compares that row too.
pub fn parent_key_taken(table: &str) -> Error {
    let message = format!(
        "no row was added, as a client has just taken the key of a missing row of {}",
        sanitize(table)
    );
    Error::unavailable(ErrorCode::TableBusy, message)
}
