//! From the end of an operation to the delivered notification.

use super::*;
use mainstay_api_types as dto;
use mainstay_control::{
    requests::{
        self,
        clusters::{Deletion, test_copies},
        nodes,
        restores::{self, recycle_bin},
    },
    services,
    tasks::monitoring::deliver,
};
use mainstay_model::{ErrorCode, ErrorKind, backup::BackupStatus};
use mainstay_store as store;
use mainstay_testkit::{NotifierBehavior, eventually, saw};
use mainstay_world::{World, call, kept_backup, start, test_actor};
use std::time::Instant;
use tokio_util::sync::CancellationToken;

#[tokio::test]
async fn ends_are_told_to_those_who_want_to_hear() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    notifier(&control.app, "all", "ok", &["all"]).await;
    notifier(&control.app, "some", "ok", &["promotion_done", "backup_failed"]).await;
    let cluster = control.deploy("shop", "memo", 1).await.unwrap();
    assert_eq!(delivered_kinds(&world, &control, "all").await, []);
    let backup = control.back_up(&cluster).await.unwrap();
    assert_eq!(delivered_kinds(&world, &control, "all").await, [NotificationKind::BackupSucceeded]);
    let notice = world.notifiers.sent("all").remove(0);
    assert_eq!(
        (notice.object.as_str(), notice.cluster.as_deref(), notice.needs_no_action),
        (backup.id.as_str(), Some("shop"), true)
    );

    let id = nodes::promote(&control.app, &test_actor(), &cluster, "shop-2", false, Some("shop-2"))
        .await
        .unwrap();
    control.await_success(&id).await.unwrap();
    // The new primary's backup is notified, the other parts of the promotion are not.
    assert_eq!(
        delivered_kinds(&world, &control, "all").await[1..],
        [NotificationKind::BackupSucceeded, NotificationKind::PromotionDone]
    );
    assert_eq!(delivered_kinds(&world, &control, "some").await, [NotificationKind::PromotionDone]);
    assert!(world.notifiers.sent("some")[0].text.contains("promotion of shop-2"));
    control.close().await;
}

#[tokio::test]
async fn a_backup_that_fails_is_told_with_its_reason() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    notifier(&control.app, "ops", "ok", &["backup_failed"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    world.fakes.faults.fail(
        "storage.put",
        1,
        mainstay_model::Error::failed(ErrorCode::NoSpace, "the disk is full"),
    );
    let (backup, id) =
        requests::backups::create(&control.app, &test_actor(), &cluster, kept_backup())
            .await
            .unwrap();
    assert!(control.await_success(&id).await.is_err());
    assert_eq!(
        services::backups::get(&control.app, &backup.id).await.unwrap().status,
        BackupStatus::Failed
    );
    assert_eq!(delivered_kinds(&world, &control, "ops").await, [NotificationKind::BackupFailed]);
    let notice = world.notifiers.sent("ops").remove(0);
    assert!(!notice.needs_no_action, "{notice:?}");
    assert!(notice.text.contains("the disk is full"), "{notice:?}");
    control.close().await;
}

#[tokio::test]
async fn a_refused_recipient_is_reported_to_the_others_and_holds_nothing_up() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let row = notifier(&control.app, "ops", "ok", &["all"]).await;
    let open_alerts = async || {
        store::alerts::all_open(&mut control.app.store.read().await.unwrap()).await.unwrap()
    };
    world.notifiers.set_behavior(NotifierBehavior::RefusesOne);
    assert_eq!(
        notifiers::test(&control.app, &row).await.unwrap(),
        "taken; gone@example.com: no such user"
    );
    assert_eq!(
        delivered_kinds(&world, &control, "ops").await,
        [NotificationKind::Test, NotificationKind::AlertRaised]
    );
    assert!(world.notifiers.sent("ops")[1].text.contains("gone@example.com"));
    assert!(view(&control.app, &row).await.undelivered.is_empty());
    assert_eq!(open_alerts().await.len(), 1);

    world.notifiers.set_behavior(NotifierBehavior::Healthy);
    notifiers::test(&control.app, &row).await.unwrap();
    assert!(open_alerts().await.is_empty());

    world.notifiers.set_behavior(NotifierBehavior::RefusesOne);
    notifiers::test(&control.app, &row).await.unwrap();
    notifiers::remove_notifier(call(&control.app).await.unwrap(), row.id.to_string())
        .await
        .unwrap();
    assert!(open_alerts().await.is_empty());
    control.close().await;
}

