//! The WAL archive has a repository of its own, `<repository>.log`, with the same passphrase. Borg
//! allows one writer, and rewrites the index of the whole repository at each change: beside the
//! backups, an upload would wait for them and grow with them.
//!
//! Its archives are named `log-<id>`, so the id of a snapshot tells where it is. Earlier versions
//! stored parts beside the backups.
//!
//! A part is one snapshot with a stretch of WAL. The newest part is uploaded again as it grows, and
//! replaces its previous upload.

use super::{
    archives::{self, LIST_ARGS, PENDING_PREFIX, WAL_PREFIX, parse_archives},
    error_output::{self, NO_REPOSITORY},
    labels::LabelCache,
    maintenance,
    process::{LONG_TIMEOUT, SHORT_TIMEOUT},
    put, read,
    repo::{Repo, WalState},
};
use crate::{pool::PoolLane, rate_limiter::PIECE_BYTES};
use mainstay_drivers::{
    engine::Chunking,
    progress::Progress,
    storage::{ScrubDepth, Snapshot, SnapshotLabel, SnapshotSource, StorageUsage, StoredSnapshot},
};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Secret};
use std::sync::Arc;
use tokio::sync::Mutex;

pub const REPOSITORY_SUFFIX: &str = ".log";
/// Each upload stores the last chunk again, which favours small chunks. But each chunk is an entry
/// in the index.
const CHUNKING: Chunking = Chunking::Fixed(256 << 10);
/// Used after damage, so that Borg does not reuse a damaged chunk. Borg cuts chunks of half to four
/// times the given size, so the largest of these is as large as the smallest of [`CHUNKING`].
const ALTERNATIVE_CHUNKING: Chunking = Chunking::Fixed(32 << 10);
/// Each change adds two files to the repository, and only a compaction removes them.
const DELETIONS_PER_COMPACTION: usize = 30;
const DELETION_BATCH: usize = 50;
/// A part up to this size is written at full speed, because Borg already has most of its bytes and
/// does not send them. The upload then waits as long as the sent bytes would have taken.
const MAX_UNTHROTTLED_BYTES: u64 = 128 << 20;

/// The Borg repository of one cluster's WAL archive.
pub struct WalArchive {
    pub repo: Repo,
    state: Arc<Mutex<WalState>>,
    labels: LabelCache,
}

/// Whether the server refuses this repository's path. It may restrict its key to the repositories
/// that an earlier version of Mainstay used.
fn is_forbidden(e: &Error) -> bool {
    e.code == ErrorCode::Forbidden
}

fn is_missing(e: &Error) -> bool {
    e.code == NO_REPOSITORY || is_forbidden(e)
}

impl WalArchive {
    pub fn new(backups: &Repo) -> WalArchive {
        let url = format!("{}{REPOSITORY_SUFFIX}", backups.url);
        let state = backups.state.wal.get_or_init(Arc::default).clone();
        let labels = LabelCache::new(backups.borg.labels_dir(), &url);
        WalArchive {
            state: state.wal_state.clone(),
            labels,
            repo: Repo { url, state, is_wal: true, chunking: CHUNKING, ..backups.clone() },
        }
    }

    fn url_operand(&self) -> &[String] {
        std::slice::from_ref(&self.repo.url)
    }

    /// Lists the archives' names. This reads only the manifest, whereas a list with comments reads
    /// every archive.
    async fn read_names(&self) -> Result<Vec<String>> {
        if !self.repo.address.may_exist(&self.repo.url) {
            return Err(error_output::no_repository_error(&self.repo.url));
        }
        let output = self.repo.run(&["list", "--short"], self.url_operand(), SHORT_TIMEOUT).await?;
        Ok(String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect())
    }

    /// Takes the cached names, or reads them. The caller puts them back when its change has
    /// succeeded.
    async fn take_names(&self, state: &mut WalState) -> Result<Vec<String>> {
        match state.names.take() {
            Some(names) => Ok(names),
            None => self.read_names().await,
        }
    }

