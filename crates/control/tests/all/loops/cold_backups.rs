//! Backups that stop all nodes.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{App, ops::backups::back_up_with_stop::BackUpWithStop, requests::backups};
use mainstay_model::{OperationId, Result, backup::BackupKind, cluster::DesiredState};
use mainstay_operations::Operation;
use mainstay_testkit::fake_engine::cold::COLD;
use mainstay_world::{ControlPlane, World, cluster, kept_backup, test_actor};

/// The same scenario with an engine that has cold backups.
#[derive(Clone)]
pub struct Cold<S>(pub S);

#[async_trait(?Send)]
impl<S: Scenario> Scenario for Cold<S> {
    fn kind(&self) -> &'static str {
        self.0.kind()
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        world.fakes.faults.switch(COLD, true);
        self.0.prepare(world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        self.0.submit(app).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        self.0.kept_backup_kind()
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        self.0.check(world, app, succeeded).await
    }
}

async fn back_up(app: &App) -> Result<OperationId> {
    let new = dto::CreateBackup { stop_nodes: true, ..kept_backup() };
    Ok(backups::create(app, &test_actor(), &cluster(app, "shop").await?, new).await?.1)
}

/// The invariants of the world see that the nodes run again, and that no copy is left.
#[derive(Clone)]
pub struct WithStop(pub Shop);

#[async_trait(?Send)]
impl Scenario for WithStop {
    fn kind(&self) -> &'static str {
        BackUpWithStop::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        back_up(app).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        crate::loops::backups::BackUp(self.0).check(world, app, succeeded).await?;
        let all = world.backups().await?;
        let read = all.last().and_then(|backup| backup.metadata.as_ref());
        let nodes = read.map_or(0, |facts| facts.node.split(", ").count());
        if succeeded && nodes != self.0.replicas as usize + 1 {
            return check_failed(format!("the backup has {nodes} nodes: {read:?}"));
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_cluster_stays_stopped() {
    let world = World::new().await.unwrap();
    world.fakes.faults.switch(COLD, true);
    world.clients.set_idle(true);
    let control = world.start_control().await.unwrap();
    Shop { engine: "memo", replicas: 0 }.close(&world, &control).await.unwrap();
    control.await_success(&back_up(&control.app).await.unwrap()).await.unwrap();
    assert_eq!(cluster(&control.app, "shop").await.unwrap().desired_state, DesiredState::Stopped);
    assert_eq!(world.violations(|_| false).await.unwrap(), Vec::<String>::new());
    let all = world.backups().await.unwrap();
    assert_eq!(world.rows_in(all.last().unwrap()), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_with_complete_backups_is_not_stopped() {
    let world = World::new().await.unwrap();
    world.clients.set_idle(true);
    let control = world.start_control().await.unwrap();
    control.deploy("shop", "memo", 0).await.unwrap();
    let refusal = back_up(&control.app).await.unwrap_err();
    assert_eq!(refusal.field.as_deref(), Some("stop_nodes"), "{refusal:?}");
}
