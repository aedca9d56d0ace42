//! Finds the backup that a request names.

use crate::{
    App,
    requests::call::{Call, etag},
    services::backups,
};
use mainstay_model::{ActionKind, BackupId, Error, ProjectId, Result, backup::Backup};

/// Finds a backup of the project by ID.
pub async fn resolve(app: &App, project: &ProjectId, id: &str) -> Result<Backup> {
    let missing = || Error::no_such_id("backup", id, ActionKind::ShowBackups.action());
    let backup = backups::get(app, &BackupId::parse(id).ok_or_else(missing)?).await?;
    if &backup.project == project { Ok(backup) } else { Err(missing()) }
}

/// Finds a backup by ID, and sets it as the object for the audit log.
pub async fn find(call: &Call, id: &str) -> Result<Backup> {
    let backup = resolve(&call.app, &call.project.id, id).await?;
    let name = format!("{} {}", backup.cluster_name, backup.created_at);
    call.on_part(&backup.cluster, "backup", backup.id.as_str(), &name);
    Ok(backup)
}

/// Like [`find`], but fails if the backup has changed since the caller read it.
pub(super) async fn find_unchanged(call: &Call, id: &str) -> Result<Backup> {
    let backup = find(call, id).await?;
    call.require_unchanged(&[&backup_etag(&backup)])?;
    Ok(backup)
}

/// ETag of a backup: changes with everything that matters for a decision about it.
pub(super) fn backup_etag(backup: &Backup) -> String {
    let copies: Vec<_> = backup
        .copies
        .iter()
        .map(|copy| (&copy.storage, copy.status, &copy.snapshot, copy.expires_at))
        .collect();
    etag(&(
        &backup.id,
        backup.status,
        backup.verification,
        backup.pinned,
        backup.expires_at,
        copies,
    ))
}
