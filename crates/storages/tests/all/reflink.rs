//! Reflink snapshots on real file systems: a clone keeps the file's content of that moment and
//! takes no space, a restore clones it back, and a failure leaves nothing that looks like a
//! snapshot.

use crate::common::*;
use mainstay_drivers::{Result, engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{ErrorKind, backup::BackupMetadata};
use mainstay_storages::OpenStorages;
use mainstay_testkit::Disk;
use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

const KINDS: [&str; 2] = ["btrfs", "xfs"];
const LARGE: usize = 48 << 20;

fn reflink_reference(path: &Path) -> RepositoryRef {
    let mut reference = reference(path, Chunking::ContentDefined);
    reference.storage.place = StorageLocation::Reflink { path: path.into() };
    reference
}

/// A source of plain files, each of which is changed right after it was cloned. The backup must not
/// see the change.
struct ChangingSource {
    dir: PathBuf,
    names: VecDeque<&'static str>,
    reflinker: Option<Arc<dyn Reflinker>>,
}

impl ChangingSource {
    fn new(dir: &Path, names: &[&'static str]) -> Box<ChangingSource> {
        Box::new(ChangingSource {
            dir: dir.into(),
            names: names.iter().copied().collect(),
            reflinker: None,
        })
    }
}

impl SnapshotSource for ChangingSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let name = self.names.pop_front()?;
        let path = self.dir.join(name);
        let reflinker = self.reflinker.clone();
        let size = fs::metadata(&path).unwrap().len();
        let open: FileOpener = Box::new(move || {
            let file = File::open(&path)?;
            let Some(reflinker) = reflinker else { return Ok(Box::new(file)) };
            let clone = reflinker.reflink(Path::new(name), file, size);
            fs::OpenOptions::new().write(true).open(&path)?.write_all(b"changed since")?;
            Ok(Box::new(io::Read::take(clone, size)))
        });
        Some(Ok(SourceEntry {
            path: name.into(),
            mode: 0o600,
            mtime: MTIME,
            kind: SourceEntryKind::File {
                size: Some(size),
                may_vanish: false,
                open,
                reuse: BaseReuse::Nothing,
            },
        }))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(metadata())
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        self.reflinker = Some(reflinker);
    }
}

/// A sink that restores files into a directory, only by cloning.
struct CloneSink(PathBuf);

impl SnapshotSink for CloneSink {
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let open = File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .open(self.0.join(&entry.path))?;
        Ok(Box::new(ClonedFile(open)))
    }
}

struct ClonedFile(File);

