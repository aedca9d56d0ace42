//! Locks backups and parts of WAL archives in storages that support it, so that a stolen access key
//! cannot delete them.
//!
//! A backup that is kept until a certain day is locked until then. Others, for example pinned ones,
//! are locked for [`SPAN_SECONDS`], and the lock is renewed as long as something else keeps them.
//! So they can be deleted soon after they expire, and an attacker would have to stop Mainstay for
//! days. Parts of a WAL archive are locked for as long as the recovery window goes back.
//!
//! The storage's own clock counts. A lock is extended if the backup is kept longer, and never
//! shortened. An error is shown with the copy and raises an alert for the storage, and the lock is
//! tried again.

use crate::{
    App,
    requests::backups::retention::{self, catalogue},
    services::{
        backups::{
            self,
            object_locks::{
                self, RENEW_SECONDS, RecoveryLocks, SPAN_SECONDS, can_lock, is_due, request_lock,
                with_later_end,
            },
            wal_archiver::is_final,
            wal_catalogue,
        },
        monitoring::alerts,
        storages::repositories,
    },
    tasks::backups::recovery_locks,
};
use mainstay_drivers::storage::RepositoryRef;
use mainstay_model::{
    BackupId, ClusterId, OptionalExtension, Result, StorageId, Time,
    alert::{AlertCondition, AlertKind},
    backup::{Backup, BackupStatus, ObjectLock, StoredCopy},
    cluster::Cluster,
    text::pluralize,
    wal::WalPart,
};
use mainstay_store::{self as store, Paging, backups::BackupFilter};
use sqlx::AnyConnection;
use std::collections::{HashMap, HashSet};

// A lock that outlasted the announcement of a deletion would delay that deletion.
const _: () = assert!(SPAN_SECONDS <= catalogue::GRACE_SECONDS);

/// Checks all backups, a page at a time, as old ones may be kept longer than planned.
pub async fn lock_all(app: &App) -> Result<()> {
    let lockable = lockable_storages(app).await?;
    let mut retained = RetainedBackups::default();
    for storage in &lockable {
        let mut paging = Paging::default();
        while let Some(next) = lock_page(app, storage, &mut retained, &paging).await? {
            paging.cursor = Some(next);
        }
    }
    lock_wal_archives(app, &lockable).await?;
    // `recovery_locks` locks Mainstay's own backup at least until the latest end that was noted.
    // Earlier releases noted no ends, so those of all existing locks are noted here.
    for storage in &lockable {
        let locks = locks_in(&mut *app.store.read().await?, storage).await?;
        let set = locks.iter().filter(|lock| lock.error.is_none());
        object_locks::note_end(app, set.map(|lock| lock.requested_until).max()).await?;
    }
    recovery_locks::renew_all(app).await?;
    settle_alerts(app).await
}

/// Raises one alert for each storage with a lock that failed and is still needed. A storage with an
/// open alert is examined even if its last check did not find object lock, as it may only be down.
async fn settle_alerts(app: &App) -> Result<()> {
    let mut conn = app.store.read().await?;
    let mut conditions = vec![];
    for row in store::storages::all(&mut conn).await? {
        if !can_lock(&row)
            && store::alerts::open(&mut conn, AlertKind::ObjectLockFailed, row.id.as_str())
                .await?
                .is_none()
        {
            continue;
        }
        let mut failed = locks_in(&mut conn, &row.id).await?;
        let recovery = RecoveryLocks::load(&mut conn, &row.id).await?;
        failed.extend(recovery.own_lock.into_iter().chain(recovery.builds_lock));
        failed.retain(|lock| lock.error.is_some() && lock.requested_until > app.now());
        let Some(why) =
            failed.iter().max_by_key(|lock| lock.tried_at).and_then(|lock| lock.error.as_deref())
        else {
            continue;
        };
        let message = format!(
            "{} of backups or WAL in storage {} could not be set or extended, so that data may be deleted early: {why}. Check the \
             bucket's object lock and the access key's permissions; Mainstay tries again every 10 minutes",
            pluralize(failed.len(), "lock"),
            row.name
        );
        let object = ("storage", row.id.as_str(), row.name.as_str());
        conditions.push(AlertCondition::for_object(
            &row.project,
            AlertKind::ObjectLockFailed,
            object,
            message,
        ));
    }
    drop(conn);
    alerts::settle(app, &[AlertKind::ObjectLockFailed], &conditions).await
}

/// The locks of the good copies and of the parts of WAL archives in a storage.
async fn locks_in(conn: &mut AnyConnection, storage: &StorageId) -> Result<Vec<ObjectLock>> {
    let mut locks = vec![];
    let filter = BackupFilter { storage: Some(storage.clone()), ..Default::default() };
    let mut paging = Paging::default();
    loop {
        let page = store::backups::list(conn, &filter, &paging).await?;
        let copies =
            page.items.into_iter().filter(Backup::is_restorable).flat_map(|backup| backup.copies);
        locks.extend(
            copies
                .filter(|copy| &copy.storage == storage && copy.is_good())
                .filter_map(|copy| copy.lock),
        );
        let Some(next) = page.next else { break };
        paging.cursor = Some(next);
    }
    for cluster in store::wal::clusters_in(conn, storage).await? {
        let parts = store::wal::parts(conn, &cluster).await?;
        locks.extend(
            parts.into_iter().filter(|part| &part.storage == storage).filter_map(|part| part.lock),
        );
    }
    Ok(locks)
}

