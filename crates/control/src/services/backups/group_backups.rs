//! Rows of group backups. Their status follows from the members' backups.
//!
//! A group backup (`whole`) consists of one backup of each member cluster (its `parts`).

use crate::App;
use mainstay_model::{
    GroupBackupId, OptionalExtension, Result,
    backup::{Backup, BackupStatus},
    group::{Group, GroupBackup, GroupBackupStatus, MemberBackup},
};
use mainstay_operations::Tx;
use mainstay_store as store;

/// A group backup with the current backups of its members.
#[derive(Debug, Clone)]
pub struct GroupBackupView {
    /// The group backup, with the status and the errors of its members' backups.
    pub whole: GroupBackup,
    /// `None` if the member's backup was deleted.
    pub parts: Vec<(MemberBackup, Option<Backup>)>,
}

impl GroupBackupView {
    /// Whether all members have a verified backup of the same point in time.
    pub fn is_restorable(&self) -> bool {
        matches!(self.whole.status, GroupBackupStatus::Completed | GroupBackupStatus::Partial)
            && self
                .parts
                .iter()
                .all(|(_, backup)| backup.as_ref().is_some_and(Backup::is_restorable))
    }

    /// The corresponding status of a cluster's backup.
    pub(crate) fn as_backup(&self) -> BackupStatus {
        match self.whole.status {
            GroupBackupStatus::Running => BackupStatus::Running,
            GroupBackupStatus::Completed => BackupStatus::Completed,
            GroupBackupStatus::Partial => BackupStatus::Partial,
            GroupBackupStatus::Failed => BackupStatus::Failed,
        }
    }
}

pub(crate) fn new_group_backup_record(
    app: &App,
    group: &Group,
    description: String,
) -> GroupBackup {
    GroupBackup {
        id: GroupBackupId::new(),
        project: group.project.clone(),
        group: group.id.clone(),
        group_name: group.name.clone(),
        status: GroupBackupStatus::Running,
        description,
        created_at: app.now(),
        finished_at: None,
        parts: vec![],
        round: 0,
        retention_days: None,
        retention: None,
        schedule: None,
        storages: vec![],
        copy_retention: Default::default(),
        is_consistent: false,
        error: None,
    }
}

/// Adds the members' backups and computes the status.
pub(crate) async fn with_status(conn: &mut Tx, mut whole: GroupBackup) -> Result<GroupBackupView> {
    let mut parts = vec![];
    for part in whole.parts.clone() {
        let backup = store::backups::get(conn, &part.backup).await.optional()?;
        parts.push((part, backup));
    }
    (whole.status, whole.error) = whole.compute_status(parts.iter().map(|(_, b)| b.as_ref()));
    Ok(GroupBackupView { whole, parts })
}

/// Returns the group backup with its current status, or `None` if it no longer exists.
pub(crate) async fn find_backup(
    conn: &mut Tx,
    id: &GroupBackupId,
) -> Result<Option<GroupBackupView>> {
    match store::groups::backup(conn, id).await.optional()? {
        Some(whole) => with_status(conn, whole).await.map(Some),
        None => Ok(None),
    }
}

/// Updates the group backup after the backup of a member changed: for example, a partial one is
/// complete after a failed copy was retried.
pub(crate) async fn update_after_member_change(tx: &mut Tx, part: &Backup) -> Result<()> {
    let Some(id) = &part.part_of else { return Ok(()) };
    let Some(before) = store::groups::backup(tx, id).await.optional()? else { return Ok(()) };
    let after = with_status(tx, before.clone()).await?.whole;
    if after != before { store::groups::update_backup(tx, &after).await } else { Ok(()) }
}
