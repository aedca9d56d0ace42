//! Work that reports nothing for long counts as stuck, and the chunks of a terabyte take minutes to
//! look up.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn looking_up_the_chunks_of_a_snapshot_is_progress() {
    let repo = local_repo(PAGES).await;
    let progress = Progress::default();
    let stored = repo
        .storage
        .put(&label(), source_from([file("a", noise(1, 900_000))]), &progress)
        .await
        .unwrap();
    let put = progress.sample();
    assert!(put.sentence == "verifying", "{put:?}");
    assert!(put.done == put.total, "{put:?}");
    assert!(put.done >= 900_000, "{put:?}");
    repo.storage.verify(&stored.snapshot, ScrubDepth::Structure, &progress).await.unwrap();
    assert_eq!(progress.sample().done, put.done);
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_is_progress_only_while_the_backup_waits_for_the_storage() {
    let dir = tempfile::tempdir().unwrap();
    let mut slow = reference(&dir.path().join("place"), PAGES);
    slow.storage.limits.bandwidth = Some(500_000);
    let storage = OpenStorages::new().open(&slow, true).await.unwrap();
    let progress = Progress::default();
    let (resume, resumed) = mpsc::channel::<()>();
    let source = source_from([
        file("a", noise(1, 1_000_000)),
        Step::Run(Box::new(move || resumed.recv().unwrap())),
        file("b", vec![1]),
    ]);
    let shows_traffic = || progress.sample().sentence.contains("has transferred");
    let watch = async {
        storage
            .put(&label(), source_from([file("other", noise(2, 700_000))]), &no_progress())
            .await
            .unwrap();
        assert!(!shows_traffic(), "the traffic of another backup hides that this one hangs");
        resume.send(()).unwrap();
        mainstay_testkit::eventually("the traffic is shown", async || shows_traffic()).await;
    };
    let own = label();
    tokio::join!(storage.put(&own, source, &progress), watch).0.unwrap();
    assert!(!shows_traffic());
}
