//! Computes to which points in time a cluster can be restored, from its backups and the parts of
//! its WAL archive.
//!
//! A recovery window starts when a good backup became consistent, and lasts as long as the WAL
//! after it has no gap in one storage, and is not known to fail in a replay. A restore to a point in
//! time needs the latest backup before it, and the WAL in between.
//!
//! A *part* is one stored piece of the archive. A *chain* is one uninterrupted run of archiving. A
//! *stretch* is a series of parts without a gap, and a *base* is a backup that WAL is replayed
//! onto.

#[cfg(test)]
pub(crate) mod tests;

use mainstay_model::{
    ActionKind, BackupId, Error, ErrorCode, Result, StorageId, Time,
    backup::{Backup, BackupStatus, Verification},
    cluster::{Cluster, DesiredState},
    history::HistoryCause,
    wal::{WalArchiveState, WalChain, WalPart},
};
use serde::Serialize;
use std::collections::BTreeSet;

/// Consecutive parts without a gap, from one storage and chain, oldest first.
#[derive(Debug, Clone, PartialEq)]
pub struct Stretch<'a> {
    pub storage: &'a StorageId,
    pub chain: &'a str,
    pub parts: Vec<&'a WalPart>,
    /// The WAL positions of the start and the end, in bytes.
    pub from: u64,
    pub to: u64,
    /// All writes until this time are included.
    pub until: Time,
}

/// A recovery window: the cluster can be restored to any time in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Span {
    pub from: Time,
    pub to: Time,
}

/// Joins the undamaged parts into stretches, ordered by storage, chain and WAL position.
pub fn stretches(parts: &[WalPart]) -> Vec<Stretch<'_>> {
    let mut sorted: Vec<&WalPart> = parts.iter().filter(|p| p.damage.is_none()).collect();
    // A chain's ID sorts by its start. Of the same chain, a longer part comes after the shorter one
    // that it replaces.
    sorted.sort_by(|a, b| {
        (&a.storage, &a.chain_id, a.from, a.to).cmp(&(&b.storage, &b.chain_id, b.from, b.to))
    });
    let mut result: Vec<Stretch<'_>> = Vec::new();
    for part in sorted {
        match result.last_mut() {
            // A part that ends within the stretch is left out. Its last WAL file is incomplete,
            // and must not replace the same file of a part that goes further.
            Some(last)
                if last.storage == &part.storage
                    && last.chain == part.chain_id
                    && part.to < last.to => {}
            // A part that adjoins or overlaps the stretch extends it.
            Some(last)
                if last.storage == &part.storage
                    && last.chain == part.chain_id
                    && part.from <= last.to =>
            {
                last.parts.push(part);
                last.to = last.to.max(part.to);
                last.until = last.until.max(part.until);
            }
            _ => result.push(Stretch {
                storage: &part.storage,
                chain: &part.chain_id,
                parts: vec![part],
                from: part.from,
                to: part.to,
                until: part.until,
            }),
        }
    }
    result
}

/// Returns the parts of another storage that cover all WAL of a damaged part, if there are such
/// parts. The list is empty if the damaged part's own storage still covers it.
pub fn replacement_parts<'a>(parts: &'a [WalPart], damaged: &WalPart) -> Option<Vec<&'a WalPart>> {
    let mut covering = stretches(parts);
    covering
        .retain(|s| s.chain == damaged.chain_id && s.from <= damaged.from && s.to >= damaged.to);
    if covering.iter().any(|s| *s.storage == damaged.storage) {
        return Some(vec![]);
    }
    let source = &covering.first()?.parts;
    let first = source.iter().rposition(|p| p.from <= damaged.from)?;
    let last = source.iter().position(|p| p.to >= damaged.to)?;
    Some(source[first.min(last)..=last].to_vec())
}

/// Cuts the timeline off the `history` of a WAL position, which is `SYSTEM_ID/TIMELINE` or only an
/// id. A promotion does not change what remains.
fn system_id(history: &str) -> &str {
    history.split_once('/').map_or(history, |(system_id, _)| system_id)
}

