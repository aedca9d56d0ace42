//! Recovery from a backup storage with a recovery key.

use crate::AddStorage;
use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Where to search for backups, and the recovery key. Give either `storage` or `place`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LookForBackups {
    /// Name or ID of a backup storage of the project.
    #[serde(default)]
    pub storage: Option<String>,
    /// Location of a backup storage that is not part of the project. Same fields as for adding a
    /// storage.
    #[serde(default)]
    pub place: Option<AddStorage>,
    /// Recovery key: the content of the recovery key file.
    pub key: String,
    /// For `s3` with versioning or object lock: read the bucket as it was at this time, such as
    /// `2026-11-30T14:05:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
}

/// Where to search for deleted backups. Give either `storage` or `place`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LookForDeletions {
    /// Name or ID of a backup storage of the project.
    #[serde(default)]
    pub storage: Option<String>,
    /// Location of a backup storage that is not part of the project. Same fields as for adding a
    /// storage.
    #[serde(default)]
    pub place: Option<AddStorage>,
}

/// Deletions that do not look like Mainstay's own, and whose old versions the bucket still has.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StorageDeletions {
    /// Deletions, newest first. Empty also if the storage keeps no versions.
    pub items: Vec<StorageDeletion>,
}

/// Backups that were deleted or overwritten at about the same time.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StorageDeletion {
    /// A time just before the deletion began, for `as_of` of other requests.
    #[schema(value_type = String, format = DateTime)]
    pub as_of: Time,
    /// What was found.
    pub detail: String,
}

/// A cluster to recover from a backup storage. Give either `storage` or `place`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Recover {
    /// Name or ID of a backup storage of the project.
    #[serde(default)]
    pub storage: Option<String>,
    /// Location of a backup storage that is not part of the project. The storage is added to the
    /// project under its `name`.
    #[serde(default)]
    pub place: Option<AddStorage>,
    /// Recovery key: the content of the recovery key file.
    pub key: String,
    /// Name of the cluster, or its ID if the storage holds several clusters of that name.
    pub cluster: String,
    /// ID of the backup. Default: the latest complete backup. If that backup looks suspicious and
    /// there is another backup, the request fails with 409 `choose_backup` and lists both backups
    /// in `choices`.
    #[serde(default)]
    pub backup: Option<String>,
    /// With `backup`: whether the WAL archive that continues this backup is replayed to its end.
    /// Without `backup`, it always is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replay_wal: bool,
    /// Name of the new cluster. Default: name of the backed-up cluster.
    #[serde(default, rename = "as")]
    pub name: Option<String>,
    /// Whether a new cluster may get an installed version that reads the backup, if the build that
    /// made the backup is not installed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub use_installed: bool,
    /// For `s3` with versioning or object lock: read the bucket as it was at this time, such as
    /// `2026-11-30T14:05:00Z`. The bucket is added to the project as a read-only storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
}

/// Backup repositories found in a backup storage.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = WhatIsThere)]
pub struct FoundRepositories {
    /// Repositories that were found.
    pub items: Vec<FoundRepositoryView>,
}

/// A backup repository found in a backup storage. Its details come from the repository itself and
/// are not verified.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = Found)]
pub struct FoundRepositoryView {
    /// What the repository contains: `cluster`, `control_plane` (Mainstay's own data), or `nothing`
    /// if no backup can be read. Repositories for the control-plane key are `control_plane` even if
    /// the given key does not open them.
    pub holds: String,
    /// Name of the cluster. `null` if unknown.
    pub cluster: Option<String>,
    /// ID of the cluster.
    pub cluster_id: String,
    /// ID of the project that the backups belonged to. It may be a project of another installation.
    pub project_id: String,
    /// Sequence number of this repository among the cluster's repositories, starting at 1. Each
    /// change of the encryption key starts a new repository.
    pub edition: u32,
    /// Database engine. `null` if unknown.
    pub engine: Option<String>,
    /// Version of the database engine. `null` if unknown.
    pub engine_version: Option<String>,
    /// Whether the recovery key opens the repository.
    pub opens: bool,
    /// Whether opening or listing failed for another reason than the key, which `error` gives. The
    /// backups are then unknown, and the key may be right even if `opens` is `false`.
    #[serde(default)]
    pub unchecked: bool,
    /// Why the repository cannot be read. `null` if the repository is readable.
    pub error: Option<String>,
    /// Backups in the repository, newest first.
    pub backups: Vec<FoundBackup>,
    /// Time of the newest WAL in the repository. `null` if it has none.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub wal_until: Option<Time>,
    /// Name of the backup storage. Only present if several storages were searched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<String>,
}

/// A backup found in a repository.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FoundBackup {
    /// ID of the backup.
    pub id: String,
    /// Why the backup was made, such as `manual` or `scheduled`.
    pub kind: String,
    /// Description given when the backup was created.
    pub description: String,
    /// When the backup was started.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// Version of the database engine.
    pub engine_version: String,
    /// Size of the data in bytes, before compression and deduplication.
    pub data_bytes: u64,
    /// ID of the snapshot in the repository.
    pub snapshot: String,
    /// Why the backup cannot be used. `null` if the backup is usable.
    pub error: Option<String>,
    /// Whether `error` only says that the storage could not be read. The backup may be intact.
    #[serde(default)]
    pub unchecked: bool,
    /// Why the backup is suspicious and must be selected explicitly: it is much smaller than
    /// earlier backups, or a restore test failed. Absent if it is not suspicious.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
}

