//! Retention over months on a manual clock, with storage outages, clock jumps, and users who pin
//! backups and undo deletions. After each step, no backup is deleted before its retention ends, and
//! the last good backup is intact.

use crate::loops::retention_fixture::{DAY, Dice, HOUR, Stand, stand};
use mainstay_control::{
    requests::{
        self,
        backups::{groups, retention},
        clusters,
        restores::recycle_bin,
    },
    services::{
        self,
        backups::{group_backups, new_backup::NewBackup},
        storages::repositories,
    },
    tasks::storages::undeletable,
};
use mainstay_model::{
    Error,
    backup::{Backup, BackupKind, BackupStatus},
    retention::{BackupPolicy, Gfs, Retention},
};
use mainstay_operations::ExecutionStatus;
use mainstay_store as store;
use mainstay_world::{project, test_actor};

#[tokio::test]
async fn four_months_of_backups() {
    let mut s = stand().await;
    let mut dice = Dice(7);
    let gfs = Some(Gfs { weekly: 3, monthly: 2, ..Gfs::default() });
    let rules = Retention { days: Some(7), keep_last: Some(3), gfs, ..Retention::default() };
    let storage = Error::unavailable("away".into(), "it does not answer");
    for day in 0..120 {
        if dice.throw(6) == 0 {
            s.world.fakes.faults.fail("storage.put", 9, storage.clone());
        }
        s.scheduled(&rules).await;
        s.world.fakes.faults.clear();
        for look in 0..3 {
            match dice.throw(12) {
                0 => s.world.fakes.faults.fail("storage.list", 2, storage.clone()),
                1 => s.clock.pass(60 * HOUR),
                2 => s.clock.pass(-HOUR),
                3 => s.world.fakes.faults.fail("storage.delete", 1, storage.clone()),
                4 => s.world.fakes.faults.lose_reply("storage.delete"),
                5 => {
                    if let Some(b) = s.all().await.iter().find(|b| b.deleting.is_some()) {
                        let _ = retention::undelete(s.app(), b).await;
                    }
                }
                _ => {}
            }
            s.look().await;
            s.world.fakes.faults.clear();
            if dice.throw(20) == 0 {
                s.says_yes().await;
            }
            s.holds(&format!("day {day}, look {look}")).await;
            s.clock.pass(8 * HOUR);
        }
    }
    for _ in 0..20 {
        s.look().await;
        s.says_yes().await;
        s.clock.pass(DAY);
        s.holds("at the end").await;
    }
    let all = s.all().await;
    let pinned = s.all().await.iter().filter(|b| b.pinned).count();
    let left = all.iter().filter(|b| !b.pinned && b.is_good()).count();
    assert!((3..=8).contains(&left), "{left} beside {pinned} pinned");
    assert!(all.iter().all(|b| b.deleting.is_none()), "{all:?}");
    assert_eq!(s.warnings().await, Vec::<String>::new());
}

#[tokio::test]
async fn what_nobody_knows_or_somebody_took_suspends_deletions() {
    let mut s = stand().await;
    let rules = Retention::from_days(1);
    let mut made = Vec::new();
    for _ in 0..5 {
        made.push(s.scheduled(&rules).await);
        s.clock.pass(HOUR);
    }
    let mut tx = s.app().store.begin_write().await.unwrap();
    store::backups::delete(&mut tx, &made[0].id).await.unwrap();
    store::commit(tx).await.unwrap();
    s.promised.remove(&made[0].id);
    s.clock.pass(30 * HOUR);
    s.look().await;
    assert!(s.all().await.iter().all(Backup::is_good));
    let said = s.warnings().await;
    assert!(said.len() == 1, "{said:?}");
    assert!(said[0].contains("1 snapshot that Mainstay does not know"), "{said:?}");

    // An attacker deletes it, and a good one next to it.
    let repository =
        repositories::repository(s.app(), &s.shop, &made[0].copies[0].storage).await.unwrap();
    let snapshots = [0, 1].map(|n| made[n].copies[0].snapshot.clone().unwrap()).to_vec();
    let verb = mainstay_rpc::verbs::DeleteSnapshots { repository, snapshots, prune: false };
    s.app().agent.perform("somebody", s.app().now().micros(), &verb, |_| {}).await.unwrap();
    s.clock.pass(HOUR);
    s.look().await;
    let said = s.warnings().await;
    assert!(said[0].contains("should be there are missing"), "{said:?}");
    assert!(said[0].contains(made[1].id.as_str()), "{said:?}");
    let took = services::backups::get(s.app(), &made[1].id).await.unwrap();
    assert_eq!((took.status, took.copies[0].status), (BackupStatus::Failed, BackupStatus::Failed));
    assert!(took.error.unwrap().contains("missing in the storage"));
    assert_eq!(
        s.all().await.iter().filter(|b| b.is_good()).count(),
        3,
        "nothing else went with it"
    );

    // What failed is known by now: the next look goes on, down to the two that always stay.
    s.clock.pass(HOUR);
    s.look().await;
    assert_eq!(s.all().await.iter().filter(|b| b.is_good()).count(), 2);
    s.clock.pass(40 * HOUR);
    s.look().await;
    s.clock.pass(40 * HOUR);
    s.look().await;
    assert_eq!((s.all().await.len(), s.warnings().await), (2, vec![]));
}

