//! One repository in the restic format, version 2, readable by restic itself with any of its keys.
//!
//! `rustic_core` creates, opens and prunes it. Backups are written and read here (decision 0027).

mod archive;
mod assemble;
mod backend;
mod base;
mod blobs;
mod chunker;
mod feed;
mod get;
mod index;
mod keys;
mod lock;
mod locks;
mod nodes;
mod packer;
mod put;
mod release;
mod seal;
mod snapshots;
mod spool;
mod survey;
mod table;
mod traffic;
mod trees;
mod upkeep;
mod verify;
mod window;

pub(crate) use crate::place::quoted;
pub use locks::Owner;

use crate::{
    Way,
    place::{Manual, Objects},
    pool::{Lane, Pool},
    workers::processors,
};
use async_trait::async_trait;
use backend::{Backend, unwrapped};
use bytesize::ByteSize;
use mainstay_drivers::{
    engine::Chunking,
    progress::Progress,
    storage::{
        Base, Bases, Depth, Described, Keys, Locks, RepositoryKeys, Sink, Snapshot, SnapshotEntry, SnapshotLabel, Source, Storage,
        StorageUsage, Stored,
    },
};
use mainstay_model::{Error, ErrorCode, Kind, Result, Secret, Time, backup::Facts};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, Repository, RepositoryBackends, RepositoryOptions, RusticError,
    repofile::{Chunker, ConfigFile, MasterKey},
};
use seal::Seal;
use std::{
    collections::{HashMap, HashSet},
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError, atomic::AtomicBool},
    time::{Duration, Instant},
};
use tokio::sync::RwLock;

/// What all users of one repository in this process share.
#[derive(Default)]
pub struct Site {
    /// Backups hold it together, deleting and pruning alone.
    gate: Arc<RwLock<()>>,
    /// One record is published at a time, so that a backup cannot be published twice.
    publishing: Mutex<()>,
    /// Packs whose bytes were found to be wrong.
    damaged: Mutex<HashSet<Id>>,
    /// The packs that were read and found good since the last damage. `None` if there was no damage.
    sound: Mutex<Option<HashSet<Id>>>,
    /// When packs were last read whole and found good.
    read: Mutex<HashMap<Id, Instant>>,
    /// Lock files cannot be removed there, so none are written any more.
    keeps_locks: AtomicBool,
}

/// An opened repository.
pub(crate) struct Repo {
    objects: Arc<dyn Objects>,
    seal: Seal,
    config: ConfigFile,
    /// Where large tables are kept while they are in use.
    scratch: Option<PathBuf>,
    site: Arc<Site>,
    keep_delete: Duration,
    owner: Owner,
    /// The fingerprint of the password it was opened with, and its key file.
    opened: (String, Option<Id>),
}

/// Files of interrupted writes that are older than this are deleted.
const STALE: Duration = Duration::from_secs(24 * 3600);
const LATELY: Duration = Duration::from_secs(3600);
/// Whole packs are held in memory, several at a time.
const PACK_BYTES: usize = 16 << 20;
/// Requests under way to a place where most of the time goes into waiting for a reply.
const FAR_READERS: usize = 8;

fn options() -> RepositoryOptions {
    RepositoryOptions::default().no_cache(true)
}

impl Repo {
    /// How many threads read from the place.
    fn readers(&self) -> usize {
        if self.objects.is_far() { FAR_READERS } else { processors().max(2) }
    }

    /// Opened with the master key: without a key derivation, which costs half a second for key files that restic or earlier versions wrote.
    fn library(&self) -> Result<Repository<OpenStatus>> {
        let backends = Backend::sound(self)?;
        let open = || Repository::new(&options(), &backends)?.open(&Credentials::Masterkey(self.seal.master()));
        open().map_err(|e| unwrapped("opening the repository", e))
    }

    fn set_aside(&self) {
        if let Err(e) = self.objects.keep_reserve() {
            tracing::info!("no space could be reserved for a full disk: {e}");
        }
    }

    /// Does small work that frees space, or adds a key, even if the disk is full.
    fn with_reserve<T>(&self, work: impl Fn() -> Result<T>) -> Result<T> {
        match work() {
            Err(e) if e.kind == Kind::NoSpace && self.objects.give_reserve()? => work(),
            done => done,
        }
    }
}

