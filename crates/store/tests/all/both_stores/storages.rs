//! Backup storages, their undeletable objects and their scrubs.

use super::{Place, conflict, not_found};
use crate::support::*;
use mainstay_model::{
    BackupId, ClusterId, ProjectId, StorageId, scrub::ScrubRecord, undeletable::UndeletableObject,
};
use mainstay_store::{scrubs, storages, undeletable_objects};

pub(super) async fn storage_queries(p: Place) {
    let project = project(&p.store).await.id;
    let mut one = storage(&project, "one");
    let two = storage(&project, "two");
    write!(p.store, |tx| {
        storages::insert(&mut tx, &one).await.unwrap();
        storages::insert(&mut tx, &two).await.unwrap();
        one.region = None;
        storages::update(&mut tx, &one).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(storages::get(&mut conn, &one.id).await.unwrap(), one);
    assert_eq!(storages::by_name(&mut conn, &project, "two").await.unwrap(), two);
    assert_eq!(storages::list(&mut conn, &project).await.unwrap(), [one.clone(), two.clone()]);
    assert_eq!(storages::list(&mut conn, &ProjectId::new()).await.unwrap(), []);
    drop(conn);
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(storages::insert(&mut tx, &storage(&project, "two")).await, "name_taken");
    drop(tx);
    write!(p.store, |tx| {
        storages::delete(&mut tx, &one.id).await.unwrap();
        storages::delete(&mut tx, &one.id).await.unwrap();
        not_found(storages::get(&mut tx, &one.id).await);
        not_found(storages::update(&mut tx, &one).await);
        not_found(storages::by_name(&mut tx, &project, "one").await);
    });
}

pub(super) async fn left_behind_queries(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    let one = StorageId::new();
    let two = StorageId::new();
    let left = |storage: &StorageId, snapshot: Option<&str>, tried| UndeletableObject {
        storage: storage.clone(),
        cluster: cluster.id.clone(),
        cluster_name: "shop".into(),
        snapshot: snapshot.map(Into::into),
        backup: None,
        data_bytes: 1,
        at: at(0),
        tried_at: at(tried),
        why: HOSTILE[3].into(),
    };
    let whole = left(&one, None, 1);
    let mut part = left(&one, Some("it's"), 2);
    let other = left(&two, Some("it's"), 3);
    write!(p.store, |tx| {
        for all in [&part, &other, &whole] {
            undeletable_objects::put(&mut tx, all).await.unwrap();
        }
        part.tried_at = at(5);
        undeletable_objects::put(&mut tx, &part).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(
        undeletable_objects::of_storage(&mut conn, &one).await.unwrap(),
        [whole.clone(), part.clone()]
    );
    assert_eq!(undeletable_objects::of_cluster(&mut conn, &cluster.id).await.unwrap().len(), 3);
    assert_eq!(undeletable_objects::of_cluster(&mut conn, &ClusterId::new()).await.unwrap(), []);
    assert_eq!(
        undeletable_objects::tried_before(&mut conn, at(3)).await.unwrap(),
        [whole.clone(), other.clone()]
    );
    drop(conn);
    write!(p.store, |tx| {
        undeletable_objects::remove(&mut tx, &whole).await.unwrap();
        undeletable_objects::remove(&mut tx, &whole).await.unwrap();
        undeletable_objects::remove_of_storage(&mut tx, &two).await.unwrap();
        assert_eq!(undeletable_objects::of_cluster(&mut tx, &cluster.id).await.unwrap(), [part]);
    });
}

pub(super) async fn reading_queries(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    let reading = |name: &str| ScrubRecord {
        project: cluster.project.clone(),
        cluster: cluster.id.clone(),
        cluster_name: "shop".into(),
        storage: StorageId::new(),
        storage_name: name.into(),
        backup: BackupId::new(),
        at: at(1),
        good_at: None,
        error: Some(HOSTILE[3].into()),
        found_damage: false,
    };
    let mut one = reading("one");
    let two = reading("two");
    write!(p.store, |tx| {
        scrubs::put(&mut tx, &two).await.unwrap();
        scrubs::put(&mut tx, &one).await.unwrap();
        (one.at, one.error) = (at(2), None);
        scrubs::put(&mut tx, &one).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(scrubs::get(&mut conn, &cluster.id, &one.storage).await.unwrap(), Some(one.clone()));
    assert_eq!(scrubs::get(&mut conn, &cluster.id, &StorageId::new()).await.unwrap(), None);
    assert_eq!(scrubs::all(&mut conn).await.unwrap().len(), 2);
    drop(conn);
    write!(p.store, |tx| {
        for _ in 0..2 {
            scrubs::remove(&mut tx, &two).await.unwrap();
        }
        assert_eq!(scrubs::all(&mut tx).await.unwrap(), [one]);
    });
}
