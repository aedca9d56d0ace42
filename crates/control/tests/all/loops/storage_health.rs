//! A storage whose uploads fail is not shown as healthy, and one whose locks fail raises an alert.

use crate::loops::{
    copies::{add_second, into_both},
    retention_fixture::{Fixture, set_up},
};
use mainstay_api_types as dto;
use mainstay_control::{
    requests::{
        backups,
        storages::{self, health},
    },
    services,
    tasks::{backups::object_lock, storages::check_storages},
};
use mainstay_model::{
    alert::AlertKind,
    wal::{ArchiveFailure, PitrConfig, StorageArchiveState, WalArchiveState},
};
use mainstay_store as store;
use mainstay_world::{await_end, kept_backup, test_actor};

/// The failed checks of `second`. The storage `local` stays healthy.
async fn failed_checks(fixture: &Fixture) -> Vec<String> {
    let rows = health::with_uploads(
        fixture.app(),
        services::storages::list(fixture.app(), &fixture.shop.project).await.unwrap(),
    )
    .await
    .unwrap();
    let check = |name: &str| {
        rows.iter().find(|row| row.name.as_str() == name).unwrap().last_check.clone().unwrap()
    };
    assert!(check("local").ok);
    let failed: Vec<String> =
        check("second").rows.into_iter().filter(|row| row.failed()).map(|row| row.name).collect();
    assert_eq!(check("second").ok, failed.is_empty());
    failed
}

async fn with_second() -> Fixture {
    let fixture = set_up().await;
    add_second(&fixture.control, None).await.unwrap();
    check_storages::all(fixture.app(), &mut Default::default()).await.unwrap();
    fixture.clock.advance(60);
    fixture
}

#[tokio::test]
async fn a_missing_copy_shows_until_a_backup_is_stored() {
    let fixture = with_second().await;
    for (is_down, failed) in [(true, vec!["uploads"]), (false, vec![])] {
        fixture.world.fakes.faults.switch("storage.gone.second", is_down);
        into_both(&fixture.control, &fixture.shop).await.unwrap();
        assert_eq!(failed_checks(&fixture).await, failed);
        fixture.clock.advance(60);
    }
}

#[tokio::test]
async fn a_failed_backup_causes_checks_until_the_storage_is_back() {
    let fixture = with_second().await;
    fixture.world.fakes.faults.switch("storage.breaks.second", true);
    let new = dto::CreateBackup { storages: vec!["second".into()], ..kept_backup() };
    let (_, id) = backups::create(fixture.app(), &test_actor(), &fixture.shop, new).await.unwrap();
    await_end(&fixture.app().runner, &id).await.unwrap();
    for (is_down, failed) in [(true, vec!["reach"]), (false, vec![])] {
        fixture.world.fakes.faults.switch("storage.gone.second", is_down);
        fixture.clock.advance(120);
        check_storages::all(fixture.app(), &mut Default::default()).await.unwrap();
        assert_eq!(failed_checks(&fixture).await, failed);
    }
}

#[tokio::test]
async fn wal_that_is_not_stored_shows_while_the_cluster_archives_there() {
    let fixture = with_second().await;
    let second = services::storages::resolve(fixture.app(), &fixture.shop.project, "second")
        .await
        .unwrap()
        .id;
    let last_error =
        Some(ArchiveFailure { since: fixture.app().now(), sentence: "it does not answer".into() });
    let archive = WalArchiveState {
        storages: [(
            second.clone(),
            StorageArchiveState { last_error, ..StorageArchiveState::default() },
        )]
        .into(),
        ..WalArchiveState::default()
    };
    for (storages, seconds, failed) in [
        (vec![second.clone()], 0, vec![]),
        (vec![second], 20, vec!["uploads"]),
        (vec![], 0, vec![]),
    ] {
        let mut tx = fixture.app().store.begin_write().await.unwrap();
        let mut shop = store::clusters::get(&mut tx, &fixture.shop.id).await.unwrap();
        shop.pitr = Some(PitrConfig { storages, keep_days: 7 });
        store::clusters::update(&mut tx, &shop).await.unwrap();
        store::wal::put_archive_state(&mut tx, &shop.id, &archive).await.unwrap();
        store::commit(tx).await.unwrap();
        fixture.clock.advance(seconds);
        assert_eq!(failed_checks(&fixture).await, failed);
    }
}

#[tokio::test]
async fn a_lock_that_fails_raises_an_alert_until_it_is_set() {
    let fixture = with_second().await;
    let faults = &fixture.world.fakes.faults;
    faults.switch("storage.locks.second", true);
    storages::check(
        fixture.app(),
        &services::storages::resolve(fixture.app(), &fixture.shop.project, "second").await.unwrap(),
    )
    .await
    .unwrap();
    into_both(&fixture.control, &fixture.shop).await.unwrap();
    for is_down in [true, false] {
        faults.switch("storage.gone.second", is_down);
        fixture.clock.advance(600);
        object_lock::lock_all(fixture.app()).await.unwrap();
        assert_eq!(fixture.alerts().await.contains(&AlertKind::ObjectLockFailed), is_down);
    }
}
