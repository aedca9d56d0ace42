//! Settings that need a restart: the order in which nodes get them, and their rollback if a server
//! does not start with them.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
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
use mainstay_world::{ControlPlane, World, await_end, call, cluster, start, test_actor, topology};

/// An extension that the server loads at its start, created or removed again.
#[derive(Clone)]
pub struct Extend(pub Shop, pub bool);

const EXTENSION: &str = "statistics";

async fn set_extension(app: &App, wanted: bool) -> Result<OperationId> {
    let call = call(app).await?;
    if !wanted {
        return start(extensions::remove_extension(call, "shop".into(), EXTENSION.into())).await;
    }
    let request = dto::CreateExtension { name: EXTENSION.into(), ..Default::default() };
    start(extensions::create_extension(call, "shop".into(), request)).await
}

#[async_trait(?Send)]
impl Scenario for Extend {
    fn kind(&self) -> &'static str {
        SetExtension::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        if !self.1 {
            control.await_success(&set_extension(&control.app, true).await?).await?;
        }
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        set_extension(app, self.1).await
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
            check_failed(format!("there {is_there}, loaded {is_loaded}"))
        }
    }
}

async fn set(control: &ControlPlane, shelves: &str) {
    let shop = cluster(&control.app, "shop").await.unwrap();
    let changes = [("shelves".to_string(), Some(shelves.to_string()))].into();
    control
        .await_success(
            &clusters::configure(&control.app, &test_actor(), &shop, changes).await.unwrap(),
        )
        .await
        .unwrap();
}

async fn restart(control: &ControlPlane) -> mainstay_operations::OperationView {
    let shop = cluster(&control.app, "shop").await.unwrap();
    let id = clusters::restart(&control.app, &test_actor(), &shop).await.unwrap();
    await_end(&control.app.runner, &id).await.unwrap()
}

/// What each node was started with.
fn started_with(world: &World, nodes: &[Node]) -> Vec<Option<String>> {
    let processes = world.fakes.runtime.processes();
    nodes
        .iter()
        .map(|n| processes[&InstanceId(n.id.to_string())].argument("--shelves").map(String::from))
        .collect()
}

async fn alerts(control: &ControlPlane, shop: &Cluster) -> Vec<String> {
    let all = store::alerts::all_open(&mut control.app.store.read().await.unwrap()).await.unwrap();
    let of_shop = all
        .into_iter()
        .filter(|a| a.condition.is_about(AlertKind::SettingsRefused, shop.id.as_str()));
    of_shop.map(|a| a.condition.sentence).collect()
}

#[tokio::test]
async fn a_limit_that_is_raised_or_lowered_reaches_every_node() {
    for engine in ["memo", "ledger"] {
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        control.deploy("shop", engine, 2).await.unwrap();
        for shelves in ["50", "20", "60"] {
            set(&control, shelves).await;
            let ended = restart(&control).await;
            assert_eq!(ended.status, ExecutionStatus::Succeeded, "{:?}", ended.error);
            let nodes = topology(&control.app, "shop").await.unwrap().nodes;
            assert_eq!(
                started_with(&world, &nodes),
                vec![Some(shelves.to_string()); 3],
                "{engine}"
            );
        }
        control.close().await;
    }
}

#[tokio::test]
async fn a_primary_does_not_restart_with_a_raised_limit_before_its_replicas() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    control.deploy("shop", "ledger", 1).await.unwrap();
    set(&control, "50").await;
    let shop = cluster(&control.app, "shop").await.unwrap();
    let restart_node = async |name| {
        mainstay_control::requests::nodes::reboot(&control.app, &test_actor(), &shop, name).await
    };
    let refusal = restart_node("shop-1").await.unwrap_err();
    assert!(refusal.message.contains("shop-2"), "{refusal:?}");
    assert!(refusal.message.contains("shelves"), "{refusal:?}");
    for name in ["shop-2", "shop-1"] {
        control.await_success(&restart_node(name).await.unwrap()).await.unwrap();
    }
    control.close().await;
}

#[tokio::test]
async fn settings_that_a_server_does_not_start_with_are_taken_back() {
    for replicas in [0, 1] {
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        control.deploy("shop", "ledger", replicas).await.unwrap();
        set(&control, "30").await;
        assert_eq!(restart(&control).await.status, ExecutionStatus::Succeeded);

        set(&control, "900000").await;
        let failed = restart(&control).await;
        assert_eq!(failed.status, ExecutionStatus::Failed, "{failed:?}");
        let why = failed.error.unwrap().message;
        assert!(why.contains("shelves=900000"), "{why}");
        assert!(why.contains("no room for 900000 shelves"), "{why}");
        let shop = topology(&control.app, "shop").await.unwrap();
        world.write(&shop.cluster, "still served").unwrap();

        settings::all(&control.app).await.unwrap();
        mainstay_testkit::eventually("the operation ends", async || {
            mainstay_testkit::saw(
                control.app.runner.lock_holder(shop.cluster.id.as_str()).await.unwrap(),
            )
            .is_none()
        })
        .await;
        let back = cluster(&control.app, "shop").await.unwrap();
        assert_eq!(back.settings["shelves"], "30");
        assert!(back.setup.refused.is_some());
        assert_eq!(alerts(&control, &back).await.len(), 1);
        assert_eq!(
            started_with(&world, &shop.nodes),
            vec![Some("30".to_string()); shop.nodes.len()]
        );

        // Nothing is left to do, and other settings end the matter.
        observe::all(&control.app).await.unwrap();
        settings::all(&control.app).await.unwrap();
        assert!(control.app.runner.lock_holder(shop.cluster.id.as_str()).await.unwrap().is_none());
        set(&control, "40").await;
        assert_eq!(restart(&control).await.status, ExecutionStatus::Succeeded);
        assert_eq!(alerts(&control, &back).await, [""; 0]);
        assert_eq!(cluster(&control.app, "shop").await.unwrap().setup.refused, None);
        control.close().await;
    }
}

#[tokio::test]
async fn settings_can_be_changed_while_a_start_is_stuck() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let shop = control.deploy("shop", "ledger", 1).await.unwrap();
    let replica =
        topology(&control.app, "shop").await.unwrap().replicas().next().unwrap().id.clone();
    world.fakes.runtime.stop(&InstanceId(replica.to_string()), StopMode::Kill).await.unwrap();
    world.fakes.faults.fail(
        "runtime.ensure",
        100,
        Error::failed("broken".into(), "the machine starts nothing"),
    );
    let start = clusters::start(&control.app, &test_actor(), &shop).await.unwrap();
    assert_eq!(
        await_end(&control.app.runner, &start).await.unwrap().status,
        ExecutionStatus::Stuck
    );

    // What is asked for next ends it.
    set(&control, "20").await;
    assert_eq!(control.app.runner.get(&start).await.unwrap().status, ExecutionStatus::Failed);
    world.fakes.faults.clear();
    control
        .await_success(&clusters::start(&control.app, &test_actor(), &shop).await.unwrap())
        .await
        .unwrap();
    let nodes = topology(&control.app, "shop").await.unwrap().nodes;
    assert_eq!(
        started_with(&world, &nodes),
        [None, Some("20".into())],
        "the primary was not restarted"
    );
    control.close().await;
}
