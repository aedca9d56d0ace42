//! Deletes the previous data of restores and upgrades after its retention.

use crate::{App, services::restores::replaced_data::ReplacedData};
use mainstay_model::Result;
use mainstay_store as store;

/// Clusters that are in use are skipped until the next run.
pub async fn after_restores(app: &App) -> Result<()> {
    let due = {
        let mut conn = app.store.read().await?;
        store::restores::with_expired_replaced_data(&mut conn, app.now()).await?
    };
    for restore in due {
        ReplacedData::Restore(Box::new(restore)).delete(app).await?;
    }
    Ok(())
}

/// Also makes the next description of the host find packages that were upgraded.
pub async fn after_upgrades(app: &App) -> Result<()> {
    app.invalidate_description();
    let clusters = app.live_clusters().await?;
    for cluster in clusters {
        let Some(old) = cluster.setup.previous_version.filter(|old| old.until <= app.now()) else {
            continue;
        };
        ReplacedData::Upgrade(cluster.id, Box::new(old)).delete(app).await?;
    }
    Ok(())
}
