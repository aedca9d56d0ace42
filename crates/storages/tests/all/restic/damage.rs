//! Damage in several packs at once, and its repair by hand.

use super::*;

/// Changes a byte of each pack of data. A second call repairs them.
fn flip_all(place: &Place1) {
    let packs: Vec<_> = place.packs().into_iter().filter(|pack| pack.metadata().unwrap().len() > 1 << 20).collect();
    assert!(packs.len() >= 5, "{packs:?}");
    for pack in packs {
        let mut bytes = fs::read(&pack).unwrap();
        bytes[100_000] ^= 1;
        fs::write(&pack, bytes).unwrap();
    }
}

async fn put(place: &Place1) -> mainstay_model::Result<Stored> {
    place.storage.put(&label(), list([file("a", noise(1, 90 << 20))]), &quiet()).await
}

async fn assert_sound(place: &Place1, stored: &Stored) {
    place.storage.get(&stored.snapshot, Arc::new(Collect::default()), &quiet()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_verification_one_backup_replaces_all_damaged_packs() {
    let place = local(PAGES).await;
    let stored = put(&place).await.unwrap();
    flip_all(&place);
    assert_eq!(place.storage.verify(&stored.snapshot, Depth::Data, &quiet()).await.unwrap_err().kind, Kind::Integrity);
    assert_sound(&place, &put(&place).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failed_restore_no_backup_builds_on_damage_that_it_did_not_reach() {
    let place = local(PAGES).await;
    let stored = put(&place).await.unwrap();
    flip_all(&place);
    let restored = place.storage.get(&stored.snapshot, Arc::new(Collect::default()), &quiet()).await;
    assert_eq!(restored.unwrap_err().kind, Kind::Integrity);
    let refused = put(&place).await.unwrap_err();
    assert!(refused.is_transient(), "{refused}");
    assert_sound(&place, &put(&place).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn packs_that_were_put_back_count_again() {
    let place = local(PAGES).await;
    let stored = put(&place).await.unwrap();
    flip_all(&place);
    assert_eq!(place.storage.verify(&stored.snapshot, Depth::Data, &quiet()).await.unwrap_err().kind, Kind::Integrity);
    flip_all(&place);
    place.storage.verify(&stored.snapshot, Depth::Data, &quiet()).await.unwrap();
    assert_sound(&place, &stored).await;
}