    /// Creates the repository if it is missing. Returns `false` if the server does not allow it.
    pub async fn prepare(&self, backups: &Repo) -> Result<bool> {
        let mut state = self.state.lock().await;
        match self.take_names(&mut state).await {
            Ok(names) => state.names = Some(names),
            Err(e) if is_forbidden(&e) => {
                if !std::mem::replace(&mut state.is_refused, true) {
                    tracing::warn!(
                        "the WAL archive is stored with the backups and waits for them, until the server allows this path: {e}"
                    );
                }
                return Ok(false);
            }
            Err(e) if e.code == NO_REPOSITORY => {
                // Without `--make-parent-dirs`, nothing is written where a disk is not mounted.
                let mut init = vec!["init", "--encryption=repokey-blake2"];
                init.extend(
                    maintenance::is_append_only_locally(backups).then_some("--append-only"),
                );
                self.repo.run(&init, self.url_operand(), SHORT_TIMEOUT).await?;
                self.repo.create_reserve().await;
                state.names = Some(vec![]);
            }
            Err(e) => return Err(e),
        }
        Ok(true)
    }

    /// Stores a part, unless an earlier call has published it. Call [`WalArchive::prepare`] first.
    pub async fn put(
        &self,
        label: &SnapshotLabel,
        source: Box<dyn SnapshotSource>,
        progress: &Progress,
    ) -> Result<StoredSnapshot> {
        let mut state = self.state.lock().await;
        let mut names = self.take_names(&mut state).await?;
        let name = self.repo.archive_name(&label.backup);
        if names.contains(&name) {
            return put::existing_snapshot(&self.repo, label).await;
        }
        let unfinished: Vec<String> =
            names.extract_if(.., |name| name.starts_with(PENDING_PREFIX)).collect();
        maintenance::delete_archives(&self.repo, &unfinished).await?;
        let is_throttled =
            source.expected_bytes().is_none_or(|bytes| bytes > MAX_UNTHROTTLED_BYTES);
        let repo = if is_throttled { self.repo.clone() } else { self.unthrottled() };
        let repo = Repo {
            chunking: if state.uses_alternative_chunking { ALTERNATIVE_CHUNKING } else { CHUNKING },
            ..repo
        };
        let written = put::write(&repo, label, source, progress).await;
        // Borg would reuse a damaged chunk at every attempt, and WAL archiving would stall. So
        // switch to the other chunk size.
        if written.as_ref().is_err_and(|e| e.kind == ErrorKind::Integrity) {
            state.uses_alternative_chunking = !state.uses_alternative_chunking;
        }
        let (stored, compressed_bytes) = written?;
        self.labels.write(&Snapshot {
            id: name.clone(),
            label: label.clone(),
            time: stored.verified_at,
        });
        names.push(name);
        state.names = Some(names);
        drop(state);
        if !is_throttled {
            // In a local repository, reading back what earlier uploads wrote is not counted.
            let read_back =
                if self.repo.address.is_remote() { compressed_bytes } else { stored.added_bytes };
            self.wait_for_bandwidth(stored.added_bytes + read_back, progress).await;
        }
        Ok(stored)
    }

    fn unthrottled(&self) -> Repo {
        Repo { limiter: Arc::default(), ..self.repo.clone() }
    }

    /// Waits for as long as these bytes take at the storage's bandwidth.
    async fn wait_for_bandwidth(&self, bytes: u64, progress: &Progress) {
        progress.start_phase("waiting for bandwidth");
        progress.set_total(bytes);
        for offset in (0..bytes).step_by(PIECE_BYTES) {
            let piece = (bytes - offset).min(PIECE_BYTES as u64);
            self.repo.limiter.acquire(piece as usize, || {}).await;
            progress.add(piece);
        }
    }

