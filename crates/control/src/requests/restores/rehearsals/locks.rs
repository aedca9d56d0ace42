//! Describes the object locks for a rehearsal's report.

use crate::services::backups::{
    object_locks::RecoveryLocks,
    self_backup::{self, SelfBackupStatus},
};
use mainstay_model::{
    Result, Time,
    backup::{Backup, ObjectLock},
    markdown,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Store, storages::StorageRow};

const METHOD: &str = "A lock keeps a backup from being deleted. These are the locks that the \
    storages confirmed when Mainstay set them; the rehearsal did not try to delete anything. \
    Mainstay cannot check whether an access key may bypass a lock in governance mode, or whether a \
    server without object lock refuses deletions. The newest part of a WAL archive is locked only \
    when it is complete.";

pub(super) async fn describe(database: &Store, as_of: Time) -> Result<String> {
    let mut conn = database.read().await?;
    let clusters = store::clusters::all_alive(&mut conn).await?;
    let mut storage_rows = vec![];
    let mut cluster_rows = vec![];
    for project in store::projects::list(&mut conn).await? {
        let storages = store::storages::list(&mut conn, &project.id).await?;
        for storage in &storages {
            let own = describe_own_backup(&mut conn, storage, as_of).await?;
            storage_rows.push([
                format!("{}/{}", project.name, storage.name),
                storage.kind.clone(),
                describe_support(storage),
                own,
            ]);
        }
        for cluster in clusters.iter().filter(|cluster| cluster.project == project.id) {
            let name = format!("{}/{}", project.name, cluster.name);
            let mut backups = store::backups::of_cluster(&mut conn, &cluster.id).await?;
            backups.retain(Backup::is_restorable);
            let parts = store::wal::parts(&mut conn, &cluster.id).await?;
            let rows_before = cluster_rows.len();
            for storage in &storages {
                let copies = backups.iter().flat_map(|backup| &backup.copies);
                let copies = copies.filter(|copy| copy.storage == storage.id && copy.is_good());
                let of_backups: Vec<_> = copies.map(|copy| copy.lock.as_ref()).collect();
                let stored = parts.iter().filter(|part| part.storage == storage.id);
                let of_wal: Vec<_> = stored.map(|part| part.lock.as_ref()).collect();
                // The newest backup comes first.
                let Some(newest) = of_backups.first() else { continue };
                cluster_rows.push([
                    name.clone(),
                    storage.name.to_string(),
                    describe_end(newest.and_then(|lock| lock.until), as_of),
                    count_locked(&of_backups, as_of),
                    count_locked(&of_wal, as_of),
                ]);
            }
            if cluster_rows.len() == rows_before {
                cluster_rows.push([name.as_str(), "-", "no backup", "-", "-"].map(String::from));
            }
        }
    }
    let storage_header = ["storage", "kind", "object lock", "Mainstay's own backup"];
    let cluster_header = ["cluster", "storage", "newest backup", "backups locked", "WAL locked"];
    let paragraphs = [
        METHOD.to_string(),
        markdown::table(storage_header, &storage_rows),
        markdown::table(cluster_header, &cluster_rows),
    ];
    Ok(paragraphs.join("\n\n"))
}

/// Says what the storage's last health check has found out about object lock.
fn describe_support(storage: &StorageRow) -> String {
    let Some(check) = &storage.last_check else { return "unknown: not checked yet".into() };
    let at = check.at.format_utc();
    match check.rows.iter().find(|row| row.name == "object_lock") {
        Some(row) => format!("{} (checked {at})", row.detail),
        None if check.ok => "none".into(),
        None => format!("unknown: the check of {at} failed"),
    }
}

async fn describe_own_backup(conn: &mut Tx, storage: &StorageRow, as_of: Time) -> Result<String> {
    let key = self_backup::status_key(storage);
    let status: Option<SelfBackupStatus> = store::kv::get_json(conn, &key).await?;
    let Some(status) = status.filter(|status| status.last.is_some()) else {
        return Ok("none recorded".into());
    };
    // The latest own backup has the lock that it got when it was made. One own backup also has a
    // lock for recoveries, as it holds the keys of the clusters' backups. The later end is shown.
    let recovery_lock = RecoveryLocks::load(conn, &storage.id).await?.own_lock;
    let has_failed = recovery_lock.as_ref().is_some_and(|lock| lock.error.is_some());
    let end =
        describe_end(status.locked_until.max(recovery_lock.and_then(|lock| lock.until)), as_of);
    Ok(if has_failed { format!("{end}; the last attempt to lock it failed") } else { end })
}

fn describe_end(until: Option<Time>, as_of: Time) -> String {
    match until.filter(|until| *until > as_of) {
        Some(until) => format!("locked until {}", until.format_utc()),
        None => "not locked".into(),
    }
}

/// Counts the objects that are locked, and those whose lock could not be set or extended.
fn count_locked(locks: &[Option<&ObjectLock>], as_of: Time) -> String {
    if locks.is_empty() {
        return "-".into();
    }
    let locked = locks.iter().flatten().filter(|lock| lock.until > Some(as_of)).count();
    let count = format!("{locked} of {}", locks.len());
    match locks.iter().flatten().filter(|lock| lock.error.is_some()).count() {
        0 => count,
        failed => format!("{count}; the last attempt failed for {failed}"),
    }
}
