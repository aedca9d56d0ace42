//! Tells whether a thief with this machine's keys could destroy a project's backups.
//!
//! `mainstay doctor` does not count the result among its findings, as many storages cannot lock
//! anything. A lock that fails raises an alert.

use crate::{
    Actor, App,
    plan::storages::location,
    services::{
        backups::{
            object_locks::{RecoveryLocks, can_lock},
            self_backup,
        },
        clusters::topology::cached_clusters,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{ProjectId, Result, cluster::Cluster};
use mainstay_store::{self as store, Paging, backups::BackupFilter, storages::StorageRow};

/// How many clusters a sentence names.
const NAMES_SHOWN: usize = 3;

/// Examines the project `only`, or all that the caller sees. One without clusters is left out.
pub(super) async fn examine(
    app: &App,
    by: &Actor,
    only: Option<&ProjectId>,
) -> Result<Vec<dto::BackupLocks>> {
    let mut visible = store::projects::list(&mut *app.store.read().await?).await?;
    visible.retain(|project| by.can_see(&project.id) && only.is_none_or(|id| *id == project.id));
    let cache = cached_clusters(app).await?;
    let mut all = vec![];
    for project in visible {
        let clusters = cache.not_deleting().map(|topology| &topology.cluster);
        let clusters: Vec<&Cluster> = clusters
            .filter(|cluster| cluster.project == project.id && cluster.setup.copy.is_none())
            .collect();
        if clusters.is_empty() {
            continue;
        }
        let rows = store::storages::list(&mut *app.store.read().await?, &project.id).await?;
        let risk = describe_risk(app, &clusters, &rows).await?;
        let outcome = risk.as_deref().unwrap_or(
            "cannot destroy the locked backups of any cluster, unless the access key may bypass \
             governance retention, which Mainstay cannot check",
        );
        all.push(dto::BackupLocks {
            project: project.name.to_string(),
            locked: risk.is_none(),
            detail: format!("a thief with this machine's keys {outcome}"),
        });
    }
    Ok(all)
}

/// Says what a thief could do. `None` if all that a recovery needs is locked.
async fn describe_risk(
    app: &App,
    clusters: &[&Cluster],
    rows: &[StorageRow],
) -> Result<Option<String>> {
    if !rows.iter().any(can_lock) {
        let hedge = match rows.iter().any(location::is_offsite) {
            true => ", unless a storage's server forbids that, which Mainstay cannot check",
            false => "",
        };
        return Ok(Some(format!(
            "could destroy all backups{hedge}. To prevent that, use a bucket with object lock"
        )));
    }
    let mut exposed = vec![];
    for cluster in clusters {
        if !has_locked_backup(app, cluster, rows).await? {
            exposed.push(cluster.name.as_str());
        }
    }
    if !exposed.is_empty() {
        exposed.sort_unstable();
        let more = exposed.split_off(NAMES_SHOWN.min(exposed.len())).len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        return Ok(Some(format!(
            "could destroy all backups of {}{more}, as none is locked. Back up to the bucket with \
             object lock",
            exposed.join(", ")
        )));
    }
    let without_keys = "could destroy Mainstay's own backup, after which only the project's kit \
        opens the locked backups. Give the project default a bucket with object lock";
    Ok((!is_own_backup_locked(app).await?).then(|| without_keys.into()))
}

async fn has_locked_backup(app: &App, cluster: &Cluster, rows: &[StorageRow]) -> Result<bool> {
    let conn = &mut *app.store.read().await?;
    for row in rows.iter().filter(|row| can_lock(row)) {
        let filter = BackupFilter {
            cluster: Some(cluster.id.clone()),
            storage: Some(row.id.clone()),
            ..BackupFilter::default()
        };
        // A new backup is locked within seconds, so the newest few decide.
        let paging = Paging { limit: 5, ..Paging::default() };
        let newest = store::backups::list(conn, &filter, &paging).await?.items;
        if newest.iter().any(|backup| backup.is_good() && backup.locked_until(app.now()).is_some())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a backup of Mainstay's own database is locked in any storage: the newest one, or the one
/// with the long lock, which lasts as long as the locks of all backups there.
async fn is_own_backup_locked(app: &App) -> Result<bool> {
    for row in self_backup::all_storages(app).await?.iter().filter(|row| can_lock(row)) {
        let newest_until = self_backup::load_status(app, row).await?.locked_until;
        let long = RecoveryLocks::load(&mut *app.store.read().await?, &row.id).await?.own_lock;
        let has_failed = long.as_ref().is_some_and(|lock| lock.error.is_some());
        if !has_failed && newest_until.max(long.and_then(|lock| lock.until)) > Some(app.now()) {
            return Ok(true);
        }
    }
    Ok(false)
}