/// When the backup became consistent. Earlier points in time are not possible.
pub fn consistent_at(base: &Backup) -> Option<Time> {
    base.metadata.as_ref().and_then(|f| f.stopped_at).or(base.finished_at)
}

/// Returns a later `until` for a part whose WAL goes past the end of a backup: the time of that
/// end. `None` if the part's own time is late enough.
///
/// A part's time is taken before its position is read. So it can have writes from after the end of
/// a backup, and yet an earlier time, which would keep them from being replayed.
pub fn end_past_backups(part: &WalPart, backups: &[Backup]) -> Option<Time> {
    let end_of = |base: &Backup| {
        // One shard's writes say nothing about the time that the others have reached.
        let metadata = base.metadata.as_ref().filter(|metadata| metadata.shards.is_empty())?;
        let stop = metadata.stop.as_ref()?;
        let is_passed = stop.history == part.history && (part.from..part.to).contains(&stop.bytes);
        let is_earlier = is_made_during(base, part) && base.created_at <= part.stored_at;
        if is_passed && is_earlier { metadata.stopped_at } else { None }
    };
    backups.iter().filter_map(end_of).max().filter(|end| *end > part.until)
}

/// Whether the part's chain had begun when the backup was made, and on the same machine. The
/// machine that a recovery has replaced may go on with its chain, at the same positions.
fn is_made_during(base: &Backup, part: &WalPart) -> bool {
    let provenance = base.metadata.as_ref().and_then(|metadata| metadata.provenance.as_ref());
    let histories = provenance.map_or(&[][..], |made| made.lineage.histories());
    let recovery = histories.iter().rfind(|history| history.cause == HistoryCause::Recovery);
    // A chain that was found in a storage has a rounded start.
    let latest_start = part.chain_started_at.plus_seconds(1);
    base.created_at >= part.chain_started_at
        && recovery.is_none_or(|recovery| recovery.began_at <= latest_start)
}

impl Stretch<'_> {
    /// Whether the WAL continues from the end of this backup.
    pub fn continues(&self, base: &Backup) -> bool {
        let Some(stop) = base.metadata.as_ref().and_then(|f| f.stop.as_ref()) else { return false };
        let Some(first) = self.parts.first() else { return false };
        let contains_stop = system_id(&stop.history) == system_id(&first.history)
            && (self.from..=self.to).contains(&stop.bytes);
        contains_stop && is_made_during(base, first) && base.created_at <= self.until
    }

    /// The last moment that this WAL can restore from the backup, if it leads anywhere.
    pub fn end_for(&self, base: &Backup) -> Option<Time> {
        match &base.replay.failure {
            _ if !self.continues(base) => None,
            None => Some(self.until),
            Some(failure) if Some(failure.last_good) <= consistent_at(base) => None,
            Some(failure) => Some(self.until.min(failure.last_good)),
        }
    }

    /// Whether the WAL of the current chain will continue from this backup, which may end after the
    /// last stored WAL.
    fn will_continue(&self, base: &Backup) -> bool {
        let Some(stop) = base.metadata.as_ref().and_then(|f| f.stop.as_ref()) else { return false };
        let Some(first) = self.parts.first() else { return false };
        system_id(&stop.history) == system_id(&first.history)
            && self.from <= stop.bytes
            && base.replay.failure.is_none()
            && is_made_during(base, first)
    }

    /// The parts from the end of the backup to `until`, and one more: writes of that last moment
    /// may be in the next part.
    fn parts_to_replay(&self, base: &Backup, until: Time) -> Vec<WalPart> {
        const LATE_SECONDS: i64 = 1;
        let stop = base.metadata.as_ref().and_then(|f| f.stop.as_ref()).map_or(0, |p| p.bytes);
        let from = self.parts.iter().rposition(|p| p.from <= stop).unwrap_or(0);
        let enough = until.plus_seconds(LATE_SECONDS);
        let to = self
            .parts
            .iter()
            .position(|p| p.until > enough)
            .unwrap_or(self.parts.len().saturating_sub(1));
        self.parts[from..=to.max(from)].iter().map(|p| (*p).clone()).collect()
    }
}

