//! Chooses the earlier backup that a new one reuses data from.
//!
//! It must be verified, not suspicious, not being deleted, and have a good copy in one of the new
//! backup's storages. A backup that is in more of these storages is better than a newer one, as all
//! data must be read if one storage lacks it. The engine checks whether the node's data still has
//! the same history and directory.

use mainstay_model::{BackupId, StorageId, backup::Backup};

/// Older backups are ignored, as they have little in common with the current data.
const MAX_CANDIDATES: usize = 20;

#[derive(Debug, PartialEq, Eq)]
pub struct BaseChoice {
    pub backup: BackupId,
    /// The backup's snapshot in each of the storages, in the same order. `None` for a storage
    /// without a good copy.
    pub snapshots: Vec<Option<String>>,
}

/// Chooses the base of a new backup to `storages`. `None` if no backup fits, so that all data must
/// be read. `backups` are the cluster's, newest first; `node` is the name of the node to read from.
pub fn choose(backups: &[Backup], storages: &[StorageId], node: &str) -> Option<BaseChoice> {
    let is_from_node = |b: &&Backup| {
        b.metadata
            .as_ref()
            .is_some_and(|metadata| metadata.incremental.is_some() && metadata.node == node)
    };
    let candidates =
        backups.iter().take(MAX_CANDIDATES).filter(|b| b.is_good()).filter(is_from_node);
    let mut best: Option<(usize, BaseChoice)> = None;
    for backup in candidates {
        let snapshots: Vec<_> =
            storages.iter().map(|storage| snapshot_in(backup, storage)).collect();
        let storage_count = snapshots.iter().flatten().count();
        if storage_count > best.as_ref().map_or(0, |(most, _)| *most) {
            best = Some((storage_count, BaseChoice { backup: backup.id.clone(), snapshots }));
        }
    }
    best.map(|(_, choice)| choice)
}

/// The backups that reuse data of `from`, directly or not. A newer backup whose own base is no
/// longer known counts too, as it may be one of them.
pub fn dependents_of(backups: &[Backup], from: &BackupId) -> Vec<BackupId> {
    // `from` is in the list only during the search, and is removed at the end. IDs sort by age.
    let mut dependents = vec![from.clone()];
    let mut oldest_first: Vec<&Backup> = backups.iter().filter(|b| b.id != *from).collect();
    oldest_first.sort_by(|a, b| a.id.cmp(&b.id));
    for backup in oldest_first {
        let Some(base) = backup
            .metadata
            .as_ref()
            .and_then(|metadata| metadata.incremental.as_ref())
            .and_then(|incremental| incremental.base.as_ref())
        else {
            continue;
        };
        let is_base_unknown = base > from && backups.iter().all(|b| b.id != *base);
        if dependents.contains(base) || is_base_unknown {
            dependents.push(backup.id.clone());
        }
    }
    dependents.split_off(1)
}

fn snapshot_in(backup: &Backup, storage: &StorageId) -> Option<String> {
    backup
        .copies
        .iter()
        .find(|c| c.storage == *storage && c.is_good())
        .and_then(|c| c.snapshot.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_testkit::backups::{backup, good_copy};
    use {
        mainstay_model::Time, mainstay_model::backup::BackupMetadata,
        mainstay_model::backup::BackupStatus, mainstay_model::backup::IncrementalState,
        mainstay_model::backup::StoredCopy, mainstay_model::backup::Verification,
    };

    fn made(node: &str, storages: &[&StorageId]) -> Backup {
        let captured = IncrementalState {
            began_at: Time(0),
            identity: "i".into(),
            token: "t".into(),
            base: None,
            generation: 0,
            kept_bytes: 0,
        };
        let mut made = backup(
            1,
            BackupMetadata {
                node: node.into(),
                incremental: Some(captured),
                ..BackupMetadata::default()
            },
        );
        let copy = |storage: &&StorageId| StoredCopy {
            snapshot: Some(made.id.to_string()),
            ..good_copy(storage)
        };
        made.copies = storages.iter().map(copy).collect();
        made
    }

    #[test]
    fn the_newest_that_most_storages_hold() {
        let a = StorageId::new();
        let b = StorageId::new();
        let new = made("x-1", &[&a]);
        let older = made("x-1", &[&a, &b]);
        let oldest = made("x-1", &[&a, &b]);
        let all = [new.clone(), older.clone(), oldest];
        let both = choose(&all, &[a.clone(), b.clone()], "x-1").unwrap();
        assert_eq!((both.backup, both.snapshots.iter().flatten().count()), (older.id, 2));
        let one = choose(&all, std::slice::from_ref(&a), "x-1").unwrap();
        assert_eq!((&one.backup, one.snapshots), (&new.id, vec![Some(new.id.to_string())]));
        assert_eq!(choose(&all, &[StorageId::new()], "x-1"), None, "a storage that holds none");
        assert_eq!(choose(&all, &[a], "x-2"), None, "another node's");
    }

    #[test]
    fn what_was_taken_over_is_followed() {
        let on = |base: Option<&Backup>| {
            let mut made = made("x-1", &[]);
            made.metadata.as_mut().unwrap().incremental.as_mut().unwrap().base =
                base.map(|b| b.id.clone());
            std::thread::sleep(std::time::Duration::from_millis(2));
            made
        };
        let before = on(None);
        let bad = on(Some(&before));
        let first = on(Some(&bad));
        let full = on(None);
        let second = on(Some(&first));
        let other = on(Some(&full));
        let gone = on(Some(&first));
        let lost = on(Some(&gone));
        let all = [&lost, &other, &second, &full, &first, &bad, &before].map(Clone::clone);
        assert_eq!(dependents_of(&all, &bad.id), [first.id.clone(), second.id, lost.id.clone()]);
        assert_eq!(
            dependents_of(&all, &other.id),
            std::slice::from_ref(&lost.id),
            "its base is unknown, and it was made later"
        );
        assert!(dependents_of(&all, &lost.id).is_empty());
        assert!(dependents_of(&all, &BackupId::new()).is_empty());
    }

    #[test]
    fn nothing_that_is_not_good() {
        let a = StorageId::new();
        let good = made("x-1", &[&a]);
        let spoil: [fn(&mut Backup); 6] = [
            |b| b.verification = Verification::Suspicious,
            |b| b.verification = Verification::None,
            |b| b.status = BackupStatus::Deleting,
            |b| b.copies[0].status = BackupStatus::Failed,
            |b| b.copies[0].verified_at = None,
            |b| b.metadata.as_mut().unwrap().incremental = None,
        ];
        assert!(choose(std::slice::from_ref(&good), std::slice::from_ref(&a), "x-1").is_some());
        for spoil in spoil {
            let mut bad = good.clone();
            spoil(&mut bad);
            assert_eq!(choose(&[bad], std::slice::from_ref(&a), "x-1"), None);
        }
    }
}
