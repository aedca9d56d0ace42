//! Prunes each repository once a day. A WAL archive leaves unused data behind even when nothing
//! expires, and a prune only marks what the next one deletes.

use crate::{
    App,
    app::task_results::note_failure,
    services::{backups, storages::repositories},
};
use mainstay_model::{Result, Time, cluster::Cluster};
use mainstay_rpc::verbs::PruneRepository;
use mainstay_store as store;

const DAY_SECONDS: f64 = 86_400.0;

/// Prunes the repositories one after the other, as nobody waits for them.
pub async fn all(app: &App) -> Result<()> {
    let mut clusters = app.live_clusters().await?;
    clusters.extend(store::clusters::in_bin(&mut *app.store.read().await?).await?);
    for cluster in &clusters {
        if let Err(e) = prune_if_due(app, cluster).await {
            tracing::info!(
                inside = e.internal_detail,
                "the repositories of {} will be pruned later: {e}",
                cluster.name
            );
            note_failure(e.context(format!("cluster {}", cluster.name)));
        }
    }
    Ok(())
}

async fn prune_if_due(app: &App, cluster: &Cluster) -> Result<()> {
    let key = repositories::pruned_at_entry(&cluster.id);
    let now = app.now();
    let last = app.stored_value(&key).await?.as_deref().and_then(Time::parse);
    if (0.0..DAY_SECONDS).contains(&now.seconds_since(last.unwrap_or(cluster.created_at))) {
        return Ok(());
    }
    let mut postponed = Ok(());
    for storage in backups::storages_used(app, &cluster.id).await? {
        let Some(repository) = repositories::find_repository(app, cluster, &storage).await? else {
            continue;
        };
        let name = repository.storage.name.clone();
        match app.agent.call(&PruneRepository { repository }).await {
            Err(e) if e.is_transient() => postponed = Err(e),
            Err(e) => {
                tracing::warn!(
                    inside = e.internal_detail,
                    "the repository of {} in storage {name} was not pruned: {e}",
                    cluster.name
                )
            }
            Ok(_) => {}
        }
    }
    postponed?;
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &key, &now.to_string()).await?;
    store::commit(tx).await
}
