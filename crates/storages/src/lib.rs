//! Backup storages, and the list of their kinds.
//!
//! A storage is a location ([`backends`]) with one repository for each cluster, at
//! `<location>/<project id>/<cluster id>/`. So damage, deletion and pruning stay within one
//! cluster, and its keys open nothing else. A new kind of location implements [`backends::Objects`]
//! and is added to [`KINDS`], `objects`, `check` and `discover` below. Borg ([`borg`]) has its own
//! format and program, and reflink snapshots ([`reflink`]) are plain files, so these two implement
//! the whole storage contract.

#![allow(
    clippy::result_large_err,
    reason = "the product's one error is as large as it is; it is rare and boxed nowhere"
)]

mod backends;
mod borg;
mod cancellation;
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
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, ErrorKind, Message, Result, StorageId, backup::Check,
};
use parking_lot::Mutex;
use pool::{Pool, PoolLane};
use rate_limiter::RateLimiters;
use reflink::Snapshots;
use repository::{OpenMode, handle_key, repository_directory, state_key, storage_identity};
use restic::{Clock, OpenParameters, Owner, RepoState, Restic};
use std::{
    collections::{BTreeSet, HashMap},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// The kinds of storage that every agent supports. `borg` is added if Borg is installed.
pub const KINDS: &[&str] = &["local", "s3", "sftp", "snapshot"];

/// A directory that is on another host, with the name of that host. It can change at any time.
pub type OtherHostDir = Arc<Mutex<Option<(PathBuf, String)>>>;

/// Returns the error for a kind of storage that this agent does not support.
fn unknown_kind_error(location: &StorageLocation) -> Error {
    Error::invalid(
        "kind",
        format!("this agent does not support storages of kind {}", location.kind()),
    )
}

/// How long an unreferenced pack stays before a prune deletes it. This is longer than any backup
/// that may have started to reuse the pack.
const UNUSED_PACK_GRACE: Duration = Duration::from_secs(23 * 3600);

/// Opens storages, and caches the opened repositories, because deriving a repository's key from a
/// password takes half a second by design.
pub struct OpenStorages {
    pool: Pool,
    /// How long an unused pack stays before a prune deletes it.
    keep_delete: Duration,
    limits: Limits,
    /// The restic repositories, by [`state_key`].
    repositories: Mutex<HashMap<String, Arc<SharedRepository>>>,
    /// One S3 client for each storage, so that its request limits cover all repositories.
    s3_clients: Mutex<HashMap<StorageId, (StorageSpec, Arc<s3::Client>)>>,
    /// One SFTP client for each storage, for the same reason.
    sftp_clients: Mutex<HashMap<StorageId, (StorageSpec, Arc<sftp::SftpClient>)>>,
    limiters: RateLimiters,
    multipart_journals: Option<s3::MultipartJournals>,
    /// Identifies this process in restic's lock files.
    owner: Mutex<Owner>,
    borg: Option<borg::Repositories>,
    /// The directory of the databases' files, with which reflink snapshots share blocks.
    nodes_dir: Option<PathBuf>,
    /// The directory for the temporary files of large indexes.
    scratch: Option<PathBuf>,
    state_dir: Option<PathBuf>,
    clock: Clock,
    /// A directory of another host, and that host's name.
    other_host_dir: OtherHostDir,
    read_only: Option<ReadOnly>,
}

/// The state that this process's users of one restic repository share, and its open handles by
/// [`handle_key`].
#[derive(Default)]
struct SharedRepository {
    state: Arc<RepoState>,
    /// The storages through which the repository was opened, each with its cluster.
    clusters: Mutex<BTreeSet<(StorageId, ClusterId)>>,
    handles: tokio::sync::Mutex<HashMap<[u8; 32], Arc<Restic>>>,
}

impl Default for OpenStorages {
    fn default() -> Self {
        OpenStorages::with_keep_delete(UNUSED_PACK_GRACE)
    }
}

impl OpenStorages {
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets how long an unused pack is kept, instead of 23 hours. A time shorter than the longest
    /// backup is safe only while no other process writes to the repositories.
    pub fn with_keep_delete(keep_delete: Duration) -> Self {
        let limits = Limits::default();
        OpenStorages {
            pool: Pool::default(),
            keep_delete,
            limits,
            repositories: Mutex::default(),
            s3_clients: Mutex::default(),
            sftp_clients: Mutex::default(),
            limiters: RateLimiters::default(),
            multipart_journals: None,
            other_host_dir: Arc::default(),
            read_only: None,
            owner: Mutex::default(),
            borg: None,
            nodes_dir: None,
            scratch: None,
            state_dir: None,
            clock: Arc::new(|| jiff::Timestamp::now().into()),
        }
    }

    /// Sets how long a remote storage may fail to answer correctly. The default is one minute.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        OpenStorages {
            limits: Limits { timeout, busy_retry_time: timeout * 4, ..self.limits },
            ..self
        }
    }

    /// Sets the part size of multipart uploads, which larger objects use. The default is 32 MiB.
    pub fn with_multipart_part_size(self, part_bytes: usize) -> Self {
        OpenStorages { limits: Limits { part_bytes, ..self.limits }, ..self }
    }

    /// Sets the directory for the journal of multipart uploads, so that the uploads of a killed
    /// process are found and aborted. The directory also has the ID by which that process's locks
    /// are recognised. No other process may use it.
    pub fn with_state_dir(self, dir: PathBuf) -> Self {
        OpenStorages {
            owner: Mutex::new(Owner::load(&dir)),
            multipart_journals: Some(s3::MultipartJournals::new(dir.clone())),
            state_dir: Some(dir),
            ..self
        }
    }

    /// Sets the clock for the age of unused packs and of verifications. Locks always use the real
    /// time.
    pub fn with_clock(self, clock: Clock) -> Self {
        OpenStorages { clock, ..self }
    }

    /// Sets the directory for the unnamed temporary files that hold the index of a large
    /// repository. Without one, the index stays in memory.
    pub fn with_scratch(self, dir: PathBuf) -> Self {
        OpenStorages { scratch: Some(dir), ..self }
    }

    /// Adds support for Borg repositories, if `borg` is installed on this host.
    pub fn with_borg(self, borg: Borg) -> Self {
        let borg = borg.read_only(self.read_only.is_some());
        OpenStorages { borg: Some(borg::Repositories::new(borg, self.pool.clone())), ..self }
    }

    /// Sets the directory of the databases' files, so that the health check of a reflink storage
    /// tests cloning from there.
    pub fn with_nodes_dir(self, nodes: PathBuf) -> Self {
        OpenStorages { nodes_dir: Some(nodes), ..self }
    }

    /// Storages below this directory are on the host of that name, even if this host has a
    /// directory with the same path.
    pub fn with_other_host_dir(self, dir_and_host: OtherHostDir) -> Self {
        OpenStorages { other_host_dir: dir_and_host, ..self }
    }

    /// With `Some`, every write to a repository is refused. Call it before
    /// [`OpenStorages::with_borg`].
    pub fn with_read_only(self, read_only: Option<ReadOnly>) -> Self {
        OpenStorages { read_only, ..self }
    }

    /// Fails if the storage is a directory on another host.
    fn require_on_this_host(&self, spec: &StorageSpec) -> Result<()> {
        let Some((other_dir, host)) = self.other_host_dir.lock().clone() else { return Ok(()) };
        if !spec.place.directory().is_some_and(|path| path.starts_with(&other_dir)) {
            return Ok(());
        }
        let retire = ActionKind::RetireStorage.target(&spec.name);
        let message = format!(
            "storage {} is on host {host}, which does not lead now; give this storage up with \
             {retire}. To prevent this after the next takeover, give its clusters only storages \
             that all hosts reach, with `mainstay cluster storages CLUSTER STORAGE`",
            spec.name
        );
        Err(Error::unavailable(ErrorCode::StorageElsewhere, message).with_action(retire))
    }

    /// Fails if the storage is known to hold backups but has no repository, usually because its
    /// disk is not mounted. Nothing may be written there, and its backups do not count as lost.
    async fn require_not_empty(&self, spec: &StorageSpec) -> Result<()> {
        let directory = spec.place.directory();
        // Over SSH, Borg repositories can be listed only if the server allowed a list of them to be
        // stored.
        let is_unlistable = directory.is_none() && matches!(spec.place, StorageLocation::Borg(_));
        if !spec.holds_backups
            || is_unlistable
            || directory.is_none_or(Path::exists) && !self.discover(spec).await?.is_empty()
        {
            return Ok(());
        }
        let name = &spec.name;
        let subject =
            directory.map_or_else(|| "the directory".into(), |path| path.display().to_string());
        let (subject, advice) = match spec.place {
            StorageLocation::S3(_) => {
                let check = ActionKind::CheckStorage.target(name).without_names();
                let text = format!("If it has versioning, {check} shows how to get them back");
                ("the bucket".into(), Message::new(text, [check]))
            }
            _ => (subject, Message::from("Mount its disk again, or restore the directory")),
        };
        let rekey = ActionKind::RekeyStorage.target(name);
        let message = format!(
            "{subject} has none of the backups that storage {name} had. {advice}. Nothing was written \
             there. If the backups are lost, start new ones with {rekey}"
        );
        Err(Error::unavailable(STORAGE_EMPTY, message)
            .with_actions(advice.actions)
            .with_action(rekey))
    }

    /// Opens a repository of any format. A restic repository's cached handle is reused if the
    /// storage still has that repository.
    async fn open_with_mode(
        &self,
        repository: &RepositoryRef,
        mode: OpenMode,
    ) -> Result<Arc<dyn Storage>> {
        if let StorageLocation::Borg(location) = &repository.storage.place {
            return self
                .borg(&repository.storage.place)?
                .open(repository, location, self.limiters.for_storage(&repository.storage), mode)
                .await;
        }
        if let StorageLocation::Reflink { path } = &repository.storage.place {
            return self.open_reflink(repository, path, mode).await;
        }
        let objects = self.objects(repository)?;
        let shared =
            self.shared_repository(&state_key(objects.as_ref(), &repository.storage.place));
        let key = handle_key(repository)?;
        let mut handles = shared.handles.lock().await;
        if let Some(cached) = handles.get(&key) {
            if cached.still_exists().await? {
                return Ok(cached.clone());
            }
            handles.clear();
        }
        shared.clusters.lock().insert((repository.storage.id.clone(), repository.cluster.clone()));
        let parameters = OpenParameters {
            objects,
            keys: repository.keys.clone(),
            chunking: repository.chunking,
            state: shared.state.clone(),
            keep_delete: self.keep_delete,
            owner: self.owner.lock().clone(),
            timeout: self.limits.timeout,
            scratch: self.scratch.clone(),
            state_dir: self.state_dir.clone(),
            clock: self.clock.clone(),
        };
        let pool = self.pool.clone();
        let restic = Arc::new(
            self.pool.run(PoolLane::Quick, move |_| Restic::open(parameters, mode, pool)).await?,
        );
        handles.insert(key, restic.clone());
        Ok(restic)
    }

    async fn open_reflink(
        &self,
        repository: &RepositoryRef,
        root: &Path,
        mode: OpenMode,
    ) -> Result<Arc<dyn Storage>> {
        let snapshot_dir = reflink::SnapshotDirectory::new(repository_directory(root, repository)?);
        let pool = self.pool.clone();
        self.pool
            .run(PoolLane::Quick, move |_| match snapshot_dir.exists() {
                false if mode != OpenMode::CreateIfMissing => {
                    Err(Error::not_found("repository", &snapshot_dir.location()))
                }
                exists => {
                    if !exists {
                        snapshot_dir.create()?;
                    }
                    snapshot_dir.sweep()?;
                    Ok(Arc::new(Snapshots::new(snapshot_dir, pool)) as Arc<dyn Storage>)
                }
            })
            .await
    }

    /// Returns the Borg repositories, or an error if this agent has no support for Borg.
    fn borg(&self, location: &StorageLocation) -> Result<&borg::Repositories> {
        self.borg.as_ref().ok_or_else(|| unknown_kind_error(location))
    }

    /// Returns the backend that stores the objects of a restic repository.
    fn objects(&self, repository: &RepositoryRef) -> Result<Arc<dyn Objects>> {
        let storage = &repository.storage;
        let objects: Arc<dyn Objects> = match &storage.place {
            StorageLocation::Local { path } => Arc::new(LocalObjects::new(
                repository_directory(path, repository)?,
                self.limiters.for_storage(storage),
            )),
            StorageLocation::S3(location) => {
                Arc::new(S3::new(self.s3_client(storage, location)?, &repository.relative_path()))
            }
            StorageLocation::Sftp(location) => Arc::new(Sftp::new(
                self.sftp_client(storage, location)?,
                &repository.relative_path(),
            )),
            other => return Err(unknown_kind_error(other)),
        };
        Ok(self.read_only.as_ref().map_or(objects.clone(), |read_only| read_only.wrap(objects)))
    }

    /// Returns the storage's cached client, or a new one if its settings have changed.
    fn s3_client(&self, spec: &StorageSpec, location: &S3Location) -> Result<Arc<s3::Client>> {
        let mut clients = self.s3_clients.lock();
        let limiter = self.limiters.for_storage(spec);
        if let Some((_, client)) =
            clients.get(&spec.id).filter(|(identity, _)| *identity == storage_identity(spec))
        {
            return Ok(client.clone());
        }
        let client =
            s3::Client::new(&spec.name, location, spec.secret.as_ref(), self.limits, limiter)?;
        let client = client.replacing(clients.get(&spec.id).map(|(_, earlier)| &**earlier));
        let client = Arc::new(client.with_journal(
            self.multipart_journals.as_ref().map(|journals| journals.for_storage(&spec.id)),
        ));
        clients.insert(spec.id.clone(), (storage_identity(spec), client.clone()));
        Ok(client)
    }

    /// Returns the storage's cached client, or a new one if its settings have changed.
    fn sftp_client(
        &self,
        spec: &StorageSpec,
        location: &SftpLocation,
    ) -> Result<Arc<sftp::SftpClient>> {
        let mut clients = self.sftp_clients.lock();
        let limiter = self.limiters.for_storage(spec);
        if let Some((_, client)) =
            clients.get(&spec.id).filter(|(identity, _)| *identity == storage_identity(spec))
        {
            return Ok(client.clone());
        }
        let client = Arc::new(sftp::SftpClient::new(
            &spec.name,
            location,
            spec.secret.as_ref(),
            self.limits.timeout,
            limiter,
        )?);
        clients.insert(spec.id.clone(), (storage_identity(spec), client.clone()));
        Ok(client)
    }

    fn shared_repository(&self, location: &str) -> Arc<SharedRepository> {
        let mut repositories = self.repositories.lock();
        repositories.entry(location.to_owned()).or_default().clone()
    }
}

