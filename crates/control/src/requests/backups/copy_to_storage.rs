//! Copies backups to further storages.

use crate::{
    ops::{backups::copy_backup, submit},
    requests::{
        backups::lookup,
        call::{Call, Plan, Preview, Reply},
        submit::on_backup,
    },
    services::backups::copies,
};
use mainstay_api_types as dto;
use mainstay_model::{Result, StorageId, backup::Backup};
use mainstay_operations::{LockMode, Submission};

pub async fn copy_backup(call: Call, id: String, request: dto::CopyBackup) -> Result<Plan> {
    let backup = lookup::find(&call, &id).await?;
    let storage = copies::resolve_target(&call.app, &backup, &request.storage).await?;
    let summary = format!(
        "backup {} of {} will be copied to storage {}",
        backup.id, backup.cluster_name, storage.name
    );
    let preview = Preview::of::<copy_backup::CopyBackup>(summary).locking(backup.id.as_str());
    let submit = submission(&backup, &storage.id, &call.actor.name)?;
    Ok(Plan::new(preview, async move {
        Ok(Reply::creating(on_backup(&call.app, submit).await?, "backup", backup.id.as_str()))
    }))
}

pub(crate) fn submission(backup: &Backup, storage: &StorageId, by: &str) -> Result<Submission> {
    submission_from_state(backup, &copy_backup::State::new(&backup.id, storage), by)
}

/// Builds the submission of a copy that the backup must have. If the copy fails, the backup is
/// partial, and the copy is retried.
pub(crate) fn required_submission(
    backup: &Backup,
    storage: &StorageId,
    by: &str,
) -> Result<Submission> {
    submission_from_state(
        backup,
        &copy_backup::State { is_required: true, ..copy_backup::State::new(&backup.id, storage) },
        by,
    )
}

fn submission_from_state(
    backup: &Backup,
    state: &copy_backup::State,
    by: &str,
) -> Result<Submission> {
    let subject =
        submit::subject_of(&backup.project, backup.cluster_name.as_str(), backup.id.as_str());
    submit::submission::<copy_backup::CopyBackup>(state, Some(subject), LockMode::Exclusive, by)
}
