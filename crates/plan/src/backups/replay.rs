//! Decides which WAL is replayed in the background, and what a replay proves about the recovery
//! window.
//!
//! The results belong to the *base*, the backup that the WAL was replayed onto: WAL that fails on
//! one backup may work on a later one.

#[cfg(test)]
mod tests;

use crate::backups::pitr::{self, consistent_at};
use mainstay_model::{
    ActionKind, BackupId, ClusterName, Message, Time,
    backup::Backup,
    restore_test::{REPLAY_CHECK, RestoreTestOutcome, RestoreTestRecord},
    wal::{ReplayFailure, WalPart, WalProgress},
};

const DAY_SECONDS: f64 = 86_400.0;
/// Older WAL is not replayed any more, so that a backlog does not make each test longer.
const LOOK_BACK_DAYS: i64 = 2;
/// The pause after a replay is this many times as long as the replay.
const PAUSE_FACTOR: f64 = 50.0;
/// The longest pause after replays that could not run.
const MAX_RETRY_DAYS: usize = 7;

/// A replay that failed in the WAL before it reached its target.
#[derive(Debug, Clone)]
pub struct FailedReplay {
    /// The target time of the replay.
    pub until: Time,
    /// The last moment before the transaction that failed, if the engine knows it.
    pub last_good: Option<Time>,
    /// Whether only this backup does not fit the WAL, so that older ones are not affected.
    pub is_about_base: bool,
    pub reason: String,
}

// ---- recording results ----

/// Records that the WAL was replayed onto `base` up to `end`.
pub fn record_success(base: &mut Backup, end: WalProgress) {
    let replay = &mut base.replay;
    replay.failure.take_if(|failure| failure.fails_at <= end.at);
    if let Some(failure) = &mut replay.failure {
        failure.last_good = failure.last_good.max(end.at);
    }
    if replay.reached.as_ref().is_none_or(|reached| reached.at <= end.at) {
        replay.reached = Some(end);
    }
}

/// Returns the backups whose window ends because of this failure: its base, and the older ones,
/// which need the same WAL. A newer backup may already have what the WAL lacks.
pub fn record_failure(
    backups: &[Backup],
    parts: &[WalPart],
    id: &BackupId,
    failed: &FailedReplay,
    now: Time,
) -> Vec<Backup> {
    let Some(base) = backups.iter().find(|backup| backup.id == *id) else { return vec![] };
    let Some(start) = consistent_at(base) else { return vec![] };
    // If the engine did not locate the failure, all that is known is that the target fails.
    let located = failed.last_good.filter(|at| *at < failed.until);
    let fails_at = located.map_or(failed.until, moment_after);
    let reached = |backup: &Backup| backup.replay.reached.as_ref().map(|end| end.at);
    // The time before the failure that an earlier replay onto the backup has reached.
    let proven = |backup: &Backup| reached(backup).filter(|at| *at < fails_at);
    let last_good = located.or(proven(base)).unwrap_or(start);
    let stretches = pitr::stretches(parts);
    let needs_same_wal = |other: &Backup| {
        !failed.is_about_base
            && consistent_at(other) < Some(start)
            && reached(other) < Some(fails_at)
            && stretches.iter().any(|wal| wal.continues(base) && wal.continues(other))
    };
    let mut changed = vec![];
    for backup in backups.iter().filter(|backup| backup.id == *id || needs_same_wal(backup)) {
        let is_base = backup.id == *id;
        let last_good = proven(backup).map_or(last_good, |at| at.max(last_good));
        // Keep a recorded failure that is no later, unless the base now has a later good moment.
        let is_known = backup.replay.failure.as_ref().is_some_and(|known| {
            known.fails_at <= fails_at && (!is_base || known.last_good >= last_good)
        });
        if is_known {
            continue;
        }
        let mut backup = backup.clone();
        let reason = failed.reason.clone();
        backup.replay.failure = Some(ReplayFailure { last_good, fails_at, found_at: now, reason });
        if is_base {
            // Only the time is known, not the WAL position.
            backup.replay.reached =
                (last_good > start).then_some(WalProgress { bytes: 0, at: last_good });
        }
        changed.push(backup);
    }
    changed
}

fn moment_after(at: Time) -> Time {
    Time(at.micros() + 1)
}

// ---- showing results ----

/// The failures that have left a gap, oldest first. The others are covered by another backup.
pub fn gaps<'a>(bases: &'a [Backup], parts: &[WalPart]) -> Vec<&'a ReplayFailure> {
    let windows = pitr::recovery_windows(bases, parts);
    let is_covered = |at: Time| windows.iter().any(|span| (span.from..=span.to).contains(&at));
    let good = bases.iter().filter(|base| base.is_good());
    let mut failures: Vec<_> = good.filter_map(|base| base.replay.failure.as_ref()).collect();
    failures.retain(|failure| !is_covered(moment_after(failure.last_good)));
    failures.sort_by_key(|failure| failure.last_good);
    failures.dedup_by_key(|failure| failure.last_good);
    failures
}

/// The latest moment that a replay has reached.
pub fn replayed_to(bases: &[Backup]) -> Option<Time> {
    let good = bases.iter().filter(|base| base.is_good());
    good.filter_map(|base| Some(base.replay.reached.as_ref()?.at)).max()
}

