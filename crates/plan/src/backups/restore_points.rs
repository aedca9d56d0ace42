//! The newest times that a cluster, or all members of a group, can be restored to from some of
//! their storages.
//!
//! The off-site restore point that Mainstay shows, a disaster recovery, its rehearsal and
//! `cluster repair` all choose with these functions.
//!
//! A *history* is the cluster's data between two replacements, such as restores; the *live* one is
//! the current one. See [`histories`].

#[cfg(test)]
mod tests;

use crate::backups::{
    histories::{self, Descent},
    pitr,
};
use mainstay_model::{
    ActionKind, BackupId, ClusterId, ClusterName, Message, StorageId, Time,
    backup::{Backup, DEFINITIONS_ONLY, Verification, WITH_MESSAGES},
    group::{GroupBackup, GroupBackupStatus},
    history::{History, HistoryPoint, Lineage},
    text::pluralize,
    wal::WalPart,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// A cluster's backups and parts of its WAL archive.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    pub backups: Vec<Backup>,
    pub parts: Vec<WalPart>,
    pub lineage: Lineage,
}

/// One way to restore a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePoint {
    /// The restored data has every write that was acknowledged until then.
    pub at: Time,
    pub backup: BackupId,
    /// The storage of the backup's copy.
    pub storage: StorageId,
    /// Whether WAL is replayed until `at`.
    pub replays_wal: bool,
    /// The number of the backup's history.
    pub history: u32,
}

impl Inventory {
    /// Keeps only the copies and WAL parts in these storages. A backup without a good copy there is
    /// left out.
    pub fn within(mut self, storages: &[StorageId]) -> Inventory {
        for backup in &mut self.backups {
            backup.copies.retain(|copy| copy.is_good() && storages.contains(&copy.storage));
        }
        self.backups.retain(Backup::is_restorable);
        self.parts.retain(|part| storages.contains(&part.storage));
        self
    }

    /// The restore points with data of the history that was live at `until`, or of the live one.
    /// The best comes first, and none is after `until`.
    pub fn restore_points(&self, until: Option<Time>) -> Vec<RestorePoint> {
        self.points_in(&Descent::new(&self.lineage, until), Time(i64::MAX))
    }

    /// Returns the restore points in `descent` up to the time `latest`, one for each good copy of a
    /// backup. Later histories come first, and within a history later points.
    fn points_in(&self, descent: &Descent, latest: Time) -> Vec<RestorePoint> {
        let stretches = pitr::stretches(&self.parts);
        let mut ranked = vec![];
        for backup in self.backups.iter().filter(|backup| backup.is_good()) {
            let Some(history) = histories::history_number_of(&self.lineage, backup) else {
                continue;
            };
            let Some(limit) = descent.limit(history).map(|at| at.min(latest)) else { continue };
            let as_of = backup.data_as_of();
            // At the very time of a branch, only the start of the backup tells which side it is on.
            if limit == as_of && !descent.contains(history, as_of, backup.created_at) {
                continue;
            }
            // A later history began with exactly this backup, so no WAL is replayed onto it.
            let is_origin = descent.is_ancestor(history) && limit == as_of;
            let wal_end = stretches
                .iter()
                .filter_map(|stretch| stretch.end_for(backup).filter(|_| !is_origin))
                .map(|end| end.min(limit))
                .max();
            // The time until which WAL is replayed. `None` if the backup is restored as it is.
            let replayed = wal_end
                .filter(|end| pitr::consistent_at(backup).is_some_and(|start| start <= *end));
            let at = replayed.unwrap_or(as_of);
            for copy in backup.copies.iter().filter(|copy| copy.is_good() && at <= limit) {
                let point = RestorePoint {
                    at,
                    backup: backup.id.clone(),
                    storage: copy.storage.clone(),
                    replays_wal: replayed.is_some(),
                    history,
                };
                ranked.push((Reverse((history, at, backup.created_at)), point));
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, point)| point).collect()
    }

    /// Whether the history that was live at `until`, or the live one, descends from this backup.
    pub fn is_live(&self, backup: &Backup, until: Option<Time>) -> bool {
        histories::is_live(&self.lineage, backup, until)
    }

    /// The inventory as it was before the history with that number began.
    fn before(&self, number: u32) -> Inventory {
        let mut earlier = Inventory { lineage: self.lineage.before(number), ..self.clone() };
        earlier
            .backups
            .retain(|backup| histories::history_number_of(&self.lineage, backup) < Some(number));
        earlier
    }

    /// Returns the inventory as it was in the latest history that has a restore point. This is for
    /// a user who accepts data that was later replaced, for example by a restore.
    pub fn with_replaced_data(&self) -> Inventory {
        let numbers = self.lineage.histories().iter().rev().map(|history| history.number);
        let mut all = std::iter::once(self.clone()).chain(numbers.map(|n| self.before(n)));
        all.find(|inventory| inventory.newest().is_some()).unwrap_or_else(|| self.clone())
    }