/// Like [`lock_all`], for only the first page of each storage's backups, where new ones are. It
/// changes no alerts.
pub async fn lock_newest(app: &App) -> Result<()> {
    let lockable = lockable_storages(app).await?;
    let mut retained = RetainedBackups::default();
    for storage in &lockable {
        lock_page(app, storage, &mut retained, &Paging::default()).await?;
    }
    lock_wal_archives(app, &lockable).await?;
    recovery_locks::renew_all(app).await
}

async fn lockable_storages(app: &App) -> Result<HashSet<StorageId>> {
    let rows = app.all_storages().await?;
    Ok(rows.iter().filter(|row| can_lock(row)).map(|row| row.id.clone()).collect())
}

async fn lock_wal_archives(app: &App, lockable: &HashSet<StorageId>) -> Result<()> {
    if lockable.is_empty() {
        return Ok(());
    }
    for cluster in store::wal::clusters_with_parts(&mut *app.store.read().await?).await? {
        lock_wal_archive(app, &cluster, lockable).await?;
    }
    Ok(())
}

/// Locks one page of a storage's backups. Returns the cursor of the next page.
async fn lock_page(
    app: &App,
    storage: &StorageId,
    retained: &mut RetainedBackups,
    paging: &Paging,
) -> Result<Option<String>> {
    let filter = BackupFilter { storage: Some(storage.clone()), ..Default::default() };
    let page = store::backups::list(&mut *app.store.read().await?, &filter, paging).await?;
    for backup in &page.items {
        let copy = backup.copies.iter().find(|c| &c.storage == storage);
        let Some((copy, required)) =
            copy.and_then(|c| Some((c, required_lock(backup, c, app.now())?)))
        else {
            continue;
        };
        if required.has_fixed_end || retained.is_kept(app, backup).await? {
            lock_copy(app, backup, copy, required.until).await?;
        }
    }
    Ok(page.next)
}

/// The backups that retention keeps, cached for each cluster.
#[derive(Default)]
struct RetainedBackups(HashMap<ClusterId, HashSet<BackupId>>);

impl RetainedBackups {
    async fn is_kept(&mut self, app: &App, backup: &Backup) -> Result<bool> {
        if !self.0.contains_key(&backup.cluster) {
            let catalogue = retention::Catalogue::load(
                &mut *app.store.read().await?,
                &backup.cluster,
                app.now(),
            )
            .await;
            let ids =
                catalogue.optional()?.map(|c| c.kept_without_locks(app.now())).unwrap_or_default();
            self.0.insert(backup.cluster.clone(), ids);
        }
        Ok(self.0.get(&backup.cluster).is_some_and(|ids| ids.contains(&backup.id)))
    }
}

/// A lock that is needed.
#[derive(Debug, Clone, Copy, PartialEq)]
struct RequiredLock {
    until: Time,
    /// Whether the backup has a fixed end, so that the lock is not renewed.
    has_fixed_end: bool,
}

/// Returns the lock that the copy needs, if it does not have it yet.
fn required_lock(backup: &Backup, copy: &StoredCopy, now: Time) -> Option<RequiredLock> {
    let is_finished = matches!(backup.status, BackupStatus::Completed | BackupStatus::Partial);
    if !is_finished || !copy.is_good() {
        return None;
    }
    // A copy whose own retention has ended is kept for another reason, but not by a lock.
    if copy.expires_at.is_some_and(|t| t <= now) {
        return None;
    }
    match copy.expires_at.or(backup.expires_at.filter(|t| *t > now)) {
        Some(until) => is_due(copy.lock.as_ref(), until, now)
            .then_some(RequiredLock { until, has_fixed_end: true }),
        None => {
            let min_until = now.plus_seconds(RENEW_SECONDS);
            is_due(copy.lock.as_ref(), min_until, now).then_some(RequiredLock {
                until: now.plus_seconds(SPAN_SECONDS),
                has_fixed_end: false,
            })
        }
    }
}

async fn lock_copy(app: &App, backup: &Backup, copy: &StoredCopy, until: Time) -> Result<()> {
    let (repository, snapshot): (RepositoryRef, String) =
        backups::good_copy(app, backup, Some(&copy.storage)).await?;
    let new_lock = request_lock(app, repository, snapshot, until).await;
    if let Some(e) = &new_lock.error {
        tracing::warn!(
            "backup {} could not be locked in storage {}: {e}",
            backup.id,
            copy.storage_name
        );
    }
    object_locks::note_end(app, new_lock.until.and(Some(until))).await?;
    let mut tx = app.store.begin_write().await?;
    let mut fresh = store::backups::get(&mut tx, &backup.id).await?;
    if let Some(stored_copy) =
        fresh.copies.iter_mut().find(|c| c.storage == copy.storage && c.snapshot == copy.snapshot)
    {
        stored_copy.lock = Some(with_later_end(new_lock, stored_copy.lock.as_ref()));
        store::backups::update(&mut tx, &fresh).await?;
    }
    store::commit(tx).await
}