/// The text of the alert about the latest gap. The alert ends when a new window has begun, and
/// either a replay has worked in that window or a day has passed.
pub fn describe_gap(
    cluster: &ClusterName,
    bases: &[Backup],
    parts: &[WalPart],
    now: Time,
) -> Option<Message> {
    let failure = *gaps(bases, parts).last()?;
    let windows = pitr::recovery_windows(bases, parts);
    let next = windows.iter().find(|span| span.from > failure.last_good);
    let show = ActionKind::ShowPitr.on(cluster);
    let start = format!(
        "the WAL archive of cluster {cluster} cannot be replayed past {}",
        failure.last_good
    );
    let advice = format!("{show} shows the error; remove its cause, or more gaps will follow");
    let Some(next) = next else {
        let back_up = ActionKind::BackUp.on(cluster);
        let text = format!(
            "{start}, so no later moment can be restored. Mainstay makes a backup that starts a \
             new recovery window; if none appears, run {back_up}. {advice}"
        );
        return Some(Message::new(text, [back_up, show]));
    };
    let is_proven = replayed_to(bases) > Some(next.from);
    let is_recent = now.seconds_since(failure.found_at) < DAY_SECONDS;
    let text = format!("{start}. A new recovery window starts at {}. {advice}", next.from);
    (is_recent && !is_proven).then(|| Message::new(text, [show]))
}

// ---- replaying in the background ----

/// Whether the pause after the cluster's last replay is over. It lasts a day, and longer if the
/// replay was slow or could not run repeatedly. There is no pause after a first failure, because
/// the next backup that needs the same WAL is then in doubt.
pub fn is_due(now: Time, newest_first: &[RestoreTestRecord]) -> bool {
    let replays = past_replays(now, newest_first);
    let Some((last, earlier)) = replays.split_first() else { return true };
    let has_failed = |test: &RestoreTestRecord| test.result == RestoreTestOutcome::Failed;
    let has_failed_before = earlier.first().is_some_and(|test| has_failed(test));
    if last.is_about_wal && has_failed(last) && !has_failed_before {
        return true;
    }
    let not_done = replays.iter().take_while(|test| test.result == RestoreTestOutcome::NotDone);
    let days = not_done.count().clamp(1, MAX_RETRY_DAYS);
    let seconds = replays.iter().find_map(|test| test.seconds).unwrap_or_default();
    now.seconds_since(last.at) >= (days as f64 * DAY_SECONDS).max(PAUSE_FACTOR * seconds)
}

/// The restore tests that have replayed WAL, or were meant to.
fn past_replays(now: Time, tests: &[RestoreTestRecord]) -> Vec<&RestoreTestRecord> {
    let has_replayed = |test: &&RestoreTestRecord| {
        test.is_about_wal || test.checks.iter().any(|check| check.name == REPLAY_CHECK)
    };
    // Tests with a date in the future were recorded with a wrong clock.
    tests.iter().filter(|test| test.at <= now).filter(has_replayed).collect()
}

/// The text of the alert about replays that still could not run after a day. It ends with the next
/// replay that runs, or when none is tried any more because there is no new WAL.
pub fn describe_unchecked(
    cluster: &ClusterName,
    now: Time,
    newest_first: &[RestoreTestRecord],
) -> Option<Message> {
    let replays = past_replays(now, newest_first);
    let not_done = replays.iter().take_while(|test| test.result == RestoreTestOutcome::NotDone);
    let first = not_done.last()?;
    let last = replays.first()?;
    let has_lasted = last.at.seconds_since(first.at) >= DAY_SECONDS;
    let is_still_tried = now.seconds_since(last.at) < (MAX_RETRY_DAYS + 1) as f64 * DAY_SECONDS;
    let why = last.reason.as_deref().unwrap_or("no reason was recorded");
    let test = ActionKind::TestRestore.on(cluster);
    let text = format!(
        "the recovery window of cluster {cluster} is not proven, because no restore test could \
         replay its WAL archive since {}: {why}. Remove the cause, and run {test}",
        first.at
    );
    (has_lasted && is_still_tried).then(|| Message::new(text, [test]))
}

/// The backups that a restore would use for a recent moment that no replay has reached, oldest
/// first. Each comes with the size of all WAL after it.
pub fn untested_bases<'a>(
    now: Time,
    bases: &'a [Backup],
    parts: &[WalPart],
) -> Vec<(&'a Backup, u64)> {
    let stretches = pitr::stretches(parts);
    let mut windows = vec![];
    for base in bases.iter().filter(|base| base.is_good()) {
        windows.extend(pitr::longest_stretch(&stretches, base).map(|wal| (base, wal)));
    }
    windows.sort_by_key(|(base, _)| consistent_at(base));
    let mut untested = vec![];
    for (index, (base, wal)) in windows.iter().enumerate() {
        let next_start = windows.get(index + 1).and_then(|(next, _)| consistent_at(next));
        // Restores use this base until the next base takes over, or until its WAL ends.
        let needed = next_start.map_or(wal.until, |start| start.min(wal.until));
        // Whether a replay onto this base or an older one has already got that far.
        let has_covered = |other: &Backup| {
            other.replay.reached.as_ref().is_some_and(|reached| {
                let has_all_wal =
                    Some(reached.at) >= consistent_at(base) && reached.bytes >= wal.to;
                consistent_at(other) <= consistent_at(base) && (reached.at >= needed || has_all_wal)
            })
        };
        let stop = base.metadata.as_ref().and_then(|metadata| metadata.stop.as_ref());
        let stop = stop.map_or(0, |position| position.bytes);
        let has_recent_wal = stop < wal.to && needed > now.plus_days(-LOOK_BACK_DAYS);
        if has_recent_wal && base.replay.failure.is_none() && !bases.iter().any(has_covered) {
            let later_parts = wal.parts.iter().filter(|part| part.to > stop);
            untested.push((*base, later_parts.map(|part| part.bytes).sum()));
        }
    }
    untested
}
