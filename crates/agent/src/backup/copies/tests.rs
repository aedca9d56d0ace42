//! Tests three storages and one source, with errors, stalls and crashes of each.

use super::*;
use mainstay_drivers::{
    engine::Chunking,
    storage::{
        BaseReuse, RepositoryKeys, SnapshotEntryKind, SourceEntry, SourceEntryKind,
        StorageLocation, StorageSpec,
    },
};
use mainstay_model::{
    BackupId, ClusterId, ProjectId, Secret, StorageId, Time, backup::BackupMetadata,
};
use mainstay_testkit::{FakeStorages, Faults};
use std::{
    io::{self, Read},
    sync::atomic::{AtomicUsize, Ordering},
};

/// The files together are larger than the buffers.
const FILES: usize = 60;
const FILE_BYTES: usize = 300_000;

#[derive(Clone, Copy, PartialEq)]
enum FailsWhile {
    Never,
    Reading,
    Listing,
    Finishing,
}

struct NumberedFiles {
    next: usize,
    fails_while: FailsWhile,
    point_in_time: u64,
    open_count: Arc<AtomicUsize>,
    drop_count: Arc<AtomicUsize>,
}

struct BrokenReader;

impl Read for BrokenReader {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("the disk went bad"))
    }
}

fn content(n: usize) -> Vec<u8> {
    vec![n as u8; if n.is_multiple_of(7) { 0 } else { FILE_BYTES }]
}

impl SnapshotSource for NumberedFiles {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let n = self.next;
        self.next += 1;
        if n == FILES / 2 && self.fails_while == FailsWhile::Listing {
            return Some(Err(Error::failed("source_died".into(), "the engine went away")));
        }
        let is_broken = n == FILES / 2 && self.fails_while == FailsWhile::Reading;
        let open_count = self.open_count.clone();
        let open = Box::new(move || {
            open_count.fetch_add(1, Ordering::SeqCst);
            let bytes: Box<dyn Read + Send> = if is_broken {
                Box::new(BrokenReader)
            } else {
                Box::new(io::Cursor::new(content(n)))
            };
            if n == 3 { Err(io::ErrorKind::NotFound.into()) } else { Ok(bytes) }
        });
        let kind = SourceEntryKind::File {
            size: None,
            may_vanish: n == 3,
            open,
            reuse: BaseReuse::Nothing,
        };
        (n < FILES).then(|| {
            Ok(SourceEntry { path: format!("f{n:03}").into(), mode: 0o600, mtime: Time(0), kind })
        })
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        match self.fails_while {
            FailsWhile::Finishing => {
                Err(Error::failed("source_died".into(), "the footer is missing"))
            }
            _ => Ok(BackupMetadata {
                engine: "memo".into(),
                exact: [("rows".into(), self.point_in_time)].into(),
                ..BackupMetadata::default()
            }),
        }
    }
    fn expected_bytes(&self) -> Option<u64> {
        Some(7)
    }
}

impl Drop for NumberedFiles {
    fn drop(&mut self) {
        self.drop_count.fetch_add(1, Ordering::SeqCst);
    }
}

struct Fixture {
    faults: Faults,
    storages: FakeStorages,
    repositories: Vec<RepositoryRef>,
    label: SnapshotLabel,
    progress: Progress,
    open_count: Arc<AtomicUsize>,
    drop_count: Arc<AtomicUsize>,
}

impl Fixture {
    fn new() -> Fixture {
        let faults = Faults::default();
        let project = ProjectId::new();
        let cluster = ClusterId::new();
        let repository = |name: &str| RepositoryRef {
            storage: StorageSpec {
                id: StorageId::new(),
                name: name.into(),
                place: StorageLocation::Local { path: "/x".into() },
                secret: None,
                limits: Default::default(),
                edition: 1,
                holds_backups: false,
            },
            project: project.clone(),
            cluster: cluster.clone(),
            chunking: Chunking::Fixed(1 << 18),
            keys: RepositoryKeys { own: Secret::new("own"), recovery: vec![] },
        };
        let repositories = ["a", "b", "c"].map(repository).to_vec();
        let label = SnapshotLabel {
            backup: BackupId::new(),
            cluster: cluster.clone(),
            cluster_name: "shop".into(),
            kind: "manual".into(),
            description: String::new(),
            created_at: Time(5),
        };
        let storages = FakeStorages::new(faults.clone());
        Fixture {
            faults,
            storages,
            repositories,
            label,
            progress: Progress::default(),
            open_count: Arc::default(),
            drop_count: Arc::default(),
        }
    }

