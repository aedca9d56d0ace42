//! Decides which backups have data of the live history, and which histories compete. A new
//! *history* begins whenever a restore, undo, upgrade or recovery replaces a cluster's data. The
//! *lineage* is the list of a cluster's histories.
//!
//! A *tip* is the newest backup of a history that no other history descends from. Each control
//! plane leads with a numbered *claim*, and can *overrule* the claims of others, whose backups are
//! then ignored. The `facts` of a backup in a storage are its metadata.

#[cfg(test)]
mod tests;

use mainstay_drivers::storage::DiscoveredBackup;
use mainstay_model::{
    Error, ErrorCode, Time,
    backup::{Backup, BackupKind, BackupMetadata, WITH_MESSAGES},
    error::sanitize,
    history::{History, HistoryCause, HistoryPoint, Lineage, Provenance},
};
use std::{cmp::Reverse, sync::LazyLock};

/// A recovery that left newer data out may have been a trial or a mistake. Once its history has
/// lasted this long, the recovery counts as intended.
pub const PROBATION_SECONDS: f64 = 86_400.0;

/// The history and the control plane that a backup comes from. A backup of an earlier release has
/// recorded neither, and counts as one of the first history, by the first control plane.
pub fn provenance(metadata: &BackupMetadata) -> &Provenance {
    static FIRST: LazyLock<Provenance> = LazyLock::new(Provenance::default);
    metadata.provenance.as_deref().unwrap_or(&FIRST)
}

/// The number of the backup's history. `None` if it is not in this lineage. For a backup of an
/// earlier release, the time decides.
pub fn history_number_in(
    lineage: &Lineage,
    metadata: Option<&BackupMetadata>,
    made_at: Time,
) -> Option<u32> {
    match metadata.and_then(|metadata| metadata.provenance.as_ref()) {
        Some(recorded) => {
            lineage.descends_from(&recorded.lineage).then(|| recorded.lineage.live_number())
        }
        None => Some(lineage.number_at(made_at)),
    }
}

pub fn history_number_of(lineage: &Lineage, backup: &Backup) -> Option<u32> {
    history_number_in(lineage, backup.metadata.as_ref(), backup.created_at)
}

/// The ancestry of a history, newest first: the history itself, the one it branched off from, and
/// so on. Each comes with the time until which its data was inherited. The list ends at an upgrade,
/// as the data before that needs another engine version.
#[derive(Debug, Clone, PartialEq)]
pub struct Descent(Vec<HistoryPoint>);

impl Descent {
    /// The descent of the history that was live at `until`, or of the live one.
    pub fn new(lineage: &Lineage, until: Option<Time>) -> Descent {
        let at = until.unwrap_or(Time(i64::MAX));
        let newest = HistoryPoint::new(lineage.number_at(at), at);
        let origin = |point: &HistoryPoint| {
            let history = lineage.get(point.history)?;
            let is_usable = history.cause != HistoryCause::Upgrade;
            history.origin.filter(|origin| is_usable && origin.history < history.number)
        };
        let mut points: Vec<_> = std::iter::successors(Some(newest), origin).collect();
        if lineage.get(newest.history).is_none() {
            // Among histories that are no longer remembered, only the time can decide.
            let forgotten = (0..newest.history).rev().take(MAX_FORGOTTEN);
            points.extend(forgotten.map(|history| HistoryPoint::new(history, at)));
        }
        Descent(points)
    }

    /// The time until which the data of this history counts. `None` if none of it does.
    pub fn limit(&self, history: u32) -> Option<Time> {
        self.0.iter().find(|point| point.history == history).map(|point| point.at)
    }

    /// Whether the descent has the data of a backup of this history, which began at `created_at`
    /// and has the data of the time `at`.
    pub fn contains(&self, history: u32, at: Time, created_at: Time) -> bool {
        let end = self.0.iter().find(|point| point.history == history);
        end.is_some_and(|end| {
            // If the times are equal, a backup that began after the branch's own is too new.
            (at, created_at) <= (end.at, end.backup_created_at.unwrap_or(created_at))
        })
    }

