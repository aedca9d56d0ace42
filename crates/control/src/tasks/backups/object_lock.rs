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
        backups::{self, wal_archiver::is_final, wal_catalogue},
        monitoring::alerts,
        storages::repositories,
    },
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
use mainstay_rpc::verbs::LockSnapshot;
use mainstay_store::{self as store, Paging, backups::BackupFilter, storages::StorageRow};
use sqlx::AnyConnection;
use std::collections::{HashMap, HashSet};

/// After a failed attempt.
const AGAIN_SECONDS: f64 = 600.0;
/// The length of a renewable lock: not longer than the announcement of a deletion.
pub const SPAN_SECONDS: i64 = catalogue::GRACE_SECONDS;
/// It is renewed when less than this is left.
const RENEW_SECONDS: i64 = SPAN_SECONDS / 2;

/// Checks all backups, a page at a time, as old ones may be kept longer than planned.
pub async fn lock_all(app: &App) -> Result<()> {
    let able = able(app).await?;
    let mut kept = RetainedBackups::default();
    for storage in &able {
        let mut paging = Paging::default();
        while let Some(next) = page(app, storage, &mut kept, &paging).await? {
            paging.cursor = Some(next);
        }
    }
    parts(app, &able).await?;
    settle_alerts(app).await
}

/// One alert for each storage with a lock that failed and is still needed. A storage that is down
/// has no check that says it can lock, so its open alert is decided too.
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
        failed.retain(|lock| lock.error.is_some() && lock.requested_until > app.now());
        let Some(why) =
            failed.iter().max_by_key(|lock| lock.tried_at).and_then(|lock| lock.error.as_deref())
        else {
            continue;
        };
        let sentence = format!(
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
            sentence,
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

/// Checks the latest backups only, which have no lock yet.
pub async fn lock_newest(app: &App) -> Result<()> {
    let able = able(app).await?;
    let mut kept = RetainedBackups::default();
    for storage in &able {
        page(app, storage, &mut kept, &Paging::default()).await?;
    }
    parts(app, &able).await
}

async fn able(app: &App) -> Result<HashSet<StorageId>> {
    let rows = app.all_storages().await?;
    Ok(rows.iter().filter(|row| can_lock(row)).map(|row| row.id.clone()).collect())
}

async fn parts(app: &App, able: &HashSet<StorageId>) -> Result<()> {
    if able.is_empty() {
        return Ok(());
    }
    for cluster in store::wal::clusters_with_parts(&mut *app.store.read().await?).await? {
        all_parts(app, &cluster, able).await?;
    }
    Ok(())
}

/// Returns the start of the next page.
async fn page(
    app: &App,
    storage: &StorageId,
    kept: &mut RetainedBackups,
    paging: &Paging,
) -> Result<Option<String>> {
    let filter = BackupFilter { storage: Some(storage.clone()), ..Default::default() };
    let page = store::backups::list(&mut *app.store.read().await?, &filter, paging).await?;
    for backup in &page.items {
        let copy = backup.copies.iter().find(|c| &c.storage == storage);
        let Some((copy, due)) = copy.and_then(|c| Some((c, due(backup, c, app.now())?))) else {
            continue;
        };
        if due.has_day || kept.is_kept(app, backup).await? {
            lock(app, backup, copy, due.until).await?;
        }
    }
    Ok(page.next)
}

/// What retention keeps, cached for each cluster.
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

/// By the storage's latest check.
fn can_lock(row: &StorageRow) -> bool {
    row.last_check.iter().flat_map(|l| &l.rows).any(|r| r.name == "object_lock" && r.ok)
}

/// A lock that is needed.
#[derive(Debug, Clone, Copy, PartialEq)]
struct RequiredLock {
    until: Time,
    /// Whether the backup has a fixed end, so that the lock is not renewed.
    has_day: bool,
}

/// The lock that the copy needs, if it does not have it yet.
fn due(backup: &Backup, copy: &StoredCopy, now: Time) -> Option<RequiredLock> {
    let settled = matches!(backup.status, BackupStatus::Completed | BackupStatus::Partial);
    if !settled || !copy.is_good() {
        return None;
    }
    // A copy whose own retention has ended is kept for another reason, but not by a lock.
    if copy.expires_at.is_some_and(|t| t <= now) {
        return None;
    }
    match copy.expires_at.or(backup.expires_at.filter(|t| *t > now)) {
        Some(until) => {
            is_due(copy.lock.as_ref(), until, now).then_some(RequiredLock { until, has_day: true })
        }
        None => {
            let least = now.plus_seconds(RENEW_SECONDS);
            is_due(copy.lock.as_ref(), least, now)
                .then_some(RequiredLock { until: now.plus_seconds(SPAN_SECONDS), has_day: false })
        }
    }
}

/// Whether a longer lock is needed, and it is time to try.
fn is_due(lock: Option<&ObjectLock>, until: Time, now: Time) -> bool {
    !lock.is_some_and(|l| match l.error {
        None => l.requested_until >= until,
        Some(_) => l.tried_at <= now && now.seconds_since(l.tried_at) < AGAIN_SECONDS,
    })
}

async fn lock(app: &App, backup: &Backup, copy: &StoredCopy, until: Time) -> Result<()> {
    let (repository, snapshot): (RepositoryRef, String) =
        backups::good_copy(app, backup, Some(&copy.storage)).await?;
    let made = make(app, repository, snapshot, until).await;
    if let Some(e) = &made.error {
        tracing::warn!(
            "backup {} could not be locked in storage {}: {e}",
            backup.id,
            copy.storage_name
        );
    }
    let mut tx = app.store.begin_write().await?;
    let mut fresh = store::backups::get(&mut tx, &backup.id).await?;
    if let Some(kept) =
        fresh.copies.iter_mut().find(|c| c.storage == copy.storage && c.snapshot == copy.snapshot)
    {
        kept.lock = Some(extended(made, kept.lock.as_ref()));
        store::backups::update(&mut tx, &fresh).await?;
    }
    store::commit(tx).await
}

async fn make(app: &App, repository: RepositoryRef, snapshot: String, until: Time) -> ObjectLock {
    let tried_at = app.now();
    let keep_seconds = until.seconds_since(tried_at).ceil().max(0.0) as u64;
    let made = app.agent.call(&LockSnapshot { repository, snapshot, keep_seconds }).await;
    let error = made.as_ref().err().map(|e| e.message.clone());
    ObjectLock { until: made.ok().and_then(|m| m.until), requested_until: until, tried_at, error }
}

/// A storage cannot shorten a lock, so the later end counts.
fn extended(made: ObjectLock, before: Option<&ObjectLock>) -> ObjectLock {
    ObjectLock { until: made.until.max(before.and_then(|l| l.until)), ..made }
}

// ---- parts of logs ----

/// Locks the parts that will not be replaced by longer ones.
async fn all_parts(app: &App, id: &ClusterId, able: &HashSet<StorageId>) -> Result<()> {
    let now = app.now();
    let Some(cluster) = app.cluster(id).await.optional()? else {
        return Ok(());
    };
    let days = cluster.pitr.as_ref().map_or(0, |k| k.keep_days);
    let parts = app.wal_parts(id).await?;
    let due: Vec<(WalPart, Time)> = parts
        .into_iter()
        .filter(|p| able.contains(&p.storage) && is_final(p, now))
        .filter_map(|p| part_due(p, days, now))
        .collect();
    if due.is_empty() {
        return Ok(());
    }
    // Parts before the oldest base backup are not locked again.
    let from = retention::Catalogue::load(&mut *app.store.read().await?, id, now)
        .await?
        .wal_needed_from(now);
    for (part, until) in
        due.into_iter().filter(|(part, _)| from.is_none_or(|from| part.until >= from))
    {
        lock_part(app, &cluster, &part, until).await?;
    }
    Ok(())
}

fn part_due(part: WalPart, days: i64, now: Time) -> Option<(WalPart, Time)> {
    let least = now.plus_seconds(RENEW_SECONDS);
    let until = part.until.plus_days(days).max(now.plus_seconds(SPAN_SECONDS));
    is_due(part.lock.as_ref(), least, now).then_some((part, until))
}

async fn lock_part(app: &App, cluster: &Cluster, part: &WalPart, until: Time) -> Result<()> {
    let repository = repositories::repository(app, cluster, &part.storage).await?;
    let made = make(app, repository, part.snapshot.clone(), until).await;
    if let Some(e) = &made.error {
        tracing::warn!("a part of the WAL archive of {} could not be locked: {e}", cluster.name);
    }
    wal_catalogue::record_lock(app, part, extended(made, part.lock.as_ref())).await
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
        (backup.status, backup.expires_at) = (BackupStatus::Completed, Some(Time(2000 * HOUR)));
        let mut copy = good_copy(&StorageId::new());
        let until = |copy: &StoredCopy, now| {
            due(&backup, copy, Time(now * HOUR)).map(|d| (d.until.0 / HOUR, d.has_day))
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
        assert_eq!(extended(away, Some(&locked(5))).until, Some(Time(5)));
        assert_eq!(extended(locked(3), Some(&locked(5))).until, Some(Time(5)));
        assert_eq!(extended(locked(7), None).until, Some(Time(7)));
    }
}
