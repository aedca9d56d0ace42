//! Mainstay and restic itself at work on one repository at the same time.

use super::*;
use mainstay_drivers::{
    claims::{StorageClaims, Term},
    wait::Wait,
};
use mainstay_storages::claim_guard::ClaimGuard;
use std::process::{Child, Command, Stdio};

/// Returns the complete lock files. restic writes each under another name first.
fn locks(repo: &LocalRepo) -> Vec<std::path::PathBuf> {
    let all = fs::read_dir(repo.repository().join("locks")).unwrap().map(|e| e.unwrap().path());
    all.filter(|path| path.file_name().unwrap().len() == 64).collect()
}

/// Returns a source that runs `hook` in the middle of the backup.
fn source_with_hook(hook: impl FnOnce() + Send + 'static) -> Box<dyn SnapshotSource> {
    source_from([
        file("a", noise(1, 20 << 20)),
        Step::Run(Box::new(hook)),
        file("b", noise(2, 900_000)),
    ])
}

/// The packs of a running backup are in no snapshot yet, so restic would delete them.
#[tokio::test(flavor = "multi_thread")]
async fn restic_does_not_prune_beside_a_backup() {
    let repo = Arc::new(local_repo(PAGES).await);
    let first = repo
        .storage
        .put(&label(), source_from([file("z", noise(9, 900_000))]), &no_progress())
        .await
        .unwrap();
    repo.storage.delete(&[first.snapshot]).await.unwrap();
    let shared_repo = repo.clone();
    let channel = mpsc::channel();
    let source = source_with_hook(move || {
        let pruned = restic(&shared_repo, RECOVERY_PASSWORD, &["prune", "--max-unused", "0"]);
        let _ = channel.0.send(pruned.map(|p| (p.status.success(), output_text(&p))));
    });
    let stored = repo.storage.put(&label(), source, &no_progress()).await.unwrap();
    let Some((pruned, output)) = channel.1.recv().unwrap() else { return };
    assert!(!pruned, "{output}");
    assert!(output.contains("already locked"), "{output}");
    assert!(output.contains("mainstay"), "{output}");
    assert_eq!(locks(&repo), Vec::<std::path::PathBuf>::new(), "the lock goes with the backup");
    repo.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    let pruned = restic(&repo, RECOVERY_PASSWORD, &["prune"]).unwrap();
    assert!(pruned.status.success(), "{}", output_text(&pruned));
    let check = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]).unwrap();
    assert!(check.status.success(), "{}", output_text(&check));
}

/// A restic process that is stopped while it holds its lock.
struct StoppedRestic(Child);

impl StoppedRestic {
    fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_raw(i32::try_from(self.0.id()).unwrap()).unwrap();
        rustix::process::kill_process(pid, signal).unwrap();
    }
}

