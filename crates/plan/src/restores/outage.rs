//! What a delta restore can do while the cluster serves, and how long clients wait for the rest.
//!
//! A delta restore reuses the data that a node has, and replaces only what differs from the backup.
//! The servers are stopped for its last part. A *safety backup* saves the data that is replaced.

use mainstay_drivers::{delta::DeltaMethod, storage::REFLINK_KIND};
use mainstay_model::{StorageId, backup::Backup};
use mainstay_rpc::verbs::DeltaSupport;

/// The servers are stopped, started for the checks, and started again.
const RESTART_SECONDS: u64 = 4;
/// The speed that is assumed for the disk and the storage.
const BYTES_PER_SECOND: u64 = 200_000_000;
/// A replay of WAL is so many times slower than reading it.
const REPLAY_FACTOR: u64 = 4;

/// What is done before clients are paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preparation {
    /// The whole restore happens in the outage.
    Nothing,
    /// The files are compared, and up to so many differing bytes are fetched.
    Compare { prefetch_bytes: u64 },
    /// The backup is restored and checked next to the current data.
    Stage,
}

/// The delta restore of one node.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    /// What the node's host reports.
    pub support: DeltaSupport,
    /// The size of the backup's files.
    pub backup_bytes: u64,
    /// Whether the storage can list the chunks of files without sending them.
    pub has_chunk_sums: bool,
    /// The size of the WAL that is replayed.
    pub log_bytes: u64,
    /// The number of the cluster's nodes on the host, which share its free space.
    pub nodes: u64,
    /// Whether a backup is made after clients were paused.
    pub has_safety_backup: bool,
}

impl Workload {
    /// Describes a restore from this storage to a single node, with a safety backup and no WAL.
    pub fn new(support: DeltaSupport, backup: &Backup, storage: &StorageId) -> Workload {
        let copy = backup.copies.iter().find(|copy| copy.storage == *storage);
        Workload {
            support,
            backup_bytes: backup.data_bytes.unwrap_or(0),
            has_chunk_sums: copy
                .is_some_and(|copy| !matches!(copy.kind.as_str(), "borg" | REFLINK_KIND)),
            log_bytes: 0,
            nodes: 1,
            has_safety_backup: true,
        }
    }

    /// Chooses what is done before the outage. Uses only space that the running database, the
    /// safety backup and the restored files do not need.
    pub fn preparation(&self) -> Preparation {
        // `ahead` is missing if the host is too old to work ahead.
        let Some(ahead) = self.support.ahead else { return Preparation::Nothing };
        let reserved = ahead.margin_bytes + self.safety_bytes();
        let spare = self.support.free_bytes.saturating_sub(reserved);
        match self.support.method {
            Some(DeltaMethod::Compare) if self.has_chunk_sums => {
                let nodes = self.nodes.max(1);
                let left = spare.saturating_sub(nodes * self.growth_bytes());
                // Each node may fill half of its share of the remaining space.
                Preparation::Compare { prefetch_bytes: left / nodes / 2 }
            }
            Some(DeltaMethod::Replace)
                if spare >= self.support.space_for(self.backup_bytes + self.log_bytes) =>
            {
                Preparation::Stage
            }
            _ => Preparation::Nothing,
        }
    }

    /// Estimates how long clients wait. The files that were written lately stand for those that
    /// will change before the servers are stopped.
    pub fn outage_seconds(&self) -> u64 {
        let replay = REPLAY_FACTOR * self.log_bytes;
        let restore = match self.preparation() {
            Preparation::Nothing => self.backup_bytes + replay,
            Preparation::Compare { prefetch_bytes } => {
                let reread = match self.support.ahead {
                    Some(ahead) if ahead.notices_writes => ahead.recently_written_bytes,
                    _ => self.support.data_bytes,
                };
                reread + self.growth_bytes().saturating_sub(prefetch_bytes) + replay
            }
            Preparation::Stage => 0,
        };
        RESTART_SECONDS + (self.safety_bytes() + restore).div_ceil(BYTES_PER_SECOND)
    }

    /// How much the safety backup, which allows an undo, has to read.
    fn safety_bytes(&self) -> u64 {
        match self.support.ahead {
            _ if !self.has_safety_backup => 0,
            Some(ahead) if ahead.has_incremental_backups => ahead.recently_written_bytes,
            _ => self.support.data_bytes,
        }
    }

    /// By how much the backup and its WAL are larger than the node's current files.
    fn growth_bytes(&self) -> u64 {
        (self.backup_bytes + self.log_bytes).saturating_sub(self.support.data_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_rpc::verbs::AheadSupport;

    const GB: u64 = 1_000_000_000;

    fn workload(method: DeltaMethod, data_gb: u64, free_gb: u64) -> Workload {
        let ahead = AheadSupport {
            margin_bytes: 2 * GB,
            recently_written_bytes: GB,
            notices_writes: true,
            has_incremental_backups: method == DeltaMethod::Compare,
        };
        let support = DeltaSupport {
            method: Some(method),
            data_bytes: data_gb * GB,
            free_bytes: free_gb * GB,
            ahead: Some(ahead),
            ..DeltaSupport::default()
        };
        Workload {
            support,
            backup_bytes: data_gb * GB,
            has_chunk_sums: true,
            log_bytes: 0,
            nodes: 1,
            has_safety_backup: true,
        }
    }

    #[test]
    fn only_spare_space_is_used() {
        let compare = |gb: u64| Preparation::Compare { prefetch_bytes: gb * GB };
        let roomy = workload(DeltaMethod::Compare, 100, 43);
        for (work, wanted) in [
            (roomy, compare(20)),
            (Workload { nodes: 2, ..roomy }, compare(10)),
            (Workload { backup_bytes: 130 * GB, ..roomy }, compare(5)),
            (Workload { has_chunk_sums: false, ..roomy }, Preparation::Nothing),
            (workload(DeltaMethod::Compare, 100, 1), compare(0)),
            (workload(DeltaMethod::Replace, 100, 212), Preparation::Stage),
            (workload(DeltaMethod::Replace, 100, 211), Preparation::Nothing),
        ] {
            assert_eq!(work.preparation(), wanted, "{work:?}");
        }
    }

    #[test]
    fn the_outage_grows_only_with_what_is_read_in_it() {
        let large = workload(DeltaMethod::Compare, 1000, 50);
        let old_host = DeltaSupport { ahead: None, ..large.support };
        let staged = workload(DeltaMethod::Replace, 100, 500);
        for (work, seconds) in [
            (workload(DeltaMethod::Compare, 10, 50), 14),
            (large, 14),
            (Workload { has_safety_backup: false, ..large }, 9),
            (Workload { log_bytes: GB, ..large }, 34),
            (Workload { support: old_host, ..large }, 10_004),
            (staged, 504),
            (Workload { has_safety_backup: false, ..staged }, 4),
        ] {
            assert_eq!(work.outage_seconds(), seconds, "{work:?}");
        }
    }
}
