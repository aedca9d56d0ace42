//! Backup storage: a place that holds snapshots of one cluster in one repository.
//!
//! A snapshot exists when its record is published, which happens last, after everything it refers
//! to was written, read back and checked. Before that no reader sees anything of it.

use crate::{
    Result,
    chunks::ChunkRule,
    delta::Selection,
    info::Chunking,
    progress::Progress,
    versions::{Deletion, Expected, Undeleted},
};
pub use crate::{
    edition::{Spot, directory_name, first, parse_directory},
    found::{FoundBackup, FoundRepository, Holds, not_opened, refuse_unread_successor},
    place::{BorgPlace, PathStyle, Place, S3Place, SNAPSHOT, SftpPlace},
    scrub::{Depth, Listing, Scrubbed},
    source::{Entry, EntryKind, Keep, Keeper, Opener, Source},
};
use async_trait::async_trait;
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, Kind, ProjectId, Secret, StorageId, Time,
    backup::{Check, Facts},
    limits::Limits,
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
    pub id: StorageId,
    pub name: String,
    pub place: Place,
    /// What logs in: the secret access key of `s3`, the private key (OpenSSH, PEM) of `sftp` and of
    /// `borg` over ssh. Kept sealed by the control plane, on the agent only in memory or in a file
    /// of mode 0600 for as long as a child needs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
    /// Other ones make it no other storage: what is open stays open, and goes at the new pace.
    #[serde(default)]
    pub limits: Limits,
    /// Which of the repositories that lie beside each other in the place are meant: 1 are those it began
    /// with, and every other master key has a number of its own.
    #[serde(default = "first")]
    pub edition: u32,
    /// Good copies of backups are known to lie there. A place without any repository is then not the one that
    /// is meant, but perhaps the empty directory that its disk is mounted on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds_backups: bool,
}

/// The code of an error: the place is there, and none of what it is known to hold.
pub const STORAGE_EMPTY: ErrorCode = ErrorCode::StorageEmpty;

/// Whether the place lets nobody delete here, until somebody there changes that: an append-only
/// repository, an access key without that right, a lock. What was to go is given up and stays; nothing
/// that is only tidied up by it fails because of that. A login that is refused altogether is no such case.
pub fn refuses_deletion(e: &Error) -> bool {
    matches!(e.code, ErrorCode::AppendOnly | ErrorCode::ObjectLocked | ErrorCode::RepositoryInUse | STORAGE_EMPTY)
        || e.kind == Kind::Forbidden && e.code == ErrorCode::Forbidden
}

/// What the secret of an SFTP storage begins with where it is a password and no private key.
pub const PASSWORD: &str = "password:";

/// One repository: `<prefix>/<project id>/<cluster id>/`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RepositoryRef {
    pub storage: StorageSpec,
    pub project: ProjectId,
    pub cluster: ClusterId,
    pub chunking: Chunking,
    pub keys: RepositoryKeys,
}

impl RepositoryRef {
    /// `<project>/<directory>`, below the place.
    pub fn below(&self) -> String {
        format!("{}/{}", self.project, directory_name(&self.cluster, self.storage.edition))
    }
}

/// Who can open a repository. Each is one restic key file in it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RepositoryKeys {
    /// Mainstay's own, a restic password. For a host that joined: a ticket to ask the first host with.
    pub own: Secret,
    /// The project's recovery keys, restic passwords too.
    pub recovery: Vec<Secret>,
}

/// An earlier snapshot that a new one may be built on, as one storage holds it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Base {
    pub facts: Facts,
    /// The files whose content is there to be taken over: every piece of it is in the storage now.
    pub files: HashMap<PathBuf, Held>,
    /// The whole content of the files that were asked for.
    pub lists: HashMap<PathBuf, Vec<u8>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub size: u64,
    pub mtime: Time,
    /// The size of the pieces it is stored in, all but the last, where parts of it can be taken over.
    pub piece: Option<u64>,
}

/// What is known of an earlier backup while a new one is captured: what the storages that hold it
/// agree on.
#[derive(Debug, Clone)]
pub struct Known {
    pub backup: BackupId,
    pub base: Base,
    /// Whether each storage of this capture holds it. Then nobody needs the bytes of what is kept,
    /// and the source gives empty readers for them.
    pub everywhere: bool,
}

/// What is recorded with a snapshot, in its tags and in the file `mainstay.json` at its end, enough
/// to rebuild the catalogue from the storage alone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotLabel {
    pub backup: BackupId,
    pub cluster: ClusterId,
    pub cluster_name: String,
    pub kind: String,
    pub description: String,
    pub created_at: Time,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The repository's own id of the snapshot.
    pub id: String,
    pub label: SnapshotLabel,
    pub time: Time,
}

/// What a snapshot says of itself. Said by whoever held the key: not to be believed before it is checked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Described {
    pub label: SnapshotLabel,
    pub facts: Facts,
    pub data_bytes: u64,
}

/// The kind of the snapshots that hold a part of a cluster's log. They are no backups.
pub const LOG: &str = "log";

/// The kind of the snapshots the control plane makes of itself.
pub const CONTROL_PLANE: &str = "control_plane";

