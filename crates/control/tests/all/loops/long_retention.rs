//! Retention over months on a manual clock, with storage outages, clock jumps, and users who pin
//! backups and undo deletions. After each step, no backup is deleted before its retention ends, and
//! the last good backup is intact.

use crate::loops::retention_fixture::{DAY, Fixture, HOUR, SeededRandom, set_up};
use mainstay_api_types as dto;
use mainstay_control::{
    requests::{
        self,
        backups::{groups, retention},
        clusters,
        restores::recycle_bin,
    },
    services::{self, backups::group_backups, storages::repositories},
    tasks::storages::undeletable,
};
use mainstay_model::{
    Error,
    backup::{Backup, BackupKind, BackupStatus},
    retention::{BackupPolicy, Gfs, Retention},
};
use mainstay_operations::ExecutionStatus;
use mainstay_store as store;
use mainstay_world::{call, project, test_actor};

#[tokio::test]
async fn four_months_of_backups() {
    let mut fixture = set_up().await;
    let mut random = SeededRandom(7);
    let gfs = Some(Gfs { weekly: 3, monthly: 2, ..Gfs::default() });
    let rules = Retention { days: Some(7), keep_last: Some(3), gfs, ..Retention::default() };
    let storage = Error::unavailable("away".into(), "it does not answer");
    for day in 0..120 {
        if random.below(6) == 0 {
            fixture.world.fakes.faults.fail("storage.put", 9, storage.clone());
        }
        fixture.scheduled_backup(&rules).await;
        fixture.world.fakes.faults.clear();
        for look in 0..3 {
            match random.below(12) {
                0 => fixture.world.fakes.faults.fail("storage.list", 2, storage.clone()),
                1 => fixture.clock.advance(60 * HOUR),
                2 => fixture.clock.advance(-HOUR),
                3 => fixture.world.fakes.faults.fail("storage.delete", 1, storage.clone()),
                4 => fixture.world.fakes.faults.lose_reply("storage.delete"),
                5 => {
                    if let Some(b) = fixture.backups().await.iter().find(|b| b.deleting.is_some()) {
                        let _ = retention::undelete(fixture.app(), b).await;
                    }
                }
                _ => {}
            }
            fixture.run_expiry().await;
            fixture.world.fakes.faults.clear();
            if random.below(20) == 0 {
                fixture.confirm_deletions().await;
            }
            fixture.assert_retention(&format!("day {day}, look {look}")).await;
            fixture.clock.advance(8 * HOUR);
        }
    }
    for _ in 0..20 {
        fixture.run_expiry().await;
        fixture.confirm_deletions().await;
        fixture.clock.advance(DAY);
        fixture.assert_retention("at the end").await;
    }
    let all = fixture.backups().await;
    let pinned = fixture.backups().await.iter().filter(|b| b.pinned).count();
    let left = all.iter().filter(|b| !b.pinned && b.is_good()).count();
    assert!((3..=8).contains(&left), "{left} beside {pinned} pinned");
    assert!(all.iter().all(|b| b.deleting.is_none()), "{all:?}");
    assert_eq!(fixture.warnings().await, Vec::<String>::new());
}

