//! Retries copies of backups that failed. An off-site copy gets its first attempt as soon as its
//! storage works.

use crate::{
    App,
    plan::{backups::preflight, storages::location},
    requests::{self, storages},
    services,
};
use mainstay_model::{
    ErrorKind, Result, StorageId, Time,
    backup::{Backup, BackupStatus, StoredCopy},
};
use mainstay_store::{self as store, Paging, storages::StorageRow};
use std::{sync::Arc, time::Duration};

const MAX_TRIES: u32 = 5;
/// The longest pause between two runs of this task.
const PERIOD_SECONDS: i64 = 20;
/// How often an off-site storage that fails is checked while a copy waits for it.
const CHECK_SECONDS: f64 = 15.0;

/// The pause between two runs: a third of the delay before a first retry, from 1 s to
/// [`PERIOD_SECONDS`].
pub(crate) fn period(app: &App) -> Duration {
    Duration::from_secs((app.options.copy_retry_seconds / 3).clamp(1, PERIOD_SECONDS) as u64)
}

pub async fn all(app: &Arc<App>) -> Result<()> {
    for backup in &partial_backups(app).await? {
        retry_copies_of(app, backup).await?;
    }
    Ok(())
}

/// Resets the attempts of a storage's copies after an outage, which may have caused their failures.
pub(super) async fn forget_attempts(app: &App, storage: &StorageId) -> Result<()> {
    for backup in &partial_backups(app).await? {
        if backup.copies.iter().any(|copy| copy.storage == *storage && copy.tried_at.is_some()) {
            change_copy(app, backup, storage, |copy| (copy.tries, copy.tried_at) = (0, None))
                .await?;
        }
    }
    Ok(())
}

async fn change_copy(
    app: &App,
    backup: &Backup,
    storage: &StorageId,
    change: impl FnOnce(&mut StoredCopy),
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut fresh = store::backups::get(&mut tx, &backup.id).await?;
    if let Some(copy) = fresh.copies.iter_mut().find(|copy| copy.storage == *storage) {
        change(copy);
    }
    store::backups::update(&mut tx, &fresh).await?;
    store::commit(tx).await
}

async fn partial_backups(app: &App) -> Result<Vec<Backup>> {
    let mut backups = vec![];
    let filter =
        store::backups::BackupFilter { status: Some(BackupStatus::Partial), ..Default::default() };
    let mut paging = Paging::default();
    loop {
        let page = store::backups::list(&mut *app.store.read().await?, &filter, &paging).await?;
        backups.extend(page.items);
        match page.next {
            Some(next) => paging.cursor = Some(next),
            None => return Ok(backups),
        }
    }
}

/// Starts at most one copy of the backup: the first that is due and whose storage has no newer
/// backup.
async fn retry_copies_of(app: &Arc<App>, backup: &Backup) -> Result<()> {
    let finished_at = backup.finished_at.unwrap_or(backup.created_at);
    let mut ready_storages = app.all_storages().await?;
    ready_storages.retain(|row| is_worth_trying(row, app.now()));
    let first_delay_seconds = |copy: &StoredCopy| {
        let is_prompt =
            copy.tried_at.is_none() && ready_storages.iter().any(|row| row.id == copy.storage);
        if is_prompt { 0 } else { app.options.copy_retry_seconds }
    };
    let due_copies: Vec<&StoredCopy> = backup
        .copies
        .iter()
        .filter(|c| is_due(c, finished_at, app.now(), first_delay_seconds(c)))
        .collect();
    if due_copies.is_empty() {
        return Ok(());
    }
    let others = app.cluster_backups(&backup.cluster).await?;
    let Some(copy) = due_copies.into_iter().find(|c| !is_superseded(c, backup, &others)) else {
        return Ok(());
    };
    let needed_bytes = preflight::bytes_needed_for_copy(
        &others,
        &copy.storage,
        backup.data_bytes.unwrap_or_default(),
    );
    if let Err(e) = start_copy(app, backup, copy, needed_bytes).await
        && !matches!(e.kind, ErrorKind::Conflict | ErrorKind::NotFound)
    {
        tracing::warn!(
            inside = e.internal_detail,
            "the copy of backup {} in storage {} is still missing: {e}",
            backup.id,
            copy.storage_name
        );
    }
    Ok(())
}

