//! Changes the encryption key for future backups.
//!
//! Someone who had a recovery key may have read the master key of a repository, which cannot be
//! changed. So new backups go to new repositories in the same place. The old ones become a storage
//! with another name. Its backups can be used as before until they expire. The new storage keeps
//! the name, limits, label, schedules and WAL archives.

use crate::{
    Actor, App,
    ops::{storages::rekey_storage, submit},
};
use mainstay_model::{OperationId, Result, StorageId, text::pluralize};
use mainstay_operations::LockMode;
use mainstay_store::{self as store, storages::StorageRow};

/// The sentences that describe the change.
#[derive(Debug, Clone)]
pub struct RekeyPlan {
    /// What the operation will do.
    pub does: String,
    pub warnings: Vec<String>,
}

/// Describes the change of the key. Fails if it is not possible for this storage now.
pub async fn plan(app: &App, row: &StorageRow) -> Result<RekeyPlan> {
    let mut conn = app.store.read().await?;
    rekey_storage::may(&mut conn, row).await?;
    let schedules = store::schedules::of_storage(&mut conn, &row.project, &row.id).await?.len();
    let old = rekey_storage::old_name(row)?;
    let mut does = format!(
        "new repositories with new master keys will be created in storage {}, next to the existing ones; those will be kept as \
         storage {old} until their backups have expired",
        row.name
    );
    let warnings = vec![
        format!(
            "the next backup of every cluster to {} will be a full backup: it shares no data with the old repositories",
            row.name
        ),
        format!(
            "the backups in {old} can still be opened with the old master keys; if this is a risk, delete them earlier"
        ),
    ];
    if schedules > 0 {
        does =
            format!("{does}; {} will use the new repositories", pluralize(schedules, "schedule"));
    }
    Ok(RekeyPlan { does, warnings })
}

/// Starts the operation that creates the next edition of the repositories.
pub async fn rekey(app: &App, by: &Actor, row: &StorageRow) -> Result<OperationId> {
    rekey_storage::may(&mut *app.store.read().await?, row).await?;
    let state = rekey_storage::State {
        old: row.id.clone(),
        new: StorageId::new(),
        edition: row.edition + 1,
        clusters: 0,
    };
    let subject = submit::subject_of(&row.project, "", row.id.as_str());
    app.runner
        .submit(submit::submission::<rekey_storage::RekeyStorage>(
            &state,
            Some(subject),
            LockMode::Exclusive,
            &by.name,
        )?)
        .await
}
