//! Backups that stop being good: damaged in their storage, or failed in a restore test.

use crate::loops::retention_fixture::{DAY, Fixture, HOUR, set_up};
use mainstay_control::{
    requests::{self, backups::retention},
    services,
    tasks::{backups::restore_tests, storages::scrub},
};
use mainstay_model::{
    BackupId,
    alert::AlertKind,
    backup::{Backup, BackupStatus, Verification},
    retention::Retention,
};
use mainstay_operations::ExecutionStatus;
use mainstay_world::test_actor;

#[tokio::test]
async fn a_failed_drill_is_told_replaced_at_once_and_freezes_until_one_passes() {
    let mut fixture = set_up().await;
    let mut made = Vec::new();
    for _ in 0..4 {
        made.push(fixture.scheduled_backup(&Retention::from_days(1)).await);
        fixture.clock.advance(HOUR);
    }
    let drilled = made.pop().unwrap();
    fixture.world.fakes.faults.switch("engine.check_finds_loss", true);
    fixture.drill(&drilled, ExecutionStatus::Failed).await;
    fixture.world.fakes.faults.switch("engine.check_finds_loss", false);
    let failed = services::backups::get(fixture.app(), &drilled.id).await.unwrap();
    assert_eq!((failed.status, failed.is_restorable()), (BackupStatus::Failed, false));
    let alerts = fixture.alerts().await;
    assert!(alerts.contains(&AlertKind::DrillFailed), "{alerts:?}");

    for _ in 0..2 {
        restore_tests::back_up_after_failed_tests(fixture.app()).await.unwrap();
        fixture.await_idle().await;
    }
    let all = fixture.backups().await;
    let new = all.last().unwrap().clone();
    assert_eq!(
        (all.len(), new.is_good(), new.copies[0].storage == drilled.copies[0].storage),
        (5, true, true),
        "one, not two"
    );
    assert!(new.description.contains(drilled.id.as_str()));

    fixture.clock.advance(30 * HOUR);
    fixture.run_expiry().await;
    assert!(
        fixture.backups().await.iter().all(|b| b.deleting.is_none()),
        "all that might restore stays"
    );
    let said = fixture.warnings().await;
    assert!(said.len() == 1, "{said:?}");
    assert!(said[0].contains("until a restore test passes"), "{said:?}");
    assert_eq!(
        retention::apply(fixture.app(), &fixture.shop).await.unwrap().backups,
        0,
        "not even at a person's word"
    );

    fixture.drill(&new, ExecutionStatus::Succeeded).await;
    fixture.clock.advance(HOUR);
    fixture.run_expiry().await;
    let going: Vec<BackupId> = fixture
        .backups()
        .await
        .into_iter()
        .filter(|b| b.deleting.is_some())
        .map(|b| b.id)
        .collect();
    assert!(going.contains(&made[0].id), "{going:?}");
    assert!(going.contains(&made[1].id), "{going:?}");
    assert!(!going.contains(&made[2].id), "{going:?}");
    assert_eq!(
        (fixture.warnings().await, fixture.alerts().await.contains(&AlertKind::DrillFailed)),
        (vec![], false)
    );
}

