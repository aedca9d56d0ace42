//! Checks the health of every storage.

use crate::{App, plan::storages::health::is_check_due, requests::storages};
use mainstay_model::Result;
use mainstay_store as store;

/// One after the other, as a storage that does not respond takes at most some seconds.
pub async fn all(app: &App) -> Result<()> {
    let rows = store::storages::all(&mut *app.store.read().await?).await?;
    let failed_at = storages::health::failed_backups(&mut *app.store.read().await?).await?;
    for row in rows.iter().filter(|row| is_check_due(row.last_check.as_ref(), failed_at.get(&row.id).copied(), app.now())) {
        // A storage that cannot be checked is recorded as unhealthy.
        match storages::check(app, row).await {
            _ if row.last_check.as_ref().is_some_and(|last| !last.ok) => {}
            Ok(report) if report.rows.iter().any(|r| r.failed()) => tracing::warn!("storage {} is unhealthy", row.name),
            Ok(_) => {}
            Err(e) => tracing::warn!("storage {} could not be checked: {e}", row.name),
        }
    }
    Ok(())
}
