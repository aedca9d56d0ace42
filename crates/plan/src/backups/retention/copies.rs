//! Decides which copies are deleted before their backup.
//!
//! The retention of a storage may be shorter than that of the backup: for example a week on this
//! host and a quarter elsewhere. A copy is deleted only if its backup has another good copy that is
//! not a snapshot on this host. And each storage keeps enough to be useful alone: its latest good
//! copies, the last one of a disabled schedule, and the base backup of its WAL archive.
//!
//! A deletion has two steps: it is *announced* (the copy is `leaving`), and becomes *due* when the
//! time to cancel it is over. A *drilled* backup has passed a restore test, and an *idle* schedule
//! is disabled or deleted.

use crate::backups::retention::{
    Clock, DeletionBlockers, DeletionLimit, Hold, Policy, RetentionItem, RetentionPlan,
    RetentionStatus, rules::CopyItem,
};
use mainstay_model::{BackupId, ScheduleId, StorageId, Time};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fmt,
};

/// A copy: its backup and its storage.
pub type CopyId = (BackupId, StorageId);

#[derive(Debug, Clone, Default, PartialEq)]
pub struct CopyPlan {
    /// Copies that stay although their retention has ended.
    pub keep: Vec<(CopyId, CopyKeepReason)>,
    /// Copies to announce for deletion.
    pub delete: Vec<CopyId>,
    /// Announced copies that can be deleted now.
    pub due: Vec<CopyId>,
    /// Set if so many copies in this storage would be announced at once that a user has to confirm
    /// it.
    pub to_confirm: Option<(StorageId, DeletionLimit)>,
}

/// Why a copy stays although its retention has ended. The `Display` text explains each reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyKeepReason {
    Pinned,
    InUse,
    /// It is deleted together with its backup.
    WithBackup,
    Doubtful,
    Final,
    Bin,
    Locked(Time),
    NewestThere(u32),
    NewestDrilled,
    LastOfIdle(u32),
    Window(Time),
    OnlyOne,
    NeededBy(BackupId),
    Suspended,
    Frozen,
    Clock(&'static str),
}

impl fmt::Display for CopyKeepReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plain = match self {
            CopyKeepReason::Locked(until) => {
                return write!(
                    f,
                    "locked until {until}; its storage does not allow deleting it before then"
                );
            }
            CopyKeepReason::NewestThere(1) => "the newest good one in this storage",
            CopyKeepReason::NewestThere(n) => {
                return write!(f, "one of the newest {n} good ones in this storage");
            }
            CopyKeepReason::LastOfIdle(n) => {
                return write!(
                    f,
                    "one of the last {n} in this storage of a schedule that no longer runs"
                );
            }
            CopyKeepReason::Window(from) => {
                return write!(f, "needed in this storage for point-in-time recovery since {from}");
            }
            CopyKeepReason::NeededBy(child) => {
                return write!(f, "needed in this storage by {child}");
            }
            CopyKeepReason::Clock(why) => return write!(f, "nothing is deleted now: {why}"),
            CopyKeepReason::Pinned => "its backup is pinned",
            CopyKeepReason::InUse => "its backup is in use right now",
            CopyKeepReason::WithBackup => "deleted together with its backup",
            CopyKeepReason::Doubtful => "its backup is not considered good, so all copies are kept",
            CopyKeepReason::Final => "its backup is final",
            CopyKeepReason::Bin => "its cluster is in the recycle bin",
            CopyKeepReason::NewestDrilled => {
                "its backup is the newest one that passed a restore test"
            }
            CopyKeepReason::OnlyOne => "there is no other good copy",
            CopyKeepReason::Suspended => "the backups in its storages do not match Mainstay's list",
            CopyKeepReason::Frozen => {
                "nothing is deleted until a restore test passes: the last one failed"
            }
        };
        f.write_str(plain)
    }
}

