//! Makes the backups and copies that an off-site storage has missed, when its outage has ended.

use crate::{
    App,
    plan::storages::location,
    requests::storages,
    tasks::backups::{retry_copies, schedule},
};
use mainstay_drivers::storage::StorageReport;
use mainstay_model::{Result, StorageId, backup::LastHealthCheck};
use mainstay_store::{self as store, storages::StorageRow};
use std::collections::HashSet;

/// The storages that have had an outage, and have not caught up yet.
pub type StoragesBehind = HashSet<StorageId>;

pub async fn all(app: &App, behind: &mut StoragesBehind) -> Result<()> {
    let mut rows = app.all_storages().await?;
    rows.retain(|row| location::is_offsite(row) && location::accepts_new_backups(row));
    behind.retain(|id| rows.iter().any(|row| row.id == *id));
    for row in &rows {
        if row.last_check.as_ref().is_some_and(is_outage) {
            behind.insert(row.id.clone());
        } else if behind.contains(&row.id) && catch_up(app, row).await? {
            behind.remove(&row.id);
        }
    }
    Ok(())
}

fn is_outage(check: &LastHealthCheck) -> bool {
    let report = StorageReport { rows: check.rows.clone(), free_bytes: None, total_bytes: None };
    storages::is_broken(&report)
}

/// Returns whether everything was started.
async fn catch_up(app: &App, row: &StorageRow) -> Result<bool> {
    retry_copies::forget_attempts(app, &row.id).await?;
    let schedules =
        store::schedules::of_storage(&mut *app.store.read().await?, &row.project, &row.id).await?;
    let mut is_done = true;
    for storage_schedule in &schedules {
        is_done &= schedule::repeat_failed_run(app, &storage_schedule.id).await?;
    }
    Ok(is_done)
}
