//! Verbs for backups and storages.

use super::{BuildOn, Deleted, Done, GroupBarrier, LagLimits, Locked, ShardSource, Verb, Verified, peers::Rights};
use mainstay_drivers::{
    engine::NodePlan,
    storage::{Depth, RepositoryKeys, RepositoryRef, Scrubbed, SnapshotLabel, StorageReport, StorageSpec, StorageUsage, Stored},
};
use mainstay_model::{
    BackupId, ClusterId, Error, NodeId, StorageId,
    backup::{Facts, RestoreStep},
};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

verbs! {
    /// An error if backups may not be stored in the directory: it contains Mainstay's own files, is not below one of
    /// `roots` (if there are any), or overlaps with `taken`.
    AdmitDirectory { path: PathBuf, roots: Vec<PathBuf>, taken: Vec<PathBuf> } -> Done;
    CheckStorage { storage: StorageSpec } -> StorageReport;
    /// The storage is held to these limits from now on, what is under way included.
    LimitStorage { storage: StorageSpec } -> Done;
    StorageTraffic {} -> Vec<mainstay_drivers::traffic::MeterReading>;
    /// Captures the running node into all these repositories in one pass, and tells of each what
    /// became of it. One that has the backup already is not written again, and where one has it the
    /// others are given that same point.
    /// With a barrier, its point is decided together with those of the other members' captures.
    /// Giving way, reading pauses while the node is too far behind its primary, and ends with
    /// `source_behind` where that lasts.
    /// With a base only what changed since is read, where storages, node and engine are able to.
    /// A storage that says it has less room than it is expected to take is done without, before the engine is asked.
    Capture {
        plan: NodePlan,
        repositories: Vec<RepositoryRef>,
        label: SnapshotLabel,
        #[serde(rename = "party")] barrier: Option<GroupBarrier>,
        #[serde(default)] base: Option<BuildOn>,
        #[serde(default)] giving_way: Option<LagLimits>,
        /// Bytes it is expected to add to each of the repositories, by what earlier ones added there.
        #[serde(default)] expected: Vec<Option<u64>>,
        /// The primaries of a sharded cluster, which are captured at one point in place of `plan`. For the first host only.
        #[serde(default)] shards: Vec<ShardSource>,
    } -> Vec<Result<Stored, Error>> where on plan.id, using of_capture;
    /// Another copy of a backup: the same point, label and facts, of whatever kinds the two are.
    CopySnapshot { from: RepositoryRef, snapshot: String, to: RepositoryRef, backup: BackupId } -> Stored;
    VerifySnapshot { repository: RepositoryRef, snapshot: String, depth: Depth } -> Verified;
    /// Stores a part of a WAL archive in another storage, under the ID `part`.
    CopyLog { from: RepositoryRef, snapshot: String, to: RepositoryRef, part: BackupId } -> Stored;
    ScrubRepository { repository: RepositoryRef, snapshots: Vec<String>, depth: Depth } -> Scrubbed;
    RepairRepository { repository: RepositoryRef } -> Done;
    /// Does nothing if the repository is not there, or was pruned lately.
    PruneRepository { repository: RepositoryRef } -> Done;
    /// The repositories in which damage was noticed since they were last scrubbed.
    NewDamage {} -> Vec<(StorageId, ClusterId)>;
    SnapshotFacts { repository: RepositoryRef, snapshot: String } -> Facts;
    ListSnapshots { repository: RepositoryRef } -> Vec<mainstay_drivers::storage::Snapshot>;
    /// Prevents the deletion of the snapshot for this time, by the storage's own clock. `None` if the storage does not
    /// support it.
    LockSnapshot { repository: RepositoryRef, snapshot: String, keep_seconds: u64 } -> Locked;
    /// If the storage refuses deletions, the reply contains the reason; it is not an error.
    DeleteSnapshots { repository: RepositoryRef, snapshots: Vec<String>, prune: bool } -> Deleted;
    RemoveRepository { repository: RepositoryRef } -> Deleted;
    EnsureKeys { repository: RepositoryRef, keys: RepositoryKeys } -> Done;
    RepositoryUsage { repository: RepositoryRef } -> StorageUsage;
    /// Streams the snapshot as one file (chunks): `.rdb`, or `.tar.zst` of the data directory or of the shards' directories.
    DownloadSnapshot { engine: String, repository: RepositoryRef, snapshot: String, #[serde(default)] is_sharded: bool } -> Done;
    /// What a person types to restore without Mainstay.
    ManualCommands { engine: String, version: String, repository: RepositoryRef, snapshot: String, #[serde(default)] is_sharded: bool } -> Vec<String>;
    /// An error unless the cluster, which runs without Mainstay, could be backed up.
    ExamineAttached { plan: NodePlan } -> Done;
    /// What a person does to restore such a cluster.
    RestoreSteps { facts: Facts } -> Vec<RestoreStep>;
}

fn of_capture(verb: &mut Capture) -> (Vec<&mut RepositoryRef>, Rights) {
    (verb.repositories.iter_mut().collect(), Rights { store: Some(verb.label.backup.clone()), delete: vec![] })
}
