//! Decides which cluster needs a restore test, of which backup, and whether there is space for it.

use crate::backups::damage::is_damaged;
use mainstay_model::{
    ActionKind, Time,
    assertion::Assertion,
    backup::{Backup, BackupStatus, Check, StoredCopy, Verification},
    restore_test::{RestoreTestOutcome, RestoreTestRecord},
    shard::combine_results,
    text::pluralize,
};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// 0 disables automatic restore tests.
    pub interval_days: i64,
    /// The minimum age of a backup for an automatic restore test.
    pub min_backup_age_seconds: i64,
    /// How long after a test that could not run the next attempt starts.
    pub retry_seconds: i64,
}

/// Chooses the backup to test. The latest suspicious one comes first, unless a newer good one
/// exists: only a test can clear it, and until then newer backups are compared with the one before
/// it. Otherwise it is the latest good backup that is old enough.
pub fn choose_backup(now: Time, newest_first: &[Backup], rules: Rules) -> Option<&Backup> {
    let is_old_enough = |b: &&Backup| {
        b.finished_at.is_some_and(|t| now.seconds_since(t) >= rules.min_backup_age_seconds as f64)
    };
    let newest = newest_first.iter().find(|b| b.is_good() || needs_clearing_test(b));
    newest
        .filter(|b| needs_clearing_test(b))
        .or_else(|| newest_first.iter().filter(|b| b.is_good()).find(is_old_enough))
}

/// Whether the backup is suspicious, and a restore test can clear it. A backup with damaged pages
/// cannot pass, and an incomplete one stays so.
pub fn needs_clearing_test(backup: &Backup) -> bool {
    backup.is_restorable()
        && backup.verification == Verification::Suspicious
        && !is_damaged(backup)
        && !backup.is_incomplete()
}

/// Why a restore test is due: a suspicious backup, no test yet, the last one is too long ago or
/// failed, or the engine version or the keys have changed.
pub fn due_reason(
    now: Time,
    backup: &Backup,
    newest_first: &[RestoreTestRecord],
    keys_changed: Option<Time>,
    rules: Rules,
) -> Option<&'static str> {
    if rules.interval_days <= 0 {
        return None;
    }
    // Tests with a date in the future were recorded with a wrong clock.
    let mut tests = newest_first.iter().filter(|test| !test.is_about_wal && test.at <= now);
    if needs_clearing_test(backup) {
        let last_attempt = tests.find(|test| test.backup == backup.id);
        let must_wait = last_attempt
            .is_some_and(|test| now.seconds_since(test.at) < rules.retry_seconds as f64);
        return (!must_wait).then_some(
            "it is very different from the previous backup and must pass a restore test first",
        );
    }
    let Some(last) = tests.next() else {
        return Some("the first restore test of this cluster");
    };
    let seconds_since_last = now.seconds_since(last.at);
    if keys_changed.is_some_and(|t| last.at < t && t <= now)
        && last.result == RestoreTestOutcome::Passed
    {
        return Some("the encryption keys changed since the last restore test");
    }
    if seconds_since_last < rules.retry_seconds as f64 {
        return None;
    }
    match last.result {
        RestoreTestOutcome::NotDone => Some("the last restore test could not run"),
        RestoreTestOutcome::Failed => Some("the last restore test failed"),
        _ if seconds_since_last >= (rules.interval_days * 86_400) as f64 => {
            Some("the next regular restore test is due")
        }
        _ if last.engine_version != backup.engine_version => {
            Some("the engine version changed since the last restore test")
        }
        _ => None,
    }
}

/// The copy to read: that in the storage whose last test is the longest ago.
pub fn choose_copy<'a>(
    backup: &'a Backup,
    newest_first: &[RestoreTestRecord],
) -> Option<&'a StoredCopy> {
    choose_copy_among(backup, newest_first, |_| true)
}