/// What `put` did.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Stored {
    pub snapshot: String,
    pub facts: Facts,
    /// Bytes read from the source.
    pub data_bytes: u64,
    /// Bytes this backup added to the storage.
    pub added_bytes: u64,
    pub files: u64,
    pub checks: Vec<Check>,
    pub verified_at: Time,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotEntry {
    pub path: PathBuf,
    pub mode: u32,
    pub mtime: Time,
    pub kind: SnapshotEntryKind,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SnapshotEntryKind {
    Dir,
    Symlink { target: PathBuf },
    File { size: u64 },
}

/// Where `get` writes. Called from several threads; entries of one directory come after it.
pub trait Sink: Send + Sync {
    /// `false` leaves the entry out.
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        let _ = entry;
        true
    }
    fn dir(&self, entry: &SnapshotEntry) -> io::Result<()>;
    fn symlink(&self, entry: &SnapshotEntry, target: &Path) -> io::Result<()>;
    /// A writer for one file; bytes come in order, dropped after `finish`.
    fn file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>>;
}

pub trait FileSink: Send {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Takes all of the content at once by sharing the blocks of `file`, and gives back what is to be
    /// read to check it. `None`: it cannot be done here, write the bytes. Called before any `write`.
    fn share(&mut self, file: &File) -> io::Result<Option<File>> {
        let _ = file;
        Ok(None)
    }
    fn finish(self: Box<Self>) -> io::Result<()>;
}

/// What a check of the place found; each row says what to do when it is not good.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StorageReport {
    pub rows: Vec<Check>,
    pub free_bytes: Option<u64>,
    pub total_bytes: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StorageUsage {
    pub repository_bytes: u64,
    pub snapshots: u64,
}

#[async_trait]
pub trait Storage: Send + Sync {
    /// Stores what `source` yields and publishes the snapshot last, after a read-back. On any error
    /// nothing is visible. A snapshot with the same `label.backup` that is already there is
    /// returned as it is (the reply of an earlier call was lost).
    async fn put(&self, label: &SnapshotLabel, source: Box<dyn Source>, progress: &Progress) -> Result<Stored>;

    /// The snapshot's entries, in path order.
    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>>;

    /// Streams every wanted entry into `sink`; every byte's hash is checked on the way.
    async fn get(&self, snapshot: &str, sink: Arc<dyn Sink>, progress: &Progress) -> Result<()>;

    /// Like [`Self::get`], for a part of the files' content. The error [`ErrorCode::NotSupported`] comes before any entry.
    async fn get_selection(&self, _snapshot: &str, _selection: Selection, _sink: Arc<dyn Sink>, _progress: &Progress) -> Result<()> {
        Err(Error::conflict(ErrorCode::NotSupported, "this kind of storage gives only whole files"))
    }

    /// Like [`Self::get`], for a sink that does not want the files `skipped`. A storage that cannot ask the sink need not transfer them.
    async fn get_except(&self, snapshot: &str, _skipped: Vec<PathBuf>, sink: Arc<dyn Sink>, progress: &Progress) -> Result<()> {
        self.get(snapshot, sink, progress).await
    }

    /// The facts file of the snapshot.
    async fn facts(&self, snapshot: &str) -> Result<(SnapshotLabel, Facts)>;

    /// All that a catalogue needs to know of a snapshot it never heard of.
    async fn describe(&self, snapshot: &str) -> Result<Described> {
        let (label, facts) = self.facts(snapshot).await?;
        let size = |e: &SnapshotEntry| if let SnapshotEntryKind::File { size } = e.kind { size } else { 0 };
        let data_bytes = self.entries(snapshot).await?.iter().map(size).sum();
        Ok(Described { label, facts, data_bytes })
    }

    /// Published snapshots, oldest first. One whose record is damaged is missing here.
    async fn list(&self) -> Result<Vec<Snapshot>>;

    /// The same, with the records that are damaged.
    async fn listing(&self) -> Result<Listing> {
        Ok(Listing { snapshots: self.list().await?, damaged: vec![] })
    }

    /// Bytes that were read and found good; an [`Kind::Integrity`] error names what is not.
    async fn verify(&self, snapshot: &str, depth: Depth, progress: &Progress) -> Result<u64>;

    /// Checks these snapshots, and all else in the repository that can be checked with them. An error only if that was not possible.
    async fn scrub(&self, snapshots: &[String], depth: Depth, progress: &Progress) -> Result<Scrubbed> {
        Scrubbed::one_by_one(self, snapshots, depth, progress).await
    }

    /// Repairs known damage as far as the repository's own data allows. Nothing that a snapshot could use is removed.
    async fn repair(&self, _progress: &Progress) -> Result<()> {
        Ok(())
    }

    /// Removes snapshot records. Absent ones are done. Space comes back with `prune`.
    async fn delete(&self, snapshots: &[String]) -> Result<()>;

    /// Gives back space no snapshot refers to. Beside a running `put` it may fail with `backup_running`.
    async fn prune(&self) -> Result<u64>;

    /// Whether a prune without a deletion before it is worth its cost now.
    fn is_prune_due(&self) -> bool {
        true
    }

