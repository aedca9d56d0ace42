//! The locks that a lost machine leaves in Borg repositories.

use super::PAGES;
use crate::common::{borg::*, *};
use mainstay_drivers::{claims::StorageClaims, storage::*};
use mainstay_model::{Time, claim::LeadershipClaim};
use mainstay_storages::{OpenStorages, ReadOnly, claim_guard::ClaimGuard};
use std::{fs, path::Path, sync::Arc, time::Duration};

/// Shorter than the five minutes that a run waits for a lock.
const TIMEOUT: Duration = Duration::from_secs(200);

/// Creates the exclusive lock of a process on another host.
fn leave_lock(repository: &Path) {
    fs::create_dir(repository.join("lock.exclusive")).unwrap();
    fs::write(repository.join("lock.exclusive/lost.1-0"), "").unwrap();
    fs::write(repository.join("lock.roster"), r#"{"exclusive": [["lost", 1, 0]]}"#).unwrap();
}

fn is_locked(repository: &Path) -> bool {
    repository.join("lock.exclusive/lost.1-0").exists()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_mainstay_reads_past_a_lock_and_breaks_it_to_write() {
    let Some(sshd) = Sshd::start(false) else { return };
    let reference = sshd.reference(PAGES);
    let source = || source_from([file("a", noise(1, 1000))]);
    let part = || SnapshotLabel { kind: WAL_KIND.into(), ..label() };
    let lost = storages(sshd.dir.path()).open(&reference, true).await.unwrap();
    let backup = lost.put(&label(), source(), &no_progress()).await.unwrap().snapshot;
    let wal = lost.put(&part(), source(), &no_progress()).await.unwrap().snapshot;
    let root = sshd.dir.path().join("repositories");
    let backups = root.join(reference.relative_path());
    let log = backups.with_extension("log");
    for repository in [&backups, &log, &root.join("mainstay-index")] {
        leave_lock(repository);
    }

    let scratch = tempfile::tempdir().unwrap();
    let survey = OpenStorages::new().with_read_only(Some(ReadOnly::default()));
    let survey = survey.with_borg(borg_runner(scratch.path()));
    let found = tokio::time::timeout(TIMEOUT, survey.discover(&reference.storage)).await;
    assert_eq!(found.unwrap().unwrap().len(), 1);

    let machine = tempfile::tempdir().unwrap();
    let borg = borg_runner(machine.path()).with_lock_grace(Duration::ZERO);
    let guard = ClaimGuard::new(OpenStorages::new().with_borg(borg));
    guard.enforce(
        LeadershipClaim::new(1, Time::from(jiff::Timestamp::now()), "new"),
        Default::default(),
        [1; 32],
    );
    let storage = tokio::time::timeout(TIMEOUT, guard.open(&reference, false)).await;
    let storage = storage.unwrap().unwrap();
    for snapshot in [&backup, &wal] {
        let sink = CollectSink::default();
        storage.get(snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
        assert!(sink.0.lock().unwrap().files["a"] == noise(1, 1000));
    }
    assert!(is_locked(&backups) && is_locked(&log), "a read breaks no lock");

    storage.put(&label(), source(), &no_progress()).await.unwrap();
    storage.put(&part(), source(), &no_progress()).await.unwrap();
    assert!(!is_locked(&backups) && !is_locked(&log));
    assert_eq!(storage.list().await.unwrap().len(), 4);
}
