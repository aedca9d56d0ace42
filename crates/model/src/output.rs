//! The results of operations: the JSON in an operation's `output`.
//!
//! Results are stored, and scripts read them. A new field needs a default, because earlier releases
//! stored results without it.

use crate::write_loss::WriteLoss;
use crate::{
    BackupId, ClusterId, GroupBackupId, HostId, NodeId, ProjectId, RestoreId, StorageId, Time,
    migration::{MigrationNouns, SourceEffect},
    node::PositionUnit,
    open_enum::{OpenEnum, OpenObject},
    restore::DeltaBytes,
    route::MovedSessions,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Declares a serializable struct with public fields for each entry of the form
/// `Name { required fields; optional fields }`. The optional fields get `#[serde(default)]`, and
/// either list may be empty.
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
    /// How the node got its primary's data: by a full copy, a rewind, or only resuming replication.
    pub method: OpenEnum<RebuildMethod>,
    /// Why all data was copied although a rewind (a copy of only the differences) was requested.
    pub reason: Option<String>,
    /// The directory with the node's old data, if that was kept because it may have writes that the
    /// primary lacks.
    pub kept_in: Option<String>,
}

impl RebuildResult {
    /// The result of a rebuild that copied all data instead of rewinding, with the reason.
    pub fn copy(reason: &str, kept_in: Option<String>) -> RebuildResult {
        RebuildResult { method: RebuildMethod::Copy.into(), reason: Some(reason.into()), kept_in }
    }
}

/// The result of rebuilding one node from its primary's data.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeRebuilt {
    /// The ID of the cluster of the node that was rebuilt.
    pub cluster: ClusterId,
    /// The ID of the node that was rebuilt from its primary.
    pub node: NodeId,
    /// How the node was rebuilt, and where its old data is kept.
    #[serde(flatten)]
    pub rebuild: RebuildResult,
}

