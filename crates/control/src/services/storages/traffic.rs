//! Keeps the traffic of each storage, which the agent counts in memory.

use crate::{App, plan::storages::traffic::TrafficHistory};
use mainstay_drivers::traffic::TrafficCounters;
use mainstay_model::{Error, OptionalExtension, Result, StorageId, Time};
use mainstay_rpc::verbs::GetStorageTraffic;
use mainstay_store as store;
use sqlx::AnyConnection;

pub(crate) fn key(storage: &StorageId) -> String {
    format!("traffic/{storage}")
}

async fn history(conn: &mut AnyConnection, storage: &StorageId) -> Result<TrafficHistory> {
    Ok(store::kv::get(conn, &key(storage))
        .await?
        .and_then(|text| serde_json::from_str(&text).ok())
        .unwrap_or_default())
}

/// Saves what was counted since the last time.
pub async fn save(app: &App) -> Result<()> {
    let readings = app.agent.call(&GetStorageTraffic {}).await?;
    if readings.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for reading in readings {
        let mut history = history(&mut tx, &reading.storage).await?;
        // The agent also counts the traffic of locations that were only checked or searched.
        if history.record(&reading, app.now())
            && store::storages::get(&mut tx, &reading.storage).await.optional()?.is_some()
        {
            store::kv::put(
                &mut tx,
                &key(&reading.storage),
                &serde_json::to_string(&history).map_err(Error::internal)?,
            )
            .await?;
        }
    }
    store::commit(tx).await
}

/// Returns the traffic of the last day, and since when it was counted. `None` if it is unknown.
pub async fn last_day(app: &App, storage: &StorageId) -> Result<Option<(Time, TrafficCounters)>> {
    if let Err(e) = save(app).await {
        tracing::warn!("the traffic of storages could not be read: {e}");
        return Ok(None);
    }
    Ok(history(&mut *app.store.read().await?, storage).await?.last_day(app.now()))
}

/// The sum of the last 31 days, as far as it was saved.
pub async fn last_month(app: &App, storage: &StorageId) -> Result<TrafficCounters> {
    Ok(history(&mut *app.store.read().await?, storage).await?.last_month(app.now()))
}
