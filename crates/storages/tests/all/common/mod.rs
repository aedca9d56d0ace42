//! Sources, sinks and local repositories for the storage tests.
#![allow(dead_code)]

pub mod borg;
pub mod full;
pub mod moto;
pub mod s3;
pub mod sftp;

use mainstay_drivers::{Result, engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{
    BackupId, ClusterId, Error, ProjectId, Secret, StorageId, Time, backup::BackupMetadata,
};
use mainstay_storages::OpenStorages;
use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

/// A source that follows a list of steps, and can fail at each of them or in `finish`.
#[derive(Default)]
pub struct ListSource {
    pub steps: std::collections::VecDeque<Step>,
    pub finish_error: Option<Error>,
    /// The snapshot from which files are reused.
    pub base: Option<String>,
}

pub enum Step {
    Entry(SourceEntry),
    Error(Error),
    /// Runs before the next step, and may block.
    Run(Box<dyn FnOnce() + Send>),
}

impl SnapshotSource for ListSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        loop {
            match self.steps.pop_front()? {
                Step::Entry(e) => return Some(Ok(e)),
                Step::Error(e) => return Some(Err(e)),
                Step::Run(hook) => hook(),
            }
        }
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        match self.finish_error.take() {
            Some(e) => Err(e),
            None => Ok(metadata()),
        }
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
    fn base_snapshot(&self) -> Option<&str> {
        self.base.as_deref()
    }
}

/// A file that reuses the base's content, and of which only `new_bytes` are read.
pub fn reused_file(path: &str, size: u64, reuse: BaseReuse, new_bytes: Vec<u8>) -> Step {
    let open: FileOpener = Box::new(move || Ok(Box::new(io::Cursor::new(new_bytes))));
    let kind = SourceEntryKind::File { size: Some(size), may_vanish: false, open, reuse };
    Step::Entry(SourceEntry { path: path.into(), mode: 0o640, mtime: MTIME, kind })
}

pub fn source_with_base(
    base: &str,
    steps: impl IntoIterator<Item = Step>,
) -> Box<dyn SnapshotSource> {
    Box::new(ListSource {
        steps: steps.into_iter().collect(),
        base: Some(base.into()),
        ..ListSource::default()
    })
}

pub fn metadata() -> BackupMetadata {
    BackupMetadata {
        engine: "test".into(),
        engine_version: "1".into(),
        exact: [("rows.t".into(), 42)].into(),
        ..BackupMetadata::default()
    }
}

pub const MTIME: Time = Time(1_700_000_000_123_456);

pub fn dir(path: &str) -> Step {
    Step::Entry(SourceEntry {
        path: path.into(),
        mode: 0o700,
        mtime: MTIME,
        kind: SourceEntryKind::Dir,
    })
}

pub fn link(path: &str, target: &str) -> Step {
    Step::Entry(SourceEntry {
        path: path.into(),
        mode: 0o777,
        mtime: MTIME,
        kind: SourceEntryKind::Symlink { target: target.into() },
    })
}

pub fn file_with(path: &str, size: Option<u64>, may_vanish: bool, open: FileOpener) -> Step {
    Step::Entry(SourceEntry {
        path: path.into(),
        mode: 0o640,
        mtime: MTIME,
        kind: SourceEntryKind::File { size, may_vanish, open, reuse: BaseReuse::Nothing },
    })
}

pub fn file(path: &str, bytes: Vec<u8>) -> Step {
    file_with(
        path,
        Some(bytes.len() as u64),
        false,
        Box::new(move || Ok(Box::new(io::Cursor::new(bytes)))),
    )
}

/// A file of unknown size.
pub fn stream(path: &str, bytes: Vec<u8>) -> Step {
    file_with(path, None, false, Box::new(move || Ok(Box::new(io::Cursor::new(bytes)))))
}

pub fn source_from(steps: impl IntoIterator<Item = Step>) -> Box<dyn SnapshotSource> {
    Box::new(ListSource { steps: steps.into_iter().collect(), ..ListSource::default() })
}

/// Returns pseudo-random bytes that can be neither compressed nor deduplicated.
pub fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut reader =
        Noise { state: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1, remaining: len as u64 };
    let mut bytes = Vec::with_capacity(len);
    reader.read_to_end(&mut bytes).unwrap();
    bytes
}