#[tokio::test]
async fn what_nobody_knows_or_somebody_took_suspends_deletions() {
    let mut fixture = set_up().await;
    let rules = Retention::from_days(1);
    let mut made = Vec::new();
    for _ in 0..5 {
        made.push(fixture.scheduled_backup(&rules).await);
        fixture.clock.advance(HOUR);
    }
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    store::backups::delete(&mut tx, &made[0].id).await.unwrap();
    store::commit(tx).await.unwrap();
    fixture.promised.remove(&made[0].id);
    fixture.clock.advance(30 * HOUR);
    fixture.run_expiry().await;
    assert!(fixture.backups().await.iter().all(Backup::is_good));
    let said = fixture.warnings().await;
    assert!(said.len() == 1, "{said:?}");
    assert!(said[0].contains("1 snapshot that Mainstay does not know"), "{said:?}");

    // An attacker deletes it, and a good one next to it.
    let repository =
        repositories::repository(fixture.app(), &fixture.shop, &made[0].copies[0].storage)
            .await
            .unwrap();
    let snapshots = [0, 1].map(|n| made[n].copies[0].snapshot.clone().unwrap()).to_vec();
    let verb = mainstay_rpc::verbs::DeleteSnapshots { repository, snapshots, prune: false };
    fixture
        .app()
        .agent
        .perform("somebody", fixture.app().now().micros(), &verb, |_| {})
        .await
        .unwrap();
    fixture.clock.advance(HOUR);
    fixture.run_expiry().await;
    let said = fixture.warnings().await;
    assert!(said[0].contains("should be there are missing"), "{said:?}");
    assert!(said[0].contains(made[1].id.as_str()), "{said:?}");
    let took = services::backups::get(fixture.app(), &made[1].id).await.unwrap();
    assert_eq!((took.status, took.copies[0].status), (BackupStatus::Failed, BackupStatus::Failed));
    assert!(took.error.unwrap().contains("missing in the storage"));
    assert_eq!(
        fixture.backups().await.iter().filter(|b| b.is_good()).count(),
        3,
        "nothing else went with it"
    );

    // What failed is known by now: the next look goes on, down to the two that always stay.
    fixture.clock.advance(HOUR);
    fixture.run_expiry().await;
    assert_eq!(fixture.backups().await.iter().filter(|b| b.is_good()).count(), 2);
    fixture.clock.advance(40 * HOUR);
    fixture.run_expiry().await;
    fixture.clock.advance(40 * HOUR);
    fixture.run_expiry().await;
    assert_eq!((fixture.backups().await.len(), fixture.warnings().await), (2, vec![]));
}

#[tokio::test]
async fn much_at_once_waits_for_a_person() {
    let mut fixture = set_up().await;
    for _ in 0..8 {
        fixture.scheduled_backup(&Retention::from_days(1)).await;
    }
    fixture.clock.advance(30 * HOUR);
    fixture.run_expiry().await;
    assert_eq!(fixture.backups().await.iter().filter(|b| b.is_good()).count(), 8);
    let said = fixture.warnings().await;
    assert!(said[0].contains("6 of 8 good backups at once"), "{said:?}");
    assert!(said[0].contains("--apply"), "{said:?}");
    assert_eq!(retention::apply(fixture.app(), &fixture.shop).await.unwrap().backups, 6);
    assert_eq!(fixture.backups().await.iter().filter(|b| b.is_good()).count(), 2);
}

#[tokio::test]
async fn an_unreachable_storage_keeps_what_waits_to_be_removed() {
    let mut fixture = set_up().await;
    for _ in 0..3 {
        fixture.scheduled_backup(&Retention::from_days(1)).await;
    }
    fixture.clock.advance(30 * HOUR);
    fixture.run_expiry().await;
    assert_eq!(fixture.backups().await.iter().filter(|b| b.deleting.is_some()).count(), 1);
    let away = Error::unavailable("away".into(), "it does not answer");
    for _ in 0..3 {
        fixture.clock.advance(40 * HOUR);
        fixture.world.fakes.faults.fail("storage.list", 1, away.clone());
        fixture.run_expiry().await;
    }
    let all = fixture.backups().await;
    let said = fixture.warnings().await;
    assert_eq!(all.iter().filter(|b| b.status == BackupStatus::Deleting).count(), 1, "{all:?}");
    assert!(said.iter().any(|w| w.contains("does not answer")), "{said:?}");
    assert!(said.iter().any(|w| w.contains("1 backup is waiting")), "{said:?}");
    fixture.clock.advance(HOUR);
    fixture.run_expiry().await;
    assert_eq!((fixture.backups().await.len(), fixture.warnings().await), (2, vec![]));
}

