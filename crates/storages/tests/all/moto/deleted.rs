//! Distinguishing Mainstay's own delete markers from those of others, and undeleting objects.

use super::*;
use mainstay_drivers::{
    object_versions::{ExpectedRepository, ForeignDeletion},
    storage::ObjectVersions,
};
use mainstay_model::{ErrorKind, Time};

/// Returns the current time, and waits for the next second, as this server's times have no
/// fractions.
async fn now_and_wait() -> Time {
    let now = Timestamp::now().into();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    now
}

/// Searches for foreign deletions, first with the catalogue and then without it.
async fn deletions(
    reference: &RepositoryRef,
    snapshots: &[&StoredSnapshot],
) -> [Vec<ForeignDeletion>; 2] {
    let snapshots = snapshots.iter().map(|stored| stored.snapshot.clone()).collect();
    let expected = ExpectedRepository {
        project: reference.project.clone(),
        cluster: reference.cluster.clone(),
        snapshots,
        damaged: None,
    };
    let storages = OpenStorages::new();
    let known = storages.find_deletions(&reference.storage, Some(vec![expected])).await.unwrap();
    [known.unwrap(), storages.find_deletions(&reference.storage, None).await.unwrap().unwrap()]
}

#[tokio::test(flavor = "multi_thread")]
async fn own_deletions_raise_no_alarm() {
    let Some(server) = Moto::start() else { return };
    server.bucket("vault", true);
    server.bucket("plain", false);
    let storages = OpenStorages::with_keep_delete(Duration::ZERO);
    assert_eq!(
        storages.find_deletions(&server.reference("plain").storage, None).await.unwrap(),
        None
    );
    let reference = server.reference("vault");
    let removed = server.reference("vault");
    storages.check(&reference.storage).await.unwrap();
    storages
        .open(&removed, true)
        .await
        .unwrap()
        .put(&label(), source(1), &no_progress())
        .await
        .unwrap();
    storages.remove(&removed).await.unwrap();
    let storage = storages.open(&reference, true).await.unwrap();
    let expired = storage.put(&label(), source(1), &no_progress()).await.unwrap();
    let kept = storage.put(&label(), source(3), &no_progress()).await.unwrap();
    storage.delete(&[expired.snapshot]).await.unwrap();
    storage.prune().await.unwrap();
    storage.prune().await.unwrap();
    storage
        .keys()
        .unwrap()
        .ensure_keys(&RepositoryKeys { recovery: vec![], ..reference.keys.clone() })
        .await
        .unwrap();
    assert_eq!(deletions(&reference, &[&kept]).await, [vec![], vec![]]);
    storage.delete(&[kept.snapshot]).await.unwrap();
    now_and_wait().await;
    storage.prune().await.unwrap();
    storages.open(&removed, true).await.expect("a removed repository may be made again");
    assert_eq!(storages.find_deletions(&reference.storage, None).await.unwrap(), Some(vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_part_of_a_repository_is_missed_and_comes_back() {
    let Some(server) = Moto::start() else { return };
    let parts = ["/config", "/keys/", "/snapshots/", "/index/", "/data/", "the newest record"];
    for (n, part) in parts.into_iter().enumerate() {
        let bucket = format!("vault{n}");
        server.bucket(&bucket, true);
        let storages = OpenStorages::new();
        let reference = server.reference(&bucket);
        let storage = storages.open(&reference, true).await.unwrap();
        let older = storage.put(&label(), source(1), &no_progress()).await.unwrap();
        let newest = storage.put(&label(), source(3), &no_progress()).await.unwrap();
        storage.locks().unwrap().lock(&newest.snapshot, DAY).await.unwrap();
        let before = now_and_wait().await;
        let name = if part.starts_with('/') { part } else { &newest.snapshot };
        for (key, _) in server.versions(&bucket).iter().filter(|(key, _)| key.contains(name)) {
            server.request("DELETE", &format!("{bucket}/{key}"));
        }
        for found in deletions(&reference, &[&older, &newest]).await {
            assert!(!found.is_empty(), "{part}: {found:?}");
            assert!(found.iter().all(|deletion| deletion.at > before), "{part}: {found:?}");
        }
        if part == "/config" {
            let refused = storages.open(&reference, true).await.err().unwrap();
            assert!(refused.message.contains("somebody deleted the repository"), "{refused:?}");
        }

        let mut then = reference.clone();
        // Packs are found also if the time is too late.
        then.storage.place = then
            .storage
            .place
            .with_as_of(Some(if part == "/data/" { now_and_wait().await } else { before }))
            .unwrap();
        let past = storages.open(&then, false).await.unwrap();
        past.verify(&newest.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
        assert_eq!(
            past.put(&label(), source(5), &no_progress()).await.unwrap_err().kind,
            ErrorKind::Forbidden
        );

        assert!(
            storages.undelete(&reference.storage, before, &no_progress()).await.unwrap().objects
                > 0
        );
        assert_eq!(
            storages.undelete(&reference.storage, before, &no_progress()).await.unwrap().objects,
            0
        );
        assert_eq!(deletions(&reference, &[&older, &newest]).await, [vec![], vec![]], "{part}");
        storages
            .open(&reference, false)
            .await
            .unwrap()
            .verify(&newest.snapshot, ScrubDepth::Data, &no_progress())
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_mainstays_own_locked_backups_only_the_newest_is_missed() {
    let Some(server) = Moto::start() else { return };
    server.bucket("vault", true);
    let cluster = mainstay_model::control_plane_key::new_repository_id().unwrap();
    let reference = RepositoryRef { cluster, ..server.reference("vault") };
    let storages = OpenStorages::new();
    let storage = storages.open(&reference, true).await.unwrap();
    let mut snapshots = vec![];
    for seed in 1..=3 {
        let stored = storage.put(&label(), source(seed), &no_progress()).await.unwrap();
        storage.locks().unwrap().lock(&stored.snapshot, DAY).await.unwrap();
        snapshots.push(stored.snapshot);
        now_and_wait().await;
    }
    for (deleted, findings) in [(0, 0), (2, 1)] {
        storage.delete(&snapshots[deleted..=deleted]).await.unwrap();
        let found = storages.find_deletions(&reference.storage, None).await.unwrap().unwrap();
        assert_eq!(found.len(), findings, "{found:?}");
    }
}
