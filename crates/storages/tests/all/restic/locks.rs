//! Mainstay and restic itself at work on one repository at the same time.

use super::*;
use std::{
    process::{Child, Command, Stdio},
    time::Instant,
};

/// Those that are written to their end: restic writes under another name first.
fn locks(place: &Place1) -> Vec<std::path::PathBuf> {
    let all = fs::read_dir(place.repository().join("locks")).unwrap().map(|e| e.unwrap().path());
    all.filter(|path| path.file_name().unwrap().len() == 64).collect()
}

/// A source that does something in the middle of the backup.
fn meanwhile(what: impl FnOnce() + Send + 'static) -> Box<dyn SnapshotSource> {
    list([file("a", noise(1, 20 << 20)), Step::Wait(Box::new(what)), file("b", noise(2, 900_000))])
}

/// Its packs are in no snapshot yet: to restic they are rubbish.
#[tokio::test(flavor = "multi_thread")]
async fn restic_does_not_prune_beside_a_backup() {
    let place = Arc::new(local(PAGES).await);
    let first =
        place.storage.put(&label(), list([file("z", noise(9, 900_000))]), &quiet()).await.unwrap();
    place.storage.delete(&[first.snapshot]).await.unwrap();
    let of = place.clone();
    let tell = mpsc::channel();
    let source = meanwhile(move || {
        let pruned = restic(&of, RECOVERY, &["prune", "--max-unused", "0"]);
        let _ = tell.0.send(pruned.map(|p| (p.status.success(), text(&p))));
    });
    let stored = place.storage.put(&label(), source, &quiet()).await.unwrap();
    let Some((pruned, said)) = tell.1.recv().unwrap() else { return };
    assert!(!pruned, "{said}");
    assert!(said.contains("already locked"), "{said}");
    assert!(said.contains("mainstay"), "{said}");
    assert_eq!(locks(&place), Vec::<std::path::PathBuf>::new(), "the lock goes with the backup");
    place.storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    let pruned = restic(&place, RECOVERY, &["prune"]).unwrap();
    assert!(pruned.status.success(), "{}", text(&pruned));
    let check = restic(&place, RECOVERY, &["check", "--read-data"]).unwrap();
    assert!(check.status.success(), "{}", text(&check));
}

/// A restic that holds the repository for as long as the test wants, without doing anything.
struct Stopped(Child);

impl Stopped {
    fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_raw(i32::try_from(self.0.id()).unwrap()).unwrap();
        rustix::process::kill_process(pid, signal).unwrap();
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// `None` where restic is not installed.
#[expect(clippy::disallowed_methods, reason = "the test is about the real restic")]
fn pruning(place: &Place1) -> Option<Stopped> {
    restic(place, RECOVERY, &["version"])?;
    let mut run = Command::new("restic");
    run.args([
        "-r",
        place.repository().to_str().unwrap(),
        "--no-cache",
        "prune",
        "--password-file",
    ])
    .arg(place.dir.path().join("key"));
    let child = Stopped(run.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let begun = Instant::now();
    while locks(place).is_empty() {
        assert!(begun.elapsed() < Duration::from_secs(60), "restic takes no lock");
        std::thread::sleep(Duration::from_millis(1));
    }
    child.signal(rustix::process::Signal::STOP);
    Some(child)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_restic_to_be_done() {
    let place = Arc::new(local(PAGES).await);
    for n in 0..3 {
        place.storage.put(&label(), list([file("z", noise(n, 900_000))]), &quiet()).await.unwrap();
    }
    let Some(restic) = pruning(&place) else { return };
    assert_eq!(locks(&place).len(), 1, "it was stopped before its end");
    let of = place.clone();
    let progress = Progress::default();
    let seen = progress.clone();
    let backup = tokio::spawn(async move {
        of.storage.put(&label(), list([file("a", noise(7, 900_000))]), &progress).await
    });
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!backup.is_finished(), "it did not wait");
    let said = seen.sample().sentence;
    assert!(said.contains("waiting for restic"), "{said}");
    assert!(said.contains(" on "), "{said}");
    restic.signal(rustix::process::Signal::CONT);
    let stored = backup.await.unwrap().unwrap();
    place.storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
}

/// Another installation is respected, and what an earlier process of this one left is not.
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
    let first = open(OpenStorages::new().with_uploads(uploads.clone())).await;
    let at = repository_path(&reference).join("locks");
    let kept = dir.path().join("kept");
    let from = at.clone();
    let to = kept.clone();
    let source = meanwhile(move || {
        let lock = fs::read_dir(from).unwrap().next().unwrap().unwrap().path();
        fs::create_dir(&to).unwrap();
        fs::copy(&lock, to.join(lock.file_name().unwrap())).unwrap();
    });
    first.put(&label(), source, &quiet()).await.unwrap();
    // As if it had been killed in the middle.
    let lock = fs::read_dir(&kept).unwrap().next().unwrap().unwrap().path();
    let left = at.join(lock.file_name().unwrap());
    fs::copy(&lock, &left).unwrap();
    let error = open(OpenStorages::new()).await.prune().await.unwrap_err();
    assert!(error.code == "repository_in_use", "{error:?}");
    assert!(error.is_transient(), "{error:?}");
    assert!(error.message.contains("another Mainstay"), "{error:?}");
    assert!(left.exists());
    open(OpenStorages::new().with_uploads(uploads)).await.prune().await.unwrap();
    assert!(!left.exists(), "it was its own");
}
