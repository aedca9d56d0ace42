//! After a collation change, a cluster is degraded and has an alert until it is reindexed.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_control::{App, ops::clusters::reindex, requests::clusters, tasks};
use mainstay_model::{OperationId, Result, alert::AlertKind, cluster::ClusterStatus};
use mainstay_operations::Operation;
use mainstay_store as store;
use mainstay_world::{ControlPlane, World, call, cluster, start, test_actor};

const CHANGED: &str = "engine.collation_changed";

async fn reindex_shop(app: &App) -> Result<OperationId> {
    start(clusters::reindex::reindex_cluster(call(app).await?, "shop".into())).await
}

#[derive(Clone)]
pub struct Reindex(pub Shop);

#[async_trait(?Send)]
impl Scenario for Reindex {
    fn kind(&self) -> &'static str {
        reindex::Reindex::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        reindex_shop(app).await
    }
    async fn check(&self, _: &World, app: &App, _: bool) -> Result<()> {
        let phase = cluster(app, "shop").await?.phase;
        if phase.is_none() { Ok(()) } else { check_failed(format!("the cluster is {phase:?}")) }
    }
}

async fn status_and_alerts(control: &ControlPlane) -> (ClusterStatus, Vec<String>) {
    let app = &control.app;
    tasks::monitoring::observe::all(app).await.unwrap();
    control.run_task("health").await.unwrap();
    let open = store::alerts::all_open(&mut app.store.read().await.unwrap()).await.unwrap();
    let alerts = open
        .into_iter()
        .filter(|a| a.condition.kind == AlertKind::CollationChanged)
        .map(|a| a.condition.sentence);
    (
        clusters::show(app, &cluster(app, "shop").await.unwrap()).await.unwrap().status,
        alerts.collect(),
    )
}

#[tokio::test]
async fn a_start_with_other_rules_is_an_alert_until_the_indexes_are_rebuilt() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    assert_eq!(status_and_alerts(&control).await, (ClusterStatus::Running, vec![]));

    world.fakes.faults.switch(CHANGED, true);
    control
        .await_success(&clusters::restart(app, &test_actor(), &shop).await.unwrap())
        .await
        .unwrap();
    let (status, alerts) = status_and_alerts(&control).await;
    assert!(status == ClusterStatus::Degraded, "{status:?} {alerts:?}");
    assert!(alerts[0].ends_with("run `mainstay cluster reindex shop`"), "{status:?} {alerts:?}");

    control
        .await_success(
            &clusters::stop(app, &test_actor(), &cluster(app, "shop").await.unwrap())
                .await
                .unwrap(),
        )
        .await
        .unwrap();
    assert_eq!(status_and_alerts(&control).await.1, alerts, "a stop resolves nothing");
    control
        .await_success(
            &clusters::start(app, &test_actor(), &cluster(app, "shop").await.unwrap())
                .await
                .unwrap(),
        )
        .await
        .unwrap();

    control.await_success(&reindex_shop(app).await.unwrap()).await.unwrap();
    assert_eq!(status_and_alerts(&control).await, (ClusterStatus::Running, vec![]));
    control.close().await;
}
