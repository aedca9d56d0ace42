//! The records follow what the storages have, in both directions.

use crate::loops::{
    copies::{add_second, into_both},
    retention_fixture::{DAY, Fixture, HOUR, set_up},
};
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{
        backups,
        storages::{self, contents},
    },
    services::{self, backups::self_backup_timing, storages::repositories},
    tasks::{
        backups::{archive_wal, self_backup},
        storages::{check_storages, compare_storages},
    },
};
use mainstay_drivers::{
    engine::Chunking,
    storage::{RepositoryKeys, RepositoryRef, Storages},
};
use mainstay_model::{
    Error, ErrorCode, Secret,
    alert::AlertKind,
    backup::{Backup, BackupStatus, Check},
    wal::WalPart,
};
use mainstay_rpc::verbs::CopySnapshot;
use mainstay_store::{self as store, storages::StorageRow};
use mainstay_world::{World, project, set_pitr, test_actor};
use std::sync::atomic::Ordering;

async fn row(fixture: &Fixture, name: &str) -> StorageRow {
    services::storages::resolve(fixture.app(), &fixture.shop.project, name).await.unwrap()
}

async fn repository(fixture: &Fixture, name: &str) -> RepositoryRef {
    repositories::repository(fixture.app(), &fixture.shop, &row(fixture, name).await.id)
        .await
        .unwrap()
}

async fn lose_repository(fixture: &Fixture, name: &str) {
    fixture.world.fakes.storages.remove(&repository(fixture, name).await).await.unwrap();
}

/// Copies the snapshot behind the back of the control plane.
async fn put_back(fixture: &Fixture, backup: &Backup, from: &str, to: &str) {
    let verb = CopySnapshot {
        from: repository(fixture, from).await,
        snapshot: backup.copies[0].snapshot.clone().unwrap(),
        to: repository(fixture, to).await,
        backup: backup.id.clone(),
    };
    fixture.app().agent.call(&verb).await.unwrap();
}

/// The row `contents` of `storage check`.
async fn check(fixture: &Fixture, name: &str) -> Check {
    let report =
        storages::check_with_contents(fixture.app(), &row(fixture, name).await).await.unwrap();
    report.rows.into_iter().find(|row| row.name == "contents").unwrap()
}

async fn statuses(fixture: &Fixture) -> Vec<BackupStatus> {
    fixture.backups().await.iter().map(|backup| backup.status).collect()
}

async fn advance_and_run_tasks(fixture: &Fixture, seconds: i64) {
    fixture.clock.advance(seconds);
    check_storages::all(fixture.app(), &mut Default::default()).await.unwrap();
    compare_storages::all(fixture.app()).await.unwrap();
    fixture.control.run_task("offsite_copies").await.unwrap();
    fixture.await_idle().await;
}

async fn in_both() -> (Fixture, Backup) {
    let fixture = set_up().await;
    add_second(&fixture.control, None).await.unwrap();
    let backup = into_both(&fixture.control, &fixture.shop).await.unwrap();
    (fixture, backup)
}

async fn forget(fixture: &Fixture, backup: &Backup) {
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    store::backups::delete(&mut tx, &backup.id).await.unwrap();
    store::commit(tx).await.unwrap();
}

#[tokio::test]
async fn a_check_withdraws_what_is_missing_until_it_returns() {
    let (fixture, backup) = in_both().await;
    assert!(check(&fixture, "second").await.ok);
    lose_repository(&fixture, "second").await;
    let found = check(&fixture, "second").await;
    assert!(found.failed() && found.detail.contains(backup.id.as_str()), "{found:?}");
    assert_eq!(statuses(&fixture).await, [BackupStatus::Partial]);
    assert!(!row(&fixture, "second").await.last_check.unwrap().ok);

    put_back(&fixture, &backup, "local", "second").await;
    assert!(check(&fixture, "second").await.ok);
    assert_eq!(statuses(&fixture).await, [BackupStatus::Completed]);
    assert!(row(&fixture, "second").await.last_check.unwrap().ok);
}

#[tokio::test]
async fn a_storage_that_cannot_be_listed_withdraws_nothing() {
    let (fixture, _) = in_both().await;
    let unmounted = Error::unavailable(ErrorCode::StorageEmpty, "it is not mounted");
    fixture.world.fakes.faults.fail("storage.open", 100, unmounted);
    assert!(!check(&fixture, "second").await.ok);
    assert_eq!(statuses(&fixture).await, [BackupStatus::Completed]);
}

#[tokio::test]
async fn a_storage_that_returns_is_compared_and_gets_its_copy_again() {
    let (fixture, _) = in_both().await;
    advance_and_run_tasks(&fixture, 0).await;
    fixture.world.fakes.faults.switch("storage.gone.second", true);
    storages::check(fixture.app(), &row(&fixture, "second").await).await.unwrap_err();
    lose_repository(&fixture, "second").await;
    fixture.world.fakes.faults.switch("storage.gone.second", false);
    advance_and_run_tasks(&fixture, 120).await;
    assert_eq!(statuses(&fixture).await, [BackupStatus::Partial]);
    advance_and_run_tasks(&fixture, 600).await;
    assert_eq!(statuses(&fixture).await, [BackupStatus::Completed]);
    assert_eq!(fixture.published().len(), 2);
}