// ---- parts of WAL archives ----

/// Locks the parts that will not be replaced by longer ones.
async fn lock_wal_archive(app: &App, id: &ClusterId, lockable: &HashSet<StorageId>) -> Result<()> {
    let now = app.now();
    let Some(cluster) = app.cluster(id).await.optional()? else {
        return Ok(());
    };
    let days = cluster.pitr.as_ref().map_or(0, |k| k.keep_days);
    let parts = app.wal_parts(id).await?;
    let parts_to_lock: Vec<(WalPart, Time)> = parts
        .into_iter()
        .filter(|p| lockable.contains(&p.storage) && is_final(p, now))
        .filter_map(|p| required_part_lock(p, days, now))
        .collect();
    if parts_to_lock.is_empty() {
        return Ok(());
    }
    // Parts before the oldest base backup are not locked again.
    let from = retention::Catalogue::load(&mut *app.store.read().await?, id, now)
        .await?
        .wal_needed_from(now);
    for (part, until) in
        parts_to_lock.into_iter().filter(|(part, _)| from.is_none_or(|from| part.until >= from))
    {
        lock_part(app, &cluster, &part, until).await?;
    }
    Ok(())
}

/// Returns the part with the end of its new lock, if it has no lock or that ends soon. `days` is
/// the length of the recovery window.
fn required_part_lock(part: WalPart, days: i64, now: Time) -> Option<(WalPart, Time)> {
    let min_until = now.plus_seconds(RENEW_SECONDS);
    let until = part.until.plus_days(days).max(now.plus_seconds(SPAN_SECONDS));
    is_due(part.lock.as_ref(), min_until, now).then_some((part, until))
}

async fn lock_part(app: &App, cluster: &Cluster, part: &WalPart, until: Time) -> Result<()> {
    let repository = repositories::repository(app, cluster, &part.storage).await?;
    let new_lock = request_lock(app, repository, part.snapshot.clone(), until).await;
    if let Some(e) = &new_lock.error {
        tracing::warn!("a part of the WAL archive of {} could not be locked: {e}", cluster.name);
    }
    object_locks::note_end(app, new_lock.until.and(Some(until))).await?;
    wal_catalogue::record_lock(app, part, with_later_end(new_lock, part.lock.as_ref())).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::backup::BackupMetadata;
    use mainstay_testkit::backups::{backup, good_copy};

    const HOUR: i64 = 3_600_000_000;

    #[test]
    fn a_copy_with_a_time_of_its_own_is_locked_until_then_and_not_beyond() {
        let mut backup = backup(1, BackupMetadata::default());
        backup.status = BackupStatus::Completed;
        backup.expires_at = Some(Time(2000 * HOUR));
        let mut copy = good_copy(&StorageId::new());
        let until = |copy: &StoredCopy, now| {
            required_lock(&backup, copy, Time(now * HOUR))
                .map(|d| (d.until.0 / HOUR, d.has_fixed_end))
        };
        assert_eq!(until(&copy, 100), Some((2000, true)));
        copy.expires_at = Some(Time(500 * HOUR));
        assert_eq!((until(&copy, 100), until(&copy, 500)), (Some((500, true)), None));
    }

    fn locked(wanted: i64) -> ObjectLock {
        ObjectLock {
            until: Some(Time(wanted)),
            requested_until: Time(wanted),
            tried_at: Time(0),
            error: None,
        }
    }

    #[test]
    fn what_has_no_day_is_locked_again_when_half_of_it_is_over() {
        let now = Time(1000 * HOUR);
        let due =
            |lock: Option<ObjectLock>| is_due(lock.as_ref(), now.plus_seconds(RENEW_SECONDS), now);
        assert!(due(None));
        assert!(due(Some(locked(1000 * HOUR))));
        assert!(due(Some(locked(1035 * HOUR))));
        assert!(!due(Some(locked(1036 * HOUR))));
        assert!(!due(Some(locked(2000 * HOUR))));
        let failed =
            |at: i64| ObjectLock { error: Some("away".into()), tried_at: Time(at), ..locked(0) };
        assert!(!due(Some(failed(1000 * HOUR - 1))), "it was tried a moment ago");
        assert!(due(Some(failed(999 * HOUR))));
    }

    #[test]
    fn a_lock_is_never_said_to_be_shorter_than_it_was() {
        let away = ObjectLock { until: None, error: Some("away".into()), ..locked(9) };
        assert_eq!(with_later_end(away, Some(&locked(5))).until, Some(Time(5)));
        assert_eq!(with_later_end(locked(3), Some(&locked(5))).until, Some(Time(5)));
        assert_eq!(with_later_end(locked(7), None).until, Some(Time(7)));
    }
}
