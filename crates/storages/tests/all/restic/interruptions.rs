//! Backups that fail, are abandoned or are killed, and the removal of what they leave behind.

use super::*;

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
    // With data in it, a repository without its config is not created again.
    fs::remove_file(repo.repository().join("config")).unwrap();
    assert_eq!(
        repo.storages.open(&repo.reference, true).await.err().unwrap().kind,
        ErrorKind::Integrity
    );
    assert_eq!(repo.count_files("keys"), 2);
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