/// Decides about the copies of a cluster whose retention has ended. `plan` has the decisions about
/// the backups.
pub fn plan_copies(
    policy: &Policy,
    catalogue: &[RetentionItem],
    blockers: &DeletionBlockers,
    plan: &RetentionPlan,
    clock: Clock,
) -> CopyPlan {
    let mut items: Vec<&RetentionItem> = catalogue.iter().collect();
    items.sort_unstable_by(|a, b| (b.created_at, &b.id).cmp(&(a.created_at, &a.id)));
    let mut copy_plan = CopyPlan::default();
    if !items.iter().any(|i| i.copies.iter().any(|stored| stored.is_expired(clock.now))) {
        return copy_plan;
    }
    let rules = KeepRules {
        blockers,
        clock,
        policy,
        minimums: minimum_copies(policy, &items),
        deleted_backups: plan.deleted_ids(),
    };
    let mut to_delete: BTreeSet<CopyId> = BTreeSet::new();
    for item in &items {
        for copy in item.copies.iter().filter(|stored| stored.is_expired(clock.now)) {
            let id = (item.id.clone(), copy.storage.clone());
            match rules.keep_reason(item, copy) {
                Some(why) => copy_plan.keep.push((id, why)),
                None => drop(to_delete.insert(id)),
            }
        }
    }
    keep_parents(&items, &rules.deleted_backups, &mut to_delete, &mut copy_plan.keep);
    for item in &items {
        for copy in &item.copies {
            let id = (item.id.clone(), copy.storage.clone());
            if !to_delete.contains(&id) {
                continue;
            }
            match copy.leaving {
                None => copy_plan.delete.push(id),
                Some(until) if until <= clock.now => copy_plan.due.push(id),
                // The deletion is announced, and can still be cancelled.
                Some(_) => {}
            }
        }
    }
    copy_plan.to_confirm = deletions_to_confirm(&items, &copy_plan.delete);
    copy_plan
}

struct KeepRules<'a> {
    policy: &'a Policy,
    blockers: &'a DeletionBlockers,
    clock: Clock,
    /// The copies that each storage needs to be useful alone, from `minimum_copies`.
    minimums: HashMap<(&'a BackupId, &'a StorageId), CopyKeepReason>,
    /// Backups that are deleted completely.
    deleted_backups: HashSet<&'a BackupId>,
}

impl KeepRules<'_> {
    /// The first reason to keep an expired copy. `None` if it may be deleted.
    fn keep_reason(&self, item: &RetentionItem, copy: &CopyItem) -> Option<CopyKeepReason> {
        match self.blockers.held.get(&item.id) {
            Some(Hold::Pinned) => return Some(CopyKeepReason::Pinned),
            Some(Hold::InUse) => return Some(CopyKeepReason::InUse),
            // A lock applies to a single copy and is checked below.
            Some(Hold::Locked(_)) | None => {}
        }
        if self.deleted_backups.contains(&item.id) || item.status == RetentionStatus::Leaving {
            Some(CopyKeepReason::WithBackup)
        } else if item.status != RetentionStatus::Good || !copy.good {
            Some(CopyKeepReason::Doubtful)
        } else if item.is_final() {
            Some(CopyKeepReason::Final)
        } else if self.policy.bin.is_some() {
            Some(CopyKeepReason::Bin)
        } else if let Some(until) = copy.locked.filter(|until| *until > self.clock.now) {
            Some(CopyKeepReason::Locked(until))
        } else if let Some(minimum) = self.minimums.get(&(&item.id, &copy.storage)) {
            Some(minimum.clone())
        } else if let Some(why) = self.clock.distrust_reason() {
            Some(CopyKeepReason::Clock(why))
        } else if self.blockers.frozen {
            Some(CopyKeepReason::Frozen)
        } else if self.blockers.suspended.contains_key(&copy.storage) {
            Some(CopyKeepReason::Suspended)
        } else if !self.has_other_reliable_copy(item, copy) {
            Some(CopyKeepReason::OnlyOne)
        } else {
            None
        }
    }

    /// Whether the backup has another good copy, in a storage that can be relied on.
    fn has_other_reliable_copy(&self, item: &RetentionItem, copy: &CopyItem) -> bool {
        let is_unreliable = |s: &StorageId| {
            self.blockers.suspended.contains_key(s) || self.blockers.unreachable.contains(s)
        };
        let stays = |stored: &&CopyItem| {
            stored.good
                && !stored.is_on_data_disk
                && stored.leaving.is_none()
                && stored.until.is_none_or(|t| t > self.clock.now)
        };
        item.copies
            .iter()
            .filter(stays)
            .any(|stored| stored.storage != copy.storage && !is_unreliable(&stored.storage))
    }
}

