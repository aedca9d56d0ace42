//! Decides whether a backup is so different from the previous one that only a restore test can
//! clear it, and which backup in a storage is restored by default.
//!
//! Only numbers that both backups have are compared: a number that an engine cannot tell is
//! unknown, not 0. Backups before and after a restore are not compared, as the data was replaced:
//! the one that was restored takes their place.
//!
//! A *history* is like a timeline of PostgreSQL: whatever replaces the data begins a new one. A
//! *lineage* lists a cluster's histories, and the *live* one is the history in use.

use crate::backups::{
    damage,
    histories::{self, Descent},
};
use mainstay_drivers::{
    storage::{CONTROL_PLANE_KIND, DiscoveredBackup, WAL_KIND},
    test_results::{TEST_RESULTS_KIND, TestVerdict},
};
use mainstay_model::{
    BackupId, Error, ErrorCode, Result, Time,
    backup::{Backup, BackupKind, BackupMetadata},
    restore::{Restore, RestoreStatus},
};
use std::collections::BTreeMap;

/// The backup that a new one is compared with.
pub struct Baseline {
    pub backup: Backup,
    /// Whether it is the backup of the [`source_restore`], and not the [`baseline`]. It may then be
    /// of another cluster, and of another version.
    pub is_restored: bool,
}

/// Returns why a new backup is suspicious: it is incomplete, was read from unverified data, is less
/// than half as large as `previous`, was made by another version, or has less than half as many
/// keys, tables or rows.
pub fn suspicion_reason(
    data_bytes: u64,
    metadata: &BackupMetadata,
    previous: Option<&Baseline>,
) -> Option<String> {
    if !metadata.missing.is_empty() {
        return damage::describe_missing(metadata);
    }
    if metadata.is_unverified {
        return Some(unverified_reason(metadata));
    }
    let Baseline { backup: previous, is_restored } = previous?;
    let previous_metadata = previous.metadata.as_ref();
    // Different kinds of contents, such as with and without messages, cannot be compared.
    if previous_metadata.is_some_and(|other| other.contents != metadata.contents) {
        return None;
    }
    // If a new history has begun since `previous`, the two backups are compared only if it has
    // branched off with all the data of `previous`.
    let mut has_new_history = false;
    if !*is_restored && let Some(provenance) = &metadata.provenance {
        let previous_history = histories::history_number_of(&provenance.lineage, previous);
        if let Some(live) = provenance.lineage.live()
            && previous_history != Some(live.number)
        {
            let continues_previous = live.origin.is_some_and(|origin| {
                Some(origin.history) == previous_history && previous.data_as_of() <= origin.at
            });
            if !continues_previous {
                return None;
            }
            has_new_history = true;
        }
    }
    let size_reason = previous
        .data_bytes
        .filter(|_| {
            previous_metadata
                .is_none_or(|previous_metadata| are_sizes_comparable(metadata, previous_metadata))
        })
        .and_then(|before| size_drop_reason(data_bytes, before));
    let version_reason = || {
        // An upgrade or its undo explains another version.
        let is_explained = *is_restored || has_new_history;
        let version = &metadata.engine_version;
        let previous_version = &previous_metadata?.engine_version;
        let has_changed = !previous_version.is_empty() && previous_version != version;
        (has_changed && !is_explained)
            .then(|| format!("made by version {version}, the previous one by {previous_version}"))
    };
    size_reason.or_else(version_reason).or_else(|| count_drop_reason(metadata, previous_metadata?))
}

fn unverified_reason(metadata: &BackupMetadata) -> String {
    format!("it was read from {} before its rewind was verified", metadata.node)
}

/// The backup to compare with: the last good one, unless a restore has replaced the data since.
pub fn baseline(last_good: Option<Backup>, restores: &[Restore]) -> Option<Backup> {
    let replaced = |b: &Backup, r: &Restore| {
        let done = matches!(r.status, RestoreStatus::Completed | RestoreStatus::Undone);
        r.target == b.cluster && done && r.finished_at.is_none_or(|t| t >= b.created_at)
    };
    last_good.filter(|b| !restores.iter().any(|r| replaced(b, r)))
}

/// The restore that the data of a cluster comes from. `None` if the latest one was undone.
pub fn source_restore(restores: &[Restore]) -> Option<&Restore> {
    let finished = restores
        .iter()
        .filter(|r| matches!(r.status, RestoreStatus::Completed | RestoreStatus::Undone));
    finished.max_by_key(|r| r.finished_at).filter(|r| r.status == RestoreStatus::Completed)
}

