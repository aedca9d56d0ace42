//! Loads everything about a cluster that retention needs: its `Catalogue`. It includes the clusters
//! that share group backups with it, as those backups are kept or deleted together.
//!
//! A backup is held if it is pinned, locked by its storage, or in use. It is leaving once its
//! deletion was announced. A part is one member's backup in a group backup. `confirmed` means that
//! a user has lifted the limit on the number of deletions.

use crate::{
    plan::backups::{
        pitr,
        retention::{
            self, Bin, Class, Clock, CopyItem, CopyPlan, DeletionBlockers, Hold, KeepReason,
            Policy, RetentionInput, RetentionItem, RetentionPlan, RetentionStatus, Rules,
            ScheduleInfo,
        },
        test_schedule::describe_retention_freeze,
    },
    services::backups::group_backups,
};
use mainstay_drivers::storage::REFLINK_KIND;
use mainstay_model::{
    BackupId, ClusterId, GroupBackupId, OptionalExtension, Result, StorageId, Time,
    backup::{Backup, BackupKind, BackupStatus, StoredCopy, Verification},
    cluster::{Cluster, DesiredState},
    retention::BackupPolicy,
    schedule::Schedule,
};
use mainstay_operations::Tx;
use mainstay_store as store;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Whether the object lock of a storage counts as a reason to keep a backup.
#[derive(Clone, Copy)]
enum Locks {
    Respected,
    Ignored,
}

/// A cluster's backups, with everything that decides which of them are kept.
pub struct Catalogue {
    pub cluster: Cluster,
    pub policy: BackupPolicy,
    pub backups: Vec<Backup>,
    /// What keeps backups whatever the policy says: holds, and problems of storages.
    pub pins: DeletionBlockers,
    /// Why nothing is deleted after a failed restore test.
    pub frozen: Option<String>,
    /// The part of the planner's policy that is loaded from the store. [`Catalogue::planner_input`]
    /// completes it.
    planner_policy: Policy,
    /// The group backup of each backup, if it can be restored completely.
    groups: BTreeMap<BackupId, GroupBackupId>,
    /// The clusters that share these group backups; their own `others` are empty.
    others: Vec<Catalogue>,
}

impl Catalogue {
    /// Loads the cluster, and the other clusters with which it shares a complete group backup.
    pub async fn load(conn: &mut Tx, id: &ClusterId, now: Time) -> Result<Catalogue> {
        let mut own = Catalogue::load_one_cluster(conn, id, now).await?;
        let group_backup_ids: BTreeSet<GroupBackupId> =
            own.backups.iter().filter_map(|b| b.part_of.clone()).collect();
        let mut parts = BTreeMap::new();
        let mut clusters = BTreeSet::new();
        for group in group_backup_ids {
            let Some(view) = group_backups::find_backup(conn, &group).await? else { continue };
            if view.parts.iter().all(|(_, b)| b.as_ref().is_some_and(is_usable_part)) {
                clusters.extend(
                    view.parts.iter().map(|(part, _)| part.cluster.clone()).filter(|c| c != id),
                );
                parts.extend(view.parts.into_iter().map(|(part, _)| (part.backup, group.clone())));
            }
        }
        for other in clusters {
            own.others.push(Catalogue::load_one_cluster(conn, &other, now).await?);
        }
        own.set_group_backups(&parts);
        own.others.iter_mut().for_each(|other| other.set_group_backups(&parts));
        Ok(own)
    }

    async fn load_one_cluster(conn: &mut Tx, id: &ClusterId, now: Time) -> Result<Catalogue> {
        let cluster = store::clusters::get(conn, id).await?;
        let policy = store::retention::policy(conn, id).await?;
        let backups = store::backups::of_cluster(conn, id).await?;
        // A backup has one hold, so a later `extend` replaces an earlier one: pinned, then in use,
        // then locked is the order of precedence.
        let mut holds: BTreeMap<BackupId, Hold> = BTreeMap::new();
        holds.extend(
            backups.iter().filter_map(|b| Some((b.id.clone(), Hold::Locked(b.locked_until(now)?)))),
        );
        // A backup that is in use keeps all its copies; a lock keeps only one.
        holds.extend(
            store::restores::backups_in_use(conn).await?.into_iter().map(|b| (b, Hold::InUse)),
        );
        let compared = store::clusters::backups_for_verification(conn).await?;
        holds.extend(compared.into_iter().map(|b| (b, Hold::InUse)));
        let is_being_copied =
            |b: &&Backup| b.copies.iter().any(|c| c.status == BackupStatus::Running);
        holds.extend(backups.iter().filter(is_being_copied).map(|b| (b.id.clone(), Hold::InUse)));
        holds.extend(backups.iter().filter(|b| b.pinned).map(|b| (b.id.clone(), Hold::Pinned)));
        let parts =
            if cluster.pitr.is_some() { store::wal::parts(conn, id).await? } else { vec![] };
        let planner_policy = Policy {
            min_keep: policy.min_keep,
            schedules: load_schedule_facts(conn, id, &backups).await?,
            window_from: None,
            first_bases: pitr::first_base_backups(&backups, &parts),
            log_storages: cluster.pitr.iter().flat_map(|k| k.storages.iter().cloned()).collect(),
            bin: cluster.bin.as_ref().and_then(|b| b.until).map(|until| Bin(Some(until))),
        };
        let failed = store::restore_test_results::failed_since(conn, id).await?;
        let pins = DeletionBlockers {
            held: holds,
            frozen: failed.is_some(),
            ..DeletionBlockers::default()
        };
        let frozen = failed.as_ref().map(describe_retention_freeze);
        Ok(Catalogue {
            cluster,
            policy,
            backups,
            pins,
            frozen,
            planner_policy,
            groups: BTreeMap::new(),
            others: vec![],
        })
    }

