//! Removes a storage that is lost, although backups, schedules or WAL archives still refer to it.

use crate::{
    App, app,
    requests::{
        call::{Call, Plan, Preview},
        storages::lookup,
    },
    services::{
        backups::{own_history, self_backup},
        storages::{LOCAL_STORAGE_NAME, local, retire},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, Message, Result,
    backup::{Backup, BackupStatus},
    text::pluralize,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, storages::StorageRow};
use std::collections::BTreeSet;

pub async fn retire_storage(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let row = lookup::find(&call, &id).await?;
    if row.name.as_str() == LOCAL_STORAGE_NAME
        && let Some(host) = local::other_host(&call.app, &row)
    {
        return move_local(call, host, request).await;
    }
    let preview = call.preview(preview_losses(&call.app, &row)).await?;
    Ok(Plan::new(preview, async move { run(&call.app, &row, request.confirm.as_deref()).await }))
}

/// Gives up the storage `local` on `host`, which does not lead, and begins it empty on this host.
async fn move_local(call: Call, host: String, request: dto::Confirm) -> Result<Plan> {
    if !call.actor.administrator {
        let why = "only an administrator can retire the storage local, as all projects lose theirs";
        return Err(Error::forbidden(why));
    }
    let loss = local::describe_loss(&mut *call.app.store.read().await?, &host).await?;
    let preview = Preview::new("the storage local of every project will move to the leading host");
    let effect = async move {
        let app = &*call.app;
        app::require_confirmation(request.confirm.as_deref(), LOCAL_STORAGE_NAME)?;
        let mut tx = app.store.begin_write().await?;
        // Another request may have moved the storage, which may have new backups since.
        if app.options.other_host_dir.lock().is_none() {
            return Ok(());
        }
        local::move_here(app, &mut tx, &host).await?;
        store::commit(tx).await?;
        local::note_moved(app);
        Ok(())
    };
    Ok(Plan::new(preview, effect).warn([Message::from(loss)]))
}

/// Says what is lost with the storage. Fails if it cannot be retired now.
async fn preview_losses(app: &App, row: &StorageRow) -> Result<Preview> {
    let conn = &mut *app.store.read().await?;
    let backups = require_retirable(conn, row).await?;
    let is_only_copy = |backup: &&Backup| {
        backup.is_restorable() && backup.copies.iter().all(|c| c.storage == row.id || !c.is_good())
    };
    let lost: Vec<&Backup> = backups.iter().filter(is_only_copy).collect();
    let mut sentences = vec![];
    if !lost.is_empty() {
        let names: BTreeSet<&str> =
            lost.iter().map(|backup| backup.cluster_name.as_str()).collect();
        let names = Vec::from_iter(names).join(", ");
        sentences.push(format!(
            "{} of {names} will be forgotten, as no other storage has a copy",
            pluralize(lost.len(), "backup")
        ));
    }
    if !store::wal::clusters_in(conn, &row.id).await?.is_empty() {
        sentences.push(format!(
            "the WAL in storage {} will be forgotten, which may shorten recovery windows",
            row.name
        ));
    }
    let summary = format!(
        "Mainstay will forget storage {} and what it holds; nothing will be deleted there",
        row.name
    );
    Ok(Preview::new(summary)
        .also("clusters, schedules and WAL archives that use it will use the storage local instead")
        .warn(sentences))
}

/// Returns the backups with a copy in the storage. Fails for the storage `local`, and while one of
/// these backups is being written or is kept for a restore.
async fn require_retirable(conn: &mut Tx, row: &StorageRow) -> Result<Vec<Backup>> {
    if row.name.as_str() == LOCAL_STORAGE_NAME {
        return Err(Error::conflict(
            ErrorCode::DefaultStorage,
            "the storage \"local\" cannot be retired: backups go there by default",
        ));
    }
    let backups = retire::backups_in(conn, row).await?;
    let restored = store::restores::backups_in_use(conn).await?;
    let is_busy = |backup: &&Backup| {
        restored.contains(&backup.id)
            || backup.copies.iter().any(|copy| copy.status == BackupStatus::Running)
    };
    match backups.iter().find(is_busy) {
        None => Ok(backups),
        Some(busy) => {
            let why = format!(
                "backup {} in storage {} is being written, or is kept for a restore; try again later",
                busy.id, row.name
            );
            Err(Error::conflict(ErrorCode::StorageInUse, why))
        }
    }
}

/// Retires the storage. Whatever wrote to it writes to `local` from now on.
pub async fn run(app: &App, row: &StorageRow, confirm: Option<&str>) -> Result<()> {
    require_retirable(&mut *app.store.read().await?, row).await?;
    app::require_confirmation(confirm, row.name.as_str())?;
    self_backup::wait_for_copy_naming_successors(app, row).await?;
    let mut tx = app.store.begin_write().await?;
    require_retirable(&mut tx, row).await?;
    let local = store::storages::by_name(&mut tx, &row.project, LOCAL_STORAGE_NAME).await?;
    retire::forget_contents(&mut tx, row).await?;
    retire::redirect(&mut tx, row, &local.id).await?;
    retire::delete(&mut tx, &row.id).await?;
    own_history::note_storage_changed(app, &mut tx, row).await?;
    store::commit(tx).await?;
    app.signals.control_plane_changed.notify_one();
    app.signals.backup_alerts_due.notify_one();
    Ok(())
}