pub use mainstay_model::backup::SIZE_CHECK;

/// The name of the key count of a store whose backups also have old revisions and free pages.
const REVISIONED_KEYS: &str = "keys.all";

/// Sizes are not comparable if both backups have [`REVISIONED_KEYS`]: a compaction shrinks such a
/// store without any loss, so only its keys are compared.
fn are_sizes_comparable(metadata: &BackupMetadata, previous_metadata: &BackupMetadata) -> bool {
    counts_with_prefix(metadata, REVISIONED_KEYS).is_empty()
        || counts_with_prefix(previous_metadata, REVISIONED_KEYS).is_empty()
}

fn size_drop_reason(bytes: u64, before: u64) -> Option<String> {
    let is_less_than_half = bytes.saturating_mul(2) < before;
    is_less_than_half.then(|| {
        format!("{bytes} bytes, less than half of the {before} bytes of the previous backup")
    })
}

/// A kind of count in a backup's metadata.
struct CountKind {
    prefix: &'static str,
    noun: &'static str,
    /// Whether a count that a backup lacks is 0. Otherwise it is unknown, and not compared.
    missing_is_zero: bool,
    /// A smaller total of the previous backup is not compared.
    min_total: u64,
}

/// Rows are estimated from statistics, which lag behind and differ between nodes. For a handful of
/// rows, they often say 0.
const MIN_ESTIMATED_ROWS: u64 = 20;

const COMPARED_COUNTS: [CountKind; 3] = [
    CountKind { prefix: "keys.", noun: "keys", missing_is_zero: true, min_total: 1 },
    CountKind { prefix: "tables.", noun: "tables", missing_is_zero: false, min_total: 1 },
    CountKind {
        prefix: "live_rows.",
        noun: "rows",
        missing_is_zero: false,
        min_total: MIN_ESTIMATED_ROWS,
    },
];

/// Describes the first of [`COMPARED_COUNTS`] whose total has fallen to less than half.
fn count_drop_reason(
    metadata: &BackupMetadata,
    previous_metadata: &BackupMetadata,
) -> Option<String> {
    COMPARED_COUNTS.iter().find_map(|CountKind { prefix, noun, missing_is_zero, min_total }| {
        let current_counts = counts_with_prefix(metadata, prefix);
        let previous_counts = counts_with_prefix(previous_metadata, prefix);
        let mut total = 0u64;
        let mut previous_total = 0u64;
        for (name, count) in &previous_counts {
            let current = current_counts.get(name).copied().or(missing_is_zero.then_some(0));
            let Some(current) = current else { continue };
            total = total.saturating_add(current);
            previous_total = previous_total.saturating_add(*count);
        }
        // The keys may have moved to a database that had none.
        let moved_counts = current_counts
            .iter()
            .filter(|(name, _)| *missing_is_zero && !previous_counts.contains_key(*name))
            .map(|(_, n)| n);
        let total = total.saturating_add(moved_counts.sum());
        let is_less_than_half = previous_total >= *min_total && total.saturating_mul(2) < previous_total;
        is_less_than_half.then(|| {
            format!("about {total} {noun}, less than half of the {previous_total} of the previous backup")
        })
    })
}

/// The counts whose names have this prefix. An exact count replaces the estimate of the same name.
fn counts_with_prefix<'a>(metadata: &'a BackupMetadata, prefix: &str) -> BTreeMap<&'a str, u64> {
    let all = metadata.estimates.iter().chain(&metadata.exact);
    all.filter(|(name, _)| name.starts_with(prefix))
        .map(|(name, count)| (name.as_str(), *count))
        .collect()
}

// ---- found in a storage ----

