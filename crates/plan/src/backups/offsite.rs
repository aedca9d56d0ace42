//! Computes a cluster's off-site restore point, and whether it is as recent as the cluster's
//! settings promise.
//!
//! The *off-site restore point* is the latest time whose data survives the loss of this machine.
//! A recovery to it also needs the *kit*, a file with the keys and logins of the storages that the
//! user has saved, and *Mainstay's own backup*, which says what clusters exist.
//!
//! A cluster that a user has stopped gets no more writes, so what counts for it is not the age of
//! that point, but whether its last writes are off-site (see [`Stop`]).

use crate::backups::restore_points::Inventory;
use mainstay_model::{
    Action, ActionKind, BackupId, Message, StorageId, Time,
    backup::Backup,
    cluster::{Cluster, DesiredState},
};

/// WAL is uploaded every ten seconds, so an archive that is this far behind has a fault.
pub const WAL_MAX_AGE_SECONDS: f64 = 300.0;
/// A new cluster or storage has this long for its first upload, and for Mainstay's own backup,
/// before an alert is raised.
const GRACE_SECONDS: f64 = 900.0;
/// How long a rehearsal waits for the first off-site backup of a new cluster or storage.
pub const FIRST_BACKUP_SECONDS: f64 = 120.0;
/// The last writes of a stopped cluster have this long to get off-site before an alert is raised.
const STOP_GRACE_SECONDS: f64 = 60.0;

/// Why a cluster has no off-site restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    NoStorage,
    NoBackup,
    KitNotSaved,
    OwnBackupMissing,
    /// The storage does not answer, or rejects the login that the kit has. Its data may still be
    /// there.
    StorageUnreachable,
}

/// The latest time that a cluster can be restored to without this machine, and how.
#[derive(Debug, Clone, PartialEq)]
pub struct OffsitePoint {
    pub at: Time,
    /// The name of the storage with the backup.
    pub storage: String,
    /// Whether `at` is reached by replaying WAL onto the backup.
    pub replays_wal: bool,
    /// The name of the group whose members are recovered to this time together.
    pub group: Option<String>,
}

/// A cluster's off-site restore point, or why it has none.
pub type Offsite = Result<OffsitePoint, Obstacle>;

impl Obstacle {
    /// The obstacle's name in the API.
    pub fn code(self) -> &'static str {
        match self {
            Obstacle::NoStorage => "no_storage",
            Obstacle::NoBackup => "no_backup",
            Obstacle::KitNotSaved => "kit_not_saved",
            Obstacle::OwnBackupMissing => "own_backup_missing",
            Obstacle::StorageUnreachable => "storage_unreachable",
        }
    }

    pub fn reason(self) -> &'static str {
        match self {
            Obstacle::NoStorage => "the project has no off-site storage",
            Obstacle::NoBackup => "no off-site storage has a good backup of the cluster",
            Obstacle::KitNotSaved => {
                "no saved kit has the current key and login of the off-site storage"
            }
            Obstacle::OwnBackupMissing => {
                "Mainstay's own off-site backup does not know the cluster or its storage yet"
            }
            Obstacle::StorageUnreachable => {
                "the off-site storage cannot be reached, or rejects the login that the kit has"
            }
        }
    }
}

pub fn describe_restore_point(offsite: &Offsite) -> String {
    match offsite {
        Ok(OffsitePoint { at, storage, group, .. }) => {
            let together = group
                .as_ref()
                .map(|group| format!(", together with the group {group}"))
                .unwrap_or_default();
            format!(
                "If this machine is lost, the data until {at} comes back from storage {storage}{together}."
            )
        }
        Err(obstacle) => format!(
            "If this machine is lost, no data is known to come back: {}.",
            obstacle.reason()
        ),
    }
}

