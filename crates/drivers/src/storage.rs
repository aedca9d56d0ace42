//! Backup storages. A storage holds repositories, and a repository holds the snapshots of one
//! cluster.
//!
//! A snapshot exists once its record is published. That happens last, after everything that it
//! refers to was written, read back and checked. Until then no reader sees any of it.

use crate::{
    Result,
    chunks::ChunkerParams,
    delta::ContentSelection,
    info::Chunking,
    object_versions::{ExpectedRepository, ForeignDeletion, UndeleteReport},
    progress::Progress,
};
pub use crate::{
    discovery::{
        DiscoveredBackup, DiscoveredRepository, RepositoryContent, check_later_editions,
        describe_unopened, is_damage,
    },
    edition::{RepositoryId, directory_name, first_edition, parse_directory},
    location::{BorgLocation, PathStyle, REFLINK_KIND, S3Location, SftpLocation, StorageLocation},
    scrub::{ScrubDepth, ScrubReport, SnapshotListing},
    source::{BaseReuse, FileOpener, Reflinker, SnapshotSource, SourceEntry, SourceEntryKind},
};
use async_trait::async_trait;
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, ErrorKind, ProjectId, Secret, StorageId, Time,
    backup::{BackupMetadata, Check},
    storage_limits::StorageLimits,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// One storage as configured by a user.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StorageSpec {
    /// Mainstay's ID of the backup storage.
    pub id: StorageId,
    /// The name that the user gave the backup storage.
    pub name: String,
    /// The storage's kind and location, such as a directory or an S3 bucket.
    pub place: StorageLocation,
    /// The credential: the secret access key of `s3`, or the private key (OpenSSH, PEM) of `sftp`
    /// and of `borg` over SSH. The control plane stores it encrypted. The agent keeps it only in
    /// memory, or in a file of mode 0600 while a child process needs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
    /// The rate limits. They are not part of the storage's identity: after a change, open
    /// repositories stay open and use the new limits.
    #[serde(default)]
    pub limits: StorageLimits,
    /// Selects among a cluster's repositories in this storage: 1 is the original, and each new
    /// master key has its own number.
    #[serde(default = "first_edition")]
    pub edition: u32,
    /// Whether the storage is known to hold good backups. If so, a location without any repository
    /// is the wrong one, such as the empty mount point of an unmounted disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_backups: bool,
}

/// The error code for a storage that is reachable, but has none of the backups that it is known to
/// hold.
pub const STORAGE_EMPTY: ErrorCode = ErrorCode::StorageEmpty;

/// Whether the error means that the storage refuses deletions until it is reconfigured: an
/// append-only repository, an access key without that right, or a lock. The caller then leaves the
/// objects, and a mere clean-up does not fail. A rejected login does not count.
pub fn refuses_deletion(e: &Error) -> bool {
    matches!(
        e.code,
        ErrorCode::AppendOnly
            | ErrorCode::ObjectLocked
            | ErrorCode::RepositoryInUse
            | STORAGE_EMPTY
    ) || e.kind == ErrorKind::Forbidden && e.code == ErrorCode::Forbidden
}

/// The prefix that marks the secret of an SFTP storage as a password instead of a private key.
pub const PASSWORD_PREFIX: &str = "password:";

/// All that is needed to open one cluster's backup repository, at
/// `<prefix>/<project id>/<cluster id>/` in its storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RepositoryRef {
    /// The storage that holds the repository, with its credential.
    pub storage: StorageSpec,
    /// The ID of the project in the repository's path.
    pub project: ProjectId,
    /// The cluster whose backups the repository holds.
    pub cluster: ClusterId,
    /// How files are split into chunks for deduplication.
    pub chunking: Chunking,
    /// The passwords that open the encrypted repository.
    pub keys: RepositoryKeys,
}

impl RepositoryRef {
    /// The repository's path relative to the storage: `<project id>/<cluster id>`, with a suffix
    /// such as `.2` after a change of the master key.
    pub fn relative_path(&self) -> String {
        format!("{}/{}", self.project, directory_name(&self.cluster, self.storage.edition))
    }
}