#[tokio::test]
async fn a_restore_is_told_once() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "ledger", 0).await.unwrap();
    let backup = control.back_up(&cluster).await.unwrap();
    notifier(&control.app, "ops", "ok", &["restore_done"]).await;
    let project = project(&control.app).await.unwrap().id;
    let backup = Some(backup.id.to_string());
    let to = Some("shop".to_string());
    let request =
        restores::RestoreRequest { backup, confirm: to.clone(), to, ..Default::default() };
    let planned = restores::plan(&control.app, &project, &request).await.unwrap();
    let begun = restores::run(&control.app, &test_actor(), &project, &request, &planned.hash)
        .await
        .unwrap();
    control.await_success(&begun.1).await.unwrap();
    assert_eq!(delivered_kinds(&world, &control, "ops").await, [NotificationKind::RestoreDone]);
    control.close().await;
}

#[tokio::test]
async fn the_default_events_include_a_restore_that_succeeds() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "ledger", 0).await.unwrap();
    notifier(&control.app, "default", "ok", &["problems"]).await;
    notifier(&control.app, "chosen", "ok", &["backup_failed"]).await;
    let backup = Some(control.back_up(&cluster).await.unwrap().id.to_string());
    let project = project(&control.app).await.unwrap().id;
    let to = Some("shop".to_string());
    let request =
        restores::RestoreRequest { backup, confirm: to.clone(), to, ..Default::default() };
    let planned = restores::plan(&control.app, &project, &request).await.unwrap();
    let begun = restores::run(&control.app, &test_actor(), &project, &request, &planned.hash)
        .await
        .unwrap();
    control.await_success(&begun.1).await.unwrap();
    assert_eq!(delivered_kinds(&world, &control, "default").await, [NotificationKind::RestoreDone]);
    assert_eq!(world.notifiers.sent("default")[0].title, "shop: the restore succeeded");
    assert_eq!(delivered_kinds(&world, &control, "chosen").await, []);
    control.close().await;
}

#[tokio::test]
async fn the_default_events_include_a_restore_from_the_recycle_bin() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    let how = Deletion { confirm: Some("shop".into()), ..Deletion::default() };
    let deletion =
        requests::clusters::delete(&control.app, &test_actor(), &shop, how).await.unwrap();
    control.await_success(&deletion).await.unwrap();
    notifier(&control.app, "default", "ok", &["problems"]).await;
    let undelete = recycle_bin::undelete_cluster(
        call(&control.app).await.unwrap(),
        "shop".into(),
        Default::default(),
    );
    let operation = start(undelete).await.unwrap();
    control.await_success(&operation).await.unwrap();
    assert_eq!(delivered_kinds(&world, &control, "default").await, [NotificationKind::RestoreDone]);
    control.close().await;
}

#[tokio::test]
async fn the_default_events_leave_out_staging_copies_that_succeed() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    control.back_up(&shop).await.unwrap();
    notifier(&control.app, "default", "ok", &["problems"]).await;
    notifier(&control.app, "chosen", "ok", &["restore_done"]).await;
    let new = test_copies::NewCopy { name: "staging".into(), ..Default::default() };
    let (_, creation) =
        test_copies::create(&control.app, &test_actor(), &shop, &new).await.unwrap();
    control.await_success(&creation).await.unwrap();
    let copy = mainstay_world::cluster(&control.app, "staging").await.unwrap();
    let refresh = test_copies::refresh(&control.app, &test_actor(), &copy).await.unwrap();
    control.await_success(&refresh).await.unwrap();
    assert_eq!(
        delivered_kinds(&world, &control, "chosen").await,
        [NotificationKind::RestoreDone; 2]
    );
    assert_eq!(delivered_kinds(&world, &control, "default").await, []);
    control.close().await;
}