/// Describes when a cluster was stopped. It has had no writes since.
#[derive(Debug, Clone, Copy)]
pub struct Stop {
    /// When the cluster was stopped.
    pub at: Time,
    /// The time of the WAL that has all writes, if that was received. It is by the clock of the
    /// primary's host, like the times in the WAL archive.
    pub wal_until: Option<Time>,
}

/// The finding that the last writes of a stopped cluster are not off-site.
#[derive(Debug, Clone, PartialEq)]
pub struct UnsavedStop {
    pub at: Time,
    pub remedy: StopRemedy,
}

/// What a user can do to get the last writes of a stopped cluster off-site.
#[derive(Debug, Clone, PartialEq)]
pub enum StopRemedy {
    /// Check the storage, to which the last WAL is not uploaded yet.
    CheckStorage,
    /// Copy this backup, which has the last writes, to an off-site storage.
    Copy(BackupId),
    /// Run a restore test of this backup, which has the last writes but is suspicious.
    Test(BackupId),
    /// Make a backup, as none has the last writes.
    BackUp,
}

impl Stop {
    /// Checks whether the storages `offsite` have the last writes, in a backup or as WAL. Returns
    /// `None` if they do, and otherwise the remedy. `archives` are the off-site storages that the
    /// WAL is archived to.
    pub fn unsaved(
        self,
        inventory: &Inventory,
        offsite: &[StorageId],
        archives: &[StorageId],
    ) -> Option<UnsavedStop> {
        let has_last_writes =
            |backup: &&Backup| backup.is_restorable() && backup.created_at >= self.at;
        let offsite_inventory = inventory.clone().within(offsite);
        let replayed_until =
            offsite_inventory.newest().filter(|point| point.replays_wal).map(|point| point.at);
        if offsite_inventory.backups.iter().filter(has_last_writes).any(Backup::is_good)
            || self.wal_until.is_some_and(|until| replayed_until >= Some(until))
        {
            return None;
        }
        let awaits_wal = |storage: &StorageId| {
            let parts = inventory.parts.iter().filter(|part| part.storage == *storage);
            parts.map(|part| part.until).max() < self.wal_until
        };
        let best =
            inventory.backups.iter().filter(has_last_writes).max_by_key(|backup| backup.is_good());
        let remedy = match best {
            Some(backup) if backup.is_good() => StopRemedy::Copy(backup.id.clone()),
            Some(backup) => StopRemedy::Test(backup.id.clone()),
            None if archives.iter().any(awaits_wal) => StopRemedy::CheckStorage,
            None => StopRemedy::BackUp,
        };
        Some(UnsavedStop { at: self.at, remedy })
    }
}

impl UnsavedStop {
    /// Returns why the writes are not off-site, and an action that helps while the cluster stays
    /// stopped. `storage` is the name of an off-site storage.
    pub fn advice(&self, cluster: &Cluster, storage: &str) -> (&'static str, Action) {
        match &self.remedy {
            StopRemedy::CheckStorage => (
                "the WAL is uploaded when the storage works",
                ActionKind::CheckStorage.target(storage),
            ),
            StopRemedy::Copy(backup) => (
                "their backup is not copied yet",
                ActionKind::CopyBackup.target(backup).with_args(format!("--storage {storage}")),
            ),
            StopRemedy::Test(backup) => {
                ("their backup is suspicious", ActionKind::TestRestore.target(backup))
            }
            StopRemedy::BackUp => {
                ("a second stop makes their backup", ActionKind::StopCluster.on(&cluster.name))
            }
        }
    }
}

/// The off-site restore point of a cluster, and what its settings promise.
#[derive(Debug, Clone, PartialEq)]
pub struct Assessment {
    pub offsite: Offsite,
    /// The name of an off-site storage of the project, if possible one that the cluster uses.
    pub storage: String,
    /// When that storage was added.
    pub storage_added_at: Time,
    /// The longest time between two scheduled off-site backups. `None` if no active schedule writes
    /// off-site.
    pub interval_seconds: Option<f64>,
    /// Whether the cluster's WAL is archived to an off-site storage.
    pub archives_offsite: bool,
    /// Set if the cluster is stopped, and its last writes are not off-site.
    pub unsaved_stop: Option<UnsavedStop>,
}

