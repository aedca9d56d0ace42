//! Copies of a backup in more storages.

use crate::{
    Actor, App,
    ops::{backups::copy_backup, submit},
    state::backups::copies,
};
use mainstay_model::{OperationId, Result, StorageId, backup::Backup};
use mainstay_operations::{Lock, Submit};

/// Copies the backup to another storage.
pub async fn add(app: &App, by: &Actor, backup: &Backup, storage: &str) -> Result<OperationId> {
    let row = copies::wanted(app, backup, storage).await?;
    crate::requests::submit::on_backup(app, submission(backup, &row.id, &by.name)?).await
}

pub(crate) fn submission(backup: &Backup, storage: &StorageId, by: &str) -> Result<Submit> {
    let state = copy_backup::State { backup: backup.id.clone(), storage: storage.clone(), before: None, stored: None, siblings: vec![] };
    let subject = submit::subject_of(&backup.project, backup.cluster_name.as_str(), backup.id.as_str());
    submit::submission::<copy_backup::CopyBackup>(&state, Some(subject), Lock::Exclusive, by)
}
