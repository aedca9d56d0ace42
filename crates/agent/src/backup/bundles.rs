//! Stores the bundles of builds beside Mainstay's own backups, so that a recovery needs no
//! repository of packages. A snapshot has the files of one bundle, and the build's ID as its
//! description.
//!
//! A build is a release of an engine that Mainstay installs itself. Its bundle has all that an
//! install needs: its packages, and the signed indexes of their APT repositories.

use crate::{
    agent::{Agent, CallContext},
    backup::capture::{delete_and_prune, deletion_outcome},
    host::{builds::BUILDS_LOCK_KEY, files::blocking},
};
use mainstay_builds::{BUILD_LIST_FILE, Cache, build_list, import_unpacked, is_sha256};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        BUILD_KIND, FileSink, RepositoryRef, ScrubDepth, Snapshot, SnapshotEntry, SnapshotLabel,
        SnapshotSink, SnapshotSource, SourceEntry, SourceEntryKind, Storage, is_damage,
    },
};
use mainstay_model::{
    BackupId, Error, ErrorCode, Result, Time, backup::BackupMetadata, build::Build,
};
use mainstay_rpc::verbs::{FetchBundle, StoreBundles, StoredBundles};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Cursor, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
    vec,
};

impl Agent {
    /// Stores a bundle of each build in `verb.in_use`. Deletes damaged bundles, and those of builds
    /// that are neither in that list nor in `verb.needed`.
    pub(crate) async fn store_bundles(
        &self,
        verb: StoreBundles,
        context: &CallContext,
    ) -> Result<StoredBundles> {
        let progress = &context.progress;
        let lock_key = format!("bundles/{}", verb.repository.storage.id);
        let _lock = self.locks.acquire(lock_key, progress).await?;
        let storage = self.open_repository(&verb.repository).await?;
        let mut stored = StoredBundles::default();
        let mut unwanted = vec![];
        for snapshot in list_bundles(storage.as_ref()).await? {
            let id = snapshot.label.description;
            if !verb.in_use.contains(&id) && !verb.needed.contains(&id) {
                unwanted.push(snapshot.id);
                continue;
            }
            match storage.verify(&snapshot.id, ScrubDepth::Structure, progress).await {
                Ok(_) => stored.ids.push(id),
                Err(e) if is_damage(&e) => unwanted.push(snapshot.id),
                Err(e) => return Err(e),
            }
        }
        for id in &verb.in_use {
            if stored.ids.contains(id) {
                continue;
            }
            match self.store_bundle(storage.as_ref(), &verb.repository, id, progress).await {
                Ok(()) => stored.ids.push(id.clone()),
                Err(e) if e.code == ErrorCode::Cancelled => return Err(e),
                Err(e) => stored.problem = Some(format!("build {id}: {e}")),
            }
        }
        // An old bundle is better than none, so it stays until the new ones are there.
        if !unwanted.is_empty() && stored.problem.is_none() {
            deletion_outcome(delete_and_prune(storage.as_ref(), &unwanted).await)?;
        }
        Ok(stored)
    }

    async fn store_bundle(
        &self,
        storage: &dyn Storage,
        repository: &RepositoryRef,
        id: &str,
        progress: &Progress,
    ) -> Result<()> {
        let build = self.complete_build(id, progress).await?;
        let now = (self.config.clock)();
        let label = SnapshotLabel {
            backup: BackupId::new(),
            cluster: repository.cluster.clone(),
            cluster_name: "control-plane".into(),
            kind: BUILD_KIND.into(),
            description: build.id.clone(),
            created_at: now,
        };
        let source = BundleSource::new(&build, &self.installs.cache, now)?;
        storage.put(&label, Box::new(source), progress).await.map(drop)
    }

    /// Returns the build once the cache has all files of its bundle. Lost ones are downloaded again.
    async fn complete_build(&self, id: &str, progress: &Progress) -> Result<Build> {
        let build = self.find_build(id)?;
        let _lock = self.locks.acquire(BUILDS_LOCK_KEY, progress).await?;
        if let Some(saved) = self.bundled_entry(id).await? {
            return Ok(saved);
        }
        let cache = self.installs.cache.clone();
        let owned_build = build.clone();
        blocking(move || {
            cache.drop_damaged(&owned_build).and_then(|()| cache.save_entry(&owned_build))
        })
        .await?;
        self.fetch_packages(&build, progress).await?;
        // The signed indexes can be saved again only while the repositories still offer exactly
        // this build.
        if build.apt.is_some() {
            self.resolve_and_keep(&build, |newest| newest.id == id, progress).await?;
        }
        self.bundled_entry(id).await?.ok_or_else(|| {
            let message = "this host lacks its signed indexes, and the repository has newer packages; upgrade its clusters";
            Error::conflict(ErrorCode::BuildUnsupported, message)
        })
    }