impl Assessment {
    /// How old the restore point may be: minutes with an off-site WAL archive, and otherwise two
    /// intervals of the schedules. `None` if neither writes off-site. A group that is restored from
    /// a group backup gains nothing from the WAL of a member.
    fn max_age_seconds(&self) -> Option<f64> {
        let is_group_backup =
            self.offsite.as_ref().is_ok_and(|point| point.group.is_some() && !point.replays_wal);
        if self.archives_offsite && !is_group_backup {
            return Some(WAL_MAX_AGE_SECONDS);
        }
        self.interval_seconds.map(|seconds| 2.0 * seconds)
    }

    /// The restore point, if it is older than the settings promise. For a stopped cluster,
    /// `unsaved_stop` counts instead.
    pub fn outdated(&self, cluster: &Cluster, now: Time) -> Option<&OffsitePoint> {
        if cluster.desired_state != DesiredState::Running {
            return None;
        }
        let limit = self.max_age_seconds()?;
        self.offsite.as_ref().ok().filter(|point| now.seconds_since(point.at) > limit)
    }

    /// How long the cluster has had to get its data off-site.
    fn seconds_since_set_up(&self, cluster: &Cluster, now: Time) -> f64 {
        now.seconds_since(cluster.created_at.max(self.storage_added_at))
    }

    /// Whether the restore point is missing only because the cluster or its storage is new, so that
    /// the backups for it are still to come.
    pub fn expects_first_backup(&self, cluster: &Cluster, now: Time) -> bool {
        matches!(self.offsite, Err(Obstacle::NoBackup | Obstacle::OwnBackupMissing))
            && cluster.desired_state == DesiredState::Running
            && self.max_age_seconds().is_some()
            && (0.0..FIRST_BACKUP_SECONDS).contains(&self.seconds_since_set_up(cluster, now))
    }

    /// The text of the alert about data that the loss of this machine would lose. `None` if no
    /// alert is due. A cluster that is not meant to have off-site backups gets only a finding of
    /// `doctor`.
    pub fn alert(&self, cluster: &Cluster, now: Time) -> Option<Message> {
        if let Some(stop) = &self.unsaved_stop {
            let (why, action) = stop.advice(cluster, &self.storage);
            let sentence = format!(
                "the loss of this machine would lose the last writes to cluster {} before its \
                 stop at {}: {why}; run {action}",
                cluster.name, stop.at
            );
            return (now.seconds_since(stop.at) > STOP_GRACE_SECONDS)
                .then(|| Message::new(sentence, [action]));
        }
        let doctor = ActionKind::ShowFindings.action();
        if cluster.desired_state != DesiredState::Running {
            return None;
        }
        let limit = self.max_age_seconds()?;
        let age = self.seconds_since_set_up(cluster, now);
        let loss = match &self.offsite {
            Ok(_) => format!(
                "all writes to cluster {} since {}",
                cluster.name,
                self.outdated(cluster, now)?.at
            ),
            Err(obstacle @ Obstacle::StorageUnreachable) => {
                let why = obstacle.reason();
                let sentence = format!(
                    "cluster {} has no known off-site restore point: {why}; {doctor} shows what \
                     to do",
                    cluster.name
                );
                return Some(Message::new(sentence, [doctor]));
            }
            Err(Obstacle::NoBackup) if age <= limit.max(GRACE_SECONDS) => return None,
            Err(_) if age <= GRACE_SECONDS => return None,
            Err(obstacle) => {
                format!("all data of cluster {}, as {}", cluster.name, obstacle.reason())
            }
        };
        let sentence =
            format!("the loss of this machine would lose {loss}; {doctor} shows what to do");
        Some(Message::new(sentence, [doctor]))
    }
}