    fn source(&self, fails_while: FailsWhile, point_in_time: u64) -> Box<dyn SnapshotSource> {
        Box::new(NumberedFiles {
            next: 0,
            fails_while,
            point_in_time,
            open_count: self.open_count.clone(),
            drop_count: self.drop_count.clone(),
        })
    }

    /// Does the same as `CaptureBackup`, with a timeout of one second.
    async fn capture(
        &self,
        fails_while: FailsWhile,
        point_in_time: u64,
    ) -> Result<Vec<Result<StoredSnapshot>>> {
        let mut copies =
            Copies::find(&self.storages, &self.repositories, &self.label, &self.progress).await;
        copies.timeout = Duration::from_secs(1);
        if !copies.complete_from_stored_copy(&self.label, &self.progress).await
            && copies.has_pending()
        {
            copies
                .read_once(&self.label, self.source(fails_while, point_in_time), &self.progress)
                .await?;
        }
        Ok(copies.results())
    }

    /// Returns the names and sizes of the files in each storage, or `None` for an empty one.
    async fn stored_files(&self) -> Vec<Option<Vec<(String, u64)>>> {
        let mut all = vec![];
        for repository in &self.repositories {
            let Ok(storage) = self.storages.open(repository, false).await else {
                all.push(None);
                continue;
            };
            let Some(snapshot) = storage.list().await.unwrap().pop() else {
                all.push(None);
                continue;
            };
            let size = |kind: &SnapshotEntryKind| {
                if let SnapshotEntryKind::File { size } = kind { *size } else { 0 }
            };
            let entries = storage.entries(&snapshot.id).await.unwrap();
            all.push(Some(
                entries
                    .iter()
                    .map(|entry| (entry.path.to_string_lossy().into_owned(), size(&entry.kind)))
                    .collect(),
            ));
        }
        all
    }
}

