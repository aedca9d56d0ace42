//! Applies changed recovery keys to repositories that did not respond at the time of the change.
//! Also checks once a month that the latest backup can be opened with a recovery key alone.

use crate::{
    App,
    requests::{self, people::projects, restores::recovery_keys::KeyCheckResult},
    services::{self, backups},
};
use mainstay_drivers::storage::{REFLINK_KIND, RepositoryKeys, ScrubDepth};
use mainstay_model::{
    Error, ErrorKind, Result, StorageId,
    backup::{Backup, StoredCopy},
    project::Project,
};
use mainstay_rpc::verbs::{CheckKey, VerifySnapshot};
use mainstay_store::{self as store, Paging, backups::BackupFilter};

const MONTH_SECONDS: f64 = 30.0 * 86_400.0;
/// The pause after a failed check.
const DAY_SECONDS: f64 = 86_400.0;

pub async fn all(app: &App) -> Result<()> {
    for project in projects::list(app).await? {
        if !requests::restores::recovery_keys::are_keys_applied(app, &project.id).await? {
            apply_keys(app, &project).await?;
        }
        let checked = requests::restores::recovery_keys::last_check(app, &project.id).await?;
        let is_due = |result: &KeyCheckResult| {
            app.now().seconds_since(result.at)
                >= if result.ok { MONTH_SECONDS } else { DAY_SECONDS }
        };
        if checked.as_ref().is_none_or(is_due) {
            check(app, &project).await?;
        }
    }
    Ok(())
}

/// Submits the operation that applies the keys, unless one is already running.
async fn apply_keys(app: &App, project: &Project) -> Result<()> {
    match app
        .runner
        .submit(requests::restores::recovery_keys::submission(project, "mainstay")?)
        .await
    {
        Err(Error { kind: ErrorKind::Conflict, .. }) => Ok(()),
        other => other.map(drop),
    }
}

/// Opens the latest good backup with each recovery key alone. Does nothing without an encrypted
/// backup.
pub async fn check(app: &App, project: &Project) -> Result<()> {
    let filter = BackupFilter { project: Some(project.id.clone()), ..BackupFilter::default() };
    let page =
        store::backups::list(&mut *app.store.read().await?, &filter, &Paging::default()).await?;
    let is_encrypted = |copy: &&StoredCopy| copy.is_good() && copy.kind != REFLINK_KIND;
    let newest = page
        .items
        .iter()
        .filter(|b| b.is_restorable())
        .find_map(|b| Some((b, b.copies.iter().find(is_encrypted)?)));
    let Some((backup, copy)) = newest else { return Ok(()) };
    let outcome = open_with_recovery_keys(app, project, backup, &copy.storage).await;
    let (ok, detail) = match outcome {
        Ok(storage) => (
            true,
            format!(
                "backup {} in storage {storage} can be opened with the recovery keys alone, and its files are complete",
                backup.id
            ),
        ),
        Err(e) => (
            false,
            format!(
                "backup {} cannot be opened with a recovery key alone: {}",
                backup.id, e.message
            ),
        ),
    };
    if !ok {
        tracing::warn!(project = %project.name, "{detail}");
    }
    requests::restores::recovery_keys::record_check(
        app,
        &project.id,
        &KeyCheckResult { at: app.now(), ok, detail },
    )
    .await
}

/// Opens and verifies the backup with each recovery key. Returns the name of the storage.
async fn open_with_recovery_keys(
    app: &App,
    project: &Project,
    backup: &Backup,
    storage: &StorageId,
) -> Result<String> {
    let (mut repository, snapshot) = backups::good_copy(app, backup, Some(storage)).await?;
    for recovery in services::restores::recovery_keys::all(app, &project.id).await? {
        repository.keys = RepositoryKeys { own: recovery.clone(), recovery: vec![] };
        app.agent.call(&CheckKey { repository: repository.clone() }).await?;
    }
    app.agent
        .call(&VerifySnapshot {
            repository: repository.clone(),
            snapshot,
            depth: ScrubDepth::Structure,
            is_for_restore: false,
        })
        .await?;
    Ok(repository.storage.name)
}
