//! Stores the lineage of each cluster, and which clusters need the first backup of a history. A
//! *history* is a period in which a cluster's data was not replaced, and a *lineage* is the list of
//! a cluster's histories.

use crate::{plan::backups::histories, services::backups::own_history};
use mainstay_model::{
    BackupId, ClusterId, OperationId, OptionalExtension, Result, Time,
    backup::{Backup, BackupKind},
    cluster::{ClientAccess, Cluster},
    history::{HistoryCause, HistoryPoint, Lineage, Provenance},
    restore::{Restore, RestoreStatus},
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Paging, lineages::StoredLineage, restores::RestoreFilter};
use serde::{Deserialize, Serialize};

/// The prefix of the keys of [`FirstBackup`] in the store's key-value table.
const FIRST_BACKUP_PREFIX: &str = "first_backup_due/";
/// This key is set once [`infer_once`] has run.
const INFERRED_FLAG_KEY: &str = "histories_inferred";

pub(crate) async fn lineage(conn: &mut Tx, cluster: &ClusterId) -> Result<Lineage> {
    Ok(store::lineages::get(conn, cluster).await?.lineage)
}

/// Returns the provenance that a backup of the cluster records if it is made now: the cluster's
/// lineage, and which control plane makes the backup.
pub(crate) async fn provenance(conn: &mut Tx, cluster: &ClusterId) -> Result<Provenance> {
    let lineage = lineage(conn, cluster).await?;
    Ok(Provenance { lineage, ..own_history::provenance(conn).await? })
}

/// Like [`provenance`], with what only this backup records.
pub(crate) async fn backup_provenance(conn: &mut Tx, backup: &Backup) -> Result<Provenance> {
    let mut provenance = provenance(conn, &backup.cluster).await?;
    let mut cluster = store::clusters::get(conn, &backup.cluster).await?;
    // The notes are free text, which would make the record of every backup large.
    cluster.allow_list.iter_mut().for_each(|entry| entry.note.clear());
    provenance.access = ClientAccess::from_cluster(&cluster);
    if backup.kind == BackupKind::PreRestore {
        let filter = RestoreFilter {
            target: Some(backup.cluster.clone()),
            status: Some(RestoreStatus::Running),
            ..RestoreFilter::default()
        };
        let running = store::restores::list(conn, &filter, &Paging::default()).await?.items;
        provenance.precedes_restore = Some(!running.is_empty());
    }
    Ok(provenance)
}

/// Sets the lineage that a recovery of Mainstay's own database has found.
pub(crate) async fn set_recovered(
    tx: &mut Tx,
    cluster: &ClusterId,
    lineage: Lineage,
) -> Result<()> {
    store::lineages::put(tx, cluster, &StoredLineage { lineage, may_be_lost: true }).await
}

pub(crate) async fn forget(tx: &mut Tx, cluster: &ClusterId) -> Result<()> {
    store::lineages::delete(tx, cluster).await
}

/// How an operation has replaced a cluster's data.
#[derive(Clone, Copy)]
pub enum Replacement<'a> {
    /// `was_serving` says whether the cluster had data that could be read before.
    Restore {
        backup: &'a BackupId,
        until: Option<Time>,
        was_serving: bool,
    },
    /// `aside` names the directory with the data that returns. That name ends with the ID of the
    /// operation that set the data aside.
    Undo {
        aside: &'a str,
    },
    Upgrade,
    /// No backup is known to have the new data.
    Unrelated,
}

/// Begins the history of the operation, unless it has begun. Call it before clients can write.
pub(crate) async fn begin(
    tx: &mut Tx,
    cluster: &ClusterId,
    operation: &OperationId,
    replacement: Replacement<'_>,
    now: Time,
) -> Result<()> {
    let StoredLineage { mut lineage, may_be_lost } = store::lineages::get(tx, cluster).await?;
    let (cause, origin) = match replacement {
        Replacement::Restore { backup, until, was_serving } => {
            let is_recovery = may_be_lost && !was_serving;
            let cause = if is_recovery { HistoryCause::Recovery } else { HistoryCause::Restore };
            (cause, restored_point(tx, cluster, &lineage, backup, until).await?)
        }
        Replacement::Undo { aside } => (HistoryCause::Undo, point_before(&lineage, aside)),
        Replacement::Upgrade => {
            (HistoryCause::Upgrade, Some(HistoryPoint::new(lineage.live_number(), now)))
        }
        Replacement::Unrelated => (HistoryCause::Other, None),
    };
    if lineage.begin(operation.as_str(), cause, now, origin) {
        store::lineages::put(tx, cluster, &StoredLineage { lineage, may_be_lost: false }).await?;
        FirstBackup::default().save(tx, cluster).await?;
        own_history::note_urgent_change(tx, now).await?;
    }
    Ok(())
}

/// Returns the history and the time that a restore of this backup goes back to. `None` if the
/// backup is gone, is of another cluster, or is of no history in the lineage.
async fn restored_point(
    conn: &mut Tx,
    cluster: &ClusterId,
    lineage: &Lineage,
    backup: &BackupId,
    until: Option<Time>,
) -> Result<Option<HistoryPoint>> {
    let backup = store::backups::get(conn, backup).await.optional()?;
    let Some(backup) = backup.filter(|backup| backup.cluster == *cluster) else { return Ok(None) };
    let at = until.unwrap_or(backup.data_as_of());
    let backup_created_at = until.is_none().then_some(backup.created_at);
    let history = histories::history_number_of(lineage, &backup);
    Ok(history.map(|history| HistoryPoint { history, at, backup_created_at }))
}

