//! Settings that need a restart: the order in which nodes get them, and their rollback if a server
//! does not start with them.

use crate::loops::scene::{Shop, Story, wrong};
use async_trait::async_trait;
use mainstay_control::{
    App,
    ops::clusters::set_extension::SetExtension,
    requests::clusters::{self, extensions},
    tasks::{clusters::settings, monitoring::observe},
};
use mainstay_drivers::runtime::{InstanceId, Runtime, StopMode};
use mainstay_model::{
    Error, OperationId, Result, alert::AlertKind, cluster::Cluster, engine::PRELOAD_SETTING,
    node::Node,
};
use mainstay_operations::{ExecutionStatus, Operation};
use mainstay_store as store;
use mainstay_world::{Desk, World, cluster, ended, test_actor, topology};

/// An extension that the server loads at its start, created or removed again.
#[derive(Clone)]
pub struct Extend(pub Shop, pub bool);

const EXTENSION: &str = "statistics";

fn change(wanted: bool) -> extensions::ExtensionChange<'static> {
    extensions::ExtensionChange { database: None, name: EXTENSION, wanted }
}

#[async_trait(?Send)]
impl Story for Extend {
    fn kind(&self) -> &'static str {
        SetExtension::KIND
    }
    async fn prepare(&self, world: &World, desk: &Desk) -> Result<()> {
        let (shop, _) = self.0.open(world, desk).await?;
        if !self.1 {
            desk.done(&extensions::set(&desk.app, &test_actor(), &shop, change(true)).await?)
                .await?;
        }
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        extensions::set(app, &test_actor(), &cluster(app, "shop").await?, change(self.1)).await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = cluster(app, "shop").await?;
        let all = extensions::list(app, &shop, None).await?;
        let is_there = all.iter().any(|e| e.name == EXTENSION && e.created.is_some());
        let is_loaded = shop.settings.get(PRELOAD_SETTING).is_some_and(|names| names == EXTENSION);
        let wanted = self.1 == succeeded;
        if (is_there, is_loaded) == (wanted, wanted) {
            Ok(())
        } else {
            wrong(format!("there {is_there}, loaded {is_loaded}"))
        }
    }
}

async fn set(desk: &Desk, shelves: &str) {
    let shop = cluster(&desk.app, "shop").await.unwrap();
    let changes = [("shelves".to_string(), Some(shelves.to_string()))].into();
    desk.done(&clusters::configure(&desk.app, &test_actor(), &shop, changes).await.unwrap())
        .await
        .unwrap();
}

async fn restart(desk: &Desk) -> mainstay_operations::OperationView {
    let shop = cluster(&desk.app, "shop").await.unwrap();
    let id = clusters::restart(&desk.app, &test_actor(), &shop).await.unwrap();
    ended(&desk.app.runner, &id).await.unwrap()
}

/// What each node was started with.
fn started_with(world: &World, nodes: &[Node]) -> Vec<Option<String>> {
    let processes = world.outside.runtime.processes();
    nodes
        .iter()
        .map(|n| processes[&InstanceId(n.id.to_string())].argument("--shelves").map(String::from))
        .collect()
}

async fn alerts(desk: &Desk, shop: &Cluster) -> Vec<String> {
    let all = store::alerts::all_open(&mut desk.app.store.read().await.unwrap()).await.unwrap();
    let of_shop = all
        .into_iter()
        .filter(|a| a.condition.is_about(AlertKind::SettingsRefused, shop.id.as_str()));
    of_shop.map(|a| a.condition.sentence).collect()
}

#[tokio::test]
async fn a_limit_that_is_raised_or_lowered_reaches_every_node() {
    for engine in ["memo", "ledger"] {
        let world = World::new().await.unwrap();
        let desk = world.desk().await.unwrap();
        desk.deploy("shop", engine, 2).await.unwrap();
        for shelves in ["50", "20", "60"] {
            set(&desk, shelves).await;
            let ended = restart(&desk).await;
            assert_eq!(ended.status, ExecutionStatus::Succeeded, "{:?}", ended.error);
            let nodes = topology(&desk.app, "shop").await.unwrap().nodes;
            assert_eq!(
                started_with(&world, &nodes),
                vec![Some(shelves.to_string()); 3],
                "{engine}"
            );
        }
        desk.close().await;
    }
}

