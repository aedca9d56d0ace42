//! Records when the address or the login of a storage last changed. A *kit*, the file with keys and
//! logins for disaster recovery, cannot reach the storage if it was saved before then.

use mainstay_model::{Result, StorageId, Time};
use mainstay_operations::Tx;
use mainstay_store::{self as store, storages::StorageRow};

fn key(storage: &StorageId) -> String {
    format!("login_changed/{storage}")
}

pub(crate) async fn note_login_changed(tx: &mut Tx, storage: &StorageId, now: Time) -> Result<()> {
    store::kv::put(tx, &key(storage), &now.to_string()).await
}

pub(crate) async fn forget(tx: &mut Tx, storage: &StorageId) -> Result<()> {
    store::kv::delete(tx, &key(storage)).await
}

/// Returns when the storage's address or login last changed. `all` are the storages of its project.
/// A change of the encryption key replaces a storage by a successor (`followed_by`), which a kit
/// finds through the predecessor, so predecessors count too.
pub(crate) async fn changed_at(
    conn: &mut Tx,
    row: &StorageRow,
    all: &[StorageRow],
) -> Result<Time> {
    let mut current = row;
    loop {
        if let Some(at) =
            store::kv::get(conn, &key(&current.id)).await?.as_deref().and_then(Time::parse)
        {
            return Ok(at);
        }
        match all.iter().find(|predecessor| predecessor.followed_by.as_ref() == Some(&current.id)) {
            Some(predecessor) => current = predecessor,
            None => return Ok(current.created_at),
        }
    }
}
