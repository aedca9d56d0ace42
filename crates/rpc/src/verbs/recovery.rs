//! Verbs for disaster recovery.

use super::{Done, StoredCopy, Verb};
use mainstay_drivers::{
    storage::{FoundRepository, RepositoryRef, SnapshotLabel, StorageSpec},
    tested::Tests,
    versions::{Deletion, Expected, Undeleted},
};
use mainstay_model::{Secret, Time};
use serde::{Deserialize, Serialize};

verbs! {
    /// What lies in the place, asked with nothing but a recovery key.
    DiscoverStorage { storage: StorageSpec, recovery: Secret } -> Vec<FoundRepository>;
    /// What somebody deleted or overwrote in the `expected` repositories, or in all. `None` if the place keeps no versions.
    FindDeletions { storage: StorageSpec, expected: Option<Vec<Expected>> } -> Option<Vec<Deletion>>;
    /// Makes the objects of that time current again.
    UndeleteObjects { storage: StorageSpec, as_of: Time } -> Undeleted;
    /// Opens the repository with a recovery key, lets its own keys open it from now on (none is
    /// removed), and says what it holds: a backup whose structure is damaged carries an error.
    AdoptRepository { repository: RepositoryRef, recovery: Secret } -> FoundRepository;
    /// Opens the repository anew with its own key, as one would who has nothing else.
    CheckKey { repository: RepositoryRef } -> Done;
    /// What the repository's format has a person keep besides a key, if it does. With `of_log`, for the repository of the WAL archive.
    ExportKey { repository: RepositoryRef, #[serde(default)] of_log: bool } -> Option<Secret>;
    /// Stores the copy of the control plane that lies in `control-plane/<backup id>` of this agent's
    /// data directory, and keeps the newest `keep` of the repository as far as the place lets the others go.
    StoreControlPlane { repository: RepositoryRef, label: SnapshotLabel, keep: u64 } -> StoredCopy;
    /// Keeps what restore tests have shown in the repository of the backups they were made of, in place of what
    /// was kept there before. `label.backup` makes it one record however often it is asked for.
    StoreTests { repository: RepositoryRef, label: SnapshotLabel, engine: String, engine_version: String, tests: Tests } -> Done;
}