/// The recovery windows, oldest first, with gaps in between.
pub fn recovery_windows(bases: &[Backup], parts: &[WalPart]) -> Vec<Span> {
    let stretches = stretches(parts);
    let mut unmerged: Vec<Span> = Vec::new();
    for base in bases.iter().filter(|b| b.is_good()) {
        let Some(from) = consistent_at(base) else { continue };
        let ends = stretches.iter().filter_map(|s| s.end_for(base));
        unmerged.extend(ends.filter(|to| *to > from).map(|to| Span { from, to }));
    }
    unmerged.sort_by_key(|s| (s.from, s.to));
    let mut merged: Vec<Span> = Vec::new();
    for span in unmerged {
        match merged.last_mut() {
            Some(last) if span.from <= last.to => last.to = last.to.max(span.to),
            _ => merged.push(span),
        }
    }
    merged
}

/// The backups with which a recovery window starts.
pub fn first_base_backups(bases: &[Backup], parts: &[WalPart]) -> BTreeSet<BackupId> {
    let starts: BTreeSet<Time> =
        recovery_windows(bases, parts).iter().map(|span| span.from).collect();
    bases
        .iter()
        .filter(|b| consistent_at(b).is_some_and(|at| starts.contains(&at)))
        .map(|b| b.id.clone())
        .collect()
}

/// The gaps between the windows.
pub fn gaps(spans: &[Span]) -> Vec<Span> {
    spans.windows(2).map(|pair| Span { from: pair[0].to, to: pair[1].from }).collect()
}

/// Whether the latest WAL in this storage has no restorable base backup. `None` if the storage has
/// no WAL yet.
pub fn lacks_base(bases: &[Backup], parts: &[WalPart], storage: &StorageId) -> Option<bool> {
    let stretches = stretches(parts);
    let newest = stretches.iter().filter(|s| s.storage == storage).max_by_key(|s| s.until)?;
    let fits = |b: &&Backup| newest.will_continue(b) && b.is_restorable();
    Some(!bases.iter().any(|b| fits(&b)))
}

/// Whether the chain has just begun: none of its WAL is stored yet, and no backup was made since.
pub fn awaits_first_base(bases: &[Backup], parts: &[WalPart], chain: &WalChain) -> bool {
    parts.iter().all(|part| part.chain_id != chain.id)
        && !bases.iter().any(|base| base.is_restorable() && base.created_at >= chain.started_at)
}

/// Returns the newest base backup of the storage's latest WAL, unless the storage has a copy of
/// such a backup or is receiving one.
pub fn base_to_copy<'a>(
    bases: &'a [Backup],
    parts: &[WalPart],
    storage: &StorageId,
) -> Option<&'a Backup> {
    let stretches = stretches(parts);
    let newest = stretches.iter().filter(|s| s.storage == storage).max_by_key(|s| s.until)?;
    let fitting = || bases.iter().filter(|b| b.is_good() && newest.will_continue(b));
    let has_copy_in_storage = |b: &Backup| {
        b.copies
            .iter()
            .any(|c| c.storage == *storage && (c.is_good() || c.status == BackupStatus::Running))
    };
    if fitting().any(has_copy_in_storage) {
        return None;
    }
    fitting().max_by_key(|b| b.created_at)
}

