//! Verbs for backups and storages.

use super::{
    ColdSources, DeleteOutcome, Done, GroupBarrier, IncrementalBase, LagLimits, ShardSource,
    SnapshotLock, SnapshotVerification, Verb, peers::RepositoryRights,
};
use mainstay_drivers::{
    engine::NodePlan,
    storage::{
        RepositoryKeys, RepositoryRef, ScrubDepth, ScrubReport, SnapshotLabel, StorageReport,
        StorageSpec, StorageUsage, StoredSnapshot,
    },
};
use mainstay_model::{
    BackupId, ClusterId, Error, NodeId, StorageId,
    backup::{BackupMetadata, RestoreStep},
    history::Provenance,
    node::WalPosition,
};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

verbs! {
    /// Fails if backups may not be stored in the directory: it contains Mainstay's own files, is
    /// not below one of `roots` (if there are any), or overlaps with one of the directories in
    /// `taken`.
    CheckStorageDirectory as "AdmitDirectory" { path: PathBuf, roots: Vec<PathBuf>, taken: Vec<PathBuf> } -> Done;
    /// Checks that the backup storage is reachable and writable, and measures its space.
    CheckStorage { storage: StorageSpec } -> StorageReport;
    /// Applies the storage's rate limits, including to running transfers.
    LimitStorage { storage: StorageSpec } -> Done;
    /// Returns the bytes and requests that this agent has exchanged with each backup storage.
    GetStorageTraffic as "StorageTraffic" {} -> Vec<mainstay_drivers::traffic::MeterReading>;
    /// Backs up the running node to all these repositories in one pass, and returns a result for
    /// each. A repository that already has the backup is not written again, and the others get a
    /// copy of that same backup.
    ///
    /// With `barrier`, the backup has the same point in time as those of the group's other members.
    /// With `lag_limits`, reading pauses while the node lags too far behind its primary, and fails
    /// with `source_behind` if the lag lasts. With `base`, only changes are read, if storages, node
    /// and engine support that. A storage that reports less free space than `expected` is skipped
    /// before reading begins.
    CaptureBackup as "Capture" {
        /// The node to back up.
        plan: NodePlan,
        /// The repositories that each get a copy of the backup.
        repositories: Vec<RepositoryRef>,
        /// The tags of the new snapshots: backup ID, cluster, kind and creation time.
        label: SnapshotLabel,
        /// The history that the backup records in its metadata.
        #[serde(default)] provenance: Option<Box<Provenance>>,
        /// The barrier that gives a group's backups one point in time; `None` outside a group.
        #[serde(rename = "party")] barrier: Option<GroupBarrier>,
        /// The earlier backup to read changes against; `None` reads all data.
        #[serde(default)] base: Option<IncrementalBase>,
        /// The replication lag at which reading from a replica pauses; `None` never pauses.
        #[serde(default)] #[serde(rename = "giving_way")] lag_limits: Option<LagLimits>,
        /// The bytes that the backup is expected to add to each repository, estimated from earlier
        /// backups.
        #[serde(default)] expected: Vec<Option<u64>>,
        /// The primaries of a sharded cluster, which are captured at one point instead of `plan`.
        /// For the first host only.
        #[serde(default)] shards: Vec<ShardSource>,
        /// The nodes of a cold backup, which are read instead of `plan`. For the first host only.
        #[serde(default)] cold: Option<ColdSources>,
    } -> Vec<Result<StoredSnapshot, Error>> where on plan.id, using capture_repositories;
    /// Makes the primary write a checkpoint if a replica's backup would otherwise hold much WAL.
    /// Returns the position after that checkpoint.
    ShortenReplicaBackup { plan: NodePlan } -> Option<WalPosition> where on plan.id;
    /// Fails unless the node's data can be part of a cold backup, and returns its size. With
    /// `copy_after`, the host needs space for a copy of it and for that many further bytes.
    CheckColdBackup { plan: NodePlan, copy_after: Option<u64> } -> u64 where on plan.id;
    /// Copies the data of the stopped node on its own disk, in place of an earlier copy.
    CopyStoppedData { plan: NodePlan } -> Done where on plan.id;
    /// Deletes the copy of `CopyStoppedData`, also one that is still being made.
    RemoveStoppedCopy { node: NodeId } -> Done where on node;
    /// Copies a backup to another repository of any kind, with the same point in time, label and
    /// metadata.
    CopySnapshot { from: RepositoryRef, snapshot: String, to: RepositoryRef, backup: BackupId } -> StoredSnapshot;
    /// Checks the integrity of one stored snapshot, and fails if it is damaged. `depth` says
    /// whether only its structure is checked, or its data is read too. The check leaves one CPU to
    /// the databases, unless a restore waits for it.
    VerifySnapshot {
        repository: RepositoryRef,
        snapshot: String,
        depth: ScrubDepth,
        #[serde(default)] is_for_restore: bool,
    } -> SnapshotVerification;
    /// Copies a part of a WAL archive to another storage, under the ID `part`.
    CopyWalPart as "CopyLog" { from: RepositoryRef, snapshot: String, to: RepositoryRef, part: BackupId } -> StoredSnapshot;
    /// Checks the integrity of these snapshots, and reports the damaged ones. `depth` says whether
    /// only their structure is checked, or their data is read too.
    ScrubRepository { repository: RepositoryRef, snapshots: Vec<String>, depth: ScrubDepth } -> ScrubReport;
    /// Repairs known damage in a backup repository, as far as its own data allows.
    RepairRepository { repository: RepositoryRef } -> Done;
    /// Frees unreferenced data. Does nothing if the repository does not exist or was pruned
    /// recently.
    PruneRepository { repository: RepositoryRef } -> Done;
    /// Lists the repositories in which damage was noticed since they were last scrubbed.
    ListNewDamage as "NewDamage" {} -> Vec<(StorageId, ClusterId)>;
    /// Reads the engine's metadata of a stored backup: version, WAL positions and counts.
    GetBackupMetadata as "SnapshotFacts" { repository: RepositoryRef, snapshot: String } -> BackupMetadata;
    /// Lists the repository's snapshots, oldest first.
    ListSnapshots { repository: RepositoryRef } -> Vec<mainstay_drivers::storage::Snapshot>;
    /// Prevents the deletion of the snapshot for this time, by the storage's own clock. The reply's
    /// `until` is `None` if the storage cannot lock.
    LockSnapshot { repository: RepositoryRef, snapshot: String, keep_seconds: u64 } -> SnapshotLock;
    /// Deletes these snapshots, and with `prune` frees their space. If the storage refuses
    /// deletions, the reply contains the reason; it is not an error.
    DeleteSnapshots { repository: RepositoryRef, snapshots: Vec<String>, prune: bool } -> DeleteOutcome;
    /// Deletes the whole repository, with all its backups.
    RemoveRepository { repository: RepositoryRef } -> DeleteOutcome;
    /// Adds and removes the backup repository's encryption keys, so that exactly `keys` open it.
    EnsureKeys { repository: RepositoryRef, keys: RepositoryKeys } -> Done;
    /// Measures the repository's size, and counts its snapshots.
    GetRepositoryUsage as "RepositoryUsage" { repository: RepositoryRef } -> StorageUsage;
    /// Streams the snapshot as one file (chunks): `.rdb`, or `.tar.zst` of the data directory or of
    /// the shards' directories.
    DownloadSnapshot { engine: String, repository: RepositoryRef, snapshot: String, #[serde(default)] is_sharded: bool } -> Done;
    /// Returns the commands that restore the snapshot without Mainstay.
    GetManualCommands as "ManualCommands" { engine: String, version: String, repository: RepositoryRef, snapshot: String, #[serde(default)] is_sharded: bool } -> Vec<String>;
    /// Fails unless the attached cluster, one that runs without Mainstay, could be backed up.
    CheckAttached as "ExamineAttached" { plan: NodePlan } -> Done;
    /// Returns the manual steps that restore a backup of an attached cluster.
    GetRestoreSteps as "RestoreSteps" { facts: BackupMetadata } -> Vec<RestoreStep>;
}

fn capture_repositories(verb: &mut CaptureBackup) -> (Vec<&mut RepositoryRef>, RepositoryRights) {
    (
        verb.repositories.iter_mut().collect(),
        RepositoryRights { store: Some(verb.label.backup.clone()), delete: vec![] },
    )
}