    /// Runs `work` while no other run uses the repository.
    pub async fn run_exclusively<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let _guard = self.state.lock().await;
        work.await
    }

    /// Verifies a part at full speed, and waits for the bandwidth afterwards, so that uploads are
    /// not blocked for long.
    pub async fn verify(
        &self,
        snapshot: &str,
        depth: ScrubDepth,
        progress: &Progress,
    ) -> Result<u64> {
        let bytes = self
            .run_exclusively(read::verify(&self.unthrottled(), snapshot, depth, progress))
            .await?;
        self.wait_for_bandwidth(bytes, progress).await;
        Ok(bytes)
    }

    /// Lists the parts. Labels come from the local cache; Borg reads only the archives from the
    /// first uncached one on.
    pub async fn list(&self) -> Result<Vec<Snapshot>> {
        let _guard = self.state.lock().await;
        let names = match self.read_names().await {
            Err(e) if is_missing(&e) => return Ok(vec![]),
            names => names?,
        };
        let labels = self.labels.clone();
        let listed = names.clone();
        let mut snapshots = self
            .repo
            .pool
            .run(PoolLane::Quick, move |_| Ok(labels.load_and_prune(&listed)))
            .await?;
        if let Some(first) = names
            .iter()
            .position(|name| archives::is_wal_part(name) && !snapshots.contains_key(name))
        {
            let newest = [format!("--last={}", names.len() - first), self.repo.url.clone()];
            for snapshot in archives::published_snapshots(&parse_archives(
                &self.repo.run(&LIST_ARGS, &newest, SHORT_TIMEOUT).await?,
            )?)? {
                self.labels.write(&snapshot);
                snapshots.insert(snapshot.id.clone(), snapshot);
            }
        }
        Ok(snapshots.into_values().collect())
    }

    /// Deletes parts, even in an append-only repository, where their data stays until somebody
    /// compacts it on the server. Otherwise every upload would stay in the manifest, which Borg
    /// rewrites at each change.
    pub async fn delete(&self, snapshots: &[String]) -> Result<()> {
        for batch in snapshots.chunks(DELETION_BATCH) {
            let mut state = self.state.lock().await;
            let mut names = match self.take_names(&mut state).await {
                Err(e) if e.code == NO_REPOSITORY => return Ok(()),
                names => names?,
            };
            let existing: Vec<String> = names.extract_if(.., |name| batch.contains(name)).collect();
            maintenance::delete_archives(&self.repo, &existing).await?;
            existing.iter().for_each(|name| self.labels.remove(name));
            state.names = Some(names);
            state.deletions += existing.len();
            if state.deletions >= DELETIONS_PER_COMPACTION {
                state.deletions = 0;
                if let Err(e) = self.compact().await {
                    tracing::warn!(
                        inside = e.internal_detail,
                        "replaced parts of the WAL archive still take space: {e}"
                    );
                }
            }
        }
        Ok(())
    }

    async fn compact(&self) -> Result<u64> {
        let freed = maintenance::compact_once(&self.repo).await?;
        self.repo.create_reserve().await;
        Ok(freed.unwrap_or(0))
    }

    pub async fn prune(&self) -> Result<u64> {
        Ok(self.run_if_present(self.compact()).await?.unwrap_or(0))
    }

    pub async fn usage(&self) -> Result<StorageUsage> {
        let usage = async {
            let snapshots =
                self.read_names().await?.iter().filter(|name| name.starts_with(WAL_PREFIX)).count()
                    as u64;
            Ok(StorageUsage {
                repository_bytes: maintenance::stored_bytes(&self.repo).await?,
                snapshots,
            })
        };
        Ok(self.run_if_present(usage).await?.unwrap_or_default())
    }

    pub async fn export_key(&self) -> Result<Option<Secret>> {
        self.run_if_present(self.repo.export_key()).await
    }

    /// Runs `work` exclusively. Returns `None` if the cluster never had a WAL archive in this
    /// storage.
    async fn run_if_present<T>(&self, work: impl Future<Output = Result<T>>) -> Result<Option<T>> {
        if !self.repo.address.may_exist(&self.repo.url) {
            return Ok(None);
        }
        match self.run_exclusively(work).await {
            Err(e) if is_missing(&e) => Ok(None),
            result => result.map(Some),
        }
    }

    pub async fn destroy(&self) -> Result<()> {
        let mut state = self.state.lock().await;
        *state = WalState::default();
        self.labels.remove_all();
        if !self.repo.address.is_remote() {
            return maintenance::destroy_local(&self.repo).await;
        }
        match self.repo.run(&["delete", "--force"], self.url_operand(), LONG_TIMEOUT).await {
            Err(e) if is_missing(&e) => Ok(()),
            result => result.map(drop),
        }
    }
}