    /// Whether the history is an ancestor of the newest one, and not that one itself. The history
    /// must be in the descent, which is not checked.
    pub fn is_ancestor(&self, history: u32) -> bool {
        self.0.first().is_some_and(|newest| newest.history != history)
    }
}

/// Limits how many histories that the lineage no longer lists are added to a descent.
const MAX_FORGOTTEN: usize = 1000;

/// Whether the history that was live at `until`, or the live one, descends from this backup.
pub fn is_live(lineage: &Lineage, backup: &Backup, until: Option<Time>) -> bool {
    let descent = Descent::new(lineage, until);
    history_number_of(lineage, backup)
        .is_some_and(|history| descent.contains(history, backup.data_as_of(), backup.created_at))
}

/// Whether a restore made this backup, of the data that it was about to replace. Any safety backup
/// of an earlier release counts as one.
pub fn precedes_restore(backup: &Backup) -> bool {
    let recorded = backup.metadata.as_ref().and_then(|facts| provenance(facts).precedes_restore);
    backup.kind == BackupKind::PreRestore && recorded != Some(false)
}

/// Whether the live history descends from the backup, and no restore is about to replace its data.
/// This excludes the safety backup of an unfinished restore, which a second attempt must not
/// restore.
pub fn is_current(lineage: &Lineage, backup: &Backup) -> bool {
    let is_newest_history = history_number_of(lineage, backup) == Some(lineage.live_number());
    is_live(lineage, backup, None) && !(is_newest_history && precedes_restore(backup))
}

/// The newest of the backups with current data, or else the newest of all.
pub fn latest<'a>(
    lineage: &Lineage,
    backups: impl IntoIterator<Item = &'a Backup>,
) -> Option<&'a Backup> {
    backups.into_iter().max_by_key(|&backup| {
        let history = history_number_of(lineage, backup);
        (is_current(lineage, backup), history, backup.created_at, &backup.id)
    })
}

/// Like [`latest`], but a backup with messages outranks newer ones of the same history, which
/// may have only the definitions of queues.
pub fn latest_with_messages<'a>(lineage: &Lineage, backups: &'a [Backup]) -> Option<&'a Backup> {
    let newest = latest(lineage, backups)?;
    let origin =
        |backup: &Backup| (is_current(lineage, backup), history_number_of(lineage, backup));
    let with_messages = backups.iter().filter(|backup| {
        let contents = backup.metadata.as_ref().and_then(|metadata| metadata.contents.as_deref());
        contents == Some(WITH_MESSAGES) && origin(backup) == origin(newest)
    });
    latest(lineage, with_messages).or(Some(newest))
}

/// Names the event that began the history, such as `the restore at TIME`.
pub fn describe(history: &History) -> String {
    let event = match history.cause {
        HistoryCause::Restore => "restore",
        HistoryCause::Undo => "undo",
        HistoryCause::Upgrade => "upgrade",
        HistoryCause::Recovery => "recovery",
        HistoryCause::Other => "replacement of the data",
    };
    format!("the {event} at {}", history.began_at)
}

// ---- found in a storage ----

pub fn lineage_of(backup: &DiscoveredBackup) -> &Lineage {
    &provenance(&backup.facts).lineage
}

pub fn data_as_of(backup: &DiscoveredBackup) -> Time {
    backup.facts.as_of.unwrap_or(backup.created_at)
}

/// Leaves out the backups of control planes that a later one has overruled.
fn without_overruled<'a>(backups: &[&'a DiscoveredBackup]) -> Vec<&'a DiscoveredBackup> {
    // Visit the latest control plane first, and collect the claims that are overruled.
    let mut sorted = backups.to_vec();
    sorted.sort_by_key(|backup| Reverse(provenance(&backup.facts).claim.number));
    let mut overruling = Provenance::default();
    sorted.retain(|backup| {
        let recorded = provenance(&backup.facts);
        let is_valid = !overruling.overrules(&recorded.claim);
        // An overruled control plane overrules nobody, nor does a recovery whose result never ran.
        if is_valid && !recorded.is_attempt {
            for numbers in &recorded.overruled {
                if !overruling.overruled.contains(numbers) {
                    overruling.overruled.push(numbers.clone());
                }
            }
        }
        is_valid
    });
    sorted
}

