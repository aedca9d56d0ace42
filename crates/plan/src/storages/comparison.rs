//! Compares the records of a cluster's backups and WAL archive with a listing of its repository.
//!
//! A *part* is one snapshot of the WAL archive, and a *chain* is a sequence of parts whose WAL
//! continues. A *claim* identifies a control plane, and a *recovery* is a restore of Mainstay's own
//! database, which loses the newest records.
//!
//! A control plane that replaces another one has a higher claim. One is *overruled* if a user has
//! decided against it, by a take-over or by choosing another history.

use crate::backups::{histories::provenance, pitr};
use mainstay_drivers::{
    storage::{DiscoveredBackup, Snapshot, WAL_KIND},
    wal_archive::DiscoveredWalPart,
};
use mainstay_model::{
    BackupId, StorageId, Time,
    backup::{Backup, BackupKind, BackupStatus, Check, LastHealthCheck, StoredCopy},
    claim::LeadershipClaim,
    history::Provenance,
    undeletable::UndeletableObject,
    wal::{WalArchiveState, WalPart},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The time between two comparisons of a storage.
pub const PERIOD_SECONDS: i64 = 6 * 3600;
/// The time until the next comparison, after one that could not read everything.
pub const RETRY_SECONDS: i64 = 3600;

/// What Mainstay's database says about one cluster at one moment.
#[derive(Debug, Clone)]
pub struct Records {
    /// The storage that is compared. The other fields cover all storages.
    pub storage: StorageId,
    /// Newest first.
    pub backups: Vec<Backup>,
    pub parts: Vec<WalPart>,
    pub archive: WalArchiveState,
    pub undeletable: Vec<UndeletableObject>,
    /// Older WAL is about to be deleted.
    pub wal_needed_from: Option<Time>,
    /// When Mainstay's own database was last recovered.
    pub recovered_at: Option<Time>,
}

/// The record of a backup's copy, or of a part of the WAL archive.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Entry {
    pub id: BackupId,
    pub snapshot: String,
    pub is_part: bool,
    pub is_good: bool,
}

/// What the comparisons of one repository remember. All keys are IDs of snapshots.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComparisonState {
    /// Recorded snapshots that the repository lacks, and since when that is known.
    pub missing: BTreeMap<String, Time>,
    /// Snapshots that are never read again.
    pub declined: BTreeSet<String>,
    /// Damaged snapshots, and when they were read. Somebody may still be putting files back.
    pub postponed: BTreeMap<String, Time>,
    /// The start of the last comparison that left nothing open.
    pub complete_at: Option<Time>,
    /// When the first overruled or unknown control plane that wrote here began to lead.
    pub foreign_since: Option<Time>,
}

#[derive(Debug, Default, PartialEq)]
pub struct Differences {
    /// Recorded snapshots that the repository lacks. Those that still count as good have to be
    /// withdrawn.
    pub missing: Vec<Entry>,
    /// Snapshots that were missing, and are in the repository again.
    pub returned: Vec<Entry>,
    /// Snapshots without a record that are worth reading.
    pub unrecorded: Vec<Snapshot>,
}

pub fn backup_kind(kind: &str) -> Option<BackupKind> {
    serde_json::from_value(kind.into()).ok()
}