pub struct Noise {
    pub state: u64,
    pub remaining: u64,
}

impl Read for Noise {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = buf.len().min(self.remaining as usize);
        for chunk in buf[..count].chunks_mut(8) {
            self.state ^= self.state << 13;
            self.state ^= self.state >> 7;
            self.state ^= self.state << 17;
            chunk.copy_from_slice(&self.state.to_le_bytes()[..chunk.len()]);
        }
        self.remaining -= count as u64;
        Ok(count)
    }
}

/// Fails instead of ending, once its noise is used up.
pub struct FailingReader(pub Noise);

impl Read for FailingReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buf)? {
            0 => Err(io::Error::other("the disk went away")),
            count => Ok(count),
        }
    }
}

/// Increments its counter when it is dropped.
pub struct DropCounter<R>(pub R, pub Arc<AtomicUsize>);

impl<R: Read> Read for DropCounter<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.read(buf)
    }
}

impl<R> Drop for DropCounter<R> {
    fn drop(&mut self) {
        self.1.fetch_add(1, Ordering::SeqCst);
    }
}

/// Returns a tree with every kind of entry, and the content that a restore must produce.
pub fn sample() -> (Vec<Step>, BTreeMap<String, Vec<u8>>) {
    let files: BTreeMap<String, Vec<u8>> = [
        ("a/empty", vec![]),
        ("a/exact", noise(1, 128 << 10)),
        ("a/zeroes", vec![0; 1 << 20]),
        ("a-b/with space", b"hello".to_vec()),
        ("big", noise(2, 3 << 20 | 17)),
        ("q\"uote\\d", b"odd name".to_vec()),
        ("z/last", noise(3, 5000)),
    ]
    .into_iter()
    .map(|(path, bytes)| (path.to_owned(), bytes))
    .collect();
    let file_step = |path: &str| file(path, files[path].clone());
    let steps = vec![
        dir("a"),
        file_step("a/empty"),
        file_step("a/exact"),
        link("a/link", "exact"),
        stream("a/zeroes", files["a/zeroes"].clone()),
        dir("a-b"),
        file_step("a-b/with space"),
        stream("big", files["big"].clone()),
        file_step("q\"uote\\d"),
        dir("z"),
        file_step("z/last"),
    ];
    (steps, files)
}

/// Returns the label of a new backup, and lets the backups of this process use all processors.
pub fn label() -> SnapshotLabel {
    mainstay_drivers::background::use_normal_priority();
    background_label()
}

/// Returns the label of a new backup, and leaves the priority of backups as it is in production.
pub fn background_label() -> SnapshotLabel {
    SnapshotLabel {
        backup: BackupId::new(),
        cluster: ClusterId::new(),
        cluster_name: "shop".into(),
        kind: "manual".into(),
        description: "before the sale, \"quoted\"".into(),
        created_at: Time(1_790_000_000_654_321),
    }
}

/// A sink that collects the restored entries in memory.
#[derive(Default, Clone)]
pub struct CollectSink(pub Arc<Mutex<Collected>>);

#[derive(Default, Debug)]
pub struct Collected {
    pub order: Vec<SnapshotEntry>,
    pub files: BTreeMap<String, Vec<u8>>,
    pub links: BTreeMap<String, PathBuf>,
    pub finished: usize,
}

impl SnapshotSink for CollectSink {
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        self.0.lock().unwrap().order.push(entry.clone());
        Ok(())
    }
    fn create_symlink(&self, entry: &SnapshotEntry, target: &Path) -> io::Result<()> {
        let mut collected = self.0.lock().unwrap();
        collected.order.push(entry.clone());
        collected.links.insert(entry.path.to_str().unwrap().into(), target.into());
        Ok(())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let mut collected = self.0.lock().unwrap();
        collected.order.push(entry.clone());
        let path: String = entry.path.to_str().unwrap().into();
        collected.files.insert(path.clone(), Vec::new());
        Ok(Box::new(CollectedFile(self.clone(), path)))
    }
}

struct CollectedFile(CollectSink, String);

