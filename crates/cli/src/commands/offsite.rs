//! `mainstay storage use`, `storage retire` and `cluster storages`

use super::cluster;
use crate::{
    args::offsite::{ClusterStorages, UseStorage},
    exit::{Exit, Failure, Outcome, catch_done},
    output::{Row, Show, card, cell, local_time, note, or_dash, text_or_dash},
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
    fn to_text(&self) -> String {
        card(&[
            ("cluster", self.cluster.clone()),
            ("storages", self.storages.join(", ")),
            ("off-site", self.offsite.sentence.clone()),
        ])
    }
}

/// Shows the cluster's storages, after replacing them if the arguments name any.
pub(super) async fn cluster_storages(session: &Session, args: ClusterStorages) -> Outcome<()> {
    let name = &args.cluster.name;
    let body = PatchCluster { storages: Some(args.storages.concat()), ..PatchCluster::default() };
    let Cluster { name, storages, offsite, .. } = if args.storages.is_empty() {
        cluster::get(session, name).await?
    } else {
        let action = format!("change the storages of {name}");
        session.send_or_plan(routes::patch_cluster(name, &body), &action).await?
    };
    session.show(&Storages { cluster: name, storages, offsite })
}

/// The result of `storage use` for one cluster.
#[derive(Serialize)]
struct FirstBackup {
    cluster: String,
    backup: Option<String>,
    error: Option<String>,
    offsite: OffsiteRestorePoint,
}

impl Row for FirstBackup {
    const EMPTY_MESSAGE: &'static str =
        "no clusters; new ones use the project's off-site storage by themselves";
    const HEADER: &'static [&'static str] = &["cluster", "first backup", "off-site to", "error"];
    fn cells(&self) -> Vec<String> {
        let backup = text_or_dash(&self.backup);
        vec![
            self.cluster.clone(),
            backup,
            or_dash(self.offsite.to, local_time),
            or_dash(self.error.as_deref(), cell),
        ]
    }
}

/// Adds the storage to the named clusters, or to all except copies, and makes a first backup of
/// each there. One cluster's failure does not stop the others, unless the server is unreachable or
/// denies access.
pub(super) async fn use_storage(session: &Session, args: UseStorage) -> Outcome<()> {
    let storage = session.get(routes::show_storage(&args.storage)).await?;
    let mut clusters = vec![];
    for name in args.clusters.concat() {
        clusters.push(cluster::get(session, &name).await?);
    }
    if clusters.is_empty() {
        clusters = session.list(routes::list_clusters()).await?;
        clusters.retain(|cluster| cluster.deleted_at.is_none() && cluster.copy.is_none());
    }
    let mut results = vec![];
    for cluster in clusters {
        let outcome = first_backup(session, &cluster, &storage.name).await;
        let Some(backup) = catch_done(outcome).transpose() else {
            continue;
        };
        if let Err(failure @ Failure { exit: Exit::Unreachable | Exit::NotAllowed, .. }) = backup {
            return Err(failure);
        }
        let offsite = cluster::get(session, &cluster.id).await?.offsite;
        results.push(FirstBackup {
            cluster: cluster.name,
            backup: backup.clone().ok(),
            error: backup.err().map(|e| e.message),
            offsite,
        });
    }
    if session.is_dry_run() || session.common.no_wait {
        return results
            .into_iter()
            .find_map(|result| result.error)
            .map_or(Ok(()), |reason| Err(Failure::new(Exit::Failed, reason)));
    }
    session.show(&results)?;
    // An obstacle is the reason why a stored backup does not count as off-site yet.
    let has_obstacle = |obstacle| {
        results.iter().any(|result| result.offsite.obstacle.as_deref() == Some(obstacle))
    };
    if has_obstacle("kit_not_saved") {
        note(
            "the backups are stored, and count as off-site when the recovery kit is saved. Keep it on another machine",
        );
        note("next: mainstay backup control-plane --save-kit FILE");
    } else if has_obstacle("own_backup_missing") {
        note(
            "the backups are stored, and count as off-site when Mainstay has backed itself up there, within a minute",
        );
    }
    match results.iter().filter(|result| result.error.is_some()).count() {
        0 => Ok(()),
        failed => Err(Failure::new(
            Exit::Failed,
            format!("storage {} got no backup of {}", storage.name, pluralize(failed, "cluster")),
        )),
    }
}

/// Adds the storage to the cluster and returns the ID of the first backup there.
async fn first_backup(session: &Session, cluster: &Cluster, storage: &str) -> Outcome<String> {
    let body = dto::UseStorage { storage: storage.into() };
    let result = session.perform_for_result(routes::use_storage(&cluster.id, &body)).await?;
    let backup = session.get(routes::show_backup(result.backup.as_str())).await?;
    match backup
        .copies
        .iter()
        .find(|copy| copy.storage == storage && copy.status != BackupStatus::Completed)
    {
        None => Ok(backup.id),
        Some(copy) => Err(Failure::new(
            Exit::Failed,
            copy.error.as_deref().unwrap_or("the copy was not completed"),
        )),
    }
}

pub(super) async fn retire(session: &Session, name: &str) -> Outcome<()> {
    let storage = session.get(routes::show_storage(name)).await?;
    let request =
        routes::retire_storage(&storage.id, &Confirm { confirm: Some(storage.name.clone()) });
    session.plan_if_dry_run(&request).await?;
    session.confirm_with_warnings(&request, &storage.name).await?;
    session.send(&request).await?;
    session.show(&storage)?;
    note(format!(
        "storage {} retired; to check the backups of its clusters: mainstay doctor",
        storage.name
    ));
    Ok(())
}

/// Whether the backups lack only copies in off-site storages. Mainstay retries those, so they fail
/// no command that did not name them.
pub(super) async fn lack_only_offsite_copies(
    session: &Session,
    backups: &[&Backup],
) -> Outcome<bool> {
    let storages = session.list(routes::list_storages()).await?;
    let is_offsite =
        |name: &str| storages.iter().any(|storage| storage.name == name && storage.offsite);
    let lacks_only_offsite = |backup: &&Backup| {
        let is_restorable =
            matches!(backup.status.known(), Some(BackupStatus::Completed | BackupStatus::Partial));
        is_restorable
            && backup
                .copies
                .iter()
                .all(|copy| copy.status == BackupStatus::Completed || is_offsite(&copy.storage))
    };
    Ok(backups.iter().all(lacks_only_offsite))
}
