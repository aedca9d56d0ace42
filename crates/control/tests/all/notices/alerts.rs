//! Raising and resolving alerts, and the watchdog for overdue backups.

use super::*;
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
    schedule::{RunStatus, ScheduleRun, Timing},
};
use mainstay_store::{self as store, Paging, alerts::AlertFilter};
use mainstay_world::{World, test_actor};

async fn all(app: &App, open: Option<bool>) -> Vec<Alert> {
    requests::monitoring::alerts::list(
        app,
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
async fn a_condition_is_one_alert_however_often_it_is_seen() {
    let world = World::new().await.unwrap();
    let desk = world.desk().await.unwrap();
    notifier(&desk.app, "ops", "ok", &["all"]).await;
    let cluster = desk.deploy("shop", "memo", 0).await.unwrap();
    let kinds = [AlertKind::StorageUnwell];
    for sentence in ["it is full", "it is full", "it is away"] {
        services::monitoring::alerts::settle(&desk.app, &kinds, &[condition(&cluster, sentence)])
            .await
            .unwrap();
    }
    let open = all(&desk.app, Some(true)).await;
    assert_eq!((open.len(), open[0].condition.sentence.as_str()), (1, "it is away"));
    // Told under its own switch, once.
    assert_eq!(told(&world, &desk, "ops").await, [NotificationKind::StorageUnwell]);
    let seen = requests::monitoring::alerts::acknowledge(&desk.app, &test_actor(), &open[0])
        .await
        .unwrap();
    assert_eq!(seen.acknowledged_by.as_deref(), Some("token:test"));
    assert_eq!(
        requests::monitoring::alerts::acknowledge(&desk.app, &test_actor(), &open[0])
            .await
            .unwrap(),
        seen
    );
    services::monitoring::alerts::settle(&desk.app, &kinds, &[condition(&cluster, "it is away")])
        .await
        .unwrap();
    assert_eq!(all(&desk.app, Some(true)).await, [seen]);
    // Others' kinds are left alone.
    services::monitoring::alerts::settle(&desk.app, &[AlertKind::RunMissed], &[]).await.unwrap();
    assert_eq!(all(&desk.app, Some(true)).await.len(), 1);
    for _ in 0..2 {
        services::monitoring::alerts::settle(&desk.app, &kinds, &[]).await.unwrap();
    }
    assert_eq!(
        told(&world, &desk, "ops").await,
        [NotificationKind::StorageUnwell, NotificationKind::AlertCleared]
    );
    assert_eq!(
        (all(&desk.app, Some(true)).await.len(), all(&desk.app, Some(false)).await.len()),
        (0, 1)
    );
    services::monitoring::alerts::settle(&desk.app, &kinds, &[condition(&cluster, "again")])
        .await
        .unwrap();
    assert_eq!(all(&desk.app, None).await.len(), 2);
    desk.close().await;
}

/// An hourly schedule of the cluster that has been there for a day.
async fn hourly(desk: &Desk, cluster: &Cluster) -> ScheduleId {
    let wish = schedules::SetSchedule {
        name: Some("hourly".into()),
        days: Some(Timing::every_day()),
        times: Some(schedules::ScheduleTimes::Hours(Timing::every_hour())),
        time_zone: Some("UTC".into()),
        ..Default::default()
    };
    let mut schedule = schedules::set(&desk.app, cluster, wish).await.unwrap().schedule;
    let mut tx = desk.app.store.begin_write().await.unwrap();
    schedule.created_at = desk.app.now().plus_days(-1);
    store::schedules::update(&mut tx, &schedule).await.unwrap();
    store::commit(tx).await.unwrap();
    schedule.id
}

#[tokio::test]
async fn an_absent_backup_is_missed_and_a_good_one_ends_it() {
    let world = World::new().await.unwrap();
    let desk = world.desk().await.unwrap();
    notifier(&desk.app, "ops", "ok", &["backup_overdue", "alert_cleared"]).await;
    let cluster = desk.deploy("shop", "memo", 0).await.unwrap();
    overdue::all(&desk.app).await.unwrap();
    assert_eq!(all(&desk.app, None).await, []);
    let schedule = hourly(&desk, &cluster).await;
    for _ in 0..3 {
        overdue::all(&desk.app).await.unwrap();
    }
    let open = all(&desk.app, Some(true)).await;
    assert_eq!(open.len(), 1);
    assert!(open[0].condition.is_about(AlertKind::BackupOverdue, cluster.id.as_str()), "{open:?}");
    assert_eq!(told(&world, &desk, "ops").await, [NotificationKind::BackupOverdue]);

    // A missed run is another matter, and its own alert.
    let run = ScheduleRun {
        schedule,
        scheduled_at: desk.app.now().plus_days(-1),
        status: RunStatus::Missed,
        reason: Some("Mainstay did not run".into()),
        group_backup: None,
        backup: None,
        recorded_at: desk.app.now(),
    };
    let mut tx = desk.app.store.begin_write().await.unwrap();
    assert!(store::schedules::claim(&mut tx, &run).await.unwrap());
    store::commit(tx).await.unwrap();
    overdue::all(&desk.app).await.unwrap();
    let kinds: Vec<_> =
        all(&desk.app, Some(true)).await.into_iter().map(|a| a.condition.kind).collect();
    assert_eq!(kinds, [AlertKind::RunMissed, AlertKind::BackupOverdue]);

    desk.back_up(&cluster).await.unwrap();
    overdue::all(&desk.app).await.unwrap();
    let kinds: Vec<_> =
        all(&desk.app, Some(true)).await.into_iter().map(|a| a.condition.kind).collect();
    assert_eq!(kinds, [AlertKind::RunMissed]);
    assert_eq!(
        told(&world, &desk, "ops").await,
        [NotificationKind::BackupOverdue, NotificationKind::AlertCleared]
    );
    desk.close().await;
}

#[tokio::test]
async fn a_failover_is_one_message() {
    let world = World::new().await.unwrap();
    let desk = world.desk().await.unwrap();
    notifier(&desk.app, "ops", "ok", &["failover", "promotion_done", "alert_raised"]).await;
    let cluster = desk.deploy("shop", "memo", 1).await.unwrap();
    observe::all(&desk.app).await.unwrap();
    desk.run_task("fail_over").await.unwrap();
    let primary = InstanceId(cluster.primary.as_ref().unwrap().to_string());
    while world.outside.runtime.processes()[&primary].runs() {
        world.outside.runtime.crash(&primary);
    }
    observe::all(&desk.app).await.unwrap();
    desk.run_task("fail_over").await.unwrap();
    while let Some(holder) = desk.app.runner.lock_holder(cluster.id.as_str()).await.unwrap() {
        desk.done(&holder.id).await.unwrap();
    }
    for _ in 0..2 {
        desk.run_task("fail_over").await.unwrap();
        assert_eq!(told(&world, &desk, "ops").await, [NotificationKind::Failover]);
    }
    desk.close().await;
}

#[tokio::test]
async fn what_the_store_cannot_say_is_not_good() {
    let world = World::new().await.unwrap();
    let desk = world.desk().await.unwrap();
    let cluster = desk.deploy("shop", "memo", 0).await.unwrap();
    let backup = desk.back_up(&cluster).await.unwrap();
    hourly(&desk, &cluster).await;
    overdue::all(&desk.app).await.unwrap();
    assert_eq!(all(&desk.app, None).await, []);
    let mut tx = desk.app.store.begin_write().await.unwrap();
    sqlx::query("UPDATE backups SET doc = 'damaged' WHERE id = $1")
        .bind(backup.id.as_str())
        .execute(&mut *tx)
        .await
        .unwrap();
    store::commit(tx).await.unwrap();
    overdue::all(&desk.app).await.unwrap();
    let open = all(&desk.app, Some(true)).await;
    assert!(open.len() == 1, "{open:?}");
    assert!(open[0].condition.sentence.contains("unknown"), "{open:?}");
    desk.close().await;
}