/// The keys that open a repository. Each has one restic key file in it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RepositoryKeys {
    /// Mainstay's own key, a restic password. Hosts other than the control plane's never get it:
    /// for them this is a temporary ticket, with which they reach the repository through that host.
    pub own: Secret,
    /// The project's recovery keys, restic passwords too.
    pub recovery: Vec<Secret>,
}

/// An earlier snapshot in one storage, as the base of an incremental backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BaseSnapshot {
    /// The engine's metadata of the base backup, such as its WAL positions.
    pub facts: BackupMetadata,
    /// The files whose content can be reused, because all their chunks are in the storage now.
    pub files: HashMap<PathBuf, BaseFile>,
    /// The full content of the files that `IncrementalBackups::manifest_paths` names.
    #[serde(rename = "lists")]
    pub manifests: HashMap<PathBuf, Vec<u8>>,
}

/// A file of a base snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseFile {
    /// The file's size in the base snapshot, in bytes.
    pub size: u64,
    /// The file's modification time, as the base snapshot records it.
    pub mtime: Time,
    /// The size in bytes of all the file's chunks but the last. `None` if the file can be reused
    /// only as a whole.
    #[serde(rename = "piece")]
    pub chunk_size: Option<u64>,
}

/// The base backup of an incremental capture, reduced to what all storages that have it agree on.
#[derive(Debug, Clone)]
pub struct BaseBackup {
    /// The ID of the backup that serves as the base.
    pub backup: BackupId,
    /// The base backup's metadata and reusable files.
    pub base: BaseSnapshot,
    /// Whether every storage of this capture has the base. If so, the source's readers leave out
    /// the reused bytes.
    pub is_in_all_storages: bool,
}

/// The identity of a snapshot, recorded in its tags and in its last file, `mainstay.json`, so that
/// the list of backups can be rebuilt from the storage alone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotLabel {
    /// Mainstay's ID of the backup, or of the WAL archive part, that the snapshot holds.
    pub backup: BackupId,
    /// The ID of the cluster that the snapshot belongs to.
    pub cluster: ClusterId,
    /// The cluster's name when the snapshot was made.
    pub cluster_name: String,
    /// A backup's kind, such as `manual` or `scheduled`, or `WAL_KIND`, `CONTROL_PLANE_KIND` or
    /// `TEST_RESULTS_KIND`.
    pub kind: String,
    /// The backup's free-text description.
    pub description: String,
    /// When the control plane created the backup, or requested the snapshot of another kind.
    pub created_at: Time,
}

/// A snapshot as its repository lists it: one stored backup, or one part of a WAL archive.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The repository's own id of the snapshot.
    pub id: String,
    /// Mainstay's tags on the snapshot: backup ID, cluster, kind and creation time.
    pub label: SnapshotLabel,
    /// The storage's own timestamp of the snapshot. For restic, when the backup ended.
    pub time: Time,
}

/// A snapshot's own metadata. Anybody with a key could have written it, so it must be validated
/// before use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotDescription {
    /// Mainstay's tags on the snapshot: backup ID, cluster, kind and creation time.
    pub label: SnapshotLabel,
    /// The engine's metadata of the backup: version, WAL positions and counts.
    pub facts: BackupMetadata,
    /// The total size of the snapshot's files, before compression and deduplication.
    pub data_bytes: u64,
}

/// The kind of the snapshots that hold a part of a cluster's WAL archive. They are not backups.
pub const WAL_KIND: &str = "log";

/// The kind of the control plane's backups of itself.
pub const CONTROL_PLANE_KIND: &str = "control_plane";

/// The kind of the snapshots that hold a build of an engine, beside the control plane's backups.
pub const BUILD_KIND: &str = "engine_build";

/// A snapshot that was written, read back and published: the result of `Storage::put`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredSnapshot {
    /// The repository's ID of the new snapshot.
    pub snapshot: String,
    /// The engine's metadata of the backup: version, WAL positions and counts.
    pub facts: BackupMetadata,
    /// Bytes read from the source.
    pub data_bytes: u64,
    /// Bytes this backup added to the storage.
    pub added_bytes: u64,
    /// The number of files in the snapshot.
    pub files: u64,
    /// The results of the checks made while storing, such as reading the data back.
    pub checks: Vec<Check>,
    /// When the stored data was read back and found intact.
    pub verified_at: Time,
}