results! {
    /// The result of an operation that only names its cluster.
    ClusterOutput {
        cluster: ClusterId
    }

    /// The result of an operation that only names its node.
    NodeOutput {
        cluster: ClusterId,
        node: NodeId
    }

    /// The result of an operation that only names its backup.
    BackupOutput {
        backup: BackupId
    }

    /// The result of an operation that only names its group backup.
    GroupBackupOutput {
        group_backup: GroupBackupId
    }

    /// The result of an operation that only names its host.
    HostOutput {
        host: HostId
    }

    /// The result of changing engine settings.
    ClusterConfigured {
        cluster: ClusterId;
        /// Whether some settings take effect only after a restart.
        restart_needed: bool
    }

    /// The result of changing a cluster's size plan.
    ClusterResized {
        cluster: ClusterId;
        /// Whether the nodes had to restart.
        restarted: bool
    }

    /// The result of rebuilding a cluster's indexes.
    ClusterReindexed {
        cluster: ClusterId;
        /// The number of indexes that were rebuilt.
        indexes: u64
    }

    /// The result of rebuilding replicas.
    NodesResynced {
        cluster: ClusterId;
        /// The replicas that were rebuilt.
        nodes: Vec<NodeId>,
        /// How each replica got its data.
        rebuilt: Vec<NodeRebuilt>
    }

    /// The result of moving a node to another host.
    NodeMoved {
        cluster: ClusterId;
        /// The new node that replaces the moved one.
        node: Option<NodeId>
    }

    /// The result of removing a node.
    NodeRemoved {
        cluster: ClusterId,
        node: NodeId;
        /// The names of the rented machines that were destroyed.
        destroyed_machines: Vec<String>,
        /// A sentence for each rented machine that was kept, and is still paid for.
        kept_machines: Vec<String>
    }

    /// The result of changing point-in-time recovery.
    PitrSet {
        cluster: ClusterId;
        /// The base backup, if one was made.
        backup: Option<BackupId>
    }

    /// The result of changing a database extension.
    ExtensionSet {
        cluster: ClusterId,
        extension: String;
        /// Whether the change takes effect only after a restart.
        restart_needed: bool
    }

    /// The result of creating or deleting a database.
    DatabaseSet {
        cluster: ClusterId,
        database: String;
        /// `false` if the database was deleted.
        created: bool,
        /// The safety backup from before the deletion.
        backup: Option<BackupId>,
        /// The moment just before the deletion, if point-in-time recovery is on. It also has what was
        /// written during that backup.
        until: Option<Time>
    }

    /// The result of changing a database user.
    DbUserSet {
        cluster: ClusterId,
        user: String,
        change: OpenEnum<DbUserChange>;
        /// Whether the change takes full effect only after a restart.
        restart_needed: bool
    }

    /// The fields that only a planned promotion reports.
    PlannedPromotion {
        ;
        /// A sentence about the replication slots that were lost.
        lost_slots: Option<String>,
        /// The numbers of client sessions that were moved or closed.
        sessions: Option<MovedSessions>,
        /// A sentence about those sessions.
        connections: Option<String>
    }

    /// The fields that only a forced promotion reports.
    ForcedPromotion {
        lost: DataLoss;
        /// The old primary, and the nodes that were ahead of the new one.
        fenced: Vec<NodeId>
    }

    /// The result of changing the number of shards, or of converting a cluster to shards.
    ClusterResharded {
        cluster: ClusterId;
        /// The number of shards afterwards.
        shards: usize,
        /// The number of hash slots that moved to another shard. Absent if the cluster was
        /// converted to shards.
        #[serde(skip_serializing_if = "Option::is_none")]
        slots_moved: Option<usize>,
        /// The backup that was made before the change, if any.
        safety_backup: Option<BackupId>
    }

    /// The result of a rolling update of a cluster's engine to a minor release.
    MinorUpgrade {
        cluster: ClusterId,
        /// The new version.
        version: String;
        /// The extensions that could not be updated, and what to do.
        warnings: Vec<String>
    }

    /// The result of an upgrade to a major release.
    MajorUpgrade {
        cluster: ClusterId,
        /// The new version.
        version: String;
        /// The cluster's downtime.
        away_seconds: Option<f64>,
        warnings: Vec<String>,
        /// The first backup of the new version.
        backup: Option<BackupId>
    }

    /// The result of a trial upgrade.
    UpgradeRehearsal {
        cluster: ClusterId,
        /// The version that was tried.
        version: String;
        /// The expected downtime.
        pause_seconds: Option<f64>,
        warnings: Vec<String>,
        /// Descriptions of what works only with the old version.
        broken: Vec<String>
    }

    /// The result of undoing an upgrade.
    UpgradeUndone {
        cluster: ClusterId,
        /// The version that the cluster has returned to.
        version: String;
        warnings: Vec<String>,
        /// The cluster's first backup since.
        backup: Option<BackupId>
    }

    /// The result of migrating an external database into a cluster.
    ClusterMigrated {
        cluster: ClusterId,
        #[serde(flatten)]
        summary: MigrationSummary
    }

    /// What a migration has copied, and how long it stopped writes.
    MigrationSummary {
        ;
        /// The number of tables that were copied, if it is known.
        tables: Option<u64>,
        /// The number of rows that were copied, if it is known.
        rows: Option<u64>,
        /// How long writes were stopped.
        paused_seconds: Option<f64>,
        /// What the migration left out or a user should know, one sentence each.
        notes: Vec<String>,
        /// What a user runs at the source database to allow writes there again. `None` unless the
        /// migration has made it read-only.
        to_allow_writes: Option<String>,
        /// The engine's words for `tables` and `rows`.
        nouns: Option<MigrationNouns>,
        /// What the migration has done to its source. `None` for a dump, and in earlier releases.
        source_effect: Option<OpenEnum<SourceEffect>>,
        /// The database that has the data. `None` for the one in the cluster's URL.
        database: Option<String>,
        /// The source's logins that have become database users, with new passwords.
        users: Vec<String>
    }

    /// The result of deleting a cluster.
    ClusterDeleted {
        cluster: ClusterId;
        /// The final backup, if one was made.
        backup: Option<BackupId>,
        /// The storages that refused to delete the cluster's backups, each with the reason.
        stays: BTreeMap<StorageId, String>,
        /// The names of the rented machines that were destroyed.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        destroyed_machines: Vec<String>,
        /// A sentence for each rented machine that was kept, and is still paid for.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        kept_machines: Vec<String>
    }

    /// The result of deleting a cluster permanently from the recycle bin.
    ClusterPurged {
        cluster: ClusterId;
        /// The storages that refused to delete the cluster's backups, each with the reason.
        stays: BTreeMap<StorageId, String>
    }

    /// The result of restoring a cluster from the recycle bin.
    ClusterUndeleted {
        restore: RestoreId,
        cluster: ClusterId;
        /// The read-write endpoint now.
        address: Option<String>,
        /// The read-write endpoint before the deletion.
        address_before: String
    }

    /// The result of deleting a backup.
    BackupDeleted {
        backup: BackupId;
        /// The storages that refused the deletion, each with the reason.
        stays: BTreeMap<StorageId, String>
    }

    /// The result of deleting expired backups and copies.
    BackupsExpired {
        ;
        backups: Vec<BackupId>,
        /// The expired single copies of other backups.
        copies: Vec<(BackupId, StorageId)>,
        /// The storages that refused the deletion, each with the reason.
        stays: BTreeMap<StorageId, String>
    }

    /// The result of a restore test.
    RestoreTested {
        backup: BackupId;
        /// The test's duration.
        seconds: Option<f64>
    }

    /// The result of copying a table or some keys from a backup into a running cluster.
    DataExtracted {
        backup: BackupId;
        copied: Option<CopiedItem>,
        /// How much of the backup was restored to read them.
        restored: Option<OpenObject<RestoredFiles>>
    }

    /// The result of counting or adding the rows of a backup that live tables lack.
    RowsRestored {
        backup: BackupId;
        /// Whether the rows were added, and not only counted.
        added: bool,
        /// The counts of each table.
        tables: Vec<crate::backup_contents::TableRows>,
        /// What to know about the rows, one sentence each.
        notes: Vec<String>
    }

    /// The result of counting or doing the undo of a change.
    ChangeUndone {
        change: String;
        /// Whether the change was undone, and not only counted.
        undone: bool,
        /// The counts of each table.
        tables: Vec<crate::change::UndoneRows>,
        /// What else to know, one sentence each.
        notes: Vec<String>
    }

    /// The result of a restore that replaced the data of an existing cluster.
    RestoredInPlace {
        restore: RestoreId,
        cluster: ClusterId;
        /// The cluster's downtime during the restore.
        away_seconds: Option<f64>,
        /// The backup that was made before the data was replaced, if any.
        safety_backup: Option<BackupId>,
        /// A sentence about the tables or queues that are empty, as the backup lacks their data.
        emptied: Option<String>,
        /// The bytes that were fetched and kept, if only the differences were restored.
        #[serde(skip_serializing_if = "Option::is_none")]
        delta: Option<DeltaBytes>,
        /// The bytes that were fetched and kept for each replica that got only the differences, by
        /// its name.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        replica_deltas: BTreeMap<String, DeltaBytes>,
        /// Remarks for the user, one sentence each.
        notes: Vec<String>
    }

    /// The result of a restore to a new cluster.
    RestoredToNew {
        restore: RestoreId,
        cluster: ClusterId;
        /// A sentence about the tables or queues that are empty, as the backup lacks their data.
        emptied: Option<String>,
        /// Remarks for the user, one sentence each.
        notes: Vec<String>,
        /// The bytes that were fetched and kept, if only the differences were restored.
        #[serde(skip_serializing_if = "Option::is_none")]
        delta: Option<DeltaBytes>,
        /// The newer, damaged backups that a recovery skipped.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        passed_over: Vec<SkippedBackup>
    }

    /// A backup that a recovery did not use.
    SkippedBackup {
        backup: BackupId,
        /// Why the backup was skipped.
        doubt: String
    }

    /// The result of undoing a restore: the cluster has its previous data again.
    RestoreUndone {
        restore: RestoreId,
        cluster: ClusterId
    }

    /// The result of restoring a group backup.
    GroupRestored {
        group_backup: GroupBackupId;
        /// The restore of each member.
        restores: Vec<RestoreId>
    }

    /// The result of repairing a backup storage.
    StorageRepaired {
        storage: StorageId,
        #[serde(flatten)]
        summary: StorageRepair;
        /// The backups and WAL parts that could not be repaired.
        lost: Vec<BackupId>
    }

    /// What the repair of a storage found and fixed.
    StorageRepair {
        ;
        /// The damaged files, including missing packs.
        damaged_files: Vec<String>,
        /// The backups whose copies are good again.
        repaired: Vec<BackupId>,
        repaired_wal_parts: usize
    }

    /// The result of changing a storage's encryption keys.
    StorageRekeyed {
        storage: StorageId,
        /// The storage that `storage` replaces.
        before: StorageId;
        /// The number of clusters that continue in new repositories.
        clusters: u64
    }

    /// The result of bringing back objects in a versioned bucket.
    StorageUndeleted {
        storage: StorageId,
        /// The time to whose state the objects were returned.
        as_of: Time;
        /// The number of objects that were brought back.
        objects: u64
    }

    /// The result of changing a project's recovery keys.
    RecoveryKeysSet {
        project: ProjectId;
        /// The number of repositories whose keys were brought up to date.
        repositories: u64
    }

    /// The result of installing engine builds.
    EngineInstalled {
        ;
        /// The IDs of the builds.
        builds: Vec<String>,
        /// The number of their files that were repaired.
        repaired: u64
    }

    /// The result of uninstalling an engine build.
    EngineRemoved {
        build: String
    }

    /// The result of updating engine builds.
    EnginesUpdated {
        ;
        /// The IDs of the new builds.
        builds: Vec<String>,
        /// A sentence for each build that was checked.
        summary: Vec<String>,
        /// The IDs of the old builds that were removed.
        removed: Vec<String>
    }
}

