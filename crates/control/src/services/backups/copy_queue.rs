//! The queue of pending off-site copies of backups. An operation that needs a backup does not wait
//! for them: the task in `tasks/backups/offsite.rs` reads the queue and starts the copies.

use mainstay_model::{BackupId, Error, Result, StorageId};
use mainstay_operations::Tx;
use mainstay_store as store;

const KEY: &str = "copy_queue";

pub(crate) type Entry = (BackupId, StorageId);

pub(crate) async fn entries(conn: &mut Tx) -> Result<Vec<Entry>> {
    store::kv::get(conn, KEY)
        .await?
        .map_or(Ok(vec![]), |json| serde_json::from_str(&json).map_err(Error::internal))
}

pub(crate) async fn push(tx: &mut Tx, backup: &BackupId, storages: &[StorageId]) -> Result<()> {
    if storages.is_empty() {
        return Ok(());
    }
    let mut queue = entries(tx).await?;
    for entry in storages.iter().map(|storage| (backup.clone(), storage.clone())) {
        if !queue.contains(&entry) {
            queue.push(entry);
        }
    }
    write(tx, &queue).await
}

pub(crate) async fn remove(tx: &mut Tx, entry: &Entry) -> Result<()> {
    let mut queue = entries(tx).await?;
    queue.retain(|other| other != entry);
    write(tx, &queue).await
}

async fn write(tx: &mut Tx, queue: &[Entry]) -> Result<()> {
    if queue.is_empty() {
        return store::kv::delete(tx, KEY).await;
    }
    store::kv::put(tx, KEY, &serde_json::to_string(queue).map_err(Error::internal)?).await
}