#[tokio::test]
async fn the_bin_is_emptied_when_its_time_is_over() {
    let mut fixture = set_up().await;
    fixture.scheduled_backup(&Retention::from_days(1)).await;
    let how = clusters::Deletion { confirm: Some("shop".into()), ..Default::default() };
    fixture
        .control
        .await_success(
            &clusters::delete(fixture.app(), &test_actor(), &fixture.shop, how).await.unwrap(),
        )
        .await
        .unwrap();
    for _ in 0..14 {
        fixture.clock.advance(DAY);
        fixture.run_expiry().await;
    }
    let deleted =
        recycle_bin::resolve(fixture.app(), &project(fixture.app()).await.unwrap().id, "shop")
            .await
            .unwrap();
    assert!(
        recycle_bin::choose_backup(fixture.app(), &deleted).await.unwrap().kind
            == BackupKind::Final
    );
    assert_eq!(fixture.backups().await.len(), 2, "the earlier ones are kept with it");
    let pinned = requests::backups::set_pinned(fixture.app(), &fixture.backups().await[0], true)
        .await
        .unwrap();
    fixture.clock.advance(DAY + HOUR);
    fixture.run_expiry().await;
    assert_eq!(fixture.backups().await.len(), 2, "a pin keeps the whole");
    requests::backups::set_pinned(fixture.app(), &pinned, false).await.unwrap();
    fixture.clock.advance(HOUR);
    fixture.run_expiry().await;
    assert!(fixture.backups().await.is_empty());
    assert!(fixture.world.fakes.storages.published().is_empty());
    let gone = recycle_bin::resolve(fixture.app(), &deleted.project, "shop").await.unwrap_err();
    assert_eq!(gone.kind, mainstay_model::ErrorKind::NotFound);
}

#[tokio::test]
async fn by_hand_the_newest_completed_count() {
    let fixture = set_up().await;
    let policy = BackupPolicy { manual_keep_last: Some(2), min_keep: 1, ..BackupPolicy::default() };
    retention::set_policy(fixture.app(), &fixture.shop, &policy).await.unwrap();
    for n in 0..4 {
        if n == 3 {
            fixture.world.fakes.faults.fail(
                "storage.put",
                9,
                Error::failed("broken".into(), "it is broken"),
            );
        }
        let new = dto::CreateBackup::default();
        let (_, id) = requests::backups::create(fixture.app(), &test_actor(), &fixture.shop, new)
            .await
            .unwrap();
        let _ = mainstay_world::await_end(&fixture.app().runner, &id).await.unwrap();
        fixture.clock.advance(60);
    }
    fixture.world.fakes.faults.clear();
    fixture.clock.advance(30 * DAY);
    fixture.run_expiry().await;
    fixture.clock.advance(HOUR);
    fixture.run_expiry().await;
    let now: Vec<_> = fixture.backups().await.iter().map(|b| b.status).collect();
    assert_eq!(
        now,
        [
            BackupStatus::Deleting,
            BackupStatus::Completed,
            BackupStatus::Completed,
            BackupStatus::Failed
        ]
    );
}

/// The members' parts in order, newest group backup last.
async fn group_of(
    fixture: &Fixture,
    kept_days: i64,
    times: usize,
) -> Vec<group_backups::GroupBackupView> {
    let store_cluster = fixture.control.deploy("store", "ledger", 0).await.unwrap();
    for cluster in [&fixture.shop, &store_cluster] {
        fixture.control.back_up(cluster).await.unwrap();
    }
    let project = project(fixture.app()).await.unwrap().id;
    let names = ["shop".to_string(), "store".to_string()];
    let group = groups::create(fixture.app(), &project, "both", &names).await.unwrap();
    let mut made = vec![];
    for _ in 0..times {
        let new = dto::CreateBackup { retention_days: Some(kept_days), ..Default::default() };
        let (whole, id) = groups::back_up(fixture.app(), &test_actor(), &group, new).await.unwrap();
        fixture.control.await_success(&id).await.unwrap();
        made.push(
            groups::resolve_backup(fixture.app(), &project, whole.id.as_str()).await.unwrap(),
        );
        fixture.clock.advance(HOUR);
    }
    made
}

