//! The recovery kit: the key of Mainstay's own backups, and the storages that have them. It is
//! for administrators only, as are the other requests here: they list and start those backups,
//! rotate their key, and delete the backups that earlier versions made.

use crate::{
    App,
    plan::storages::location,
    requests::{
        call::{Call, Reply},
        monitoring::doctor,
        restores::{
            kit_document::{self, Kit},
            recovery_keys, recovery_kit,
        },
    },
    services::{
        backups::{
            control_plane_key, self_backup,
            self_backup_timing::{self, StorageCopies},
        },
        monitoring::alerts,
        people::projects,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, OperationId, Result, Secret, alert::AlertKind, project::Project,
    secret::parse_recovery_key,
};
use mainstay_rpc::verbs::RemoveRepository;
use mainstay_store as store;

/// Lists the state of Mainstay's own backups in each storage.
pub async fn list_control_plane_backups(call: Call) -> Result<dto::ControlPlaneBackups> {
    let items = self_backup_timing::list(&call.app).await?.into_iter().map(backup_view).collect();
    let kit = doctor::control_plane_kit_facts(&call.app).await?;
    Ok(dto::ControlPlaneBackups {
        items,
        key_saved_at: kit.saved_at,
        kit_missing_storages: kit.missing_storages(),
    })
}

fn backup_view(copies: StorageCopies) -> dto::ControlPlaneBackup {
    let last = copies.status.last.as_ref();
    dto::ControlPlaneBackup {
        storage: copies.storage.name.to_string(),
        late: copies.is_late,
        last_at: last.map(|last| last.at),
        snapshot: last.map(|last| last.snapshot.clone()),
        data_bytes: last.map(|last| last.data_bytes),
        tried_at: copies.status.tried_at,
        error: copies.status.error,
    }
}

/// Wakes the task that backs up Mainstay's own data. The reply does not wait for that backup.
pub async fn back_up_control_plane(call: Call) -> Result<dto::ControlPlaneBackups> {
    call.app.signals.control_plane_changed.notify_one();
    list_control_plane_backups(call).await
}

pub async fn export_control_plane_kit(call: Call) -> Result<dto::RecoveryKit> {
    let (project, kit) = make(&call.app).await?;
    Ok(kit_document::control_plane_kit(&project, kit))
}

/// Returns the kit, and the project whose storages have the backups. It generates the key if there
/// is none yet.
pub async fn make(app: &App) -> Result<(Project, Kit)> {
    let project = projects::resolve(app, projects::DEFAULT).await?;
    let key = control_plane_key::load_or_generate(app).await?.key;
    let rows = self_backup::all_storages(app).await?;
    let storages = recovery_kit::current_storage_specs(app, &rows).await?;
    Ok((project, Kit { made_at: app.now(), key, storages }))
}

pub async fn confirm_control_plane_kit(
    call: Call,
    request: dto::ConfirmControlPlaneKit,
) -> Result<dto::ControlPlaneBackups> {
    confirm_saved(&call.app, &parse_recovery_key(&request.key)?).await?;
    list_control_plane_backups(call).await
}

/// Records that an administrator has saved this key, and clears the alert. An export alone does not
/// count, because the file may never have been written.
pub async fn confirm_saved(app: &App, key: &Secret) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    if control_plane_key::load_or_generate_in(app, &mut tx).await?.key != *key {
        return Err(Error::invalid(
            "key",
            "this is not the key of the current recovery kit; export the kit again",
        ));
    }
    control_plane_key::note_saved(&mut tx, app.now()).await?;
    alerts::clear(
        &mut tx,
        app.now(),
        AlertKind::ControlPlaneKeyUnsaved,
        control_plane_key::ALERT_OBJECT,
    )
    .await?;
    store::commit(tx).await?;
    // A check that is under way may raise the alert again.
    app.signals.backup_alerts_due.notify_one();
    Ok(())
}

/// Replaces the control-plane key. It starts the operation that applies the recovery keys of the
/// project `default`, which also gives the repositories this key.
pub async fn rotate_control_plane_key(call: Call) -> Result<Reply> {
    let app = &call.app;
    let project = projects::resolve(app, projects::DEFAULT).await?;
    let mut tx = app.store.begin_write().await?;
    control_plane_key::replace(app, &mut tx).await?;
    recovery_keys::submit(app, &call.actor, &project, tx).await.map(Reply::started)
}

pub async fn delete_earlier_control_plane_backups(call: Call) -> Result<dto::ControlPlaneBackups> {
    delete_earlier_backups(&call.app).await?;
    list_control_plane_backups(call).await
}

/// Deletes the backups that earlier versions made of Mainstay, which the owners of the project
/// `default` can read. A storage must have a newer backup first, and its key must be saved.
async fn delete_earlier_backups(app: &App) -> Result<()> {
    if control_plane_key::saved_at(app).await?.is_none() {
        let save = ActionKind::SaveControlPlaneKit.action().with_args("FILE");
        let why = format!("nobody has saved the key of the newer backups; first run {save}");
        return Err(Error::conflict(ErrorCode::NoBackups, why).with_action(save));
    }
    // A storage with `as_of` is a read-only view of its bucket at an earlier time.
    for row in
        self_backup::all_storages(app).await?.iter().filter(|row| location::as_of(row).is_none())
    {
        // Without the earlier repository, there is nothing to delete in any storage.
        let Some(repository) = self_backup::legacy_repository(app, row).await? else {
            return Ok(());
        };
        // A last backup without `repository` is one that an earlier version made.
        if location::accepts_new_backups(row)
            && self_backup::load_status(app, row)
                .await?
                .last
                .is_none_or(|last| last.repository.is_none())
        {
            let back_up = ActionKind::BackUpControlPlane.action();
            let why = format!(
                "storage {} has no newer backup of Mainstay; first run {back_up}",
                row.name
            );
            return Err(Error::conflict(ErrorCode::NoBackups, why).with_action(back_up));
        }
        let id = OperationId::new();
        let deleted = app
            .agent
            .perform(id.as_str(), app.now().micros(), &RemoveRepository { repository }, |_| {})
            .await;
        if let Some(why) = deleted.map_err(|e| e.context(format!("storage {}", row.name)))?.refusal
        {
            return Err(Error::conflict(
                ErrorCode::Locked,
                format!("storage {} refuses to delete them: {why}", row.name),
            ));
        }
    }
    let mut tx = app.store.begin_write().await?;
    store::kv::delete(&mut tx, self_backup::LEGACY_REPOSITORY_KEY).await?;
    store::commit(tx).await
}