/// Finds the differences between the records and the `listed` snapshots, and updates `state`.
/// `before` was read before the repository was listed, and `after` afterwards. So what was stored,
/// replaced or deleted in between is neither missing nor unrecorded.
pub fn compare(
    before: &Records,
    after: &Records,
    listed: &[Snapshot],
    state: &mut ComparisonState,
    now: Time,
) -> Differences {
    let listed_ids: HashSet<&str> = listed.iter().map(|snapshot| snapshot.id.as_str()).collect();
    state.declined.retain(|id| listed_ids.contains(id.as_str()));
    state.postponed.retain(|id, at| listed_ids.contains(id.as_str()) && now < at.plus_days(1));
    let earlier: HashSet<Entry> = before.entries().into_iter().collect();
    let was_missing = std::mem::take(&mut state.missing);
    let mut differences = Differences::default();
    // Find the records whose snapshot is missing, or has returned.
    for entry in after.entries() {
        // A record that is good again starts afresh.
        let since = if entry.is_good { None } else { was_missing.get(&entry.snapshot).copied() };
        let is_listed = listed_ids.contains(entry.snapshot.as_str());
        if !is_listed && (since.is_some() || earlier.contains(&entry)) {
            state.missing.insert(entry.snapshot.clone(), since.unwrap_or(now));
            differences.missing.push(entry);
        } else if let Some(since) = since {
            state.missing.insert(entry.snapshot.clone(), since);
            if !state.postponed.contains_key(&entry.snapshot) {
                differences.returned.push(entry);
            }
        }
    }
    // Find the snapshots without a record, unless the whole repository waits for its deletion.
    let mut reserved = before.reserved_ids();
    reserved.extend(after.reserved_ids());
    let is_whole_repository =
        |object: &UndeletableObject| object.storage == after.storage && object.snapshot.is_none();
    if after.undeletable.iter().any(is_whole_repository) {
        return differences;
    }
    let known_before: HashSet<&BackupId> = before.backups.iter().map(|backup| &backup.id).collect();
    let known: HashMap<&BackupId, &Backup> =
        after.backups.iter().map(|backup| (&backup.id, backup)).collect();
    for snapshot in listed {
        let id = &snapshot.label.backup;
        let is_data =
            snapshot.label.kind == WAL_KIND || backup_kind(&snapshot.label.kind).is_some();
        let was_read =
            state.declined.contains(&snapshot.id) || state.postponed.contains_key(&snapshot.id);
        let lacks_record = match known.get(id) {
            Some(backup) => after.accepts_copy(backup, snapshot),
            None => !known_before.contains(id),
        };
        if is_data && lacks_record && !was_read && !reserved.contains(id) {
            differences.unrecorded.push(snapshot.clone());
        }
    }
    differences
}

