//! Backup storages, and the list of their kinds.
//!
//! A storage is a location ([`backends`]) with one repository for each cluster, at
//! `<place>/<project id>/<cluster id>/`. So damage, deletion and pruning stay within one cluster,
//! and its keys open nothing else. A new kind of location implements [`backends::Objects`] and is
//! added to [`KINDS`], `objects`, `check` and `discover` below. Borg ([`borg`]) has its own format
//! and program, and reflink snapshots ([`reflink`]) are plain files, so these two implement the
//! whole storage contract.

#![allow(
    clippy::result_large_err,
    reason = "the product's one error is as large as it is; it is rare and boxed nowhere"
)]

mod backends;
mod borg;
mod claim_files;
pub mod claim_guard;
mod memory;
mod meter;
mod pool;
mod rate_limiter;
mod record;
mod reflink;
mod repository;
mod restic;
mod source;
mod versions;
mod workers;

pub use backends::{read_only::ReadOnly, s3::open_bucket};
pub use borg::Borg;
pub use memory::MemoryStorages;
pub use record::{NAME as RECORD_FILE, Record};

use async_trait::async_trait;
use backends::{
    LocalObjects, Objects, S3, Sftp, check, local,
    s3::{self, Limits},
    sftp,
};
use mainstay_drivers::storage::{
    RepositoryId, RepositoryRef, S3Location, STORAGE_EMPTY, SftpLocation, Storage, StorageLocation,
    StorageReport, StorageSpec, Storages,
};
use mainstay_model::{ClusterId, Error, ErrorCode, ErrorKind, Result, StorageId, backup::Check};
use parking_lot::Mutex;
use pool::{Pool, PoolLane};
use rate_limiter::RateLimiters;
use reflink::Snapshots;
use repository::{OpenMode, directory, handle_of, site_name, unlimited};
use restic::{Clock, OpenParameters, Owner, RepoState, Restic};
use std::{
    collections::{BTreeSet, HashMap},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// THE LIST.
pub const KINDS: &[&str] = &["local", "s3", "sftp", "snapshot"];

/// Of a kind that a newer Mainstay wrote down.
fn unknown_kind(place: &StorageLocation) -> Error {
    Error::invalid("kind", format!("this agent does not support storages of kind {}", place.kind()))
}

/// How long what nothing refers to stays before a prune removes it: longer than any backup takes
/// that may have begun to build on it.
const KEEP_DELETE: Duration = Duration::from_secs(23 * 3600);

/// Opens storages and keeps what it opened: deriving a repository's key from a password takes half
/// a second, by design.
pub struct OpenStorages {
    pool: Pool,
    keep_delete: Duration,
    limits: Limits,
    repositories: Mutex<HashMap<String, Arc<Repository>>>,
    /// One for each storage as it is configured: what bounds its requests must see all of them.
    buckets: Mutex<HashMap<StorageId, (StorageSpec, Arc<s3::Client>)>>,
    /// The same for connections to SFTP servers.
    links: Mutex<HashMap<StorageId, (StorageSpec, Arc<sftp::Link>)>>,
    paces: RateLimiters,
    uploads: Option<s3::Notes>,
    /// Whose locks in repositories are ours.
    owner: Owner,
    borg: Option<borg::Repositories>,
    /// Where the databases' files lie, which snapshots share blocks with.
    nodes: Option<PathBuf>,
    scratch: Option<PathBuf>,
    state_dir: Option<PathBuf>,
    clock: Clock,
    /// A directory of another host, and that host's name.
    elsewhere: Option<(PathBuf, String)>,
    read_only: Option<ReadOnly>,
}

/// All of this process's users of one repository, and its open handles by the hash of the key.
#[derive(Default)]
struct Repository {
    site: Arc<RepoState>,
    /// The storages through which it was opened, with its cluster.
    owners: Mutex<BTreeSet<(StorageId, ClusterId)>>,
    open: tokio::sync::Mutex<HashMap<[u8; 32], Arc<Restic>>>,
}

impl Default for OpenStorages {
    fn default() -> Self {
        OpenStorages::with_keep_delete(KEEP_DELETE)
    }
}

impl OpenStorages {
    pub fn new() -> Self {
        Self::default()
    }

    /// With another time than 23 hours between a pack's falling out of use and its removal. Less
    /// than the longest backup takes is safe only while no other process writes to the
    /// repositories.
    pub fn with_keep_delete(keep_delete: Duration) -> Self {
        let limits = Limits::default();
        let (repositories, buckets, links, paces) = Default::default();
        OpenStorages {
            pool: Pool::default(),
            keep_delete,
            limits,
            repositories,
            buckets,
            links,
            paces,
            uploads: None,
            elsewhere: None,
            read_only: None,
            owner: Owner::default(),
            borg: None,
            nodes: None,
            scratch: None,
            state_dir: None,
            clock: Arc::new(|| jiff::Timestamp::now().into()),
        }
    }

    /// With another time than a minute that a far storage may be without a good answer.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        OpenStorages { limits: Limits { timeout, busy: timeout * 4, ..self.limits }, ..self }
    }

    /// With another size than 32 MiB beyond which an object goes up in parts of that size.
    pub fn with_parts(self, part: usize) -> Self {
        OpenStorages { limits: Limits { part, ..self.limits }, ..self }
    }

    /// Notes large uploads in this directory, which no other process uses, so that what a killed
    /// process was in the middle of is found and taken back. By the directory the locks it left are
    /// known too.
    pub fn with_uploads(self, dir: PathBuf) -> Self {
        OpenStorages {
            owner: Owner::of(&dir),
            uploads: Some(s3::Notes::new(dir.clone())),
            state_dir: Some(dir),
            ..self
        }
    }

    /// With another clock for the age of unused packs and of verifications. Locks always go by the
    /// real one.
    pub fn with_clock(self, clock: Clock) -> Self {
        OpenStorages { clock, ..self }
    }

    /// Keeps the index of a large repository in nameless files in this directory while it is in
    /// use. Without it, all is in memory.
    pub fn with_scratch(self, dir: PathBuf) -> Self {
        OpenStorages { scratch: Some(dir), ..self }
    }

    /// And Borg repositories, if `borg` is on this host.
    pub fn with_borg(self, borg: Borg) -> Self {
        let borg = borg.read_only(self.read_only.is_some());
        OpenStorages { borg: Some(borg::Repositories::new(borg, self.pool.clone())), ..self }
    }

    /// Says where the databases' files lie, so that a look at a snapshot storage tries what it is
    /// for.
    pub fn with_nodes(self, nodes: PathBuf) -> Self {
        OpenStorages { nodes: Some(nodes), ..self }
    }

    /// Storages below this directory are on the host of that name, even if this host has a
    /// directory with the same path.
    pub fn with_elsewhere(self, elsewhere: Option<(PathBuf, String)>) -> Self {
        OpenStorages { elsewhere, ..self }
    }

    /// With `Some`, every write to a repository is refused. Call it before
    /// [`OpenStorages::with_borg`].
    pub fn with_read_only(self, read_only: Option<ReadOnly>) -> Self {
        OpenStorages { read_only, ..self }
    }

    fn is_here(&self, spec: &StorageSpec) -> Result<()> {
        let elsewhere = self
            .elsewhere
            .as_ref()
            .filter(|(dir, _)| spec.place.directory().is_some_and(|path| path.starts_with(dir)));
        elsewhere.map_or(Ok(()), |(_, host)| {
            let why =
                format!("storage {} is on host {host}, which is not the first host now; use a storage that all hosts reach", spec.name);
            Err(Error::unavailable(ErrorCode::StorageElsewhere, why))
        })
    }

    /// What is known to hold backups and has no repository at all is not there, whatever is in its
    /// place: a disk that is not mounted, most of the time. Nothing new may begin there, and
    /// nothing old is lost.
    async fn is_meant(&self, spec: &StorageSpec) -> Result<()> {
        let directory = spec.place.directory();
        // Behind ssh Borg lists repositories only if it was allowed to keep a list of them.
        let is_silent = directory.is_none() && matches!(spec.place, StorageLocation::Borg(_));
        if !spec.holds_backups
            || is_silent
            || directory.is_none_or(Path::exists) && !self.discover(spec).await?.is_empty()
        {
            return Ok(());
        }
        let name = &spec.name;
        let at =
            directory.map_or_else(|| "the directory".into(), |path| path.display().to_string());
        let (at, advice) = match spec.place {
            StorageLocation::S3(_) => (
                "the bucket".into(),
                "If it has versioning, `mainstay storage check` shows how to get them back",
            ),
            _ => (at, "Mount its disk again, or restore the directory"),
        };
        let message = format!(
            "{at} has none of the backups that storage {name} had. {advice}. Nothing was written \
             there. If the backups are lost, start new ones with `mainstay storage rekey {name}`"
        );
        Err(Error::unavailable(STORAGE_EMPTY, message))
    }

    async fn open_as(&self, repository: &RepositoryRef, way: OpenMode) -> Result<Arc<dyn Storage>> {
        if let StorageLocation::Borg(place) = &repository.storage.place {
            return self
                .borg(&repository.storage.place)?
                .open(repository, place, self.paces.of(&repository.storage), way)
                .await;
        }
        if let StorageLocation::Reflink { path } = &repository.storage.place {
            return self.snapshots(repository, path, way).await;
        }
        let objects = self.objects(repository)?;
        let shared = self.shared(&site_name(objects.as_ref(), &repository.storage.place));
        let key = handle_of(repository)?;
        let mut open = shared.open.lock().await;
        if let Some(known) = open.get(&key) {
            if known.is_there().await? {
                return Ok(known.clone());
            }
            open.clear();
        }
        shared.owners.lock().insert((repository.storage.id.clone(), repository.cluster.clone()));
        let opening = OpenParameters {
            objects,
            keys: repository.keys.clone(),
            chunking: repository.chunking,
            site: shared.site.clone(),
            keep_delete: self.keep_delete,
            owner: self.owner.clone(),
            timeout: self.limits.timeout,
            scratch: self.scratch.clone(),
            state_dir: self.state_dir.clone(),
            clock: self.clock.clone(),
        };
        let pool = self.pool.clone();
        let opened = Arc::new(
            self.pool.run(PoolLane::Ask, move |_| Restic::open(opening, way, pool)).await?,
        );
        open.insert(key, opened.clone());
        Ok(opened)
    }

    async fn snapshots(
        &self,
        repository: &RepositoryRef,
        root: &Path,
        way: OpenMode,
    ) -> Result<Arc<dyn Storage>> {
        let snapshot_dir = reflink::SnapshotDirectory::new(directory(root, repository)?);
        let pool = self.pool.clone();
        self.pool
            .run(PoolLane::Ask, move |_| match snapshot_dir.exists() {
                false if way != OpenMode::OrNew => {
                    Err(Error::not_found("repository", &snapshot_dir.location()))
                }
                there => {
                    if !there {
                        snapshot_dir.create()?;
                    }
                    snapshot_dir.sweep()?;
                    Ok(Arc::new(Snapshots::new(snapshot_dir, pool)) as Arc<dyn Storage>)
                }
            })
            .await
    }

    fn borg(&self, place: &StorageLocation) -> Result<&borg::Repositories> {
        self.borg.as_ref().ok_or_else(|| unknown_kind(place))
    }

    /// The repository's objects in its place.
    fn objects(&self, repository: &RepositoryRef) -> Result<Arc<dyn Objects>> {
        let storage = &repository.storage;
        let objects: Arc<dyn Objects> = match &storage.place {
            StorageLocation::Local { path } => {
                Arc::new(LocalObjects::new(directory(path, repository)?, self.paces.of(storage)))
            }
            StorageLocation::S3(place) => {
                Arc::new(S3::new(self.bucket(storage, place)?, &repository.relative_path()))
            }
            StorageLocation::Sftp(place) => {
                Arc::new(Sftp::new(self.link(storage, place)?, &repository.relative_path()))
            }
            other => return Err(unknown_kind(other)),
        };
        Ok(self.read_only.as_ref().map_or(objects.clone(), |read_only| read_only.wrap(objects)))
    }

    fn bucket(&self, spec: &StorageSpec, place: &S3Location) -> Result<Arc<s3::Client>> {
        let mut buckets = self.buckets.lock();
        let pace = self.paces.of(spec);
        if let Some((_, client)) =
            buckets.get(&spec.id).filter(|(known, _)| *known == unlimited(spec))
        {
            return Ok(client.clone());
        }
        let client = s3::Client::new(&spec.name, place, spec.secret.as_ref(), self.limits, pace)?;
        let client = client.following(buckets.get(&spec.id).map(|(_, earlier)| &**earlier));
        let client = Arc::new(client.noting(self.uploads.as_ref().map(|notes| notes.of(&spec.id))));
        buckets.insert(spec.id.clone(), (unlimited(spec), client.clone()));
        Ok(client)
    }

    fn link(&self, spec: &StorageSpec, place: &SftpLocation) -> Result<Arc<sftp::Link>> {
        let mut links = self.links.lock();
        let pace = self.paces.of(spec);
        if let Some((_, link)) = links.get(&spec.id).filter(|(known, _)| *known == unlimited(spec))
        {
            return Ok(link.clone());
        }
        let link = Arc::new(sftp::Link::new(
            &spec.name,
            place,
            spec.secret.as_ref(),
            self.limits.timeout,
            pace,
        )?);
        links.insert(spec.id.clone(), (unlimited(spec), link.clone()));
        Ok(link)
    }

    fn shared(&self, location: &str) -> Arc<Repository> {
        let mut all = self.repositories.lock();
        all.entry(location.to_owned()).or_default().clone()
    }
}

