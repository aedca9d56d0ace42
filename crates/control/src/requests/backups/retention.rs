//! Retention for users: why backups are kept, what a change would delete, and cancelled deletions.
//! [`crate::plan::backups::retention`] makes the decisions.
//!
//! A deletion is first announced, and can be cancelled until its grace period ends. A `Clock` has
//! the current time and that of the last run, so that a jump of the clock is noticed; previews pass
//! the current time for both.

pub mod catalogue;
pub mod copies;
pub mod marks;
pub mod sweep;

pub use catalogue::Catalogue;

use crate::{
    App,
    plan::backups::retention::{self, Clock, CopyPlan, KeepReason, RetentionPlan},
    requests::backups::retention::{catalogue::retention_rules, marks::AnnouncedCounts},
    services::backups::{self, group_backups},
};
use mainstay_model::{
    ActionKind, BackupId, ClusterId, Error, ErrorCode, OptionalExtension, Result, StorageId, Time,
    backup::{Backup, BackupStatus, PendingDeletion, StoredCopy},
    cluster::Cluster,
    group::GroupBackup,
    retention::BackupPolicy,
};
use mainstay_operations::Tx;
use mainstay_store as store;
use std::collections::{BTreeMap, HashMap};

// ---- explanations ----

/// Why a backup is kept, and until when.
#[derive(Debug, Clone, Default)]
pub struct RetentionExplanation {
    pub keep_reason: String,
    /// `keep_reason` without its time, if it is a rule that keeps the backup until then.
    pub keep_rule: Option<String>,
    pub expires_at: Option<Time>,
    pub deleting_until: Option<Time>,
    /// For copies with a shorter retention, by storage: why they are still kept, or that they were
    /// deleted.
    pub copies: BTreeMap<StorageId, String>,
}

impl RetentionExplanation {
    /// Explains a backup without comparing it with other backups.
    pub fn of_backup_alone(backup: &Backup) -> RetentionExplanation {
        let keep_reason = match (backup.pinned, backup.expires_at) {
            _ if backup.status == BackupStatus::Running => KeepReason::Running.to_string(),
            _ if backup.deleting.is_some() => deletion_text(backup),
            (true, _) => KeepReason::Pinned.to_string(),
            (false, Some(t)) => {
                format!("kept at least until {t}, unless the cluster's policy is different")
            }
            (false, None) => "kept by the cluster's retention policy".into(),
        };
        let deleting_until = backup.deleting.as_ref().map(|d| d.until);
        RetentionExplanation {
            keep_reason,
            keep_rule: None,
            expires_at: backup.expires_at,
            deleting_until,
            copies: copies::explain_copies(backup, None),
        }
    }
}

/// An exact explanation needs all backups of a cluster. For a list with backups of more clusters
/// than this, it would take too long.
const MAX_EXPLAINED_CLUSTERS: usize = 8;

/// Explains each backup, in the same order.
pub async fn explain(app: &App, listed: &[Backup]) -> Result<Vec<RetentionExplanation>> {
    let mut conn = app.store.read().await?;
    let mut explanations: HashMap<BackupId, RetentionExplanation> = HashMap::new();
    let mut clusters: Vec<&ClusterId> = listed.iter().map(|backup| &backup.cluster).collect();
    clusters.sort();
    clusters.dedup();
    if clusters.len() > MAX_EXPLAINED_CLUSTERS {
        return Ok(listed.iter().map(RetentionExplanation::of_backup_alone).collect());
    }
    let now = app.now();
    for id in clusters {
        if let Some(catalogue) = Catalogue::load(&mut conn, id, now).await.optional()? {
            explanations.extend(explain_cluster(&catalogue, now));
        }
    }
    let without_cluster = |backup: &Backup| {
        let is_adopted = backup.checks.iter().any(|c| c.name == backups::ADOPTED_CHECK);
        let keep_reason = if is_adopted {
            "kept until deleted: found in a storage, its cluster is not here"
        } else {
            "kept until deleted"
        };
        RetentionExplanation {
            keep_reason: keep_reason.into(),
            keep_rule: None,
            expires_at: backup.expires_at,
            deleting_until: None,
            copies: BTreeMap::new(),
        }
    };
    Ok(listed
        .iter()
        .map(|backup| explanations.remove(&backup.id).unwrap_or_else(|| without_cluster(backup)))
        .collect())
}

