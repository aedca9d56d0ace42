//! Retention: decides for all backups of a cluster which are kept and which are deleted.
//!
//! A backup is deleted only if no rule, minimum, hold or doubt keeps it. The first reason that
//! keeps it is the one that users see.
//!
//! Good backups, doubtful ones (a copy failed, or the size is suspicious) and failed ones are
//! counted separately. So a week of failures never removes the last good backup, and a suspicious
//! backup never replaces an older good one. Backups are always selected from the newest to the
//! oldest. So a new backup can only replace older ones, and a plan that was interrupted can be made
//! again.
//!
//! The members' backups of a group backup are kept or deleted together ([`plan_clusters`]).
//!
//! The *catalogue* is the list of all backups of the cluster. A backup is *leaving* once its
//! deletion is announced, and *drilled* once it has passed a restore test. An *idle* schedule is
//! disabled or deleted.

mod copies;
#[cfg(test)]
mod copies_tests;
mod groups;
#[cfg(test)]
mod property_tests;
mod reasons;
mod rules;
#[cfg(test)]
mod table_tests;

pub use copies::{CopyId, CopyKeepReason, CopyPlan, plan_copies};
pub use groups::{RetentionInput, plan_clusters};
pub use reasons::{DeleteReason, KeepReason, Period};
pub use rules::{Class, CopyItem, RetentionItem, RetentionStatus, Rules};

use mainstay_model::{BackupId, GroupBackupId, ScheduleId, StorageId, Time};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The retention settings of a cluster.
#[derive(Debug, Clone)]
pub struct Policy {
    /// At least this many of the latest good full backups are kept, whatever the rules say.
    pub min_keep: u32,
    pub schedules: BTreeMap<ScheduleId, ScheduleInfo>,
    /// Every point in time since then should be restorable. This keeps the latest good full backup
    /// before that time, or the oldest one if there is none.
    pub window_from: Option<Time>,
    /// The backups with which a recovery window starts. After a gap, no older one can replace them.
    pub first_bases: BTreeSet<BackupId>,
    /// The storages of the WAL archive.
    pub log_storages: BTreeSet<StorageId>,
    /// Set while the cluster is in the recycle bin.
    pub bin: Option<Bin>,
}

/// How long a cluster stays in the recycle bin; `None` until a user deletes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bin(pub Option<Time>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleInfo {
    pub name: String,
    pub time_zone: String,
    pub enabled: bool,
}

impl Default for Policy {
    fn default() -> Self {
        Policy {
            min_keep: MIN_KEEP,
            schedules: BTreeMap::new(),
            window_from: None,
            first_bases: BTreeSet::new(),
            log_storages: BTreeSet::new(),
            bin: None,
        }
    }
}

pub const MIN_KEEP: u32 = 2;

/// What must not be deleted now, whatever the rules say.
#[derive(Debug, Clone, Default)]
pub struct DeletionBlockers {
    /// Backups that are pinned, in use or locked.
    pub held: BTreeMap<BackupId, Hold>,
    /// Storages whose content differs from the list of backups, and how.
    pub suspended: BTreeMap<StorageId, String>,
    /// Storages that did not respond. A copy there does not allow deleting another copy.
    pub unreachable: BTreeSet<StorageId>,
    /// Whether the latest restore test failed: then an older backup may be the only one that works.
    pub frozen: bool,
    /// Group backups that are kept because of another cluster.
    pub groups: BTreeSet<GroupBackupId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    Pinned,
    /// It is being read.
    InUse,
    /// A storage does not allow its deletion before this time.
    Locked(Time),
}

/// The time now, and that of retention's previous run, which is `None` in the first run.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    pub now: Time,
    pub last: Option<Time>,
}

/// If the clock changed by more than this since the last run, this run deletes nothing.
pub const MAX_CLOCK_JUMP_SECONDS: i64 = 48 * 3600;

impl Clock {
    /// Why the clock may be wrong, so that nothing may be deleted. `None` if it is trusted.
    pub fn distrust_reason(&self) -> Option<&'static str> {
        match self.last {
            None => Some("Mainstay has just started"),
            Some(last) if self.now < last => Some("the clock was set back"),
            Some(last) if self.now > last.plus_seconds(MAX_CLOCK_JUMP_SECONDS) => {
                Some("the clock has moved forward by more than 48 hours")
            }
            Some(_) => None,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct RetentionPlan {
    pub keep: Vec<(BackupId, KeepReason)>,
    pub delete: Vec<(BackupId, DeleteReason)>,
    /// When the oldest kept good full backup was made. WAL since then belongs to kept backups.
    pub log_from: Option<Time>,
    /// Set if so many backups would be deleted at once that a user has to confirm it.
    pub to_confirm: Option<DeletionLimit>,
}

/// How many good backups would be deleted, and how many there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletionLimit {
    pub to_delete: usize,
    pub total: usize,
}

impl DeletionLimit {
    /// Up to this many backups are deleted without a confirmation, whatever their share is.
    pub const ALWAYS_ALLOWED: usize = 3;
    /// Deleting more backups than this always needs a confirmation.
    pub const MAX_UNCONFIRMED: usize = 50;