#[tokio::test]
async fn a_primary_does_not_restart_with_a_raised_limit_before_its_replicas() {
    let world = World::new().await.unwrap();
    let desk = world.desk().await.unwrap();
    desk.deploy("shop", "ledger", 1).await.unwrap();
    set(&desk, "50").await;
    let shop = cluster(&desk.app, "shop").await.unwrap();
    let restart_node = async |name| {
        mainstay_control::requests::nodes::reboot(&desk.app, &test_actor(), &shop, name).await
    };
    let refusal = restart_node("shop-1").await.unwrap_err();
    assert!(refusal.message.contains("shop-2"), "{refusal:?}");
    assert!(refusal.message.contains("shelves"), "{refusal:?}");
    for name in ["shop-2", "shop-1"] {
        desk.done(&restart_node(name).await.unwrap()).await.unwrap();
    }
    desk.close().await;
}

#[tokio::test]
async fn settings_that_a_server_does_not_start_with_are_taken_back() {
    for replicas in [0, 1] {
        let world = World::new().await.unwrap();
        let desk = world.desk().await.unwrap();
        desk.deploy("shop", "ledger", replicas).await.unwrap();
        set(&desk, "30").await;
        assert_eq!(restart(&desk).await.status, ExecutionStatus::Succeeded);

        set(&desk, "900000").await;
        let failed = restart(&desk).await;
        assert_eq!(failed.status, ExecutionStatus::Failed, "{failed:?}");
        let why = failed.error.unwrap().message;
        assert!(why.contains("shelves=900000"), "{why}");
        assert!(why.contains("no room for 900000 shelves"), "{why}");
        let shop = topology(&desk.app, "shop").await.unwrap();
        world.write(&shop.cluster, "still served").unwrap();

        settings::all(&desk.app).await.unwrap();
        mainstay_testkit::eventually("the operation ends", async || {
            mainstay_testkit::saw(
                desk.app.runner.lock_holder(shop.cluster.id.as_str()).await.unwrap(),
            )
            .is_none()
        })
        .await;
        let back = cluster(&desk.app, "shop").await.unwrap();
        assert_eq!(back.settings["shelves"], "30");
        assert!(back.setup.refused.is_some());
        assert_eq!(alerts(&desk, &back).await.len(), 1);
        assert_eq!(
            started_with(&world, &shop.nodes),
            vec![Some("30".to_string()); shop.nodes.len()]
        );

        // Nothing is left to do, and other settings end the matter.
        observe::all(&desk.app).await.unwrap();
        settings::all(&desk.app).await.unwrap();
        assert!(desk.app.runner.lock_holder(shop.cluster.id.as_str()).await.unwrap().is_none());
        set(&desk, "40").await;
        assert_eq!(restart(&desk).await.status, ExecutionStatus::Succeeded);
        assert_eq!(alerts(&desk, &back).await, [""; 0]);
        assert_eq!(cluster(&desk.app, "shop").await.unwrap().setup.refused, None);
        desk.close().await;
    }
}

#[tokio::test]
async fn settings_can_be_changed_while_a_start_is_stuck() {
    let world = World::new().await.unwrap();
    let desk = world.desk().await.unwrap();
    let shop = desk.deploy("shop", "ledger", 1).await.unwrap();
    let replica = topology(&desk.app, "shop").await.unwrap().replicas().next().unwrap().id.clone();
    world.outside.runtime.stop(&InstanceId(replica.to_string()), StopMode::Kill).await.unwrap();
    world.outside.faults.fail(
        "runtime.ensure",
        100,
        Error::failed("broken".into(), "the machine starts nothing"),
    );
    let start = clusters::start(&desk.app, &test_actor(), &shop).await.unwrap();
    assert_eq!(ended(&desk.app.runner, &start).await.unwrap().status, ExecutionStatus::Stuck);

    // What is asked for next ends it.
    set(&desk, "20").await;
    assert_eq!(desk.app.runner.get(&start).await.unwrap().status, ExecutionStatus::Failed);
    world.outside.faults.clear();
    desk.done(&clusters::start(&desk.app, &test_actor(), &shop).await.unwrap()).await.unwrap();
    let nodes = topology(&desk.app, "shop").await.unwrap().nodes;
    assert_eq!(
        started_with(&world, &nodes),
        [None, Some("20".into())],
        "the primary was not restarted"
    );
    desk.close().await;
}
