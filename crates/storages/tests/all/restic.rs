//! The local repository against restic itself, against damage, and against interruption.

mod archive;
mod chunks;
mod damage;
mod format;
mod incremental;
mod locks;
mod progress;
mod prune;

use crate::common::*;
use mainstay_drivers::{engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{ErrorKind, Secret};
use mainstay_storages::OpenStorages;
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
    process::Output,
    sync::{Arc, mpsc},
    time::Duration,
};

const PAGES: Chunking = Chunking::Fixed(64 << 10);

/// Runs restic with this password. Returns `None` if restic is not installed.
#[expect(
    clippy::disallowed_methods,
    reason = "the test is about what the real restic makes of our repository"
)]
fn restic(repo: &LocalRepo, password: &str, args: &[&str]) -> Option<Output> {
    let key = repo.dir.path().join("key");
    fs::write(&key, password).unwrap();
    let run = std::process::Command::new("restic")
        .args(["-r", repo.repository().to_str().unwrap(), "--no-cache", "--password-file"])
        .arg(&key)
        .args(args)
        .output();
    match run {
        Ok(output) => Some(output),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            mainstay_testkit::missing("the look by restic: it is not installed");
            None
        }
        Err(e) => panic!("{e}"),
    }
}

fn assert_restic_finds_no_fault(repo: &LocalRepo) {
    let Some(check) = restic(repo, RECOVERY_PASSWORD, &["check", "--read-data"]) else { return };
    assert!(check.status.success(), "{}", output_text(&check));
    assert!(!output_text(&check).contains("several indexes"), "{}", output_text(&check));
}

/// Opens the repository as a newly started process would.
async fn reopen(repo: &LocalRepo) -> Arc<dyn Storage> {
    OpenStorages::with_keep_delete(Duration::ZERO).open(&repo.reference, false).await.unwrap()
}