/// A suspicious backup that would start a window if a restore test cleared it.
pub fn suspicious_base<'a>(bases: &'a [Backup], parts: &[WalPart]) -> Option<&'a Backup> {
    let stretches = stretches(parts);
    let newest = stretches.iter().max_by_key(|s| s.until)?;
    let fitting =
        |b: &&Backup| newest.continues(b) && b.replay.failure.is_none() && b.is_restorable();
    let newest_base = bases.iter().filter(fitting).max_by_key(|b| b.created_at)?;
    // Another test would not help if this backup has had one, or if a good backup fits too.
    let is_decided =
        newest_base.restore_test.is_some() || bases.iter().filter(fitting).any(Backup::is_good);
    (newest_base.verification == Verification::Suspicious && !is_decided).then_some(newest_base)
}

/// Whether the current chain of the archive continues from this backup. Before the first WAL of the
/// chain is stored, its time decides.
fn is_base(base: &Backup, stretches: &[Stretch<'_>], chain: &WalChain) -> bool {
    match stretches.iter().filter(|s| s.chain == chain.id).max_by_key(|s| s.until) {
        Some(newest) => newest.will_continue(base),
        None => base.created_at >= chain.started_at,
    }
}

/// Whether `until` can be restored as soon as the newest WAL is archived. `chain` is `None` if
/// nothing is archived any more.
fn will_reach(bases: &[Backup], parts: &[WalPart], chain: Option<&WalChain>, until: Time) -> bool {
    let (Some(chain), stretches) = (chain, stretches(parts)) else { return false };
    let before = |b: &&Backup| b.is_good() && consistent_at(b).is_some_and(|at| at <= until);
    bases.iter().filter(before).any(|b| is_base(b, &stretches, chain))
}

/// Why the latest moments cannot be restored yet, and when that changes. `None` if they can.
pub fn describe_pending_window(
    bases: &[Backup],
    parts: &[WalPart],
    chain: Option<&WalChain>,
) -> Option<String> {
    const AFTER_NEXT_BACKUP: &str = "the recovery window starts with the next good backup, which Mainstay makes by itself within minutes";
    let Some(chain) = chain else { return Some(AFTER_NEXT_BACKUP.into()) };
    let stretches = stretches(parts);
    let chain_bases: Vec<&Backup> =
        bases.iter().filter(|b| is_base(b, &stretches, chain)).collect();
    let starts_window = |s: &Stretch<'_>| {
        s.chain == chain.id
            && chain_bases
                .iter()
                .any(|b| b.is_good() && s.continues(b) && consistent_at(b) < Some(s.until))
    };
    if stretches.iter().any(starts_window) {
        return None;
    }
    let running =
        |b: &Backup| b.status == BackupStatus::Running && b.created_at >= chain.started_at;
    Some(if chain_bases.iter().any(|b| b.is_good()) {
        "the base backup is ready; the recovery window starts in some seconds, when the WAL after it is archived".into()
    } else if bases.iter().any(running) {
        "the recovery window starts when the running backup is complete".into()
    } else if let Some(doubtful) = chain_bases.iter().find(|b| b.is_restorable()) {
        format!(
            "backup {} is suspicious; the recovery window starts if its restore test succeeds",
            doubtful.id
        )
    } else {
        AFTER_NEXT_BACKUP.into()
    })
}

/// What a restore to a point in time needs.
#[derive(Debug, Clone, PartialEq)]
pub struct RecoverySource {
    pub base: Backup,
    /// The storage to read the WAL from.
    pub storage: StorageId,
    pub parts: Vec<WalPart>,
}