/// Like [`choose_copy`], but only among the copies that `is_allowed` selects.
pub fn choose_copy_among<'a>(
    backup: &'a Backup,
    newest_first: &[RestoreTestRecord],
    is_allowed: impl Fn(&StoredCopy) -> bool,
) -> Option<&'a StoredCopy> {
    let last_test_index = |copy: &StoredCopy| {
        newest_first
            .iter()
            .filter(|test| !test.is_about_wal)
            .position(|d| d.storage.as_ref().is_some_and(|(storage, _)| *storage == copy.storage))
    };
    // Prefer a storage that was never tested, then the one whose last test is the oldest.
    backup
        .copies
        .iter()
        .filter(|c| c.is_good() && is_allowed(c))
        .min_by_key(|c| last_test_index(c).map_or(0, |n| usize::MAX - n))
}

/// Why retention deletes nothing after a failed restore test.
pub fn describe_retention_freeze(failed: &RestoreTestRecord) -> String {
    let why = failed.reason.as_deref().unwrap_or("no reason given");
    format!(
        "no backup of this cluster is deleted until a restore test passes: the restore test of \
         backup {} at {} failed ({why}); test another backup with {}",
        failed.backup,
        failed.at,
        ActionKind::TestRestore.action()
    )
}

/// Whether a cluster needs a new backup after a failed restore test: there is no good or running
/// one since, and the last attempt is long enough ago.
pub fn needs_new_backup(now: Time, failed: &RestoreTestRecord, newest_first: &[Backup]) -> bool {
    const RETRY_SECONDS: f64 = 3600.0;
    let mut later_backups = newest_first.iter().take_while(|b| b.created_at >= failed.at);
    later_backups.all(|b| {
        b.status != BackupStatus::Running
            && !b.is_good()
            && now.seconds_since(b.created_at) >= RETRY_SECONDS
    })
}

/// Space that a restore test leaves free on the host.
const SPARE_BYTES: u64 = 512 << 20;

/// `None` if there is space for a second copy of the data; else a sentence that also names the last
/// passed test.
pub fn describe_space_shortage(
    now: Time,
    backup: &Backup,
    free: u64,
    newest_first: &[RestoreTestRecord],
) -> Option<String> {
    let data = backup.data_bytes.unwrap_or_default();
    // The restored data, a margin of a tenth, and the space that must stay free.
    let needed = data.saturating_add(data / 10).saturating_add(SPARE_BYTES);
    if free >= needed {
        return None;
    }
    let passed =
        newest_first.iter().find(|d| d.result == RestoreTestOutcome::Passed && d.at <= now);
    let age = passed.map_or("no restore test of this cluster has passed yet".into(), |d| {
        format!(
            "the last successful restore test was {} ago",
            pluralize(now.seconds_since(d.at) as i64 / 86_400, "day")
        )
    });
    Some(format!(
        "not enough disk space on the host: {needed} bytes are needed, but only {free} are free; {age}"
    ))
}

/// What one shard's restore test has found: its number, its checks, and its answers to the
/// assertions that name no key.
pub type ShardResult = (u32, Vec<Check>, BTreeMap<String, String>);

/// Merges the shards' checks into one of each name, which has the worst result and the details of
/// the shards with that result. Each assertion that all shards have answered is then evaluated on
/// their combined answers.
pub fn merge_shard_results(results: Vec<ShardResult>, assertions: &[Assertion]) -> Vec<Check> {
    let mut merged: Vec<Check> = vec![];
    for (number, checks, _) in &results {
        for check in checks {
            let detail = format!("shard {number}: {}", check.detail);
            match merged.iter_mut().find(|existing| existing.name == check.name) {
                None => merged.push(Check { detail, ..check.clone() }),
                Some(existing)
                    if (existing.ok, existing.failed()) == (check.ok, check.failed()) =>
                {
                    existing.detail += &format!("; {detail}");
                    existing.actions.extend(check.actions.clone());
                }
                Some(existing) if existing.ok || check.failed() => {
                    *existing = Check { detail, ..check.clone() }
                }
                Some(_) => {}
            }
        }
    }
    for assertion in assertions {
        let answers: Option<Vec<String>> = results
            .iter()
            .map(|(_, _, answers)| answers.get(assertion.name.as_str()).cloned())
            .collect();
        merged.extend(
            answers
                .map(|answers| assertion.expect.evaluate(&combine_results(&answers)))
                .map(|(ok, detail)| Check::new(&assertion.check_name(), ok, detail)),
        );
    }
    merged
}