    /// The recent recoveries that left out more than `tolerance_seconds` of data, each with the
    /// restore point of that data. It competes with the live history.
    pub fn rivals_of_recoveries(&self, tolerance_seconds: i64) -> Vec<(&History, RestorePoint)> {
        let Some(newest) = self.newest() else { return vec![] };
        let mut rivals = vec![];
        for recovery in histories::recoveries_on_probation(&self.lineage, newest.at) {
            let Some(rival) = self.before(recovery.number).newest() else { continue };
            let at = rival.at.plus_seconds(-tolerance_seconds);
            if histories::branched_before(recovery, HistoryPoint::new(rival.history, at)) {
                rivals.push((recovery, rival));
            }
        }
        rivals
    }

    /// A warning for a restore of this backup, if its data was replaced.
    pub fn replaced_data_warning(&self, backup: &Backup) -> Option<String> {
        let history = histories::history_number_of(&self.lineage, backup)?;
        let next = self.lineage.get(history.saturating_add(1))?;
        let event = histories::describe(next);
        let sentence = format!("backup {} has data that was replaced by {event}", backup.id);
        (!self.is_live(backup, None)).then_some(sentence)
    }

    /// A note for a recovery to this point, if a restore may have replaced its data unrecorded.
    pub fn unfinished_restore_note(&self, point: &RestorePoint) -> Option<String> {
        let backup = self.backups.iter().find(|backup| backup.id == point.backup)?;
        let is_last = point.history == self.lineage.live_number() && !point.replays_wal;
        (is_last && histories::precedes_restore(backup)).then(|| {
            format!(
                "it gets the data of safety backup {}, as no storage shows that a restore has \
                 replaced that data. If you had begun a restore, repeat it",
                backup.id
            )
        })
    }

    /// The end of the stored WAL that is newer than the point, but cannot be replayed because of a
    /// gap, a damaged part or a failed replay. `None` unless the point needs WAL of the live history.
    pub fn wal_after_gap(&self, point: &RestorePoint) -> Option<Time> {
        let backup = self.backups.iter().find(|backup| backup.id == point.backup)?;
        let stretches = pitr::stretches(&self.parts);
        let chain = stretches.iter().find(|stretch| stretch.continues(backup))?.chain;
        let parts =
            self.parts.iter().filter(|part| part.chain_id == chain && part.damage.is_none());
        let is_live = point.history == self.lineage.live_number();
        let needs_wal = point.replays_wal || backup.replay.failure.is_some();
        parts.map(|part| part.until).max().filter(|end| is_live && needs_wal && *end > point.at)
    }

    /// The best restore point with data of the live history.
    pub fn newest(&self) -> Option<RestorePoint> {
        self.restore_points(None).into_iter().next()
    }

    /// A warning for a restore to `at`, if the cluster can be restored to a later time.
    pub fn newer_data_warning(&self, at: Time, cluster: &ClusterName) -> Option<Message> {
        let newest = self.newest().filter(|point| point.at.seconds_since(at) >= 1.0)?;
        // The dashboard shows no seconds, so two times of one minute would look the same.
        let seconds = newest.at.seconds_since(at) as u64;
        let later = if seconds < 60 {
            format!(", which is {} later", pluralize(seconds, "second"))
        } else {
            String::new()
        };
        match newest {
            RestorePoint { replays_wal: true, at, .. } => {
                let option = ActionKind::OptionNewerTime.on(cluster).until(at);
                let warning = format!(
                    "newer data is available: the WAL archive reaches {at}{later}. To restore it, choose \
                     that point in time ({})",
                    option.command
                );
                Some(Message::new(warning, [option]))
            }
            RestorePoint { at, backup, .. } => {
                let warning =
                    format!("newer data is available: backup {backup} has the data of {at}{later}");
                Some(Message::new(warning, [ActionKind::RestoreNewerBackup.target(&backup)]))
            }
        }
    }

    /// A warning for a restore of `chosen`, if that has no messages and an older backup has them.
    pub fn missing_messages_warning(&self, chosen: &Backup) -> Option<String> {
        let has_contents = |backup: &Backup, contents: &str| {
            backup.metadata.as_ref().and_then(|metadata| metadata.contents.as_deref())
                == Some(contents)
        };
        if !has_contents(chosen, DEFINITIONS_ONLY) {
            return None;
        }
        let older = self
            .backups
            .iter()
            .filter(|backup| backup.is_restorable() && has_contents(backup, WITH_MESSAGES))
            .filter(|backup| backup.data_as_of() <= chosen.data_as_of())
            .max_by_key(|backup| backup.data_as_of())?;
        Some(format!(
            "backup {} has definitions only, so all queues are empty after its restore. The older \
             backup {} has the messages of {}; to get them, restore that backup by its ID",
            chosen.id,
            older.id,
            older.data_as_of()
        ))
    }