/// Whether each part is leaving, and why it is kept.
async fn parts_of(
    fixture: &Fixture,
    whole: &group_backups::GroupBackupView,
) -> Vec<(bool, String)> {
    let mut all = vec![];
    for (part, _) in &whole.parts {
        let backup = services::backups::get(fixture.app(), &part.backup).await.unwrap();
        let why = retention::explain(fixture.app(), std::slice::from_ref(&backup))
            .await
            .unwrap()
            .remove(0)
            .keep_reason;
        all.push((backup.deleting.is_some(), why));
    }
    all
}

#[tokio::test]
async fn the_parts_of_a_group_backup_stay_and_go_together() {
    let fixture = set_up().await;
    let made = group_of(&fixture, 1, 5).await;
    // One part of the oldest is pinned: the other stays for it, and says so.
    let pinned = services::backups::get(fixture.app(), &made[0].parts[0].0.backup).await.unwrap();
    requests::backups::set_pinned(fixture.app(), &pinned, true).await.unwrap();
    fixture.clock.advance(30 * HOUR);
    fixture.run_expiry().await;
    let parts = parts_of(&fixture, &made[0]).await;
    assert!(parts[0].1.contains("pinned"), "{parts:?}");
    assert_eq!(
        parts[1],
        (false, format!("part of group backup {}, which is kept as a whole", made[0].whole.id))
    );
    // The others that no rule keeps go as wholes, the two newest of each cluster stay.
    for (n, whole) in made.iter().enumerate().skip(1) {
        let going: Vec<bool> =
            parts_of(&fixture, whole).await.into_iter().map(|(going, _)| going).collect();
        assert_eq!(going, [n < 3, n < 3], "group backup {n}");
    }
    // Brought back, the whole is.
    let one = services::backups::get(fixture.app(), &made[1].parts[1].0.backup).await.unwrap();
    retention::undelete(fixture.app(), &one).await.unwrap();
    assert_eq!(
        parts_of(&fixture, &made[1]).await.iter().map(|(going, _)| *going).collect::<Vec<_>>(),
        [false, false]
    );
    assert!(
        groups::resolve_backup(fixture.app(), &made[1].whole.project, made[1].whole.id.as_str())
            .await
            .unwrap()
            .is_restorable()
    );
    // Unpinned as a whole, it goes as a whole.
    let whole =
        groups::resolve_backup(fixture.app(), &made[0].whole.project, made[0].whole.id.as_str())
            .await
            .unwrap();
    groups::unpin_group_backup(call(fixture.app()).await.unwrap(), whole.whole.id.to_string())
        .await
        .unwrap();
    for _ in 0..4 {
        fixture.clock.advance(40 * HOUR);
        fixture.run_expiry().await;
    }
    for n in [0, 2] {
        for (part, _) in &made[n].parts {
            assert_eq!(
                services::backups::get(fixture.app(), &part.backup).await.unwrap_err().kind,
                mainstay_model::ErrorKind::NotFound,
                "{n}"
            );
        }
    }
}

#[tokio::test]
async fn what_one_member_may_not_lose_now_the_others_keep() {
    let fixture = set_up().await;
    let made = group_of(&fixture, 1, 4).await;
    fixture.clock.advance(30 * HOUR);
    fixture.run_expiry().await;
    assert!(parts_of(&fixture, &made[0]).await.iter().all(|(going, _)| *going), "announced");
    // A drill of the other member fails before the announced ones are removed.
    let newest = services::backups::get(fixture.app(), &made[3].parts[1].0.backup).await.unwrap();
    fixture.world.fakes.faults.switch("engine.check_finds_loss", true);
    fixture.drill(&newest, ExecutionStatus::Failed).await;
    fixture.world.fakes.faults.switch("engine.check_finds_loss", false);
    for _ in 0..3 {
        fixture.clock.advance(40 * HOUR);
        fixture.run_expiry().await;
    }
    for (part, _) in &made[0].parts {
        assert!(
            services::backups::get(fixture.app(), &part.backup).await.is_ok(),
            "{} waits with the other",
            part.cluster_name
        );
    }
    let good = services::backups::get(fixture.app(), &made[2].parts[1].0.backup).await.unwrap();
    fixture.drill(&good, ExecutionStatus::Succeeded).await;
    for _ in 0..2 {
        fixture.clock.advance(HOUR);
        fixture.run_expiry().await;
    }
    for (part, _) in &made[0].parts {
        assert!(
            services::backups::get(fixture.app(), &part.backup).await.is_err(),
            "{} goes when nothing holds either",
            part.cluster_name
        );
    }
}

