//! A lost host is one message, and its return another.

use super::{health::ShiftedClock, *};
use crate::loops::machines;
use mainstay_control::{
    requests::clusters::{create, offered_remedies},
    services::monitoring::alerts,
};
use mainstay_model::{
    HostId,
    alert::{AlertCondition, AlertKind},
    node::{EngineState, NodeObservation},
    remedy::{RemedyAction, RemedyLoss},
};
use mainstay_world::{World, cluster_request, test_actor, topology};
use std::{sync::atomic::Ordering, time::Instant};

/// The cluster `shop`, with its primary and two replicas on three hosts.
struct Scene {
    world: World,
    control: ControlPlane,
    clock: Arc<ShiftedClock>,
}

impl Scene {
    async fn start() -> Scene {
        let world = World::new().await.unwrap();
        let clock = Arc::new(ShiftedClock::default());
        world.set_clock(clock.clone());
        world.relay_storages().await.unwrap();
        let control = world.start_control().await.unwrap();
        let app = &control.app;
        machines::open(&world, app).await.unwrap();
        for _ in 0..3 {
            control.await_success(&machines::add_host(app).await.unwrap()).await.unwrap();
        }
        notifier(app, "ops", "ok", &["problems"]).await;
        let scene = Scene { world, control, clock };
        scene.create("shop", &[1, 2, 3]).await;
        scene
    }

    /// Creates a cluster with one node on each of these hosts, and its primary on the first.
    async fn create(&self, name: &str, hosts: &[u32]) {
        let app = &self.control.app;
        let request = cluster_request(name, "memo", hosts.len() as u32 - 1);
        let hosts = hosts.iter().map(|number| format!("cloud-here-{number}")).collect();
        let new = dto::CreateCluster { hosts, ..request };
        let project = project(app).await.unwrap();
        let creation = create::create(app, &test_actor(), &project, new).await.unwrap().1;
        self.control.await_success(&creation).await.unwrap();
    }

    async fn host_of(&self, node: &str) -> HostId {
        let shop = topology(&self.control.app, "shop").await.unwrap();
        shop.nodes.into_iter().find(|other| other.name == node).unwrap().host.unwrap()
    }

    /// Lets the time pass with these nodes down, and returns the titles of all notifications so far.
    async fn after_minutes(&self, minutes: u32, down: &[&str]) -> Vec<String> {
        let app = &self.control.app;
        let shop = topology(app, "shop").await.unwrap();
        for _ in 0..minutes * 6 {
            self.clock.0.fetch_add(10, Ordering::SeqCst);
            for node in &shop.nodes {
                let is_down = down.contains(&node.name.as_str());
                let seen = NodeObservation {
                    state: if is_down { EngineState::Crashed } else { EngineState::Ready },
                    role: Some(shop.cluster.role_of(&node.id)),
                    link_up: Some(true),
                    ..NodeObservation::unknown(app.now(), "exit code 1")
                };
                app.probes.record(node.id.clone(), seen, Instant::now());
            }
            for task in ["health", "hosts", "unreachable_hosts"] {
                self.control.run_task(task).await.unwrap();
            }
        }
        self.control.deliver().await.unwrap();
        self.world.notifiers.sent("ops").into_iter().map(|notice| notice.title).collect()
    }
}

const LOST: &str = "cloud-here-2: host unreachable";
const BACK: &str = "cloud-here-2: host unreachable (resolved)";

#[tokio::test]
async fn a_lost_host_is_one_message_and_its_return_another() {
    let scene = Scene::start().await;
    scene.world.hosts.silence(&scene.host_of("shop-2").await);
    assert_eq!(scene.after_minutes(2, &["shop-2"]).await, [LOST]);
    let text = scene.world.notifiers.sent("ops").remove(0).text;
    assert!(text.contains("Cluster shop: a replica is missing. "), "{text}");
    let open = scene.control.app.active_alerts().await.unwrap();
    assert!(open.iter().any(|alert| alert.condition.kind == AlertKind::NodeDown), "{open:?}");

    scene.world.hosts.reconnect_all();
    assert_eq!(scene.after_minutes(2, &[]).await, [LOST, BACK]);
    assert_eq!(scene.control.app.active_alerts().await.unwrap(), []);
}

#[tokio::test]
async fn what_the_loss_does_not_explain_is_still_sent() {
    let scene = Scene::start().await;
    scene.world.hosts.silence(&scene.host_of("shop-2").await);
    scene.after_minutes(1, &["shop-2"]).await;
    let other = "shop-3: node down";
    let down = ["shop-2", "shop-3"];
    assert_eq!(scene.after_minutes(1, &down).await, [LOST, other]);

    scene.world.hosts.reconnect_all();
    assert_eq!(scene.after_minutes(9, &down).await, [LOST, other, BACK]);
    let text = scene.world.notifiers.sent("ops").remove(2).text;
    assert!(text.contains("Its loss has left 1 alert open"), "{text}");
    assert_eq!(scene.after_minutes(2, &down).await, [LOST, other, BACK, "shop-2: node down"]);
}

#[tokio::test]
async fn a_channel_that_names_failovers_gets_them_at_once_and_only_once() {
    let scene = Scene::start().await;
    let app = &scene.control.app;
    notifier(app, "pager", "ok", &["failover"]).await;
    let shop = topology(app, "shop").await.unwrap().cluster;
    let lost = AlertCondition::for_cluster(&shop, AlertKind::PrimaryLost, "it crashed");
    alerts::settle(app, &[AlertKind::PrimaryLost], &[lost]).await.unwrap();
    let paged = async || delivered_kinds(&scene.world, &scene.control, "pager").await;
    assert_eq!(paged().await, [NotificationKind::Failover]);
    assert!(scene.after_minutes(0, &[]).await.is_empty(), "the primary's host may be lost");

    assert_eq!(scene.after_minutes(1, &[]).await, ["shop: primary lost"]);
    assert_eq!(paged().await, [NotificationKind::Failover]);
}

#[tokio::test]
async fn giving_up_a_host_loses_data_only_if_some_cluster_needs_it() {
    for (hosts, expected) in [([1, 2], RemedyLoss::None), ([2, 1], RemedyLoss::Unknown)] {
        let scene = Scene::start().await;
        let app = &scene.control.app;
        scene.create("books", &hosts).await;
        scene.control.run_task("observe").await.unwrap();
        scene.world.hosts.silence(&scene.host_of("shop-2").await);
        for task in ["hosts", "observe"] {
            scene.control.run_task(task).await.unwrap();
        }
        let shop = topology(app, "shop").await.unwrap().cluster;
        let remedies = offered_remedies::for_cluster(app, &shop.id).await;
        let removal = remedies.iter().find(|remedy| remedy.action == RemedyAction::RemoveHost);
        assert!(removal.is_some_and(|removal| removal.loss == expected), "{remedies:#?}");
    }
}
