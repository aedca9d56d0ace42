//! Damaged packs, index files and records: how they are found, remembered and repaired.

use super::*;

/// Changes a byte of each pack of data. A second call repairs them.
fn flip_all(place: &Place1) {
    let packs: Vec<_> =
        place.packs().into_iter().filter(|pack| pack.metadata().unwrap().len() > 1 << 20).collect();
    assert!(packs.len() >= 5, "{packs:?}");
    packs.iter().for_each(|pack| flip(pack, 100_000));
}

async fn put(place: &Place1) -> mainstay_model::Result<StoredSnapshot> {
    place.storage.put(&label(), list([file("a", noise(1, 90 << 20))]), &quiet()).await
}

async fn assert_sound(place: &Place1, stored: &StoredSnapshot) {
    place.storage.get(&stored.snapshot, Arc::new(Collect::default()), &quiet()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_verification_one_backup_replaces_all_damaged_packs() {
    let place = local(PAGES).await;
    let stored = put(&place).await.unwrap();
    flip_all(&place);
    assert_eq!(
        place.storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap_err().kind,
        ErrorKind::Integrity
    );
    assert_sound(&place, &put(&place).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failed_restore_no_backup_builds_on_damage_that_it_did_not_reach() {
    let place = local(PAGES).await;
    let stored = put(&place).await.unwrap();
    flip_all(&place);
    let restored =
        place.storage.get(&stored.snapshot, Arc::new(Collect::default()), &quiet()).await;
    assert_eq!(restored.unwrap_err().kind, ErrorKind::Integrity);
    let refused = put(&place).await.unwrap_err();
    assert!(refused.is_transient(), "{refused}");
    assert_sound(&place, &put(&place).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn packs_that_were_put_back_count_again() {
    let place = local(PAGES).await;
    let stored = put(&place).await.unwrap();
    flip_all(&place);
    assert_eq!(
        place.storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap_err().kind,
        ErrorKind::Integrity
    );
    flip_all(&place);
    place.storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    assert_sound(&place, &stored).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_byte_is_found_and_named() {
    let place = local(PAGES).await;
    let stored =
        place.storage.put(&label(), list([file("a", noise(1, 20 << 20))]), &quiet()).await.unwrap();
    let pack = place.packs().remove(0);
    flip(&pack, 100_000);
    place.storage.verify(&stored.snapshot, ScrubDepth::Structure, &quiet()).await.unwrap();
    let name = pack.file_name().unwrap().to_str().unwrap();
    let found =
        place.storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(name), "{found}");
    let sink = Collect::default();
    let found =
        place.storage.get(&stored.snapshot, Arc::new(sink.clone()), &quiet()).await.unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(name), "{found}");
    assert_eq!(sink.0.lock().unwrap().finished, 0);

    // The next backup does not build on the damaged pack, and what it stores mends the old one.
    let again =
        place.storage.put(&label(), list([file("a", noise(1, 20 << 20))]), &quiet()).await.unwrap();
    assert!(again.added_bytes > 16 << 20);
    for snapshot in [&stored.snapshot, &again.snapshot] {
        place.storage.get(snapshot, Arc::new(Collect::default()), &quiet()).await.unwrap();
        place.storage.verify(snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
        // A process that has not found the damage yet finds its way, too.
        let fresh = OpenStorages::new().open(&place.reference, false).await.unwrap();
        fresh.verify(snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
        fresh.get(snapshot, Arc::new(Collect::default()), &quiet()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_and_shortened_packs_are_found_without_reading() {
    let place = local(PAGES).await;
    let stored =
        place.storage.put(&label(), list([file("a", noise(1, 20 << 20))]), &quiet()).await.unwrap();
    let pack = place.packs().remove(0);
    let name = pack.file_name().unwrap().to_str().unwrap().to_owned();
    let bytes = fs::read(&pack).unwrap();
    fs::write(&pack, &bytes[..1000]).unwrap();
    let found =
        place.storage.verify(&stored.snapshot, ScrubDepth::Structure, &quiet()).await.unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(&name), "{found}");
    fs::remove_file(&pack).unwrap();
    let found =
        place.storage.verify(&stored.snapshot, ScrubDepth::Structure, &quiet()).await.unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(&name), "{found}");
    let found = place
        .storage
        .get(&stored.snapshot, Arc::new(Collect::default()), &quiet())
        .await
        .unwrap_err();
    assert!(found.kind == ErrorKind::Integrity, "{found}");
    assert!(found.message.contains(&name), "{found}");
    // A backup does not build on what is lost; and what it stores mends the old one.
    let fresh = OpenStorages::new().open(&place.reference, false).await.unwrap();
    let again = fresh.put(&label(), list([file("b", noise(1, 20 << 20))]), &quiet()).await.unwrap();
    assert!(again.added_bytes > 16 << 20);
    for snapshot in [stored.snapshot, again.snapshot] {
        fresh.verify(&snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    }
    fresh.prune().await.unwrap();
}

async fn put_small(storage: &Arc<dyn Storage>) -> StoredSnapshot {
    storage.put(&label(), list([file("a", noise(1, 2 << 20))]), &quiet()).await.unwrap()
}

async fn damage_of(
    storage: &Arc<dyn Storage>,
    stored: &StoredSnapshot,
    depth: ScrubDepth,
) -> mainstay_model::Error {
    let e = storage.verify(&stored.snapshot, depth, &quiet()).await.unwrap_err();
    assert_eq!(e.kind, ErrorKind::Integrity, "{e}");
    e
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_known_after_a_restart() {
    let place = local(PAGES).await;
    let old = put_small(&place.storage).await;
    flip(&place.packs()[0], 100_000);
    assert_eq!(place.storages.newly_damaged(), []);
    damage_of(&place.storage, &old, ScrubDepth::Data).await;
    assert_eq!(
        place.storages.newly_damaged(),
        [(place.reference.storage.id.clone(), place.reference.cluster.clone())]
    );
    place.storage.scrub(&[], ScrubDepth::Structure, &quiet()).await.unwrap();
    assert_eq!(place.storages.newly_damaged(), []);

    damage_of(&restarted(&place).await, &old, ScrubDepth::Structure).await;
    let new = put_small(&restarted(&place).await).await;
    assert!(new.added_bytes > 2 << 20);
    assert!(restored(&restarted(&place).await, &new.snapshot, "a").await == noise(1, 2 << 20));
    for _ in 0..2 {
        restarted(&place).await.prune().await.unwrap();
    }
    assert_eq!(place.count("damaged"), 0);
    assert_restic_finds_no_fault(&place);
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_the_storage_cannot_record_is_kept_on_this_host() {
    let place = local(PAGES).await;
    let old = put_small(&place.storage).await;
    let state = place.dir.path().join("state");
    let start = async || {
        OpenStorages::new().with_uploads(state.clone()).open(&place.reference, false).await.unwrap()
    };
    let storage = start().await;
    flip(&place.packs()[0], 100_000);
    // Nothing can be written without this directory, and the next start makes it again.
    fs::remove_dir(place.repository().join("tmp")).unwrap();
    damage_of(&storage, &old, ScrubDepth::Data).await;
    assert!(!place.repository().join("damaged").exists());
    damage_of(&start().await, &old, ScrubDepth::Structure).await;
    damage_of(&restarted(&place).await, &old, ScrubDepth::Structure).await;
}

/// Earlier versions left two copies of a blob, and no sign which one is damaged.
#[tokio::test(flavor = "multi_thread")]
async fn of_two_copies_the_good_one_is_read_and_kept() {
    for is_first_damaged in [true, false] {
        for is_read_first in [true, false] {
            let place = local(PAGES).await;
            let old = put_small(&place.storage).await;
            let first = place.packs().remove(0);
            flip(&first, 100_000);
            damage_of(&place.storage, &old, ScrubDepth::Data).await;
            let new = put_small(&place.storage).await;
            if !is_first_damaged {
                flip(&first, 100_000);
                flip(place.packs()[..2].iter().find(|pack| **pack != first).unwrap(), 100_000);
            }
            fs::remove_dir_all(place.repository().join("damaged")).unwrap();
            if is_read_first {
                assert!(
                    restored(&restarted(&place).await, &new.snapshot, "a").await
                        == noise(1, 2 << 20)
                );
            }
            for _ in 0..3 {
                restarted(&place).await.prune().await.unwrap();
            }
            assert!(
                restored(&restarted(&place).await, &old.snapshot, "a").await == noise(1, 2 << 20)
            );
            assert!(place.storage.usage().await.unwrap().repository_bytes < 3 << 20);
            assert_restic_finds_no_fault(&place);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_saves_the_good_blobs_of_a_damaged_pack() {
    let place = local_keeping(PAGES, Duration::ZERO).await;
    let both = place
        .storage
        .put(&label(), list([file("a", noise(1, 2 << 20)), file("b", noise(2, 1 << 20))]), &quiet())
        .await
        .unwrap();
    let one = put_small(&place.storage).await;
    let pack = place.packs().remove(0);
    flip(&pack, 5 << 19);
    let all = [both.snapshot.clone(), one.snapshot.clone()];
    let found = place.storage.scrub(&all, ScrubDepth::Data, &quiet()).await.unwrap();
    assert_eq!((found.damaged.len(), found.damaged_files), (2, vec![pack.display().to_string()]));
    place.storage.repair(&quiet()).await.unwrap();
    let found = restarted(&place).await.scrub(&all, ScrubDepth::Data, &quiet()).await.unwrap();
    assert_eq!(found.damaged.keys().collect::<Vec<_>>(), [&both.snapshot]);
    // The pack stays as long as it has the only copy of something, so that it can be put back from
    // elsewhere.
    place.storage.prune().await.unwrap();
    assert!(pack.exists());
    place.storage.delete(&all[..1]).await.unwrap();
    place.storage.prune().await.unwrap();
    assert_restic_finds_no_fault(&place);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_index_file_stops_no_restore_and_no_backup() {
    let place = local(PAGES).await;
    let old = put_small(&place.storage).await;
    let index = files_in(&place, "index").remove(0);
    flip(&index, 40);
    let found = damage_of(&place.storage, &old, ScrubDepth::Structure).await;
    assert!(found.message.contains(index.to_str().unwrap()), "{found}");
    assert!(found.message.contains("storage repair"), "{found}");
    assert!(restored(&place.storage, &old.snapshot, "a").await == noise(1, 2 << 20));
    let new = put_small(&place.storage).await;
    assert!(new.added_bytes < 100_000, "{new:?}");
    assert!(
        new.checks.iter().any(|check| check.detail.contains("1 damaged index file")),
        "{new:?}"
    );
    place.storage.verify(&old.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    assert_restic_finds_no_fault(&place);
}

#[tokio::test(flavor = "multi_thread")]
async fn packs_without_an_index_are_named_again_instead_of_deleted() {
    let place = local_keeping(PAGES, Duration::ZERO).await;
    let old = put_small(&place.storage).await;
    files_in(&place, "index").iter().for_each(|index| fs::remove_file(index).unwrap());
    damage_of(&place.storage, &old, ScrubDepth::Structure).await;
    for _ in 0..3 {
        place.storage.prune().await.unwrap();
    }
    place.storage.verify(&old.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    assert_restic_finds_no_fault(&place);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_record_hides_no_other_and_keeps_its_data_until_the_repair() {
    let place = local_keeping(PAGES, Duration::ZERO).await;
    let stored = put_small(&place.storage).await;
    let record = place.repository().join("snapshots").join(&stored.snapshot);
    flip(&record, 40);
    place.storage.put(&label(), list([file("a", vec![2])]), &quiet()).await.unwrap();
    let SnapshotListing { snapshots, damaged } = place.storage.list_with_damage().await.unwrap();
    assert!(snapshots.len() == 1, "{damaged:?}");
    assert!(damaged[0].kind == ErrorKind::Integrity, "{damaged:?}");
    assert!(damaged[0].message.contains(&stored.snapshot), "{damaged:?}");
    for _ in 0..3 {
        assert_eq!(place.storage.prune().await.unwrap_err().kind, ErrorKind::Integrity);
    }
    flip(&record, 40);
    place.storage.verify(&stored.snapshot, ScrubDepth::Data, &quiet()).await.unwrap();
    flip(&record, 40);
    place.storage.repair(&quiet()).await.unwrap();
    assert!(!record.exists());
    assert_restic_finds_no_fault(&place);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_config_or_key_file_stops_no_restore_and_is_replaced() {
    for damaged in 0..3 {
        let place = local(PAGES).await;
        let stored = put_small(&place.storage).await;
        let file = [files_in(&place, "keys"), vec![place.repository().join("config")]]
            .concat()
            .remove(damaged);
        flip(&file, 0);
        let reader = restarted(&place).await;
        assert!(restored(&reader, &stored.snapshot, "a").await == noise(1, 2 << 20));
        assert_eq!(
            reader.scrub(&[], ScrubDepth::Data, &quiet()).await.unwrap().damaged_files,
            [file.display().to_string()]
        );
        let writer = OpenStorages::new().open(&place.reference, true).await.unwrap();
        assert!(put_small(&writer).await.added_bytes < 100_000);
        assert_eq!(
            writer.scrub(&[], ScrubDepth::Data, &quiet()).await.unwrap().damaged_files,
            [""; 0]
        );
        assert_restic_finds_no_fault(&place);
    }
}