#[tokio::test]
async fn a_backup_that_is_lost_everywhere_raises_an_alert_and_is_replaced_once() {
    let fixture = set_up().await;
    fixture.control.back_up(&fixture.shop).await.unwrap();
    advance_and_run_tasks(&fixture, 0).await;
    lose_repository(&fixture, "local").await;
    advance_and_run_tasks(&fixture, HOUR).await;
    assert_eq!(statuses(&fixture).await, [BackupStatus::Completed], "it is not listed every hour");
    advance_and_run_tasks(&fixture, 5 * HOUR).await;
    assert_eq!(statuses(&fixture).await, [BackupStatus::Failed]);
    assert!(fixture.alerts().await.contains(&AlertKind::StorageUnwell));
    for seconds in [600, DAY] {
        advance_and_run_tasks(&fixture, seconds).await;
        let all = fixture.backups().await;
        assert_eq!((all.len(), all.iter().filter(|b| b.is_restorable()).count()), (2, 1));
    }
}

#[tokio::test]
async fn a_backup_without_a_record_is_listed_with_all_its_copies() {
    let (fixture, backup) = in_both().await;
    forget(&fixture, &backup).await;
    advance_and_run_tasks(&fixture, 60).await;
    let listed = services::backups::get(fixture.app(), &backup.id).await.unwrap();
    assert!(listed.is_good() && listed.copies.len() == 2, "{listed:?}");
}

#[tokio::test]
async fn a_deleted_backup_that_its_storage_keeps_stays_deleted() {
    let (fixture, backup) = in_both().await;
    fixture.world.fakes.faults.switch("storage.append_only.second", true);
    fixture
        .control
        .await_success(&backups::delete(fixture.app(), &test_actor(), &backup).await.unwrap())
        .await
        .unwrap();
    assert_eq!(fixture.published().len(), 1);
    advance_and_run_tasks(&fixture, 60).await;
    assert!(fixture.backups().await.is_empty());
}

#[tokio::test]
async fn a_backup_that_was_known_before_is_declined_and_read_only_once() {
    let (fixture, backup) = in_both().await;
    advance_and_run_tasks(&fixture, 60).await;
    forget(&fixture, &backup).await;
    advance_and_run_tasks(&fixture, DAY).await;
    let reads = fixture.world.fakes.faults.visits("storage.facts");
    advance_and_run_tasks(&fixture, DAY).await;
    assert_eq!(fixture.world.fakes.faults.visits("storage.facts"), reads);
    assert!(fixture.backups().await.is_empty());
}

async fn local(app: &App) -> StorageRow {
    services::storages::resolve(app, &project(app).await.unwrap().id, "local").await.unwrap()
}

#[tokio::test]
async fn parts_of_the_wal_archive_are_listed_and_withdrawn() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    world.clients.set_idle(true);
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    let on = dto::SetPointInTime { on: true, ..dto::SetPointInTime::default() };
    control.await_success(&set_pitr(app, &shop, &on).await.unwrap()).await.unwrap();
    world.write(&shop, "a").unwrap();
    let parts =
        async || store::wal::parts(&mut app.store.read().await.unwrap(), &shop.id).await.unwrap();
    mainstay_testkit::eventually("WAL is stored", async || {
        archive_wal::all(app).await.unwrap();
        !parts().await.is_empty()
    })
    .await;
    mainstay_testkit::eventually("the upload ends", async || {
        !app.wal_uploads.is_uploading(&shop.id)
    })
    .await;

    let stored = parts().await;
    let mut tx = app.store.begin_write().await.unwrap();
    for part in &stored {
        store::wal::remove_part(&mut tx, &part.id).await.unwrap();
    }
    store::kv::put(&mut tx, "recovered_at", &app.now().to_string()).await.unwrap();
    store::commit(tx).await.unwrap();
    let row = local(app).await;
    contents::compare(app, &row).await.unwrap();
    let ends = |all: &[WalPart]| all.iter().map(|part| part.to).max();
    assert_eq!(ends(&parts().await), ends(&stored));

    let repository = repositories::repository(app, &shop, &row.id).await.unwrap();
    world.fakes.storages.remove(&repository).await.unwrap();
    contents::compare(app, &row).await.unwrap();
    assert!(parts().await.iter().all(|part| part.damage.is_some()));
}

#[tokio::test]
async fn a_missing_backup_of_mainstay_itself_is_withdrawn() {
    let world = World::new().await.unwrap();
    world.backs_itself_up.store(true, Ordering::Relaxed);
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    let dir = app.options.self_backup_dir.clone().unwrap();
    self_backup::check(app, &dir, &mut None, true).await.unwrap();
    let row = local(app).await;
    let has_last = async || {
        contents::compare(app, &row).await.unwrap();
        self_backup_timing::list(app).await.unwrap()[0].status.last.is_some()
    };
    assert!(has_last().await);

    let storages = &world.fakes.storages;
    let spec = services::storages::spec_with_credentials(&app.store, &row).await.unwrap();
    let (project, cluster, _) = storages.discover(&spec).await.unwrap().remove(0);
    let keys = RepositoryKeys { own: Secret::new("unused"), recovery: vec![] };
    let chunking = Chunking::ContentDefined;
    let repository = RepositoryRef { storage: spec, project, cluster, chunking, keys };
    storages.remove(&repository).await.unwrap();
    assert!(!has_last().await);
    self_backup::check(app, &dir, &mut None, true).await.unwrap();
    assert!(has_last().await);
}
