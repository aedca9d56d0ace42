//! Damaged packs, index files and records: how they are found, remembered and repaired.

use super::*;

/// Changes a byte of each pack of data. A second call repairs them.
fn flip_all(repo: &LocalRepo) {
    let packs: Vec<_> =
        repo.packs().into_iter().filter(|pack| pack.metadata().unwrap().len() > 1 << 20).collect();
    assert!(packs.len() >= 5, "{packs:?}");
    packs.iter().for_each(|pack| flip_bit(pack, 100_000));
}

async fn put(repo: &LocalRepo) -> mainstay_model::Result<StoredSnapshot> {
    repo.storage.put(&label(), source_from([file("a", noise(1, 90 << 20))]), &no_progress()).await
}

async fn assert_sound(repo: &LocalRepo, stored: &StoredSnapshot) {
    repo.storage
        .get(&stored.snapshot, Arc::new(CollectSink::default()), &no_progress())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_verification_one_backup_replaces_all_damaged_packs() {
    let repo = local_repo(PAGES).await;
    let stored = put(&repo).await.unwrap();
    flip_all(&repo);
    assert_eq!(
        repo.storage
            .verify(&stored.snapshot, ScrubDepth::Data, &no_progress())
            .await
            .unwrap_err()
            .kind,
        ErrorKind::Integrity
    );
    assert_sound(&repo, &put(&repo).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_skips_only_the_packs_that_were_read_since_its_time() {
    let repo = local_repo(PAGES).await;
    let source = source_from([file("a", noise(1, 3 << 20))]);
    let stored = repo.storage.put(&label(), source, &no_progress()).await.unwrap();
    let verify = async |depth| repo.storage.verify(&stored.snapshot, depth, &no_progress()).await;
    let before = jiff::Timestamp::now().into();
    verify(ScrubDepth::Data).await.unwrap();
    tokio::time::sleep(Duration::from_millis(2)).await;
    let after = jiff::Timestamp::now().into();
    let largest = repo.packs().into_iter().max_by_key(|pack| pack.metadata().unwrap().len());
    flip_bit(&largest.unwrap(), 100_000);
    verify(ScrubDepth::DataNotReadSince(before)).await.expect("the pack is not read again");
    let damage = verify(ScrubDepth::DataNotReadSince(after)).await.unwrap_err();
    assert_eq!(damage.kind, ErrorKind::Integrity);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failed_restore_no_backup_builds_on_damage_that_it_did_not_reach() {
    let repo = local_repo(PAGES).await;
    let stored = put(&repo).await.unwrap();
    flip_all(&repo);
    let restored =
        repo.storage.get(&stored.snapshot, Arc::new(CollectSink::default()), &no_progress()).await;
    assert_eq!(restored.unwrap_err().kind, ErrorKind::Integrity);
    let refused = put(&repo).await.unwrap_err();
    assert!(refused.is_transient(), "{refused}");
    assert_sound(&repo, &put(&repo).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn packs_that_were_put_back_count_again() {
    let repo = local_repo(PAGES).await;
    let stored = put(&repo).await.unwrap();
    flip_all(&repo);
    assert_eq!(
        repo.storage
            .verify(&stored.snapshot, ScrubDepth::Data, &no_progress())
            .await
            .unwrap_err()
            .kind,
        ErrorKind::Integrity
    );
    flip_all(&repo);
    repo.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert_sound(&repo, &stored).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_byte_is_found_and_named() {
    let repo = local_repo(PAGES).await;
    let stored = repo
        .storage
        .put(&label(), source_from([file("a", noise(1, 20 << 20))]), &no_progress())
        .await
        .unwrap();
    let pack = repo.packs().remove(0);
    flip_bit(&pack, 100_000);
    repo.storage.verify(&stored.snapshot, ScrubDepth::Structure, &no_progress()).await.unwrap();
    let name = pack.file_name().unwrap().to_str().unwrap();
    let found =
        repo.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(name), "{found}");
    let sink = CollectSink::default();
    let found = repo
        .storage
        .get(&stored.snapshot, Arc::new(sink.clone()), &no_progress())
        .await
        .unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(name), "{found}");
    assert_eq!(sink.0.lock().unwrap().finished, 0);

    // The next backup does not build on the damaged pack, and what it stores mends the old one.
    let again = repo
        .storage
        .put(&label(), source_from([file("a", noise(1, 20 << 20))]), &no_progress())
        .await
        .unwrap();
    assert!(again.added_bytes > 16 << 20);
    for snapshot in [&stored.snapshot, &again.snapshot] {
        repo.storage.get(snapshot, Arc::new(CollectSink::default()), &no_progress()).await.unwrap();
        repo.storage.verify(snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        // A process that has not found the damage yet finds its way, too.
        let fresh = OpenStorages::new().open(&repo.reference, false).await.unwrap();
        fresh.verify(snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        fresh.get(snapshot, Arc::new(CollectSink::default()), &no_progress()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_and_shortened_packs_are_found_without_reading() {
    let repo = local_repo(PAGES).await;
    let stored = repo
        .storage
        .put(&label(), source_from([file("a", noise(1, 20 << 20))]), &no_progress())
        .await
        .unwrap();
    let pack = repo.packs().remove(0);
    let name = pack.file_name().unwrap().to_str().unwrap().to_owned();
    let bytes = fs::read(&pack).unwrap();
    fs::write(&pack, &bytes[..1000]).unwrap();
    let found = repo
        .storage
        .verify(&stored.snapshot, ScrubDepth::Structure, &no_progress())
        .await
        .unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(&name), "{found}");
    fs::remove_file(&pack).unwrap();
    let found = repo
        .storage
        .verify(&stored.snapshot, ScrubDepth::Structure, &no_progress())
        .await
        .unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(&name), "{found}");
    let found = repo
        .storage
        .get(&stored.snapshot, Arc::new(CollectSink::default()), &no_progress())
        .await
        .unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(&name), "{found}");
    // A backup does not build on what is lost; and what it stores mends the old one.
    let fresh = OpenStorages::new().open(&repo.reference, false).await.unwrap();
    let again = fresh
        .put(&label(), source_from([file("b", noise(1, 20 << 20))]), &no_progress())
        .await
        .unwrap();
    assert!(again.added_bytes > 16 << 20);
    for snapshot in [stored.snapshot, again.snapshot] {
        fresh.verify(&snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    }
    fresh.prune().await.unwrap();
}

async fn put_small(storage: &Arc<dyn Storage>) -> StoredSnapshot {
    storage
        .put(&label(), source_from([file("a", noise(1, 2 << 20))]), &no_progress())
        .await
        .unwrap()
}

async fn damage_of(
    storage: &Arc<dyn Storage>,
    stored: &StoredSnapshot,
    depth: ScrubDepth,
) -> mainstay_model::Error {
    let e = storage.verify(&stored.snapshot, depth, &no_progress()).await.unwrap_err();
    assert_eq!(e.kind, ErrorKind::Integrity, "{e}");
    e
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_known_after_a_restart() {
    let repo = local_repo(PAGES).await;
    let old = put_small(&repo.storage).await;
    flip_bit(&repo.packs()[0], 100_000);
    assert_eq!(repo.storages.newly_damaged(), []);
    damage_of(&repo.storage, &old, ScrubDepth::Data).await;
    assert_eq!(
        repo.storages.newly_damaged(),
        [(repo.reference.storage.id.clone(), repo.reference.cluster.clone())]
    );
    repo.storage.scrub(&[], ScrubDepth::Structure, &no_progress()).await.unwrap();
    assert_eq!(repo.storages.newly_damaged(), []);

    damage_of(&reopen(&repo).await, &old, ScrubDepth::Structure).await;
    let new = put_small(&reopen(&repo).await).await;
    assert!(new.added_bytes > 2 << 20);
    assert!(restore_file(&reopen(&repo).await, &new.snapshot, "a").await == noise(1, 2 << 20));
    for _ in 0..2 {
        reopen(&repo).await.prune().await.unwrap();
    }
    assert_eq!(repo.count_files("damaged"), 0);
    assert_restic_finds_no_fault(&repo);
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_the_storage_cannot_record_is_kept_on_this_host() {
    let repo = local_repo(PAGES).await;
    let old = put_small(&repo.storage).await;
    let state = repo.dir.path().join("state");
    let start = async || {
        OpenStorages::new()
            .with_state_dir(state.clone())
            .open(&repo.reference, false)
            .await
            .unwrap()
    };
    let storage = start().await;
    flip_bit(&repo.packs()[0], 100_000);
    // Nothing can be written without this directory, and the next start makes it again.
    fs::remove_dir(repo.repository().join("tmp")).unwrap();
    damage_of(&storage, &old, ScrubDepth::Data).await;
    assert!(!repo.repository().join("damaged").exists());
    damage_of(&start().await, &old, ScrubDepth::Structure).await;
    damage_of(&reopen(&repo).await, &old, ScrubDepth::Structure).await;
}

/// Earlier versions left two copies of a blob, and no sign which one is damaged.
#[tokio::test(flavor = "multi_thread")]
async fn of_two_copies_the_good_one_is_read_and_kept() {
    for is_first_damaged in [true, false] {
        for is_read_first in [true, false] {
            let repo = local_repo(PAGES).await;
            let old = put_small(&repo.storage).await;
            let first = repo.packs().remove(0);
            flip_bit(&first, 100_000);
            damage_of(&repo.storage, &old, ScrubDepth::Data).await;
            let new = put_small(&repo.storage).await;
            if !is_first_damaged {
                flip_bit(&first, 100_000);
                flip_bit(repo.packs()[..2].iter().find(|pack| **pack != first).unwrap(), 100_000);
            }
            fs::remove_dir_all(repo.repository().join("damaged")).unwrap();
            if is_read_first {
                assert!(
                    restore_file(&reopen(&repo).await, &new.snapshot, "a").await
                        == noise(1, 2 << 20)
                );
            }
            for _ in 0..3 {
                reopen(&repo).await.prune().await.unwrap();
            }
            assert!(
                restore_file(&reopen(&repo).await, &old.snapshot, "a").await == noise(1, 2 << 20)
            );
            assert!(repo.storage.usage().await.unwrap().repository_bytes < 3 << 20);
            assert_restic_finds_no_fault(&repo);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_saves_the_good_blobs_of_a_damaged_pack() {
    let repo = local_repo_with_keep_delete(PAGES, Duration::ZERO).await;
    let both = repo
        .storage
        .put(
            &label(),
            source_from([file("a", noise(1, 2 << 20)), file("b", noise(2, 1 << 20))]),
            &no_progress(),
        )
        .await
        .unwrap();
    let one = put_small(&repo.storage).await;
    let pack = repo.packs().remove(0);
    flip_bit(&pack, 5 << 19);
    let all = [both.snapshot.clone(), one.snapshot.clone()];
    let found = repo.storage.scrub(&all, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert_eq!((found.damaged.len(), found.damaged_files), (2, vec![pack.display().to_string()]));
    repo.storage.repair(&no_progress()).await.unwrap();
    let found = reopen(&repo).await.scrub(&all, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert_eq!(found.damaged.keys().collect::<Vec<_>>(), [&both.snapshot]);
    // The pack stays as long as it has the only copy of something, so that it can be put back from
    // elsewhere.
    repo.storage.prune().await.unwrap();
    assert!(pack.exists());
    repo.storage.delete(&all[..1]).await.unwrap();
    repo.storage.prune().await.unwrap();
    assert_restic_finds_no_fault(&repo);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_index_file_stops_no_restore_and_no_backup() {
    let repo = local_repo(PAGES).await;
    let old = put_small(&repo.storage).await;
    let index = files_in(&repo, "index").remove(0);
    flip_bit(&index, 40);
    let found = damage_of(&repo.storage, &old, ScrubDepth::Structure).await;
    assert!(found.message.contains(index.to_str().unwrap()), "{found}");
    assert!(found.message.contains("storage repair"), "{found}");
    assert!(restore_file(&repo.storage, &old.snapshot, "a").await == noise(1, 2 << 20));
    let new = put_small(&repo.storage).await;
    assert!(new.added_bytes < 100_000, "{new:?}");
    assert!(
        new.checks.iter().any(|check| check.detail.contains("1 damaged index file")),
        "{new:?}"
    );
    repo.storage.verify(&old.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert_restic_finds_no_fault(&repo);
}

#[tokio::test(flavor = "multi_thread")]
async fn packs_without_an_index_are_named_again_instead_of_deleted() {
    let repo = local_repo_with_keep_delete(PAGES, Duration::ZERO).await;
    let old = put_small(&repo.storage).await;
    files_in(&repo, "index").iter().for_each(|index| fs::remove_file(index).unwrap());
    damage_of(&repo.storage, &old, ScrubDepth::Structure).await;
    for _ in 0..3 {
        repo.storage.prune().await.unwrap();
    }
    repo.storage.verify(&old.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    assert_restic_finds_no_fault(&repo);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_record_hides_no_other_and_keeps_its_data_until_the_repair() {
    let repo = local_repo_with_keep_delete(PAGES, Duration::ZERO).await;
    let stored = put_small(&repo.storage).await;
    let record = repo.repository().join("snapshots").join(&stored.snapshot);
    flip_bit(&record, 40);
    repo.storage.put(&label(), source_from([file("a", vec![2])]), &no_progress()).await.unwrap();
    let SnapshotListing { snapshots, damaged } = repo.storage.list_with_damage().await.unwrap();
    assert!(snapshots.len() == 1, "{damaged:?}");
    assert!(damaged[0].kind == ErrorKind::Integrity, "{damaged:?}");
    assert!(damaged[0].message.contains(&stored.snapshot), "{damaged:?}");
    for _ in 0..3 {
        assert_eq!(repo.storage.prune().await.unwrap_err().kind, ErrorKind::Integrity);
    }
    flip_bit(&record, 40);
    repo.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    flip_bit(&record, 40);
    repo.storage.repair(&no_progress()).await.unwrap();
    assert!(!record.exists());
    assert_restic_finds_no_fault(&repo);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_config_or_key_file_stops_no_restore_and_is_replaced() {
    for damaged in 0..3 {
        let repo = local_repo(PAGES).await;
        let stored = put_small(&repo.storage).await;
        let file = [files_in(&repo, "keys"), vec![repo.repository().join("config")]]
            .concat()
            .remove(damaged);
        flip_bit(&file, 0);
        let reader = reopen(&repo).await;
        assert!(restore_file(&reader, &stored.snapshot, "a").await == noise(1, 2 << 20));
        assert_eq!(
            reader.scrub(&[], ScrubDepth::Data, &no_progress()).await.unwrap().damaged_files,
            [file.display().to_string()]
        );
        let writer = OpenStorages::new().open(&repo.reference, true).await.unwrap();
        assert!(put_small(&writer).await.added_bytes < 100_000);
        assert_eq!(
            writer.scrub(&[], ScrubDepth::Data, &no_progress()).await.unwrap().damaged_files,
            [""; 0]
        );
        assert_restic_finds_no_fault(&repo);
    }
}