/// Whether the storage is off-site, and has not just failed its check.
fn is_worth_trying(row: &StorageRow, now: Time) -> bool {
    let check = row.last_check.as_ref();
    location::is_offsite(row)
        && check.is_none_or(|check| check.ok || now.seconds_since(check.at) >= CHECK_SECONDS)
}

/// Returns whether the copy is to be retried now. The delay grows fourfold with each attempt.
fn is_due(copy: &StoredCopy, finished_at: Time, now: Time, first_delay_seconds: i64) -> bool {
    let wait_seconds = first_delay_seconds * 4_i64.pow(copy.tries.min(MAX_TRIES));
    let is_wanted = copy.expires_at.is_none_or(|t| t > now);
    let may_retry = is_wanted
        && copy.status == BackupStatus::Failed
        && copy.snapshot.is_none()
        && copy.tries < MAX_TRIES;
    may_retry && now.seconds_since(copy.tried_at.unwrap_or(finished_at)) >= wait_seconds as f64
}

/// Whether the copy's storage has a good copy of a newer backup.
fn is_superseded(copy: &StoredCopy, backup: &Backup, others: &[Backup]) -> bool {
    let newer = others.iter().filter(|o| o.created_at > backup.created_at && o.is_good());
    newer.flat_map(|o| &o.copies).any(|c| c.storage == copy.storage && c.is_good())
}

/// Checks the storage, and starts the copy if the storage works and has `needed_bytes` free. Only a
/// copy that starts counts as an attempt.
async fn start_copy(
    app: &Arc<App>,
    backup: &Backup,
    copy: &StoredCopy,
    needed_bytes: u64,
) -> Result<()> {
    let row = app.storage(&copy.storage).await?;
    if !location::accepts_new_backups(&row) {
        return Ok(());
    }
    let report = storages::check(app, &row).await?;
    if storages::is_broken(&report) {
        return Ok(());
    }
    if report.free_bytes.is_some_and(|free| free < needed_bytes) {
        if location::is_offsite(&row) {
            // Otherwise the storage would be checked again at once.
            let now = app.now();
            change_copy(app, backup, &row.id, |copy| copy.tried_at = Some(now)).await?;
        }
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    let mut fresh = store::backups::get(&mut tx, &backup.id).await?;
    services::backups::copies::require_can_copy_to(&fresh, &row)?;
    if let Some(stored_copy) = fresh.copies.iter_mut().find(|c| c.storage == row.id) {
        stored_copy.tries += 1;
        stored_copy.tried_at = Some(app.now());
    }
    store::backups::update(&mut tx, &fresh).await?;
    app.runner
        .submit_in(
            &mut tx,
            requests::backups::copy_to_storage::submission(&fresh, &row.id, "mainstay")?,
        )
        .await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::StorageId;

    fn failed(tries: u32, tried_at: Option<Time>) -> StoredCopy {
        StoredCopy {
            storage: StorageId::new(),
            storage_name: "second".into(),
            kind: "s3".into(),
            status: BackupStatus::Failed,
            snapshot: None,
            added_bytes: None,
            verified_at: None,
            error: Some("no space".into()),
            tries,
            tried_at,
            lock: None,
            expires_at: None,
            deleting_until: None,
            error_actions: vec![],
        }
    }

    #[test]
    fn tries_come_later_and_later_and_end() {
        let minutes = |m: i64| Time(m * 60_000_000);
        let due = |copy: &StoredCopy, now| is_due(copy, minutes(0), minutes(now), 600);
        assert!(!due(&failed(0, None), 9));
        assert!(due(&failed(0, None), 10));
        let once = failed(1, Some(minutes(10)));
        assert!(!due(&once, 49));
        assert!(due(&once, 50));
        assert!(!due(&failed(MAX_TRIES, Some(minutes(10))), 1_000_000));
        let damaged = StoredCopy { snapshot: Some("x".into()), ..failed(0, None) };
        assert!(!due(&damaged, 1_000));
    }
}
