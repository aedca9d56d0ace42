//! Alerts about nodes that are down and operations that are stuck.

use super::*;
use mainstay_control::{
    requests::{clusters, hosts::disks, monitoring::activity, nodes},
    services::monitoring::probe,
};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{
    Error, Time,
    alert::{AlertCondition, AlertKind},
    cluster::ClusterStatus,
    node::{EngineState, NodeObservation},
};
use mainstay_operations::{Clock, ExecutionStatus, SystemClock};
use mainstay_store as store;
use mainstay_world::{World, await_end, test_actor, topology};
use std::sync::atomic::{AtomicI64, Ordering};

/// The machine's clock, and so many seconds more.
#[derive(Default)]
pub struct ShiftedClock(pub AtomicI64);

impl Clock for ShiftedClock {
    fn now(&self) -> Time {
        SystemClock.now().plus_seconds(self.0.load(Ordering::SeqCst))
    }
}

async fn conditions(control: &ControlPlane) -> Vec<AlertCondition> {
    control.run_task("health").await.unwrap();
    let open = store::alerts::all_open(&mut control.app.store.read().await.unwrap()).await.unwrap();
    open.into_iter().map(|a| a.condition).collect()
}

async fn open(control: &ControlPlane) -> Vec<AlertKind> {
    conditions(control).await.into_iter().map(|c| c.kind).collect()
}

#[tokio::test]
async fn a_dead_node_is_told_of_once_and_so_is_its_return() {
    let world = World::new().await.unwrap();
    let clock = Arc::new(ShiftedClock::default());
    world.set_clock(clock.clone());
    let control = world.start_control().await.unwrap();
    notifier(&control.app, "ops", "ok", &["alert_raised", "alert_cleared"]).await;
    control.deploy("shop", "memo", 1).await.unwrap();
    let shop = topology(&control.app, "shop").await.unwrap();
    let see = |states: [EngineState; 2]| {
        for (node, state) in shop.nodes.iter().zip(states) {
            let role = if shop.is_primary(node) {
                mainstay_model::node::NodeRole::Primary
            } else {
                mainstay_model::node::NodeRole::Replica
            };
            let seen = NodeObservation {
                state,
                role: Some(role),
                link_up: Some(true),
                ..NodeObservation::unknown(control.app.now(), "exit code 1")
            };
            control.app.probes.record(node.id.clone(), seen, std::time::Instant::now());
        }
    };
    let mut looks = vec![];
    for (seconds, replica) in [
        (0, EngineState::Crashed),
        (31, EngineState::Crashed),
        (5, EngineState::Ready),
        (60, EngineState::Ready),
    ] {
        clock.0.fetch_add(seconds, Ordering::SeqCst);
        see([EngineState::Ready, replica]);
        looks.push(open(&control).await);
    }
    assert_eq!(looks, [vec![], vec![AlertKind::NodeDown], vec![AlertKind::NodeDown], vec![]]);
    assert_eq!(
        delivered_kinds(&world, &control, "ops").await,
        [NotificationKind::AlertRaised, NotificationKind::AlertCleared]
    );
    let mail = &world.notifiers.sent("ops")[0];
    assert!(mail.title == "shop-2: node down", "{mail:?}");
    assert_eq!(
        mail.manual_link.as_deref(),
        Some("http://127.0.0.1:8420/docs/run/alerts#node_down")
    );
    assert_eq!(world.notifiers.sent("ops")[1].manual_link, None);
    assert!(
        mail.text.contains("exit code 1; for details, run `mainstay node logs shop shop-2`"),
        "{mail:?}"
    );
    control.close().await;
}