pub struct Restic {
    repo: Arc<Repo>,
    pool: Pool,
    patience: Duration,
}

/// How a repository is opened; `keep_delete` is how long unused packs are kept.
pub struct Opening {
    pub objects: Arc<dyn Objects>,
    pub keys: RepositoryKeys,
    pub chunking: Chunking,
    pub site: Arc<Site>,
    pub keep_delete: Duration,
    pub owner: Owner,
    /// How long space that is not needed any more waits for others to be done with the repository; then it comes
    /// back with a later deletion.
    pub patience: Duration,
    pub scratch: Option<PathBuf>,
}

impl Opening {
    pub fn exists(objects: &dyn Objects) -> Result<bool> {
        Ok(!objects.list(FileType::Config)?.is_empty())
    }

    /// Opens what is there, or makes it. Blocks for the key derivation.
    pub fn run(mut self, way: Way, pool: Pool) -> Result<Restic> {
        let keys = self.keys.clone();
        let backends = Backend::plain(&self.objects);
        let library = match Self::exists(self.objects.as_ref())? {
            true => self.open(&backends)?,
            false if way == Way::OrNew => self.create(&backends)?,
            false => return Err(Error::not_found("repository", &self.objects.location())),
        };
        let seal = Seal::new(library.key());
        let opened = (seal.fingerprint(self.keys.own.reveal()), library.key_id().map(|id| id.into_inner()));
        let Opening { objects, scratch, site, keep_delete, owner, patience, .. } = self;
        let repo = Repo { objects, seal, config: library.config().clone(), scratch, site, keep_delete, owner, opened };
        if way != Way::AsItIs {
            keys::ensure(&repo, &keys, false)?;
            repo.set_aside();
        }
        if let Err(e) = repo.objects.sweep(STALE) {
            tracing::warn!("{e}");
        }
        Ok(Restic { repo: Arc::new(repo), pool, patience })
    }

    /// With its own key, or, where that was never let in (nothing can be written there), with a recovery key.
    fn open(&mut self, backends: &RepositoryBackends) -> Result<Repository<OpenStatus>> {
        let open = |key: &Secret| Repository::new(&options(), backends)?.open(&Credentials::password(key.reveal()));
        let refused = match open(&self.keys.own) {
            Err(e) if e.is_incorrect_password() => e,
            other => return other.map_err(|e| self.refused(e)),
        };
        for key in &self.keys.recovery {
            if let Ok(library) = open(key) {
                self.keys.own = key.clone();
                return Ok(library);
            }
        }
        Err(self.refused(refused))
    }

    fn refused(&self, e: Box<RusticError>) -> Error {
        let location = self.objects.location();
        match e.is_incorrect_password() {
            true => Error::forbidden(format!(
                "the repository at {location} cannot be opened with Mainstay's key; it belongs to another installation, or its key was \
                 removed: add the key again with a recovery key (restic -r {location} key add)"
            ))
            .with_code(ErrorCode::WrongKey),
            false => unwrapped(&format!("opening the repository at {location}"), e),
        }
    }

    /// Writes the key first and the config last: without the config it is not a repository yet. What an interrupted
    /// creation left is deleted, as its master key is lost.
    fn create(&self, backends: &RepositoryBackends) -> Result<Repository<OpenStatus>> {
        self.objects.create()?;
        for kind in [FileType::Snapshot, FileType::Pack, FileType::Index] {
            if !self.objects.list(kind)?.is_empty() {
                let location = self.objects.location();
                return Err(Error::integrity(format!(
                    "{location} has data of a repository, but no config file; restore the file, or move the directory away"
                )));
            }
        }
        for key in self.objects.list(FileType::Key)? {
            self.objects.remove(FileType::Key, &key.id)?;
        }
        let master = MasterKey::new();
        keys::write(self.objects.as_ref(), &Seal::new(master.clone()), &self.keys.own)?;
        let master = Credentials::Masterkey(master);
        let init = || Repository::new(&options(), backends)?.init(&master, &KeyOptions::default(), &self.config());
        init().map_err(|e| unwrapped("creating the repository", e))
    }