#[async_trait]
impl Storages for OpenStorages {
    fn kinds(&self) -> Vec<&'static str> {
        let borg = self.borg.as_ref().is_some_and(borg::Repositories::is_here);
        KINDS.iter().copied().chain(borg.then_some("borg")).collect()
    }

    async fn check(&self, spec: &StorageSpec) -> Result<StorageReport> {
        if let Err(e) = self.is_here(spec) {
            return Ok(StorageReport {
                rows: vec![Check::new("backups", false, e.message)],
                free_bytes: None,
                total_bytes: None,
            });
        }
        if let Err(e) = self.is_meant(spec).await
            && e.code == STORAGE_EMPTY
        {
            return Ok(StorageReport {
                rows: vec![Check::new("backups", false, e.message)],
                free_bytes: None,
                total_bytes: None,
            });
        }
        match spec.place.clone() {
            StorageLocation::Local { path } => {
                self.pool.run(PoolLane::Ask, move |_| Ok(check::check(&path))).await
            }
            StorageLocation::S3(place) => {
                // A user is waiting, so the limit is shorter than for a backup.
                let limits = Limits { timeout: self.limits.timeout / 4, ..self.limits };
                let pace = self.paces.of(spec);
                let client =
                    s3::Client::new(&spec.name, &place, spec.secret.as_ref(), limits, pace)?;
                let client =
                    Arc::new(client.noting(self.uploads.as_ref().map(|notes| notes.of(&spec.id))));
                self.pool.run(PoolLane::Ask, move |_| Ok(S3::check(client))).await
            }
            StorageLocation::Sftp(place) => {
                let pace = self.paces.of(spec);
                let link = Arc::new(sftp::Link::new(
                    &spec.name,
                    &place,
                    spec.secret.as_ref(),
                    self.limits.timeout / 4,
                    pace,
                )?);
                self.pool.run(PoolLane::Ask, move |_| Sftp::check(link)).await
            }
            StorageLocation::Borg(place) => self.borg(&spec.place)?.check(spec, &place).await,
            StorageLocation::Reflink { path } => {
                let nodes = self.nodes.clone().filter(|n| n.is_dir());
                self.pool
                    .run(PoolLane::Ask, move |_| Ok(reflink::check(&path, nodes.as_deref())))
                    .await
            }
        }
    }

    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<RepositoryId>> {
        self.is_here(spec)?;
        match spec.place.clone() {
            StorageLocation::Local { path } | StorageLocation::Reflink { path } => {
                self.pool.run(PoolLane::Ask, move |_| local::repositories(&path)).await
            }
            StorageLocation::S3(place) => {
                let client = self.bucket(spec, &place)?;
                self.pool.run(PoolLane::Ask, move |_| S3::repositories(client)).await
            }
            StorageLocation::Sftp(place) => {
                let link = self.link(spec, &place)?;
                self.pool.run(PoolLane::Ask, move |_| Sftp::repositories(link)).await
            }
            StorageLocation::Borg(place) => self.borg(&spec.place)?.discover(spec, &place).await,
        }
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        let storage = &repository.storage;
        self.is_here(storage)?;
        let way = match create {
            true if storage.holds_backups => OpenMode::ToWrite,
            true => OpenMode::OrNew,
            false => OpenMode::AsItIs,
        };
        match self.open_as(repository, way).await {
            Err(e) if e.kind == ErrorKind::NotFound && storage.holds_backups => {
                self.is_meant(storage).await?;
                if create { self.open_as(repository, OpenMode::OrNew).await } else { Err(e) }
            }
            opened => opened,
        }
    }

    fn traffic(&self) -> Vec<mainstay_drivers::traffic::MeterReading> {
        self.paces.readings()
    }

    fn versions(&self) -> Option<&dyn mainstay_drivers::storage::ObjectVersions> {
        Some(self)
    }

    async fn reopen(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        if let Ok(objects) = self.objects(repository) {
            let shared = self.shared(&site_name(objects.as_ref(), &repository.storage.place));
            if let Some(known) = shared.open.lock().await.get(&handle_of(repository)?) {
                return Ok(known.clone());
            }
        }
        self.open(repository, create).await
    }

    fn set_limits(&self, spec: &StorageSpec) {
        self.paces.of(spec);
        if let Some((_, client)) = self.buckets.lock().get(&spec.id) {
            client.renew(spec);
        }
    }

    fn newly_damaged(&self) -> Vec<(StorageId, ClusterId)> {
        let all = self.repositories.lock();
        let damaged = all.values().filter(|repository| repository.site.has_new_damage());
        damaged.flat_map(|repository| repository.owners.lock().clone()).collect()
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.is_here(&repository.storage)?;
        if let StorageLocation::Borg(place) = &repository.storage.place {
            return self
                .borg(&repository.storage.place)?
                .remove(repository, place, self.paces.of(&repository.storage))
                .await;
        }
        if let StorageLocation::Reflink { path } = &repository.storage.place {
            let snapshot_dir = reflink::SnapshotDirectory::new(directory(path, repository)?);
            return self.pool.run(PoolLane::Ask, move |_| snapshot_dir.destroy()).await;
        }
        let objects = self.objects(repository)?;
        let shared = self.shared(&site_name(objects.as_ref(), &repository.storage.place));
        let mut open = shared.open.lock().await;
        let held = shared.site.alone().await;
        let opened = std::mem::take(&mut *open);
        shared.owners.lock().clear();
        self.pool
            .run(PoolLane::Ask, move |_| {
                let _held = held;
                opened.values().for_each(|restic| restic.release_wal_lock());
                objects.destroy()
            })
            .await
    }
}