/// The suspicious backups among those found in a storage, oldest first: they failed a restore test,
/// or are much smaller than the previous backup that is not suspicious, and no restore test has
/// cleared them.
pub fn find_suspicious(backups: &[DiscoveredBackup]) -> BTreeMap<BackupId, String> {
    let mut doubts = BTreeMap::new();
    let mut baseline: Option<&DiscoveredBackup> = None;
    for backup in backups.iter().filter(|b| is_cluster_backup(b)) {
        baseline = baseline
            .filter(|previous| histories::lineage_of(previous) == histories::lineage_of(backup));
        let smaller = |previous: &DiscoveredBackup| {
            size_drop_reason(backup.data_bytes, previous.data_bytes)
                .filter(|_| are_sizes_comparable(&backup.facts, &previous.facts))
                .or_else(|| count_drop_reason(&backup.facts, &previous.facts))
        };
        let doubt = match &backup.tested {
            _ if !backup.facts.missing.is_empty() => damage::describe_missing(&backup.facts),
            Some(TestVerdict::Passed) => None,
            Some(TestVerdict::Damaged(why) | TestVerdict::Doubtful(why)) => Some(why.clone()),
            None if backup.facts.is_unverified => Some(unverified_reason(&backup.facts)),
            None => baseline
                .filter(|previous| previous.facts.contents == backup.facts.contents)
                .and_then(smaller),
        };
        match doubt {
            Some(why) => drop(doubts.insert(backup.backup.clone(), why)),
            None => baseline = Some(backup),
        }
        if has_kind(backup, BackupKind::PreRestore) {
            // The backups after it contain other data.
            baseline = None;
        }
    }
    doubts
}

fn is_cluster_backup(backup: &DiscoveredBackup) -> bool {
    backup.error.is_none()
        && ![CONTROL_PLANE_KIND, WAL_KIND, TEST_RESULTS_KIND].contains(&backup.kind.as_str())
}

fn has_kind(backup: &DiscoveredBackup, kind: BackupKind) -> bool {
    serde_json::from_value::<BackupKind>(backup.kind.clone().into()).is_ok_and(|k| k == kind)
}

/// The backup that is restored if the user names none.
#[derive(Debug, PartialEq)]
pub enum DefaultBackup<'a> {
    /// The latest complete one.
    Newest(&'a DiscoveredBackup),
    /// The latest one is suspicious: the user has to choose between it and an older one.
    NeedsChoice { newest: &'a DiscoveredBackup, why: String, older: &'a DiscoveredBackup },
}

/// Chooses among the complete backups that the live history descends from. `None` if there is none.
pub fn default_backup(backups: &[DiscoveredBackup]) -> Option<DefaultBackup<'_>> {
    let mut doubts = find_suspicious(backups);
    let mut complete: Vec<&DiscoveredBackup> =
        backups.iter().filter(|b| is_cluster_backup(b)).collect();
    let lineage =
        histories::lineage_of(histories::live_history_candidates(&complete).first().copied()?);
    let descent = Descent::new(lineage, None);
    let history =
        |b: &DiscoveredBackup| histories::history_number_in(lineage, Some(&b.facts), b.created_at);
    complete.retain(|b| {
        history(b).is_some_and(|n| descent.contains(n, histories::data_as_of(b), b.created_at))
    });
    complete.sort_by_key(|b| history(b));
    let newest = *complete.last()?;
    // The storage may not know yet of the restore that has followed a safety backup.
    let may_be_replaced = |b: &DiscoveredBackup| {
        has_kind(b, BackupKind::PreRestore)
            && histories::provenance(&b.facts).precedes_restore != Some(false)
            && history(b) == history(newest)
    };
    // A final backup counts only if it is the latest one.
    let is_set_aside = |b: &DiscoveredBackup| {
        may_be_replaced(b) || has_kind(b, BackupKind::Final) && b.backup != newest.backup
    };
    let is_sound = |b: &&&DiscoveredBackup| !doubts.contains_key(&b.backup);
    let newest_sound = complete
        .iter()
        .rev()
        .filter(is_sound)
        .find(|b| !is_set_aside(b))
        .or_else(|| complete.iter().rev().find(is_sound));
    let Some(older) = newest_sound.copied().filter(|b| b.backup != newest.backup) else {
        return Some(DefaultBackup::Newest(newest));
    };
    let why = doubts
        .remove(&newest.backup)
        .unwrap_or_else(|| "a restore may have replaced its data right after it".into());
    Some(DefaultBackup::NeedsChoice { newest, why, older })
}

const REPLAY_HINT: &str =
    "With point-in-time recovery, add --replay-wal for the writes after that backup";