    /// The chunker is chosen once: blobs cut otherwise would not be found again.
    fn config(&self) -> ConfigOptions {
        let mut config = ConfigOptions::default()
            .set_version(2)
            .set_compression(1)
            .set_datapack_size(ByteSize(PACK_BYTES as u64))
            .set_datapack_growfactor(0);
        if let Chunking::Fixed(bytes) = self.chunking {
            config = config.set_chunker(Chunker::FixedSize).set_chunk_size(ByteSize(bytes.into()));
        }
        config
    }
}

impl Restic {
    /// Whether what it was opened from lies there still, and no other repository in its place: disks are swapped.
    pub async fn is_there(&self) -> Result<bool> {
        self.run(Lane::Ask, |repo, _| {
            let objects = repo.objects.as_ref();
            Ok(Opening::exists(objects)? && repo.seal.open(&objects.read(FileType::Config, &Id::default())?).is_ok())
        })
        .await
    }

    async fn run<T, F>(&self, lane: Lane, work: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&Repo, Arc<AtomicBool>) -> Result<T> + Send + 'static,
    {
        let repo = self.repo.clone();
        self.pool.run(lane, move |abandoned| work(&repo, abandoned)).await
    }

    /// Like `run`, while no other work runs on the repository.
    async fn alone<T, F>(&self, work: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&Repo) -> Result<T> + Send + 'static,
    {
        self.alone_on(Lane::Ask, work).await
    }

    async fn alone_on<T, F>(&self, lane: Lane, work: F) -> Result<T>
    where
        T: Send + 'static,
        F: FnOnce(&Repo) -> Result<T> + Send + 'static,
    {
        let held = self.repo.site.gate.clone().write_owned().await;
        self.run(lane, move |repo, _| {
            let _held = held;
            work(repo)
        })
        .await
    }
}

#[async_trait]
impl Storage for Restic {
    async fn put(&self, label: &SnapshotLabel, source: Box<dyn Source>, progress: &Progress) -> Result<Stored> {
        let (label, progress) = (label.clone(), progress.clone());
        let held = self.repo.site.gate.clone().read_owned().await;
        self.run(Lane::Write, move |repo, abandoned| {
            // Held to the end of the work, not of the call: a caller may go away earlier.
            let _held = held;
            put::put(repo, &label, source, &progress, abandoned)
        })
        .await
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        let snapshot = snapshot.to_owned();
        self.run(Lane::Ask, move |repo, _| get::entries(repo, &snapshot)).await
    }

    async fn get(&self, snapshot: &str, sink: Arc<dyn Sink>, progress: &Progress) -> Result<()> {
        let (snapshot, progress) = (snapshot.to_owned(), progress.clone());
        self.run(Lane::reading(&progress), move |repo, abandoned| {
            traffic::shown(repo, &progress, || true, || get::get(repo, &snapshot, sink.as_ref(), &progress, &abandoned))
        })
        .await
    }

    async fn facts(&self, snapshot: &str) -> Result<(SnapshotLabel, Facts)> {
        let snapshot = snapshot.to_owned();
        self.run(Lane::Ask, move |repo, _| {
            let found = snapshots::get(repo, &snapshot)?;
            let record = snapshots::record(&blobs::Blobs::open(repo)?, &found)?;
            Ok((record.label, record.facts))
        })
        .await
    }

    async fn describe(&self, snapshot: &str) -> Result<Described> {
        let snapshot = snapshot.to_owned();
        self.run(Lane::Ask, move |repo, _| {
            let found = snapshots::get(repo, &snapshot)?;
            let record = snapshots::record(&blobs::Blobs::open(repo)?, &found)?;
            Ok(Described { label: record.label, facts: record.facts, data_bytes: record.data_bytes })
        })
        .await
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        self.run(Lane::Ask, |repo, _| snapshots::list(repo)).await
    }

    async fn verify(&self, snapshot: &str, depth: Depth, progress: &Progress) -> Result<u64> {
        let (snapshot, progress) = (snapshot.to_owned(), progress.clone());
        self.run(Lane::Quiet, move |repo, abandoned| {
            traffic::shown(repo, &progress, || true, || verify::verify(repo, &snapshot, depth, &progress, abandoned))
        })
        .await
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        let ids = snapshots.to_vec();
        self.alone(move |repo| upkeep::delete(repo, &ids)).await
    }