    fn set_group_backups(&mut self, parts: &BTreeMap<BackupId, GroupBackupId>) {
        self.groups = self
            .backups
            .iter()
            .filter_map(|b| Some((b.id.clone(), parts.get(&b.id)?.clone())))
            .collect();
    }

    /// Whether retention may delete backups. It may not while the deletion of the whole cluster is
    /// under way, but it may again once that has ended.
    pub fn allows_deletions(&self) -> bool {
        self.cluster.desired_state != DesiredState::Deleted || self.cluster.deleted_at.is_some()
    }

    /// Whether a backup is pinned, locked or in use.
    pub fn has_held_backup(&self) -> bool {
        self.backups.iter().any(|b| self.pins.held.contains_key(&b.id))
    }

    /// Records the storages whose content differs from the list of backups, by cluster.
    pub fn note_suspended_storages(
        &mut self,
        suspended: &BTreeMap<ClusterId, BTreeMap<StorageId, String>>,
    ) {
        let suspended_for = |id: &ClusterId| suspended.get(id).cloned().unwrap_or_default();
        self.pins.suspended.extend(suspended_for(&self.cluster.id));
        for other in &mut self.others {
            other.pins.suspended.extend(suspended_for(&other.cluster.id));
        }
    }

    /// Records the storages that did not respond.
    pub fn note_unresponsive_storages(&mut self, silent: impl IntoIterator<Item = StorageId>) {
        self.pins.unreachable.extend(silent);
    }

    /// The plan with the cluster's own policy.
    pub fn plan(&self, clock: Clock) -> RetentionPlan {
        self.plan_under(&self.policy, clock)
    }

    /// Returns the backups that are kept for another reason than their lock. Only their locks are
    /// renewed.
    pub fn kept_without_locks(&self, now: Time) -> HashSet<BackupId> {
        let clock = Clock { now, last: Some(now) };
        let confirmed = false;
        let plan =
            self.plan_all_clusters(&self.policy, clock, confirmed, Locks::Ignored).swap_remove(0);
        plan.keep
            .into_iter()
            .filter(|(_, why)| !matches!(why, KeepReason::Leaving))
            .map(|(id, _)| id)
            .collect()
    }

    /// The plan after a user has confirmed the deletions.
    pub fn plan_confirmed(&self, clock: Clock) -> RetentionPlan {
        self.plans(&self.policy, clock, true).swap_remove(0)
    }

    /// The plan that the cluster would have with `policy`.
    pub fn plan_under(&self, policy: &BackupPolicy, clock: Clock) -> RetentionPlan {
        self.plans(policy, clock, false).swap_remove(0)
    }

    /// Plans the deletion of single copies. `plan` has the backups that are deleted completely.
    pub fn plan_copies(
        &self,
        policy: &BackupPolicy,
        plan: &RetentionPlan,
        clock: Clock,
    ) -> CopyPlan {
        let (planner_policy, items, pins) = self.planner_input(policy, clock);
        retention::plan_copies(&planner_policy, &items, &pins, plan, clock)
    }

    /// The cluster's plan, then those of the clusters that share group backups with it.
    fn plans(&self, policy: &BackupPolicy, clock: Clock, confirmed: bool) -> Vec<RetentionPlan> {
        self.plan_all_clusters(policy, clock, confirmed, Locks::Respected)
    }