#[tokio::test]
async fn a_failed_copy_is_not_called_a_restore() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    control.back_up(&shop).await.unwrap();
    notifier(&control.app, "ops", "ok", &["problems"]).await;
    let new = test_copies::NewCopy {
        name: "staging".into(),
        script: Some("?".into()),
        ..Default::default()
    };
    let (_, operation) =
        test_copies::create(&control.app, &test_actor(), &shop, &new).await.unwrap();
    assert!(control.await_success(&operation).await.is_err());
    assert_eq!(delivered_kinds(&world, &control, "ops").await, [NotificationKind::RestoreDone]);
    assert_eq!(world.notifiers.sent("ops")[0].title, "staging: creating the copy failed");
    control.close().await;
}

#[tokio::test]
async fn a_dead_notifier_delays_nobody() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let begun = Instant::now();
    control.back_up(&cluster).await.unwrap();
    let alone = begun.elapsed();
    let hanging = notifier(&control.app, "hanging", "hangs", &["all"]).await;
    notifier(&control.app, "well", "ok", &["all"]).await;
    let shutdown = CancellationToken::new();
    let task = tokio::spawn(deliver::run(control.app.clone(), shutdown.clone()));
    for n in 1..=3 {
        let begun = Instant::now();
        control.back_up(&cluster).await.unwrap();
        // Far less than a notifier is waited for, on however slow a machine.
        assert!(
            begun.elapsed() < alone * 20 + Duration::from_secs(50),
            "{:?} instead of {alone:?}",
            begun.elapsed()
        );
        eventually("the well one hears of it", async || {
            saw(world.notifiers.sent("well")).len() == n
        })
        .await;
    }
    assert_eq!(view(&control.app, &hanging).await.pending, 3);
    shutdown.cancel();
    task.await.unwrap();
    control.close().await;
}