/// An append-only repository, and an access key that may not delete: what expires is given up and
/// stays, that is no surprise later, and it goes when it may.
#[tokio::test]
async fn storages_that_let_nobody_delete_hold_up_nothing() {
    let mut fixture = set_up().await;
    fixture.world.fakes.faults.switch("storage.append_only.local", true);
    for _ in 0..5 {
        fixture.scheduled_backup(&Retention::from_days(1)).await;
        fixture.clock.advance(HOUR);
    }
    let made = fixture.published();
    for refused in [None, Some(Error::forbidden("the access key may not do this"))] {
        if let Some(e) = refused {
            fixture.world.fakes.faults.switch("storage.append_only.local", false);
            fixture.world.fakes.faults.fail("storage.delete", 1, e);
            fixture.scheduled_backup(&Retention::from_days(1)).await;
        }
        for _ in 0..6 {
            fixture.clock.advance(DAY);
            fixture.run_expiry().await;
            fixture.confirm_deletions().await;
        }
        fixture.assert_nothing_stuck().await;
        assert_eq!(
            (fixture.backups().await.len(), fixture.warnings().await),
            (2, vec![]),
            "those that always stay"
        );
    }
    assert_eq!(fixture.published().len(), made.len() + 1, "all of it stays");
    let said = fixture.left_behind().await.unwrap();
    assert!(said.contains("4 snapshots"), "{said}");
    assert!(said.contains("may not do this"), "{said}");

    // A storage that does not answer is asked again.
    fixture.world.fakes.faults.fail(
        "storage.delete",
        1,
        Error::unavailable("away".into(), "it does not answer"),
    );
    undeletable::all(fixture.app()).await.unwrap();
    assert_eq!(fixture.published().len(), made.len() + 1);
    fixture.clock.advance(2 * DAY);
    undeletable::all(fixture.app()).await.unwrap();
    let mut known: Vec<_> = fixture.backups().await.into_iter().map(|b| b.id.to_string()).collect();
    known.sort();
    assert_eq!((fixture.published(), fixture.left_behind().await), (known, None));
}

#[tokio::test]
async fn what_a_person_deletes_there_is_given_up_too() {
    let mut fixture = set_up().await;
    let kept = fixture.scheduled_backup(&Retention::from_days(9)).await;
    let gone = fixture.scheduled_backup(&Retention::from_days(9)).await;
    fixture.world.fakes.faults.switch("storage.append_only.local", true);
    let deleted = fixture
        .control
        .await_success(
            &requests::backups::delete(fixture.app(), &test_actor(), &gone).await.unwrap(),
        )
        .await
        .unwrap();
    assert!(deleted.output.to_string().contains("append-only"));
    assert_eq!(fixture.backups().await.iter().map(|b| &b.id).collect::<Vec<_>>(), [&kept.id]);

    // And a cluster with all its backups; whoever is let in again removes the rest.
    let how = clusters::Deletion {
        confirm: Some("shop".into()),
        skip_final_backup: true,
        delete_backups: true,
        ..Default::default()
    };
    fixture
        .control
        .await_success(
            &clusters::delete(fixture.app(), &test_actor(), &fixture.shop, how).await.unwrap(),
        )
        .await
        .unwrap();
    assert!(fixture.backups().await.is_empty());
    assert!(fixture.published().len() == 2);
    let said = fixture.left_behind().await.unwrap();
    assert!(said.contains("all backups of the deleted cluster shop"), "{said}");
    fixture.world.fakes.faults.switch("storage.append_only.local", false);
    fixture.clock.advance(2 * DAY);
    undeletable::all(fixture.app()).await.unwrap();
    assert_eq!((fixture.published(), fixture.left_behind().await), (vec![], None));
}
