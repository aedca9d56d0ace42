//! `mainstay storage use`, `storage retire` and `cluster storages`

use super::cluster;
use crate::{
    args::offsite::{ClusterStorages, UseStorage},
    exit::{Exit, Failure, Outcome},
    output::{Row, Show, card, cell, local, note, or_dash},
    session::Session,
};
use mainstay_api_types::{
    self as dto, Backup, Cluster, Confirm, OffsiteRestorePoint, PatchCluster, routes,
};
use mainstay_model::{backup::BackupStatus, text::pluralize};
use serde::Serialize;

#[derive(Serialize)]
struct Storages {
    cluster: String,
    storages: Vec<String>,
    offsite: OffsiteRestorePoint,
}

impl Show for Storages {
    fn people(&self) -> String {
        card(&[
            ("cluster", self.cluster.clone()),
            ("storages", self.storages.join(", ")),
            ("off-site", self.offsite.sentence.clone()),
        ])
    }
}

pub(super) async fn cluster_storages(s: &Session, a: ClusterStorages) -> Outcome {
    let name = &a.cluster.name;
    let body = PatchCluster { storages: Some(a.storages.concat()), ..PatchCluster::default() };
    let found = match a.storages.is_empty() {
        true => Some(cluster::get(s, name).await?),
        false => {
            s.at_once(routes::patch_cluster(name, &body), &format!("change the storages of {name}"))
                .await?
        }
    };
    if let Some(Cluster { name, storages, offsite, .. }) = found {
        s.show(&Storages { cluster: name, storages, offsite })?;
    }
    Ok(Exit::Done)
}

/// What `storage use` did for one cluster.
#[derive(Serialize)]
struct FirstBackup {
    cluster: String,
    backup: Option<String>,
    error: Option<String>,
    offsite: OffsiteRestorePoint,
}

impl Row for FirstBackup {
    const NONE: &'static str =
        "no clusters; new ones use the project's off-site storage by themselves";
    const HEADER: &'static [&'static str] = &["cluster", "first backup", "off-site to", "error"];
    fn cells(&self) -> Vec<String> {
        let backup = or_dash(self.backup.clone(), |id| id);
        vec![
            self.cluster.clone(),
            backup,
            or_dash(self.offsite.to, local),
            or_dash(self.error.as_deref(), cell),
        ]
    }
}

pub(super) async fn use_storage(s: &Session, a: UseStorage) -> Outcome {
    let storage = s.get(routes::show_storage(&a.storage)).await?;
    let mut clusters = vec![];
    for name in a.clusters.concat() {
        clusters.push(cluster::get(s, &name).await?);
    }
    if clusters.is_empty() {
        clusters = s.list(routes::list_clusters()).await?;
        clusters.retain(|cluster| cluster.deleted_at.is_none() && cluster.copy.is_none());
    }
    let mut results = vec![];
    for cluster in clusters {
        let Some(made) = first_backup(s, &cluster, &storage.name).await.transpose() else {
            continue;
        };
        if let Err(failure @ Failure { exit: Exit::Unreachable | Exit::NotAllowed, .. }) = made {
            return Err(failure);
        }
        let offsite = cluster::get(s, &cluster.id).await?.offsite;
        results.push(FirstBackup {
            cluster: cluster.name,
            backup: made.clone().ok(),
            error: made.err().map(|e| e.message),
            offsite,
        });
    }
    if s.is_dry_run() || s.common.no_wait {
        return results
            .into_iter()
            .find_map(|result| result.error)
            .map_or(Ok(Exit::Done), |why| Err(Failure::new(Exit::Failed, why)));
    }
    s.show(&results)?;
    let lacks = |obstacle| {
        results.iter().any(|result| result.offsite.obstacle.as_deref() == Some(obstacle))
    };
    if lacks("kit_not_saved") {
        note(
            "the backups are stored, and count as off-site when a kit names this storage. Keep the kit on another machine",
        );
        note("next: mainstay backup control-plane --save-kit FILE");
    } else if lacks("own_backup_missing") {
        note(
            "the backups are stored, and count as off-site when Mainstay has backed itself up there, within a minute",
        );
    }
    match results.iter().filter(|result| result.error.is_some()).count() {
        0 => Ok(Exit::Done),
        failed => Err(Failure::new(
            Exit::Failed,
            format!("storage {} got no backup of {}", storage.name, pluralize(failed, "cluster")),
        )),
    }
}

/// The ID of the backup. `None` if the plan or the operation was shown instead.
async fn first_backup(s: &Session, cluster: &Cluster, storage: &str) -> Outcome<Option<String>> {
    let Some(done) = s
        .result(routes::use_storage(&cluster.id, &dto::UseStorage { storage: storage.into() }))
        .await?
    else {
        return Ok(None);
    };
    let backup = s.get(routes::show_backup(done.backup.as_str())).await?;
    match backup
        .copies
        .iter()
        .find(|copy| copy.storage == storage && copy.status != BackupStatus::Completed)
    {
        None => Ok(Some(backup.id)),
        Some(copy) => Err(Failure::new(
            Exit::Failed,
            copy.error.as_deref().unwrap_or("the copy was not completed"),
        )),
    }
}

pub(super) async fn retire(s: &Session, name: &str) -> Outcome {
    let storage = s.get(routes::show_storage(name)).await?;
    let ask = routes::retire_storage(&storage.id, &Confirm { confirm: Some(storage.name.clone()) });
    if s.is_dry_run() {
        return s.show(&s.plan(&ask).await?).map(|()| Exit::Done);
    }
    s.confirm_warned(&ask, &storage.name).await?;
    s.send(&ask).await?;
    s.show(&storage)?;
    note(format!(
        "storage {} retired; to check the backups of its clusters: mainstay doctor",
        storage.name
    ));
    Ok(Exit::Done)
}

/// Whether the backups lack only copies in off-site storages. Mainstay retries those, so they fail
/// no command that did not name them.
pub(super) async fn lack_only_offsite_copies(s: &Session, backups: &[&Backup]) -> Outcome<bool> {
    let storages = s.list(routes::list_storages()).await?;
    let is_offsite =
        |name: &str| storages.iter().any(|storage| storage.name == name && storage.offsite);
    let is_fine = |backup: &&Backup| {
        let is_restorable =
            matches!(backup.status, BackupStatus::Completed | BackupStatus::Partial);
        is_restorable
            && backup
                .copies
                .iter()
                .all(|copy| copy.status == BackupStatus::Completed || is_offsite(&copy.storage))
    };
    Ok(backups.iter().all(is_fine))
}
