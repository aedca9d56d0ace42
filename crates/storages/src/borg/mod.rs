//! Borg repositories, written and read by the `borg` program, on this host or over ssh.
//!
//! Borg has no library, so the program is run and its work is verified. It runs without a shell,
//! and with no secret in its arguments or environment: the passphrase goes to its standard input
//! (`BORG_PASSPHRASE_FD=0`), and all data through named pipes in a private directory that is
//! removed after each run. A backup is written as `pending-<id>` and read back completely, and each
//! file's hash is compared with the source's. Only then is the archive renamed to its id, which
//! publishes it. An archive with any other name is not a backup.
//!
//! Metadata that cannot pass through pipes (the source's modes and times, and Mainstay's hashes) is
//! stored with the data in `mainstay.files`, which Mainstay's restores use. `borg extract` gives
//! the same file contents.
//!
//! A repository has one passphrase: Mainstay's own key for it. See [`keys`] for how a recovery key
//! opens it too. The WAL archive has a repository of its own: see [`wal_archive`].

mod address;
mod archives;
mod check;
mod claims;
mod connections;
mod error_output;
mod full_disk;
mod keys;
mod labels;
mod maintenance;
mod pipe;
mod process;
mod put;
mod read;
mod repo;
mod repository_list;
mod run_directory;
mod takeover;
mod unencrypted;
mod wal_archive;

pub use process::Borg;

use crate::{
    backends::local,
    pool::{Pool, PoolLane},
    rate_limiter::RateLimiter,
    repository::{OpenMode, handle_key, repository_directory},
    source::validate_label,
};
use address::Address;
use async_trait::async_trait;
use mainstay_drivers::{
    progress::Progress,
    storage::{
        BorgLocation, KeyManager, RepositoryId, RepositoryKeys, RepositoryRef, ScrubDepth,
        Snapshot, SnapshotDescription, SnapshotEntry, SnapshotLabel, SnapshotSink, SnapshotSource,
        Storage, StorageReport, StorageSpec, StorageUsage, StoredSnapshot, WAL_KIND,
    },
};
use mainstay_model::{Error, ErrorKind, Result, Secret, backup::BackupMetadata, text::shell_word};
use parking_lot::Mutex;
use process::LONG_TIMEOUT;
use repo::{BorgRepoState, CachedPassphrase, Repo};
use repository_list::RepositoryList;
use std::{collections::HashMap, sync::Arc};
use unencrypted::UnencryptedRepo;
use wal_archive::WalArchive;

/// All Borg repositories of this process.
pub struct Repositories {
    borg: Arc<Borg>,
    pool: Pool,
    states: Mutex<HashMap<String, Arc<BorgRepoState>>>,
}

fn repository_id(repository: &RepositoryRef) -> RepositoryId {
    (repository.project.clone(), repository.cluster.clone(), repository.storage.edition)
}

impl Repositories {
    pub fn new(borg: Borg, pool: Pool) -> Self {
        Repositories { borg: Arc::new(borg), pool, states: Mutex::default() }
    }

    pub fn is_installed(&self) -> bool {
        self.borg.is_installed()
    }

    pub async fn check(
        &self,
        spec: &StorageSpec,
        location: &BorgLocation,
    ) -> Result<StorageReport> {
        check::check(&self.borg, &self.pool, spec, location).await
    }

    /// Lists the storage's repositories, from its directory or from the list kept on its server.
    pub async fn discover(
        &self,
        spec: &StorageSpec,
        location: &BorgLocation,
    ) -> Result<Vec<RepositoryId>> {
        let address = Address::parse(location)?;
        if let Address::Local(path) = address {
            return self.pool.run(PoolLane::Quick, move |_| local::repositories(&path)).await;
        }
        let url = address.url("");
        let repo = UnencryptedRepo {
            borg: self.borg.clone(),
            pool: self.pool.clone(),
            address: Arc::new(address),
            login: spec.secret.clone(),
            url,
        };
        match RepositoryList::for_storage(&repo) {
            Some(list) => list.list().await,
            None => Ok(vec![]),
        }
    }

    /// Builds a `Repo` with Mainstay's own key as its passphrase. It does not run Borg.
    fn repo(
        &self,
        repository: &RepositoryRef,
        location: &BorgLocation,
        limiter: Arc<RateLimiter>,
    ) -> Result<Repo> {
        let address = Address::parse(location)?;
        if let Address::Local(root) = &address {
            repository_directory(root, repository)?;
        }
        let url = address.url(&repository.relative_path());
        let state = self.states.lock().entry(url.clone()).or_default().clone();
        Ok(Repo {
            borg: self.borg.clone(),
            pool: self.pool.clone(),
            state,
            address: Arc::new(address),
            cluster: repository.cluster.clone(),
            url,
            passphrase: repository.keys.own.clone(),
            login: repository.storage.secret.clone(),
            chunking: repository.chunking,
            limiter,
            parallel_runs: repository.storage.limits.parallel.unwrap_or(1),
            is_wal: false,
        })
    }