    /// Like [`Catalogue::plans`]. The result is never empty: the first plan is this cluster's, and
    /// the rest are in the order of `others`.
    fn plan_all_clusters(
        &self,
        policy: &BackupPolicy,
        clock: Clock,
        confirmed: bool,
        locks: Locks,
    ) -> Vec<RetentionPlan> {
        let mut inputs = vec![self.planner_input(policy, clock)];
        inputs.extend(self.others.iter().map(|other| other.planner_input(&other.policy, clock)));
        if matches!(locks, Locks::Ignored) {
            for (.., pins) in &mut inputs {
                pins.held.retain(|_, hold| !matches!(hold, Hold::Locked(_)));
            }
        }
        if self.others.is_empty() {
            let (planner_policy, items, pins) = inputs.remove(0);
            return vec![retention::plan(&planner_policy, &items, &pins, clock)];
        }
        // Group backups stay while one of their clusters is being deleted.
        let groups_to_keep = self
            .others
            .iter()
            .filter(|o| !o.allows_deletions())
            .flat_map(|o| o.groups.values().cloned());
        let (.., own_pins) = &mut inputs[0];
        own_pins.groups.extend(groups_to_keep);
        let cluster_inputs: Vec<RetentionInput> = inputs
            .iter()
            .map(|(policy, catalogue, pins)| RetentionInput { policy, catalogue, pins, confirmed })
            .collect();
        retention::plan_clusters(&cluster_inputs, clock)
    }

    /// Returns the planner's input for this cluster.
    fn planner_input(
        &self,
        policy: &BackupPolicy,
        clock: Clock,
    ) -> (Policy, Vec<RetentionItem>, DeletionBlockers) {
        let items = self
            .backups
            .iter()
            .map(|b| RetentionItem {
                group: self.groups.get(&b.id).cloned(),
                ..retention_item(b, policy)
            })
            .collect();
        let window_from = self.cluster.pitr.as_ref().map(|k| clock.now.plus_days(-k.keep_days));
        (
            Policy { min_keep: policy.min_keep, window_from, ..self.planner_policy.clone() },
            items,
            self.pins.clone(),
        )
    }

    /// Returns the backups to delete, including the other members' backups of group backups. Fails
    /// if a user has to confirm this many.
    pub fn backups_to_delete(
        &self,
        clock: Clock,
        confirmed: bool,
    ) -> Result<Vec<(Backup, String)>, retention::DeletionLimit> {
        let mut plans = self.plans(&self.policy, clock, confirmed);
        if let Some(limit) = plans[0].to_confirm.filter(|_| !confirmed) {
            return Err(limit);
        }
        let own = std::mem::take(&mut plans[0].delete);
        let groups: BTreeSet<&GroupBackupId> =
            own.iter().filter_map(|(id, _)| self.groups.get(id)).collect();
        let mut to_delete: Vec<(Backup, String)> = own
            .iter()
            .filter_map(|(id, why)| Some((self.get(id)?.clone(), why.to_string())))
            .collect();
        for (other, plan) in self.others.iter().zip(&plans[1..]) {
            let of_same_groups = plan
                .delete
                .iter()
                .filter(|(id, _)| other.groups.get(id).is_some_and(|g| groups.contains(g)));
            to_delete.extend(
                of_same_groups
                    .filter_map(|(id, why)| Some((other.get(id)?.clone(), why.to_string()))),
            );
        }
        Ok(to_delete)
    }

    /// The other clusters that lose backups with this plan.
    pub fn other_affected_clusters(&self, plan: &RetentionPlan) -> Vec<&Catalogue> {
        let groups: BTreeSet<&GroupBackupId> =
            plan.delete.iter().filter_map(|(id, _)| self.groups.get(id)).collect();
        self.others.iter().filter(|o| o.groups.values().any(|g| groups.contains(g))).collect()
    }

    /// Whether the other members' backups can be deleted together with `backup`. An announced
    /// deletion waits as long as something keeps one of them.
    pub fn are_other_parts_deletable(&self, backup: &BackupId) -> bool {
        let Some(group) = self.groups.get(backup) else { return true };
        let is_deletable = |other: &Catalogue, b: &Backup| {
            b.status == BackupStatus::Deleting
                && !other.pins.held.contains_key(&b.id)
                && other.frozen.is_none()
        };
        let is_in_group = |other: &Catalogue, b: &Backup| other.groups.get(&b.id) == Some(group);
        self.others.iter().all(|other| {
            other.backups.iter().filter(|b| is_in_group(other, b)).all(|b| is_deletable(other, b))
        })
    }

    /// WAL before this time is not needed by any backup that is kept or whose deletion can be
    /// cancelled. Without a good backup, WAL is kept for the length of the recovery window.
    pub fn wal_needed_from(&self, now: Time) -> Option<Time> {
        let kept = self.plan(Clock { now, last: Some(now) }).log_from;
        let leaving =
            self.backups.iter().filter(|b| b.deleting.is_some()).map(|b| b.created_at).min();
        let days = self.cluster.pitr.as_ref().map(|k| k.keep_days);
        match (kept, leaving) {
            (Some(kept), Some(leaving)) => Some(kept.min(leaving)),
            (Some(from), None) | (None, Some(from)) => Some(from),
            (None, None) => days.map(|d| now.plus_days(-d)),
        }
    }

