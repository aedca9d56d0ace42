//! Raising and resolving alerts, and the watchdog for overdue backups.

use super::*;
use mainstay_api_types as dto;
use mainstay_control::{
    requests::{self, backups::schedules},
    services,
    tasks::{backups::overdue, monitoring::observe},
};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{
    ScheduleId,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::Cluster,
    schedule::{RunStatus, ScheduleRun},
};
use mainstay_store::{self as store, Paging, alerts::AlertFilter};
use mainstay_world::{World, call};

async fn all(app: &App, open: Option<bool>) -> Vec<Alert> {
    store::alerts::list(
        &mut app.store.read().await.unwrap(),
        &AlertFilter { open, ..AlertFilter::default() },
        &Paging::default(),
    )
    .await
    .unwrap()
    .items
}

fn condition(cluster: &Cluster, sentence: &str) -> AlertCondition {
    AlertCondition {
        project: cluster.project.clone(),
        kind: AlertKind::StorageUnwell,
        object_kind: "storage".into(),
        object: "st_1".into(),
        object_name: "far".into(),
        cluster: None,
        cluster_name: None,
        clusters: vec![],
        sentence: sentence.into(),
        actions: vec![],
    }
}

#[tokio::test]
async fn a_channel_does_not_hear_the_end_of_an_alert_from_before_it_was_added() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    let early = notifier(app, "early", "ok", &["storage_unwell", "alert_cleared"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let kinds = [AlertKind::StorageUnwell];
    let full = [condition(&cluster, "it is full")];
    services::monitoring::alerts::settle(app, &kinds, &full).await.unwrap();
    let late = notifier(app, "late", "ok", &["storage_unwell", "alert_cleared"]).await;
    assert!(late.created_at > early.created_at);
    services::monitoring::alerts::settle(app, &kinds, &[]).await.unwrap();
    assert_eq!(
        delivered_kinds(&world, &control, "early").await,
        [NotificationKind::StorageUnwell, NotificationKind::AlertCleared]
    );
    assert_eq!(delivered_kinds(&world, &control, "late").await, []);
}

#[tokio::test]
async fn a_condition_is_one_alert_however_often_it_is_seen() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    notifier(&control.app, "ops", "ok", &["all"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let kinds = [AlertKind::StorageUnwell];
    for sentence in ["it is full", "it is full", "it is away"] {
        services::monitoring::alerts::settle(
            &control.app,
            &kinds,
            &[condition(&cluster, sentence)],
        )
        .await
        .unwrap();
    }
    let open = all(&control.app, Some(true)).await;
    assert_eq!((open.len(), open[0].condition.sentence.as_str()), (1, "it is away"));
    // Told under its own switch, once.
    assert_eq!(delivered_kinds(&world, &control, "ops").await, [NotificationKind::StorageUnwell]);
    let acknowledge = async || {
        let call = call(&control.app).await.unwrap();
        requests::monitoring::alerts::acknowledge_alert(call, open[0].id.to_string())
            .await
            .unwrap();
        all(&control.app, Some(true)).await.remove(0)
    };
    let seen = acknowledge().await;
    assert_eq!(seen.acknowledged_by.as_deref(), Some("token:test"));
    assert_eq!(acknowledge().await, seen);
    services::monitoring::alerts::settle(
        &control.app,
        &kinds,
        &[condition(&cluster, "it is away")],
    )
    .await
    .unwrap();
    assert_eq!(all(&control.app, Some(true)).await, [seen]);
    // Others' kinds are left alone.
    services::monitoring::alerts::settle(&control.app, &[AlertKind::RunMissed], &[]).await.unwrap();
    assert_eq!(all(&control.app, Some(true)).await.len(), 1);
    for _ in 0..2 {
        services::monitoring::alerts::settle(&control.app, &kinds, &[]).await.unwrap();
    }
    assert_eq!(
        delivered_kinds(&world, &control, "ops").await,
        [NotificationKind::StorageUnwell, NotificationKind::AlertCleared]
    );
    assert_eq!(
        (all(&control.app, Some(true)).await.len(), all(&control.app, Some(false)).await.len()),
        (0, 1)
    );
    services::monitoring::alerts::settle(&control.app, &kinds, &[condition(&cluster, "again")])
        .await
        .unwrap();
    assert_eq!(all(&control.app, None).await.len(), 2);
    control.close().await;
}

/// An hourly schedule of the cluster that has been there for a day.
async fn hourly(control: &ControlPlane, cluster: &Cluster) -> ScheduleId {
    let request = dto::SetSchedule {
        name: Some("hourly".into()),
        every_day: true,
        every_hour: true,
        time_zone: Some("UTC".into()),
        ..Default::default()
    };
    let mut schedule = schedules::set(&control.app, cluster, request).await.unwrap();
    let mut tx = control.app.store.begin_write().await.unwrap();
    schedule.created_at = control.app.now().plus_days(-1);
    store::schedules::update(&mut tx, &schedule).await.unwrap();
    store::commit(tx).await.unwrap();
    schedule.id
}

#[tokio::test]
async fn an_absent_backup_is_missed_and_a_good_one_ends_it() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    notifier(&control.app, "ops", "ok", &["backup_overdue", "alert_cleared"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    overdue::all(&control.app).await.unwrap();
    assert_eq!(all(&control.app, None).await, []);
    let schedule = hourly(&control, &cluster).await;
    for _ in 0..3 {
        overdue::all(&control.app).await.unwrap();
    }
    let open = all(&control.app, Some(true)).await;
    assert_eq!(open.len(), 1);
    assert!(open[0].condition.is_about(AlertKind::BackupOverdue, cluster.id.as_str()), "{open:?}");
    assert_eq!(delivered_kinds(&world, &control, "ops").await, [NotificationKind::BackupOverdue]);

    // A missed run is another matter, and its own alert.
    let run = ScheduleRun {
        schedule,
        scheduled_at: control.app.now().plus_days(-1),
        status: RunStatus::Missed,
        reason: Some("Mainstay did not run".into()),
        group_backup: None,
        backup: None,
        recorded_at: control.app.now(),
    };
    let mut tx = control.app.store.begin_write().await.unwrap();
    assert!(store::schedules::claim(&mut tx, &run).await.unwrap());
    store::commit(tx).await.unwrap();
    overdue::all(&control.app).await.unwrap();
    let kinds: Vec<_> =
        all(&control.app, Some(true)).await.into_iter().map(|a| a.condition.kind).collect();
    assert_eq!(kinds, [AlertKind::RunMissed, AlertKind::BackupOverdue]);

    control.back_up(&cluster).await.unwrap();
    overdue::all(&control.app).await.unwrap();
    let kinds: Vec<_> =
        all(&control.app, Some(true)).await.into_iter().map(|a| a.condition.kind).collect();
    assert_eq!(kinds, [AlertKind::RunMissed]);
    assert_eq!(
        delivered_kinds(&world, &control, "ops").await,
        [NotificationKind::BackupOverdue, NotificationKind::AlertCleared]
    );
    control.close().await;
}

#[tokio::test]
async fn a_failover_is_one_message() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    notifier(&control.app, "ops", "ok", &["failover", "promotion_done", "alert_raised"]).await;
    let cluster = control.deploy("shop", "memo", 1).await.unwrap();
    observe::all(&control.app).await.unwrap();
    control.run_task("fail_over").await.unwrap();
    let primary = InstanceId(cluster.primary.as_ref().unwrap().to_string());
    while world.fakes.runtime.processes()[&primary].runs() {
        world.fakes.runtime.crash(&primary);
    }
    observe::all(&control.app).await.unwrap();
    control.run_task("fail_over").await.unwrap();
    while let Some(holder) = control.app.runner.lock_holder(cluster.id.as_str()).await.unwrap() {
        control.await_success(&holder.id).await.unwrap();
    }
    for _ in 0..2 {
        control.run_task("fail_over").await.unwrap();
        assert_eq!(delivered_kinds(&world, &control, "ops").await, [NotificationKind::Failover]);
    }
    control.close().await;
}

#[tokio::test]
async fn what_the_store_cannot_say_is_not_good() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let backup = control.back_up(&cluster).await.unwrap();
    hourly(&control, &cluster).await;
    overdue::all(&control.app).await.unwrap();
    assert_eq!(all(&control.app, None).await, []);
    let mut tx = control.app.store.begin_write().await.unwrap();
    sqlx::query("UPDATE backups SET doc = 'damaged' WHERE id = $1")
        .bind(backup.id.as_str())
        .execute(&mut *tx)
        .await
        .unwrap();
    store::commit(tx).await.unwrap();
    overdue::all(&control.app).await.unwrap();
    let open = all(&control.app, Some(true)).await;
    assert!(open.len() == 1, "{open:?}");
    assert!(open[0].condition.sentence.contains("unknown"), "{open:?}");
    control.close().await;
}