/// The result of a planned or forced promotion.
#[derive(Serialize, Deserialize)]
pub struct NodePromoted {
    /// The ID of the cluster that got a new primary.
    pub cluster: ClusterId,
    /// The new primary.
    pub node: NodeId,
    /// How long clients could not write.
    pub gap_seconds: Option<f64>,
    /// The ID of the backup that was made of the new primary after the promotion, if any.
    pub backup: Option<BackupId>,
    /// A sentence about the tables that are empty on the new primary, because their rows are not
    /// replicated.
    pub emptied: Option<String>,
    /// Why the new primary has no backup: it has tables that cannot be backed up.
    pub backup_refused: Option<String>,
    /// The details of a planned promotion. `None` for a forced one.
    #[serde(flatten)]
    pub planned: Option<PlannedPromotion>,
    /// The details of a forced promotion. `None` for a planned one.
    #[serde(flatten)]
    pub forced: Option<ForcedPromotion>,
}

/// A table or key that was copied out of a backup. Its rows were counted on both sides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedItem {
    /// The full name of the table or key in the backup.
    pub name: String,
    /// The number of rows that were copied.
    #[serde(default)]
    pub rows: u64,
    /// One sentence for each thing that could not be copied, such as a reference to a table that
    /// the cluster lacks.
    #[serde(default)]
    pub left_out: Vec<String>,
    /// One sentence for each difference that is intended, such as a foreign key that a copy with
    /// another name must not have.
    #[serde(default)]
    pub notes: Vec<String>,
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
    /// The result that the whole backup had to be restored to read one table or database, and why.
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
    /// The old primary's last seen log position, in the engine's notation.
    pub primary: Option<String>,
    /// The promoted node's current log position, in the engine's notation.
    pub node: Option<String>,
    /// Whether the old primary's remaining WAL was copied to the promoted node. Then `bytes` is the
    /// exact loss.
    #[serde(default)]
    pub log_taken: bool,
    /// Why the node had stopped applying changes. Then `bytes` is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apply_error: Option<String>,
    /// The unit in which the engine counts, for showing `bytes` to users.
    #[serde(default, skip_serializing_if = "OpenEnum::is_bytes")]
    pub unit: OpenEnum<PositionUnit>,
}

