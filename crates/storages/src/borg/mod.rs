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
//! opens it too. The WAL archive has a repository of its own: see [`log`].

mod address;
mod archives;
mod check;
mod child;
mod claims;
mod connections;
mod error_output;
mod full_disk;
mod index;
mod keys;
mod labels;
mod pipe;
mod put;
mod read;
mod repo;
mod run_directory;
mod takeover;
mod unencrypted;
mod upkeep;
mod wal_archive;

pub use child::Borg;

use crate::{
    backends::{local, quoted},
    pool::{Pool, PoolLane},
    rate_limiter::RateLimiter,
    repository::{OpenMode, directory, handle_of},
    source::admit_label,
};
use address::Address;
use async_trait::async_trait;
use child::LONG;
use index::Index;
use mainstay_drivers::{
    progress::Progress,
    storage::{
        BorgLocation, KeyManager, RepositoryId, RepositoryKeys, RepositoryRef, ScrubDepth,
        Snapshot, SnapshotDescription, SnapshotEntry, SnapshotLabel, SnapshotSink, SnapshotSource,
        Storage, StorageReport, StorageSpec, StorageUsage, StoredSnapshot, WAL_KIND,
    },
};
use mainstay_model::{Error, ErrorKind, Result, Secret, backup::BackupMetadata};
use parking_lot::Mutex;
use repo::{BorgRepoState, CachedPassphrase, Repo};
use std::{collections::HashMap, sync::Arc};
use unencrypted::UnencryptedRepo;
use wal_archive::Log;

/// All Borg repositories of this process.
pub struct Repositories {
    borg: Arc<Borg>,
    pool: Pool,
    sites: Mutex<HashMap<String, Arc<BorgRepoState>>>,
}

fn spot(repository: &RepositoryRef) -> RepositoryId {
    (repository.project.clone(), repository.cluster.clone(), repository.storage.edition)
}

impl Repositories {
    pub fn new(borg: Borg, pool: Pool) -> Self {
        Repositories { borg: Arc::new(borg), pool, sites: Mutex::default() }
    }

    pub fn is_here(&self) -> bool {
        self.borg.is_here()
    }

    pub async fn check(&self, spec: &StorageSpec, place: &BorgLocation) -> Result<StorageReport> {
        check::check(&self.borg, &self.pool, spec, place).await
    }

    pub async fn discover(
        &self,
        spec: &StorageSpec,
        place: &BorgLocation,
    ) -> Result<Vec<RepositoryId>> {
        let address = Address::parse(place)?;
        if let Address::Local(path) = address {
            return self.pool.run(PoolLane::Ask, move |_| local::repositories(&path)).await;
        }
        let url = address.url("");
        let plain = UnencryptedRepo {
            borg: self.borg.clone(),
            pool: self.pool.clone(),
            address: Arc::new(address),
            login: spec.secret.clone(),
            url,
        };
        match Index::of(&plain) {
            Some(index) => index.list().await,
            None => Ok(vec![]),
        }
    }

    fn repo(
        &self,
        repository: &RepositoryRef,
        place: &BorgLocation,
        pace: Arc<RateLimiter>,
    ) -> Result<Repo> {
        let address = Address::parse(place)?;
        if let Address::Local(root) = &address {
            directory(root, repository)?;
        }
        let url = address.url(&repository.relative_path());
        let site = self.sites.lock().entry(url.clone()).or_default().clone();
        Ok(Repo {
            borg: self.borg.clone(),
            pool: self.pool.clone(),
            site,
            address: Arc::new(address),
            cluster: repository.cluster.clone(),
            url,
            passphrase: repository.keys.own.clone(),
            login: repository.storage.secret.clone(),
            chunking: repository.chunking,
            pace,
            shares: repository.storage.limits.parallel.unwrap_or(1),
            is_log: false,
        })
    }