#[tokio::test]
async fn what_was_committed_is_delivered_after_a_death() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let ops = notifier(&control.app, "ops", "ok", &["all"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    control.back_up(&cluster).await.unwrap();
    // Dies before anything was sent.
    control.close().await;
    let control = world.start_control().await.unwrap();
    // It is taken, and the control plane dies before it knows.
    world.notifiers.set_behavior(NotifierBehavior::NeverReplies);
    let dying = tokio::spawn(deliver::run(control.app.clone(), CancellationToken::new()));
    eventually("it is sent", async || !saw(world.notifiers.sent("ops")).is_empty()).await;
    dying.abort();
    assert_eq!(view(&control.app, &ops).await.pending, 1);
    control.close().await;
    let control = world.start_control().await.unwrap();
    world.notifiers.set_behavior(NotifierBehavior::Healthy);
    control.deliver().await.unwrap();
    // At least once: twice, under one id, by which it can be dropped.
    let sent = world.notifiers.sent("ops");
    let ids = ids(&sent);
    assert!(ids.len() == 2, "{ids:?}");
    assert!(ids[0] == ids[1], "{ids:?}");
    control.deliver().await.unwrap();
    assert_eq!(world.notifiers.sent("ops").len(), 2, "and never again");
    assert_eq!(view(&control.app, &ops).await.pending, 0);
    control.close().await;
}

#[tokio::test]
async fn a_refused_message_is_given_up_visibly_and_makes_way() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let proud = notifier(&control.app, "proud", "refuses", &["backup_succeeded"]).await;
    let other = notifier(&control.app, "other", "ok", &["alert_raised", "alert_cleared"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    control.back_up(&cluster).await.unwrap();
    for tries in 1..=5u32 {
        // Nothing happens before its time; a change makes it try at once.
        notifiers::set_notifier(
            call(&control.app).await.unwrap(),
            proud.id.to_string(),
            dto::PatchNotifier::default(),
        )
        .await
        .unwrap();
        control.deliver().await.unwrap();
        control.deliver().await.unwrap();
        let v = view(&control.app, &proud).await;
        assert_eq!(
            (v.undelivered[0].tries, failures(&control.app, &proud).await),
            (tries, Some(tries))
        );
        assert_eq!(v.dead, i64::from(tries == 5));
    }
    let v = view(&control.app, &proud).await;
    assert_eq!((v.pending, v.dead), (0, 1));
    assert_eq!(v.undelivered[0].error.as_deref(), Some("it does not want that"));
    // Others are told that it does not work, once.
    assert_eq!(delivered_kinds(&world, &control, "other").await, [NotificationKind::AlertRaised]);
    assert!(world.notifiers.sent("other")[0].text.contains("proud"));
    control.back_up(&cluster).await.unwrap();
    control.deliver().await.unwrap();
    assert_eq!(
        view(&control.app, &proud).await.undelivered[0].tries,
        1,
        "the next one has its own tries"
    );
    notifiers::remove_notifier(call(&control.app).await.unwrap(), proud.id.to_string())
        .await
        .unwrap();
    assert_eq!(
        delivered_kinds(&world, &control, "other").await,
        [NotificationKind::AlertRaised, NotificationKind::AlertCleared]
    );
    let v = view(&control.app, &other).await;
    assert_eq!((v.pending, v.dead), (0, 0));
    control.close().await;
}

#[tokio::test]
async fn nobody_there_keeps_all_in_order_until_somebody_is() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let ops = notifier(&control.app, "ops", "ok", &["backup_succeeded"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    world.notifiers.set_behavior(NotifierBehavior::Unreachable);
    let mut made = vec![];
    for _ in 0..3 {
        made.push(control.back_up(&cluster).await.unwrap().id.to_string());
        control.deliver().await.unwrap();
    }
    let v = view(&control.app, &ops).await;
    assert_eq!(
        (v.pending, failures(&control.app, &ops).await),
        (3, Some(1)),
        "only the first is tried"
    );
    world.notifiers.set_behavior(NotifierBehavior::Healthy);
    assert_eq!(notifiers::test(&control.app, &ops).await.unwrap(), "taken");
    control.deliver().await.unwrap();
    let objects: Vec<String> =
        world.notifiers.sent("ops").into_iter().skip(1).map(|n| n.object).collect();
    assert_eq!(objects, made);
    assert_eq!(failures(&control.app, &ops).await, None);
    control.close().await;
}

#[tokio::test]
async fn a_paused_one_is_given_nothing_new() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let ops = notifier(&control.app, "ops", "ok", &["all"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    notifiers::set_notifier(
        call(&control.app).await.unwrap(),
        ops.id.to_string(),
        dto::PatchNotifier { enabled: Some(false), ..dto::PatchNotifier::default() },
    )
    .await
    .unwrap();
    control.back_up(&cluster).await.unwrap();
    notifiers::set_notifier(
        call(&control.app).await.unwrap(),
        ops.id.to_string(),
        dto::PatchNotifier { enabled: Some(true), ..dto::PatchNotifier::default() },
    )
    .await
    .unwrap();
    assert_eq!(delivered_kinds(&world, &control, "ops").await, []);
    control.close().await;
}

#[tokio::test]
async fn notices_that_go_wrong_take_nothing_with_them() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let ops = notifier(&control.app, "ops", "ok", &["all"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let mut tx = control.app.store.begin_write().await.unwrap();
    sqlx::query("UPDATE notifiers SET doc = 'damaged' WHERE id = $1")
        .bind(ops.id.as_str())
        .execute(&mut *tx)
        .await
        .unwrap();
    store::commit(tx).await.unwrap();
    let backup = control.back_up(&cluster).await.unwrap();
    assert_eq!(backup.status, BackupStatus::Completed);
    assert_eq!(
        notifiers::list_notifiers(call(&control.app).await.unwrap()).await.unwrap_err().kind,
        ErrorKind::Integrity
    );
    control.close().await;
}