/// Explains every backup that the cluster's retention plan keeps or deletes.
fn explain_cluster(catalogue: &Catalogue, now: Time) -> Vec<(BackupId, RetentionExplanation)> {
    let plan = catalogue.plan(Clock { now, last: Some(now) });
    let copies = catalogue.plan_copies(&catalogue.policy, &plan, Clock { now, last: Some(now) });
    let awaited = if plan.to_confirm.is_some() {
        "a user to confirm that this many backups are deleted at once"
    } else {
        "the next retention run"
    };
    let kept = plan.keep.iter().map(|(id, why)| {
        let rule = why.rule(catalogue.get(id).and_then(|backup| catalogue.schedule_of(backup)));
        (id, keep_text(catalogue, id, why), rule)
    });
    let deleted = plan
        .delete
        .iter()
        .map(|(id, why)| (id, format!("to be deleted: {why}; waiting for {awaited}"), None));
    let explain_entry = |(id, keep_reason, keep_rule): (&BackupId, String, Option<String>)| {
        let explanation = explain_backup(catalogue, catalogue.get(id)?, keep_reason, &copies);
        Some((id.clone(), RetentionExplanation { keep_rule, ..explanation }))
    };
    kept.chain(deleted).filter_map(explain_entry).collect()
}

fn explain_backup(
    catalogue: &Catalogue,
    backup: &Backup,
    keep_reason: String,
    copy_plan: &CopyPlan,
) -> RetentionExplanation {
    // The backups of a cluster in the recycle bin expire with it, unless one of them is held.
    let bin_until = catalogue
        .cluster
        .bin
        .as_ref()
        .filter(|_| !catalogue.has_held_backup())
        .and_then(|bin| bin.until);
    let expires_at = bin_until.or(retention_rules(backup, &catalogue.policy).until);
    let deleting_until = backup.deleting.as_ref().map(|d| d.until);
    RetentionExplanation {
        keep_reason,
        keep_rule: None,
        expires_at,
        deleting_until,
        copies: copies::explain_copies(backup, Some(copy_plan)),
    }
}

fn deletion_text(backup: &Backup) -> String {
    let describe = |d: &PendingDeletion| {
        let undelete = ActionKind::UndeleteBackup.action().short();
        format!("being deleted: {}; {undelete} cancels this until {}", d.reason, d.until)
    };
    backup.deleting.as_ref().map(describe).unwrap_or_else(|| KeepReason::Leaving.to_string())
}

fn keep_text(catalogue: &Catalogue, id: &BackupId, why: &KeepReason) -> String {
    let Some(backup) = catalogue.get(id) else { return why.to_string() };
    match &backup.deleting {
        Some(_) if why == &KeepReason::Leaving => deletion_text(backup),
        _ => why.describe(catalogue.schedule_of(backup)),
    }
}

// ---- previews and changes ----

/// Backups that would be deleted, newest first, with the reason.
#[derive(Debug, Clone, Default)]
pub struct Preview {
    pub deletes: Vec<(Backup, String)>,
    /// The number of good backups that the cluster has now.
    pub of: usize,
    /// Single copies that would be deleted, of backups that stay.
    pub copies: Vec<(Backup, StoredCopy)>,
}

impl Preview {
    pub fn is_empty(&self) -> bool {
        self.deletes.is_empty() && self.copies.is_empty()
    }
}

/// Returns the backups and copies that the next run would delete if the cluster had `policy`.
pub async fn preview(app: &App, cluster: &ClusterId, policy: &BackupPolicy) -> Result<Preview> {
    let catalogue = Catalogue::load(&mut *app.store.read().await?, cluster, app.now()).await?;
    let now = app.now();
    let plan = catalogue.plan_under(policy, Clock { now, last: Some(now) });
    let copies = catalogue.plan_copies(policy, &plan, Clock { now, last: Some(now) });
    Ok(to_preview(&catalogue, plan, copies))
}

fn to_preview(catalogue: &Catalogue, plan: RetentionPlan, copies: CopyPlan) -> Preview {
    let of = catalogue.backups.iter().filter(|b| b.is_good()).count();
    let deletes = plan
        .delete
        .iter()
        .filter_map(|(id, why)| Some((catalogue.get(id)?.clone(), why.to_string())))
        .collect();
    let copy = |(id, storage): &retention::CopyId| {
        let backup = catalogue.get(id)?;
        Some((backup.clone(), backup.copies.iter().find(|c| &c.storage == storage)?.clone()))
    };
    Preview { deletes, of, copies: copies.delete.iter().filter_map(copy).collect() }
}