    pub async fn open(
        &self,
        repository: &RepositoryRef,
        place: &BorgLocation,
        pace: Arc<RateLimiter>,
        way: OpenMode,
    ) -> Result<Arc<dyn Storage>> {
        let repo = self.repo(repository, place, pace)?;
        let handle = handle_of(repository)?;
        let keys = repository.keys.clone();
        let known = repo.site.passphrase(&handle, &keys.own);
        if let Some(passphrase) = known.filter(|_| repo.address.may_hold(&repo.url)) {
            return Ok(Arc::new(BorgStorage::new(Repo { passphrase, ..repo }, keys)));
        }
        let alone = repo.site.gate.clone().write_owned().await;
        let repo = repo.opened(&keys, way).await?;
        if way != OpenMode::AsItIs {
            self.noted(&repo, repository).await;
            repo.set_aside().await;
        }
        repo.site.opened.lock().insert(
            handle,
            CachedPassphrase { key: keys.own.clone(), passphrase: repo.passphrase.clone() },
        );
        drop(alone);
        Ok(Arc::new(BorgStorage::new(repo, keys)))
    }

    /// A backup that is missing in the index still works, but is harder to find after a disaster.
    /// The next opening tries again, and `storage check` reports it.
    async fn noted(&self, repo: &Repo, repository: &RepositoryRef) {
        let Some(index) = Index::of(&repo.plain()) else { return };
        if let Err(e) = index.note(&spot(repository)).await {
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
        place: &BorgLocation,
        pace: Arc<RateLimiter>,
    ) -> Result<()> {
        let repo = self.repo(repository, place, pace)?;
        let _alone = repo.site.gate.clone().write_owned().await;
        repo.site.opened.lock().clear();
        let index = Index::of(&repo.plain());
        destroy(repo, &repository.keys).await?;
        // A name without a repository does no harm.
        if let Some(index) = index
            && let Err(e) = index.forget(&spot(repository)).await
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
    fn plain(&self) -> UnencryptedRepo {
        UnencryptedRepo {
            borg: self.borg.clone(),
            pool: self.pool.clone(),
            address: self.address.clone(),
            login: self.login.clone(),
            url: self.url.clone(),
        }
    }

    /// Whatever is found missing makes the next opening look afresh.
    fn noticed<T>(&self, outcome: Result<T>) -> Result<T> {
        if outcome
            .as_ref()
            .is_err_and(|e| e.kind == ErrorKind::NotFound && e.code == error_output::NO_REPOSITORY)
        {
            self.site.opened.lock().clear();
        }
        outcome
    }

    /// Opened with its passphrase or with a key that leads there, or made.
    async fn opened(self, keys: &RepositoryKeys, way: OpenMode) -> Result<Repo> {
        let (repo, there) = match self.archives().await {
            Err(e) if e.kind == ErrorKind::NotFound && way == OpenMode::OrNew => {
                self.create().await?;
                (self, Vec::new())
            }
            Err(e) if e.code == error_output::WRONG_KEY => {
                let repo = self
                    .opened_by_any(keys)
                    .await
                    .map_err(|by| if by.code == error_output::WRONG_KEY { e } else { by })?;
                let there = repo.archives().await?;
                (repo, there)
            }
            other => {
                let there = other?;
                (self, there)
            }
        };
        repo.site.old_parts.lock().extend(
            there.iter().filter(|archive| archive.has_wal()).map(|archive| archive.name.clone()),
        );
        if way != OpenMode::AsItIs {
            repo.add(keys, &there).await?;
        }
        Ok(repo)
    }

    /// A recovery key where its own was never let in: nothing can be written there.
    async fn opened_by_any(&self, keys: &RepositoryKeys) -> Result<Repo> {
        let mut opened = self.opened_by(&keys.own).await;
        for key in &keys.recovery {
            if opened.as_ref().is_err_and(|e| e.code == error_output::WRONG_KEY) {
                opened = self.opened_by(key).await;
            }
        }
        opened
    }
}

struct BorgStorage {
    repo: Repo,
    log: Log,
    /// As it was opened with.
    keys: RepositoryKeys,
}

impl BorgStorage {
    fn new(repo: Repo, keys: RepositoryKeys) -> BorgStorage {
        BorgStorage { log: Log::beside(&repo), repo, keys }
    }

    fn repo_of(&self, snapshot: &str) -> &Repo {
        if archives::is_part(snapshot) { &self.log.repo } else { &self.repo }
    }

    /// Runs `work` when the snapshot's repository can be read.
    async fn reading<T>(&self, snapshot: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        if archives::is_part(snapshot) {
            return self.log.alone(work).await;
        }
        let _with_others = self.repo.site.gate.read().await;
        self.repo.noticed(work.await)
    }

    async fn contents(&self, snapshot: &str) -> Result<read::ArchiveContents> {
        self.reading(snapshot, read::contents(self.repo_of(snapshot), snapshot)).await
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
        admit_label(label)?;
        if label.kind == WAL_KIND && self.repo.noticed(self.log.prepare(&self.repo).await)? {
            return self.log.put(label, source, progress).await;
        }
        let _alone = self.repo.site.gate.write().await;
        self.repo.noticed(put::put(&self.repo, label, source, progress).await)
    }

    async fn entries(&self, snapshot: &str) -> Result<Vec<SnapshotEntry>> {
        let held = self.contents(snapshot).await?;
        Ok(held.files.into_iter().map(|f| f.entry).collect())
    }

    async fn get(
        &self,
        snapshot: &str,
        sink: Arc<dyn SnapshotSink>,
        progress: &Progress,
    ) -> Result<()> {
        self.reading(snapshot, read::get(self.repo_of(snapshot), snapshot, sink, progress)).await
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
        let _with_others = self.repo.site.gate.read().await;
        let backups = archives::published(&self.repo.noticed(self.repo.archives().await)?)?;
        Ok(archives::oldest_first([backups, self.log.list().await?].concat()))
    }

    async fn verify(&self, snapshot: &str, depth: ScrubDepth, progress: &Progress) -> Result<u64> {
        if archives::is_part(snapshot) {
            return self.log.verify(snapshot, depth, progress).await;
        }
        let _alone = self.repo.site.gate.write().await;
        self.repo.noticed(read::verify(&self.repo, snapshot, depth, progress).await)
    }

    async fn delete(&self, snapshots: &[String]) -> Result<()> {
        let (parts, rest): (Vec<String>, Vec<String>) =
            snapshots.iter().cloned().partition(|snapshot| archives::is_part(snapshot));
        self.log.delete(&parts).await?;
        if rest.is_empty() {
            return Ok(());
        }
        // An upload of WAL deletes the part that it replaced, and must not wait for a backup.
        let is_wal = rest.iter().all(|snapshot| self.repo.site.old_parts.lock().contains(snapshot));
        let busy = |_| {
            Error::unavailable(
                error_output::LOCKED,
                format!("{} is in use; old WAL is deleted from it later", self.repo.url),
            )
        };
        let _alone = if is_wal {
            self.repo.site.gate.try_write().map_err(busy)?
        } else {
            self.repo.site.gate.write().await
        };
        self.repo.noticed(upkeep::delete(&self.repo, &rest).await)
    }

    async fn prune(&self) -> Result<u64> {
        let of_log = self.log.prune().await;
        let _alone = self.repo.site.gate.write().await;
        Ok(self.repo.noticed(upkeep::prune(&self.repo).await)? + of_log?)
    }

    async fn usage(&self) -> Result<StorageUsage> {
        let _with_others = self.repo.site.gate.read().await;
        let backups = self.repo.noticed(upkeep::usage(&self.repo).await)?;
        let log = self.log.usage().await?;
        Ok(StorageUsage {
            repository_bytes: backups.repository_bytes + log.repository_bytes,
            snapshots: backups.snapshots + log.snapshots,
        })
    }

    /// Of a repository on another host nothing is known: Borg has no word for it.
    async fn free_bytes(&self) -> Result<Option<u64>> {
        match *self.repo.address {
            Address::Local(_) => {
                let place = std::path::PathBuf::from(&self.repo.url);
                self.repo.pool.run(PoolLane::Ask, move |_| local::free(&place)).await.map(Some)
            }
            Address::Ssh { .. } => Ok(None),
        }
    }

    fn transferred_bytes(&self) -> u64 {
        self.repo.pace.moved()
    }

    /// Of several recovery keys, for the first.
    fn manual_commands(&self, snapshot: &str, key_file: &str, target: &str) -> Vec<String> {
        let repo = &self.repo;
        let target = quoted(target);
        let open_with = |file: &str| {
            format!("export BORG_PASSCOMMAND={}", quoted(&format!("cat {}", quoted(file))))
        };
        let mut lines = match repo.address.login() {
            // The key file is the user's own.
            Some(_) => vec!["export BORG_RSH='ssh -i SSH_KEY_FILE'".to_owned()],
            None => vec![],
        };
        lines.push(open_with(key_file));
        if let Some(recovery) = self.keys.recovery.first() {
            let passphrase = format!("{key_file}.borg");
            let from = quoted(&repo.passphrase_for(recovery));
            lines.push(format!(
                "(umask 077 && borg extract --stdout {from} {} > {})",
                keys::FILE,
                quoted(&passphrase)
            ));
            lines.push(open_with(&passphrase));
        }
        let repo = self.repo_of(snapshot);
        lines.push(format!("borg check --verify-data {}", quoted(&repo.url)));
        lines.push(format!(
            "mkdir -p {target} && (cd {target} && borg extract {})",
            quoted(&repo.archive(snapshot))
        ));
        lines.push(format!(
            "# With point-in-time recovery, the same passphrase opens the WAL archive in {}",
            self.log.repo.url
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
        let _alone = self.repo.site.gate.write().await;
        self.repo.noticed(self.repo.keep_only(keys).await)?;
        // A repository that was opened with a removed key must be opened again.
        self.repo.site.opened.lock().retain(|_, opened| opened.key == keys.own);
        Ok(())
    }

    async fn add_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let _alone = self.repo.site.gate.write().await;
        let there = self.repo.noticed(self.repo.archives().await)?;
        self.repo.add(keys, &there).await
    }

    async fn try_key(&self, key: &Secret) -> Result<()> {
        let _with_others = self.repo.site.gate.read().await;
        if *key == self.repo.passphrase {
            return self.repo.noticed(self.repo.archives().await).map(drop);
        }
        self.repo.opened_by(key).await?.archives().await.map(drop)
    }

    async fn export_key(&self) -> Result<Option<Secret>> {
        let _with_others = self.repo.site.gate.read().await;
        self.repo.noticed(self.repo.key_export().await).map(Some)
    }

    async fn export_wal_key(&self) -> Result<Option<Secret>> {
        self.log.key_export().await
    }
}

/// Removes the whole repository, its WAL archive and its further keys first. On this host that
/// needs no key, and each is renamed before it is removed.
async fn destroy(repo: Repo, keys: &RepositoryKeys) -> Result<()> {
    if let Address::Local(_) = *repo.address {
        if !upkeep::is_append_only_here(&repo) {
            Log::beside(&repo).destroy().await?;
        }
        return upkeep::destroy_here(&repo).await;
    }
    let repo = match repo.opened(keys, OpenMode::AsItIs).await {
        Err(e) if e.kind == ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    if upkeep::is_append_only(&repo).await? {
        return Err(upkeep::append_only(&repo, "it was not deleted"));
    }
    Log::beside(&repo).destroy().await?;
    repo.drop_keys().await?;
    match repo.run(&["delete"], std::slice::from_ref(&repo.url), LONG).await {
        Err(e) if e.kind == ErrorKind::NotFound => Ok(()),
        done => done.map(drop),
    }
}
