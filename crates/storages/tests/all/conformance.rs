//! The behaviour that every kind of storage must have.

use crate::common::{borg, s3::S3Server, *};
use mainstay_drivers::{engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{Error, ErrorKind};
use mainstay_storages::{MemoryStorages, OpenStorages};
use mainstay_testkit::Disk;
use mainstay_testkit::{saw, until};
use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

async fn conforms(storages: &dyn Storages, chunking: Chunking) {
    let dir = tempfile::tempdir().unwrap();
    conforms_at(storages, reference(&dir.path().join("place"), chunking), Coverage::Full(2000))
        .await;
}

/// How much of the suite to run.
enum Coverage {
    /// Everything, with this many entries before the late ones.
    Full(usize),
    /// Only what depends on the transport. The handling of sources is tested with another storage
    /// of the same kind.
    TransportOnly,
}

async fn conforms_at(storages: &dyn Storages, reference: RepositoryRef, coverage: Coverage) {
    let missing = storages.open(&reference, false).await.err().expect("not there yet");
    assert_eq!(missing.kind, ErrorKind::NotFound, "{missing}");
    let storage = storages.open(&reference, true).await.unwrap();
    assert!(storage.list().await.unwrap().is_empty());

    puts_and_gets(&*storage).await;
    is_idempotent(&*storage).await;
    if let Coverage::Full(entries) = coverage {
        refuses_bad_sources(&*storage).await;
        waits_for_late_entries(&*storage, entries).await;
        reuses_a_base(&*storage).await;
    }
    cancels(&*storage).await;
    deletes(&*storage).await;
    storages.remove(&reference).await.unwrap();
    storages.remove(&reference).await.unwrap();
    assert_eq!(storages.open(&reference, false).await.err().unwrap().kind, ErrorKind::NotFound);
}

async fn puts_and_gets(storage: &dyn Storage) {
    let (steps, files) = sample();
    let label = label();
    let progress = Progress::default();
    let stored = storage.put(&label, source_from(steps), &progress).await.unwrap();
    assert_eq!(stored.data_bytes, files.values().map(|b| b.len() as u64).sum::<u64>());
    assert_eq!(stored.files, files.len() as u64);
    assert_eq!(stored.facts, metadata());
    assert!(stored.checks.iter().all(|c| c.ok), "{:?}", stored.checks);
    assert!(stored.checks.iter().any(|c| c.name == "read_back"), "{:?}", stored.checks);
    assert!(stored.added_bytes > 0);

    let listed = storage.list().await.unwrap();
    assert_eq!((listed[0].id.as_str(), &listed[0].label), (stored.snapshot.as_str(), &label));
    assert_eq!(storage.metadata(&stored.snapshot).await.unwrap(), (label, metadata()));

    let entries = storage.entries(&stored.snapshot).await.unwrap();
    let paths: Vec<_> = entries.iter().map(|e| e.path.to_str().unwrap()).collect();
    let expected = [
        "a",
        "a/empty",
        "a/exact",
        "a/link",
        "a/zeroes",
        "a-b",
        "a-b/with space",
        "big",
        "q\"uote\\d",
        "z",
        "z/last",
    ];
    assert_eq!(paths, expected);
    assert!(entries.iter().all(|e| e.mtime == MTIME));
    assert_eq!((entries[0].mode, entries[1].mode), (0o700, 0o640));

    let sink = CollectSink::default();
    storage.get(&stored.snapshot, Arc::new(sink.clone()), &progress).await.unwrap();
    let collected = std::mem::take(&mut *sink.0.lock().unwrap());
    assert_eq!(collected.files, files);
    assert_eq!(collected.links["a/link"].to_str(), Some("exact"));
    assert_eq!((&collected.order, collected.finished), (&entries, files.len()));

    assert!(storage.verify(&stored.snapshot, ScrubDepth::Structure, &progress).await.is_ok());
    assert!(storage.verify(&stored.snapshot, ScrubDepth::Data, &progress).await.unwrap() > 0);
    let unknown = storage.metadata(&"ab".repeat(32)).await.unwrap_err();
    assert_eq!(unknown.kind, ErrorKind::NotFound);
}

async fn is_idempotent(storage: &dyn Storage) {
    let label =
        SnapshotLabel { created_at: mainstay_model::Time(1_790_000_001_000_000), ..label() };
    let first = storage
        .put(&label, source_from([file("x", noise(9, 70_000))]), &no_progress())
        .await
        .unwrap();
    let unreadable =
        file_with("y", None, false, Box::new(|| panic!("a published backup is not read again")));
    let again = storage.put(&label, source_from([unreadable]), &no_progress()).await.unwrap();
    assert_eq!(again.snapshot, first.snapshot);
    assert_eq!((again.data_bytes, again.files), (first.data_bytes, first.files));
    // Borg counts its own record of a backup only afterwards.
    assert!(
        again.added_bytes.abs_diff(first.added_bytes) < 1024,
        "{} and {}",
        again.added_bytes,
        first.added_bytes
    );
    assert_eq!(again.facts, first.facts);
    let count =
        storage.list().await.unwrap().iter().filter(|s| s.label.backup == label.backup).count();
    assert_eq!(count, 1);
}

/// Every kind of faulty source fails the backup, and publishes nothing.
async fn refuses_bad_sources(storage: &dyn Storage) {
    let good = || file("b/good", noise(5, 300_000));
    let failing = |offset: u64| {
        file_with(
            "c",
            None,
            false,
            Box::new(move || Ok(Box::new(FailingReader(Noise { state: 7, remaining: offset })))),
        )
    };
    let vanished = |may_vanish: bool| {
        file_with(
            "c",
            Some(8192),
            may_vanish,
            Box::new(|| Err(io::Error::from(io::ErrorKind::NotFound))),
        )
    };
    let denied = file_with(
        "c",
        Some(1),
        true,
        Box::new(|| Err(io::Error::from(io::ErrorKind::PermissionDenied))),
    );
    let before = storage.list().await.unwrap();
    let mut bad: Vec<(&str, Box<dyn SnapshotSource>)> = vec![
        (
            "error from next",
            source_from([
                dir("b"),
                good(),
                Step::Error(Error::failed("engine_gone".into(), "the engine is gone")),
            ]),
        ),
        ("a vanished file that may not", source_from([good(), vanished(false)])),
        ("a refused file", source_from([good(), denied])),
        ("out of order", source_from([file("c", vec![1]), file("a", vec![2])])),
        ("twice", source_from([file("c", vec![1]), file("c", vec![2])])),
        ("our own name", source_from([file("mainstay.json", vec![1])])),
        ("a way out", source_from([file("../c", vec![1])])),
        (
            "error from finish",
            Box::new(ListSource {
                steps: VecDeque::from([good()]),
                finish_error: Some(Error::failed("dump_failed".into(), "status 1")),
                base: None,
            }),
        ),
    ];
    for offset in [0, 1, 65_536, 1_000_000] {
        bad.push((
            "a reader that breaks",
            source_from([good(), failing(offset), file("d", noise(6, 10))]),
        ));
    }
    for (case, source) in bad {
        let error = storage
            .put(&label(), source, &no_progress())
            .await
            .err()
            .unwrap_or_else(|| panic!("{case} was accepted"));
        assert!(!error.message.is_empty(), "{case}: {error:?}");
        assert!(error.kind != ErrorKind::Internal, "{case}: {error:?}");
    }
    assert_eq!(storage.list().await.unwrap(), before);

    let stored = storage
        .put(
            &label(),
            source_from([good(), vanished(true), file("d", noise(6, 10))]),
            &no_progress(),
        )
        .await
        .unwrap();
    assert_eq!(stored.files, 2);
    let paths: Vec<_> =
        storage.entries(&stored.snapshot).await.unwrap().into_iter().map(|e| e.path).collect();
    assert!(!paths.contains(&"c".into()));
    assert!(paths.contains(&"d".into()));
}

/// Unchanged data is reused from the base, and survives the deletion of the base.
async fn reuses_a_base(storage: &dyn Storage) {
    const CHUNK_BYTES: usize = 64 << 10;
    let old = noise(31, 5 * CHUNK_BYTES + 17);
    let small = noise(32, 1000);
    let first = storage
        .put(
            &label(),
            source_from([dir("d"), file("d/big", old.clone()), file("d/same", small.clone())]),
            &no_progress(),
        )
        .await
        .unwrap();
    let without_base = storage
        .put(
            &label(),
            source_from([reused_file("d", 1000, BaseReuse::Whole, vec![])]),
            &no_progress(),
        )
        .await;
    assert!(without_base.is_err(), "kept from nowhere");
    let Some(bases) = storage.bases() else { return };
    let base = bases.load_base(&first.snapshot, &["d/same"]).await.unwrap();
    assert_eq!(base.facts, metadata());
    assert_eq!(base.manifests[std::path::Path::new("d/same")], small);
    let base_file = base.files[std::path::Path::new("d/big")];
    assert_eq!((base_file.size, base_file.mtime), (old.len() as u64, MTIME));
    let same = |size| reused_file("d/same", size, BaseReuse::Whole, vec![]);

    // The second and the last chunk are new, and the file has grown. If the chunks differ in size,
    // the file is read in full.
    let mut new = old.clone();
    new.truncate(5 * CHUNK_BYTES);
    new[CHUNK_BYTES..2 * CHUNK_BYTES].copy_from_slice(&noise(33, CHUNK_BYTES));
    new.extend(noise(34, CHUNK_BYTES + 5));
    let changed = CHUNK_BYTES as u64..2 * CHUNK_BYTES as u64;
    let size = new.len() as u64;
    let big = match base_file.chunk_size {
        Some(chunk_size) => {
            assert_eq!(chunk_size, CHUNK_BYTES as u64);
            let new_bytes = [&new[CHUNK_BYTES..2 * CHUNK_BYTES], &new[5 * CHUNK_BYTES..]].concat();
            reused_file(
                "d/big",
                size,
                BaseReuse::Except(vec![changed.clone(), 5 * CHUNK_BYTES as u64..size]),
                new_bytes,
            )
        }
        None => file("d/big", new.clone()),
    };
    let second = storage
        .put(
            &label(),
            source_with_base(&first.snapshot, [dir("d"), big, same(1000)]),
            &no_progress(),
        )
        .await
        .unwrap();
    assert_eq!((second.data_bytes, second.files), (size + 1000, 2));
    for (case, step) in [
        ("of another size", same(999)),
        ("that was not there", reused_file("d/other", 1000, BaseReuse::Whole, vec![])),
        (
            "with too little that is new",
            reused_file(
                "d/big",
                size,
                BaseReuse::Except(vec![changed.clone(), 5 * CHUNK_BYTES as u64..size]),
                new[..CHUNK_BYTES].to_vec(),
            ),
        ),
    ] {
        let wrong = storage
            .put(&label(), source_with_base(&first.snapshot, [dir("d"), step]), &no_progress())
            .await;
        assert!(wrong.is_err(), "a file {case} was taken over");
    }
    storage.delete(&[first.snapshot]).await.unwrap();
    storage.prune().await.unwrap();
    let sink = CollectSink::default();
    storage.get(&second.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    let collected = std::mem::take(&mut *sink.0.lock().unwrap());
    assert!(collected.files["d/big"] == new, "it is not what it should be");
    assert!(collected.files["d/same"] == small, "it is not what it should be");
    storage.verify(&second.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    storage.delete(&[second.snapshot]).await.unwrap();
}

/// A late entry may wait until all before it were read and dropped.
async fn waits_for_late_entries(storage: &dyn Storage, entries: usize) {
    let dropped = Arc::new(AtomicUsize::new(0));
    let mut steps = vec![dir("base")];
    for n in 0..entries {
        let counter = dropped.clone();
        let open: FileOpener = Box::new(move || {
            Ok(Box::new(DropCounter(Noise { state: n as u64 + 1, remaining: 100 }, counter)))
        });
        steps.push(file_with(&format!("base/{n:04}"), Some(100), false, open));
    }
    let wait = |count: usize| {
        let dropped = dropped.clone();
        Step::Run(Box::new(move || {
            until(&format!("{count} entries are dropped"), || {
                saw(dropped.load(Ordering::SeqCst)) >= count
            });
        }))
    };
    let counter = dropped.clone();
    steps.push(wait(entries));
    steps.push(dir("late"));
    steps.push(file_with(
        "late/one",
        None,
        false,
        Box::new(move || Ok(Box::new(DropCounter(Noise { state: 3, remaining: 10 }, counter)))),
    ));
    steps.push(wait(entries + 1));
    steps.push(file("late/two", vec![1]));
    let stored = storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    assert_eq!(stored.files, entries as u64 + 2);
    assert_eq!(storage.entries(&stored.snapshot).await.unwrap().len(), entries + 4);
}

async fn cancels(storage: &dyn Storage) {
    let progress = Progress::default();
    let cancel = progress.clone();
    let before = storage.list().await.unwrap();
    let step = Step::Run(Box::new(move || cancel.cancel()));
    let error = storage
        .put(
            &label(),
            source_from([file("a", noise(4, 100_000)), step, file("b", vec![1])]),
            &progress,
        )
        .await
        .unwrap_err();
    assert_eq!(error.code, "cancelled");
    assert_eq!(storage.list().await.unwrap(), before);
    let error =
        storage.get(&before[0].id, Arc::new(CollectSink::default()), &progress).await.unwrap_err();
    assert_eq!(error.code, "cancelled");
}

async fn deletes(storage: &dyn Storage) {
    let all = storage.list().await.unwrap();
    let ids: Vec<_> = all.iter().map(|s| s.id.clone()).collect();
    assert_eq!(storage.usage().await.unwrap().snapshots, ids.len() as u64);
    assert!(
        storage.free_bytes().await.unwrap().is_none_or(|bytes| bytes > 0),
        "it says how much room there is, or nothing"
    );
    storage.delete(&ids[..1]).await.unwrap();
    storage.delete(&ids[..1]).await.unwrap();
    assert_eq!(storage.list().await.unwrap(), all[1..]);
    storage.prune().await.unwrap();
    storage.verify(&ids[1], ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn local_with_fixed_chunks() {
    conforms(&OpenStorages::new(), Chunking::Fixed(64 << 10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn local_with_content_defined_chunks() {
    conforms(&OpenStorages::new(), Chunking::ContentDefined).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn s3() {
    for (chunking, prefix, coverage) in [
        (Chunking::Fixed(64 << 10), "deep/below", Coverage::Full(2000)),
        (Chunking::ContentDefined, "", Coverage::TransportOnly),
    ] {
        let server = S3Server::start().await;
        conforms_at(&OpenStorages::new(), server.reference(prefix, chunking), coverage).await;
        assert_eq!(
            server.stored_files(),
            Vec::<String>::new(),
            "a removed repository leaves nothing"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn borg_in_a_directory() {
    if !borg::is_installed("borg") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let reference = borg::with_recovery(borg::in_directory(
        &dir.path().join("place"),
        Chunking::Fixed(64 << 10),
    ));
    // Borg stores files one by one and slowly, so use fewer entries.
    conforms_at(&borg::storages(dir.path()), reference, Coverage::Full(100)).await;
    assert!(
        std::fs::read_dir(dir.path().join("place")).unwrap().next().is_none(),
        "a removed repository leaves nothing"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn borg_over_ssh() {
    let Some(sshd) = borg::Sshd::start(false) else { return };
    let reference = sshd.reference(Chunking::ContentDefined);
    conforms_at(&borg::storages(sshd.dir.path()), reference, Coverage::TransportOnly).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sftp() {
    let Some(server) = crate::common::sftp::SftpServer::start() else { return };
    for (chunking, coverage) in [
        (Chunking::Fixed(64 << 10), Coverage::Full(2000)),
        (Chunking::ContentDefined, Coverage::TransportOnly),
    ] {
        conforms_at(&OpenStorages::new(), server.reference(chunking), coverage).await;
    }
    assert_eq!(
        std::fs::read_dir(server.path()).unwrap().count(),
        0,
        "a removed repository leaves nothing"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots() {
    for kind in ["btrfs", "xfs", "here"] {
        let here = tempfile::tempdir().unwrap();
        let disk = (kind != "here").then(|| Disk::mount(kind, 400));
        let place = match &disk {
            None => here.path().join("place"),
            Some(Some(disk)) => disk.path().join("place"),
            Some(None) => continue,
        };
        let mut reference = reference(&place, Chunking::ContentDefined);
        reference.storage.place = StorageLocation::Reflink { path: place.clone() };
        conforms_at(&OpenStorages::new(), reference, Coverage::Full(2000)).await;
        assert!(
            std::fs::read_dir(&place).unwrap().next().is_none(),
            "a removed repository leaves nothing"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn memory() {
    conforms(&MemoryStorages::default(), Chunking::Fixed(64 << 10)).await;
}
