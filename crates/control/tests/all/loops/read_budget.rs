//! Scrubs and automatic restore tests stay within the read budget of a storage.

use crate::loops::{
    copies::add_second,
    retention_fixture::{DAY, Fixture, set_up},
};
use mainstay_api_types as dto;
use mainstay_control::{
    plan::storages::read_budget::Reader,
    requests::{
        backups,
        storages::{self, reads, repair::repair_storage},
    },
    services,
    tasks::{backups::restore_tests, storages::scrub},
};
use mainstay_model::{
    alert::AlertKind, backup::Backup, restore_test::RestoreTestRecord,
    storage_limits::StorageLimits,
};
use mainstay_operations::ExecutionStatus;
use mainstay_store::{Paging, storages::StorageRow};
use mainstay_world::{await_end, call, kept_backup, start, test_actor};

async fn second(fixture: &Fixture) -> StorageRow {
    services::storages::resolve(fixture.app(), &fixture.shop.project, "second").await.unwrap()
}

async fn back_up(fixture: &Fixture, into: &[&str]) -> Backup {
    let new = dto::CreateBackup {
        storages: into.iter().map(ToString::to_string).collect(),
        ..kept_backup()
    };
    let (backup, id) =
        backups::create(fixture.app(), &test_actor(), &fixture.shop, new).await.unwrap();
    fixture.control.await_success(&id).await.unwrap();
    services::backups::get(fixture.app(), &backup.id).await.unwrap()
}

/// A cluster with a backup in these storages, of which `second` has the budget.
async fn with_budget(budget: u32, into: &[&str]) -> (Fixture, Backup) {
    let fixture = set_up().await;
    add_second(&fixture.control, None).await.unwrap();
    storages::set_limits(fixture.app(), &second(&fixture).await, |now| StorageLimits {
        read_budget: Some(budget),
        ..now
    })
    .await
    .unwrap();
    let backup = back_up(&fixture, into).await;
    (fixture, backup)
}

async fn pass_days(fixture: &Fixture, days: i64) {
    fixture.clock.advance(days * DAY);
    restore_tests::start_next_test(fixture.app()).await.unwrap();
    fixture.await_idle().await;
    scrub::all(fixture.app()).await.unwrap();
}

async fn report(fixture: &Fixture) -> reads::ReadReport {
    reads::report(fixture.app(), &second(fixture).await).await.unwrap().unwrap()
}

async fn readers(fixture: &Fixture) -> Vec<Reader> {
    report(fixture).await.last_month.iter().map(|read| read.reader).collect()
}

async fn tests(fixture: &Fixture) -> Vec<RestoreTestRecord> {
    backups::restore_tests::list(fixture.app(), &fixture.shop, &Paging::default())
        .await
        .unwrap()
        .items
}

async fn tested_storages(fixture: &Fixture) -> Vec<String> {
    tests(fixture).await.into_iter().rev().filter_map(|test| Some(test.storage?.1)).collect()
}

#[tokio::test]
async fn tests_read_the_free_copy_and_the_other_is_scrubbed_once_a_month() {
    let (fixture, _) = with_budget(1, &["second", "local"]).await;
    let expected = report(&fixture).await.expected_bytes;
    for _ in 0..5 {
        pass_days(&fixture, 7).await;
    }
    assert_eq!(tested_storages(&fixture).await, ["local"; 5]);
    assert_eq!(readers(&fixture).await, [Reader::Scrub]);
    let report = report(&fixture).await;
    assert!(expected > 0, "{expected}, {report:?}");
    assert!(report.expected_bytes == report.last_month[0].bytes, "{expected}, {report:?}");
    assert_eq!(
        report.postponed.iter().map(|read| read.reader).collect::<Vec<_>>(),
        [Reader::Scrub]
    );
}