#[async_trait]
impl Storages for OpenStorages {
    fn kinds(&self) -> Vec<&'static str> {
        let borg = self.borg.as_ref().is_some_and(borg::Repositories::is_installed);
        KINDS.iter().copied().chain(borg.then_some("borg")).collect()
    }

    async fn check(&self, spec: &StorageSpec) -> Result<StorageReport> {
        if let Err(e) = self.require_on_this_host(spec) {
            return Ok(StorageReport {
                rows: vec![Check::new("backups", false, e)],
                free_bytes: None,
                total_bytes: None,
            });
        }
        if let Err(e) = self.require_not_empty(spec).await
            && e.code == STORAGE_EMPTY
        {
            return Ok(StorageReport {
                rows: vec![Check::new("backups", false, e)],
                free_bytes: None,
                total_bytes: None,
            });
        }
        match spec.place.clone() {
            StorageLocation::Local { path } => {
                self.pool.run(PoolLane::Quick, move |_| Ok(check::check(&path))).await
            }
            StorageLocation::S3(location) => {
                // A user is waiting, so the limit is shorter than for a backup.
                let limits = Limits { timeout: self.limits.timeout / 4, ..self.limits };
                let limiter = self.limiters.for_storage(spec);
                let client =
                    s3::Client::new(&spec.name, &location, spec.secret.as_ref(), limits, limiter)?;
                let client = Arc::new(client.with_journal(
                    self.multipart_journals.as_ref().map(|journals| journals.for_storage(&spec.id)),
                ));
                self.pool.run(PoolLane::Quick, move |_| Ok(S3::check(client))).await
            }
            StorageLocation::Sftp(location) => {
                let limiter = self.limiters.for_storage(spec);
                let client = Arc::new(sftp::SftpClient::new(
                    &spec.name,
                    &location,
                    spec.secret.as_ref(),
                    self.limits.timeout / 4,
                    limiter,
                )?);
                self.pool.run(PoolLane::Quick, move |_| Sftp::check(client)).await
            }
            StorageLocation::Borg(location) => self.borg(&spec.place)?.check(spec, &location).await,
            StorageLocation::Reflink { path } => {
                let nodes = self.nodes_dir.clone().filter(|n| n.is_dir());
                self.pool
                    .run(PoolLane::Quick, move |_| Ok(reflink::check(&path, nodes.as_deref())))
                    .await
            }
        }
    }

    async fn discover(&self, spec: &StorageSpec) -> Result<Vec<RepositoryId>> {
        self.require_on_this_host(spec)?;
        match spec.place.clone() {
            StorageLocation::Local { path } | StorageLocation::Reflink { path } => {
                self.pool.run(PoolLane::Quick, move |_| local::repositories(&path)).await
            }
            StorageLocation::S3(location) => {
                let client = self.s3_client(spec, &location)?;
                self.pool.run(PoolLane::Quick, move |_| S3::repositories(client)).await
            }
            StorageLocation::Sftp(location) => {
                let client = self.sftp_client(spec, &location)?;
                self.pool.run(PoolLane::Quick, move |_| Sftp::repositories(client)).await
            }
            StorageLocation::Borg(location) => {
                self.borg(&spec.place)?.discover(spec, &location).await
            }
        }
    }

    async fn open(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        let storage = &repository.storage;
        self.require_on_this_host(storage)?;
        // In a storage that should hold backups, a missing repository is created only after
        // `require_not_empty` has ruled out an unmounted disk.
        let mode = match create {
            true if storage.holds_backups => OpenMode::ForWriting,
            true => OpenMode::CreateIfMissing,
            false => OpenMode::Existing,
        };
        match self.open_with_mode(repository, mode).await {
            Err(e) if e.kind == ErrorKind::NotFound && storage.holds_backups => {
                self.require_not_empty(storage).await?;
                if create {
                    self.open_with_mode(repository, OpenMode::CreateIfMissing).await
                } else {
                    Err(e)
                }
            }
            opened => opened,
        }
    }

    fn traffic(&self) -> Vec<mainstay_drivers::traffic::MeterReading> {
        self.limiters.readings()
    }

    fn versions(&self) -> Option<&dyn mainstay_drivers::storage::ObjectVersions> {
        Some(self)
    }

    async fn reopen(&self, repository: &RepositoryRef, create: bool) -> Result<Arc<dyn Storage>> {
        if let Ok(objects) = self.objects(repository) {
            let shared =
                self.shared_repository(&state_key(objects.as_ref(), &repository.storage.place));
            if let Some(cached) = shared.handles.lock().await.get(&handle_key(repository)?) {
                return Ok(cached.clone());
            }
        }
        self.open(repository, create).await
    }

    /// Also passes new S3 credentials to transfers in progress.
    fn set_limits(&self, spec: &StorageSpec) {
        // Looking the limiter up sets its rate.
        self.limiters.for_storage(spec);
        if let Some((_, client)) = self.s3_clients.lock().get(&spec.id) {
            client.update_credentials(spec);
        }
    }

    fn newly_damaged(&self) -> Vec<(StorageId, ClusterId)> {
        let repositories = self.repositories.lock();
        let damaged = repositories.values().filter(|repository| repository.state.has_new_damage());
        damaged.flat_map(|repository| repository.clusters.lock().clone()).collect()
    }

    async fn remove(&self, repository: &RepositoryRef) -> Result<()> {
        self.require_on_this_host(&repository.storage)?;
        if let StorageLocation::Borg(location) = &repository.storage.place {
            return self
                .borg(&repository.storage.place)?
                .remove(repository, location, self.limiters.for_storage(&repository.storage))
                .await;
        }
        if let StorageLocation::Reflink { path } = &repository.storage.place {
            let snapshot_dir =
                reflink::SnapshotDirectory::new(repository_directory(path, repository)?);
            return self.pool.run(PoolLane::Quick, move |_| snapshot_dir.destroy()).await;
        }
        let objects = self.objects(repository)?;
        let shared =
            self.shared_repository(&state_key(objects.as_ref(), &repository.storage.place));
        let mut handles = shared.handles.lock().await;
        let guard = shared.state.lock_exclusively().await;
        let opened = std::mem::take(&mut *handles);
        shared.clusters.lock().clear();
        self.pool
            .run(PoolLane::Quick, move |_| {
                let _guard = guard;
                opened.values().for_each(|restic| restic.release_wal_lock());
                objects.destroy()
            })
            .await
    }
}
