//! Checks the health of every storage.

use crate::{
    App,
    plan::storages::health::{is_check_due, is_unreachable},
    requests::storages,
    services::{self, hosts::claims},
};
use mainstay_model::{Result, StorageId, Time};
use mainstay_rpc::verbs::CheckStorage;
use mainstay_store::storages::StorageRow;
use std::collections::HashMap;

/// For each storage, the time of the newest failed upload whose cause was looked for.
pub type ExaminedFailures = HashMap<StorageId, Time>;

/// Checks the storages one after the other, as one that does not respond takes at most some
/// seconds.
pub async fn all(app: &App, examined: &mut ExaminedFailures) -> Result<()> {
    let rows = app.all_storages().await?;
    let failed_at = storages::health::failed_backups(&mut *app.store.read().await?).await?;
    let with_uploads = storages::health::with_uploads(app, rows.clone()).await?;
    let moved_at = app.stored_value(claims::MOVED_AT_KEY).await?;
    let moved_at = moved_at.as_deref().and_then(Time::parse).filter(|at| *at <= app.now());
    examined.retain(|id, _| rows.iter().any(|row| row.id == *id));
    for (row, with_uploads) in rows.iter().zip(with_uploads) {
        // `with_uploads` changes a row's `last_check` only if an upload has failed.
        let upload_failed_at = with_uploads
            .last_check
            .filter(|check| Some(check) != row.last_check.as_ref())
            .map(|check| check.at);
        // `insert` also notes that this failure has been examined.
        let is_new_failure =
            upload_failed_at.is_some_and(|at| examined.insert(row.id.clone(), at) != Some(at));
        // A check by the host that led before says nothing about this one.
        let own_check = row.last_check.as_ref().filter(|check| Some(check.at) >= moved_at);
        let is_due = is_check_due(own_check, failed_at.get(&row.id).copied(), app.now());
        if is_due || (is_new_failure && has_become_unreachable(app, row).await?) {
            check(app, row).await;
        }
    }
    Ok(())
}

/// Whether a storage that was reachable at its last check is not now. The result of this test is
/// not saved: a check that passes would hide the failed upload, whose cause may be its size.
async fn has_become_unreachable(app: &App, row: &StorageRow) -> Result<bool> {
    if row.last_check.as_ref().is_some_and(|check| is_unreachable(&check.rows)) {
        return Ok(false);
    }
    let report = app
        .agent
        .call(&CheckStorage {
            storage: services::storages::spec_with_credentials(&app.store, row).await?,
        })
        .await;
    Ok(report.map_or(true, |report| is_unreachable(&report.rows)))
}

/// Checks the storage and saves the result, and logs a problem unless the last check had one too. A
/// storage that cannot be checked is recorded as unhealthy.
async fn check(app: &App, row: &StorageRow) {
    match storages::check(app, row).await {
        _ if row.last_check.as_ref().is_some_and(|last| !last.ok) => {}
        Ok(report) if report.rows.iter().any(|r| r.failed()) => {
            tracing::warn!("storage {} is unhealthy", row.name)
        }
        Ok(_) => {}
        Err(e) => tracing::warn!("storage {} could not be checked: {e}", row.name),
    }
}
