//! The WAL archive in a Borg repository of its own.

use super::{PAGES, damage_segment, fixture, fixture_with};
use crate::common::{borg::*, *};
use mainstay_drivers::{Result, storage::*};
use mainstay_model::{ErrorKind, Secret, backup::BackupMetadata};
use mainstay_storages::OpenStorages;
use mainstay_testkit::{eventually, servers::SshServer};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

const SEGMENT: usize = 16 << 20;

fn wal_label() -> SnapshotLabel {
    SnapshotLabel { kind: WAL_KIND.into(), ..label() }
}

fn segment(written: usize) -> Vec<u8> {
    let mut bytes = noise(1, written);
    bytes.resize(SEGMENT, 0);
    bytes
}

/// A source that knows its size, as that of the agent does.
struct WalSource(Box<dyn SnapshotSource>);

impl SnapshotSource for WalSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.0.next()
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.0.finish()
    }
    fn expected_bytes(&self) -> Option<u64> {
        Some(SEGMENT as u64)
    }
}

fn wal(written: usize) -> Box<dyn SnapshotSource> {
    Box::new(WalSource(source_from([file("wal", segment(written))])))
}

async fn upload(storage: &dyn Storage, written: usize) -> String {
    storage.put(&wal_label(), wal(written), &no_progress()).await.unwrap().snapshot
}