/// Stored data is read again every week without a request.
#[tokio::test]
async fn what_is_stored_is_read_again_and_what_cannot_be_is_told() {
    let mut fixture = set_up().await;
    let read = async |fixture: &Fixture| {
        let before = fixture.world.fakes.faults.visits("storage.verify");
        scrub::all(fixture.app()).await.unwrap();
        fixture.world.fakes.faults.visits("storage.verify") - before
    };
    let is_alerted =
        async |fixture: &Fixture| fixture.alerts().await.contains(&AlertKind::CopyUnreadable);
    let old = fixture.scheduled_backup(&Retention::from_days(90)).await;
    fixture.scheduled_backup(&Retention::from_days(90)).await;
    assert_eq!(read(&fixture).await, 0, "it is young");
    fixture.clock.advance(8 * DAY);
    assert_eq!(
        (read(&fixture).await, read(&fixture).await, is_alerted(&fixture).await),
        (2, 0, false),
        "both, once"
    );
    fixture.clock.advance(6 * DAY);
    assert_eq!(read(&fixture).await, 0);

    // Away: nothing is known of it, and that is said until it can be read.
    fixture.clock.advance(2 * DAY);
    fixture.world.fakes.faults.switch("storage.gone.local", true);
    assert_eq!((read(&fixture).await, is_alerted(&fixture).await), (0, true));
    assert!(fixture.backups().await.iter().all(Backup::is_good));
    fixture.world.fakes.faults.switch("storage.gone.local", false);
    assert_eq!(read(&fixture).await, 0, "not at once");
    fixture.clock.advance(DAY);
    assert_eq!((read(&fixture).await, is_alerted(&fixture).await), (2, false));

    // Damaged: it stops counting, and the next day the one before it is the newest good one.
    let newest = fixture.backups().await.pop().unwrap();
    fixture.world.fakes.storages.damage(newest.copies[0].snapshot.as_ref().unwrap());
    fixture.clock.advance(8 * DAY);
    assert_eq!((read(&fixture).await, is_alerted(&fixture).await), (2, true));
    assert_eq!(
        services::backups::get(fixture.app(), &newest.id).await.unwrap().status,
        BackupStatus::Failed
    );
    fixture.clock.advance(DAY);
    assert_eq!((read(&fixture).await, is_alerted(&fixture).await), (2, false));
    assert!(
        services::backups::get(fixture.app(), &old.id)
            .await
            .unwrap()
            .checks
            .iter()
            .any(|c| c.name == "verify" && c.ok)
    );
}

/// What was taken over from a backup that does not restore is in doubt, and what replaces it takes
/// nothing over.
#[tokio::test]
async fn a_failed_drill_casts_doubt_on_what_was_built_on_it() {
    let mut fixture = set_up().await;
    // What nobody writes to is taken over.
    fixture.world.clients.set_idle(true);
    let base = |b: &Backup| b.metadata.as_ref().unwrap().incremental.as_ref().unwrap().base.clone();
    let mut made = vec![];
    for _ in 0..3 {
        let id = fixture.scheduled_backup(&Retention::from_days(30)).await.id;
        made.push(services::backups::get(fixture.app(), &id).await.unwrap());
        fixture.clock.advance(60);
    }
    assert_eq!(
        made.iter().map(base).collect::<Vec<_>>(),
        [None, Some(made[0].id.clone()), Some(made[1].id.clone())]
    );
    fixture.drill(&made[2], ExecutionStatus::Succeeded).await;
    fixture.world.fakes.faults.switch("engine.check_finds_loss", true);
    fixture.drill(&made[0], ExecutionStatus::Failed).await;
    fixture.world.fakes.faults.switch("engine.check_finds_loss", false);
    let proofs = async || {
        fixture
            .world
            .backups()
            .await
            .unwrap()
            .iter()
            .map(|b| (b.status, b.verification))
            .collect::<Vec<_>>()
    };
    let kept = BackupStatus::Completed;
    let expected = [
        (BackupStatus::Failed, Verification::None),
        (kept, Verification::Suspicious),
        (kept, Verification::Drilled),
    ];
    assert_eq!(proofs().await, expected, "one that passed its own drill stands");

    restore_tests::back_up_after_failed_tests(fixture.app()).await.unwrap();
    fixture.await_idle().await;
    let all = fixture.backups().await;
    let new = all.last().unwrap();
    assert!(all.len() == 4, "{new:?}");
    assert!(new.is_good(), "{new:?}");
    assert!(base(new).is_none(), "{new:?}");
    let id =
        requests::backups::start_restore_test(fixture.app(), &test_actor(), &all[1]).await.unwrap();
    fixture.control.await_success(&id).await.unwrap();
    assert_eq!(
        services::backups::get(fixture.app(), &made[1].id).await.unwrap().verification,
        Verification::Drilled
    );
}