#[tokio::test]
async fn much_at_once_waits_for_a_person() {
    let mut s = stand().await;
    for _ in 0..8 {
        s.scheduled(&Retention::from_days(1)).await;
    }
    s.clock.pass(30 * HOUR);
    s.look().await;
    assert_eq!(s.all().await.iter().filter(|b| b.is_good()).count(), 8);
    let said = s.warnings().await;
    assert!(said[0].contains("6 of 8 good backups at once"), "{said:?}");
    assert!(said[0].contains("--apply"), "{said:?}");
    assert_eq!(retention::apply(s.app(), &s.shop).await.unwrap().backups, 6);
    assert_eq!(s.all().await.iter().filter(|b| b.is_good()).count(), 2);
}

#[tokio::test]
async fn an_unreachable_storage_keeps_what_waits_to_be_removed() {
    let mut s = stand().await;
    for _ in 0..3 {
        s.scheduled(&Retention::from_days(1)).await;
    }
    s.clock.pass(30 * HOUR);
    s.look().await;
    assert_eq!(s.all().await.iter().filter(|b| b.deleting.is_some()).count(), 1);
    let away = Error::unavailable("away".into(), "it does not answer");
    for _ in 0..3 {
        s.clock.pass(40 * HOUR);
        s.world.fakes.faults.fail("storage.list", 1, away.clone());
        s.look().await;
    }
    let all = s.all().await;
    let said = s.warnings().await;
    assert_eq!(all.iter().filter(|b| b.status == BackupStatus::Deleting).count(), 1, "{all:?}");
    assert!(said.iter().any(|w| w.contains("does not answer")), "{said:?}");
    assert!(said.iter().any(|w| w.contains("1 backup is waiting")), "{said:?}");
    s.clock.pass(HOUR);
    s.look().await;
    assert_eq!((s.all().await.len(), s.warnings().await), (2, vec![]));
}

#[tokio::test]
async fn the_bin_is_emptied_when_its_time_is_over() {
    let mut s = stand().await;
    s.scheduled(&Retention::from_days(1)).await;
    let how = clusters::Deletion { confirm: Some("shop".into()), ..Default::default() };
    s.control
        .await_success(&clusters::delete(s.app(), &test_actor(), &s.shop, how).await.unwrap())
        .await
        .unwrap();
    for _ in 0..14 {
        s.clock.pass(DAY);
        s.look().await;
    }
    let deleted =
        recycle_bin::resolve(s.app(), &project(s.app()).await.unwrap().id, "shop").await.unwrap();
    assert!(recycle_bin::source(s.app(), &deleted).await.unwrap().kind == BackupKind::Final);
    assert_eq!(s.all().await.len(), 2, "the earlier ones are kept with it");
    let pinned = requests::backups::set_pinned(s.app(), &s.all().await[0], true).await.unwrap();
    s.clock.pass(DAY + HOUR);
    s.look().await;
    assert_eq!(s.all().await.len(), 2, "a pin keeps the whole");
    requests::backups::set_pinned(s.app(), &pinned, false).await.unwrap();
    s.clock.pass(HOUR);
    s.look().await;
    assert!(s.all().await.is_empty());
    assert!(s.world.fakes.storages.published().is_empty());
    let gone = recycle_bin::resolve(s.app(), &deleted.project, "shop").await.unwrap_err();
    assert_eq!(gone.kind, mainstay_model::ErrorKind::NotFound);
}

