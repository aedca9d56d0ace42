//! Upgrades to another minor version: only finalizing raises the feature level, and an engine
//! without downgrades never returns to the old version once a node runs the new one.

use crate::loops::{
    scenario::{Scenario, Shop, check_failed},
    upgrades::{OLD, set_version},
};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::clusters::upgrade::{finalize::FinalizeUpgrade, minor::UpdateCluster},
    plan::clusters::version_notes,
    requests::clusters::{minor_upgrades, upgrades},
};
use mainstay_model::{Error, ErrorCode, OperationId, Result};
use mainstay_operations::{ExecutionStatus, Operation};
use mainstay_rpc::verbs::CheckFeatureLevel;
use mainstay_testkit::fake_engine::upgrade::{HAS_LEVEL, NO_DOWNGRADE};
use mainstay_world::{ControlPlane, World, await_end, call, cluster, start, test_actor, topology};

/// It is not installed, so the nodes run [`OLD`] in its place.
const EARLIER: &str = "3.0.9";

async fn open(shop: Shop, world: &World, control: &ControlPlane) -> Result<()> {
    world.fakes.faults.switch(HAS_LEVEL, true);
    shop.open(world, control).await?;
    set_version(&control.app, EARLIER).await
}

/// Upgrades as if [`EARLIER`] were still installed, so that a failure is rolled back.
async fn upgrade(app: &App) -> Result<OperationId> {
    let shop = cluster(app, "shop").await?;
    let mut planned = upgrades::plan(app, &shop, Some(OLD)).await?;
    if let Some(minor) = &mut planned.minor {
        minor.has_old_version = true;
    }
    upgrades::upgrade(app, &test_actor(), &shop, planned, true).await
}

/// The version, whether the upgrade waits to be finalized, and whether the level was raised.
async fn expect(app: &App, wanted: (&str, bool, bool)) -> Result<()> {
    let shop = cluster(app, "shop").await?;
    let plan = topology(app, "shop").await?.primary_plan()?;
    let is_raised = app.agent.call(&CheckFeatureLevel { plan }).await?.is_none();
    let notes = version_notes::notes(&shop, &[], app.now());
    let waits = notes.iter().any(|note| note.contains("--finalize"));
    let found = (shop.version.as_str(), waits, is_raised);
    if found == wanted { Ok(()) } else { check_failed(format!("{found:?} is not {wanted:?}")) }
}

#[derive(Clone)]
pub struct NextMinor(pub Shop);

#[async_trait(?Send)]
impl Scenario for NextMinor {
    fn kind(&self) -> &'static str {
        UpdateCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        open(self.0, world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        upgrade(app).await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        expect(app, (if succeeded { OLD } else { EARLIER }, succeeded, false)).await
    }
}

#[derive(Clone)]
pub struct Finalize(pub Shop);

#[async_trait(?Send)]
impl Scenario for Finalize {
    fn kind(&self) -> &'static str {
        FinalizeUpgrade::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        open(self.0, world, control).await?;
        control.await_success(&upgrade(&control.app).await?).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        finalize(app).await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        expect(app, (OLD, !succeeded, succeeded)).await
    }
}

async fn finalize(app: &App) -> Result<OperationId> {
    let request = dto::Confirm { confirm: Some("shop".into()) };
    start(minor_upgrades::finalize_upgrade(call(app).await?, "shop".into(), request)).await
}

const SINGLE: Shop = Shop { engine: "memo", replicas: 0 };

#[tokio::test]
async fn an_undo_ends_a_pending_upgrade() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    open(SINGLE, &world, &control).await.unwrap();
    control.await_success(&upgrade(&control.app).await.unwrap()).await.unwrap();
    let shop = cluster(&control.app, "shop").await.unwrap();
    let missing = minor_upgrades::plan_undo(&control.app, &shop).await.unwrap_err();
    assert_eq!(missing.code, ErrorCode::EngineNotInstalled, "{missing}");
    let id =
        minor_upgrades::undo(&control.app, &test_actor(), &shop, EARLIER.into()).await.unwrap();
    control.await_success(&id).await.unwrap();
    expect(&control.app, (EARLIER, false, false)).await.unwrap();
    assert_eq!(cluster(&control.app, "shop").await.unwrap().setup.pending_upgrade, None);
    control.close().await;
}

#[tokio::test]
async fn without_downgrades_an_upgrade_that_fails_halfway_is_continued() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    world.clients.set_idle(true);
    world.fakes.faults.switch(NO_DOWNGRADE, true);
    open(Shop { engine: "memo", replicas: 1 }, &world, &control).await.unwrap();
    let unnamed = upgrades::plan(app, &cluster(app, "shop").await.unwrap(), None).await;
    assert!(unnamed.is_err(), "{unnamed:?}");

    // The promotion follows the restart of the replica.
    world.fakes.faults.fail("engine.stop_writes", 1, Error::failed(ErrorCode::Injected, "no"));
    let id = upgrade(app).await.unwrap();
    assert_eq!(await_end(&app.runner, &id).await.unwrap().status, ExecutionStatus::Failed);
    expect(app, (OLD, false, false)).await.unwrap();
    let shop = cluster(app, "shop").await.unwrap();
    let early = finalize(app).await.unwrap_err();
    assert_eq!(early.code, ErrorCode::VersionMismatch, "{early}");
    let undo = minor_upgrades::plan_undo(app, &shop).await.unwrap_err();
    assert_eq!(undo.code, ErrorCode::NothingToUndo, "{undo}");

    control.await_success(&upgrade(app).await.unwrap()).await.unwrap();
    expect(app, (OLD, true, false)).await.unwrap();
    control.close().await;
}
