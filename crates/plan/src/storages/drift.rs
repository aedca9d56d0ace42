//! Compares the snapshots in a storage with the list of backups.

use mainstay_model::BackupId;
use std::collections::BTreeSet;

/// The ID of a snapshot and of its backup.
pub type SnapshotOfBackup = (String, BackupId);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Drift {
    /// Snapshots in the storage without a backup in the list.
    pub unknown: Vec<String>,
    /// Backups in the list whose snapshot is missing.
    pub missing: Vec<BackupId>,
}

impl Drift {
    pub fn is_none(&self) -> bool {
        self.unknown.is_empty() && self.missing.is_empty()
    }
}

/// Compares the snapshots `found` in a storage with the recorded ones. `expected` is read before
/// the storage is listed, and the backup IDs `known` after it, so that backups made or deleted in
/// between are neither missing nor unknown.
pub fn drift(
    expected: &[SnapshotOfBackup],
    found: &[SnapshotOfBackup],
    known: &BTreeSet<BackupId>,
) -> Drift {
    let found_snapshots: BTreeSet<&str> =
        found.iter().map(|(snapshot, _)| snapshot.as_str()).collect();
    let unknown = found
        .iter()
        .filter(|(_, backup)| !known.contains(backup))
        .map(|(snapshot, _)| snapshot.clone());
    let missing = expected.iter().filter(|(snapshot, backup)| {
        !found_snapshots.contains(snapshot.as_str()) && known.contains(backup)
    });
    Drift {
        unknown: unknown.collect(),
        missing: missing.map(|(_, backup)| backup.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ways_and_neither() {
        let a = BackupId::new();
        let b = BackupId::new();
        let c = BackupId::new();
        let held = |snapshot: &str, backup: &BackupId| (snapshot.to_string(), backup.clone());
        let known = BTreeSet::from([a.clone(), b.clone()]);
        let expected = [held("1", &a), held("2", &b)];
        let found = [held("1", &a), held("3", &c)];
        assert_eq!(
            drift(&expected, &found, &known),
            Drift { unknown: vec!["3".into()], missing: vec![b.clone()] }
        );
        assert!(drift(&expected, &expected, &known).is_none());
        // Deleted by hand while the storage was asked, and published after it was read.
        assert!(drift(&[held("9", &c)], &[], &known).is_none());
        assert!(drift(&[], &[held("2", &b)], &known).is_none());
    }
}
