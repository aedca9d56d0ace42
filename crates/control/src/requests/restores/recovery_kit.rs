//! The recovery kit: a document with everything that is needed to restore without Mainstay. It
//! contains the keys to all backups and the credentials of all storages, so it is a secret itself.
//! It is created on request and never stored.

use crate::{
    App,
    ops::restores::set_recovery_keys,
    plan::backups::histories,
    requests::{backups, people::projects},
    services::storages,
};
use mainstay_drivers::storage::{RepositoryRef, StorageLocation, StorageSpec};
use mainstay_model::{
    BackupId, ClusterName, Result, Secret, Time, backup::Backup, history::Lineage, project::Project,
};
use mainstay_rpc::verbs::ExportKey;
use mainstay_store::{self as store, Paging, backups::BackupFilter, storages::StorageRow};

/// The content of a recovery kit.
pub struct Kit {
    pub made_at: Time,
    /// The key that opens the repositories.
    pub key: Secret,
    pub storages: Vec<(StorageRow, StorageSpec)>,
    pub borg: Vec<BorgKey>,
    /// How to restore each cluster without Mainstay.
    pub by_hand: Vec<KitRestoreGuide>,
}

/// What `borg key export` returns for one repository.
pub struct BorgKey {
    pub storage: String,
    /// The repository's address for Borg.
    pub repository: String,
    pub passphrase: Secret,
    /// An error if the key is not available now.
    pub export: Result<Secret>,
}

/// A cluster's latest good backup, and the commands to restore it.
pub struct KitRestoreGuide {
    pub cluster: ClusterName,
    pub backup: BackupId,
    pub engine: String,
    pub engine_version: String,
    pub made_at: Time,
    pub copies: Vec<backups::ManualRestore>,
}

/// Gathers the project's kit. It includes storages that do not respond, as their address and
/// credentials are known.
pub async fn make(app: &App, project: &Project) -> Result<Kit> {
    let key = projects::recovery_key(app, &project.id).await?;
    let specs = current_storage_specs(app, &storages::list(app, &project.id).await?).await?;
    let mut borg = Vec::new();
    for repository in set_recovery_keys::repositories(app, &project.id).await? {
        borg.extend(borg_keys(app, repository).await);
    }
    Ok(Kit {
        made_at: app.now(),
        key,
        storages: specs,
        borg,
        by_hand: restore_guides(app, project).await?,
    })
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
async fn borg_keys(app: &App, repository: RepositoryRef) -> Vec<BorgKey> {
    let StorageLocation::Borg(borg) = &repository.storage.place else { return vec![] };
    let at = format!("{}/{}", borg.repository.trim_end_matches('/'), repository.relative_path());
    let key = |at, export| BorgKey {
        storage: repository.storage.name.clone(),
        repository: at,
        passphrase: repository.keys.own.clone(),
        export,
    };
    let of_backups =
        app.agent.call(&ExportKey { repository: repository.clone(), of_log: false }).await;
    let of_log = app.agent.call(&ExportKey { repository: repository.clone(), of_log: true }).await;
    let missing = || mainstay_model::Error::internal("the Borg repository has no key to export");
    let mut keys = vec![key(at.clone(), of_backups.and_then(|export| export.ok_or_else(missing)))];
    keys.extend(of_log.transpose().map(|export| key(format!("{at}.log"), export)));
    keys
}

async fn restore_guides(app: &App, project: &Project) -> Result<Vec<KitRestoreGuide>> {
    let mut all = Vec::new();
    for backup in newest_backups(app, project).await? {
        let copies = backups::manual_restore_commands(app, &backup).await?;
        let engine = backup.engine;
        let engine_version = backup.engine_version;
        all.push(KitRestoreGuide {
            cluster: backup.cluster_name,
            backup: backup.id,
            engine,
            engine_version,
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
