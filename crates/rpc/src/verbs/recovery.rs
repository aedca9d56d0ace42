//! Verbs for disaster recovery.

use super::{Done, StoredControlPlane, Verb};
use mainstay_drivers::{
    object_versions::{ExpectedRepository, ForeignDeletion, UndeleteReport},
    storage::{DiscoveredRepository, RepositoryRef, SnapshotLabel, StorageSpec},
    test_results::TestVerdicts,
};
use mainstay_model::{Secret, Time};
use serde::{Deserialize, Serialize};

verbs! {
    /// Lists the repositories and backups in the storage, using only a recovery key.
    DiscoverStorage { storage: StorageSpec, recovery: Secret } -> Vec<DiscoveredRepository>;
    /// Searches for foreign deletions and overwrites in the `expected` repositories, or in all.
    /// `None` if the storage keeps no versions.
    FindDeletions { storage: StorageSpec, expected: Option<Vec<ExpectedRepository>> } -> Option<Vec<ForeignDeletion>>;
    /// Makes the object versions of `as_of` current again.
    UndeleteObjects { storage: StorageSpec, as_of: Time } -> UndeleteReport;
    /// Opens the repository with a recovery key, adds this installation's keys without removing
    /// any, and lists its contents. A backup with a damaged structure carries an error.
    AdoptRepository { repository: RepositoryRef, recovery: Secret } -> DiscoveredRepository;
    /// Tests the repository key `repository.keys.own`, by opening the repository afresh with only
    /// that key.
    CheckKey { repository: RepositoryRef } -> Done;
    /// Exports what users must keep besides a key, if the repository's format needs it (Borg). With
    /// `of_log`, for the WAL archive's repository.
    ExportKey { repository: RepositoryRef, #[serde(default)] of_log: bool } -> Option<Secret>;
    /// Stores the control plane's backup from `control-plane/<backup id>` in this agent's data
    /// directory, and deletes all but the newest `keep` backups in the repository, if the storage
    /// allows it.
    StoreControlPlane { repository: RepositoryRef, label: SnapshotLabel, keep: u64 } -> StoredControlPlane;
    /// Stores the results of restore tests in the repository of the tested backups, replacing the
    /// earlier record. Idempotent for the same `label.backup`.
    StoreTestResults as "StoreTests" { repository: RepositoryRef, label: SnapshotLabel, engine: String, engine_version: String, tests: TestVerdicts } -> Done;
}
