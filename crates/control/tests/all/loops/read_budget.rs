//! Scrubs and automatic restore tests stay within the read budget of a storage.

use crate::loops::{
    copies::add_second,
    retention_fixture::{DAY, Stand, stand},
};
use mainstay_control::{
    plan::storages::read_budget::Reader,
    requests::{
        backups,
        storages::{self, reads},
    },
    services::{self, backups::new_backup::NewBackup},
    tasks::{backups::restore_tests, storages::scrub},
};
use mainstay_model::{
    alert::AlertKind, backup::Backup, restore_test::RestoreTestRecord,
    storage_limits::StorageLimits,
};
use mainstay_operations::ExecutionStatus;
use mainstay_store::{Paging, storages::StorageRow};
use mainstay_world::{await_end, test_actor};

async fn second(s: &Stand) -> StorageRow {
    services::storages::resolve(s.app(), &s.shop.project, "second").await.unwrap()
}

async fn back_up(s: &Stand, into: &[&str]) -> Backup {
    let new = NewBackup {
        storages: into.iter().map(ToString::to_string).collect(),
        ..NewBackup::default()
    };
    let (backup, id) = backups::create(s.app(), &test_actor(), &s.shop, new).await.unwrap();
    s.control.await_success(&id).await.unwrap();
    services::backups::get(s.app(), &backup.id).await.unwrap()
}

/// A cluster with a backup in these storages, of which `second` has the budget.
async fn with_budget(budget: u32, into: &[&str]) -> (Stand, Backup) {
    let s = stand().await;
    add_second(&s.control, None).await.unwrap();
    storages::set_limits(s.app(), &second(&s).await, |now| StorageLimits {
        read_budget: Some(budget),
        ..now
    })
    .await
    .unwrap();
    let backup = back_up(&s, into).await;
    (s, backup)
}

async fn pass_days(s: &Stand, days: i64) {
    s.clock.pass(days * DAY);
    restore_tests::once(s.app()).await.unwrap();
    s.calm().await;
    scrub::all(s.app()).await.unwrap();
}

async fn report(s: &Stand) -> reads::ReadReport {
    reads::report(s.app(), &second(s).await).await.unwrap().unwrap()
}

async fn readers(s: &Stand) -> Vec<Reader> {
    report(s).await.last_month.iter().map(|read| read.reader).collect()
}

async fn tests(s: &Stand) -> Vec<RestoreTestRecord> {
    backups::restore_tests::list(s.app(), &s.shop, &Paging::default()).await.unwrap().items
}

async fn tested_storages(s: &Stand) -> Vec<String> {
    tests(s).await.into_iter().rev().filter_map(|test| Some(test.storage?.1)).collect()
}

#[tokio::test]
async fn tests_read_the_free_copy_and_the_other_is_scrubbed_once_a_month() {
    let (s, _) = with_budget(1, &["second", "local"]).await;
    let expected = report(&s).await.expected_bytes;
    for _ in 0..5 {
        pass_days(&s, 7).await;
    }
    assert_eq!(tested_storages(&s).await, ["local"; 5]);
    assert_eq!(readers(&s).await, [Reader::Scrub]);
    let report = report(&s).await;
    assert!(expected > 0, "{expected}, {report:?}");
    assert!(report.expected_bytes == report.last_month[0].bytes, "{expected}, {report:?}");
    assert_eq!(
        report.postponed.iter().map(|read| read.reader).collect::<Vec<_>>(),
        [Reader::Scrub]
    );
}

#[tokio::test]
async fn the_only_storage_is_tested_and_scrubbed_in_turn_without_an_alert() {
    let (s, backup) = with_budget(1, &["second"]).await;
    pass_days(&s, 1).await;
    let verified = s.world.fakes.faults.visits("storage.verify");
    pass_days(&s, 20).await;
    assert_eq!(
        (tests(&s).await.len(), s.world.fakes.faults.visits("storage.verify")),
        (1, verified)
    );
    assert_eq!(report(&s).await.postponed.len(), 2);
    pass_days(&s, 11).await;
    assert_eq!(readers(&s).await, [Reader::Scrub]);
    pass_days(&s, 30).await;
    assert!(!s.alerts().await.contains(&AlertKind::DrillOverdue));
    pass_days(&s, 1).await;
    assert_eq!((tests(&s).await.len(), readers(&s).await), (2, vec![Reader::RestoreTest]));

    // What a person asks for is neither refused nor counted.
    s.drill(&backup, ExecutionStatus::Succeeded).await;
    assert_eq!(readers(&s).await.len(), 1);
    s.clock.pass(71 * DAY);
    assert!(
        s.alerts().await.contains(&AlertKind::DrillOverdue),
        "the budget does not explain this wait"
    );
}

#[tokio::test]
async fn an_older_free_backup_is_tested_once_while_the_newest_waits() {
    let (s, _) = with_budget(0, &["local"]).await;
    s.clock.pass(60);
    back_up(&s, &["second"]).await;
    pass_days(&s, 1).await;
    pass_days(&s, 9).await;
    assert_eq!((tested_storages(&s).await, readers(&s).await), (vec!["local".to_string()], vec![]));
    assert!(
        s.alerts().await.contains(&AlertKind::DrillOverdue),
        "a budget of 0 never allows the test"
    );
}

#[tokio::test]
async fn a_storage_that_is_down_keeps_its_budget() {
    let (s, _) = with_budget(1, &["second"]).await;
    s.world.fakes.faults.switch("storage.gone.second", true);
    pass_days(&s, 8).await;
    assert_eq!(
        (readers(&s).await, s.alerts().await.contains(&AlertKind::CopyUnreadable)),
        (vec![], true)
    );
    s.world.fakes.faults.switch("storage.gone.second", false);
    s.clock.pass(DAY);
    scrub::all(s.app()).await.unwrap();
    assert_eq!(
        (readers(&s).await, s.alerts().await.contains(&AlertKind::CopyUnreadable)),
        (vec![Reader::Scrub], false)
    );
}

#[tokio::test]
async fn the_alert_of_a_scrub_that_found_damage_does_not_wait_for_the_budget() {
    for is_repaired in [false, true] {
        let (s, _) = with_budget(1, &["local", "second"]).await;
        s.clock.pass(60);
        let newest = back_up(&s, &["second"]).await;
        s.world.fakes.storages.damage(newest.copies[0].snapshot.as_ref().unwrap());
        s.clock.pass(8 * DAY);
        scrub::all(s.app()).await.unwrap();
        assert!(s.alerts().await.contains(&AlertKind::CopyUnreadable));
        if is_repaired {
            await_end(
                &s.app().runner,
                &storages::repair(s.app(), &test_actor(), &second(&s).await).await.unwrap(),
            )
            .await
            .unwrap();
        } else {
            s.clock.pass(DAY);
            scrub::all(s.app()).await.unwrap();
            assert!(s.alerts().await.contains(&AlertKind::StorageUnwell));
        }
        assert_eq!(
            (readers(&s).await.len(), s.alerts().await.contains(&AlertKind::CopyUnreadable)),
            (1, false),
            "{is_repaired}"
        );
    }
}