fn all_files() -> Vec<(String, u64)> {
    (0..FILES).filter(|n| *n != 3).map(|n| (format!("f{n:03}"), content(n).len() as u64)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_pass_fills_three_storages_with_one_point() {
    let fixture = Fixture::new();
    let results = fixture.capture(FailsWhile::Never, 1).await.unwrap();
    let points: Vec<_> = results.into_iter().map(|r| r.unwrap().facts.exact["rows"]).collect();
    assert_eq!(points, [1, 1, 1]);
    assert_eq!(fixture.stored_files().await, vec![Some(all_files()); 3]);
    assert_eq!(
        (fixture.open_count.load(Ordering::SeqCst), fixture.drop_count.load(Ordering::SeqCst)),
        (FILES, 1),
        "every file was read once"
    );
    let again = fixture.capture(FailsWhile::Never, 2).await.unwrap();
    assert!(
        again.iter().all(|r| r.as_ref().unwrap().facts.exact["rows"] == 1),
        "what is stored is not taken anew"
    );
    assert_eq!(fixture.open_count.load(Ordering::SeqCst), FILES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_dies_leaves_nothing_anywhere() {
    for fails_while in [FailsWhile::Reading, FailsWhile::Listing, FailsWhile::Finishing] {
        let fixture = Fixture::new();
        let e = fixture.capture(fails_while, 1).await.unwrap_err();
        assert!(["source_died", "source_unreadable"].contains(&e.code.as_str()), "{e:?}");
        assert_eq!(fixture.stored_files().await, vec![None; 3]);
        assert_eq!(fixture.drop_count.load(Ordering::SeqCst), 1, "the source was put away");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_that_breaks_or_stalls_or_is_gone_costs_its_own_copy_only() {
    for (fault, code) in
        [("breaks", "storage_broken"), ("stalls", "storage_stalled"), ("gone", "storage_gone")]
    {
        let fixture = Fixture::new();
        fixture.faults.switch(&format!("storage.{fault}.b"), true);
        let results = fixture.capture(FailsWhile::Never, 1).await.unwrap();
        assert!(results[0].is_ok(), "{fault}");
        assert!(results[2].is_ok(), "{fault}");
        assert_eq!(results[1].as_ref().unwrap_err().code, code);
        assert_eq!(
            fixture.stored_files().await,
            vec![Some(all_files()), None, Some(all_files())],
            "{fault}"
        );
        // When the storage works again, it gets a copy of the same point in time, without the
        // engine.
        fixture.faults.switch(&format!("storage.{fault}.b"), false);
        let later = fixture.capture(FailsWhile::Listing, 2).await.unwrap();
        assert_eq!(later[1].as_ref().unwrap().facts.exact["rows"], 1);
        assert_eq!(fixture.stored_files().await, vec![Some(all_files()); 3], "{fault}");
        assert_eq!(fixture.open_count.load(Ordering::SeqCst), FILES);
    }
}

#[test]
fn what_moves_nothing_for_a_quarter_of_an_hour_is_stuck_and_what_crawls_is_not() {
    let progress = Progress::default();
    let start = Instant::now();
    let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
    let mut detector = StallDetector::new(progress.sample(), start);
    // One byte every 14 minutes, for two days.
    for n in 1..200 {
        progress.add(1);
        assert!(!detector.is_stuck(progress.sample(), at(14 * n)));
    }
    let last = 14 * 199;
    assert!(!detector.is_stuck(progress.sample(), at(last + 14)));
    assert!(detector.is_stuck(progress.sample(), at(last + 15)));
    // A new phase or a new message is progress too.
    progress.start_phase("reading back");
    assert!(!detector.is_stuck(progress.sample(), at(last + 16)));
    progress.set_note(Some("paused".into()));
    assert!(!detector.is_stuck(progress.sample(), at(last + 30)));
    assert!(detector.is_stuck(progress.sample(), at(last + 46)));
}

/// A single storage reads the source directly. A stall is still noticed, and a late end publishes
/// nothing.
#[tokio::test(flavor = "multi_thread")]
async fn the_only_storage_is_given_up_too_when_it_takes_nothing() {
    let mut fixture = Fixture::new();
    fixture.repositories.truncate(1);
    fixture.faults.switch("storage.stalls.a", true);
    let started_at = Instant::now();
    let results = fixture.capture(FailsWhile::Never, 1).await.unwrap();
    let e = results[0].as_ref().unwrap_err();
    assert!(e.code == "storage_stalled", "{e:?}");
    assert!(!e.is_transient(), "{e:?}");
    assert!(e.message.contains("storage a accepted no data for 1 s"), "{e:?}");
    mainstay_testkit::assert_fast(
        "giving up a stalled storage",
        started_at.elapsed(),
        Duration::from_secs(10),
    );
    fixture.faults.switch("storage.stalls.a", false);
    mainstay_testkit::eventually("the source is dropped", async || {
        fixture.drop_count.load(Ordering::SeqCst) > 0
    })
    .await;
    assert_eq!(fixture.stored_files().await, vec![None]);

    // A slow storage is waited for.
    ["stalls", "crawls"]
        .iter()
        .for_each(|fault| fixture.faults.switch(&format!("storage.{fault}.a"), true));
    let recovery = async {
        tokio::time::sleep(Duration::from_millis(2500)).await;
        fixture.faults.switch("storage.stalls.a", false);
    };
    let (results, ()) = tokio::join!(fixture.capture(FailsWhile::Never, 1), recovery);
    assert!(results.unwrap()[0].is_ok());
    assert_eq!(fixture.stored_files().await, vec![Some(all_files())]);
}

/// On a slow link, a storage may need longer than the limit to transfer what it has already taken.
#[tokio::test(flavor = "multi_thread")]
async fn a_storage_that_moves_is_waited_for() {
    let fixture = Fixture::new();
    ["stalls", "crawls"]
        .iter()
        .for_each(|fault| fixture.faults.switch(&format!("storage.{fault}.b"), true));
    let recovery = async {
        tokio::time::sleep(Duration::from_millis(2500)).await;
        fixture.faults.switch("storage.stalls.b", false);
    };
    let (results, ()) = tokio::join!(fixture.capture(FailsWhile::Never, 1), recovery);
    assert!(results.unwrap().iter().all(Result::is_ok));
    assert_eq!(fixture.stored_files().await, vec![Some(all_files()); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn when_all_storages_fail_the_source_is_let_go() {
    let fixture = Fixture::new();
    ["a", "b", "c"]
        .iter()
        .for_each(|name| fixture.faults.switch(&format!("storage.breaks.{name}"), true));
    let results = fixture.capture(FailsWhile::Never, 1).await.unwrap();
    assert!(results.iter().all(|r| r.as_ref().unwrap_err().code == "storage_broken"));
    assert_eq!(fixture.drop_count.load(Ordering::SeqCst), 1);
    assert!(
        fixture.open_count.load(Ordering::SeqCst) < FILES,
        "reading stops when no storage needs the rest"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_all_of_it_ends() {
    let fixture = Fixture::new();
    ["a", "b"]
        .iter()
        .for_each(|name| fixture.faults.switch(&format!("storage.stalls.{name}"), true));
    let cancel = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        fixture.progress.cancel();
    };
    let (results, ()) = tokio::join!(fixture.capture(FailsWhile::Never, 1), cancel);
    assert!(results.unwrap().iter().all(Result::is_err));
    assert_eq!(
        (fixture.stored_files().await, fixture.drop_count.load(Ordering::SeqCst)),
        (vec![None; 3], 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn another_point_under_the_same_backup_makes_room() {
    let fixture = Fixture::new();
    let open = |n: usize| fixture.storages.open(&fixture.repositories[n], true);
    let a = open(0).await.unwrap();
    let b = open(1).await.unwrap();
    let original = a
        .put(&fixture.label, fixture.source(FailsWhile::Never, 1), &fixture.progress)
        .await
        .unwrap();
    b.put(&fixture.label, fixture.source(FailsWhile::Never, 2), &fixture.progress).await.unwrap();
    let copied =
        snapshot_copy::copy(&a, &original.snapshot, &b, &fixture.label.backup, &fixture.progress)
            .await
            .unwrap();
    assert_eq!(copied.facts, original.facts);
    assert_eq!(b.list().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_damaged_bytes_is_refused() {
    let fixture = Fixture::new();
    let open = |n: usize| fixture.storages.open(&fixture.repositories[n], true);
    let a = open(0).await.unwrap();
    let b = open(1).await.unwrap();
    let original = a
        .put(&fixture.label, fixture.source(FailsWhile::Never, 1), &fixture.progress)
        .await
        .unwrap();
    let copy = || {
        snapshot_copy::copy(&a, &original.snapshot, &b, &fixture.label.backup, &fixture.progress)
    };
    fixture.faults.fail(
        "storage.get.half",
        1,
        Error::unavailable("lost".into(), "the connection broke"),
    );
    assert_eq!(copy().await.unwrap_err().code, "lost");
    fixture.faults.switch("storage.breaks.b", true);
    assert_eq!(copy().await.unwrap_err().code, "storage_broken");
    fixture.faults.switch("storage.breaks.b", false);
    fixture.storages.damage(&original.snapshot);
    assert_eq!(copy().await.unwrap_err().kind, mainstay_model::ErrorKind::Integrity);
    assert!(b.list().await.unwrap().is_empty(), "nothing of it is visible");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_bounded_and_the_same() {
    let fixture = Fixture::new();
    let open = |n: usize| fixture.storages.open(&fixture.repositories[n], true);
    let a = open(0).await.unwrap();
    let b = open(1).await.unwrap();
    let original = a
        .put(&fixture.label, fixture.source(FailsWhile::Never, 1), &fixture.progress)
        .await
        .unwrap();
    let copied =
        snapshot_copy::copy(&a, &original.snapshot, &b, &fixture.label.backup, &fixture.progress)
            .await
            .unwrap();
    assert_eq!(
        (copied.data_bytes, copied.files, &copied.facts),
        (original.data_bytes, original.files, &original.facts)
    );
    assert_eq!(fixture.stored_files().await[..2], vec![Some(all_files()); 2]);
    let label = b.metadata(&copied.snapshot).await.unwrap().0;
    assert_eq!(label, fixture.label);
    let again =
        snapshot_copy::copy(&a, &original.snapshot, &b, &fixture.label.backup, &fixture.progress)
            .await
            .unwrap();
    assert_eq!(again.snapshot, copied.snapshot);
}

/// A source of one file.
struct SingleFile(Option<SourceEntry>);

impl SnapshotSource for SingleFile {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.0.take().map(Ok)
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(BackupMetadata::default())
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

/// Returns what each storage gets of a file of a million bytes. `bases` says which storages have
/// the earlier backup.
fn fan_out_file(bases: &[bool], reuse: &BaseReuse, content: Vec<u8>) -> Vec<(BaseReuse, Vec<u8>)> {
    let open = Box::new(move || Ok(Box::new(io::Cursor::new(content)) as Box<dyn Read + Send>));
    let kind = SourceEntryKind::File {
        size: Some(1_000_000),
        may_vanish: false,
        open,
        reuse: reuse.clone(),
    };
    let source =
        SingleFile(Some(SourceEntry { path: "f".into(), mode: 0o600, mtime: Time(0), kind }));
    let needs = |has_base: &bool| StorageNeeds {
        uses_reflinks: false,
        base: has_base.then(|| "snapshot".to_string()),
    };
    let (_fan_out, sources) =
        FanOut::start(Box::new(source), bases.iter().map(needs).collect(), &Progress::default())
            .unwrap();
    let readers = sources.into_iter().map(|mut queue_source| {
        std::thread::spawn(move || {
            let Some(Ok(SourceEntry { kind: SourceEntryKind::File { open, reuse, .. }, .. })) =
                queue_source.next()
            else {
                panic!("no file")
            };
            let mut bytes = vec![];
            open().unwrap().read_to_end(&mut bytes).unwrap();
            assert!(queue_source.next().is_none());
            assert!(queue_source.finish().is_ok());
            (reuse, bytes)
        })
    });
    readers.collect::<Vec<_>>().into_iter().map(|thread| thread.join().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_is_given_what_it_lacks() {
    let all: Vec<u8> = (0..1_000_000u32).map(|n| (n % 251) as u8).collect();
    let changed = vec![65_536..131_072, 900_000..1_000_000];
    let fresh: Vec<u8> =
        changed.iter().flat_map(|r| all[r.start as usize..r.end as usize].to_vec()).collect();
    let part = BaseReuse::Except(changed);
    let mixed = fan_out_file(&[true, false], &part, all.clone());
    assert!(
        mixed.iter().all(|received| *received == (BaseReuse::Nothing, all.clone())),
        "a part that others read is read for all"
    );
    let mixed = fan_out_file(&[false, true], &BaseReuse::Whole, all.clone());
    assert!(mixed[0] == (BaseReuse::Nothing, all.clone()));
    assert!(mixed[1] == (BaseReuse::Whole, vec![]));
    let everywhere = fan_out_file(&[true, true], &part, fresh.clone());
    assert!(everywhere.iter().all(|(reuse, bytes)| *reuse == part && *bytes == fresh));
}

/// Makes several backups in a row, into storages of which only some have the earlier one.
#[tokio::test(flavor = "multi_thread")]
async fn a_base_that_is_spoiled_costs_a_full_read() {
    let fixture = Fixture::new();
    let open = |n: usize| fixture.storages.open(&fixture.repositories[n], true);
    let a = open(0).await.unwrap();
    let b = open(1).await.unwrap();
    let early = SnapshotLabel { backup: BackupId::new(), ..fixture.label.clone() };
    let first =
        a.put(&early, fixture.source(FailsWhile::Never, 1), &fixture.progress).await.unwrap();
    let mut copies = Copies::find(
        &fixture.storages,
        &fixture.repositories[..2],
        &fixture.label,
        &fixture.progress,
    )
    .await;
    let wanted = IncrementalBase {
        backup: early.backup.clone(),
        snapshots: vec![Some(first.snapshot.clone()), None],
    };
    let common = copies.load_common_base(&wanted, &["f001"]).await.unwrap();
    assert_eq!(
        (common.is_in_all_storages, common.base.manifests.len(), common.base.files.len()),
        (false, 1, FILES - 1)
    );
    // The earlier backup is deleted after it was loaded and before it is used.
    a.delete(&[first.snapshot]).await.unwrap();
    copies
        .read_once(&fixture.label, fixture.source(FailsWhile::Never, 2), &fixture.progress)
        .await
        .unwrap();
    assert!(!copies.has_pending(), "b had what a lacked");
    assert!(copies.results().iter().all(Result::is_ok));
    assert_eq!((a.list().await.unwrap().len(), b.list().await.unwrap().len()), (1, 1));

    let alone = SnapshotLabel { backup: BackupId::new(), ..fixture.label.clone() };
    let mut copies =
        Copies::find(&fixture.storages, &fixture.repositories[..1], &alone, &fixture.progress)
            .await;
    let snapshot = a.list().await.unwrap()[0].clone();
    let wanted = IncrementalBase {
        backup: snapshot.label.backup,
        snapshots: vec![Some(snapshot.id.clone())],
    };
    assert!(copies.load_common_base(&wanted, &[]).await.unwrap().is_in_all_storages);
    a.delete(&[snapshot.id]).await.unwrap();
    copies
        .read_once(&alone, fixture.source(FailsWhile::Never, 3), &fixture.progress)
        .await
        .unwrap();
    assert!(copies.has_pending(), "to be read again");
    copies.forget_bases();
    copies
        .read_once(&alone, fixture.source(FailsWhile::Never, 3), &fixture.progress)
        .await
        .unwrap();
    assert!(copies.results()[0].is_ok());

    // An earlier backup that cannot be read.
    let mut copies = Copies::find(
        &fixture.storages,
        &fixture.repositories[..1],
        &fixture.label,
        &fixture.progress,
    )
    .await;
    assert!(
        copies
            .load_common_base(
                &IncrementalBase { backup: alone.backup, snapshots: vec![Some("nothing".into())] },
                &[]
            )
            .await
            .is_none()
    );
}
