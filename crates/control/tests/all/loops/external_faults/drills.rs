//! Restore tests that find data loss, cannot run, or evaluate user-defined assertions.

use super::*;
use mainstay_api_types as dto;
use mainstay_world::call;

#[tokio::test]
async fn a_drill_that_finds_loss_fails_the_backup_and_one_that_cannot_be_done_does_not() {
    let fixture = set_up("memo", 0).await;
    fixture.world.fakes.faults.fail("engine.prepare", 1, broken());
    let id = requests::backups::start_restore_test(fixture.app(), &test_actor(), &fixture.backup)
        .await
        .unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Failed);
    assert_eq!(fixture.reload(&fixture.backup).await.verification, Verification::Verified);
    fixture.assert_invariants().await;

    fixture.world.fakes.faults.switch("engine.check_finds_loss", true);
    let id = requests::backups::start_restore_test(fixture.app(), &test_actor(), &fixture.backup)
        .await
        .unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Failed);
    let found = fixture.reload(&fixture.backup).await;
    assert!(!found.is_restorable());
    assert!(found.restore_test.is_some_and(|d| !d.ok));

    // That its copies read well is no news. That a drill passes is.
    let id =
        requests::backups::verify(fixture.app(), &test_actor(), &fixture.backup).await.unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    let found = fixture.reload(&fixture.backup).await;
    assert!(!found.is_restorable());
    assert!(found.verification == Verification::None);
    assert!(found.error.unwrap().starts_with("the restore test failed"));
    fixture.world.fakes.faults.switch("engine.check_finds_loss", false);
    let id = requests::backups::start_restore_test(fixture.app(), &test_actor(), &fixture.backup)
        .await
        .unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    let found = fixture.reload(&fixture.backup).await;
    assert!(found.is_good(), "{found:?}");
    assert!(found.verification == Verification::Drilled, "{found:?}");
    assert!(found.error.is_none(), "{found:?}");
}

#[tokio::test]
async fn what_users_assert_is_asked_of_each_drill() {
    let fixture = set_up("memo", 0).await;
    let asserted = |all: &[(&str, &str, &str)]| -> Vec<dto::Assertion> {
        all.iter()
            .map(|(name, query, expect)| dto::Assertion {
                name: (*name).into(),
                query: (*query).into(),
                expect: (*expect).into(),
            })
            .collect()
    };
    let set = async |all: &[(&str, &str, &str)]| {
        let all =
            assertions::parse_all(fixture.app(), &fixture.cluster, &asserted(all)).await.unwrap();
        let saved = assertions::set(fixture.app(), &fixture.cluster, &all).await;
        assert_eq!(saved.is_err(), all.iter().any(|one| one.query == "?"), "{saved:?}");
        // Earlier versions saved an invalid one.
        let mut tx = fixture.app().store.begin_write().await.unwrap();
        mainstay_store::assertions::put(&mut tx, &fixture.cluster.id, &all).await.unwrap();
        mainstay_store::commit(tx).await.unwrap();
        all
    };
    let drilled = async || {
        let id =
            requests::backups::start_restore_test(fixture.app(), &test_actor(), &fixture.backup)
                .await
                .unwrap();
        let end = fixture.end(&id).await;
        let found = fixture.reload(&fixture.backup).await;
        let record = restore_tests::list(fixture.app(), &fixture.cluster, &Paging::default())
            .await
            .unwrap()
            .items
            .remove(0);
        let asked = |checks: &[Check]| -> Vec<(String, bool)> {
            checks
                .iter()
                .filter(|c| c.name.starts_with("assertion:"))
                .map(|c| (c.name.clone(), c.ok))
                .collect()
        };
        assert_eq!(asked(&found.checks), asked(&record.checks));
        (end, asked(&found.checks), found, record)
    };

    // The backup has one row, and the live data another since.
    set(&[("one-row", "count", "equals 1"), ("a-is-there", "a", "not empty")]).await;
    let caller = call(fixture.app()).await.unwrap();
    let saved = dto::TryAssertions { assertions: None };
    let live = assertions::try_assertions(caller, "shop".into(), saved).await.unwrap().checks;
    assert_eq!(live.iter().map(|c| c.ok).collect::<Vec<_>>(), [false, true], "{live:?}");
    let (end, asked, found, record) = drilled().await;
    assert_eq!(
        (end.status, found.verification, record.result),
        (ExecutionStatus::Succeeded, Verification::Drilled, RestoreTestOutcome::Passed)
    );
    assert_eq!(
        asked,
        [("assertion:one-row".to_string(), true), ("assertion:a-is-there".to_string(), true)]
    );

    // One that cannot be answered now says nothing of the backup.
    fixture.world.fakes.faults.fail("engine.ask", 9, unavailable());
    let id = requests::backups::start_restore_test(fixture.app(), &test_actor(), &fixture.backup)
        .await
        .unwrap();
    let end = fixture.end(&id).await;
    let found = fixture.reload(&fixture.backup).await;
    fixture.world.fakes.faults.clear();
    assert_eq!((end.status, found.is_good()), (ExecutionStatus::Failed, true), "{end:?}");
    let record = restore_tests::list(fixture.app(), &fixture.cluster, &Paging::default())
        .await
        .unwrap()
        .items
        .remove(0);
    assert_eq!(record.result, RestoreTestOutcome::NotDone);

    // Neither holds, and both are told.
    set(&[("two-rows", "count", "at least 2"), ("understood", "?", "not empty")]).await;
    let (end, asked, found, record) = drilled().await;
    assert_eq!(
        (end.status, found.status, record.result),
        (ExecutionStatus::Failed, BackupStatus::Failed, RestoreTestOutcome::Failed)
    );
    assert_eq!(
        asked,
        [("assertion:two-rows".to_string(), false), ("assertion:understood".to_string(), false)]
    );
    assert!(record.reason.unwrap().contains("expected: at least 2; result: 1"));

    // What only cannot be evaluated takes nothing from the backup, and proves nothing.
    set(&[]).await;
    assert!(drilled().await.2.is_good());
    set(&[("understood", "?", "not empty")]).await;
    let id = requests::backups::start_restore_test(fixture.app(), &test_actor(), &fixture.backup)
        .await
        .unwrap();
    let end = fixture.end(&id).await;
    let found = fixture.reload(&fixture.backup).await;
    let record = restore_tests::list(fixture.app(), &fixture.cluster, &Paging::default())
        .await
        .unwrap()
        .items
        .remove(0);
    assert_eq!(
        (end.status, found.is_good(), record.result),
        (ExecutionStatus::Failed, true, RestoreTestOutcome::NotDone)
    );
    assert!(record.reason.unwrap().contains("assertion:understood could not run"));
    assert!(record.checks.iter().any(|c| c.name == "assertion:understood"));

    // It was the question that was wrong.
    set(&[]).await;
    let (end, asked, found, _) = drilled().await;
    assert_eq!((end.status, found.is_good(), asked.len()), (ExecutionStatus::Succeeded, true, 0));
}