    pub fn schedule_of(&self, backup: &Backup) -> Option<&str> {
        backup
            .schedule
            .as_ref()
            .and_then(|s| self.planner_policy.schedules.get(s))
            .map(|f| f.name.as_str())
    }

    pub fn get(&self, id: &BackupId) -> Option<&Backup> {
        self.backups.iter().find(|b| &b.id == id)
    }
}

/// The schedules of the cluster and of the groups that made its backups. A group's schedule counts
/// as enabled only while the cluster is a member.
async fn load_schedule_facts(
    conn: &mut Tx,
    id: &ClusterId,
    backups: &[Backup],
) -> Result<BTreeMap<mainstay_model::ScheduleId, ScheduleInfo>> {
    let schedule_facts = |s: &Schedule, enabled| ScheduleInfo {
        name: s.name.to_string(),
        time_zone: s.timing.time_zone.clone(),
        enabled,
    };
    let own = store::schedules::of_cluster(conn, id).await?;
    let mut all: BTreeMap<_, _> =
        own.iter().map(|s| (s.id.clone(), schedule_facts(s, s.enabled))).collect();
    let used_schedules: BTreeSet<_> =
        backups.iter().filter(|b| b.part_of.is_some()).filter_map(|b| b.schedule.clone()).collect();
    for schedule in used_schedules.into_iter().filter(|s| !own.iter().any(|o| &o.id == s)) {
        let Some(schedule) = store::schedules::get(conn, &schedule).await.optional()? else {
            continue;
        };
        let Some(group) = schedule.owner.group() else { continue };
        let is_member = store::groups::get(conn, group).await?.members.contains(id);
        all.insert(schedule.id.clone(), schedule_facts(&schedule, schedule.enabled && is_member));
    }
    Ok(all)
}

/// Whether this part is intact, so that its group backup counts as complete. An announced deletion
/// does not change that.
fn is_usable_part(part: &Backup) -> bool {
    let status = part.deleting.as_ref().map_or(part.status, |d| d.previous_status);
    matches!(status, BackupStatus::Completed | BackupStatus::Partial)
        && part.copies.iter().any(StoredCopy::is_good)
}

fn retention_item(backup: &Backup, policy: &BackupPolicy) -> RetentionItem {
    RetentionItem {
        id: backup.id.clone(),
        class: Class::of(backup.kind, backup.schedule.as_ref()),
        status: retention_status(backup),
        drilled: backup.verification == Verification::Drilled
            || backup.restore_test.as_ref().is_some_and(|d| d.ok),
        created_at: backup.created_at,
        bytes: backup.data_bytes.unwrap_or(0),
        parent: None,
        group: None,
        rules: retention_rules(backup, policy),
        storages: backup
            .copies
            .iter()
            .filter(|c| c.snapshot.is_some())
            .map(|c| c.storage.clone())
            .collect(),
        copies: backup
            .copies
            .iter()
            .filter(|c| c.is_good() || c.deleting_until.is_some())
            .map(copy_item)
            .collect(),
    }
}

fn copy_item(copy: &StoredCopy) -> CopyItem {
    CopyItem {
        storage: copy.storage.clone(),
        good: copy.snapshot.is_some() && copy.verified_at.is_some(),
        leaving: copy.deleting_until,
        until: copy.expires_at,
        locked: copy.lock.as_ref().and_then(|l| l.until),
        is_on_data_disk: copy.kind == REFLINK_KIND,
    }
}

fn retention_status(backup: &Backup) -> RetentionStatus {
    match backup.status {
        BackupStatus::Running => RetentionStatus::Running,
        BackupStatus::Deleting | BackupStatus::Expired => RetentionStatus::Leaving,
        BackupStatus::Completed if backup.is_good() => RetentionStatus::Good,
        _ if backup.is_restorable() => RetentionStatus::Doubtful,
        _ => RetentionStatus::Failed,
    }
}

/// Returns the retention that was set for the backup, else that of the cluster's policy.
pub(crate) fn retention_rules(backup: &Backup, policy: &BackupPolicy) -> Rules {
    match (backup.kind, &backup.retention, backup.expires_at, policy.manual_keep_last) {
        (BackupKind::Manual | BackupKind::Scheduled, Some(retention), until, _) => {
            Rules { until, ..Rules::of(retention, backup.created_at) }
        }
        // The policy's number of manual backups replaces the expiry date of one that has no
        // retention of its own.
        (BackupKind::Manual, None, Some(_), Some(n)) => {
            Rules { keep_last: Some(n), ..Rules::default() }
        }
        (_, _, until, _) => Rules::until(until),
    }
}

/// How long an announced deletion can be cancelled.
pub const GRACE_SECONDS: i64 = 72 * 3600;