impl FileSink for CollectedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.0.lock().unwrap().files.get_mut(&self.1).unwrap().extend_from_slice(bytes);
        Ok(())
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.0.0.lock().unwrap().finished += 1;
        Ok(())
    }
}

/// A sink that only counts the bytes.
#[derive(Default, Clone)]
pub struct DiscardSink(pub Arc<std::sync::atomic::AtomicU64>);

impl SnapshotSink for DiscardSink {
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, _: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        Ok(Box::new(self.clone()))
    }
}

impl FileSink for DiscardSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Ok(())
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

pub const OWN_PASSWORD: &str = "own-password-of-the-test";
pub const RECOVERY_PASSWORD: &str = "recovery password, with spaces";

pub fn reference(path: &Path, chunking: Chunking) -> RepositoryRef {
    RepositoryRef {
        storage: StorageSpec {
            id: StorageId::new(),
            name: "here".into(),
            place: StorageLocation::Local { path: path.into() },
            secret: None,
            limits: Default::default(),
            edition: 1,
            holds_backups: false,
        },
        project: ProjectId::new(),
        cluster: ClusterId::new(),
        chunking,
        keys: RepositoryKeys {
            own: Secret::new(OWN_PASSWORD),
            recovery: vec![Secret::new(RECOVERY_PASSWORD)],
        },
    }
}

/// A local restic repository in a temporary directory.
pub struct LocalRepo {
    pub dir: tempfile::TempDir,
    pub storages: OpenStorages,
    pub reference: RepositoryRef,
    pub storage: Arc<dyn Storage>,
}

pub async fn local_repo(chunking: Chunking) -> LocalRepo {
    local_repo_with_keep_delete(chunking, std::time::Duration::from_secs(23 * 3600)).await
}

pub async fn local_repo_with_keep_delete(
    chunking: Chunking,
    keep_delete: std::time::Duration,
) -> LocalRepo {
    let dir = tempfile::tempdir().unwrap();
    let reference = reference(&dir.path().join("place"), chunking);
    let storages = OpenStorages::with_keep_delete(keep_delete);
    let storage = storages.open(&reference, true).await.unwrap();
    LocalRepo { dir, storages, reference, storage }
}

impl LocalRepo {
    pub fn repository(&self) -> PathBuf {
        repository_path(&self.reference)
    }

    /// Returns all packs, largest first.
    pub fn packs(&self) -> Vec<PathBuf> {
        let mut packs = Vec::new();
        for subdir in std::fs::read_dir(self.repository().join("data")).unwrap().flatten() {
            packs.extend(std::fs::read_dir(subdir.path()).unwrap().flatten().map(|e| e.path()));
        }
        packs.sort_by_key(|p| std::cmp::Reverse(p.metadata().unwrap().len()));
        packs
    }

    pub fn count_files(&self, dir: &str) -> usize {
        std::fs::read_dir(self.repository().join(dir)).unwrap().count()
    }
}

pub fn repository_path(reference: &RepositoryRef) -> PathBuf {
    let StorageLocation::Local { path } = &reference.storage.place else {
        panic!("{:?} is no directory", reference.storage.place)
    };
    path.join(reference.project.as_str()).join(reference.cluster.as_str())
}

pub fn no_progress() -> Progress {
    Progress::default()
}

/// A small tmpfs, which is unmounted on drop.
pub struct Tmpfs(PathBuf);

impl Tmpfs {
    /// Returns `None`, and reports the test as skipped, if mounting is not allowed.
    pub fn new(path: &Path, options: &str) -> Option<Self> {
        std::fs::create_dir(path).unwrap();
        let mounted = succeeds("mount", &["-t", "tmpfs", "-o", options, "tmpfs", path.to_str()?])
            .then(|| Tmpfs(path.into()));
        if mounted.is_none() {
            mainstay_testkit::skipped("a full disk: no right to mount a tmpfs");
        }
        mounted
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        succeeds("umount", &["-l", self.0.to_str().unwrap()]);
    }
}

#[expect(clippy::disallowed_methods, reason = "only the test mounts something")]
fn succeeds(program: &str, args: &[&str]) -> bool {
    std::process::Command::new(program).args(args).output().is_ok_and(|o| o.status.success())
}