async fn restore_file(storage: &Arc<dyn Storage>, snapshot: &str, path: &str) -> Vec<u8> {
    let sink = CollectSink::default();
    storage.get(snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    sink.0.lock().unwrap().files.remove(path).unwrap()
}

/// Flips one bit of a file. A second call repairs the file.
fn flip_bit(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn files_in(repo: &LocalRepo, dir: &str) -> Vec<std::path::PathBuf> {
    fs::read_dir(repo.repository().join(dir)).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn output_text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn restic_reads_everything_with_the_recovery_key() {
    for chunking in [PAGES, Chunking::ContentDefined] {
        let repo = local_repo(chunking).await;
        let (steps, files) = sample();
        let label = label();
        let stored = repo.storage.put(&label, source_from(steps), &no_progress()).await.unwrap();
        let Some(check) = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]) else {
            return;
        };
        assert!(check.status.success(), "{}", output_text(&check));
        assert!(output_text(&check).contains("no errors were found"), "{}", output_text(&check));

        let listed = restic(&repo, RECOVERY_PASSWORD, &["snapshots", "--json"]).unwrap();
        let listed = output_text(&listed);
        for part in [
            &stored.snapshot,
            label.backup.as_str(),
            label.cluster.as_str(),
            "kind=manual",
            "\"hostname\":\"mainstay\"",
        ] {
            assert!(listed.contains(part), "{part} in {listed}");
        }

        let target = repo.dir.path().join("out");
        let out = target.to_str().unwrap();
        let restored = restic(
            &repo,
            RECOVERY_PASSWORD,
            &["restore", &stored.snapshot, "--target", out, "--verify"],
        )
        .unwrap();
        assert!(restored.status.success(), "{}", output_text(&restored));
        for (path, bytes) in &files {
            assert!(&fs::read(target.join(path)).unwrap() == bytes, "{path} differs");
        }
        assert_eq!(fs::read_link(target.join("a/link")).unwrap(), Path::new("exact"));
        let meta = target.join("z/last").metadata().unwrap();
        assert_eq!(
            (meta.permissions().mode() & 0o7777, meta.mtime(), meta.mtime_nsec()),
            (0o640, 1_700_000_000, 123_456_000)
        );
        assert_eq!(target.join("z").metadata().unwrap().permissions().mode() & 0o7777, 0o700);
        let record =
            mainstay_storages::Record::from_json(&fs::read(target.join("mainstay.json")).unwrap())
                .unwrap();
        assert_eq!((record.label, record.facts), (label, metadata()));

        // By name, which needs directories that are sorted.
        for path in ["/mainstay.json", "/z/last", "/big"] {
            let dump = restic(&repo, OWN_PASSWORD, &["dump", &stored.snapshot, path]).unwrap();
            assert!(dump.status.success(), "{path}: {}", output_text(&dump));
            assert!(!dump.stdout.is_empty(), "{path}: {}", output_text(&dump));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_commands_work() {
    let repo = local_repo(PAGES).await;
    let stored = repo
        .storage
        .put(&label(), source_from([file("a", vec![1; 5000])]), &no_progress())
        .await
        .unwrap();
    let target = repo.dir.path().join("out");
    let key = repo.dir.path().join("key");
    fs::write(&key, RECOVERY_PASSWORD).unwrap();
    let commands = repo.storage.manual_commands(
        &stored.snapshot,
        key.to_str().unwrap(),
        target.to_str().unwrap(),
    );
    assert_eq!(commands.len(), 3);
    // The lock of a host that died during a backup.
    let locks = repo.repository().join("locks");
    let left = mpsc::channel();
    let copy_lock = move || {
        let lock = fs::read_dir(locks).unwrap().next().unwrap().unwrap().path();
        left.0.send((fs::read(&lock).unwrap(), lock)).unwrap();
    };
    repo.storage
        .put(&label(), source_from([Step::Run(Box::new(copy_lock))]), &no_progress())
        .await
        .unwrap();
    let (content, lock) = left.1.recv().unwrap();
    fs::write(lock, content).unwrap();
    for command in commands {
        let words: Vec<_> = command.split(' ').skip(5).map(str::to_owned).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        assert!(command.starts_with("restic -r /"));
        assert!(command.contains(" --password-file "));
        let Some(output) = restic(&repo, RECOVERY_PASSWORD, &words) else { return };
        assert!(output.status.success(), "{command}: {}", output_text(&output));
    }
    assert_eq!(fs::read(target.join("a")).unwrap(), vec![1; 5000]);
}

/// A relation file grows or shrinks between its listing and its reading; restic must restore what
/// was read.
#[tokio::test(flavor = "multi_thread")]
async fn files_whose_size_changed_are_stored_as_they_were_read() {
    let repo = local_repo(PAGES).await;
    let resized = |path: &str, listed_size: u64, len: usize| {
        let bytes = noise(11, len);
        file_with(
            path,
            Some(listed_size),
            false,
            Box::new(move || Ok(Box::new(std::io::Cursor::new(bytes)))),
        )
    };
    let steps = [
        dir("d"),
        resized("d/grew", 8192, 200_000),
        resized("d/new", 0, 70_000),
        resized("d/shrank", 1 << 20, 100),
        resized("d/void", 4096, 0),
    ];
    let stored = repo.storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    let sizes: Vec<_> =
        repo.storage.entries(&stored.snapshot).await.unwrap().into_iter().map(|e| e.kind).collect();
    let file = |size| SnapshotEntryKind::File { size };
    assert_eq!(sizes, [SnapshotEntryKind::Dir, file(200_000), file(70_000), file(100), file(0)]);
    let target = repo.dir.path().join("out");
    let Some(out) = restic(
        &repo,
        RECOVERY_PASSWORD,
        &["restore", "latest", "--target", target.to_str().unwrap()],
    ) else {
        return;
    };
    assert!(out.status.success(), "{}", output_text(&out));
    for (name, len) in [("grew", 200_000), ("new", 70_000), ("shrank", 100), ("void", 0)] {
        assert_eq!(fs::read(target.join("d").join(name)).unwrap(), noise(11, len), "{name}");
    }
    let check = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]).unwrap();
    assert!(check.status.success(), "{}", output_text(&check));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_backup_leaves_nothing_behind() {
    let repo = local_repo(PAGES).await;
    let breaks = file_with(
        "b",
        None,
        false,
        Box::new(|| Ok(Box::new(FailingReader(Noise { state: 5, remaining: 40 << 20 })))),
    );
    repo.storage
        .put(&label(), source_from([file("a", noise(1, 100_000)), breaks]), &no_progress())
        .await
        .unwrap_err();
    assert_eq!(
        (
            repo.packs().len(),
            repo.count_files("snapshots"),
            repo.count_files("index"),
            repo.count_files("tmp")
        ),
        (0, 0, 0, 0)
    );
    if let Some(out) = restic(&repo, RECOVERY_PASSWORD, &["snapshots", "--json"]) {
        assert!(matches!(output_text(&out).trim(), "[]" | "null"), "{}", output_text(&out));
    }
}

/// The caller goes away in the middle; the same backup is taken again later.
#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_backup_is_invisible_and_can_be_taken_again() {
    let repo = local_repo(PAGES).await;
    let label = label();
    let (reached, wait) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    let step = Step::Run(Box::new(move || {
        reached.send(()).unwrap();
        let _ = released.recv_timeout(Duration::from_secs(20));
    }));
    let source = source_from([file("a", noise(1, 20 << 20)), step, file("b", noise(2, 1000))]);
    let storage = repo.storage.clone();
    let taken = label.clone();
    let task = tokio::spawn(async move { storage.put(&taken, source, &Progress::default()).await });
    tokio::task::spawn_blocking(move || wait.recv().unwrap()).await.unwrap();
    task.abort();
    assert!(task.await.unwrap_err().is_cancelled());
    drop(release);
    // `repair` waits until the abandoned backup has ended.
    repo.storage.repair(&no_progress()).await.unwrap();
    assert!(repo.storage.list().await.unwrap().is_empty());
    assert_eq!(repo.count_files("snapshots"), 0);
    let stored = repo
        .storage
        .put(&label, source_from([file("a", noise(1, 20 << 20))]), &no_progress())
        .await
        .unwrap();
    repo.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

/// A killed process leaves unindexed packs, indexed packs without a snapshot, and half-written
/// files.
#[tokio::test(flavor = "multi_thread")]
async fn remnants_of_a_crash_are_collected() {
    let repo = local_repo_with_keep_delete(PAGES, Duration::ZERO).await;
    let kept = repo
        .storage
        .put(&label(), source_from([file("keep", noise(1, 2 << 20))]), &no_progress())
        .await
        .unwrap();
    let before = repo.storage.usage().await.unwrap().repository_bytes;
    let lost = repo
        .storage
        .put(&label(), source_from([file("lost", noise(2, 8 << 20))]), &no_progress())
        .await
        .unwrap();
    fs::remove_file(repo.repository().join("snapshots").join(&lost.snapshot)).unwrap();
    let stray = repo.repository().join("data/ab").join("ab".repeat(32));
    fs::write(&stray, noise(3, 1000)).unwrap();

    let mut freed = 0;
    for _ in 0..3 {
        freed += repo.storage.prune().await.unwrap();
    }
    assert!(freed >= 8 << 20, "{freed}");
    assert!(!stray.exists());
    assert!(repo.storage.usage().await.unwrap().repository_bytes < before + 20_000);
    repo.storage.verify(&kept.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    if let Some(check) = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]) {
        assert!(check.status.success(), "{}", output_text(&check));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn space_that_may_be_in_use_is_not_freed_at_once() {
    let repo = local_repo(PAGES).await;
    repo.storage
        .put(&label(), source_from([file("keep", noise(1, 1 << 20))]), &no_progress())
        .await
        .unwrap();
    let stored = repo
        .storage
        .put(&label(), source_from([file("a", noise(2, 8 << 20))]), &no_progress())
        .await
        .unwrap();
    repo.storage.delete(&[stored.snapshot]).await.unwrap();
    for _ in 0..3 {
        repo.storage.prune().await.unwrap();
    }
    assert!(repo.storage.usage().await.unwrap().repository_bytes > 9 << 20);
    // And a backup that needs it finds it.
    let again = repo
        .storage
        .put(&label(), source_from([file("a", noise(2, 8 << 20))]), &no_progress())
        .await
        .unwrap();
    repo.storage.prune().await.unwrap();
    repo.storage.verify(&again.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_known_is_not_stored_again() {
    let repo = local_repo(PAGES).await;
    let mut data = noise(1, 16 << 20);
    let first = repo
        .storage
        .put(&label(), source_from([file("a", data.clone())]), &no_progress())
        .await
        .unwrap();
    assert!(first.added_bytes > 16 << 20);
    data[5 << 20] ^= 1;
    let second =
        repo.storage.put(&label(), source_from([file("a", data)]), &no_progress()).await.unwrap();
    assert!(second.added_bytes < 200_000, "{}", second.added_bytes);
    assert_eq!(second.data_bytes, 16 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_backups_at_once() {
    let repo = local_repo(PAGES).await;
    let put = |seed| {
        let storage = repo.storage.clone();
        async move {
            storage
                .put(
                    &label(),
                    source_from([file("a", noise(seed, 10 << 20)), file("b", noise(0, 5 << 20))]),
                    &no_progress(),
                )
                .await
        }
    };
    let (a, b) = tokio::join!(put(1), put(2));
    for stored in [a.unwrap(), b.unwrap()] {
        repo.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    }
    // The same backup twice at once is one backup.
    let twice = label();
    let put = || async {
        repo.storage.put(&twice, source_from([file("c", noise(7, 1 << 20))]), &no_progress()).await
    };
    let (a, b) = tokio::join!(put(), put());
    assert_eq!(a.unwrap().snapshot, b.unwrap().snapshot);
    assert_eq!(repo.storage.list().await.unwrap().len(), 3);
    if let Some(check) = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]) {
        assert!(check.status.success(), "{}", output_text(&check));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_come_and_go() {
    let repo = local_repo(PAGES).await;
    let stored = repo
        .storage
        .put(&label(), source_from([file("a", vec![1; 100])]), &no_progress())
        .await
        .unwrap();
    let opens = |key: &str| {
        let reference = RepositoryRef {
            keys: RepositoryKeys { own: Secret::new(key), recovery: vec![] },
            ..repo.reference.clone()
        };
        // A new process: nothing is remembered.
        async move { OpenStorages::new().open(&reference, false).await }
    };
    let wrong = opens("another").await.err().unwrap();
    assert_eq!((wrong.kind, wrong.code.as_str()), (ErrorKind::Forbidden, "wrong_key"));
    assert!(!format!("{wrong:?}").contains("another\""));
    opens(RECOVERY_PASSWORD).await.unwrap().metadata(&stored.snapshot).await.unwrap();

    let keys = |own: &str, recovery: &[&str]| RepositoryKeys {
        own: Secret::new(own),
        recovery: recovery.iter().map(|k| Secret::new(*k)).collect(),
    };
    repo.storage.keys().unwrap().ensure_keys(&keys(OWN_PASSWORD, &["second"])).await.unwrap();
    repo.storage.keys().unwrap().ensure_keys(&keys(OWN_PASSWORD, &["second"])).await.unwrap();
    assert_eq!(repo.count_files("keys"), 2);
    assert!(opens(RECOVERY_PASSWORD).await.is_err());
    opens("second").await.unwrap();

    // Own key changed: the open handle goes on, the old key opens nothing any more.
    repo.storage.keys().unwrap().ensure_keys(&keys("own-2", &[])).await.unwrap();
    assert_eq!(repo.count_files("keys"), 1);
    repo.storage.list().await.unwrap();
    assert!(opens(OWN_PASSWORD).await.is_err());
    opens("own-2")
        .await
        .unwrap()
        .verify(&stored.snapshot, ScrubDepth::Data, &no_progress())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_creation_is_done_again() {
    let repo = local_repo(PAGES).await;
    fs::remove_file(repo.repository().join("config")).unwrap();
    assert_eq!(
        repo.storages.open(&repo.reference, false).await.err().unwrap().kind,
        ErrorKind::NotFound
    );
    let storage = repo.storages.open(&repo.reference, true).await.unwrap();
    assert_eq!(repo.count_files("keys"), 2);
    storage.put(&label(), source_from([file("a", vec![1])]), &no_progress()).await.unwrap();
    if let Some(check) = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]) {
        assert!(check.status.success(), "{}", output_text(&check));
    }
    // With data in it, a repository without its config is not made anew.
    fs::remove_file(repo.repository().join("config")).unwrap();
    assert_eq!(
        repo.storages.open(&repo.reference, true).await.err().unwrap().kind,
        ErrorKind::Integrity
    );
    assert_eq!(repo.count_files("keys"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_can_look() {
    let repo = local_repo(PAGES).await;
    let (steps, _) = sample();
    repo.storage.put(&label(), source_from(steps), &no_progress()).await.unwrap();
    let mut open = vec![repo.dir.path().join("place")];
    let mut seen = 0;
    while let Some(path) = open.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let expected = if meta.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(meta.permissions().mode() & 0o777, expected, "{}", path.display());
        seen += 1;
        if meta.is_dir() {
            open.extend(fs::read_dir(&path).unwrap().map(|e| e.unwrap().path()));
        }
    }
    assert!(seen > 260);
    assert_eq!(repo.count_files("tmp"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_followed_out_of_the_place() {
    let repo = local_repo(PAGES).await;
    let elsewhere = repo.dir.path().join("precious");
    fs::create_dir(&elsewhere).unwrap();
    fs::write(elsewhere.join("file"), "x").unwrap();
    let repository = repo.repository();
    fs::remove_dir_all(&repository).unwrap();
    std::os::unix::fs::symlink(&elsewhere, &repository).unwrap();
    assert_eq!(
        repo.storages.open(&repo.reference, true).await.err().unwrap().kind,
        ErrorKind::Forbidden
    );
    assert_eq!(repo.storages.remove(&repo.reference).await.unwrap_err().kind, ErrorKind::Forbidden);
    assert!(elsewhere.join("file").exists());
    fs::remove_file(&repository).unwrap();
    repo.storages.open(&repo.reference, true).await.unwrap();
    std::os::unix::fs::symlink(&elsewhere, repository.join("data/link")).unwrap();
    repo.storages.remove(&repo.reference).await.unwrap();
    assert!(elsewhere.join("file").exists());
    assert!(!repository.exists());
    assert!(!repository.parent().unwrap().exists());
}

/// An unmounted disk does not count as an empty storage, and another disk at its mount point is not
/// mistaken for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_went_away_is_missed_and_known_again() {
    let repo = local_repo(PAGES).await;
    let stored = repo.storage.put(&label(), source_from(sample().0), &no_progress()).await.unwrap();
    let mounted = repo.dir.path().join("place");
    let away = repo.dir.path().join("away");
    let known = RepositoryRef {
        storage: StorageSpec { holds_backups: true, ..repo.reference.storage.clone() },
        ..repo.reference.clone()
    };
    fs::rename(&mounted, &away).unwrap();
    for is_mount_point in [false, true] {
        if is_mount_point {
            fs::create_dir(&mounted).unwrap();
        }
        for create in [true, false] {
            let e = repo.storages.open(&known, create).await.err().unwrap();
            assert_eq!((e.kind, e.code.clone()), (ErrorKind::Unavailable, STORAGE_EMPTY), "{e}");
        }
        let rows = repo.storages.check(&known.storage).await.unwrap().rows;
        assert!(rows.len() == 1, "{rows:?}");
        assert!(rows[0].failed(), "{rows:?}");
        assert!(rows[0].detail.contains("Mount its disk again"), "{rows:?}");
        assert!(if is_mount_point {
            fs::read_dir(&mounted).unwrap().count() == 0
        } else {
            !mounted.exists()
        });
    }
    // Another installation, which does not know of them, starts there with the same name and other
    // keys.
    let other = repo.storages.open(&repo.reference, true).await.unwrap();
    other.put(&label(), source_from(sample().0), &no_progress()).await.unwrap();
    fs::rename(&mounted, repo.dir.path().join("other")).unwrap();
    fs::rename(&away, &mounted).unwrap();
    let back = repo.storages.open(&known, true).await.unwrap();
    back.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn old_half_written_files_are_swept() {
    let repo = local_repo(PAGES).await;
    let old = repo.repository().join("tmp/old");
    let young = repo.repository().join("tmp/young");
    for path in [&old, &young] {
        fs::write(path, "x").unwrap();
    }
    let past = std::time::SystemTime::now() - Duration::from_secs(48 * 3600);
    fs::File::options().write(true).open(&old).unwrap().set_modified(past).unwrap();
    OpenStorages::new().open(&repo.reference, false).await.unwrap();
    assert!(!old.exists());
    assert!(young.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_is_looked_at_before_it_is_used() {
    let dir = tempfile::tempdir().unwrap();
    let check = |path: &Path| {
        let spec = StorageSpec {
            place: StorageLocation::Local { path: path.into() },
            ..reference(path, PAGES).storage
        };
        async move { OpenStorages::new().check(&spec).await.unwrap() }
    };
    let failed = |report: &StorageReport| {
        report.rows.iter().filter(|r| !r.ok).map(|r| r.name.clone()).collect::<Vec<_>>()
    };

    let good = check(&dir.path().join("new/place")).await;
    assert_eq!(failed(&good), Vec::<String>::new(), "{good:?}");
    assert!(good.free_bytes.unwrap() > 0);
    assert!(good.total_bytes.unwrap() >= good.free_bytes.unwrap());
    assert_eq!(fs::read_dir(dir.path().join("new/place")).unwrap().count(), 0);

    let open = dir.path().join("open");
    fs::create_dir(&open).unwrap();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o755)).unwrap();
    let report = check(&open).await;
    assert_eq!(failed(&report), ["permissions"]);
    assert!(report.rows.iter().any(|r| r.detail.contains("chmod 700")), "{report:?}");

    let node = dir.path().join("nodes/nd_1");
    fs::create_dir_all(&node).unwrap();
    fs::write(node.join("identity.json"), "{}").unwrap();
    assert_eq!(failed(&check(&node.join("backups")).await), ["placement"]);
    assert_eq!(failed(&check(Path::new("relative/path")).await), ["path"]);

    let file = dir.path().join("file");
    fs::write(&file, "x").unwrap();
    assert!(failed(&check(&file).await).contains(&"writable".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_read_and_emptied() {
    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().join("small");
    let Some(_mounted) = Tmpfs::new(&mount, "size=100m,mode=0700") else { return };
    let reference = reference(&mount, PAGES);
    full::assert_readable_and_prunable(&OpenStorages::new(), &reference, &mount).await;
    let at = repository_path(&reference);
    let repo = LocalRepo {
        dir,
        storages: OpenStorages::new(),
        storage: OpenStorages::new().open(&reference, false).await.unwrap(),
        reference,
    };
    let Some(check) = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]) else { return };
    assert!(check.status.success(), "{}: {}", at.display(), output_text(&check));
    assert!(
        output_text(&check).contains("no errors were found"),
        "{}: {}",
        at.display(),
        output_text(&check)
    );
}

/// Uses a small tmpfs.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_an_error_that_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().join("small");
    let Some(_mounted) = Tmpfs::new(&mount, "size=24m,mode=0700") else { return };
    let reference = reference(&mount, PAGES);
    let storage = OpenStorages::new().open(&reference, true).await.unwrap();
    assert!(
        storage
            .free_bytes()
            .await
            .unwrap()
            .is_some_and(|free| (16 << 20..=24 << 20).contains(&free))
    );
    let small = storage
        .put(&label(), source_from([file("a", noise(1, 1 << 20))]), &no_progress())
        .await
        .unwrap();
    let error = storage
        .put(
            &label(),
            source_from([file("b", noise(2, 60 << 20)), file("c", noise(3, 1 << 20))]),
            &no_progress(),
        )
        .await
        .unwrap_err();
    assert!(error.kind == ErrorKind::NoSpace, "{error:?}");
    assert!(error.message.contains(mount.to_str().unwrap()), "{error:?}");
    let repository = repository_path(&reference);
    assert_eq!(fs::read_dir(repository.join("tmp")).unwrap().count(), 0);
    // The failed backup's data is deleted, and the storage still works.
    assert!(storage.usage().await.unwrap().repository_bytes < 2 << 20);
    storage
        .put(&label(), source_from([file("c", noise(3, 1 << 20))]), &no_progress())
        .await
        .unwrap();
    storage.verify(&small.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

/// Two editions of one cluster's repository have different master keys.
#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "the test asks the real restic for the master keys")]
async fn another_edition_is_another_repository_with_another_master_key() {
    let repo = local_repo(PAGES).await;
    let next = RepositoryRef {
        storage: StorageSpec { edition: 2, ..repo.reference.storage.clone() },
        ..repo.reference.clone()
    };
    assert!(repo.storages.open(&next, false).await.is_err(), "it is not there before it is made");
    let beside = repo.storages.open(&next, true).await.unwrap();
    let one = repo
        .storage
        .put(&label(), source_from([file("a", noise(1, 300_000))]), &no_progress())
        .await
        .unwrap();
    let two = beside
        .put(&label(), source_from([file("a", noise(1, 300_000))]), &no_progress())
        .await
        .unwrap();
    assert!(two.added_bytes > 300_000, "nothing is shared: {}", two.added_bytes);
    let project = next.project.clone();
    let cluster = next.cluster.clone();
    let found = repo.storages.discover(&next.storage).await.unwrap();
    assert_eq!(found, [(project.clone(), cluster.clone(), 1), (project, cluster, 2)]);
    for (storage, snapshot, other) in
        [(&repo.storage, &one.snapshot, &two.snapshot), (&beside, &two.snapshot, &one.snapshot)]
    {
        storage.verify(snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        assert!(storage.verify(other, ScrubDepth::Data, &no_progress()).await.is_err());
    }
    let commands = beside.manual_commands(&two.snapshot, "key", "out").join(" ");
    assert!(commands.contains(&format!("{}.2", next.cluster)), "{commands}");

    let key = repo.dir.path().join("key");
    std::fs::write(&key, RECOVERY_PASSWORD).unwrap();
    let mut masters = vec![];
    for directory in
        [repo.repository(), repo.repository().with_file_name(format!("{}.2", next.cluster))]
    {
        let mut run = std::process::Command::new("restic");
        run.args(["--no-cache", "cat", "masterkey", "--password-file"])
            .arg(&key)
            .arg("-r")
            .arg(&directory);
        let Ok(output) = run.output() else {
            return mainstay_testkit::missing("the look by restic: it is not installed");
        };
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        masters.push(output.stdout);
    }
    assert!(masters[0] != masters[1]);
    assert!(masters.iter().all(|m| !m.is_empty()));
    repo.storages.remove(&repo.reference).await.unwrap();
    beside.verify(&two.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}
