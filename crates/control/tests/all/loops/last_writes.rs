//! The last writes leave the machine: at a stop, and after an outage of a storage or of Mainstay.

use mainstay_api_types as dto;
use mainstay_control::requests::{
    clusters,
    storages::{self, NewStorage},
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{backup::Backup, cluster::Cluster};
use mainstay_store::{self as store, storages::StorageRow};
use mainstay_world::{ControlPlane, World, cluster, project, test_actor};
use std::time::Duration;

const OUTAGE: &str = "storage.gone.far";

/// A cluster with the off-site storage `far`, and a row in its first backup.
async fn shop(world: &World, control: &ControlPlane, has_pitr: bool) -> (Cluster, StorageRow) {
    let new = NewStorage {
        name: "far".into(),
        place: StorageLocation::Local { path: "/srv/far".into() },
        region: None,
        secret: None,
        limits: Default::default(),
        offsite: Some(true),
    };
    world.clients.set_idle(true);
    let project = project(&control.app).await.unwrap();
    let (far, _) = storages::add(&control.app, &project.id, new).await.unwrap();
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    world.write(&shop, "a").unwrap();
    if has_pitr {
        set_pitr(control, true).await;
        archive_until(control, &far, 1).await;
    } else {
        control.back_up(&shop).await.unwrap();
    }
    (cluster(&control.app, "shop").await.unwrap(), far)
}

async fn set_pitr(control: &ControlPlane, on: bool) {
    let shop = cluster(&control.app, "shop").await.unwrap();
    let wanted = dto::SetPointInTime { on, ..dto::SetPointInTime::default() };
    control
        .await_success(&mainstay_world::set_pitr(&control.app, &shop, &wanted).await.unwrap())
        .await
        .unwrap();
}

async fn stop(control: &ControlPlane) {
    let shop = cluster(&control.app, "shop").await.unwrap();
    control
        .await_success(&clusters::stop(&control.app, &test_actor(), &shop).await.unwrap())
        .await
        .unwrap();
}

/// Where the storage's WAL ends. The fake engine counts rows.
async fn archived(control: &ControlPlane, storage: &StorageRow) -> u64 {
    let shop = cluster(&control.app, "shop").await.unwrap();
    let mut conn = control.app.store.read().await.unwrap();
    let parts = store::wal::parts(&mut conn, &shop.id).await.unwrap();
    parts.iter().filter(|part| part.storage == storage.id).map(|part| part.to).max().unwrap_or(0)
}

async fn archive_until(control: &ControlPlane, storage: &StorageRow, position: u64) {
    let shop = cluster(&control.app, "shop").await.unwrap();
    for _ in 0..200 {
        control.run_task("archive_wal").await.unwrap();
        while control.app.wal_uploads.is_uploading(&shop.id) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if archived(control, storage).await >= position {
            return;
        }
    }
    panic!("the WAL does not arrive in {}", storage.name);
}

async fn newest_backup(world: &World) -> Backup {
    world.backups().await.unwrap().pop().unwrap()
}

#[tokio::test]
async fn a_stop_and_the_end_of_pitr_archive_the_last_wal() {
    for is_stopped in [true, false] {
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        let (shop, far) = shop(&world, &control, true).await;
        let before = archived(&control, &far).await;
        world.write(&shop, "b").unwrap();
        if is_stopped {
            stop(&control).await;
        } else {
            set_pitr(&control, false).await;
        }
        assert_eq!(archived(&control, &far).await, before + 1);
        assert_eq!(world.backups().await.unwrap().len(), 1, "the WAL is enough");
        control.close().await;
    }
}

#[tokio::test]
async fn the_wal_of_a_stopped_cluster_goes_off_site_when_the_storage_returns() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let (shop, far) = shop(&world, &control, true).await;
    let before = archived(&control, &far).await;
    world.write(&shop, "b").unwrap();
    world.fakes.faults.switch(OUTAGE, true);
    stop(&control).await;
    assert_eq!(archived(&control, &far).await, before);
    world.fakes.faults.switch(OUTAGE, false);
    archive_until(&control, &far, before + 1).await;
    control.close().await;
}

#[tokio::test]
async fn a_stop_without_pitr_makes_a_backup_that_goes_off_site() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let (shop, far) = shop(&world, &control, false).await;
    world.write(&shop, "b").unwrap();
    stop(&control).await;
    control.run_task("offsite_copies").await.unwrap();
    let backup = newest_backup(&world).await;
    if let Some(copying) = control.app.runner.lock_holder(backup.id.as_str()).await.unwrap() {
        control.await_success(&copying.id).await.unwrap();
    }
    let backup = newest_backup(&world).await;
    assert!(backup.copies.iter().any(|copy| copy.storage == far.id && copy.is_good()));
    assert!(world.rows_in(&backup).contains(&"b".to_string()));
    control.close().await;
}

#[tokio::test]
async fn a_second_stop_makes_the_backup_that_was_too_slow_for_the_first() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let (shop, _) = shop(&world, &control, false).await;
    let mut slow = newest_backup(&world).await;
    slow.created_at = slow.created_at.plus_seconds(-3600);
    let mut tx = control.app.store.begin_write().await.unwrap();
    store::backups::update(&mut tx, &slow).await.unwrap();
    store::commit(tx).await.unwrap();
    world.write(&shop, "b").unwrap();
    stop(&control).await;
    assert_eq!(world.backups().await.unwrap().len(), 1);
    for _ in 0..2 {
        stop(&control).await;
        assert_eq!(world.backups().await.unwrap().len(), 2);
    }
    assert!(world.rows_in(&newest_backup(&world).await).contains(&"b".to_string()));
    control.close().await;
}