    /// Waits for others a little while, and lets our own backups in meanwhile.
    async fn prune(&self) -> Result<u64> {
        let begun = Instant::now();
        loop {
            match self.alone_on(Lane::Write, upkeep::prune).await {
                Err(e) if e.code == locks::LOCKED && begun.elapsed() < self.patience => tokio::time::sleep(self.patience / 12).await,
                done => return done,
            }
        }
    }

    async fn usage(&self) -> Result<StorageUsage> {
        self.run(Lane::Ask, |repo, _| upkeep::usage(repo)).await
    }

    async fn free(&self) -> Result<Option<u64>> {
        self.run(Lane::Ask, |repo, _| repo.objects.free()).await
    }

    fn moved(&self) -> u64 {
        self.repo.objects.moved()
    }

    fn manual_commands(&self, snapshot: &str, key_file: &str, target: &str) -> Vec<String> {
        let Manual { mut before, options } = self.repo.objects.manual();
        let restic = format!("restic -r {}{options} --password-file {}", quoted(&self.repo.objects.location()), quoted(key_file));
        before.extend([
            format!("{restic} snapshots"),
            format!("{restic} check --read-data"),
            format!("{restic} restore {} --target {}", quoted(snapshot), quoted(target)),
        ]);
        before
    }

    fn keys(&self) -> Option<&dyn Keys> {
        Some(self)
    }

    fn bases(&self) -> Option<&dyn Bases> {
        Some(self)
    }

    fn locks(&self) -> Option<&dyn Locks> {
        Some(self)
    }
}

#[async_trait]
impl Keys for Restic {
    async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let keys = keys.clone();
        self.alone(move |repo| keys::ensure(repo, &keys, true)).await
    }

    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let keys = keys.clone();
        self.alone(move |repo| keys::ensure(repo, &keys, false)).await
    }

    async fn try_key(&self, key: &Secret) -> Result<()> {
        let key = key.clone();
        self.run(Lane::Ask, move |repo, _| keys::opens(repo, &key)).await
    }
}

#[async_trait]
impl Bases for Restic {
    async fn base(&self, snapshot: &str, lists: &[&str]) -> Result<Base> {
        let (snapshot, lists) = (snapshot.to_owned(), lists.iter().map(ToString::to_string).collect::<Vec<_>>());
        self.run(Lane::Ask, move |repo, _| base::base(repo, &snapshot, &lists)).await
    }
}

#[async_trait]
impl Locks for Restic {
    async fn lock(&self, snapshot: &str, keep: Duration) -> Result<Option<Time>> {
        let snapshot = snapshot.to_owned();
        self.run(Lane::Ask, move |repo, _| lock::lock(repo, &snapshot, keep)).await
    }
}

impl Site {
    fn damaged(&self) -> HashSet<Id> {
        self.damaged.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// From now on nothing is built on this pack.
    fn note_damaged(&self, pack: Id) {
        if self.damaged.lock().unwrap_or_else(PoisonError::into_inner).insert(pack) {
            *self.sound.lock().unwrap_or_else(PoisonError::into_inner) = Some(HashSet::new());
        }
    }

    fn note_repaired(&self, pack: &Id) {
        self.damaged.lock().unwrap_or_else(PoisonError::into_inner).remove(pack);
    }

    /// Whether there was damage since the pack was last read.
    fn doubts(&self, pack: &Id) -> bool {
        self.sound.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_some_and(|sound| !sound.contains(pack))
    }

    fn note_sound(&self, pack: Id) {
        if let Some(sound) = &mut *self.sound.lock().unwrap_or_else(PoisonError::into_inner) {
            sound.insert(pack);
        }
    }

    fn note_read(&self, pack: Id) {
        self.note_sound(pack);
        self.read.lock().unwrap_or_else(PoisonError::into_inner).insert(pack, Instant::now());
    }

    /// What need not be read again at once, for another snapshot that needs it too.
    fn read_lately(&self) -> HashSet<Id> {
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        read.retain(|_, at| at.elapsed() < LATELY);
        read.keys().copied().collect()
    }

    /// Waits until no other work runs on the repository.
    pub async fn alone(&self) -> tokio::sync::OwnedRwLockWriteGuard<()> {
        self.gate.clone().write_owned().await
    }
}
