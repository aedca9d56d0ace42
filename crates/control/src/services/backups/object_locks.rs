//! Sets object locks, and records those on what a recovery needs besides the backups: Mainstay's
//! own backup, which has their keys, and the builds of engines.

use crate::{App, services::backups::self_backup};
use mainstay_drivers::storage::RepositoryRef;
use mainstay_model::{Result, StorageId, Time, backup::ObjectLock};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::LockSnapshot;
use mainstay_store::{self as store, storages::StorageRow};
use serde::{Deserialize, Serialize};

/// The length of a renewable lock. A deletion is announced for this long before it is carried out,
/// so the lock does not delay it.
pub(crate) const SPAN_SECONDS: i64 = 72 * 3600;
/// A renewable lock is renewed when less than this time is left.
pub(crate) const RENEW_SECONDS: i64 = SPAN_SECONDS / 2;
/// The pause after a failed attempt.
const RETRY_SECONDS: f64 = 600.0;
const LONGEST_END_KEY: &str = "longest_object_lock";

/// The locks in one storage that last as long as those of all backups.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RecoveryLocks {
    /// The backup of Mainstay's own database that has `own_lock`. It is not deleted.
    pub own_backup: Option<self_backup::LastSelfBackup>,
    pub own_lock: Option<ObjectLock>,
    pub builds_lock: Option<ObjectLock>,
    /// The run of the task `store_builds` whose bundles have `builds_lock`.
    pub builds_stored_at: Option<Time>,
}

impl RecoveryLocks {
    fn key(storage: &StorageId) -> String {
        format!("recovery_locks/{storage}")
    }

    pub async fn load(conn: &mut Tx, storage: &StorageId) -> Result<RecoveryLocks> {
        Ok(store::kv::get_json(conn, &Self::key(storage)).await?.unwrap_or_default())
    }

    pub async fn save(&self, tx: &mut Tx, storage: &StorageId) -> Result<()> {
        store::kv::put_json(tx, &Self::key(storage), self).await
    }
}

/// The end of the longest lock that a backup or WAL has got, in any storage.
pub(crate) async fn longest_end(conn: &mut Tx) -> Result<Option<Time>> {
    store::kv::get_json(conn, LONGEST_END_KEY).await
}

/// Records that a backup or WAL has got a lock with this end.
pub(crate) async fn note_end(app: &App, end: Option<Time>) -> Result<()> {
    let Some(end) = end else { return Ok(()) };
    let mut tx = app.store.begin_write().await?;
    if longest_end(&mut tx).await? < Some(end) {
        store::kv::put_json(&mut tx, LONGEST_END_KEY, &end).await?;
    }
    store::commit(tx).await
}

/// Whether the storage's latest check has found object lock.
pub(crate) fn can_lock(row: &StorageRow) -> bool {
    row.last_check.iter().flat_map(|l| &l.rows).any(|r| r.name == "object_lock" && r.ok)
}

/// Whether a longer lock is needed, and it is time to try.
pub(crate) fn is_due(lock: Option<&ObjectLock>, until: Time, now: Time) -> bool {
    !lock.is_some_and(|l| match l.error {
        None => l.requested_until >= until,
        Some(_) => l.tried_at <= now && now.seconds_since(l.tried_at) < RETRY_SECONDS,
    })
}

/// Asks the storage to lock the snapshot, and returns the record of the attempt, with its error if
/// it failed.
pub(crate) async fn request_lock(
    app: &App,
    repository: RepositoryRef,
    snapshot: String,
    until: Time,
) -> ObjectLock {
    let tried_at = app.now();
    let keep_seconds = until.seconds_since(tried_at).ceil().max(0.0) as u64;
    let new_lock = app.agent.call(&LockSnapshot { repository, snapshot, keep_seconds }).await;
    let error = new_lock.as_ref().err().map(|e| e.message.clone());
    ObjectLock {
        until: new_lock.ok().and_then(|m| m.until),
        requested_until: until,
        tried_at,
        error,
    }
}

/// Returns the new record with the later of the two ends, as a storage cannot shorten a lock.
pub(crate) fn with_later_end(new_lock: ObjectLock, before: Option<&ObjectLock>) -> ObjectLock {
    ObjectLock { until: new_lock.until.max(before.and_then(|l| l.until)), ..new_lock }
}