impl Records {
    fn copy_of<'a>(&self, backup: &'a Backup) -> Option<&'a StoredCopy> {
        backup.copies.iter().find(|copy| copy.storage == self.storage)
    }

    /// Whether WAL that ends at `until` is still kept.
    fn is_needed(&self, until: Time) -> bool {
        self.wal_needed_from.is_none_or(|from| until >= from)
    }

    /// What the storage should have. What is being stored or deleted may or may not be there.
    pub fn entries(&self) -> Vec<Entry> {
        let copies =
            self.backups.iter().filter(|backup| is_finished(backup)).filter_map(|backup| {
                let copy =
                    self.copy_of(backup).filter(|copy| copy.is_good() || copy.is_damaged())?;
                let snapshot = copy.snapshot.clone()?;
                Some(Entry {
                    id: backup.id.clone(),
                    snapshot,
                    is_part: false,
                    is_good: copy.is_good(),
                })
            });
        let stored_parts = self.parts.iter().filter(|part| part.storage == self.storage);
        let parts = stored_parts.filter(|part| self.is_needed(part.until)).map(|part| Entry {
            id: part.id.clone(),
            snapshot: part.snapshot.clone(),
            is_part: true,
            is_good: part.damage.is_none(),
        });
        copies.chain(parts).collect()
    }

    /// The IDs of all parts, also of those being stored or deleted, and of deleted backups.
    fn reserved_ids(&self) -> HashSet<&BackupId> {
        let mut ids: HashSet<&BackupId> = self.parts.iter().map(|part| &part.id).collect();
        ids.extend(self.undeletable.iter().filter_map(|left| left.backup.as_ref()));
        for state in self.archive.storages.values() {
            ids.extend(state.pending.iter());
            ids.extend(state.garbage.iter().map(|old| &old.part));
        }
        ids
    }

    /// Whether the snapshot may become a copy of this recorded backup. A backup that was cancelled
    /// or has failed stays failed, unless a recovery has ended it.
    fn accepts_copy(&self, backup: &Backup, snapshot: &Snapshot) -> bool {
        let has_no_copy = self.copy_of(backup).is_none_or(|copy| {
            copy.status == BackupStatus::Failed && copy.snapshot.as_ref() != Some(&snapshot.id)
        });
        let was_stored = backup.is_restorable() || backup.copies.iter().any(StoredCopy::is_damaged);
        // A backup that ended at the time of the recovery was ended by that recovery.
        let ended = backup.finished_at.zip(self.recovered_at);
        let was_interrupted =
            ended.is_some_and(|(at, recovery)| at.seconds_since(recovery).abs() < 1.0);
        let has_failed_test = backup.restore_test.as_ref().is_some_and(|test| !test.ok);
        is_finished(backup) && has_no_copy && !has_failed_test && (was_stored || was_interrupted)
    }

    /// Whether good parts in the storage have all of this WAL.
    pub fn covers(&self, chain: &str, from: u64, to: u64) -> bool {
        pitr::stretches(&self.parts).iter().any(|stretch| {
            *stretch.storage == self.storage
                && stretch.chain == chain
                && stretch.from <= from
                && stretch.to >= to
        })
    }

    /// Whether to record a part that was found. A part does not say who stored it, so its chain
    /// must be known. The end of a chain counts only if it is from before a recovery: a later one
    /// is an upload that was given up, and may have WAL that the new primary lacks.
    pub fn should_record_part(&self, found: &DiscoveredWalPart, state: &ComparisonState) -> bool {
        let chain = found.chain.as_str();
        let of_chain = || self.parts.iter().filter(move |part| part.chain_id == chain);
        let is_known = of_chain().next().is_some()
            || self.archive.chain.as_ref().is_some_and(|current| current.id == chain);
        let is_followed = of_chain().any(|part| {
            part.storage == self.storage && part.history == found.history && part.to > found.to
        });
        is_known
            && (is_followed || self.recovered_at.is_some_and(|at| found.stored_at <= at))
            && state.foreign_since.is_none_or(|at| found.stored_at < at)
            && self.is_needed(found.until)
            && !self.covers(chain, found.from, found.to)
    }

    /// Whether a backup that was found is one that Mainstay has deleted: this control plane made it
    /// before the last complete comparison, so it had a record.
    pub fn has_deleted(
        &self,
        found: &DiscoveredBackup,
        own: &Provenance,
        state: &ComparisonState,
    ) -> bool {
        provenance(&found.facts).claim == own.claim
            && state.complete_at.is_some_and(|at| found.created_at <= at)
            && self.backups.iter().all(|backup| backup.id != found.backup)
    }

    /// How to replace the copies that have been missing since `limit` or longer.
    pub fn plan_refill(&self, state: &ComparisonState, limit: Time, now: Time) -> Refill {
        let mut refill = Refill::default();
        let stored =
            self.backups.iter().filter(|backup| is_finished(backup)).filter_map(|backup| {
                let copy =
                    self.copy_of(backup).filter(|copy| copy.is_good() || copy.is_damaged())?;
                Some((backup, copy))
            });
        for (index, (backup, copy)) in stored.enumerate() {
            let since = copy.snapshot.as_ref().and_then(|id| state.missing.get(id));
            let is_wanted = !copy.is_good() && copy.expires_at.is_none_or(|end| end > now);
            let Some(since) = since.filter(|_| is_wanted) else { continue };
            if *since > limit {
                refill.is_waiting = true;
            } else if backup.is_restorable() {
                refill.copies.push(backup.id.clone());
            } else if index == 0 {
                refill.needs_backup = true;
            }
        }
        refill
    }
}

#[derive(Debug, Default, PartialEq)]
pub struct Refill {
    /// The backups to copy from another storage, newest first.
    pub copies: Vec<BackupId>,
    /// Whether the storage's newest backup is lost everywhere.
    pub needs_backup: bool,
    /// Whether a copy has not been missing for long enough yet.
    pub is_waiting: bool,
}

fn is_finished(backup: &Backup) -> bool {
    matches!(backup.status, BackupStatus::Completed | BackupStatus::Partial | BackupStatus::Failed)
}