/// Backups of Mainstay's own data (the control plane) in one backup storage.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ControlPlaneBackup {
    /// Name of the backup storage.
    pub storage: String,
    /// When the latest backup was made. `null` if there is none.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_at: Option<Time>,
    /// ID of the latest snapshot in the repository. `null` if there is none.
    pub snapshot: Option<String>,
    /// Size of the latest backup in bytes. `null` if there is none.
    pub data_bytes: Option<u64>,
    /// Whether the latest backup is overdue: older than 25 hours, or older than one hour if
    /// Mainstay's data has changed since that backup.
    pub late: bool,
    /// When a backup was last attempted. `null` if there was no attempt.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub tried_at: Option<Time>,
    /// Why the last attempt failed. `null` if it succeeded.
    pub error: Option<String>,
}

/// Backups of Mainstay's own data (the control plane).
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ControlPlaneBackups {
    /// One entry for each backup storage.
    pub items: Vec<ControlPlaneBackup>,
    /// When an administrator saved the recovery kit, whose key opens these backups. `null` if
    /// nobody has saved the current key.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub key_saved_at: Option<Time>,
    /// Names of the storages that were added, or whose address or login changed, after the recovery
    /// kit was saved. The kit is out of date unless this is empty.
    #[serde(default)]
    pub kit_missing_storages: Vec<String>,
}

/// Confirmation that the recovery kit is saved.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfirmControlPlaneKit {
    /// The field `key` of the kit.
    pub key: String,
}

/// An additional recovery key.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddRecoveryKey {
    /// Name of the recovery key.
    pub name: String,
}

/// A new recovery key. It is shown only once.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryKeyMade {
    /// Name of the project.
    pub project: String,
    /// Name of the recovery key.
    pub name: String,
    /// The recovery key: a restic password.
    pub key: String,
    /// ID of the operation that adds the key to all repositories.
    pub operation: String,
}

/// Recovery keys of a project. They open its backups without Mainstay.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryKeys {
    /// Names of the recovery keys.
    pub items: Vec<NamedKey>,
    /// Whether the last key change was applied to all backup repositories. If not, new keys may not
    /// work everywhere yet, and removed keys may still work.
    pub in_place: bool,
    /// Last test of the recovery keys on the latest backup. `null` if they were not tested.
    pub check: Option<RecoveryCheck>,
    /// When a project kit with the current key was last exported. `null` if none is recorded.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub kit_saved_at: Option<Time>,
    /// Names of the storages that were added, or whose address or login changed, after the project
    /// kit was exported. The kit is out of date unless this is empty.
    #[serde(default)]
    pub kit_missing_storages: Vec<String>,
}

/// A recovery key, without its value.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NamedKey {
    /// Name of the recovery key.
    pub name: String,
    /// When the key was created. `null` for the first key, which every project has.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub created_at: Option<Time>,
}

/// Result of testing the recovery keys.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryCheck {
    /// When the test ran.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Whether the keys opened the backup.
    pub ok: bool,
    /// What was tested, or why the test failed.
    pub detail: String,
}

/// Format of a recovery kit. The number changes with the structure.
pub const KIT_FORMAT: &str = "mainstay-recovery-kit/1";

/// A key and the credentials of backup storages: keep it secret. The recovery kit opens Mainstay's
/// own backups, and so recovers everything. A project kit has the same form, and opens the backups
/// of that project's clusters.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryKit {
    /// Format of the kit: `mainstay-recovery-kit/1`.
    pub format: String,
    /// Version of Mainstay that created the kit. Kits from before 0.4.0 do not have it.
    #[serde(default)]
    pub version: Option<String>,
    /// Name of the project.
    pub project: String,
    /// When the kit was created. Later changes are not included.
    #[schema(value_type = String, format = DateTime)]
    pub made_at: Time,
    /// Instructions for using the kit.
    pub read_me: Vec<String>,
    /// Recovery key: a restic password.
    pub key: String,
    /// Backup storages with their credentials, in the format for adding a storage.
    pub storages: Vec<AddStorage>,
    /// Keys of the Borg repositories.
    pub borg: Vec<KitBorgKey>,
    /// Commands to restore the latest backup of each cluster without Mainstay.
    pub by_hand: Vec<KitCommands>,
}

/// Key of a Borg repository.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct KitBorgKey {
    /// Name of the backup storage.
    pub storage: String,
    /// URL or path of the repository.
    pub repository: String,
    /// Passphrase of the repository.
    pub passphrase: String,
    /// Output of `borg key export`, for `borg key import`. `null` if `error` is set.
    pub key_export: Option<String>,
    /// Why the key could not be exported. `null` if the export succeeded.
    pub error: Option<String>,
}

/// Commands to restore the latest backup of a cluster without Mainstay.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct KitCommands {
    /// Name of the cluster.
    pub cluster: String,
    /// ID of the backup.
    pub backup: String,
    /// When the backup was started.
    #[schema(value_type = String, format = DateTime)]
    pub made_at: Time,
    /// Database engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
    /// Version of the database engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine_version: Option<String>,
    /// Commands for each copy of the backup.
    pub copies: Vec<crate::CopyCommands>,
}