#[tokio::test]
async fn by_hand_the_newest_completed_count() {
    let s = stand().await;
    let policy = BackupPolicy { manual_keep_last: Some(2), min_keep: 1, ..BackupPolicy::default() };
    retention::set_policy(s.app(), &s.shop, &policy).await.unwrap();
    for n in 0..4 {
        if n == 3 {
            s.world.fakes.faults.fail(
                "storage.put",
                9,
                Error::failed("broken".into(), "it is broken"),
            );
        }
        let new = NewBackup { by_policy: true, retention_days: Some(7), ..NewBackup::default() };
        let (_, id) =
            requests::backups::create(s.app(), &test_actor(), &s.shop, new).await.unwrap();
        let _ = mainstay_world::await_end(&s.app().runner, &id).await.unwrap();
        s.clock.pass(60);
    }
    s.world.fakes.faults.clear();
    s.clock.pass(30 * DAY);
    s.look().await;
    s.clock.pass(HOUR);
    s.look().await;
    let now: Vec<_> = s.all().await.iter().map(|b| b.status).collect();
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
async fn group_of(s: &Stand, kept_days: i64, times: usize) -> Vec<group_backups::GroupBackupView> {
    let store_cluster = s.control.deploy("store", "ledger", 0).await.unwrap();
    for cluster in [&s.shop, &store_cluster] {
        s.control.back_up(cluster).await.unwrap();
    }
    let project = project(s.app()).await.unwrap().id;
    let names = ["shop".to_string(), "store".to_string()];
    let group = groups::create(s.app(), &project, "both", &names).await.unwrap().group;
    let mut made = vec![];
    for _ in 0..times {
        let new = NewBackup { retention_days: Some(kept_days), ..NewBackup::default() };
        let (whole, id) = groups::back_up(s.app(), &test_actor(), &group, new).await.unwrap();
        s.control.await_success(&id).await.unwrap();
        made.push(groups::resolve_backup(s.app(), &project, whole.id.as_str()).await.unwrap());
        s.clock.pass(HOUR);
    }
    made
}

/// Whether each part is leaving, and why it is kept.
async fn parts_of(s: &Stand, whole: &group_backups::GroupBackupView) -> Vec<(bool, String)> {
    let mut all = vec![];
    for (part, _) in &whole.parts {
        let backup = services::backups::get(s.app(), &part.backup).await.unwrap();
        let why = retention::explain(s.app(), std::slice::from_ref(&backup))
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
    let s = stand().await;
    let made = group_of(&s, 1, 5).await;
    // One part of the oldest is pinned: the other stays for it, and says so.
    let pinned = services::backups::get(s.app(), &made[0].parts[0].0.backup).await.unwrap();
    requests::backups::set_pinned(s.app(), &pinned, true).await.unwrap();
    s.clock.pass(30 * HOUR);
    s.look().await;
    let parts = parts_of(&s, &made[0]).await;
    assert!(parts[0].1.contains("pinned"), "{parts:?}");
    assert_eq!(
        parts[1],
        (false, format!("part of group backup {}, which is kept as a whole", made[0].whole.id))
    );
    // The others that no rule keeps go as wholes, the two newest of each cluster stay.
    for (n, whole) in made.iter().enumerate().skip(1) {
        let going: Vec<bool> =
            parts_of(&s, whole).await.into_iter().map(|(going, _)| going).collect();
        assert_eq!(going, [n < 3, n < 3], "group backup {n}");
    }
    // Brought back, the whole is.
    let one = services::backups::get(s.app(), &made[1].parts[1].0.backup).await.unwrap();
    retention::undelete(s.app(), &one).await.unwrap();
    assert_eq!(
        parts_of(&s, &made[1]).await.iter().map(|(going, _)| *going).collect::<Vec<_>>(),
        [false, false]
    );
    assert!(
        groups::resolve_backup(s.app(), &made[1].whole.project, made[1].whole.id.as_str())
            .await
            .unwrap()
            .is_restorable()
    );
    // Unpinned as a whole, it goes as a whole.
    let whole = groups::resolve_backup(s.app(), &made[0].whole.project, made[0].whole.id.as_str())
        .await
        .unwrap();
    groups::set_pinned(s.app(), &whole, false).await.unwrap();
    for _ in 0..4 {
        s.clock.pass(40 * HOUR);
        s.look().await;
    }
    for n in [0, 2] {
        for (part, _) in &made[n].parts {
            assert_eq!(
                services::backups::get(s.app(), &part.backup).await.unwrap_err().kind,
                mainstay_model::ErrorKind::NotFound,
                "{n}"
            );
        }
    }
}

#[tokio::test]
async fn what_one_member_may_not_lose_now_the_others_keep() {
    let s = stand().await;
    let made = group_of(&s, 1, 4).await;
    s.clock.pass(30 * HOUR);
    s.look().await;
    assert!(parts_of(&s, &made[0]).await.iter().all(|(going, _)| *going), "announced");
    // A drill of the other member fails before the announced ones are removed.
    let newest = services::backups::get(s.app(), &made[3].parts[1].0.backup).await.unwrap();
    s.world.fakes.faults.switch("engine.check_finds_loss", true);
    s.drill(&newest, ExecutionStatus::Failed).await;
    s.world.fakes.faults.switch("engine.check_finds_loss", false);
    for _ in 0..3 {
        s.clock.pass(40 * HOUR);
        s.look().await;
    }
    for (part, _) in &made[0].parts {
        assert!(
            services::backups::get(s.app(), &part.backup).await.is_ok(),
            "{} waits with the other",
            part.cluster_name
        );
    }
    let good = services::backups::get(s.app(), &made[2].parts[1].0.backup).await.unwrap();
    s.drill(&good, ExecutionStatus::Succeeded).await;
    for _ in 0..2 {
        s.clock.pass(HOUR);
        s.look().await;
    }
    for (part, _) in &made[0].parts {
        assert!(
            services::backups::get(s.app(), &part.backup).await.is_err(),
            "{} goes when nothing holds either",
            part.cluster_name
        );
    }
}

/// An append-only repository, and an access key that may not delete: what expires is given up and
/// stays, that is no surprise later, and it goes when it may.
#[tokio::test]
async fn storages_that_let_nobody_delete_hold_up_nothing() {
    let mut s = stand().await;
    s.world.fakes.faults.switch("storage.append_only.local", true);
    for _ in 0..5 {
        s.scheduled(&Retention::from_days(1)).await;
        s.clock.pass(HOUR);
    }
    let made = s.published();
    for refused in [None, Some(Error::forbidden("the access key may not do this"))] {
        if let Some(e) = refused {
            s.world.fakes.faults.switch("storage.append_only.local", false);
            s.world.fakes.faults.fail("storage.delete", 1, e);
            s.scheduled(&Retention::from_days(1)).await;
        }
        for _ in 0..6 {
            s.clock.pass(DAY);
            s.look().await;
            s.says_yes().await;
        }
        s.nothing_is_stuck().await;
        assert_eq!(
            (s.all().await.len(), s.warnings().await),
            (2, vec![]),
            "those that always stay"
        );
    }
    assert_eq!(s.published().len(), made.len() + 1, "all of it stays");
    let said = s.left_behind().await.unwrap();
    assert!(said.contains("4 snapshots"), "{said}");
    assert!(said.contains("may not do this"), "{said}");

    // A storage that does not answer is asked again.
    s.world.fakes.faults.fail(
        "storage.delete",
        1,
        Error::unavailable("away".into(), "it does not answer"),
    );
    undeletable::all(s.app()).await.unwrap();
    assert_eq!(s.published().len(), made.len() + 1);
    s.clock.pass(2 * DAY);
    undeletable::all(s.app()).await.unwrap();
    let mut known: Vec<_> = s.all().await.into_iter().map(|b| b.id.to_string()).collect();
    known.sort();
    assert_eq!((s.published(), s.left_behind().await), (known, None));
}

#[tokio::test]
async fn what_a_person_deletes_there_is_given_up_too() {
    let mut s = stand().await;
    let kept = s.scheduled(&Retention::from_days(9)).await;
    let gone = s.scheduled(&Retention::from_days(9)).await;
    s.world.fakes.faults.switch("storage.append_only.local", true);
    let deleted = s
        .control
        .await_success(&requests::backups::delete(s.app(), &test_actor(), &gone).await.unwrap())
        .await
        .unwrap();
    assert!(deleted.output.to_string().contains("append-only"));
    assert_eq!(s.all().await.iter().map(|b| &b.id).collect::<Vec<_>>(), [&kept.id]);

    // And a cluster with all its backups; whoever is let in again removes the rest.
    let how = clusters::Deletion {
        confirm: Some("shop".into()),
        skip_final_backup: true,
        delete_backups: true,
        ..Default::default()
    };
    s.control
        .await_success(&clusters::delete(s.app(), &test_actor(), &s.shop, how).await.unwrap())
        .await
        .unwrap();
    assert!(s.all().await.is_empty());
    assert!(s.published().len() == 2);
    let said = s.left_behind().await.unwrap();
    assert!(said.contains("all backups of the deleted cluster shop"), "{said}");
    s.world.fakes.faults.switch("storage.append_only.local", false);
    s.clock.pass(2 * DAY);
    undeletable::all(s.app()).await.unwrap();
    assert_eq!((s.published(), s.left_behind().await), (vec![], None));
}