/// A file, directory or symlink in a stored snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotEntry {
    /// The entry's relative path in the snapshot.
    pub path: PathBuf,
    /// The Unix permission bits.
    pub mode: u32,
    /// The modification time that the snapshot records.
    pub mtime: Time,
    /// Whether the entry is a directory, a symlink or a file.
    pub kind: SnapshotEntryKind,
}

/// The type of an entry in a stored snapshot, with a symlink's target or a file's size.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SnapshotEntryKind {
    Dir,
    Symlink { target: PathBuf },
    File { size: u64 },
}

/// The destination of `Storage::get`. Called from several threads; a directory comes before its
/// entries.
pub trait SnapshotSink: Send + Sync {
    /// Whether to restore this entry. `false` skips it.
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        let _ = entry;
        true
    }
    /// Restores one directory of the snapshot. Called before the entries in it.
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()>;
    /// Restores one symlink of the snapshot, which points to `target`.
    fn create_symlink(&self, entry: &SnapshotEntry, target: &Path) -> io::Result<()>;
    /// Returns a writer for one file. Bytes are written in order, and the writer is dropped after
    /// `finish`.
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>>;
}

/// Receives the content of one file that is being restored.
pub trait FileSink: Send {
    /// Appends all of `bytes` to the file.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Takes the whole content as a reflink of `file`, and returns the file to read for
    /// verification. `None` if that is not possible here: write the bytes instead. Called before
    /// any `write`.
    fn reflink_from(&mut self, file: &File) -> io::Result<Option<File>> {
        let _ = file;
        Ok(None)
    }
    /// Completes the file, after its last byte was written.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

/// The result of a storage health check. Each failed row says what to do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StorageReport {
    /// The result of each step of the storage's health check.
    pub rows: Vec<Check>,
    /// The storage's free space; `None` if it does not report it.
    pub free_bytes: Option<u64>,
    /// The storage's capacity; `None` if it does not report it.
    pub total_bytes: Option<u64>,
}

/// The size of one repository, and its number of snapshots.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StorageUsage {
    /// The space that the repository takes in its storage.
    pub repository_bytes: u64,
    /// The number of snapshots in the repository.
    pub snapshots: u64,
}

/// One opened backup repository: stores, reads, verifies and deletes a cluster's snapshots.
#[async_trait]
pub trait Storage: Send + Sync {
    /// Stores what `source` yields, reads it back, and then publishes the snapshot. After an error
    /// nothing is visible. If a snapshot with the same `label.backup` exists, it is returned
    /// unchanged (the reply of an earlier call was lost).
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot>;

    /// The snapshot's entries, in path order.
    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>>;

    /// Streams every wanted entry into `sink`; every byte's hash is checked on the way.
    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()>;

    /// Like [`Self::get`], but streams only chunk checksums or selected byte ranges of the files.
    /// The error [`ErrorCode::NotSupported`] comes before any entry.
    async fn get_selection(
        &self,
        _snapshot: &str,
        _selection: ContentSelection,
        _sink: Arc<dyn SnapshotSink>,
        _progress: &Progress,
    ) -> Result<()> {
        Err(Error::conflict(ErrorCode::NotSupported, "this kind of storage gives only whole files"))
    }

    /// Like [`Self::get`], but names in advance the files that `sink` will skip. A storage that
    /// cannot ask the sink about each file, such as Borg, then need not transfer them.
    async fn get_except(
        &self,
        snapshot: &str,
        _skipped: Vec<PathBuf>,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        self.get(snapshot, sink, progress).await
    }

    /// Reads the snapshot's label and backup metadata.
    async fn metadata(&self, snapshot: &str) -> Result<(SnapshotLabel, BackupMetadata)>;

