//! Stores the lineage of Mainstay's own database, so that a recovery can tell which of its backups
//! (*own backups*) to use.
//!
//! Each recovery begins a new *history*, and the *lineage* is the list of histories. A *claim* is
//! the number with which a control plane leads the installation. A claim is *overruled* if a user
//! has decided against the data of that control plane, by a recovery or a take-over.

use crate::{App, plan::storages::location, services::hosts::claims};
use mainstay_drivers::storage::DiscoveredBackup;
use mainstay_model::{
    BackupId, OperationId, Result, Time,
    history::{HistoryCause, HistoryPoint, Lineage, MAX_HISTORIES, Provenance},
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Store, storages::StorageRow};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

const KEY: &str = "own_history";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OwnHistory {
    pub lineage: Lineage,
    /// The ranges of overruled claims, oldest first.
    overruled: Vec<RangeInclusive<i64>>,
    /// Whether the database was recovered, but no user has started Mainstay with it yet.
    is_attempt: bool,
    /// The last start after a recovery, take-over, or change of an off-site storage. An own backup
    /// from before would lead a recovery to other data than the records promise.
    pub valid_since: Option<Time>,
    /// The own backup that the last recovery has used.
    used_backup: Option<BackupId>,
    /// The time of the last change after which an own backup must go off-site at once, such as the
    /// start of a cluster's new history. `self_backup_timing::last_urgent_change` reads it.
    pub urgent_at: Option<Time>,
}

impl OwnHistory {
    pub async fn load(conn: &mut Tx) -> Result<OwnHistory> {
        Ok(store::kv::get_json(conn, KEY).await?.unwrap_or_default())
    }

    /// The time of the own backup that the last recovery has used.
    pub fn recovered_from(&self) -> Option<Time> {
        Some(self.lineage.live()?.origin?.at)
    }

    /// Adds a range of overruled claims. Only the newest `MAX_HISTORIES` ranges are kept.
    fn overrule(&mut self, claims: RangeInclusive<i64>) {
        if !claims.is_empty() && !self.overruled.contains(&claims) {
            self.overruled.push(claims);
            self.overruled.drain(..self.overruled.len().saturating_sub(MAX_HISTORIES));
        }
    }
}

async fn change(tx: &mut Tx, change: impl FnOnce(&mut OwnHistory)) -> Result<()> {
    let mut own = OwnHistory::load(tx).await?;
    change(&mut own);
    store::kv::put_json(tx, KEY, &own).await
}

/// Returns the provenance that a backup of Mainstay's own database records if it is made now.
pub(crate) async fn provenance(conn: &mut Tx) -> Result<Provenance> {
    let OwnHistory { lineage, overruled, is_attempt, .. } = OwnHistory::load(conn).await?;
    let claim = claims::read(conn).await?.unwrap_or_default().claim;
    Ok(Provenance { lineage, claim, overruled, is_attempt, precedes_restore: None, access: None })
}

/// Begins a history in a database that comes from this backup. `passed_over` are the
/// claims of the control planes whose histories the recovery does not follow.
pub async fn begin_recovery(
    recovered: &Store,
    backup: &DiscoveredBackup,
    passed_over: &[i64],
    now: Time,
) -> Result<()> {
    let mut tx = recovered.begin_write().await?;
    change(&mut tx, |own| {
        let origin = HistoryPoint::new(own.lineage.live_number(), backup.created_at);
        own.lineage.begin(OperationId::new().as_str(), HistoryCause::Recovery, now, Some(origin));
        passed_over.iter().for_each(|claim| own.overrule(*claim..=*claim));
        own.is_attempt = true;
        own.used_backup = Some(backup.backup.clone());
    })
    .await?;
    store::commit(tx).await
}

/// The own backup that this database comes from. `None` if an earlier release recovered it.
pub async fn used_backup(recovered: &Store) -> Result<Option<BackupId>> {
    Ok(OwnHistory::load(&mut *recovered.read().await?).await?.used_backup)
}

/// Records that a user has started Mainstay with this database. Until then, a recovery is only an
/// attempt, which a later one ignores.
pub async fn note_started(app: &App) -> Result<()> {
    if !OwnHistory::load(&mut *app.store.read().await?).await?.is_attempt {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    change(&mut tx, |own| {
        own.is_attempt = false;
        own.valid_since = Some(app.now());
    })
    .await?;
    store::commit(tx).await?;
    app.signals.control_plane_changed.notify_one();
    Ok(())
}

/// Overrules the control planes that have led between this one's former claim and its new one.
pub(crate) async fn note_take_over(tx: &mut Tx, former: i64, new: i64, now: Time) -> Result<()> {
    change(tx, |own| {
        own.overrule(former.saturating_add(1)..=new.saturating_sub(1));
        own.valid_since = Some(now);
    })
    .await
}

/// Call it when a storage was rekeyed or forgotten. Off-site restore points then wait for the next
/// backup of Mainstay's own database.
pub(crate) async fn note_storage_changed(app: &App, tx: &mut Tx, row: &StorageRow) -> Result<()> {
    if !location::is_offsite(row) {
        return Ok(());
    }
    change(tx, |own| own.valid_since = Some(app.now())).await
}

/// Records a change after which Mainstay's own database must be backed up off-site at once.
pub(crate) async fn note_urgent_change(tx: &mut Tx, now: Time) -> Result<()> {
    change(tx, |own| own.urgent_at = Some(now)).await
}
