//! The results of operations: the JSON in an operation's `output`.
//!
//! Results are stored, and scripts read them. A new field needs a default, because earlier releases
//! stored results without it.

use crate::{
    BackupId, ClusterId, GroupBackupId, HostId, NodeId, ProjectId, RestoreId, StorageId, Time,
    node::PositionUnit, restore::DeltaBytes, route::MovedSessions,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Declares a struct for each row. The fields after the semicolon have a default.
macro_rules! results {
    ($($(#[$doc:meta])* $name:ident {
        $($(#[$attribute:meta])* $field:ident: $type:ty),*
        $(; $($(#[$optional_attribute:meta])* $optional:ident: $optional_type:ty),*)?
    })*) => {$(
        $(#[$doc])*
        #[derive(Serialize, Deserialize)]
        pub struct $name {
            $($(#[$attribute])* pub $field: $type,)*
            $($(#[serde(default)] $(#[$optional_attribute])* pub $optional: $optional_type,)*)?
        }
    )*};
}

/// How a node got the data of its primary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RebuildMethod {
    /// All data was copied.
    #[default]
    Copy,
    /// Only the data that differed was copied.
    Rewind,
    /// The node's data had not diverged, so it only resumed replication.
    Follow,
}

/// The result of rebuilding a node from its primary.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RebuildResult {
    pub method: RebuildMethod,
    /// Why everything was copied although a rewind was wanted.
    pub reason: Option<String>,
    /// The directory beside the node's data that keeps writes which the primary may lack.
    pub kept_in: Option<String>,
}

impl RebuildResult {
    pub fn copy(reason: &str, kept_in: Option<String>) -> RebuildResult {
        RebuildResult { method: RebuildMethod::Copy, reason: Some(reason.into()), kept_in }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeRebuilt {
    pub cluster: ClusterId,
    pub node: NodeId,
    #[serde(flatten)]
    pub rebuild: RebuildResult,
}

results! {
    /// The `Of…` results only name the object that the operation acted on.
    ClusterOutput { cluster: ClusterId }
    NodeOutput { cluster: ClusterId, node: NodeId }
    BackupOutput { backup: BackupId }
    GroupBackupOutput { group_backup: GroupBackupId }
    HostOutput { host: HostId }
    ClusterConfigured { cluster: ClusterId; restart_needed: bool }
    ClusterResized { cluster: ClusterId; restarted: bool }
    /// `indexes` is the number of rebuilt indexes.
    ClusterReindexed { cluster: ClusterId; indexes: u64 }
    NodesResynced { cluster: ClusterId; nodes: Vec<NodeId>, rebuilt: Vec<NodeRebuilt> }
    NodeMoved { cluster: ClusterId; node: Option<NodeId> }
    /// `destroyed_machines` and `kept_machines` are as in `ClusterDeleted`.
    NodeRemoved { cluster: ClusterId, node: NodeId; destroyed_machines: Vec<String>, kept_machines: Vec<String> }
    /// `backup` is the base backup for point-in-time recovery.
    PitrSet { cluster: ClusterId; backup: Option<BackupId> }
    ExtensionSet { cluster: ClusterId, extension: String; restart_needed: bool }
    /// `created` is `false` if the database was deleted. `backup` is the safety backup from before
    /// the deletion.
    DatabaseSet { cluster: ClusterId, database: String; created: bool, backup: Option<BackupId> }
    DbUserSet { cluster: ClusterId, user: String, change: DbUserChange; restart_needed: bool }
    /// The fields that only a planned promotion reports. `connections` is a sentence about
    /// `sessions`.
    PlannedPromotion { ; lost_slots: Option<String>, sessions: Option<MovedSessions>, connections: Option<String> }
    /// The fields that only a forced promotion reports.
    ForcedPromotion { lost: DataLoss; fenced: Vec<NodeId> }
    /// `slots_moved` is absent if the cluster was converted to shards.
    ClusterResharded {
        cluster: ClusterId;
        shards: usize,
        #[serde(skip_serializing_if = "Option::is_none")] slots_moved: Option<usize>,
        safety_backup: Option<BackupId>
    }
    MinorUpgrade { cluster: ClusterId, version: String }
    /// `away_seconds` is the downtime. `backup` is the first backup of the new version.
    MajorUpgrade { cluster: ClusterId, version: String; away_seconds: Option<f64>, warnings: Vec<String>, backup: Option<BackupId> }
    /// `pause_seconds` is the expected downtime. `broken` describes what works only with the old
    /// version.
    UpgradeRehearsal { cluster: ClusterId, version: String; pause_seconds: Option<f64>, warnings: Vec<String>, broken: Vec<String> }
    UpgradeUndone { cluster: ClusterId, version: String; warnings: Vec<String>, backup: Option<BackupId> }
    ClusterMigrated { cluster: ClusterId, #[serde(flatten)] summary: MigrationSummary }
    /// `paused_seconds` is how long writes were stopped. `to_allow_writes` is what a user runs at
    /// the source to allow writes there again.
    MigrationSummary {
        ;
        tables: Option<u64>,
        rows: Option<u64>,
        paused_seconds: Option<f64>,
        notes: Vec<String>,
        to_allow_writes: Option<String>
    }
    /// `stays` lists the storages that refused a deletion, and why. `destroyed_machines` has names,
    /// and `kept_machines` a sentence for each rented machine that is still paid for.
    ClusterDeleted {
        cluster: ClusterId;
        backup: Option<BackupId>,
        stays: BTreeMap<StorageId, String>,
        #[serde(skip_serializing_if = "Vec::is_empty")] destroyed_machines: Vec<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")] kept_machines: Vec<String>
    }
    /// A cluster was deleted permanently from the recycle bin. In every result, `stays` is as in
    /// `ClusterDeleted`.
    ClusterPurged { cluster: ClusterId; stays: BTreeMap<StorageId, String> }
    /// `address` is the read-write endpoint now, and `address_before` the one before the deletion.
    ClusterUndeleted { restore: RestoreId, cluster: ClusterId; address: Option<String>, address_before: String }
    BackupDeleted { backup: BackupId; stays: BTreeMap<StorageId, String> }
    BackupsExpired { ; backups: Vec<BackupId>, copies: Vec<(BackupId, StorageId)>, stays: BTreeMap<StorageId, String> }
    RestoreTested { backup: BackupId; seconds: Option<f64> }
    /// A table or some keys were copied from a backup into a running cluster.
    DataExtracted { backup: BackupId; copied: Option<CopiedItem>, restored: Option<RestoredFiles> }
    /// `away_seconds` is the downtime. `emptied` is a sentence about the tables that are empty now.
    RestoredInPlace {
        restore: RestoreId, cluster: ClusterId;
        away_seconds: Option<f64>,
        safety_backup: Option<BackupId>,
        emptied: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")] delta: Option<DeltaBytes>,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")] replica_deltas: BTreeMap<String, DeltaBytes>,
        notes: Vec<String>
    }
    /// `passed_over` lists the newer, damaged backups that a recovery skipped.
    RestoredToNew {
        restore: RestoreId, cluster: ClusterId;
        emptied: Option<String>,
        notes: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")] delta: Option<DeltaBytes>,
        #[serde(skip_serializing_if = "Vec::is_empty")] passed_over: Vec<SkippedBackup>
    }
    /// `doubt` says why the backup was skipped.
    SkippedBackup { backup: BackupId, doubt: String }
    RestoreUndone { restore: RestoreId, cluster: ClusterId }
    GroupRestored { group_backup: GroupBackupId; restores: Vec<RestoreId> }
    /// `lost` lists the backups and WAL parts that could not be repaired.
    StorageRepaired { storage: StorageId, #[serde(flatten)] summary: StorageRepair; lost: Vec<BackupId> }
    /// `damaged_files` includes missing packs. `repaired` lists the backups whose copies are good
    /// again.
    StorageRepair { ; damaged_files: Vec<String>, repaired: Vec<BackupId>, repaired_wal_parts: usize }
    /// `storage` replaces the storage `before`. `clusters` is the number of clusters that continue
    /// in new repositories.
    StorageRekeyed { storage: StorageId, before: StorageId; clusters: u64 }
    /// Objects in a versioned bucket were brought back to their state at `as_of`.
    StorageUndeleted { storage: StorageId, as_of: Time; objects: u64 }
    RecoveryKeysSet { project: ProjectId; repositories: u64 }
    /// `builds` are the IDs of the builds. `repaired` is the number of their files that were
    /// repaired.
    EngineInstalled { ; builds: Vec<String>, repaired: u64 }
    EngineRemoved { build: String }
    /// `builds` are the IDs of the new builds, and `removed` those of old ones. `summary` has a
    /// sentence for each build that was checked.
    EnginesUpdated { ; builds: Vec<String>, summary: Vec<String>, removed: Vec<String> }
}

/// The result of a planned or forced promotion.
#[derive(Serialize, Deserialize)]
pub struct NodePromoted {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// How long clients could not write.
    pub gap_seconds: Option<f64>,
    /// The backup of the new primary.
    pub backup: Option<BackupId>,
    /// A sentence about the tables that are empty now.
    pub emptied: Option<String>,
    /// Why the new primary has no backup: it has tables that cannot be backed up.
    pub backup_refused: Option<String>,
    #[serde(flatten)]
    pub planned: Option<PlannedPromotion>,
    #[serde(flatten)]
    pub forced: Option<ForcedPromotion>,
}

/// A table or key that was copied out of a backup. Its rows were counted on both sides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedItem {
    /// Its full name in the backup.
    pub name: String,
    #[serde(default)]
    pub rows: u64,
    /// One sentence for each thing that could not be copied, such as a reference to a table that
    /// the cluster lacks.
    #[serde(default)]
    pub left_out: Vec<String>,
}

/// How much of a backup was restored to read one table or database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "method")]
pub enum RestoredFiles {
    /// Only its own files and the system catalogues were restored. `bytes` is their size.
    Partial { bytes: u64 },
    /// All files were restored.
    Full { reason: String },
}

impl RestoredFiles {
    pub fn full(reason: impl Into<String>) -> Self {
        RestoredFiles::Full { reason: reason.into() }
    }
}

/// The data that a forced promotion may lose.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DataLoss {
    /// How far the promoted node is behind the primary's last seen position, as a difference of
    /// `WalPosition::bytes`.
    pub bytes: Option<u64>,
    /// Seconds since the primary was last seen. Later writes are unknown.
    pub seconds: Option<f64>,
    /// The primary's last seen position.
    pub primary: Option<String>,
    /// The current position of the promoted node.
    pub node: Option<String>,
    /// Whether the node got the primary's remaining log. Then `bytes` is the exact loss.
    #[serde(default)]
    pub log_taken: bool,
    /// Why the node had stopped applying changes. Then `bytes` is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apply_error: Option<String>,
    #[serde(default, skip_serializing_if = "PositionUnit::is_bytes")]
    pub unit: PositionUnit,
}

impl DataLoss {
    /// The loss after the primary's remaining log was copied, except its last `unreadable` bytes.
    pub fn with_recovered_wal(self, unreadable: u64) -> DataLoss {
        DataLoss { bytes: Some(self.bytes.unwrap_or(0).max(unreadable)), log_taken: true, ..self }
    }

    /// The sentence that reports the loss after the promotion.
    pub fn outcome_message(&self) -> String {
        let last = self.seconds.map_or("after Mainstay last saw it".into(), |s| {
            format!("in its last {:.0} seconds", s.max(1.0))
        });
        match (self.bytes, self.log_taken) {
            (Some(0), true) => "No committed data was lost".into(),
            (Some(bytes), true) => {
                format!("{bytes} bytes of its log could not be read and are lost")
            }
            (Some(0), false) => format!("No data loss is known, but writes {last} may be missing"),
            (Some(bytes), false) => format!(
                "{} are lost, and more writes {last} may be missing",
                self.unit.format_amount(bytes)
            ),
            (None, _) => "It is unknown how much data was lost".into(),
        }
    }

    /// The warning before the promotion.
    pub fn warning(&self, node: &str) -> String {
        let position = |p: &Option<String>| p.as_deref().unwrap_or("unknown").to_string();
        let there = position(&self.primary);
        let here = position(&self.node);
        let since =
            |s: f64| format!("when it was last seen, {s:.0} seconds ago; later writes may be lost");
        if let Some(error) = &self.apply_error {
            return format!(
                "the data loss is unknown: {node} is at {here}, the primary was at {there}; {}",
                apply_error_message(error)
            );
        }
        match (self.bytes, self.seconds) {
            (Some(0), Some(s)) => format!(
                "the data loss is unknown: {node} has everything that the primary had ({here}) {}",
                since(s)
            ),
            (Some(bytes), Some(s)) => {
                let amount = self.unit.format_amount(bytes);
                format!(
                    "{amount} will be lost: {node} is at {here}, the primary was at {there} {}",
                    since(s)
                )
            }
            (None, Some(s)) => format!(
                "the data loss is unknown: {node} is at {here}, the primary was at {there} {}; these positions cannot be compared",
                since(s)
            ),
            (_, None) => {
                format!(
                    "the data loss is unknown: the primary has not answered since Mainstay started; {node} is at {here}"
                )
            }
        }
    }
}

/// The message about a replica that has stopped applying changes because of `error`.
pub fn apply_error_message(error: &str) -> String {
    format!("it has stopped applying changes ({error}), so its data may differ from the primary's")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DbUserChange {
    Create,
    /// Changes the user's rights or limits.
    Set,
    /// Replaces the password.
    Rotate,
    /// Revokes the old password that a rotation left valid.
    EndOverlap,
    Disable,
    Enable,
    Delete,
}