impl Drop for StoppedRestic {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts `restic prune`, and stops it once it has its lock. Returns `None` if restic is not
/// installed.
#[expect(clippy::disallowed_methods, reason = "the test is about the real restic")]
fn start_stopped_prune(repo: &LocalRepo) -> Option<StoppedRestic> {
    restic(repo, RECOVERY_PASSWORD, &["version"])?;
    let mut run = Command::new("restic");
    run.args(["-r", repo.repository().to_str().unwrap(), "--no-cache", "prune", "--password-file"])
        .arg(repo.dir.path().join("key"));
    let child = StoppedRestic(run.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let mut wait = Wait::new(Duration::from_secs(60), Duration::from_millis(1));
    while locks(repo).is_empty() {
        assert!(wait.tick_blocking(), "restic takes no lock");
    }
    child.signal(rustix::process::Signal::STOP);
    Some(child)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_restic_to_be_done() {
    let repo = Arc::new(local_repo(PAGES).await);
    for n in 0..3 {
        repo.storage
            .put(&label(), source_from([file("z", noise(n, 900_000))]), &no_progress())
            .await
            .unwrap();
    }
    let Some(restic) = start_stopped_prune(&repo) else { return };
    assert_eq!(locks(&repo).len(), 1, "it was stopped before its end");
    let shared_repo = repo.clone();
    let progress = Progress::default();
    let seen = progress.clone();
    let backup = tokio::spawn(async move {
        shared_repo
            .storage
            .put(&label(), source_from([file("a", noise(7, 900_000))]), &progress)
            .await
    });
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!backup.is_finished(), "it did not wait");
    let message = seen.sample().sentence;
    assert!(message.contains("waiting for restic"), "{message}");
    assert!(message.contains(" on "), "{message}");
    // The tasks' uploads fail instead, which raises their alerts.
    let impatient = OpenStorages::new().with_timeout(Duration::from_secs(1));
    let impatient = impatient.open(&repo.reference, false).await.unwrap();
    for kind in [WAL_KIND, CONTROL_PLANE_KIND] {
        let label = SnapshotLabel { kind: kind.into(), ..label() };
        let source = source_from([file("a", noise(8, 1000))]);
        let error = impatient.put(&label, source, &no_progress()).await.unwrap_err();
        assert!(error.code == "repository_in_use", "{kind}: {error:?}");
    }
    restic.signal(rustix::process::Signal::CONT);
    let stored = backup.await.unwrap().unwrap();
    repo.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

/// The lock of another installation is respected, and that of this installation's earlier process
/// is not.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_judged_by_its_owner() {
    let dir = tempfile::tempdir().unwrap();
    let uploads = dir.path().join("uploads");
    let reference = reference(&dir.path().join("place"), PAGES);
    let open = |storages: OpenStorages| {
        let storages = storages.with_timeout(Duration::from_secs(1));
        let reference = reference.clone();
        async move { storages.open(&reference, true).await.unwrap() }
    };
    let first = open(OpenStorages::new().with_state_dir(uploads.clone())).await;
    let locks_dir = repository_path(&reference).join("locks");
    let kept = dir.path().join("kept");
    let from = locks_dir.clone();
    let to = kept.clone();
    let source = source_with_hook(move || {
        let lock = fs::read_dir(from).unwrap().next().unwrap().unwrap().path();
        fs::create_dir(&to).unwrap();
        fs::copy(&lock, to.join(lock.file_name().unwrap())).unwrap();
    });
    first.put(&label(), source, &no_progress()).await.unwrap();
    // As if it had been killed in the middle.
    let lock = fs::read_dir(&kept).unwrap().next().unwrap().unwrap().path();
    let left = locks_dir.join(lock.file_name().unwrap());
    fs::copy(&lock, &left).unwrap();
    let error = open(OpenStorages::new()).await.prune().await.unwrap_err();
    assert!(error.code == "repository_in_use", "{error:?}");
    assert!(error.is_transient(), "{error:?}");
    assert!(error.message.contains("another Mainstay"), "{error:?}");
    assert!(left.exists());
    open(OpenStorages::new().with_state_dir(uploads)).await.prune().await.unwrap();
    assert!(!left.exists(), "it was its own");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_removes_the_lock_of_an_earlier_term() {
    let dir = tempfile::tempdir().unwrap();
    let reference = reference(&dir.path().join("place"), PAGES);
    let lead = async |number: i64, key: u8| {
        let guard = ClaimGuard::new(OpenStorages::new().with_timeout(Duration::from_secs(1)));
        guard.enforce(Default::default(), Term { number, moved_at: None }, [key; 32]);
        guard.open(&reference, true).await.unwrap()
    };
    let lost = lead(2, 1).await;
    let locks_dir = repository_path(&reference).join("locks");
    let (sender, receiver) = mpsc::channel();
    let source = source_with_hook(move || {
        let lock = fs::read_dir(locks_dir).unwrap().next().unwrap().unwrap().path();
        sender.send((fs::read(&lock).unwrap(), lock)).unwrap();
    });
    lost.put(&label(), source, &no_progress()).await.unwrap();
    // As if its host had lost power in the middle.
    let (content, left) = receiver.recv().unwrap();
    fs::write(&left, content).unwrap();
    for (term, key) in [(1, 1), (2, 1), (3, 9)] {
        let error = lead(term, key).await.prune().await.unwrap_err();
        assert!(error.code == "repository_in_use" && left.exists(), "{term}: {error:?}");
    }
    lead(3, 1).await.prune().await.unwrap();
    assert!(!left.exists());
}