    /// Returns the counts if deleting so many backups needs a confirmation.
    fn if_exceeded(to_delete: usize, total: usize) -> Option<DeletionLimit> {
        let is_over_a_quarter = to_delete > DeletionLimit::ALWAYS_ALLOWED && to_delete * 4 > total;
        let needs_confirmation = is_over_a_quarter || to_delete > DeletionLimit::MAX_UNCONFIRMED;
        needs_confirmation.then_some(DeletionLimit { to_delete, total })
    }
}

/// Decides about every backup of a cluster.
pub fn plan(
    policy: &Policy,
    catalogue: &[RetentionItem],
    blockers: &DeletionBlockers,
    clock: Clock,
) -> RetentionPlan {
    // The order decides which reason users see. `keep_parents` must be last, as it depends on all
    // the others.
    let mut pass = RetentionPass::new(policy, catalogue, clock.now);
    pass.keep_in_progress();
    pass.keep_held(blockers);
    pass.keep_in_recycle_bin();
    pass.keep_by_rules();
    pass.keep_newest();
    pass.keep_minimum();
    pass.keep_pitr_bases();
    pass.keep_if_deletion_is_unsafe(blockers, clock);
    pass.keep_group_members(blockers);
    pass.keep_parents();
    pass.into_plan()
}

/// The backups, newest first, and the reason to keep each.
struct RetentionPass<'a> {
    policy: &'a Policy,
    now: Time,
    items: Vec<&'a RetentionItem>,
    kept: Vec<Option<KeepReason>>,
}

impl<'a> RetentionPass<'a> {
    fn new(policy: &'a Policy, catalogue: &'a [RetentionItem], now: Time) -> Self {
        let mut items: Vec<&RetentionItem> = catalogue.iter().collect();
        items.sort_unstable_by(|a, b| (b.created_at, &b.id).cmp(&(a.created_at, &a.id)));
        RetentionPass { policy, now, kept: vec![None; items.len()], items }
    }

    /// Keeps the backup at `index`. If it is kept already, the earlier reason stays.
    fn keep(&mut self, index: usize, reason: KeepReason) {
        self.kept[index].get_or_insert(reason);
    }

    fn keep_where(&mut self, reason: impl Fn(&RetentionItem) -> Option<KeepReason>) {
        for index in 0..self.items.len() {
            if let Some(reason) = reason(self.items[index]) {
                self.keep(index, reason);
            }
        }
    }

    fn keep_in_progress(&mut self) {
        self.keep_where(|i| match i.status {
            RetentionStatus::Running => Some(KeepReason::Running),
            RetentionStatus::Leaving => Some(KeepReason::Leaving),
            _ => None,
        });
    }

    fn keep_in_recycle_bin(&mut self) {
        let bin = self.policy.bin;
        self.keep_where(|_| bin.map(|Bin(until)| KeepReason::Bin(until)));
    }

    /// Keeps the backups that have a hold, and final backups that have not expired.
    fn keep_held(&mut self, blockers: &DeletionBlockers) {
        let now = self.now;
        self.keep_where(|i| match blockers.held.get(&i.id) {
            Some(Hold::Pinned) => Some(KeepReason::Pinned),
            Some(Hold::InUse) => Some(KeepReason::InUse),
            Some(Hold::Locked(until)) => Some(KeepReason::Locked(*until)),
            None if i.is_final() && i.rules.until.is_none_or(|t| t > now) => {
                Some(KeepReason::Final(i.rules.until))
            }
            None => None,
        });
    }

    /// Applies the rules separately to each combination of class and status.
    fn keep_by_rules(&mut self) {
        let mut groups: HashMap<(&Class, RetentionStatus), Vec<usize>> = HashMap::new();
        for (index, item) in self.items.iter().enumerate() {
            groups.entry((&item.class, item.status)).or_default().push(index);
        }
        for ((class, status), indexes) in groups {
            let items: Vec<&RetentionItem> =
                indexes.iter().map(|index| self.items[*index]).collect();
            let schedule = class.schedule().and_then(|s| self.policy.schedules.get(s));
            let kept =
                rules::apply(&items, status, schedule.map(|f| f.time_zone.as_str()), self.now);
            for (index, reason) in indexes.into_iter().zip(kept) {
                if let Some(reason) = reason {
                    self.keep(index, reason);
                }
            }
        }
    }

    /// Keeps the latest good backup, the latest one that passed a restore test, and a newer
    /// doubtful one.
    fn keep_newest(&mut self) {
        let first =
            |matches: &dyn Fn(&RetentionItem) -> bool| self.items.iter().position(|i| matches(i));
        let good = first(&|i| i.status == RetentionStatus::Good);
        let drilled = first(&|i| i.status == RetentionStatus::Good && i.drilled);
        let doubtful = first(&|i| i.status == RetentionStatus::Doubtful)
            .filter(|d| good.is_none_or(|g| *d < g));
        for (index, reason) in [
            (good, KeepReason::NewestGood),
            (drilled, KeepReason::NewestDrilled),
            (doubtful, KeepReason::NewestDoubtful),
        ] {
            if let Some(index) = index {
                self.keep(index, reason);
            }
        }
    }

