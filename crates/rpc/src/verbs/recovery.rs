//! Verbs for disaster recovery.

use super::{Done, StoredControlPlane, Verb};
use mainstay_drivers::{
    object_versions::{ExpectedRepository, ForeignDeletion, UndeleteReport},
    storage::{
        DiscoveredBackup, DiscoveredRepository, RepositoryRef, Snapshot, SnapshotLabel, StorageSpec,
    },
    test_results::TestVerdicts,
    wal_archive::DiscoveredWalPart,
};
use mainstay_model::{Secret, Time, history::Provenance};
use serde::{Deserialize, Serialize};

verbs! {
    /// Lists the repositories and backups in the storage, using only a recovery key.
    DiscoverStorage { storage: StorageSpec, recovery: Secret } -> Vec<DiscoveredRepository>;
    /// Reads what these listed snapshots say about themselves. Invalid parts of the WAL archive are
    /// left out. Results of restore tests among them are added to the backups. For the first host
    /// only.
    DescribeSnapshots { repository: RepositoryRef, snapshots: Vec<Snapshot> } -> (Vec<DiscoveredBackup>, Vec<DiscoveredWalPart>);
    /// Searches a versioned bucket for objects that something other than Mainstay has deleted or
    /// overwritten: in the `expected` repositories, or with `None` in all. The reply is `None` if
    /// the storage keeps no versions.
    FindDeletions { storage: StorageSpec, expected: Option<Vec<ExpectedRepository>> } -> Option<Vec<ForeignDeletion>>;
    /// Undoes deletions and overwrites in a versioned bucket: makes the object versions of the time
    /// `as_of` current again, in all its repositories. Newer objects stay.
    UndeleteObjects { storage: StorageSpec, as_of: Time } -> UndeleteReport;
    /// Takes over an existing backup repository: opens it with a recovery key, adds this
    /// installation's keys without removing any, and lists its contents. A backup with a damaged
    /// structure is listed with an error.
    AdoptRepository { repository: RepositoryRef, recovery: Secret } -> DiscoveredRepository;
    /// Tests the repository key `repository.keys.own`, by opening the repository afresh with only
    /// that key.
    CheckKey { repository: RepositoryRef } -> Done;
    /// Returns Borg's key export, which users must keep besides a key in case the repository loses
    /// its own copy; `None` if a key is enough. With `of_log`, for the WAL archive's repository.
    ExportKey { repository: RepositoryRef, #[serde(default)] of_log: bool } -> Option<Secret>;
    /// Stores the control plane's backup from `control-plane/<backup id>` in this agent's data
    /// directory, and deletes all but the newest `keep` backups in the repository, if the storage
    /// allows it. The snapshot `spared` stays too.
    StoreControlPlane { repository: RepositoryRef, label: SnapshotLabel, provenance: Provenance, keep: u64, #[serde(default)] spared: Option<String> } -> StoredControlPlane;
    /// Stores the results of restore tests in the repository of the tested backups, replacing the
    /// earlier record. Idempotent for the same `label.backup`.
    StoreTestResults as "StoreTests" { repository: RepositoryRef, label: SnapshotLabel, engine: String, engine_version: String, tests: TestVerdicts } -> Done;
}