    /// Returns the build's saved entry, if the cache has all files of its bundle.
    async fn bundled_entry(&self, id: &str) -> Result<Option<Build>> {
        let cache = self.installs.cache.clone();
        let id = id.to_string();
        blocking(move || {
            Ok(cache.entries().into_iter().find(|build| build.id == id && cache.can_bundle(build)))
        })
        .await
    }

    /// Verifies the stored bundle of a build, and puts its files into the cache. Returns `false` if
    /// the repository has no such bundle.
    pub(crate) async fn fetch_bundle(
        &self,
        verb: FetchBundle,
        context: &CallContext,
    ) -> Result<bool> {
        let _lock = self.locks.acquire(BUILDS_LOCK_KEY, &context.progress).await?;
        let storage = self.open_repository(&verb.repository).await?;
        let mut bundles = list_bundles(storage.as_ref()).await?;
        bundles.retain(|snapshot| snapshot.label.description == verb.id);
        let Some(snapshot) = bundles.pop() else { return Ok(false) };
        let cache = self.installs.cache.clone();
        let scratch = cache.scratch_dir()?;
        let bytes = storage.describe(&snapshot.id).await?.data_bytes;
        self.installs.require_space("the bundle", bytes)?;
        let sink = BundleSink { dir: scratch.path().into() };
        storage.get(&snapshot.id, Arc::new(sink), &context.progress).await?;
        let known = self.find_build(&verb.id).ok();
        let repositories = self.config.catalogue.repositories.clone();
        blocking(move || {
            import_unpacked(scratch.path(), &verb.id, known.as_ref(), &repositories, &cache)
        })
        .await?;
        Ok(true)
    }
}

/// Lists the snapshots of bundles, oldest first.
async fn list_bundles(storage: &dyn Storage) -> Result<Vec<Snapshot>> {
    let mut snapshots = storage.list().await?;
    snapshots.retain(|snapshot| snapshot.label.kind == BUILD_KIND);
    Ok(snapshots)
}

struct BundleSource {
    entries: vec::IntoIter<SourceEntry>,
    metadata: BackupMetadata,
    bytes: u64,
}

impl BundleSource {
    fn new(build: &Build, cache: &Cache, mtime: Time) -> Result<BundleSource> {
        let list = build_list(std::slice::from_ref(build))?;
        // A storage needs the files in the order of their names.
        let mut files: BTreeMap<&str, (u64, Box<dyn Read + Send>)> = BTreeMap::new();
        files.insert(BUILD_LIST_FILE, (list.len() as u64, Box::new(Cursor::new(list))));
        for file in build.bundled_files() {
            files.insert(&file.sha256, (file.size, Box::new(cache.open(&file.sha256)?)));
        }
        let bytes = files.values().map(|(size, _)| size).sum();
        let entries = files.into_iter().map(|(name, (size, reader))| SourceEntry {
            path: name.into(),
            mode: 0o644,
            mtime,
            kind: SourceEntryKind::whole_file(Some(size), Box::new(move || Ok(reader))),
        });
        let metadata = BackupMetadata {
            engine: build.name.clone(),
            engine_version: build.version.clone(),
            ..BackupMetadata::default()
        };
        Ok(BundleSource { entries: Vec::from_iter(entries).into_iter(), metadata, bytes })
    }
}

impl SnapshotSource for BundleSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.entries.next().map(Ok)
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(self.metadata.clone())
    }
    fn expected_bytes(&self) -> Option<u64> {
        Some(self.bytes)
    }
}

/// Takes only the files that a bundle can have.
struct BundleSink {
    dir: PathBuf,
}

struct BundleFile(File);

impl SnapshotSink for BundleSink {
    fn wants(&self, entry: &SnapshotEntry) -> bool {
        entry.path.to_str().is_some_and(|name| name == BUILD_LIST_FILE || is_sha256(name))
    }
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Err(io::ErrorKind::InvalidData.into())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::InvalidData.into())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        if !self.wants(entry) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Box::new(BundleFile(File::create_new(self.dir.join(&entry.path))?)))
    }
}

impl FileSink for BundleFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}