/// The backup to restore, or an error that names both and says how to choose. A newer backup that
/// could not be checked is never skipped.
pub fn require_default_backup<'a>(
    backups: &'a [DiscoveredBackup],
    cluster: &str,
) -> Result<Option<&'a DiscoveredBackup>> {
    let complete: Vec<&DiscoveredBackup> =
        backups.iter().filter(|b| is_cluster_backup(b)).collect();
    let candidates = histories::live_history_candidates(&complete);
    if candidates.len() > 1 {
        let subject = format!("cluster {}", mainstay_model::error::sanitize(cluster));
        let question = histories::choose_history_error(&subject, &candidates);
        return Err(Error { message: format!("{}. {REPLAY_HINT}", question.message), ..question });
    }
    let (newest, why, older) = match default_backup(backups) {
        None => {
            backups.iter().rev().try_for_each(DiscoveredBackup::refuse_unchecked)?;
            return Ok(None);
        }
        Some(DefaultBackup::Newest(newest)) => {
            newest.refuse_newer_unchecked(backups)?;
            return Ok(Some(newest));
        }
        Some(DefaultBackup::NeedsChoice { newest, why, older }) => (newest, why, older),
    };
    older.refuse_newer_unchecked(backups.iter().filter(|b| b.created_at > newest.created_at))?;
    let whole_seconds = |at: Time| Time::from_micros(at.micros() / 1_000_000 * 1_000_000);
    let why = format!(
        "the latest backup of {}, {} from {}, may not be the right one: {why}. The latest earlier one without this problem is {} from \
         {}. Choose one of them with --backup {} or --backup {}. {REPLAY_HINT}",
        mainstay_model::error::sanitize(cluster),
        newest.backup,
        whole_seconds(newest.created_at),
        older.backup,
        whole_seconds(older.created_at),
        newest.backup,
        older.backup,
    );
    let choices = vec![newest.backup.to_string(), older.backup.to_string()];
    Err(Error { choices, ..Error::conflict(ErrorCode::ChooseBackup, why).with_field("backup") })
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{RestoreId, backup};
    use mainstay_testkit::backups::backup;

    fn facts(version: &str, keys: u64) -> BackupMetadata {
        BackupMetadata {
            engine_version: version.into(),
            exact: [("keys.db0".into(), keys)].into(),
            ..BackupMetadata::default()
        }
    }

    fn last_good(bytes: u64, metadata: BackupMetadata) -> Baseline {
        Baseline { backup: backup(bytes, metadata), is_restored: false }
    }

    #[test]
    fn half_the_size_half_the_keys_or_another_version() {
        let before = last_good(1000, facts("7.0", 100));
        assert_eq!(suspicion_reason(900, &facts("7.0", 90), Some(&before)), None);
        assert!(suspicion_reason(400, &facts("7.0", 90), Some(&before)).is_some());
        assert!(suspicion_reason(900, &facts("7.0", 0), Some(&before)).is_some());
        assert!(suspicion_reason(900, &facts("7.2", 100), Some(&before)).is_some());
        assert_eq!(suspicion_reason(1, &facts("7.0", 0), None), None);
        let other_kind = BackupMetadata { contents: Some("definitions".into()), ..facts("7.0", 0) };
        assert_eq!(suspicion_reason(1, &other_kind, Some(&before)), None);
        let restored = Baseline { is_restored: true, ..before };
        assert_eq!(suspicion_reason(900, &facts("7.2", 100), Some(&restored)), None);
        assert!(suspicion_reason(400, &facts("7.2", 100), Some(&restored)).is_some());
    }

    fn counted(exact: &[(&str, u64)], estimates: &[(&str, u64)]) -> BackupMetadata {
        let of = |all: &[(&str, u64)]| all.iter().map(|(k, v)| (k.to_string(), *v)).collect();
        BackupMetadata { exact: of(exact), estimates: of(estimates), ..BackupMetadata::default() }
    }

    #[test]
    fn what_is_unknown_is_not_none_and_nothing_is_counted_twice() {
        let whole = counted(
            &[("tables.shop", 4)],
            &[("live_rows.shop.public.a", 5000), ("live_rows.shop.public.b", 10)],
        );
        let has_dropped = |now: &BackupMetadata, previous_metadata: &BackupMetadata| {
            suspicion_reason(1, now, Some(&last_good(1, previous_metadata.clone()))).is_some()
        };
        assert!(!has_dropped(&counted(&[("tables.shop", 4)], &[]), &whole), "no statistics yet");
        assert!(!has_dropped(&counted(&[], &[("live_rows.shop.public.b", 9)]), &whole));
        assert!(has_dropped(
            &counted(&[], &[("live_rows.shop.public.a", 0), ("live_rows.shop.public.b", 10)]),
            &whole
        ));
        assert!(has_dropped(&counted(&[("tables.shop", 1)], &[]), &whole));
        // Earlier versions recorded 0 if PostgreSQL did not know the number.
        let earlier = |rows| {
            counted(&[("tables.shop", 4)], &[("rows.shop", rows), ("rows.shop.public.a", rows)])
        };
        assert!(!has_dropped(&earlier(0), &earlier(5000)));
        // The numbers of a busy server are estimates, those of a quiet one are exact too.
        let quiet = counted(&[("keys.db0", 100)], &[("keys.db0", 100)]);
        let busy = counted(&[], &[("keys.db0", 60)]);
        assert!(!has_dropped(&busy, &quiet));
        assert!(has_dropped(&counted(&[], &[]), &quiet));
        assert!(
            !has_dropped(&counted(&[], &[("keys.db1", 100)]), &quiet),
            "moved to another database"
        );
    }

    #[test]
    fn only_the_estimate_of_a_few_rows_may_fall_to_zero() {
        let is_suspicious = |name: &str, before: u64| {
            let previous = last_good(1, counted(&[], &[(name, before)]));
            suspicion_reason(1, &counted(&[], &[(name, 0)]), Some(&previous)).is_some()
        };
        assert!(!is_suspicious("live_rows.shop.a", 2));
        assert!(is_suspicious("live_rows.shop.a", 20));
        assert!(is_suspicious("tables.shop", 1));
        assert!(is_suspicious("keys.db0", 2));
    }

    #[test]
    fn a_compaction_is_not_suspicious_but_a_loss_of_keys_is() {
        let keys = |count| counted(&[], &[(REVISIONED_KEYS, count)]);
        let full = last_good(1000, keys(100));
        assert_eq!(suspicion_reason(10, &keys(100), Some(&full)), None);
        assert!(suspicion_reason(10, &keys(10), Some(&full)).is_some());
        let stored = [1000, 10]
            .map(|bytes| DiscoveredBackup { facts: keys(100), ..backups(bytes, "1", None) });
        assert!(find_suspicious(&stored).is_empty());
    }

    #[test]
    fn across_a_restore_nothing_is_measured() {
        let made = |at, kind| Backup { created_at: Time(at), kind, ..backup(1, facts("1", 1)) };
        let last = made(10, backup::BackupKind::Scheduled);
        let restore = |at, status| Restore {
            id: RestoreId::new(),
            project: last.project.clone(),
            backup: last.id.clone(),
            target: last.cluster.clone(),
            target_name: "abc".into(),
            in_place: true,
            status,
            started_at: Time(at),
            finished_at: Some(Time(at)),
            previous_label: None,
            previous_node: None,
            previous_voters: vec![],
            previous_backup: None,
            previous_until: None,
            differences: vec![],
            undoes: None,
            skipped_safety_backup: false,
            safety_backup: None,
            error: None,
            until: None,
            error_actions: vec![],
        };
        let by = |restores: &[Restore]| baseline(Some(last.clone()), restores).is_some();
        assert!(by(&[]));
        assert!(by(&[restore(9, RestoreStatus::Completed)]));
        assert!(by(&[restore(11, RestoreStatus::Failed)]));
        assert!(!by(&[restore(11, RestoreStatus::Completed)]));
        assert!(!by(&[restore(11, RestoreStatus::Undone)]));
        assert!(baseline(Some(made(10, backup::BackupKind::PreRestore)), &[]).is_some());

        let first = restore(11, RestoreStatus::Completed);
        let second = restore(12, RestoreStatus::Completed);
        assert_eq!(
            source_restore(&[first.clone(), second.clone(), restore(13, RestoreStatus::Failed)]),
            Some(&second)
        );
        assert_eq!(
            source_restore(&[first, restore(12, RestoreStatus::Undone)]),
            None,
            "what was there before is unknown"
        );
    }

    fn backups(bytes: u64, version: &str, error: Option<&str>) -> DiscoveredBackup {
        DiscoveredBackup {
            snapshot: "s".into(),
            backup: BackupId::new(),
            kind: "scheduled".into(),
            description: String::new(),
            created_at: Time(0),
            data_bytes: bytes,
            facts: facts(version, 0),
            error: error.map(Into::into),
            unchecked: false,
            tested: None,
        }
    }

    /// The ID of the latest backup, and of the one that is proposed instead.
    fn asks(all: &[DiscoveredBackup]) -> Option<(&BackupId, &BackupId)> {
        match default_backup(all) {
            Some(DefaultBackup::NeedsChoice { newest, older, .. }) => {
                Some((&newest.backup, &older.backup))
            }
            _ => None,
        }
    }

    #[test]
    fn an_older_one_is_never_taken_by_itself() {
        let control_plane =
            DiscoveredBackup { kind: CONTROL_PLANE_KIND.into(), ..backups(1, "1", None) };
        let mut all = vec![
            backups(1000, "7.0", None),
            backups(900, "7.2", None),
            backups(2000, "7.2", Some("torn")),
            backups(300, "7.2", None),
            backups(350, "7.2", None),
            control_plane,
        ];
        assert_eq!(asks(&all), Some((&all[4].backup, &all[1].backup)));
        assert_eq!(find_suspicious(&all).len(), 2);
        let refused = require_default_backup(&all, "shop").unwrap_err();
        assert_eq!(refused.choices, [all[4].backup.to_string(), all[1].backup.to_string()]);
        assert!(
            refused.choices.iter().all(|id| refused.message.contains(&format!("--backup {id}"))),
            "{refused}"
        );
        assert!(refused.message.contains("less than half of the 900 bytes"), "{refused}");
        // A passed restore test clears the backup, and later ones are compared with it.
        all[3].tested = Some(TestVerdict::Passed);
        assert_eq!(default_backup(&all), Some(DefaultBackup::Newest(&all[4])));
        all[4].tested = Some(TestVerdict::Damaged("no table".into()));
        assert_eq!(asks(&all), Some((&all[4].backup, &all[3].backup)));
        assert_eq!(
            default_backup(&all[4..]),
            Some(DefaultBackup::Newest(&all[4])),
            "there is no other"
        );
        assert_eq!(default_backup(&[]), None);
    }

    #[test]
    fn what_a_restore_replaced_does_not_come_back_by_itself() {
        let of =
            |kind: &str, bytes| DiscoveredBackup { kind: kind.into(), ..backups(bytes, "1", None) };
        let all = [of("manual", 100), of("pre_restore", 1000), of("manual", 100)];
        assert_eq!(
            default_backup(&all),
            Some(DefaultBackup::Newest(&all[2])),
            "it is measured by nothing"
        );
        assert_eq!(
            asks(&all[..2]),
            Some((&all[1].backup, &all[0].backup)),
            "lost right after the restore"
        );
        assert_eq!(
            default_backup(&all[1..2]),
            Some(DefaultBackup::Newest(&all[1])),
            "there is no other"
        );
        let mut before_deletion = of("pre_restore", 100);
        before_deletion.facts.provenance.get_or_insert_default().precedes_restore = Some(false);
        let unreplaced = [of("manual", 100), before_deletion];
        assert_eq!(default_backup(&unreplaced), Some(DefaultBackup::Newest(&unreplaced[1])));
        let shrunk = [of("manual", 900), of("final", 1000), of("manual", 100)];
        assert_eq!(asks(&shrunk), Some((&shrunk[2].backup, &shrunk[0].backup)));
        assert_eq!(
            default_backup(&shrunk[..2]),
            Some(DefaultBackup::Newest(&shrunk[1])),
            "the cluster's last word"
        );
        assert_eq!(
            asks(&shrunk[1..]),
            Some((&shrunk[2].backup, &shrunk[1].backup)),
            "where nothing else is left"
        );
    }

    #[test]
    fn a_newer_backup_that_could_not_be_checked_is_not_skipped() {
        let good =
            |at, bytes| DiscoveredBackup { created_at: Time(at), ..backups(bytes, "1", None) };
        let damaged =
            |at| DiscoveredBackup { created_at: Time(at), ..backups(0, "1", Some("no answer")) };
        let unchecked = |at| DiscoveredBackup { unchecked: true, ..damaged(at) };
        for all in [vec![good(1, 900), unchecked(3)], vec![good(1, 900), good(2, 9), unchecked(3)]]
        {
            let refused = require_default_backup(&all, "shop").unwrap_err();
            let hint = format!("try again, or choose an older one with --backup {}", all[0].backup);
            assert!(refused.is_transient() && refused.message.ends_with(&hint), "{refused}");
        }
        assert!(require_default_backup(&[unchecked(1)], "shop").unwrap_err().is_transient());
        let all = [unchecked(1), good(2, 900), damaged(3)];
        assert_eq!(require_default_backup(&all, "shop").unwrap(), Some(&all[1]));
    }
}
