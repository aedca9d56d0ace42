//! When the address or the login of a storage last changed. A kit that was saved before cannot
//! reach the storage.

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
/// A kit that names an earlier edition of the storage leads to this one too.
pub(crate) async fn changed_at(
    conn: &mut Tx,
    row: &StorageRow,
    all: &[StorageRow],
) -> Result<Time> {
    let mut edition = row;
    loop {
        if let Some(at) =
            store::kv::get(conn, &key(&edition.id)).await?.as_deref().and_then(Time::parse)
        {
            return Ok(at);
        }
        match all.iter().find(|earlier| earlier.followed_by.as_ref() == Some(&edition.id)) {
            Some(earlier) => edition = earlier,
            None => return Ok(edition.created_at),
        }
    }
}