    /// Keeps the newest `min_keep` backups of the cluster, and as many of each idle (disabled or
    /// deleted) schedule. Only good full backups count, as an incremental one is useless alone.
    fn keep_minimum(&mut self) {
        let min_keep = self.policy.min_keep.max(1);
        let full: Vec<usize> =
            (0..self.items.len()).filter(|index| self.items[*index].is_full()).collect();
        for index in full.iter().take(min_keep as usize) {
            self.keep(*index, KeepReason::MinKeep(min_keep));
        }
        let mut kept_per_idle_schedule: BTreeMap<&ScheduleId, u32> = BTreeMap::new();
        for index in full {
            let Some(schedule) = self.items[index].class.schedule() else { continue };
            if self.policy.schedules.get(schedule).is_some_and(|f| f.enabled) {
                continue;
            }
            let taken = kept_per_idle_schedule.entry(schedule).or_default();
            *taken += 1;
            if *taken <= min_keep {
                self.keep(index, KeepReason::LastOfIdle(min_keep));
            }
        }
    }

    /// Keeps the backups that point-in-time recovery needs: see `Policy::window_from` and
    /// `Policy::first_bases`.
    fn keep_pitr_bases(&mut self) {
        let Some(from) = self.policy.window_from else { return };
        let base = self.items.iter().position(|i| i.is_full() && i.created_at <= from);
        let base = base.or_else(|| self.items.iter().rposition(|i| i.is_full()));
        if let Some(index) = base {
            self.keep(index, KeepReason::Window(from));
        }
        let first_bases = &self.policy.first_bases;
        self.keep_where(|i| {
            (i.created_at > from && first_bases.contains(&i.id)).then_some(KeepReason::Window(from))
        });
    }

    /// Keeps all backups if the clock is not trusted or the latest restore test failed, and
    /// otherwise those with a copy in a suspended storage.
    fn keep_if_deletion_is_unsafe(&mut self, blockers: &DeletionBlockers, clock: Clock) {
        let doubt = clock.distrust_reason();
        let frozen = blockers.frozen.then_some(KeepReason::Frozen);
        self.keep_where(|i| {
            doubt
                .map(KeepReason::Clock)
                .or_else(|| frozen.clone())
                .or_else(|| blockers.suspended_for(i).map(KeepReason::Suspended))
        });
    }

    /// Keeps members of a group backup that is kept.
    fn keep_group_members(&mut self, blockers: &DeletionBlockers) {
        self.keep_where(|i| {
            let kept_group = i.group.as_ref().filter(|g| blockers.groups.contains(g));
            kept_group.cloned().map(KeepReason::PartOf)
        });
    }

    /// Keeps the backups that a kept one depends on, directly or not.
    fn keep_parents(&mut self) {
        if self.items.iter().all(|i| i.parent.is_none()) {
            return;
        }
        let index_by_id: HashMap<&BackupId, usize> =
            self.items.iter().enumerate().map(|(index, i)| (&i.id, index)).collect();
        let mut todo: Vec<usize> =
            (0..self.items.len()).filter(|index| self.kept[*index].is_some()).collect();
        while let Some(child) = todo.pop() {
            let parent =
                self.items[child].parent.as_ref().and_then(|p| index_by_id.get(p)).copied();
            if let Some(parent) = parent.filter(|p| self.kept[*p].is_none()) {
                self.keep(parent, KeepReason::NeededBy(self.items[child].id.clone()));
                todo.push(parent);
            }
        }
    }

    fn into_plan(self) -> RetentionPlan {
        let mut plan = RetentionPlan::default();
        let mut deleted_good = 0;
        let mut total_good = 0;
        for (item, kept) in self.items.into_iter().zip(self.kept) {
            total_good += usize::from(item.status == RetentionStatus::Good);
            match kept {
                Some(reason) => {
                    // The items are newest first, so the oldest one is assigned last.
                    if item.is_full() {
                        plan.log_from = Some(item.created_at);
                    }
                    plan.keep.push((item.id.clone(), reason));
                }
                None => {
                    deleted_good += usize::from(item.status == RetentionStatus::Good);
                    plan.delete.push((item.id.clone(), item.delete_reason()));
                }
            }
        }
        plan.to_confirm = DeletionLimit::if_exceeded(deleted_good, total_good);
        plan
    }
}

impl DeletionBlockers {
    /// The first suspended storage that has a copy of the backup.
    fn suspended_for(&self, item: &RetentionItem) -> Option<StorageId> {
        if self.suspended.is_empty() {
            return None;
        }
        item.storages.iter().find(|s| self.suspended.contains_key(s)).cloned()
    }
}

impl RetentionPlan {
    /// The IDs of the backups to delete.
    pub fn deleted_ids(&self) -> HashSet<&BackupId> {
        self.delete.iter().map(|(id, _)| id).collect()
    }
    pub fn kept(&self) -> BTreeSet<&BackupId> {
        self.keep.iter().map(|(id, _)| id).collect()
    }
}
