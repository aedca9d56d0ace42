//! Maintenance windows, on a manual clock.

use crate::loops::{
    retention_fixture::{DAY, Fixture, HOUR, set_up},
    upgrades::{GONE, OLD, set_version},
};
use mainstay_api_types as dto;
use mainstay_control::requests::clusters::{self, maintenance_window, resize};
use mainstay_model::{
    alert::AlertKind,
    cluster::{Cluster, PlannedMaintenance},
    maintenance::{LastMaintenance, MaintenanceResult},
    timing::RecurringWindow,
};
use mainstay_operations::OperationFilter;
use mainstay_store as store;
use mainstay_world::{call, cluster, test_actor};

/// It opens an hour after the clock's first time.
const WINDOW: &str = "thu 04:00-06:00";

async fn shop(fixture: &Fixture) -> Cluster {
    cluster(fixture.app(), "shop").await.unwrap()
}

async fn set(fixture: &Fixture, auto_upgrade: bool, weekly_restart: bool) {
    let window = Some(WINDOW.into());
    let time_zone = Some("UTC".into());
    let change = dto::SetMaintenanceWindow {
        window,
        time_zone,
        auto_upgrade: Some(auto_upgrade),
        weekly_restart: Some(weekly_restart),
    };
    maintenance_window::set(fixture.app(), &shop(fixture).await, &change).await.unwrap();
}

/// Runs the task so many times, and waits each time for what it has started.
async fn run_window_task(fixture: &Fixture, times: usize) {
    for _ in 0..times {
        clusters::show(fixture.app(), &shop(fixture).await).await.unwrap();
        fixture.control.run_task("maintenance_window").await.unwrap();
        fixture.await_idle().await;
    }
}

async fn last(fixture: &Fixture) -> Option<LastMaintenance> {
    shop(fixture).await.setup.maintenance_log?.last
}

async fn count(fixture: &Fixture, kind: &str) -> usize {
    fixture
        .app()
        .runner
        .list(OperationFilter { kind: Some(kind.into()), ..OperationFilter::default() }, None, 10)
        .await
        .unwrap()
        .items
        .len()
}

async fn alert(fixture: &Fixture, kind: AlertKind) -> Option<String> {
    let mut conn = fixture.app().store.read().await.unwrap();
    store::alerts::open(&mut conn, kind, fixture.shop.id.as_str())
        .await
        .unwrap()
        .map(|alert| alert.condition.sentence)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_package_is_applied_once_although_mainstay_restarts() {
    let mut fixture = set_up().await;
    set_version(fixture.app(), GONE).await.unwrap();
    set(&fixture, true, false).await;
    run_window_task(&fixture, 1).await;
    assert_eq!(
        (count(&fixture, "back_up").await, last(&fixture).await),
        (0, None),
        "the window is not open yet"
    );

    fixture.clock.advance(HOUR);
    for _ in 0..4 {
        run_window_task(&fixture, 1).await;
        fixture.control.stop().await;
        fixture.control = fixture.world.start_control().await.unwrap();
    }
    assert_eq!(
        (shop(&fixture).await.version.as_str(), last(&fixture).await.unwrap().result),
        (OLD, MaintenanceResult::Done)
    );
    assert_eq!((count(&fixture, "back_up").await, count(&fixture, "update_cluster").await), (1, 1));

    fixture.clock.advance(7 * DAY);
    run_window_task(&fixture, 1).await;
    assert_eq!(
        (last(&fixture).await.unwrap().result, count(&fixture, "restart_cluster").await),
        (MaintenanceResult::Idle, 1)
    );
    fixture.control.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_starts_on_a_stopped_cluster_or_after_the_window() {
    let fixture = set_up().await;
    set(&fixture, false, true).await;
    fixture
        .control
        .await_success(
            &clusters::stop(fixture.app(), &test_actor(), &shop(&fixture).await).await.unwrap(),
        )
        .await
        .unwrap();
    fixture.clock.advance(HOUR);
    run_window_task(&fixture, 1).await;
    fixture.clock.advance(2 * HOUR);
    run_window_task(&fixture, 2).await;
    assert!(
        alert(&fixture, AlertKind::MaintenanceSkipped)
            .await
            .unwrap()
            .contains("the weekly restart did not start: the cluster is stopped")
    );

    fixture
        .control
        .await_success(
            &clusters::start(fixture.app(), &test_actor(), &shop(&fixture).await).await.unwrap(),
        )
        .await
        .unwrap();
    fixture.clock.advance(7 * DAY - HOUR);
    run_window_task(&fixture, 1).await;
    fixture.clock.advance(HOUR);
    run_window_task(&fixture, 2).await;
    assert!(
        alert(&fixture, AlertKind::MaintenanceSkipped)
            .await
            .unwrap()
            .contains("the backup took the rest of the window")
    );
    assert_eq!(count(&fixture, "restart_cluster").await, 0);

    fixture.clock.advance(7 * DAY - HOUR);
    run_window_task(&fixture, 4).await;
    assert_eq!(
        (
            count(&fixture, "restart_cluster").await,
            alert(&fixture, AlertKind::MaintenanceSkipped).await
        ),
        (1, None)
    );
    fixture.control.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_resize_that_is_refused_raises_an_alert_until_it_is_cancelled() {
    let fixture = set_up().await;
    let request = dto::NodeSize {
        plan: None,
        cpus: Some(1),
        memory_bytes: Some(512 << 20),
        storage_bytes: Some(1 << 30),
    };
    let mut size = resize::choose_size(fixture.app(), &fixture.shop, request).await.unwrap();
    size.memory_bytes = 1 << 50;
    let maintenance = PlannedMaintenance {
        window: RecurringWindow::parse(WINDOW, "UTC").unwrap(),
        size: Some(size),
        requested_by: test_actor().name,
        problem: None,
    };
    resize::set_maintenance(fixture.app(), &fixture.shop, Some(maintenance)).await.unwrap();
    fixture.clock.advance(HOUR);
    for _ in 0..2 {
        fixture.control.run_task("maintenance").await.unwrap();
    }
    assert!(alert(&fixture, AlertKind::MaintenanceRefused).await.unwrap().contains("is too small"));
    resize::cancel_maintenance(call(fixture.app()).await.unwrap(), "shop".into()).await.unwrap();
    fixture.control.run_task("maintenance").await.unwrap();
    assert_eq!(
        (alert(&fixture, AlertKind::MaintenanceRefused).await, count(&fixture, "resize").await),
        (None, 0)
    );
    fixture.control.close().await;
}
