//! The recovery kit: a document with everything that is needed to restore without Mainstay. It
//! contains the keys to all backups and the credentials of all storages, so it is a secret itself.
//! It is created on request and never stored.

use crate::{
    App,
    ops::restores::set_recovery_keys,
    plan::backups::histories,
    requests::{
        backups,
        call::Call,
        people::{lookup::project_in_path, projects},
        restores::{
            kit_document::{self, Kit},
            recovery_keys::mark_exported,
        },
    },
    services::{restores::recovery_keys::note_kit_exported, storages},
};
use mainstay_api_types as dto;
use mainstay_drivers::storage::{RepositoryRef, StorageLocation, StorageSpec};
use mainstay_model::{Result, Secret, backup::Backup, history::Lineage, project::Project};
use mainstay_rpc::verbs::ExportKey;
use mainstay_store::{self as store, Paging, backups::BackupFilter, storages::StorageRow};

/// Gathers the project's kit, and records that it was exported. It includes storages that do not
/// respond, as their address and credentials are known.
pub async fn export_recovery_kit(call: Call, _project: String) -> Result<dto::RecoveryKit> {
    let app = &call.app;
    let project = project_in_path(&call);
    let key = projects::recovery_key(app, &project.id).await?;
    let specs = current_storage_specs(app, &storages::list(app, &project.id).await?).await?;
    let mut borg = Vec::new();
    for repository in set_recovery_keys::repositories(app, &project.id).await? {
        borg.extend(borg_keys(app, repository).await);
    }
    let kit = Kit { made_at: app.now(), key, storages: specs };
    let by_hand = restore_guides(app, project).await?;
    note_kit_exported(app, &project.id, kit.made_at).await?;
    mark_exported(app, &project.id).await?;
    Ok(dto::RecoveryKit { borg, by_hand, ..kit_document::project_kit(project, kit) })
}

/// Returns the storages that a kit lists, each with its location and credentials.
pub(super) async fn current_storage_specs(
    app: &App,
    rows: &[StorageRow],
) -> Result<Vec<(StorageRow, StorageSpec)>> {
    let mut specs = Vec::new();
    // After a change of the encryption key, only the latest of the storages in one place is listed:
    // its entry leads to the others too.
    let is_followed = |row: &StorageRow| {
        row.followed_by.as_ref().is_some_and(|next| rows.iter().any(|r| &r.id == next))
    };
    for row in rows {
        if !is_followed(row) {
            specs.push((row.clone(), storages::spec_with_credentials(&app.store, row).await?));
        }
    }
    Ok(specs)
}

/// Exports the keys of the Borg repository with the backups, and of the one with the WAL archive if
/// there is one. Other kinds of storage have none.
async fn borg_keys(app: &App, repository: RepositoryRef) -> Vec<dto::KitBorgKey> {
    let StorageLocation::Borg(borg) = &repository.storage.place else { return vec![] };
    let at = format!("{}/{}", borg.repository.trim_end_matches('/'), repository.relative_path());
    let key = |at, export: Result<Secret>| dto::KitBorgKey {
        storage: repository.storage.name.clone(),
        repository: at,
        passphrase: repository.keys.own.reveal().into(),
        key_export: export.as_ref().ok().map(|text| text.reveal().into()),
        error: export.err().map(|e| e.message),
    };
    let of_backups =
        app.agent.call(&ExportKey { repository: repository.clone(), of_log: false }).await;
    let of_log = app.agent.call(&ExportKey { repository: repository.clone(), of_log: true }).await;
    let missing = || mainstay_model::Error::internal("the Borg repository has no key to export");
    let mut keys = vec![key(at.clone(), of_backups.and_then(|export| export.ok_or_else(missing)))];
    keys.extend(of_log.transpose().map(|export| key(format!("{at}.log"), export)));
    keys
}

/// Returns for each cluster the commands that restore its latest backup without Mainstay.
async fn restore_guides(app: &App, project: &Project) -> Result<Vec<dto::KitCommands>> {
    let mut all = Vec::new();
    for backup in newest_backups(app, project).await? {
        let copies = backups::manual_restore_commands(app, &backup).await?;
        all.push(dto::KitCommands {
            cluster: backup.cluster_name.to_string(),
            backup: backup.id.to_string(),
            engine: Some(backup.engine),
            engine_version: Some(backup.engine_version),
            made_at: backup.created_at,
            copies,
        });
    }
    Ok(all)
}

/// The latest restorable backup of each cluster. One whose data was replaced only if there is no
/// other.
async fn newest_backups(app: &App, project: &Project) -> Result<Vec<Backup>> {
    let conn = &mut *app.store.read().await?;
    let filter = BackupFilter { project: Some(project.id.clone()), ..BackupFilter::default() };
    let mut newest: Vec<(Backup, Lineage)> = Vec::new();
    let mut paging = Paging::default();
    loop {
        let page = store::backups::list(conn, &filter, &paging).await?;
        for backup in page.items.into_iter().filter(|b| b.is_restorable()) {
            match newest.iter_mut().find(|(known, _)| known.cluster == backup.cluster) {
                Some((known, lineage)) => {
                    if histories::latest(lineage, [&*known, &backup]) == Some(&backup) {
                        *known = backup;
                    }
                }
                None => {
                    let lineage = store::lineages::get(conn, &backup.cluster).await?.lineage;
                    newest.push((backup, lineage));
                }
            }
        }
        let Some(next) = page.next else { break };
        paging.cursor = Some(next);
    }
    Ok(newest.into_iter().map(|(backup, _)| backup).collect())
}