/// The newest backup of each history that no other one has followed.
pub fn branch_tips<'a>(backups: &[&'a DiscoveredBackup]) -> Vec<&'a DiscoveredBackup> {
    let mut sorted = without_overruled(backups);
    sorted.sort_by_key(|backup| Reverse((lineage_of(backup).live_number(), backup.created_at)));
    let mut tips: Vec<&DiscoveredBackup> = vec![];
    for backup in sorted {
        if !tips.iter().any(|tip| lineage_of(tip).descends_from(lineage_of(backup))) {
            tips.push(backup);
        }
    }
    tips
}

/// The newest backup of each history that may be the live one, that of the latest control plane
/// first. If there are several, the user has to choose.
pub fn live_history_candidates<'a>(backups: &[&'a DiscoveredBackup]) -> Vec<&'a DiscoveredBackup> {
    let not_overruled = without_overruled(backups);
    let mut choices = branch_tips(backups);
    // A recent recovery may have been a trial. If the history just before it has newer data than
    // the recovery began with, the newest backup of that data is a candidate too.
    for tip in choices.clone() {
        for recovery in recoveries_on_probation(lineage_of(tip), tip.created_at) {
            let is_left_out = |backup: &&DiscoveredBackup| {
                let number =
                    history_number_in(lineage_of(tip), Some(&backup.facts), backup.created_at);
                number.is_some_and(|history| {
                    let point = HistoryPoint::new(history, data_as_of(backup));
                    history.saturating_add(1) == recovery.number && branched_before(recovery, point)
                })
            };
            let left_out = not_overruled.iter().copied().filter(is_left_out);
            let rival = left_out.max_by_key(|backup| backup.created_at);
            let rival =
                rival.filter(|rival| choices.iter().all(|known| known.backup != rival.backup));
            choices.extend(rival);
        }
    }
    choices.sort_by_key(|backup| Reverse(provenance(&backup.facts).claim.number));
    choices
}

/// The recoveries that may have been trials, the latest first: those that began less than
/// [`PROBATION_SECONDS`] before `newest`, the time of the lineage's newest data.
pub fn recoveries_on_probation(lineage: &Lineage, newest: Time) -> impl Iterator<Item = &History> {
    lineage.histories().iter().rev().filter(move |history| {
        history.cause == HistoryCause::Recovery
            && newest < history.began_at.plus_seconds(PROBATION_SECONDS as i64)
    })
}

/// Whether the history began with data that is older than `data`. True if its origin is unknown.
pub fn branched_before(history: &History, data: HistoryPoint) -> bool {
    history.origin.is_none_or(|origin| (origin.history, origin.at) < (data.history, data.at))
}

/// The refusal that asks the user to choose among the [`live_history_candidates`].
pub fn choose_history_error(subject: &str, candidates: &[&DiscoveredBackup]) -> Error {
    let option = |backup: &&DiscoveredBackup| {
        let recorded = provenance(&backup.facts);
        let history = match recorded.lineage.live() {
            Some(history) => format!("the history since {}", describe(history)),
            None => "the original history".into(),
        };
        let machine = match recorded.claim.is_original() {
            true => String::new(),
            false => format!(" on machine {}", sanitize(&recorded.claim.machine)),
        };
        let made_at = backup.created_at;
        format!("--backup {} for {history}, last backed up at {made_at}{machine}", backup.backup)
    };
    let options: Vec<String> = candidates.iter().map(option).collect();
    let why = format!(
        "{subject} has {} histories, and each may have changes that another lacks, for example \
         after a trial recovery. Nothing was changed. Choose {}",
        options.len(),
        options.join("; or ")
    );
    let choices = candidates.iter().map(|backup| backup.backup.to_string()).collect();
    Error { choices, ..Error::conflict(ErrorCode::ChooseBackup, why) }
}