    /// Opens the repository. If its passphrase is cached from an earlier opening, Borg is not run.
    pub async fn open(
        &self,
        repository: &RepositoryRef,
        location: &BorgLocation,
        limiter: Arc<RateLimiter>,
        mode: OpenMode,
    ) -> Result<Arc<dyn Storage>> {
        let repo = self.repo(repository, location, limiter)?;
        let handle = handle_key(repository)?;
        let keys = repository.keys.clone();
        let cached = repo.state.passphrase(&handle, &keys.own);
        if let Some(passphrase) = cached
            && repo.address.may_exist(&repo.url)
        {
            return Ok(Arc::new(BorgStorage::new(Repo { passphrase, ..repo }, keys)));
        }
        let guard = repo.state.run_lock.clone().write_owned().await;
        let repo = repo.open(&keys, mode).await?;
        if mode != OpenMode::Existing {
            self.add_to_list(&repo, repository).await;
            repo.create_reserve().await;
        }
        repo.state.passphrases.lock().insert(
            handle,
            CachedPassphrase { key: keys.own.clone(), passphrase: repo.passphrase.clone() },
        );
        drop(guard);
        Ok(Arc::new(BorgStorage::new(repo, keys)))
    }

    /// Adds the repository to the server's list. A failure is only logged: backups still work, but
    /// are harder to find after a disaster. The next opening tries again, and `storage check`
    /// reports it.
    async fn add_to_list(&self, repo: &Repo, repository: &RepositoryRef) {
        let Some(list) = RepositoryList::for_storage(&repo.without_passphrase()) else { return };
        if let Err(e) = list.add(&repository_id(repository)).await {
            tracing::warn!(
                inside = e.internal_detail,
                "the repository at {} could not be added to the list of repositories: {e}",
                repo.url
            );
        }
    }

    pub async fn remove(
        &self,
        repository: &RepositoryRef,
        location: &BorgLocation,
        limiter: Arc<RateLimiter>,
    ) -> Result<()> {
        let repo = self.repo(repository, location, limiter)?;
        let _guard = repo.state.run_lock.clone().write_owned().await;
        repo.state.passphrases.lock().clear();
        let list = RepositoryList::for_storage(&repo.without_passphrase());
        destroy(repo, &repository.keys).await?;
        // An entry without a repository does no harm.
        if let Some(list) = list
            && let Err(e) = list.remove(&repository_id(repository)).await
        {
            tracing::warn!(
                inside = e.internal_detail,
                "a deleted repository is still in the list of repositories: {e}"
            );
        }
        Ok(())
    }
}

impl Repo {
    /// Returns a handle for the same address and login, for commands that need no passphrase.
    fn without_passphrase(&self) -> UnencryptedRepo {
        UnencryptedRepo {
            borg: self.borg.clone(),
            pool: self.pool.clone(),
            address: self.address.clone(),
            login: self.login.clone(),
            url: self.url.clone(),
        }
    }

    /// Drops the cached passphrases if the repository turned out to be missing, so that the next
    /// opening checks again.
    fn uncache_if_missing<T>(&self, outcome: Result<T>) -> Result<T> {
        if outcome
            .as_ref()
            .is_err_and(|e| e.kind == ErrorKind::NotFound && e.code == error_output::NO_REPOSITORY)
        {
            self.state.passphrases.lock().clear();
        }
        outcome
    }

    /// Opens the repository with its passphrase or an additional key, or creates it if `mode`
    /// allows.
    async fn open(self, keys: &RepositoryKeys, mode: OpenMode) -> Result<Repo> {
        let (repo, archives) = match self.list_archives().await {
            Err(e) if e.kind == ErrorKind::NotFound && mode == OpenMode::CreateIfMissing => {
                self.create().await?;
                (self, Vec::new())
            }
            Err(e) if e.code == error_output::WRONG_KEY => {
                let repo = self.open_with_any_key(keys).await.map_err(|key_error| {
                    if key_error.code == error_output::WRONG_KEY { e } else { key_error }
                })?;
                let archives = repo.list_archives().await?;
                (repo, archives)
            }
            other => {
                let archives = other?;
                (self, archives)
            }
        };
        repo.state.old_wal_parts.lock().extend(
            archives.iter().filter(|archive| archive.has_wal()).map(|archive| archive.name.clone()),
        );
        if mode != OpenMode::Existing {
            repo.add_keys(keys, &archives).await?;
        }
        Ok(repo)
    }