impl FileSink for ClonedFile {
    fn write(&mut self, _: &[u8]) -> io::Result<()> {
        panic!("this file system shares")
    }
    fn reflink_from(&mut self, file: &File) -> io::Result<Option<File>> {
        rustix::fs::ioctl_ficlone(&self.0, file)?;
        self.0.try_clone().map(Some)
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the unfinished snapshots in the storage.
fn leftovers(storage_dir: &Path) -> Vec<PathBuf> {
    let children = |dir: &Path| {
        fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect::<Vec<_>>()
    };
    children(storage_dir)
        .iter()
        .flat_map(|project| children(project))
        .flat_map(|cluster| children(&cluster.join("tmp")))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_kept_is_the_moment_and_costs_no_space() {
    for kind in KINDS {
        let Some(disk) = Disk::mount(kind, 400) else { continue };
        let live = disk.path().join("live");
        let storage_dir = disk.path().join("place");
        let restored = disk.path().join("back");
        fs::create_dir(&live).unwrap();
        fs::create_dir(&restored).unwrap();
        let large = noise(1, LARGE + 777);
        let small = noise(2, 10);
        fs::write(live.join("large"), &large).unwrap();
        fs::write(live.join("small"), &small).unwrap();
        let before = disk.free();
        let storages = OpenStorages::new().with_nodes_dir(live.clone());
        let storage = storages.open(&reflink_reference(&storage_dir), true).await.unwrap();
        assert!(storage.uses_reflinks());
        let stored = storage
            .put(&label(), ChangingSource::new(&live, &["large", "small"]), &no_progress())
            .await
            .unwrap();
        assert_eq!(stored.data_bytes, (large.len() + small.len()) as u64);
        assert!(stored.added_bytes < 10_000, "{kind}: {}", stored.added_bytes);
        assert!(
            stored.checks.iter().any(|c| c.detail.contains("2 files stored as shared")),
            "{:?}",
            stored.checks
        );
        assert!(
            fs::read(live.join("large")).unwrap().starts_with(b"changed since"),
            "the live file went on"
        );

        storage
            .get(&stored.snapshot, Arc::new(CloneSink(restored.clone())), &no_progress())
            .await
            .unwrap();
        assert!(fs::read(restored.join("large")).unwrap() == large, "{kind}: not the moment");
        assert!(fs::read(restored.join("small")).unwrap() == small, "{kind}: not the moment");
        let used = before.saturating_sub(disk.free());
        assert!(used < 16 << 20, "{kind}: a snapshot and a restore of {LARGE} bytes took {used}");
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();

        storage.delete(std::slice::from_ref(&stored.snapshot)).await.unwrap();
        assert!(storage.list().await.unwrap().is_empty());
        assert!(leftovers(&storage_dir).is_empty());
        assert!(
            fs::read(restored.join("large")).unwrap() == large,
            "what was restored does not hang on it"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_and_never_restored() {
    for kind in KINDS {
        let Some(disk) = Disk::mount(kind, 400) else { continue };
        let live = disk.path().join("live");
        let storage_dir = disk.path().join("place");
        fs::create_dir(&live).unwrap();
        for name in ["a", "b"] {
            fs::write(live.join(name), noise(7, 300_000)).unwrap();
        }
        let reference = reflink_reference(&storage_dir);
        let storage = OpenStorages::new().open(&reference, true).await.unwrap();
        let stored = storage
            .put(&label(), ChangingSource::new(&live, &["a", "b"]), &no_progress())
            .await
            .unwrap();
        let good = storage
            .put(&label(), ChangingSource::new(&live, &["a", "b"]), &no_progress())
            .await
            .unwrap();
        let here = PathBuf::from(
            storage.manual_commands(&stored.snapshot, "", "out")[1].split(' ').nth(3).unwrap(),
        );
        let damaged = here.join("b");
        let mut file = File::options().write(true).open(&damaged).unwrap();
        file.write_all(b"rot").unwrap();
        drop(file);
        storage.verify(&stored.snapshot, ScrubDepth::Structure, &no_progress()).await.unwrap();
        let error =
            storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap_err();
        assert!(error.kind == ErrorKind::Integrity, "{error:?}");
        assert!(error.message.contains("/b is damaged"), "{error:?}");
        let error = storage
            .get(&stored.snapshot, Arc::new(CollectSink::default()), &no_progress())
            .await
            .unwrap_err();
        assert_eq!(error.kind, ErrorKind::Integrity, "{error:?}");
        // A new snapshot takes nothing from an earlier one, so a restart has nothing to forget.
        let restarted = OpenStorages::new().open(&reference, true).await.unwrap();
        for kind in ["manual", WAL_KIND] {
            let expected = fs::read(live.join("b")).unwrap();
            let newer = restarted
                .put(
                    &SnapshotLabel { kind: kind.into(), ..label() },
                    ChangingSource::new(&live, &["b"]),
                    &no_progress(),
                )
                .await
                .unwrap();
            let sink = CollectSink::default();
            restarted.get(&newer.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
            assert!(sink.0.lock().unwrap().files["b"] == expected);
        }
        File::options().write(true).open(&damaged).unwrap().set_len(5).unwrap();
        assert_eq!(
            storage
                .verify(&stored.snapshot, ScrubDepth::Structure, &no_progress())
                .await
                .unwrap_err()
                .kind,
            ErrorKind::Integrity
        );
        // Its own record, in another snapshot.
        let record = here.parent().unwrap().join("mainstay.files");
        fs::write(&record, fs::read_to_string(&record).unwrap().replace("\"a\"", "\"../../a\""))
            .unwrap();
        assert_eq!(storage.entries(&stored.snapshot).await.unwrap_err().kind, ErrorKind::Integrity);
        storage.verify(&good.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_left_of_what_could_not_be_kept() {
    for kind in KINDS {
        let Some(disk) = Disk::mount(kind, 400) else { continue };
        let storage_dir = disk.path().join("place");
        let elsewhere = tempfile::tempdir().unwrap();
        fs::write(elsewhere.path().join("a"), noise(1, 1000)).unwrap();
        let storage =
            OpenStorages::new().open(&reflink_reference(&storage_dir), true).await.unwrap();
        let error = storage
            .put(&label(), ChangingSource::new(elsewhere.path(), &["a"]), &no_progress())
            .await
            .unwrap_err();
        assert!(error.code == "not_shared", "{kind}: {error:?}");
        assert!(error.message.contains("another file system"), "{kind}: {error:?}");

        let older = storage
            .put(&label(), source_from([file("a", noise(3, 1000))]), &no_progress())
            .await
            .unwrap();
        let endless = file_with(
            "z",
            None,
            false,
            Box::new(|| Ok(Box::new(Noise { state: 5, remaining: 1 << 40 }))),
        );
        let error =
            storage.put(&label(), source_from([endless]), &no_progress()).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::NoSpace, "{kind}: {error:?}");
        assert_eq!(storage.list().await.unwrap().len(), 1);
        storage.verify(&older.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        assert_eq!(leftovers(&storage_dir), Vec::<PathBuf>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_killed_process_left_is_swept_and_what_is_filled_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let storage_dir = dir.path().join("place");
    let storages = OpenStorages::new();
    let reference = reflink_reference(&storage_dir);
    let storage = storages.open(&reference, true).await.unwrap();
    storage.put(&label(), source_from([file("a", noise(3, 1000))]), &no_progress()).await.unwrap();
    let tmp =
        storage_dir.join(reference.project.as_str()).join(reference.cluster.as_str()).join("tmp");
    fs::create_dir_all(tmp.join("0123/files")).unwrap();
    fs::write(tmp.join("0123/files/half"), "half").unwrap();
    // Another process reads while a snapshot is being written.
    let other = OpenStorages::new();
    let again = reference.clone();
    let swept = tokio::runtime::Handle::current();
    let step = Step::Run(Box::new(move || {
        swept.block_on(async { other.open(&again, false).await.unwrap().prune().await.unwrap() });
    }));
    let stored = storage
        .put(
            &label(),
            source_from([file("a", noise(4, 1000)), step, file("b", noise(5, 1000))]),
            &no_progress(),
        )
        .await
        .unwrap();
    storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert_eq!(leftovers(&storage_dir), Vec::<PathBuf>::new());
    assert_eq!(storage.list().await.unwrap().len(), 2);
}

fn row<'a>(report: &'a StorageReport, name: &str) -> &'a mainstay_model::backup::Check {
    report.rows.iter().find(|r| r.name == name).unwrap_or_else(|| panic!("{name}: {report:#?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_tries_it_between_the_databases_and_the_place() {
    let here = tempfile::tempdir().unwrap();
    for (kind, supports_reflinks) in [("btrfs", true), ("xfs", true), ("ext4", false)] {
        let Some(disk) = Disk::mount(kind, 2048) else { continue };
        let nodes = disk.path().join("nodes");
        fs::create_dir(&nodes).unwrap();
        let spec = reflink_reference(&disk.path().join("place")).storage;
        let report = OpenStorages::new().with_nodes_dir(nodes.clone()).check(&spec).await.unwrap();
        let reflink = row(&report, "reflink");
        assert_eq!(reflink.ok, supports_reflinks, "{reflink:?}");
        if !supports_reflinks {
            assert!(reflink.failed(), "{reflink:?}");
            assert!(reflink.detail.contains("ext4 cannot share disk blocks"), "{reflink:?}");
            assert!(reflink.detail.contains("Btrfs"), "{reflink:?}");
            continue;
        }
        assert!(row(&report, "encryption").optional);
        assert!(row(&report, "disaster_copy").detail.contains("lost together with it"));
        let report =
            OpenStorages::new().with_nodes_dir(here.path().into()).check(&spec).await.unwrap();
        assert!(row(&report, "reflink").failed(), "{report:#?}");
        assert!(row(&report, "reflink").detail.contains("another file system"), "{report:#?}");
        let left: Vec<_> = fs::read_dir(&nodes)
            .unwrap()
            .chain(fs::read_dir(here.path()).unwrap())
            .flatten()
            .map(|e| e.path())
            .collect();
        assert_eq!(left, Vec::<PathBuf>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_one_is_gone() {
    let Some(disk) = Disk::mount("xfs", 400) else { return };
    let live = disk.path().join("live");
    let storage_dir = disk.path().join("place");
    fs::create_dir(&live).unwrap();
    fs::write(live.join("a"), noise(1, 1 << 20)).unwrap();
    let storage = OpenStorages::new().open(&reflink_reference(&storage_dir), true).await.unwrap();
    let progress = Progress::default();
    progress.cancel();
    let error =
        storage.put(&label(), ChangingSource::new(&live, &["a"]), &progress).await.unwrap_err();
    assert_eq!(error.code, "cancelled");
    assert_eq!(leftovers(&storage_dir), Vec::<PathBuf>::new());
}
