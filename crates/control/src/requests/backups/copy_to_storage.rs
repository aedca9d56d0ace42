//! Copies backups to further storages.

use crate::{
    Actor, App,
    ops::{backups::copy_backup, submit},
    services::backups::copies,
};
use mainstay_model::{OperationId, Result, StorageId, backup::Backup};
use mainstay_operations::{LockMode, Submission};

/// Copies the backup to another storage.
pub async fn add(app: &App, by: &Actor, backup: &Backup, storage: &str) -> Result<OperationId> {
    let row = copies::resolve_target(app, backup, storage).await?;
    crate::requests::submit::on_backup(app, submission(backup, &row.id, &by.name)?).await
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