    /// Reads all that is needed to add an unknown snapshot to the control plane's list of backups.
    async fn describe(&self, snapshot: &str) -> Result<SnapshotDescription> {
        let (label, facts) = self.metadata(snapshot).await?;
        let size = |e: &SnapshotEntry| {
            if let SnapshotEntryKind::File { size } = e.kind { size } else { 0 }
        };
        let data_bytes = self.entries(snapshot).await?.iter().map(size).sum();
        Ok(SnapshotDescription { label, facts, data_bytes })
    }

    /// Lists the published snapshots, oldest first, without those whose record is damaged.
    async fn list(&self) -> Result<Vec<Snapshot>>;

    /// Like `list`, and also reports the damaged records.
    async fn list_with_damage(&self) -> Result<SnapshotListing> {
        Ok(SnapshotListing { snapshots: self.list().await?, damaged: vec![] })
    }

    /// Checks one snapshot, and returns how many bytes were read and found good. An
    /// [`ErrorKind::Integrity`] error names the damage. It uses all CPUs, unless `progress` is
    /// marked as background work.
    async fn verify(&self, snapshot: &str, depth: ScrubDepth, progress: &Progress) -> Result<u64>;

    /// Checks these snapshots, and whatever else in the repository can be checked with them. Damage
    /// is in the result; an error means that the check could not run.
    async fn scrub(
        &self,
        snapshots: &[String],
        depth: ScrubDepth,
        progress: &Progress,
    ) -> Result<ScrubReport> {
        ScrubReport::verify_each(self, snapshots, depth, progress).await
    }

    /// Repairs known damage as far as the repository's own data allows. Nothing that a snapshot
    /// could use is removed.
    async fn repair(&self, _progress: &Progress) -> Result<()> {
        Ok(())
    }

    /// Deletes snapshot records, and ignores missing ones. Only `prune` frees their space.
    async fn delete(&self, snapshots: &[String]) -> Result<()>;

    /// Deletes data that no snapshot refers to, and returns the bytes freed. While a `put` runs, it
    /// may fail with `backup_running`.
    async fn prune(&self) -> Result<u64>;

    /// Whether the periodic `prune` of unreferenced data is worth its cost now. A prune that
    /// follows the deletion of snapshots does not ask.
    fn is_prune_due(&self) -> bool {
        true
    }

    /// Measures the repository's size, and counts its snapshots.
    async fn usage(&self) -> Result<StorageUsage>;

    /// The free space in bytes; `None` if the storage does not report it.
    async fn free_bytes(&self) -> Result<Option<u64>> {
        Ok(None)
    }

    /// The bytes that this process has transferred to and from the storage, over all calls. While
    /// the number grows, the storage is alive, however slow.
    fn transferred_bytes(&self) -> u64 {
        0
    }

    /// Whether `put` offers a [`Reflinker`] to its source before it takes the first entry.
    fn uses_reflinks(&self) -> bool {
        false
    }

    /// The chunker parameters for source-side deduplication; `None` if `put` needs all bytes.
    fn chunker_params(&self) -> Option<ChunkerParams> {
        None
    }

    /// The shell commands, such as `restic -r …`, that restore the snapshot to the directory
    /// `target` without Mainstay, for a person who has the recovery key in `key_file`.
    fn manual_commands(&self, snapshot: &str, key_file: &str, target: &str) -> Vec<String>;

    /// Key management; `None` if the storage is not encrypted.
    fn keys(&self) -> Option<&dyn KeyManager> {
        None
    }

    /// Support for incremental backups; `None` if every backup reads all data.
    fn bases(&self) -> Option<&dyn BaseSnapshots> {
        None
    }

    /// Locks against deletion; `None` if this kind of storage never has them.
    fn locks(&self) -> Option<&dyn ObjectLocks> {
        None
    }
}

/// Manages the keys that open an encrypted repository.
#[async_trait]
pub trait KeyManager: Send + Sync {
    /// Adds and removes keys, so that exactly these open the repository.
    async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()>;

    /// Adds these keys, and removes none.
    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()>;

    /// Tests the key by opening the repository again, from what is in the storage now.
    async fn try_key(&self, key: &Secret) -> Result<()>;

