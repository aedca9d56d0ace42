//! Backups share their data, also when they run at the same time or reuse deleted data.

use super::*;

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
