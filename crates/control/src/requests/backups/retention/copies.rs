//! Copies that are deleted before their backup. Their deletion is announced and can be cancelled
//! like that of a backup.

use crate::{
    App,
    plan::backups::retention::{Clock, CopyId, CopyPlan, DeletionLimit},
    requests::backups::retention::catalogue::{Catalogue, GRACE_SECONDS},
    services::backups,
};
use mainstay_model::{
    ActionKind, Result, StorageId,
    backup::{Backup, BackupStatus, StoredCopy},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use std::collections::BTreeMap;

/// Announces the deletion of copies. Returns how many, and the limit if it stopped the deletion.
pub(crate) async fn announce_copy_deletions(
    tx: &mut Tx,
    catalogue: &Catalogue,
    clock: Clock,
    confirmed: bool,
) -> Result<(usize, Option<(StorageId, DeletionLimit)>)> {
    let policy = &catalogue.policy;
    let plan = if confirmed {
        catalogue.plan_confirmed(clock)
    } else {
        catalogue.plan_under(policy, clock)
    };
    let plan = catalogue.plan_copies(policy, &plan, clock);
    if plan.to_confirm.is_some() && !confirmed {
        return Ok((0, plan.to_confirm));
    }
    let until = clock.now.plus_seconds(GRACE_SECONDS);
    for (id, storage) in &plan.delete {
        let mut backup = store::backups::get(tx, id).await?;
        for copy in backup.copies.iter_mut().filter(|c| &c.storage == storage) {
            copy.status = BackupStatus::Deleting;
            copy.deleting_until = Some(until);
        }
        backups::update(tx, &backup).await?;
    }
    Ok((plan.delete.len(), None))
}

/// Cancels the announced deletion of copies: they stay as long as their backup. `None` if there are
/// none.
pub(crate) async fn cancel_deletion(
    app: &App,
    tx: &mut Tx,
    mut row: Backup,
) -> Result<Option<Backup>> {
    let now = app.now();
    let mut has_cancelled = false;
    for copy in row.copies.iter_mut().filter(|c| c.deleting_until.is_some_and(|t| t > now)) {
        copy.status = BackupStatus::Completed;
        copy.deleting_until = None;
        copy.expires_at = None;
        has_cancelled = true;
    }
    if !has_cancelled {
        return Ok(None);
    }
    backups::update(tx, &row).await?;
    Ok(Some(row))
}

/// Explains for copies with a shorter retention why they are still kept, or that they were deleted.
pub(crate) fn explain_copies(
    backup: &Backup,
    plan: Option<&CopyPlan>,
) -> BTreeMap<StorageId, String> {
    backup
        .copies
        .iter()
        .filter_map(|c| Some((c.storage.clone(), explain_copy(backup, c, plan)?)))
        .collect()
}

fn explain_copy(backup: &Backup, copy: &StoredCopy, plan: Option<&CopyPlan>) -> Option<String> {
    let is_this = |(id, storage): &CopyId| *id == backup.id && *storage == copy.storage;
    let keep_reason =
        plan.and_then(|p| p.keep.iter().find(|(id, _)| is_this(id))).map(|(_, why)| why);
    Some(match (copy.status, copy.deleting_until, copy.expires_at) {
        (BackupStatus::Expired, ..) => {
            "expired in this storage and deleted; other copies of the backup are kept".into()
        }
        (BackupStatus::Deleting, Some(until), _) => {
            let undelete = ActionKind::UndeleteBackup.action().short();
            format!(
                "expired in this storage and being deleted; {undelete} cancels this until {until}"
            )
        }
        (BackupStatus::Deleting, ..) => "expired in this storage and being deleted".into(),
        (BackupStatus::Completed, _, Some(until)) => match keep_reason {
            Some(why) => format!("expired in this storage at {until}, but kept: {why}"),
            None if plan.is_some_and(|p| p.delete.iter().any(is_this)) => {
                format!("expired in this storage at {until}; deleted with the next retention run")
            }
            None => return None,
        },
        _ => return None,
    })
}