    /// Exports the repository's encrypted key file (`borg key export`), which is needed besides the
    /// password if the repository's own copy is lost. `None` if the password is enough.
    async fn export_key(&self) -> Result<Option<Secret>> {
        Ok(None)
    }

    /// Like `export_key`, exports the Borg key of the WAL archive, if that has a repository of its
    /// own.
    async fn export_wal_key(&self) -> Result<Option<Secret>> {
        Ok(None)
    }
}

/// Provides the bases of incremental backups.
#[async_trait]
pub trait BaseSnapshots: Send + Sync {
    /// Returns what an incremental backup can reuse from `snapshot`, and the content of the files
    /// in `manifest_paths`. An error does not fail the backup, which then reads all data.
    async fn load_base(&self, snapshot: &str, manifest_paths: &[&str]) -> Result<BaseSnapshot>;
}

/// Object locks, which keep anybody from deleting a snapshot before a time.
#[async_trait]
pub trait ObjectLocks: Send + Sync {
    /// Locks the snapshot and all data that it needs for `duration`, by the storage's own clock,
    /// and returns when the lock ends. `None` if the storage cannot lock. Another call can extend
    /// the lock, but never shortens it.
    async fn lock(&self, snapshot: &str, duration: Duration) -> Result<Option<Time>>;
}

/// Opens storages. One per process; keeps opened repositories.
#[async_trait]
pub trait Storages: Send + Sync {
    /// The supported kinds of storage, such as `local`.
    fn kinds(&self) -> Vec<&'static str>;
    /// Checks that the storage is reachable and writable, and measures its space. Writes and
    /// deletes a probe object.
    async fn check(&self, spec: &StorageSpec) -> Result<StorageReport>;
    /// Lists the storage's repositories by their paths alone. Only opening one shows whether it is
    /// valid and the key fits.
    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<RepositoryId>> {
        let kind = spec.place.kind();
        Err(Error::conflict(
            ErrorCode::NotListable,
            format!("the content of storages of kind {kind} cannot be listed here"),
        ))
    }
    /// Opens the repository. With `create`, a missing one is created with all its keys; otherwise
    /// it is `NotFound`.
    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>>;
    /// Like `open`, for a repository that was opened a moment ago. It may skip checking that the
    /// repository still exists.
    async fn reopen(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        self.open(repository, create).await
    }
    /// Applies the rate limits of `spec` to the storage, including to running transfers.
    fn set_limits(&self, spec: &StorageSpec) {
        let _ = spec;
    }
    /// The repositories in which damage was noticed since they were last scrubbed with
    /// [`ScrubDepth::Structure`]. Contacts no storage.
    fn newly_damaged(&self) -> Vec<(StorageId, ClusterId)> {
        vec![]
    }
    /// The traffic counters of each storage that this process has used.
    fn traffic(&self) -> Vec<crate::traffic::MeterReading> {
        vec![]
    }
    /// Support for finding and undoing deletions in versioned buckets; `None` if there is none.
    fn versions(&self) -> Option<&dyn ObjectVersions> {
        None
    }
    /// Deletes a whole repository, with all its backups. Succeeds if it does not exist.
    async fn remove(&self, repository: &RepositoryRef) -> Result<()>;
}

/// Finds and undoes deletions in versioned buckets.
#[async_trait]
pub trait ObjectVersions: Send + Sync {
    /// Searches a versioned bucket for objects that somebody other than Mainstay deleted or
    /// overwrote: briefly in the `expected` repositories, or with `None` thoroughly in all. Returns
    /// `None` if the storage keeps no versions.
    async fn find_deletions(
        &self,
        spec: &StorageSpec,
        expected: Option<Vec<ExpectedRepository>>,
    ) -> Result<Option<Vec<ForeignDeletion>>>;

    /// Makes the object versions of `as_of` current again, in all repositories of the storage.
    /// Newer objects stay. Idempotent.
    async fn undelete(
        &self,
        spec: &StorageSpec,
        as_of: Time,
        progress: &Progress,
    ) -> Result<UndeleteReport>;
}