#[tokio::test]
async fn the_alert_of_a_repaired_node_ends_at_the_next_check() {
    let world = World::new().await.unwrap();
    let clock = Arc::new(ShiftedClock::default());
    world.set_clock(clock.clone());
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let node = topology(&control.app, "shop").await.unwrap().nodes[0].id.clone();
    let check = async |seconds, state| {
        clock.0.fetch_add(seconds, Ordering::SeqCst);
        let seen = NodeObservation {
            state,
            role: Some(mainstay_model::node::NodeRole::Primary),
            ..NodeObservation::unknown(control.app.now(), "exit code 1")
        };
        control.app.probes.record(node.clone(), seen, std::time::Instant::now());
        open(&control).await
    };
    // The operation needs the clock to agree with the agent's by then.
    assert_eq!(check(-31, EngineState::Crashed).await, []);
    assert_eq!(check(31, EngineState::Crashed).await, [AlertKind::NodeDown]);
    assert_eq!(check(0, EngineState::Ready).await, [AlertKind::NodeDown], "nobody repaired it");
    let id = nodes::reboot(&control.app, &test_actor(), &cluster, "shop-1").await.unwrap();
    assert_eq!(
        await_end(&control.app.runner, &id).await.unwrap().status,
        ExecutionStatus::Succeeded
    );
    assert_eq!(check(1, EngineState::Crashed).await, [AlertKind::NodeDown], "it is still down");
    assert_eq!(check(1, EngineState::Ready).await, []);
    assert_eq!(check(5, EngineState::Ready).await, []);
    control.close().await;
}

#[tokio::test]
async fn an_operation_that_needs_a_decision_is_told_of_until_there_is_one() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    world.fakes.faults.fail(
        "runtime.ensure",
        1_000,
        Error::failed("broken".into(), "it does not start"),
    );
    let id = nodes::reboot(&control.app, &test_actor(), &cluster, "shop-1").await.unwrap();
    assert_eq!(await_end(&control.app.runner, &id).await.unwrap().status, ExecutionStatus::Stuck);
    let alert = conditions(&control).await.remove(0);
    assert!(alert.kind == AlertKind::OperationStuck, "{alert:?}");
    assert!(alert.object == id.as_str(), "{alert:?}");
    assert!(alert.cluster == Some(cluster.id), "{alert:?}");
    assert!(alert.sentence.contains("it does not start"), "{alert:?}");
    assert!(alert.sentence.contains("`mainstay operation retry "), "{alert:?}");
    control.app.runner.abandon(&id, "token:test").await.unwrap();
    assert_eq!(open(&control).await, []);
    control.close().await;
}

#[tokio::test]
async fn a_full_disk_is_named_by_status_and_alert_and_has_space_kept_aside() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let reserve = world.fakes.data_dir().join("agent/reserve");
    let status = async || clusters::show(&control.app, &cluster).await.unwrap();
    assert_eq!(open(&control).await, []);
    assert!(reserve.exists());
    world.fakes.runtime.set_disk_free(1 << 20);
    let alert = conditions(&control).await.remove(0);
    assert!(alert.kind == AlertKind::DiskFull, "{alert:?}");
    assert!(alert.clusters == [cluster.id.clone()], "{alert:?}");
    assert!(alert.sentence.contains("`mainstay disk release`"), "{alert:?}");
    let full = status().await;
    assert!(full.status == ClusterStatus::Degraded);
    assert!(full.status_reason.unwrap().contains("is full"));
    assert_eq!(full.alerts.len(), 1, "it is the cluster's too");
    assert!(disks::release_reserve(&control.app, None).await.unwrap() > 0);
    assert!(!reserve.exists());
    assert_eq!(open(&control).await, [AlertKind::DiskFull]);
    assert!(!reserve.exists(), "it is not taken again while there is no space");
    world.fakes.runtime.set_disk_free(150 << 30);
    assert_eq!(open(&control).await, []);
    assert!(reserve.exists());
    assert!(status().await.status == ClusterStatus::Running);
    control.close().await;
}

#[tokio::test]
async fn a_crash_that_was_over_before_anybody_looked_is_an_event_once() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let crashes = async |control: &ControlPlane| {
        let app = &control.app;
        probe::probe_cluster(app, &topology(app, "shop").await.unwrap()).await.unwrap();
        control.run_task("health").await.unwrap();
        let events = activity::latest(app, &cluster).await.unwrap();
        events.into_iter().filter(|e| e.noun == "node").map(|e| e.sentence).collect::<Vec<_>>()
    };
    assert_eq!(crashes(&control).await, [""; 0]);
    world.fakes.runtime.crash(&InstanceId(cluster.primary.as_ref().unwrap().to_string()));
    for _ in 0..2 {
        let told = crashes(&control).await;
        assert!(told.len() == 1, "{told:?}");
        assert!(told[0].starts_with("shop-1 signal 9; running again within"), "{told:?}");
    }
    control.close().await;
    // Another process knows it from the audit.
    let control = world.start_control().await.unwrap();
    assert_eq!(crashes(&control).await.len(), 1);
    control.close().await;
}