pub async fn policy(app: &App, cluster: &ClusterId) -> Result<BackupPolicy> {
    store::retention::policy(&mut *app.store.read().await?, cluster).await
}

/// How long a manual backup is kept by default.
pub async fn describe_manual_default(app: &App, cluster: &ClusterId) -> Result<String> {
    let days = || format!("{} days", backups::DEFAULT_RETENTION_DAYS);
    Ok(policy(app, cluster)
        .await?
        .manual_keep_last
        .map_or_else(days, |n| format!("while it is one of the newest {n}")))
}

/// Saves the policy and applies it at once: the user has seen and confirmed what it deletes.
pub async fn set_policy(app: &App, cluster: &Cluster, policy: &BackupPolicy) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::retention::put_policy(&mut tx, &cluster.id, policy).await?;
    store::commit(tx).await?;
    // If a storage does not respond, the hourly run does it later.
    if let Err(e) = apply(app, cluster).await {
        tracing::warn!(
            inside = e.internal_detail,
            "retention did not run for {} after a policy change: {e}",
            cluster.name
        );
    }
    Ok(())
}

/// Announces the deletions, without a limit on their number.
pub async fn apply(app: &App, cluster: &Cluster) -> Result<AnnouncedCounts> {
    sweep::run_confirmed(app, &cluster.id).await
}

/// Returns the backups that would be deleted now.
pub async fn preview_current_policy(app: &App, cluster: &ClusterId) -> Result<Preview> {
    preview(app, cluster, &policy(app, cluster).await?).await
}

/// Cancels the announced deletion of a backup and pins it, as the policy would delete it again. For
/// a member of a group backup, the other members' backups too. If only copies were to be deleted,
/// they stay as long as the backup.
pub async fn undelete(app: &App, backup: &Backup) -> Result<Backup> {
    let mut tx = app.store.begin_write().await?;
    let row = store::backups::get(&mut tx, &backup.id).await?;
    let Some(row) = cancel_deletion(app, &mut tx, row.clone()).await? else {
        if let Some(row) = copies::cancel_deletion(app, &mut tx, row.clone()).await? {
            store::commit(tx).await?;
            return Ok(row);
        }
        let why = if row.status == BackupStatus::Deleting {
            "it is too late to cancel its deletion"
        } else {
            "it is not being deleted"
        };
        return Err(Error::conflict(
            ErrorCode::NothingToUndelete,
            format!("cannot undelete backup {}: {why}", row.id),
        ));
    };
    for other in other_parts(&mut tx, &row).await? {
        cancel_deletion(app, &mut tx, other).await?;
    }
    store::commit(tx).await?;
    Ok(row)
}

/// Cancels the announced deletion of a whole backup, and pins it. `None` if no deletion is
/// announced, or its grace period has ended.
async fn cancel_deletion(app: &App, tx: &mut Tx, mut row: Backup) -> Result<Option<Backup>> {
    let Some(deleting) = row.deleting.take().filter(|d| d.until > app.now()) else {
        return Ok(None);
    };
    row.status = deleting.previous_status;
    row.pinned = true;
    row.undelete_copies();
    store::backups::update(tx, &row).await?;
    Ok(Some(row))
}

/// Returns the group backup that the backup belongs to, if that can be restored completely.
pub async fn restorable_group_backup(app: &App, backup: &Backup) -> Result<Option<GroupBackup>> {
    let Some(id) = &backup.part_of else { return Ok(None) };
    let group_backup = group_backups::find_backup(&mut *app.store.read().await?, id).await?;
    let is_part = |v: &group_backups::GroupBackupView| {
        v.is_restorable() && v.parts.iter().any(|(part, _)| part.backup == backup.id)
    };
    Ok(group_backup.filter(is_part).map(|v| v.whole))
}

/// The other members' backups of the same group backup. Empty if the group backup does not list
/// `backup` as one of its parts.
async fn other_parts(tx: &mut Tx, backup: &Backup) -> Result<Vec<Backup>> {
    let Some(id) = &backup.part_of else { return Ok(vec![]) };
    let parts = group_backups::find_backup(tx, id).await?.map(|v| v.parts).unwrap_or_default();
    let is_part = parts.iter().any(|(part, _)| part.backup == backup.id);
    Ok(parts.into_iter().filter_map(|(_, b)| b).filter(|b| is_part && b.id != backup.id).collect())
}