    /// Tries Mainstay's own key and then the recovery keys. Its own key may never have been added,
    /// if the storage is read-only.
    async fn open_with_any_key(&self, keys: &RepositoryKeys) -> Result<Repo> {
        let mut opened = self.open_with_key(&keys.own).await;
        for key in &keys.recovery {
            if opened.as_ref().is_err_and(|e| e.code == error_output::WRONG_KEY) {
                opened = self.open_with_key(key).await;
            }
        }
        opened
    }
}

struct BorgStorage {
    repo: Repo,
    wal: WalArchive,
    /// The keys with which the repository was opened.
    keys: RepositoryKeys,
}

impl BorgStorage {
    fn new(repo: Repo, keys: RepositoryKeys) -> BorgStorage {
        BorgStorage { wal: WalArchive::new(&repo), repo, keys }
    }

    fn repo_for(&self, snapshot: &str) -> &Repo {
        if archives::is_wal_part(snapshot) { &self.wal.repo } else { &self.repo }
    }

    /// Runs `work` while it holds the lock for reading the snapshot's repository.
    async fn with_read_lock<T>(
        &self,
        snapshot: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if archives::is_wal_part(snapshot) {
            return self.wal.run_exclusively(work).await;
        }
        let _guard = self.repo.state.run_lock.read().await;
        self.repo.uncache_if_missing(work.await)
    }

    async fn contents(&self, snapshot: &str) -> Result<read::ArchiveContents> {
        self.with_read_lock(snapshot, read::contents(self.repo_for(snapshot), snapshot)).await
    }
}

#[async_trait]
impl Storage for BorgStorage {
    async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        validate_label(label)?;
        // If the server refuses a separate repository for WAL, the part is stored with the backups.
        if label.kind == WAL_KIND
            && self.repo.uncache_if_missing(self.wal.prepare(&self.repo).await)?
        {
            return self.wal.put(label, source, progress).await;
        }
        let _guard = self.repo.state.run_lock.write().await;
        self.repo.uncache_if_missing(put::put(&self.repo, label, source, progress).await)
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        let contents = self.contents(snapshot).await?;
        Ok(contents.files.into_iter().map(|f| f.entry).collect())
    }

    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        self.with_read_lock(snapshot, read::get(self.repo_for(snapshot), snapshot, sink, progress))
            .await
    }

    async fn metadata(&self, snapshot: &str) -> Result<(SnapshotLabel, BackupMetadata)> {
        let record = self.contents(snapshot).await?.record;
        Ok((record.label, record.facts))
    }

    async fn describe(&self, snapshot: &str) -> Result<SnapshotDescription> {
        let record = self.contents(snapshot).await?.record;
        Ok(SnapshotDescription {
            label: record.label,
            facts: record.facts,
            data_bytes: record.data_bytes,
        })
    }

    async fn list(&self) -> Result<Vec<Snapshot>> {
        let _guard = self.repo.state.run_lock.read().await;
        let backups = archives::published_snapshots(
            &self.repo.uncache_if_missing(self.repo.list_archives().await)?,
        )?;
        Ok(archives::sort_oldest_first([backups, self.wal.list().await?].concat()))
    }

    async fn verify(&self, snapshot: &str, depth: ScrubDepth, progress: &Progress) -> Result<u64> {
        if archives::is_wal_part(snapshot) {
            return self.wal.verify(snapshot, depth, progress).await;
        }
        let _guard = self.repo.state.run_lock.write().await;
        self.repo.uncache_if_missing(read::verify(&self.repo, snapshot, depth, progress).await)
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        let (parts, others): (Vec<String>, Vec<String>) =
            snapshots.iter().cloned().partition(|snapshot| archives::is_wal_part(snapshot));
        self.wal.delete(&parts).await?;
        if others.is_empty() {
            return Ok(());
        }
        // Old WAL parts may be among the backups. An upload of WAL deletes the part that it
        // replaced, and must not wait for a backup.
        let is_wal =
            others.iter().all(|snapshot| self.repo.state.old_wal_parts.lock().contains(snapshot));
        let busy = |_| {
            Error::unavailable(
                error_output::LOCKED,
                format!("{} is in use; old WAL is deleted from it later", self.repo.url),
            )
        };
        let _guard = if is_wal {
            self.repo.state.run_lock.try_write().map_err(busy)?
        } else {
            self.repo.state.run_lock.write().await
        };
        self.repo.uncache_if_missing(maintenance::delete(&self.repo, &others).await)
    }

    async fn prune(&self) -> Result<u64> {
        let wal_freed = self.wal.prune().await;
        let _guard = self.repo.state.run_lock.write().await;
        Ok(self.repo.uncache_if_missing(maintenance::prune(&self.repo).await)? + wal_freed?)
    }

    async fn usage(&self) -> Result<StorageUsage> {
        let _guard = self.repo.state.run_lock.read().await;
        let backups = self.repo.uncache_if_missing(maintenance::usage(&self.repo).await)?;
        let wal = self.wal.usage().await?;
        Ok(StorageUsage {
            repository_bytes: backups.repository_bytes + wal.repository_bytes,
            snapshots: backups.snapshots + wal.snapshots,
        })
    }

    /// Returns `None` for a remote repository, as Borg cannot report free space.
    async fn free_bytes(&self) -> Result<Option<u64>> {
        match *self.repo.address {
            Address::Local(_) => {
                let path = std::path::PathBuf::from(&self.repo.url);
                self.repo
                    .pool
                    .run(PoolLane::Quick, move |_| local::free_bytes(&path))
                    .await
                    .map(Some)
            }
            Address::Ssh { .. } => Ok(None),
        }
    }

    fn transferred_bytes(&self) -> u64 {
        self.repo.limiter.transferred_bytes()
    }

    /// If there are several recovery keys, the commands are for the first.
    fn manual_commands(&self, snapshot: &str, key_file: &str, target: &str) -> Vec<String> {
        let repo = &self.repo;
        let target = shell_word(target);
        let open_with = |file: &str| {
            format!("export BORG_PASSCOMMAND={}", shell_word(&format!("cat {}", shell_word(file))))
        };
        let mut lines = match repo.address.ssh_args() {
            // The user supplies the SSH key file.
            Some(_) => vec!["export BORG_RSH='ssh -i SSH_KEY_FILE'".to_owned()],
            None => vec![],
        };
        lines.push(open_with(key_file));
        if let Some(recovery) = self.keys.recovery.first() {
            let passphrase = format!("{key_file}.borg");
            let archive = shell_word(&repo.passphrase_archive(recovery));
            lines.push(format!(
                "(umask 077 && borg extract --stdout {archive} {} > {})",
                keys::PASSPHRASE_FILE,
                shell_word(&passphrase)
            ));
            lines.push(open_with(&passphrase));
        }
        let repo = self.repo_for(snapshot);
        lines.push(format!("borg check --verify-data {}", shell_word(&repo.url)));
        lines.push(format!(
            "mkdir -p {target} && (cd {target} && borg extract {})",
            shell_word(&repo.archive_url(snapshot))
        ));
        lines.push(format!(
            "# With point-in-time recovery, the same passphrase opens the WAL archive in {}",
            self.wal.repo.url
        ));
        lines
    }

    fn keys(&self) -> Option<&dyn KeyManager> {
        Some(self)
    }
}