/// Whether the claim belongs to a rival: a control plane that is overruled, or that is not older
/// than this one. `own` describes this control plane.
pub fn is_foreign(own: &Provenance, claim: &LeadershipClaim) -> bool {
    *claim != own.claim && (claim.number >= own.claim.number || own.overrules(claim))
}

/// Whether a storage's health check has improved: one of its rows failed in the previous check and
/// does not now, or there was no previous check.
pub fn has_recovered(before: Option<&LastHealthCheck>, rows: &[Check]) -> bool {
    let still_fails = |old: &Check| rows.iter().any(|row| row.failed() && row.name == old.name);
    before.is_none_or(|before| before.rows.iter().any(|old| old.failed() && !still_fails(old)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::SnapshotLabel;
    use mainstay_model::backup::BackupMetadata;
    use mainstay_testkit::backups::{backup, good_copy};

    /// The records of one good backup, and its snapshot.
    fn one_backup() -> (Records, Snapshot) {
        let storage = StorageId::new();
        let copy = StoredCopy { snapshot: Some("s".into()), ..good_copy(&storage) };
        let made = Backup {
            status: BackupStatus::Completed,
            copies: vec![copy],
            ..backup(1, BackupMetadata::default())
        };
        let label = SnapshotLabel {
            backup: made.id.clone(),
            cluster: made.cluster.clone(),
            cluster_name: "shop".into(),
            kind: "manual".into(),
            description: String::new(),
            created_at: made.created_at,
        };
        let records = Records {
            storage,
            backups: vec![made],
            parts: vec![],
            archive: WalArchiveState::default(),
            undeletable: vec![],
            wal_needed_from: None,
            recovered_at: None,
        };
        (records, Snapshot { id: "s".into(), label, time: Time(0) })
    }

    /// The numbers of missing and of unrecorded snapshots.
    fn count(before: &Records, after: &Records, listed: &[Snapshot]) -> (usize, usize) {
        let found = compare(before, after, listed, &mut ComparisonState::default(), Time(0));
        (found.missing.len(), found.unrecorded.len())
    }

    #[test]
    fn what_is_stored_or_deleted_during_the_listing_is_no_difference() {
        let (with, snapshot) = one_backup();
        let listed = [snapshot];
        let without = Records { backups: vec![], ..with.clone() };
        assert_eq!(count(&with, &with, &[]), (1, 0));
        assert_eq!(count(&without, &without, &listed), (0, 1));
        for (before, after) in [(&with, &without), (&without, &with)] {
            assert_eq!(count(before, after, &[]), (0, 0));
            assert_eq!(count(before, after, &listed), (0, 0));
        }
    }

    #[test]
    fn a_failed_backup_stays_failed_unless_a_recovery_has_ended_it() {
        let (mut records, snapshot) = one_backup();
        let listed = [snapshot];
        let failed = &mut records.backups[0];
        (failed.status, failed.finished_at) = (BackupStatus::Failed, Some(Time(0)));
        failed.copies[0].status = BackupStatus::Failed;
        failed.copies[0].snapshot = None;
        assert_eq!(count(&records, &records, &listed), (0, 0));
        records.recovered_at = Some(Time(0));
        assert_eq!(count(&records, &records, &listed), (0, 1));
    }

    #[test]
    fn a_damaged_copy_returns_only_if_it_was_missing() {
        let (mut records, snapshot) = one_backup();
        let listed = [snapshot];
        records.backups[0].copies[0].status = BackupStatus::Failed;
        let mut state = ComparisonState::default();
        let mut returned = |listed: &[Snapshot]| {
            compare(&records, &records, listed, &mut state, Time(0)).returned.len()
        };
        assert_eq!([returned(&listed), returned(&[]), returned(&listed)], [0, 0, 1]);
    }

    #[test]
    fn overruled_and_later_control_planes_are_foreign() {
        let claim = |number| LeadershipClaim::new(number, Time(0), "vm");
        let own =
            Provenance { claim: claim(5), overruled: vec![1..=1, 3..=4], ..Provenance::default() };
        let foreign: Vec<i64> = (0..8).filter(|number| is_foreign(&own, &claim(*number))).collect();
        assert_eq!(foreign, [1, 3, 4, 6, 7]);
    }
}