    /// The suspicious backups with later data than `point`, of the history that was live at `until`.
    /// The Redis family tells the time of its data in whole seconds, so the start of the backups
    /// breaks a tie.
    pub fn suspicious_after(
        &self,
        point: Option<&RestorePoint>,
        until: Option<Time>,
    ) -> impl Iterator<Item = &Backup> {
        let rank = point.map(|point| {
            let base = self.backups.iter().find(|backup| backup.id == point.backup);
            (point.at, base.map(|backup| backup.created_at))
        });
        self.backups.iter().filter(move |backup| {
            backup.verification == Verification::Suspicious
                && Some((backup.data_as_of(), Some(backup.created_at))) > rank
                && self.is_live(backup, until)
        })
    }

    /// Sentences about data that is newer than the newest restore point, and why it is not used.
    pub fn describe_unusable_data(&self) -> Vec<String> {
        let point = self.newest();
        let newest = point.as_ref().map_or(Time(i64::MIN), |point| point.at);
        let mut sentences = vec![];
        for backup in self.suspicious_after(point.as_ref(), None) {
            sentences.push(format!(
                "the newer backup {} from {} is suspicious, and is not used",
                backup.id,
                backup.data_as_of()
            ));
        }
        let began_at = self.lineage.live().map(|live| live.began_at);
        let live_parts = self.parts.iter().filter(|part| Some(part.chain_started_at) >= began_at);
        if let Some(end) = live_parts.map(|part| part.until).max().filter(|end| *end > newest) {
            sentences.push(format!(
                "WAL until {end} is stored, but it has a gap or no good backup leads to it"
            ));
        }
        sentences
    }
}

/// The ways to restore each member of a group to the same time, the newest that they have in
/// common: a moment of all their WAL archives, or a backup of the group. `None` if they have none.
pub fn consistent_group_points(
    members: &BTreeMap<ClusterId, Inventory>,
    group_backups: &[GroupBackup],
    until: Option<Time>,
) -> Option<BTreeMap<ClusterId, Vec<RestorePoint>>> {
    let by_wal = common_moments(members, until)
        .into_iter()
        .rev()
        .find_map(|moment| points_at_moment(members, moment, until));
    let by_backup = group_backups
        .iter()
        .filter_map(|group_backup| points_of_group_backup(members, group_backup, until));
    // The member with the oldest data decides. Every member has a point, and all its points have
    // the same time.
    by_wal
        .into_iter()
        .chain(by_backup)
        .max_by_key(|points| points.values().map(|member_points| member_points[0].at).min())
}

/// Returns the times that all members can be restored to. They are whole seconds, as some engines
/// log no fractions.
fn common_moments(members: &BTreeMap<ClusterId, Inventory>, until: Option<Time>) -> BTreeSet<Time> {
    let windows: Vec<Vec<pitr::Span>> = members
        .values()
        .map(|member| pitr::recovery_windows(&member.backups, &member.parts))
        .collect();
    let ends = members.values().flat_map(|member| member.restore_points(until));
    let seconds = ends.map(|end| Time(end.at.micros() - end.at.micros().rem_euclid(1_000_000)));
    seconds
        .filter(|moment| {
            windows
                .iter()
                .all(|spans| spans.iter().any(|span| (span.from..=span.to).contains(moment)))
        })
        .collect()
}

/// Each member's restore points at exactly `moment`. `None` if a member has none.
fn points_at_moment(
    members: &BTreeMap<ClusterId, Inventory>,
    moment: Time,
    until: Option<Time>,
) -> Option<BTreeMap<ClusterId, Vec<RestorePoint>>> {
    let member_points = |(id, member): (&ClusterId, &Inventory)| {
        let mut points = member.points_in(&Descent::new(&member.lineage, until), moment);
        points.retain(|point| point.at == moment);
        (!points.is_empty()).then(|| (id.clone(), points))
    };
    members.iter().map(member_points).collect()
}

/// Each member's restore points from its part of the group backup, one for each good copy. `None`
/// unless the group backup is consistent, and each part is good and has data of the live history.
fn points_of_group_backup(
    members: &BTreeMap<ClusterId, Inventory>,
    group_backup: &GroupBackup,
    until: Option<Time>,
) -> Option<BTreeMap<ClusterId, Vec<RestorePoint>>> {
    if !group_backup.is_consistent && group_backup.status != GroupBackupStatus::Completed {
        return None;
    }
    let member_points = |(id, member): (&ClusterId, &Inventory)| {
        let part = group_backup.parts.iter().find(|part| part.cluster == *id)?;
        let backup =
            member.backups.iter().find(|backup| backup.id == part.backup && backup.is_good())?;
        if !member.is_live(backup, until) {
            return None;
        }
        let at = backup.data_as_of();
        let history = histories::history_number_of(&member.lineage, backup)?;
        let copies = backup.copies.iter().filter(|copy| copy.is_good());
        let points = copies.map(|copy| RestorePoint {
            at,
            backup: backup.id.clone(),
            storage: copy.storage.clone(),
            replays_wal: false,
            history,
        });
        Some((id.clone(), points.collect()))
    };
    members.iter().map(member_points).collect()
}