#[async_trait]
impl KeyManager for BorgStorage {
    async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let _guard = self.repo.state.run_lock.write().await;
        self.repo.uncache_if_missing(self.repo.ensure_keys(keys).await)?;
        // A repository that was opened with a removed key must be opened again.
        self.repo.state.passphrases.lock().retain(|_, opened| opened.key == keys.own);
        Ok(())
    }

    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let _guard = self.repo.state.run_lock.write().await;
        let archives = self.repo.uncache_if_missing(self.repo.list_archives().await)?;
        self.repo.add_keys(keys, &archives).await
    }

    async fn try_key(&self, key: &Secret) -> Result<()> {
        let _guard = self.repo.state.run_lock.read().await;
        if *key == self.repo.passphrase {
            return self.repo.uncache_if_missing(self.repo.list_archives().await).map(drop);
        }
        self.repo.open_with_key(key).await?.list_archives().await.map(drop)
    }

    async fn export_key(&self) -> Result<Option<Secret>> {
        let _guard = self.repo.state.run_lock.read().await;
        self.repo.uncache_if_missing(self.repo.export_key().await).map(Some)
    }

    async fn export_wal_key(&self) -> Result<Option<Secret>> {
        self.wal.export_key().await
    }
}

/// Deletes the repository, after its WAL archive and its key repositories. A local repository needs
/// no key for that, and each directory is renamed before it is deleted.
async fn destroy(repo: Repo, keys: &RepositoryKeys) -> Result<()> {
    if let Address::Local(_) = *repo.address {
        if !maintenance::is_append_only_locally(&repo) {
            WalArchive::new(&repo).destroy().await?;
        }
        return maintenance::destroy_local(&repo).await;
    }
    let repo = match repo.open(keys, OpenMode::Existing).await {
        Err(e) if e.kind == ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    if maintenance::is_append_only(&repo).await? {
        return Err(maintenance::append_only_error(&repo, "it was not deleted"));
    }
    WalArchive::new(&repo).destroy().await?;
    repo.delete_key_repos().await?;
    match repo.run(&["delete"], std::slice::from_ref(&repo.url), LONG_TIMEOUT).await {
        Err(e) if e.kind == ErrorKind::NotFound => Ok(()),
        result => result.map(drop),
    }
}