/// What each storage keeps to be useful alone. `items` are newest first.
fn minimum_copies<'a>(
    policy: &Policy,
    items: &[&'a RetentionItem],
) -> HashMap<(&'a BackupId, &'a StorageId), CopyKeepReason> {
    let mut minimums = HashMap::new();
    let mut by_storage: BTreeMap<&StorageId, Vec<&RetentionItem>> = BTreeMap::new();
    for item in items.iter().copied().filter(|i| i.is_full()) {
        for copy in item.copies.iter().filter(|stored| stored.good) {
            by_storage.entry(&copy.storage).or_default().push(item);
        }
    }
    let drilled =
        items.iter().find(|i| i.status == RetentionStatus::Good && i.drilled).map(|i| &i.id);
    for (storage, newest_first) in by_storage {
        let min_keep = policy.min_keep.max(1);
        let mut idle: BTreeMap<&ScheduleId, u32> = BTreeMap::new();
        let window = pitr_window(policy, storage, &newest_first);
        for (index, item) in newest_first.iter().enumerate() {
            let last_of_idle = idle_schedule(policy, item).is_some_and(|schedule| {
                let taken = idle.entry(schedule).or_default();
                *taken += 1;
                *taken <= min_keep
            });
            let why = if index < min_keep as usize {
                CopyKeepReason::NewestThere(min_keep)
            } else if drilled == Some(&item.id) {
                CopyKeepReason::NewestDrilled
            } else if last_of_idle {
                CopyKeepReason::LastOfIdle(min_keep)
            } else if let Some((from, oldest)) = window
                && item.created_at >= oldest
            {
                CopyKeepReason::Window(from)
            } else {
                continue;
            };
            minimums.insert((&item.id, storage), why);
        }
    }
    minimums
}

/// The schedule of the backup, if it is disabled or deleted.
fn idle_schedule<'a>(policy: &Policy, item: &'a RetentionItem) -> Option<&'a ScheduleId> {
    item.class.schedule().filter(|s| !policy.schedules.get(*s).is_some_and(|f| f.enabled))
}

/// For a storage with a WAL archive: since when every point in time should be restorable, and the
/// time of the oldest copy that this needs. All newer copies stay, as a promotion may have ended
/// the WAL chain that one of them starts.
fn pitr_window(
    policy: &Policy,
    storage: &StorageId,
    newest_first: &[&RetentionItem],
) -> Option<(Time, Time)> {
    let from = policy.window_from.filter(|_| policy.log_storages.contains(storage))?;
    let base = newest_first.iter().find(|i| i.created_at <= from).or(newest_first.last())?;
    Some((from, base.created_at))
}

/// Keeps the copies in the same storage that a kept one depends on, directly or not.
fn keep_parents(
    items: &[&RetentionItem],
    deleted_backups: &HashSet<&BackupId>,
    to_delete: &mut BTreeSet<CopyId>,
    keep: &mut Vec<(CopyId, CopyKeepReason)>,
) {
    let children: Vec<(&RetentionItem, &BackupId)> =
        items.iter().filter_map(|i| Some((*i, i.parent.as_ref()?))).collect();
    // A parent that is kept may need its own parent, so repeat until nothing changes.
    let mut changed = !children.is_empty();
    while std::mem::take(&mut changed) {
        for (child, parent) in children.iter().filter(|(c, _)| !deleted_backups.contains(&c.id)) {
            for copy in &child.copies {
                let id = ((*parent).clone(), copy.storage.clone());
                if !to_delete.contains(&(child.id.clone(), copy.storage.clone()))
                    && to_delete.remove(&id)
                {
                    keep.push((id, CopyKeepReason::NeededBy(child.id.clone())));
                    changed = true;
                }
            }
        }
    }
}

/// The storage with the most deletions, if a user has to confirm them.
fn deletions_to_confirm(
    items: &[&RetentionItem],
    deletions: &[CopyId],
) -> Option<(StorageId, DeletionLimit)> {
    let mut counts: BTreeMap<&StorageId, (usize, usize)> = BTreeMap::new();
    for copy in items.iter().filter(|i| i.status == RetentionStatus::Good).flat_map(|i| &i.copies) {
        let (_, total) = counts.entry(&copy.storage).or_default();
        *total += usize::from(copy.good && copy.leaving.is_none());
    }
    for (_, storage) in deletions {
        let (deleted, _) = counts.entry(storage).or_default();
        *deleted += 1;
    }
    let over_limit = counts.into_iter().filter_map(|(storage, (deleted, total))| {
        Some((storage.clone(), DeletionLimit::if_exceeded(deleted, total)?))
    });
    over_limit.max_by_key(|(_, limit)| limit.to_delete)
}
