//! Keeps what a recovery needs locked for as long as any backup is: one backup of Mainstay's own
//! database, as the recovery kit opens only that, and the stored builds of engines (*bundles*). The
//! locks are the object locks of the storages.
//!
//! Locking every own backup for that long would keep thousands of them. So the long lock moves to
//! the newest one once a day, and after each change that a recovery must know of.

use crate::{
    App,
    plan::storages::location,
    services::{
        backups::{
            object_locks::{
                self, RENEW_SECONDS, RecoveryLocks, SPAN_SECONDS, can_lock, is_due, request_lock,
                with_later_end,
            },
            self_backup::{self, LastSelfBackup},
            self_backup_timing::last_urgent_change,
        },
        hosts::stored_builds::{self, BundleStatus},
    },
};
use mainstay_drivers::storage::BUILD_KIND;
use mainstay_model::{Result, Time, backup::ObjectLock};
use mainstay_rpc::verbs::ListSnapshots;
use mainstay_store::{self as store, storages::StorageRow};

/// The long lock moves to a backup that is this much newer.
const MOVE_AFTER_SECONDS: f64 = 86_400.0;

/// How long the locks must last.
#[derive(Clone, Copy)]
struct Ends {
    /// A lock that ends earlier is renewed.
    needed: Time,
    /// The end of a new lock. It is later, so that not every new backup needs a renewal.
    requested: Time,
}

/// Sets and renews the locks in those storages of Mainstay's own backups that have object lock.
pub(crate) async fn renew_all(app: &App) -> Result<()> {
    let mut rows = self_backup::all_storages(app).await?;
    rows.retain(|row| can_lock(row) && location::accepts_new_backups(row));
    for row in &rows {
        renew(app, row).await?;
    }
    Ok(())
}

async fn renew(app: &App, row: &StorageRow) -> Result<()> {
    let newest = self_backup::load_status(app, row).await?.last;
    // A backup without `repository` was made by an earlier version, and not for the recovery kit.
    let Some(newest) = newest.filter(|last| last.repository.is_some()) else { return Ok(()) };
    let now = app.now();
    let longest = object_locks::longest_end(&mut *app.store.read().await?).await?.unwrap_or(now);
    let ends = Ends {
        needed: longest.max(now.plus_seconds(RENEW_SECONDS)),
        requested: longest.plus_days(1).max(now.plus_seconds(SPAN_SECONDS)),
    };
    let before = RecoveryLocks::load(&mut *app.store.read().await?, &row.id).await?;
    let mut locks = before.clone();
    lock_own_backup(app, row, newest, &mut locks, ends).await?;
    lock_builds(app, row, &mut locks, ends).await?;
    if locks == before {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    locks.save(&mut tx, &row.id).await?;
    store::commit(tx).await
}

async fn lock_own_backup(
    app: &App,
    row: &StorageRow,
    newest: LastSelfBackup,
    locks: &mut RecoveryLocks,
    ends: Ends,
) -> Result<()> {
    let has_failed = locks.own_lock.as_ref().is_some_and(|lock| lock.error.is_some());
    let chosen = match locks.own_backup.clone() {
        Some(locked) if locked != newest && !has_failed => {
            let is_old = newest.at.seconds_since(locked.at).abs() >= MOVE_AFTER_SECONDS;
            let lacks_change = last_urgent_change(app).await? > Some(locked.at);
            if is_old || lacks_change { newest } else { locked }
        }
        _ => newest,
    };
    // After a failure, a newer backup causes no attempt before the retry delay of `is_due` ends.
    let is_moved = locks.own_backup.as_ref() != Some(&chosen) && !has_failed;
    if !is_moved && !is_due(locks.own_lock.as_ref(), ends.needed, app.now()) {
        return Ok(());
    }
    let repository = self_backup::repository(app, row).await?;
    let lock = request_lock(app, repository, chosen.snapshot.clone(), ends.requested).await;
    match &lock.error {
        Some(e) => {
            tracing::warn!("Mainstay's own backup could not be locked in storage {}: {e}", row.name)
        }
        None => locks.own_backup = Some(chosen),
    }
    locks.own_lock = Some(with_later_end(lock, locks.own_lock.as_ref()));
    Ok(())
}

async fn lock_builds(
    app: &App,
    row: &StorageRow,
    locks: &mut RecoveryLocks,
    ends: Ends,
) -> Result<()> {
    let key = stored_builds::status_key(row);
    let stored: Option<BundleStatus> =
        store::kv::get_json(&mut *app.store.read().await?, &key).await?;
    let Some(stored) = stored.filter(|stored| !stored.ids.is_empty()) else { return Ok(()) };
    let may_have_new = locks.builds_stored_at != Some(stored.tried_at);
    if !may_have_new && !is_due(locks.builds_lock.as_ref(), ends.needed, app.now()) {
        return Ok(());
    }
    let repository = self_backup::repository(app, row).await?;
    let listed = app.agent.call(&ListSnapshots { repository: repository.clone() }).await;
    let mut lock = ObjectLock {
        until: None,
        requested_until: ends.requested,
        tried_at: app.now(),
        error: listed.as_ref().err().map(|e| e.message.clone()),
    };
    for bundle in listed.into_iter().flatten().filter(|snapshot| snapshot.label.kind == BUILD_KIND)
    {
        let result = request_lock(app, repository.clone(), bundle.id, ends.requested).await;
        lock = ObjectLock { error: lock.error.or(result.error), ..result };
    }
    if let Some(e) = &lock.error {
        tracing::warn!("the builds could not be locked in storage {}: {e}", row.name);
    }
    locks.builds_lock = Some(lock);
    locks.builds_stored_at = Some(stored.tried_at);
    Ok(())
}