/// The latest backup before `until`, or the given one, and the WAL after it. `chain` is the current
/// one of the archive.
pub fn choose_source(
    bases: &[Backup],
    parts: &[WalPart],
    requested: Option<&Backup>,
    chain: Option<&WalChain>,
    until: Time,
    now: Time,
) -> Result<RecoverySource> {
    let refuse = |code: ErrorCode, why: String| Err(Error::invalid("until", why).with_code(code));
    if until > now {
        return refuse(
            ErrorCode::UntilInFuture,
            format!("{until} is in the future; the current time is {now}"),
        );
    }
    if let Some(base) = requested {
        validate_base(base, until)?;
    }
    let stretches = stretches(parts);
    let candidates = bases.iter().filter(|b| b.is_good() && requested.is_none_or(|n| n.id == b.id));
    // Whoever names a backup may also try the moments that are not known to fail.
    let is_before_failure = |base: &&Backup| match &base.replay.failure {
        None => true,
        Some(failure) if requested.is_some() => until < failure.fails_at,
        Some(failure) => until <= failure.last_good,
    };
    let candidates = candidates.filter(is_before_failure);
    let mut matches: Vec<(&Backup, &Stretch<'_>)> = Vec::new();
    for base in candidates.filter(|b| consistent_at(b).is_some_and(|at| at <= until)) {
        matches.extend(
            stretches.iter().filter(|s| s.continues(base) && s.until >= until).map(|s| (base, s)),
        );
    }
    if let Some((base, stretch)) = matches.into_iter().max_by_key(|(b, s)| (b.created_at, s.until))
    {
        let parts = stretch.parts_to_replay(base, until);
        // Otherwise less would be replayed without an error, as missing WAL looks like the end.
        if parts.iter().all(|p| p.until < until) {
            return refuse(
                ErrorCode::LogDoesNotFollow,
                format!("the WAL archive of the selected backup does not reach {until}"),
            );
        }
        return Ok(RecoverySource { base: base.clone(), storage: stretch.storage.clone(), parts });
    }
    Err(replay_gap_error(bases, parts, until)
        .unwrap_or_else(|| no_source_error(bases, parts, chain, until)))
}

/// The error for a moment whose WAL is stored, but cannot be replayed.
fn replay_gap_error(bases: &[Backup], parts: &[WalPart], until: Time) -> Option<Error> {
    if recovery_windows(bases, parts).iter().any(|span| (span.from..=span.to).contains(&until)) {
        return None;
    }
    let earlier = bases.iter().filter(|b| b.is_good() && consistent_at(b) <= Some(until));
    let base = earlier.max_by_key(|b| b.created_at)?;
    let failure = base.replay.failure.as_ref().filter(|failure| failure.last_good < until)?;
    let test = ActionKind::TestRestore.target(&base.id);
    let why = format!(
        "{until} is in a gap: the WAL archive cannot be replayed past {}, which is the last good \
         moment ({}); {test} tries the replay again",
        failure.last_good, failure.reason
    );
    Some(Error::invalid("until", why).with_code(ErrorCode::UntilInGap).with_action(test))
}

/// Explains why no backup and WAL lead to `until`, from where it lies among the recovery windows.
/// If it is inside one, the backup that the user chose is at fault.
fn no_source_error(
    bases: &[Backup],
    parts: &[WalPart],
    chain: Option<&WalChain>,
    until: Time,
) -> Error {
    let refuse = |code: ErrorCode, why: String| Error::invalid("until", why).with_code(code);
    let spans = recovery_windows(bases, parts);
    let is_coming = will_reach(bases, parts, chain, until);
    let (Some(first), Some(last)) = (spans.first(), spans.last()) else {
        if is_coming {
            return not_archived_error(format!("the WAL of {until} is not archived yet"));
        }
        let enable = ActionKind::EnablePitr.action().with_args("CLUSTER");
        let why = format!(
            "no point-in-time recovery is possible yet: it needs a good backup made after \
             point-in-time recovery was turned on ({enable})"
        );
        return refuse(ErrorCode::NoWindow, why).with_action(enable);
    };
    let mut range =
        format!("the earliest possible time is {}, the latest is {}", first.from, last.to);
    if until <= last.to && will_reach(bases, parts, chain, last.to) {
        range += " and moves on within seconds while the WAL is archived";
    }
    if until < first.from {
        return refuse(ErrorCode::UntilBeforeWindow, format!("{until} is too early: {range}"));
    }
    if until > last.to && is_coming {
        return not_archived_error(format!("the WAL archive does not reach {until} yet: {range}"));
    }
    if until > last.to {
        let why = format!(
            "{until} is in a gap of the WAL archive that began at {}, and cannot be restored: {range}",
            last.to
        );
        return refuse(ErrorCode::UntilInGap, why);
    }
    if let Some(gap) = gaps(&spans).iter().find(|g| g.from < until && until < g.to) {
        return refuse(
            ErrorCode::UntilInGap,
            format!(
                "{until} is in a gap of the WAL archive, from {} to {}: {range}",
                gap.from, gap.to
            ),
        );
    }
    let why = "the WAL archive has a gap between that backup and this time; do not choose a backup, and \
         Mainstay uses the latest one that fits";
    refuse(ErrorCode::LogDoesNotFollow, format!("{until}: {why}"))
}

fn not_archived_error(why: String) -> Error {
    let show = ActionKind::ShowPitr.action().with_args("CLUSTER");
    let why =
        format!("{why}; try again in 10 seconds; if it still fails, {show} shows what is wrong");
    Error::invalid("until", why).with_code(ErrorCode::UntilAfterWindow).with_action(show)
}

fn validate_base(base: &Backup, until: Time) -> Result<()> {
    if !base.is_good() {
        let test = ActionKind::TestRestore.target(&base.id).short();
        let why = format!(
            "backup {} cannot be used (it is suspicious, or a copy is missing); check it with \
             {test}",
            base.id
        );
        return Err(Error::invalid("backup", why)
            .with_code(ErrorCode::BaseDoesNotCount)
            .with_action(test));
    }
    match consistent_at(base) {
        Some(at) if at > until => {
            let why = format!(
                "{until} is before the end of backup {}, which finished at {at}; do not choose a \
                 backup, and Mainstay uses an older one",
                base.id
            );
            Err(Error::invalid("until", why).with_code(ErrorCode::UntilBeforeBackup))
        }
        _ => Ok(()),
    }
}

/// The text of the alert if a running cluster cannot be restored to a time in the last five
/// minutes, or archiving has failed for that long. `None` if all is well, or nothing is archived.
pub fn describe_archive_problem(
    cluster: &Cluster,
    bases: &[Backup],
    parts: &[WalPart],
    archive: Option<&WalArchiveState>,
    now: Time,
) -> Option<String> {
    const MAX_LAG_SECONDS: i64 = 300;
    if cluster.desired_state != DesiredState::Running {
        return None;
    }
    let settings = cluster.pitr.as_ref()?;
    let archive = archive?;
    let cutoff = now.plus_seconds(-MAX_LAG_SECONDS);
    let name = &cluster.name;
    let storage_errors = settings
        .storages
        .iter()
        .filter_map(|storage| archive.storages.get(storage)?.last_error.as_ref());
    let oldest_error = archive.last_error.iter().chain(storage_errors).min_by_key(|t| t.since);
    let why =
        oldest_error.map(|t| format!(": since {} {}", t.since, t.sentence)).unwrap_or_default();
    let started_at = archive.chain.as_ref().map_or(cutoff, |chain| chain.started_at);
    match recovery_windows(bases, parts).last() {
        Some(span) if span.to > cutoff => oldest_error.filter(|t| t.since <= cutoff).map(|_| {
            format!("the WAL archive of {name} is incomplete in at least one storage{why}")
        }),
        Some(span) => Some(format!(
            "cluster {name} can only be restored to {}, not to a later time{why}",
            span.to
        )),
        // A chain that has just begun has had no time to open a window.
        None if started_at > cutoff => None,
        None => Some(format!(
            "point-in-time recovery of {name} is not possible: no good backup has a matching \
             WAL archive{why}"
        )),
    }
}

/// The stretch that leads furthest from this backup, whether or not it can be replayed.
pub fn longest_stretch<'a>(stretches: &'a [Stretch<'a>], base: &Backup) -> Option<&'a Stretch<'a>> {
    let from = consistent_at(base)?;
    stretches.iter().filter(|s| s.continues(base) && s.until > from).max_by_key(|s| s.until)
}
