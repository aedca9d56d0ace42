//! The recovery kit: the key of Mainstay's own backups, and the storages that have them. It is
//! for administrators only.

use crate::{
    Actor, App,
    plan::storages::location,
    requests::restores::{
        recovery_keys,
        recovery_kit::{self, Kit},
    },
    services::{
        backups::{control_plane_key, self_backup},
        monitoring::alerts,
        people::projects,
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, OperationId, Result, Secret, alert::AlertKind, project::Project,
};
use mainstay_rpc::verbs::RemoveRepository;
use mainstay_store as store;

/// Returns the kit, and the project whose storages have the backups. It generates the key if there
/// is none yet.
pub async fn make(app: &App) -> Result<(Project, Kit)> {
    let project = projects::resolve(app, projects::DEFAULT).await?;
    let key = control_plane_key::load_or_generate(app).await?.key;
    let rows = self_backup::all_storages(app).await?;
    let storages = recovery_kit::current_storage_specs(app, &rows).await?;
    Ok((project, Kit { made_at: app.now(), key, storages, borg: vec![], by_hand: vec![] }))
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
pub async fn rotate_key(app: &App, by: &Actor) -> Result<OperationId> {
    let project = projects::resolve(app, projects::DEFAULT).await?;
    let mut tx = app.store.begin_write().await?;
    control_plane_key::replace(app, &mut tx).await?;
    recovery_keys::submit(app, by, &project, tx).await
}

/// Deletes the backups that earlier versions made of Mainstay, which the owners of the project
/// `default` can read. A storage must have a newer backup first, and its key must be saved.
pub async fn delete_earlier_backups(app: &App) -> Result<()> {
    if control_plane_key::saved_at(app).await?.is_none() {
        let save = ActionKind::SaveControlPlaneKit.action().with_args("FILE");
        let why = format!("nobody has saved the key of the newer backups; first run {save}");
        return Err(Error::conflict(ErrorCode::NoBackups, why).with_action(save));
    }
    for row in
        self_backup::all_storages(app).await?.iter().filter(|row| location::as_of(row).is_none())
    {
        // Without the earlier repository, there is nothing to delete in any storage.
        let Some(repository) = self_backup::legacy_repository(app, row).await? else {
            return Ok(());
        };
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
