//! Borg repositories against Borg itself, against damage, and against interruption.

mod takeover;
mod wal_archive;

use crate::common::{borg::*, *};
use mainstay_drivers::{engine::Chunking, progress::Progress, storage::*};
use mainstay_model::{BackupId, Error, ErrorKind, Secret};
use mainstay_storages::OpenStorages;
use mainstay_testkit::{eventually, saw};
use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::Duration,
};

const PAGES: Chunking = Chunking::Fixed(64 << 10);

struct Fixture {
    dir: tempfile::TempDir,
    storages: OpenStorages,
    reference: RepositoryRef,
    storage: Arc<dyn Storage>,
}

async fn fixture() -> Option<Fixture> {
    fixture_with(std::convert::identity).await
}

async fn fixture_with(add_keys: fn(RepositoryRef) -> RepositoryRef) -> Option<Fixture> {
    if !is_installed("borg") {
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let storages = storages(dir.path());
    let reference = add_keys(in_directory(&dir.path().join("place"), PAGES));
    let storage = storages.open(&reference, true).await.unwrap();
    Some(Fixture { dir, storages, reference, storage })
}

impl Fixture {
    fn url(&self) -> PathBuf {
        repository_dir(&self.reference)
    }

    fn run_borg(&self, args: &[&str]) -> std::process::Output {
        let url = self.url();
        let args: Vec<_> = args.iter().map(|a| a.replace("REPO", url.to_str().unwrap())).collect();
        run_borg(self.dir.path(), &args.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Whether every run has deleted its directory.
    fn has_no_run_directories(&self) -> bool {
        fs::read_dir(self.dir.path().join("borg/runs")).unwrap().next().is_none()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stock_borg_gives_equal_bytes_by_the_printed_commands() {
    let Some(fixture) = fixture_with(with_recovery).await else { return };
    let (steps, files) = sample();
    let label = label();
    let stored = fixture.storage.put(&label, source_from(steps), &no_progress()).await.unwrap();
    assert_eq!(stored.snapshot, label.backup.as_str());
    let key = fixture.dir.path().join("the key");
    let target = fixture.dir.path().join("out");
    fs::write(&key, format!("{RECOVERY_PASSWORD}\n")).unwrap();
    let commands = fixture.storage.manual_commands(
        &stored.snapshot,
        key.to_str().unwrap(),
        target.to_str().unwrap(),
    );
    // Run the commands in a shell, as a user would.
    let output = command("sh")
        .args(["-ec", &commands.join("\n")])
        .env("BORG_BASE_DIR", fixture.dir.path().join("person"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{commands:?}: {}", output_text(&output));
    for (path, bytes) in &files {
        assert!(&fs::read(target.join(path)).unwrap() == bytes, "{path} differs");
    }
    assert_eq!(fs::read_link(target.join("a/link")).unwrap(), Path::new("exact"));
    assert_eq!((mode_of(&target.join("z/last")), mode_of(&target.join("z"))), (0o640, 0o700));
    let record =
        mainstay_storages::Record::from_json(&fs::read(target.join("mainstay.json")).unwrap())
            .unwrap();
    assert_eq!((record.label, record.facts), (label, metadata()));
    let config = fs::read_to_string(fixture.url().join("config")).unwrap();
    assert!(config.contains("key = "), "the key is in the repository: {config}");
    assert!(fixture.has_no_run_directories());
}

/// The passphrase is in no process's arguments or environment.
#[tokio::test(flavor = "multi_thread")]
async fn no_process_shows_the_passphrase() {
    let Some(fixture) = fixture().await else { return };
    let seen = Arc::new(AtomicBool::new(false));
    let flag = seen.clone();
    let url = fixture.url().to_str().unwrap().to_owned();
    let inspect = Step::Run(Box::new(move || {
        let ours = processes_with(&url);
        for (pid, line) in &ours {
            let environ = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            assert!(!line.contains(OWN_PASSWORD), "{line}");
            assert!(!String::from_utf8_lossy(&environ).contains(OWN_PASSWORD), "{line}");
        }
        flag.store(ours.iter().any(|(_, line)| line.contains(" create ")), Ordering::SeqCst);
    }));
    fixture
        .storage
        .put(
            &label(),
            source_from([file("a", noise(1, 1000)), inspect, file("b", vec![1])]),
            &no_progress(),
        )
        .await
        .unwrap();
    assert!(seen.load(Ordering::SeqCst), "borg was not seen at work");
}

/// Flips a bit in the largest segment, and returns that segment's path.
fn damage_segment(repository: &Path) -> PathBuf {
    let segments = fs::read_dir(repository.join("data/0")).unwrap().flatten().map(|e| e.path());
    let largest = segments.max_by_key(|p| p.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&largest, bytes).unwrap();
    largest
}

#[tokio::test(flavor = "multi_thread")]
async fn no_backup_builds_on_damage_until_it_is_repaired() {
    let Some(fixture) = fixture().await else { return };
    let data = || source_from([file("big", noise(3, 4 << 20))]);
    let old = fixture.storage.put(&label(), data(), &no_progress()).await.unwrap();
    damage_segment(&fixture.url());
    let restarted = storages(fixture.dir.path()).open(&fixture.reference, true).await.unwrap();
    let error = restarted.put(&label(), data(), &no_progress()).await.unwrap_err();
    assert!(error.kind == ErrorKind::Integrity, "{error:?}");
    assert!(error.message.contains("borg check --repair --verify-data"), "{error:?}");
    assert_eq!(restarted.list().await.unwrap().len(), 1);
    let mut repair = command("borg");
    repair
        .args(["check", "--repair", "--verify-data"])
        .arg(fixture.url())
        .env("BORG_CHECK_I_KNOW_WHAT_I_AM_DOING", "YES");
    let repaired = repair
        .env("BORG_BASE_DIR", fixture.dir.path().join("person"))
        .env("BORG_PASSPHRASE", OWN_PASSWORD)
        .output()
        .unwrap();
    assert!(repaired.status.success(), "{}", output_text(&repaired));
    let new = restarted.put(&label(), data(), &no_progress()).await.unwrap();
    restarted.verify(&new.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    // Borg has put zeroes in place of what it lost.
    assert_eq!(
        restarted.verify(&old.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap_err().kind,
        ErrorKind::Integrity
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_segment_fails_verification_and_borgs_own_check() {
    let Some(fixture) = fixture().await else { return };
    let stored = fixture
        .storage
        .put(&label(), source_from([file("big", noise(3, 4 << 20))]), &no_progress())
        .await
        .unwrap();
    fixture.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert!(fixture.run_borg(&["check", "--verify-data", "REPO"]).status.success());
    let largest = damage_segment(&fixture.url());
    let error = fixture
        .storage
        .verify(&stored.snapshot, ScrubDepth::Data, &no_progress())
        .await
        .unwrap_err();
    assert_eq!(error.kind, ErrorKind::Integrity, "{error:?}");
    let segment = largest.file_name().unwrap().to_str().unwrap();
    assert!(error.message.contains(&format!("segment {segment}")), "{error:?}");
    let error = fixture
        .storage
        .get(&stored.snapshot, Arc::new(DiscardSink::default()), &no_progress())
        .await
        .unwrap_err();
    assert_eq!(error.kind, ErrorKind::Integrity, "{error:?}");
    assert!(!fixture.run_borg(&["check", "REPO"]).status.success());
}

/// Borg's own repair replaces lost data with zeroes, and then reports the archive as intact.
#[tokio::test(flavor = "multi_thread")]
async fn an_archive_that_is_not_what_was_fed_fails_verification() {
    let Some(fixture) = fixture().await else { return };
    let stored = fixture
        .storage
        .put(
            &label(),
            source_from([file("a", noise(3, 100_000)), file("b", vec![1; 10])]),
            &no_progress(),
        )
        .await
        .unwrap();
    let recreated = fixture.run_borg(&[
        "recreate",
        "--exclude",
        "sh:**/a",
        "--exclude",
        "a",
        &format!("REPO::{}", stored.snapshot),
    ]);
    assert!(recreated.status.success(), "{}", output_text(&recreated));
    let error = fixture
        .storage
        .verify(&stored.snapshot, ScrubDepth::Data, &no_progress())
        .await
        .unwrap_err();
    assert_eq!(error.kind, ErrorKind::Integrity);
    assert!(error.message.contains("a in archive"), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_dies_leaves_no_archive() {
    let Some(fixture) = fixture().await else { return };
    let breaks = file_with(
        "c",
        None,
        false,
        Box::new(|| Ok(Box::new(FailingReader(Noise { state: 7, remaining: 3 << 20 })))),
    );
    let error = fixture
        .storage
        .put(&label(), source_from([file("b", noise(5, 300_000)), breaks]), &no_progress())
        .await
        .unwrap_err();
    assert_eq!(error.code, "source_unreadable", "{error:?}");
    let device = tempfile::tempdir().unwrap();
    symlink("/dev/zero", device.path().join("endless")).unwrap();
    let target = device.path().join("endless");
    let error = fixture
        .storage
        .put(&label(), source_from([link("l", target.to_str().unwrap())]), &no_progress())
        .await
        .unwrap_err();
    assert_eq!(error.code, "source_invalid", "{error:?}");
    assert!(fixture.storage.list().await.unwrap().is_empty());
    let stock = output_text(&fixture.run_borg(&["list", "--short", "REPO"]));
    assert!(stock.lines().all(|name| name.starts_with("key-")), "{stock}");
    assert!(fixture.run_borg(&["check", "REPO"]).status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_borg_leaves_nothing_visible_and_the_next_backup_works() {
    let Some(fixture) = fixture().await else { return };
    let url = fixture.url().to_str().unwrap().to_owned();
    let kill = Step::Run(Box::new(move || {
        let borg = processes_with(&url)
            .into_iter()
            .find(|(_, line)| line.contains(" create "))
            .expect("borg at work")
            .0;
        rustix::process::kill_process(
            rustix::process::Pid::from_raw(borg).unwrap(),
            rustix::process::Signal::KILL,
        )
        .unwrap();
    }));
    let label = label();
    let error = fixture
        .storage
        .put(
            &label,
            source_from([file("a", noise(1, 1 << 20)), kill, file("b", noise(2, 8 << 20))]),
            &no_progress(),
        )
        .await
        .unwrap_err();
    assert_eq!(error.code, "borg_killed", "{error:?}");
    assert!(fixture.storage.list().await.unwrap().is_empty());
    let stored = fixture
        .storage
        .put(&label, source_from([file("a", noise(1, 1 << 20))]), &no_progress())
        .await
        .unwrap();
    assert_eq!(
        fixture.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap()
            >> 20,
        1
    );
    assert!(fixture.run_borg(&["check", "--verify-data", "REPO"]).status.success());
    assert!(fixture.has_no_run_directories());
}

#[tokio::test(flavor = "multi_thread")]
async fn borg_does_not_outlive_its_caller() {
    let Some(fixture) = fixture().await else { return };
    let storage = fixture.storage.clone();
    let url = fixture.url().to_str().unwrap().to_owned();
    let (started, has_started) = mpsc::channel();
    let (release, held) = mpsc::channel::<()>();
    let step = Step::Run(Box::new(move || {
        started.send(()).unwrap();
        let _ = held.recv_timeout(Duration::from_secs(120));
    }));
    let put = tokio::spawn(async move {
        storage.put(&label(), source_from([file("a", noise(1, 1000)), step]), &no_progress()).await
    });
    tokio::task::spawn_blocking(move || {
        has_started.recv_timeout(Duration::from_secs(120)).unwrap()
    })
    .await
    .unwrap();
    assert!(!processes_with(&url).is_empty());
    put.abort();
    let _ = put.await;
    eventually("the end of borg", async || saw(processes_with(&url)).is_empty()).await;
    release.send(()).unwrap();
    fixture.storage.put(&label(), source_from([file("a", vec![1])]), &no_progress()).await.unwrap();
    assert_eq!(fixture.storage.list().await.unwrap().len(), 1);
}

/// Neither the pending archive of an interrupted run nor a user's archive is a backup.
#[tokio::test(flavor = "multi_thread")]
async fn only_published_archives_are_backups() {
    let Some(fixture) = fixture().await else { return };
    let label = label();
    fs::write(fixture.dir.path().join("half"), "half").unwrap();
    let half = fixture.dir.path().join("half");
    for name in
        [format!("pending-{}", label.backup), format!("pending-{}", BackupId::new()), "mine".into()]
    {
        let made = fixture.run_borg(&["create", &format!("REPO::{name}"), half.to_str().unwrap()]);
        assert!(made.status.success(), "{}", output_text(&made));
    }
    assert!(fixture.storage.list().await.unwrap().is_empty());
    assert_eq!(fixture.storage.metadata("mine").await.unwrap_err().kind, ErrorKind::NotFound);
    let stored = fixture
        .storage
        .put(&label, source_from([file("a", vec![1; 100])]), &no_progress())
        .await
        .unwrap();
    fixture.storage.delete(&["mine".into()]).await.unwrap();
    fixture.storage.prune().await.unwrap();
    let names = output_text(&fixture.run_borg(&["list", "--short", "REPO"]));
    assert!(names.contains("mine"), "{names}");
    assert!(names.contains(&stored.snapshot), "{names}");
    assert!(!names.contains(&format!("pending-{}", label.backup)), "{names}");
    // An archive with a backup's name but without its label counts as damage.
    let made = fixture.run_borg(&[
        "create",
        &format!("REPO::{}", BackupId::new()),
        half.to_str().unwrap(),
    ]);
    assert!(made.status.success());
    assert_eq!(fixture.storage.list().await.unwrap_err().kind, ErrorKind::Integrity);
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_pages_are_stored_once_and_space_comes_back() {
    let Some(fixture) = fixture().await else { return };
    let mut data = noise(1, 8 << 20);
    let first = fixture
        .storage
        .put(&label(), source_from([file("a", data.clone())]), &no_progress())
        .await
        .unwrap();
    data[4 << 20] ^= 1;
    let second = fixture
        .storage
        .put(&label(), source_from([file("a", data)]), &no_progress())
        .await
        .unwrap();
    assert!(second.added_bytes < 2 << 20, "{}", second.added_bytes);
    assert!(fixture.storage.usage().await.unwrap().repository_bytes > 8 << 20);
    fixture.storage.delete(&[first.snapshot, second.snapshot]).await.unwrap();
    assert!(fixture.storage.prune().await.unwrap() > 8 << 20);
    assert_eq!(fixture.storage.usage().await.unwrap().snapshots, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_key_does_not_open_it() {
    let Some(fixture) = fixture().await else { return };
    let keys = RepositoryKeys { own: Secret::new("another"), recovery: vec![] };
    let error = fixture
        .storages
        .open(&RepositoryRef { keys, ..fixture.reference.clone() }, true)
        .await
        .err()
        .unwrap();
    assert_eq!((error.kind, error.code.as_str()), (ErrorKind::Forbidden, "wrong_key"));
    assert!(!format!("{error:?}").contains("another\""));
}

/// Over SSH, where nothing can be listed, a recovery key alone opens the repository.
#[tokio::test(flavor = "multi_thread")]
async fn recovery_keys_come_and_go() {
    let Some(sshd) = Sshd::start(false) else { return };
    let reference = with_recovery(sshd.reference(PAGES));
    let agent = storages(sshd.dir.path());
    let storage = agent.open(&reference, true).await.unwrap();
    let stored = storage
        .put(&label(), source_from([file("a", vec![1; 100])]), &no_progress())
        .await
        .unwrap();
    let with_key = |key: &str| RepositoryRef {
        keys: RepositoryKeys { own: Secret::new(key), recovery: vec![] },
        ..reference.clone()
    };
    // Another process on another machine, with the recovery key and nothing else.
    let other_host = tempfile::tempdir().unwrap();
    let opened =
        borg::storages(other_host.path()).open(&with_key(RECOVERY_PASSWORD), false).await.unwrap();
    assert_eq!(opened.metadata(&stored.snapshot).await.unwrap().1, metadata());
    storage.keys().unwrap().try_key(&Secret::new(RECOVERY_PASSWORD)).await.unwrap();

    let keys = RepositoryKeys {
        own: Secret::new(OWN_PASSWORD),
        recovery: vec![Secret::new("the next one")],
    };
    storage.keys().unwrap().ensure_keys(&keys).await.unwrap();
    storage.keys().unwrap().ensure_keys(&keys).await.unwrap();
    assert_eq!(
        agent.open(&with_key(RECOVERY_PASSWORD), false).await.err().unwrap().code,
        "wrong_key"
    );
    assert_eq!(
        storage.keys().unwrap().try_key(&Secret::new(RECOVERY_PASSWORD)).await.unwrap_err().code,
        "wrong_key"
    );
    storage.keys().unwrap().try_key(&Secret::new("the next one")).await.unwrap();
    agent
        .open(&with_key("the next one"), false)
        .await
        .unwrap()
        .verify(&stored.snapshot, ScrubDepth::Data, &no_progress())
        .await
        .unwrap();
    assert_eq!(storage.list().await.unwrap().len(), 1, "keys are no backups");
    agent.remove(&reference).await.unwrap();
    let project = sshd.dir.path().join("repositories").join(reference.project.as_str());
    assert!(fs::read_dir(project).unwrap().next().is_none(), "a removed repository leaves no key");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_only_directory_says_that_nothing_is_deleted() {
    let Some(fixture) = fixture().await else { return };
    let stored = fixture
        .storage
        .put(&label(), source_from([file("a", vec![1; 100])]), &no_progress())
        .await
        .unwrap();
    assert!(fixture.run_borg(&["config", "REPO", "append_only", "1"]).status.success());
    assert_refuses_deletion(&*fixture.storage, &stored.snapshot).await;
    assert_eq!(fixture.storages.remove(&fixture.reference).await.unwrap_err().code, "append_only");
    fixture
        .storage
        .put(&label(), source_from([file("a", vec![2; 100])]), &no_progress())
        .await
        .unwrap();
    assert_eq!(fixture.storage.list().await.unwrap().len(), 2);
}

async fn assert_refuses_deletion(storage: &dyn Storage, snapshot: &str) {
    for error in [
        storage.delete(&[snapshot.to_owned()]).await.unwrap_err(),
        storage.prune().await.unwrap_err(),
    ] {
        assert_eq!(
            (error.kind, error.code.as_str()),
            (ErrorKind::Conflict, "append_only"),
            "{error:?}"
        );
        assert!(error.message.contains("borg compact"));
    }
    assert_eq!(storage.list().await.unwrap()[0].id, snapshot);
    storage.delete(&[BackupId::new().to_string()]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn over_ssh_an_append_only_host_says_that_nothing_is_deleted() {
    let Some(sshd) = Sshd::start(true) else { return };
    let storages = storages(sshd.dir.path());
    let reference = sshd.reference(PAGES);
    let storage = storages.open(&reference, true).await.unwrap();
    let stored = storage
        .put(&label(), source_from([file("a", vec![1; 100])]), &no_progress())
        .await
        .unwrap();
    assert_refuses_deletion(&*storage, &stored.snapshot).await;
    assert_eq!(storages.remove(&reference).await.unwrap_err().code, "append_only");
    // Check twice, as the first probe could not be deleted.
    for _ in 0..2 {
        let report = storages.check(&reference.storage).await.unwrap();
        assert!(report.rows.iter().all(|row| row.ok), "{:?}", report.rows);
        assert!(
            report
                .rows
                .iter()
                .any(|row| row.name == "deletion" && row.detail.contains("append-only")),
            "{:?}",
            report.rows
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_with_another_key_and_a_key_that_is_not_let_in_are_refused() {
    let Some(sshd) = Sshd::start(false) else { return };
    let storages = storages(sshd.dir.path());
    let wrong_host = reference_to(sshd.location("other"), Some(sshd.key("user")), PAGES);
    let error = storages.open(&wrong_host, true).await.err().unwrap();
    assert_eq!(
        (error.kind, error.code.as_str()),
        (ErrorKind::Forbidden, "host_key_mismatch"),
        "{error:?}"
    );
    let wrong_key = reference_to(sshd.location("host"), Some(sshd.key("other")), PAGES);
    let error = storages.open(&wrong_key, true).await.err().unwrap();
    assert_eq!(
        (error.kind, error.code.as_str()),
        (ErrorKind::Forbidden, "login_refused"),
        "{error:?}"
    );
    let report = storages.check(&wrong_key.storage).await.unwrap();
    assert!(
        report.rows.iter().any(|row| !row.ok && row.detail.contains("authorized_keys")),
        "{:?}",
        report.rows
    );
    let without = reference_to(sshd.location("host"), None, PAGES);
    assert_eq!(storages.open(&without, true).await.err().unwrap().kind, ErrorKind::Invalid);
    let mut elsewhere = sshd.reference(PAGES);
    let StorageLocation::Borg(place) = &mut elsewhere.storage.place else { unreachable!() };
    place.repository = place.repository.replace("/repositories", "/elsewhere");
    let error = storages.open(&elsewhere, true).await.err().unwrap();
    assert_eq!(error.kind, ErrorKind::Forbidden, "{error:?}");
}

/// `borg serve` lists nothing, so disaster recovery finds the repositories in a list that is stored
/// next to them.
#[tokio::test(flavor = "multi_thread")]
async fn repositories_on_another_host_are_found_without_a_catalogue() {
    let Some(sshd) = Sshd::start(false) else { return };
    let storages = storages(sshd.dir.path());
    let one = sshd.reference(PAGES);
    assert_eq!(storages.discover(&one.storage).await.unwrap_err().code, "not_listable");
    let other = RepositoryRef { cluster: mainstay_model::ClusterId::new(), ..one.clone() };
    let (first, second) = tokio::join!(storages.open(&one, true), storages.open(&other, true));
    first.unwrap();
    second.unwrap();
    storages.open(&one, true).await.unwrap();
    // Another process on another machine.
    let other_host = tempfile::tempdir().unwrap();
    let stranger = borg::storages(other_host.path());
    let mut found = stranger.discover(&one.storage).await.unwrap();
    let mut expected = vec![
        (one.project.clone(), one.cluster.clone(), 1),
        (other.project.clone(), other.cluster.clone(), 1),
    ];
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
    let report = stranger.check(&one.storage).await.unwrap();
    assert!(
        report
            .rows
            .iter()
            .any(|r| r.name == "index" && r.ok && r.detail.contains("2 repositories")),
        "{:?}",
        report.rows
    );
    storages.remove(&other).await.unwrap();
    assert_eq!(
        stranger.discover(&one.storage).await.unwrap(),
        [(one.project.clone(), one.cluster.clone(), 1)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_is_tried_before_it_is_used() {
    let Some(fixture) = fixture().await else { return };
    let report = fixture.storages.check(&fixture.reference.storage).await.unwrap();
    assert!(report.rows.iter().all(|row| row.ok), "{:?}", report.rows);
    for name in ["borg", "reachable", "writable", "deletion"] {
        assert!(report.rows.iter().any(|row| row.name == name), "{name} in {:?}", report.rows);
    }
    assert!(report.free_bytes.is_some());
    assert!(!fixture.dir.path().join("place/mainstay-probe").exists());
    assert!(fixture.has_no_run_directories());
}

#[tokio::test(flavor = "multi_thread")]
async fn without_borg_the_kind_is_not_offered() {
    let dir = tempfile::tempdir().unwrap();
    let storages = OpenStorages::new().with_borg(borg_runner(dir.path()).with_program(None));
    assert!(!storages.kinds().contains(&"borg"));
    let reference = in_directory(&dir.path().join("place"), PAGES);
    let error: Error = storages.open(&reference, true).await.err().unwrap();
    assert_eq!(error.code, "borg_missing");
    assert!(error.message.contains("apt-get install borgbackup"));
    let report = storages.check(&reference.storage).await.unwrap();
    assert!(
        report.rows.iter().any(|row| !row.ok && row.detail.contains("apt-get install borgbackup")),
        "{:?}",
        report.rows
    );
    if is_installed("borg") {
        let other = tempfile::tempdir().unwrap();
        assert!(crate::common::borg::storages(other.path()).kinds().contains(&"borg"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_backup_ends_borg_at_once() {
    let Some(fixture) = fixture().await else { return };
    let progress = Progress::default();
    let cancel = progress.clone();
    let endless = file_with(
        "endless",
        None,
        false,
        Box::new(|| Ok(Box::new(Noise { state: 1, remaining: u64::MAX }))),
    );
    let label = label();
    let put = fixture.storage.put(&label, source_from([endless]), &progress);
    let stop = async {
        eventually("some progress", async || saw(cancel.sample().done) > 1 << 20).await;
        cancel.cancel();
    };
    let (put, ()) = tokio::join!(put, stop);
    assert_eq!(put.unwrap_err().code, "cancelled");
    assert!(fixture.storage.list().await.unwrap().is_empty());
}