impl DataLoss {
    /// The data loss after the old primary's remaining WAL was copied to the promoted node, except
    /// its last `unreadable` bytes.
    pub fn with_recovered_wal(self, unreadable: u64) -> DataLoss {
        DataLoss { bytes: Some(self.bytes.unwrap_or(0).max(unreadable)), log_taken: true, ..self }
    }

    /// What the promotion has lost.
    pub fn write_loss(&self) -> WriteLoss {
        let period = self.seconds.map_or("after Mainstay last saw the old primary".into(), |s| {
            format!("of the old primary's last {:.0} seconds", s.max(1.0))
        });
        match (self.bytes, self.log_taken) {
            (Some(0), true) => WriteLoss::Nothing,
            (Some(bytes), true) => WriteLoss::AtMost(format!("{bytes} bytes of WAL")),
            (Some(bytes), false) => {
                WriteLoss::unknown((bytes > 0).then(|| self.unit.format_amount(bytes)), &period)
            }
            (None, _) => WriteLoss::Unknown("the two nodes could not be compared".into()),
        }
    }

    /// The warning before the promotion.
    pub fn warning(&self, node: &str) -> String {
        let position = |p: &Option<String>| p.as_deref().unwrap_or("unknown").to_string();
        let primary_position = position(&self.primary);
        let node_position = position(&self.node);
        let since =
            |s: f64| format!("when it was last seen, {s:.0} seconds ago; later writes may be lost");
        if let Some(error) = &self.apply_error {
            return format!(
                "the data loss is unknown: {node} is at {node_position}, the primary was at {primary_position}; {}",
                apply_error_message(error)
            );
        }
        match (self.bytes, self.seconds) {
            (Some(0), Some(s)) => format!(
                "the data loss is unknown: {node} has everything that the primary had ({node_position}) {}",
                since(s)
            ),
            (Some(bytes), Some(s)) => {
                let amount = self.unit.format_amount(bytes);
                format!(
                    "{amount} will be lost: {node} is at {node_position}, the primary was at {primary_position} {}",
                    since(s)
                )
            }
            (None, Some(s)) => format!(
                "the data loss is unknown: {node} is at {node_position}, the primary was at {primary_position} {}; these positions cannot be compared",
                since(s)
            ),
            (_, None) => {
                format!(
                    "the data loss is unknown: the primary has not answered since Mainstay started; {node} is at {node_position}"
                )
            }
        }
    }
}

/// The message about a replica that has stopped applying changes because of `error`.
pub fn apply_error_message(error: &str) -> String {
    format!("it has stopped applying changes ({error}), so its data may differ from the primary's")
}

/// The change that an operation makes to a managed database user.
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
