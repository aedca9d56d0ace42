//! Marks everything as damaged that uses data which a restore, a backup or a prune has found
//! damaged. It also updates the health of the storages in which damage was found.

use crate::{
    App,
    services::backups::damage::{self, Scrub, SnapshotFilter},
};
use mainstay_drivers::storage::ScrubDepth;
use mainstay_model::{ClusterId, OptionalExtension, Result, StorageId};
use mainstay_rpc::verbs::ListNewDamage;
use mainstay_store as store;

pub async fn all(app: &App) -> Result<()> {
    for (storage, cluster) in app.agent.call(&ListNewDamage {}).await? {
        // Mainstay's own backups and storages that were only searched are not in the catalogue.
        if let Err(e) = mark_dependent_data(app, &cluster, &storage).await.optional() {
            tracing::warn!(
                inside = e.internal_detail,
                "could not find out which backups use damaged data in storage {storage}: {e}"
            );
        }
    }
    update_damaged_storages(app).await
}

/// Scrubs the repository's structure, and marks the backups and WAL that use damaged data.
async fn mark_dependent_data(app: &App, cluster: &ClusterId, storage: &StorageId) -> Result<()> {
    let scrub =
        Scrub::new(app, cluster, storage, SnapshotFilter::Good, ScrubDepth::Structure).await?;
    scrub.record(app, &app.agent.call(&scrub.verb).await?).await
}

/// A storage is healthy again when what was damaged is repaired, deleted or expired.
async fn update_damaged_storages(app: &App) -> Result<()> {
    let mut rows = app.all_storages().await?;
    rows.retain(|row| {
        row.last_check
            .iter()
            .flat_map(|check| &check.rows)
            .any(|item| item.name == damage::DAMAGE_CHECK)
    });
    for row in rows {
        let mut tx = app.store.begin_write().await?;
        damage::update_health(&mut tx, &row.id).await?;
        store::commit(tx).await?;
    }
    Ok(())
}
