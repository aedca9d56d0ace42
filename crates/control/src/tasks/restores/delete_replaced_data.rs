//! Deletes the previous data of restores and upgrades after its retention.

use crate::{App, services::restores::replaced_data::ReplacedData};
use mainstay_model::Result;
use mainstay_store as store;

/// Deletes the expired data that restores have replaced. A cluster that an operation has locked is
/// skipped until the next run.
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

/// Like [`after_restores`], for upgrades. It also drops the cached description of the first host,
/// so that engine packages that were upgraded there are noticed.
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