    async fn usage(&self) -> Result<StorageUsage>;

    /// Bytes that may still be written there; `None` where the place does not say.
    async fn free(&self) -> Result<Option<u64>> {
        Ok(None)
    }

    /// Bytes that went to and from the storage since this process began, whoever moved them. As long as it
    /// grows the storage is alive, however slow.
    fn moved(&self) -> u64 {
        0
    }

    /// Whether `put` offers a [`Keeper`] to its source before it takes the first entry.
    fn keeps_files(&self) -> bool {
        false
    }

    /// How a source has to cut its files to leave out stored chunks; `None` if `put` needs all bytes.
    fn chunk_rule(&self) -> Option<ChunkRule> {
        None
    }

    /// `restic -r … ` commands for a person who has the recovery key in `key_file`.
    fn manual_commands(&self, snapshot: &str, key_file: &str, target: &str) -> Vec<String>;

    /// Its keys; `None` where nothing is encrypted.
    fn keys(&self) -> Option<&dyn Keys> {
        None
    }

    /// What a new snapshot can build on; `None` where everything is read anew.
    fn bases(&self) -> Option<&dyn Bases> {
        None
    }

    /// Locks against deletion; `None` where no place of this kind has them.
    fn locks(&self) -> Option<&dyn Locks> {
        None
    }
}

/// The keys that open a repository.
#[async_trait]
pub trait Keys: Send + Sync {
    /// Makes exactly these keys able to open the repository.
    async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()>;

    /// Makes these keys able to open the repository too; whoever else can still can.
    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()>;

    /// Opens the repository anew with this key, from what lies in the place now.
    async fn try_key(&self, key: &Secret) -> Result<()>;

    /// What a repository of this kind needs besides a key, should its own copy of it be lost: Borg's key
    /// export. `None` where a key is enough.
    async fn key_export(&self) -> Result<Option<Secret>> {
        Ok(None)
    }

    /// The same for the WAL archive, if it has a repository of its own.
    async fn log_key_export(&self) -> Result<Option<Secret>> {
        Ok(None)
    }
}

/// Snapshots that later ones build on.
#[async_trait]
pub trait Bases: Send + Sync {
    /// What a new snapshot can take over from this one, and the content of the files `lists`. An error
    /// costs a full read: nothing depends on it.
    async fn base(&self, snapshot: &str, lists: &[&str]) -> Result<Base>;
}

/// Snapshots that nobody can delete before a time.
#[async_trait]
pub trait Locks: Send + Sync {
    /// Keeps the snapshot, and all it needs, from being removed by anybody for so long, by the place's
    /// own clock. `None` where the place can do no such thing. Again makes it longer, never shorter.
    async fn lock(&self, snapshot: &str, keep: Duration) -> Result<Option<Time>>;
}

/// Opens storages. One per process; keeps opened repositories.
#[async_trait]
pub trait Storages: Send + Sync {
    /// The kinds it can open: `local`, ...
    fn kinds(&self) -> Vec<&'static str>;
    /// Looks at the place itself: reachable, writable, space. Writes and removes a probe object.
    async fn check(&self, spec: &StorageSpec) -> Result<StorageReport>;
    /// The repositories that lie in the place, by their paths alone. Whether they are any, and open, is
    /// found out by opening them.
    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<Spot>> {
        let kind = spec.place.kind();
        Err(Error::conflict(ErrorCode::NotListable, format!("the content of storages of kind {kind} cannot be listed here")))
    }
    /// Opens the repository. `create` makes a missing one (with all its keys); without it a missing
    /// one is `NotFound`.
    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>>;
    /// The same, for a repository that was opened a moment ago. The storage need not be asked whether it is still there.
    async fn reopen(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        self.open(repository, create).await
    }
    /// From now on the storage is held to the limits of `spec`, what is under way included.
    fn limit(&self, spec: &StorageSpec) {
        let _ = spec;
    }
    /// The repositories in which damage was noticed since they were last scrubbed with [`Depth::Structure`]. No storage is asked.
    fn with_new_damage(&self) -> Vec<(StorageId, ClusterId)> {
        vec![]
    }
    /// Of each storage that this process has used.
    fn traffic(&self) -> Vec<crate::traffic::MeterReading> {
        vec![]
    }
    fn versions(&self) -> Option<&dyn Versions> {
        None
    }
    /// Removes a whole repository, for a cluster whose backups are all given up. Absent is done.
    async fn remove(&self, repository: &RepositoryRef) -> Result<()>;
}

/// Of buckets that keep what was deleted or overwritten.
#[async_trait]
pub trait Versions: Send + Sync {
    /// Looks briefly at the `expected` repositories, or thoroughly at all. `None` if the place keeps no versions.
    async fn deletions(&self, spec: &StorageSpec, expected: Option<Vec<Expected>>) -> Result<Option<Vec<Deletion>>>;

    /// Makes the objects of that time current again, in all repositories of the place. Newer objects stay. Done already is done.
    async fn undelete(&self, spec: &StorageSpec, as_of: Time, progress: &Progress) -> Result<Undeleted>;
}