async fn assert_holds(storage: &dyn Storage, snapshot: &str, written: usize) {
    let sink = CollectSink::default();
    storage.get(snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    assert!(sink.0.lock().unwrap().files["wal"] == segment(written));
}

async fn ids(storage: &dyn Storage) -> Vec<String> {
    storage.list().await.unwrap().into_iter().map(|snapshot| snapshot.id).collect()
}

fn wal_repository_dir(reference: &RepositoryRef) -> PathBuf {
    repository_dir(reference).with_extension("log")
}

fn segments(repository: &Path) -> usize {
    fs::read_dir(repository.join("data/0")).unwrap().count()
}

/// Starts a backup that holds its repository until the sender is dropped.
async fn endless_backup(
    storage: &Arc<dyn Storage>,
) -> (mpsc::Sender<()>, tokio::task::JoinHandle<Result<StoredSnapshot>>) {
    let (started, has_started) = mpsc::channel();
    let (release, held) = mpsc::channel::<()>();
    let wait = Step::Run(Box::new(move || {
        started.send(()).unwrap();
        let _ = held.recv();
    }));
    let storage = storage.clone();
    let backup = tokio::spawn(async move {
        storage.put(&label(), source_from([file("a", noise(1, 1000)), wait]), &no_progress()).await
    });
    eventually("the backup runs", async || has_started.try_recv()).await;
    (release, backup)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_upload_takes_four_runs_and_leaves_no_files_for_long() {
    if !is_installed("borg") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("counted");
    let calls = dir.path().join("calls");
    fs::write(
        &program,
        format!("#!/bin/sh\necho \"$4\" >> {}\nexec borg \"$@\"\n", calls.display()),
    )
    .unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let storages =
        OpenStorages::new().with_borg(borg_runner(dir.path()).with_program(Some(program)));
    let reference = in_directory(&dir.path().join("place"), PAGES);
    let mut replaced = upload(&*storages.open(&reference, true).await.unwrap(), 1000).await;
    for n in 1..=31 {
        fs::write(&calls, "").unwrap();
        let storage = storages.open(&reference, true).await.unwrap();
        let newer = upload(&*storage, 1000 + n * 3000).await;
        storage.delete(&[std::mem::replace(&mut replaced, newer)]).await.unwrap();
        let compact = if n == 30 { "compact\n" } else { "" };
        assert_eq!(
            fs::read_to_string(&calls).unwrap(),
            format!("create\nexport-tar\nrename\ndelete\n{compact}"),
            "upload {n}"
        );
    }
    assert!(
        segments(&wal_repository_dir(&reference)) < 20,
        "{} segments",
        segments(&wal_repository_dir(&reference))
    );
    assert!(
        run_borg(
            dir.path(),
            &["check", "--verify-data", wal_repository_dir(&reference).to_str().unwrap()]
        )
        .status
        .success()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_backup_prune_or_verification_holds_it_up() {
    let Some(fixture) = fixture().await else { return };
    let old = fixture
        .storage
        .put(&label(), source_from([file("a", vec![1])]), &no_progress())
        .await
        .unwrap()
        .snapshot;
    let (release, backup) = endless_backup(&fixture.storage).await;
    let storage = fixture.storage.clone();
    let upkeep = tokio::spawn(async move {
        let progress = no_progress();
        tokio::try_join!(storage.prune(), storage.verify(&old, ScrubDepth::Data, &progress))
    });
    // At this rate the zeroes of one segment would take minutes. Another name stands for other
    // credentials.
    let mut reference = fixture.reference.clone();
    reference.storage.limits.bandwidth = Some(100_000);
    reference.storage.name = "renamed".into();
    let uploads = async {
        let storage = fixture.storages.open(&reference, true).await.unwrap();
        let start = Instant::now();
        let first = upload(&*storage, 300_000).await;
        assert!(start.elapsed() > Duration::from_secs(4), "the bandwidth does not apply");
        let second = upload(&*storage, 301_000).await;
        storage.delete(&[first]).await.unwrap();
        second
    };
    let second =
        tokio::time::timeout(Duration::from_secs(120), uploads).await.expect("the archive waits");
    assert!(!backup.is_finished());
    assert!(!upkeep.is_finished());
    fixture.storages.set_limits(&fixture.reference.storage);
    drop(release);
    backup.await.unwrap().unwrap();
    upkeep.await.unwrap().unwrap();
    assert_holds(&*fixture.storage, &second, 301_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_key_finds_and_restores_it() {
    let Some(fixture) = fixture_with(with_recovery).await else { return };
    let keys = fixture.storage.keys().unwrap();
    assert!(keys.export_wal_key().await.unwrap().is_none());
    let label = wal_label();
    let stored = fixture.storage.put(&label, wal(500_000), &no_progress()).await.unwrap();
    assert_eq!(
        fixture.storage.put(&label, wal(1), &no_progress()).await.unwrap().snapshot,
        stored.snapshot,
        "a reply was lost"
    );
    let export = keys.export_wal_key().await.unwrap().unwrap();
    assert!(export.reveal().starts_with("BORG_KEY "));
    assert!(Some(export) != keys.export_key().await.unwrap());
    let usage = fixture.storage.usage().await.unwrap();
    assert!(usage.snapshots == 1, "{usage:?}");
    assert!(usage.repository_bytes > 500_000, "{usage:?}");

    let other_host = tempfile::tempdir().unwrap();
    let stranger = storages(other_host.path());
    assert_eq!(stranger.discover(&fixture.reference.storage).await.unwrap().len(), 1);
    let keys = RepositoryKeys { own: Secret::new(RECOVERY_PASSWORD), recovery: vec![] };
    let found =
        stranger.open(&RepositoryRef { keys, ..fixture.reference.clone() }, false).await.unwrap();
    for storage in [&found, &fixture.storage] {
        let listed = storage.list().await.unwrap();
        assert_eq!(
            listed.iter().map(|s| (&s.id, &s.label)).collect::<Vec<_>>(),
            [(&stored.snapshot, &label)]
        );
    }
    assert_eq!(found.describe(&stored.snapshot).await.unwrap().label, label);
    assert!(
        found.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap()
            > SEGMENT as u64
    );

    let key = other_host.path().join("key");
    let target = other_host.path().join("out");
    fs::write(&key, RECOVERY_PASSWORD).unwrap();
    let commands = fixture.storage.manual_commands(
        &stored.snapshot,
        key.to_str().unwrap(),
        target.to_str().unwrap(),
    );
    let output = command("sh")
        .args(["-ec", &commands.join("\n")])
        .env("BORG_BASE_DIR", other_host.path().join("person"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{commands:?}: {}", output_text(&output));
    assert!(fs::read(target.join("wal")).unwrap() == segment(500_000));
    fixture.storages.remove(&fixture.reference).await.unwrap();
    assert_eq!(fs::read_dir(fixture.dir.path().join("place")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_goes_on_past_a_damaged_chunk() {
    let Some(fixture) = fixture().await else { return };
    let first = upload(&*fixture.storage, 4 << 20).await;
    damage_segment(&wal_repository_dir(&fixture.reference));
    let label = wal_label();
    assert_eq!(
        fixture.storage.put(&label, wal(5 << 20), &no_progress()).await.unwrap_err().kind,
        ErrorKind::Integrity
    );
    let second = fixture.storage.put(&label, wal(5 << 20), &no_progress()).await.unwrap().snapshot;
    fixture.storage.delete(&[first]).await.unwrap();
    assert_holds(&*fixture.storage, &second, 5 << 20).await;
    assert_eq!(ids(&*fixture.storage).await, [second]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_parts_leave_the_manifest_of_an_append_only_server() {
    let Some(sshd) = Sshd::start(true) else { return };
    let storages = storages(sshd.dir.path());
    let reference = sshd.reference(PAGES);
    let storage = storages.open(&reference, true).await.unwrap();
    let first = upload(&*storage, 1000).await;
    let second = upload(&*storage, 2000).await;
    storage.delete(&[first]).await.unwrap();
    assert_eq!(storage.prune().await.unwrap_err().code, "append_only");
    assert_eq!(storages.remove(&reference).await.unwrap_err().code, "append_only");
    assert_eq!(ids(&*storage).await, [second]);
}

/// If a server allows only the repository of the backups, the parts are stored there, as earlier
/// versions always did.
#[tokio::test(flavor = "multi_thread")]
async fn parts_beside_the_backups_are_read_and_deleted() {
    if !is_installed("ssh") || !is_installed("borg") {
        return;
    }
    let mut reference = in_directory(Path::new("/"), PAGES);
    let narrow = format!(
        "borg serve --restrict-to-repository DIR/repositories/{}",
        reference.relative_path()
    );
    let Some(server) = SshServer::start(&[
        ("narrow", &narrow),
        ("wide", "borg serve --restrict-to-path DIR/repositories"),
    ]) else {
        return;
    };
    let repository =
        format!("ssh://{}@{}{}", SshServer::user(), server.address, server.file("repositories"));
    reference.storage.place = StorageLocation::Borg(BorgLocation {
        repository,
        host_key: Some(server.public_key("host")),
    });
    reference.storage.secret = Some(server.key("narrow"));
    let storage = storages(server.dir.path()).open(&reference, true).await.unwrap();
    let old = upload(&*storage, 1000).await;
    assert_eq!(ids(&*storage).await, std::slice::from_ref(&old));

    reference.storage.secret = Some(server.key("wide"));
    let storages = storages(server.dir.path());
    let storage = storages.open(&reference, true).await.unwrap();
    let new = upload(&*storage, 2000).await;
    assert!(new.starts_with("log-"));
    assert!(!old.starts_with("log-"));
    assert_eq!(ids(&*storage).await, [old.clone(), new.clone()]);
    assert_holds(&*storage, &old, 1000).await;
    let (release, backup) = endless_backup(&storage).await;
    assert_eq!(
        storage.delete(std::slice::from_ref(&old)).await.unwrap_err().code,
        "repository_locked"
    );
    drop(release);
    let backup = backup.await.unwrap().unwrap().snapshot;
    storage.delete(&[old, new]).await.unwrap();
    assert_eq!(ids(&*storage).await, [backup]);
    storages.remove(&reference).await.unwrap();
    assert_eq!(
        fs::read_dir(server.dir.path().join("repositories").join(reference.project.as_str()))
            .unwrap()
            .count(),
        0
    );
}
