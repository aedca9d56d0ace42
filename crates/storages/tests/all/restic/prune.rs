//! Prune beside readers and the archive, and on a storage that returns wrong bytes.

use super::{archive::WalUploader, *};
use crate::common::s3::{Fault, S3Server};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// Returns a backup that needs only half of each pack.
async fn half_used(storage: &Arc<dyn Storage>, seed: u64) -> StoredSnapshot {
    let kept = || file("kept", noise(seed, 1 << 20));
    let old = storage
        .put(
            &label(),
            source_from([file("gone", noise(seed + 1000, 1 << 20)), kept()]),
            &no_progress(),
        )
        .await
        .unwrap();
    let new = storage.put(&label(), source_from([kept()]), &no_progress()).await.unwrap();
    storage.delete(&[old.snapshot]).await.unwrap();
    new
}

#[tokio::test(flavor = "multi_thread")]
async fn a_race_with_a_prune_is_no_damage() {
    let repo = local_repo_with_keep_delete(PAGES, Duration::ZERO).await;
    let other = reopen(&repo).await;
    for seed in 0..12 {
        let stored = half_used(&repo.storage, seed).await;
        let is_pruned = AtomicBool::new(false);
        let prune = async {
            for _ in 0..2 {
                other.prune().await.unwrap();
            }
            is_pruned.store(true, Ordering::Release);
        };
        let read = async {
            while !is_pruned.load(Ordering::Acquire) {
                repo.storage
                    .verify(&stored.snapshot, ScrubDepth::Data, &no_progress())
                    .await
                    .unwrap();
                assert!(
                    restore_file(&repo.storage, &stored.snapshot, "kept").await
                        == noise(seed, 1 << 20)
                );
            }
        };
        tokio::join!(prune, read);
    }
    assert!(!repo.repository().join("damaged").exists());
    assert_restic_finds_no_fault(&repo);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_follows_data_that_is_moved_while_it_runs() {
    let server = S3Server::start().await;
    let reference = server.reference("", PAGES);
    let open = async || {
        OpenStorages::with_keep_delete(Duration::ZERO).open(&reference, true).await.unwrap()
    };
    let reader = open().await;
    let pruner = open().await;
    let stored = half_used(&pruner, 1).await;
    let is_reading = Arc::new(AtomicBool::new(false));
    let is_pruned = Arc::new(AtomicBool::new(false));
    let reading = is_reading.clone();
    let once = AtomicBool::new(false);
    let pruned = is_pruned.clone();
    // The first read of a pack is answered only after the prune.
    server.set_faults(move |request| {
        if request.matches("GET", "/data/") && !once.swap(true, Ordering::AcqRel) {
            reading.store(true, Ordering::Release);
            tokio::task::block_in_place(|| {
                mainstay_testkit::until("the prune ends", || pruned.load(Ordering::Acquire))
            });
        }
        Fault::None
    });
    let prune = async {
        mainstay_testkit::eventually("the restore reads", async || {
            is_reading.load(Ordering::Acquire)
        })
        .await;
        assert!(pruner.prune().await.unwrap() + pruner.prune().await.unwrap() > 2 << 20);
        is_pruned.store(true, Ordering::Release);
    };
    assert!(
        tokio::join!(restore_file(&reader, &stored.snapshot, "kept"), prune).0 == noise(1, 1 << 20)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_goes_on_during_prunes_and_loses_nothing() {
    let repo = local_repo_with_keep_delete(PAGES, Duration::ZERO).await;
    let mut uploader = WalUploader::new(&repo.storage);
    let is_done = AtomicBool::new(false);
    let upload = async {
        for _ in 0..120 {
            uploader.upload().await;
        }
        is_done.store(true, Ordering::Release);
    };
    let prune = async {
        while !is_done.load(Ordering::Acquire) {
            repo.storage.prune().await.unwrap();
        }
    };
    tokio::join!(upload, prune);
    for _ in 0..2 {
        repo.storage.prune().await.unwrap();
    }
    uploader.assert_restores(&repo.storage).await;
    assert!(repo.packs().len() < 30, "{} packs", repo.packs().len());
    assert!(repo.count_files("index") == 1, "{} packs", repo.packs().len());
    assert_restic_finds_no_fault(&repo);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_replaced_by_an_object_that_does_not_read_back() {
    for dir in ["/data/", "/index/"] {
        let server = S3Server::start().await;
        let storage = OpenStorages::with_keep_delete(Duration::ZERO)
            .open(&server.reference("", PAGES), true)
            .await
            .unwrap();
        let stored = half_used(&storage, 1).await;
        let before = server.stored_files();
        let known = before.clone();
        server.set_faults(move |request| {
            let is_new = !known.iter().any(|name| {
                name.rsplit('/')
                    .next()
                    .is_some_and(|id| id.len() == 64 && request.path_and_query.contains(id))
            });
            if request.matches("GET", dir) && is_new && !request.path_and_query.contains("prefix") {
                Fault::WrongByte
            } else {
                Fault::None
            }
        });
        for _ in 0..2 {
            assert_eq!(storage.prune().await.unwrap_err().kind, ErrorKind::Integrity);
        }
        assert_eq!(server.stored_files(), before);
        storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_packs_are_deleted_a_day_after_they_were_marked() {
    let repo = local_repo(PAGES).await;
    let hours = Arc::new(AtomicI64::new(0));
    let shown = hours.clone();
    let clock = move || MTIME.plus_seconds(3600 * shown.load(Ordering::Relaxed));
    let storage =
        OpenStorages::new().with_clock(Arc::new(clock)).open(&repo.reference, false).await.unwrap();
    half_used(&storage, 1).await;
    for (hour, is_due, megabytes) in [(0, true, 3), (-100, true, 3), (22, true, 3), (23, false, 1)]
    {
        hours.store(hour, Ordering::Relaxed);
        assert_eq!(storage.is_prune_due(), is_due, "at {hour}");
        storage.prune().await.unwrap();
        assert_eq!(storage.usage().await.unwrap().repository_bytes >> 20, megabytes, "at {hour}");
    }
}
