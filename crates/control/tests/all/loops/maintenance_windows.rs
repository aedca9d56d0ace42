//! Maintenance windows, on a manual clock.

use crate::loops::{
    retention_fixture::{DAY, HOUR, Stand, stand},
    upgrades::{GONE, OLD, set_version},
};
use mainstay_control::{
    plan::clusters::resize::SizeRequest,
    requests::clusters::{
        self,
        maintenance_window::{self, WindowChange},
        resize,
    },
};
use mainstay_model::{
    alert::AlertKind,
    cluster::Cluster,
    maintenance::{LastMaintenance, MaintenanceResult},
    timing::RecurringWindow,
};
use mainstay_operations::OperationFilter;
use mainstay_store as store;
use mainstay_world::{cluster, test_actor};

/// It opens an hour after the clock's first time.
const WINDOW: &str = "thu 04:00-06:00";

async fn shop(s: &Stand) -> Cluster {
    cluster(s.app(), "shop").await.unwrap()
}

async fn set(s: &Stand, auto_upgrade: bool, weekly_restart: bool) {
    let window = Some(WINDOW.into());
    let time_zone = Some("UTC".into());
    let change = WindowChange {
        window,
        time_zone,
        auto_upgrade: Some(auto_upgrade),
        weekly_restart: Some(weekly_restart),
    };
    maintenance_window::set(s.app(), &shop(s).await, &change).await.unwrap();
}

/// Runs the task so many times, and waits each time for what it has started.
async fn turn(s: &Stand, times: usize) {
    for _ in 0..times {
        clusters::show(s.app(), &shop(s).await).await.unwrap();
        s.control.run_task("maintenance_window").await.unwrap();
        s.calm().await;
    }
}

async fn last(s: &Stand) -> Option<LastMaintenance> {
    shop(s).await.setup.maintenance_log?.last
}

async fn count(s: &Stand, kind: &str) -> usize {
    s.app()
        .runner
        .list(OperationFilter { kind: Some(kind.into()), ..OperationFilter::default() }, None, 10)
        .await
        .unwrap()
        .items
        .len()
}

async fn alert(s: &Stand, kind: AlertKind) -> Option<String> {
    let mut conn = s.app().store.read().await.unwrap();
    store::alerts::open(&mut conn, kind, s.shop.id.as_str())
        .await
        .unwrap()
        .map(|alert| alert.condition.sentence)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_package_is_applied_once_although_mainstay_restarts() {
    let mut s = stand().await;
    set_version(s.app(), GONE).await.unwrap();
    set(&s, true, false).await;
    turn(&s, 1).await;
    assert_eq!(
        (count(&s, "back_up").await, last(&s).await),
        (0, None),
        "the window is not open yet"
    );

    s.clock.pass(HOUR);
    for _ in 0..4 {
        turn(&s, 1).await;
        s.control.stop().await;
        s.control = s.world.start_control().await.unwrap();
    }
    assert_eq!(
        (shop(&s).await.version.as_str(), last(&s).await.unwrap().result),
        (OLD, MaintenanceResult::Done)
    );
    assert_eq!((count(&s, "back_up").await, count(&s, "update_cluster").await), (1, 1));

    s.clock.pass(7 * DAY);
    turn(&s, 1).await;
    assert_eq!(
        (last(&s).await.unwrap().result, count(&s, "restart_cluster").await),
        (MaintenanceResult::Idle, 1)
    );
    s.control.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_starts_on_a_stopped_cluster_or_after_the_window() {
    let s = stand().await;
    set(&s, false, true).await;
    s.control
        .await_success(&clusters::stop(s.app(), &test_actor(), &shop(&s).await).await.unwrap())
        .await
        .unwrap();
    s.clock.pass(HOUR);
    turn(&s, 1).await;
    s.clock.pass(2 * HOUR);
    turn(&s, 2).await;
    assert!(
        alert(&s, AlertKind::MaintenanceSkipped)
            .await
            .unwrap()
            .contains("the weekly restart did not start: the cluster is stopped")
    );

    s.control
        .await_success(&clusters::start(s.app(), &test_actor(), &shop(&s).await).await.unwrap())
        .await
        .unwrap();
    s.clock.pass(7 * DAY - HOUR);
    turn(&s, 1).await;
    s.clock.pass(HOUR);
    turn(&s, 2).await;
    assert!(
        alert(&s, AlertKind::MaintenanceSkipped)
            .await
            .unwrap()
            .contains("the backup took the rest of the window")
    );
    assert_eq!(count(&s, "restart_cluster").await, 0);

    s.clock.pass(7 * DAY - HOUR);
    turn(&s, 4).await;
    assert_eq!(
        (count(&s, "restart_cluster").await, alert(&s, AlertKind::MaintenanceSkipped).await),
        (1, None)
    );
    s.control.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_resize_that_is_refused_raises_an_alert_until_it_is_cancelled() {
    let s = stand().await;
    let request = SizeRequest {
        plan: None,
        cpus: Some(1),
        memory_bytes: Some(512 << 20),
        storage_bytes: Some(1 << 30),
    };
    let mut size = resize::choose(s.app(), &s.shop, &request).await.unwrap();
    size.memory_bytes = 1 << 50;
    resize::plan_maintenance(
        s.app(),
        &test_actor(),
        &s.shop,
        RecurringWindow::parse(WINDOW, "UTC").unwrap(),
        Some(size),
    )
    .await
    .unwrap();
    s.clock.pass(HOUR);
    for _ in 0..2 {
        s.control.run_task("maintenance").await.unwrap();
    }
    assert!(alert(&s, AlertKind::MaintenanceRefused).await.unwrap().contains("is too small"));
    resize::cancel_maintenance(s.app(), &shop(&s).await).await.unwrap();
    s.control.run_task("maintenance").await.unwrap();
    assert_eq!(
        (alert(&s, AlertKind::MaintenanceRefused).await, count(&s, "resize").await),
        (None, 0)
    );
    s.control.close().await;
}