/// Earlier releases recorded restores and upgrades, but no histories. This derives them, once.
pub(crate) async fn infer_once(tx: &mut Tx) -> Result<()> {
    if store::kv::get(tx, INFERRED_FLAG_KEY).await?.is_some() {
        return Ok(());
    }
    for cluster in store::clusters::all_alive(tx).await? {
        let lineage = infer(tx, &cluster).await?;
        if lineage.live().is_some() {
            let record = StoredLineage { lineage, may_be_lost: false };
            store::lineages::put(tx, &cluster.id, &record).await?;
        }
    }
    store::kv::put(tx, INFERRED_FLAG_KEY, "yes").await
}

enum Event<'a> {
    Restore(&'a Restore),
    /// With the ID of the undo's operation.
    Undo(&'a Restore, OperationId),
    Upgrade,
}

/// Derives a lineage from the cluster's recorded restores in place, their undos, and its last
/// upgrade.
async fn infer(conn: &mut Tx, cluster: &Cluster) -> Result<Lineage> {
    let filter = RestoreFilter { target: Some(cluster.id.clone()), ..RestoreFilter::default() };
    let restores = store::restores::list(conn, &filter, &Paging::default()).await?.items;
    let mut events = vec![];
    for restore in restores.iter().filter(|restore| restore.in_place) {
        // An undo keeps the data that it replaces in the directory `undone-OPERATION`. That ID has
        // the time of the undo, which is therefore known only for as long as the data is kept.
        let label = restore.previous_label.as_deref();
        let undo = label.and_then(|label| OperationId::parse(label.strip_prefix("undone-")?));
        match (restore.status, undo) {
            (RestoreStatus::Completed, _) => {}
            (RestoreStatus::Undone, Some(id)) => {
                events.push((id.made_at(), Event::Undo(restore, id)))
            }
            _ => continue,
        }
        events.extend(restore.finished_at.map(|at| (at, Event::Restore(restore))));
    }
    let upgraded_at = cluster.setup.previous_version.as_ref().map(|previous| previous.since);
    events.extend(upgraded_at.map(|at| (at, Event::Upgrade)));
    events.sort_by_key(|(at, _)| *at);
    let mut lineage = Lineage::default();
    for (at, event) in events {
        match event {
            Event::Restore(Restore { id, backup, until, .. }) => {
                let origin = restored_point(conn, &cluster.id, &lineage, backup, *until).await?;
                lineage.begin(id.as_str(), HistoryCause::Restore, at, origin)
            }
            Event::Undo(restore, id) => {
                let origin = point_before(&lineage, restore.id.as_str());
                lineage.begin(id.as_str(), HistoryCause::Undo, at, origin)
            }
            Event::Upgrade => lineage.begin("upgrade", HistoryCause::Upgrade, at, None),
        };
    }
    Ok(lineage)
}

/// Returns the last point of the data that a history has replaced. `name` ends with the ID of that
/// history.
fn point_before(lineage: &Lineage, name: &str) -> Option<HistoryPoint> {
    let history = lineage.histories().iter().find(|history| name.ends_with(&history.id))?;
    Some(HistoryPoint::new(history.number.saturating_sub(1), history.began_at))
}

/// A backup that is due because a history has begun, this control plane has taken over, the cluster
/// is new, or it has got its first off-site storage.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct FirstBackup {
    pub attempts: u32,
    /// The operation of the last attempt, and when it began.
    pub last: Option<(OperationId, Time)>,
    /// If set, only a backup that began at this time or later counts, and it is due even without an
    /// off-site storage.
    #[serde(default)]
    pub since: Option<Time>,
}

impl FirstBackup {
    pub fn after(since: Time) -> Self {
        FirstBackup { since: Some(since), ..FirstBackup::default() }
    }

    fn key(cluster: &ClusterId) -> String {
        format!("{FIRST_BACKUP_PREFIX}{cluster}")
    }

    /// Returns the clusters whose first backup is due.
    pub async fn clusters(conn: &mut Tx) -> Result<Vec<ClusterId>> {
        let keys = store::kv::keys(conn, FIRST_BACKUP_PREFIX).await?;
        let ids = keys.iter().map(|key| key.trim_start_matches(FIRST_BACKUP_PREFIX));
        Ok(ids.filter_map(ClusterId::parse).collect())
    }

    pub async fn load(conn: &mut Tx, cluster: &ClusterId) -> Result<Option<FirstBackup>> {
        store::kv::get_json(conn, &Self::key(cluster)).await
    }

    /// Stores that the cluster's first backup is due, with the attempts so far.
    pub async fn save(&self, tx: &mut Tx, cluster: &ClusterId) -> Result<()> {
        store::kv::put_json(tx, &Self::key(cluster), self).await
    }

    pub async fn clear(tx: &mut Tx, cluster: &ClusterId) -> Result<()> {
        store::kv::delete(tx, &Self::key(cluster)).await
    }

    /// Returns whether the operation is the latest attempt at the first backup of any cluster.
    pub async fn is_made_by(conn: &mut Tx, operation: &OperationId) -> Result<bool> {
        for cluster in Self::clusters(conn).await? {
            let last = Self::load(conn, &cluster).await?.and_then(|due| due.last);
            if last.is_some_and(|(id, _)| id == *operation) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