#[tokio::test]
async fn the_only_storage_is_tested_and_scrubbed_in_turn_without_an_alert() {
    let (fixture, backup) = with_budget(1, &["second"]).await;
    pass_days(&fixture, 1).await;
    let verified = fixture.world.fakes.faults.visits("storage.verify");
    pass_days(&fixture, 20).await;
    assert_eq!(
        (tests(&fixture).await.len(), fixture.world.fakes.faults.visits("storage.verify")),
        (1, verified)
    );
    assert_eq!(report(&fixture).await.postponed.len(), 2);
    pass_days(&fixture, 11).await;
    assert_eq!(readers(&fixture).await, [Reader::Scrub]);
    pass_days(&fixture, 30).await;
    assert!(!fixture.alerts().await.contains(&AlertKind::DrillOverdue));
    pass_days(&fixture, 1).await;
    assert_eq!(
        (tests(&fixture).await.len(), readers(&fixture).await),
        (2, vec![Reader::RestoreTest])
    );

    // What a person asks for is neither refused nor counted.
    fixture.drill(&backup, ExecutionStatus::Succeeded).await;
    assert_eq!(readers(&fixture).await.len(), 1);
    fixture.clock.advance(71 * DAY);
    assert!(
        fixture.alerts().await.contains(&AlertKind::DrillOverdue),
        "the budget does not explain this wait"
    );
}

#[tokio::test]
async fn an_older_free_backup_is_tested_once_while_the_newest_waits() {
    let (fixture, _) = with_budget(0, &["local"]).await;
    fixture.clock.advance(60);
    back_up(&fixture, &["second"]).await;
    pass_days(&fixture, 1).await;
    pass_days(&fixture, 9).await;
    assert_eq!(
        (tested_storages(&fixture).await, readers(&fixture).await),
        (vec!["local".to_string()], vec![])
    );
    assert!(
        fixture.alerts().await.contains(&AlertKind::DrillOverdue),
        "a budget of 0 never allows the test"
    );
}

#[tokio::test]
async fn a_storage_that_is_down_keeps_its_budget() {
    let (fixture, _) = with_budget(1, &["second"]).await;
    fixture.world.fakes.faults.switch("storage.gone.second", true);
    pass_days(&fixture, 8).await;
    assert_eq!(
        (readers(&fixture).await, fixture.alerts().await.contains(&AlertKind::CopyUnreadable)),
        (vec![], true)
    );
    fixture.world.fakes.faults.switch("storage.gone.second", false);
    fixture.clock.advance(DAY);
    scrub::all(fixture.app()).await.unwrap();
    assert_eq!(
        (readers(&fixture).await, fixture.alerts().await.contains(&AlertKind::CopyUnreadable)),
        (vec![Reader::Scrub], false)
    );
}

#[tokio::test]
async fn the_alert_of_a_scrub_that_found_damage_does_not_wait_for_the_budget() {
    for is_repaired in [false, true] {
        let (fixture, _) = with_budget(1, &["local", "second"]).await;
        fixture.clock.advance(60);
        let newest = back_up(&fixture, &["second"]).await;
        fixture.world.fakes.storages.damage(newest.copies[0].snapshot.as_ref().unwrap());
        fixture.clock.advance(8 * DAY);
        scrub::all(fixture.app()).await.unwrap();
        assert!(fixture.alerts().await.contains(&AlertKind::CopyUnreadable));
        if is_repaired {
            await_end(
                &fixture.app().runner,
                &start(repair_storage(
                    call(fixture.app()).await.unwrap(),
                    second(&fixture).await.id.to_string(),
                ))
                .await
                .unwrap(),
            )
            .await
            .unwrap();
        } else {
            fixture.clock.advance(DAY);
            scrub::all(fixture.app()).await.unwrap();
            assert!(fixture.alerts().await.contains(&AlertKind::StorageUnwell));
        }
        assert_eq!(
            (
                readers(&fixture).await.len(),
                fixture.alerts().await.contains(&AlertKind::CopyUnreadable)
            ),
            (1, false),
            "{is_repaired}"
        );
    }
}
