//! A new size for all nodes.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App, ops,
    requests::clusters::{self, resize},
};
use mainstay_model::{OperationId, Result, backup::BackupKind};
use mainstay_operations::Operation;
use mainstay_world::{ControlPlane, World, call, start, test_actor, topology};

const MEMORY_BYTES: u64 = 512 << 20;

#[derive(Clone)]
pub struct Resize(pub Shop);

#[async_trait(?Send)]
impl Scenario for Resize {
    fn kind(&self) -> &'static str {
        ops::clusters::resize::Resize::KIND
    }
    /// With a setting that waits for a restart, so that the resize has one.
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (shop, _) = self.0.open(world, control).await?;
        let changes = [("shelves".to_string(), Some("50".to_string()))].into();
        control
            .await_success(&clusters::configure(&control.app, &test_actor(), &shop, changes).await?)
            .await
            .map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = dto::NodeSize {
            plan: None,
            cpus: Some(1),
            memory_bytes: Some(MEMORY_BYTES),
            storage_bytes: Some(1 << 30),
        };
        start(resize::resize_cluster(call(app).await?, "shop".into(), request)).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Promotion)
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = topology(app, "shop").await?;
        if succeeded && shop.primary()?.name != "shop-2" {
            return check_failed("no replica was promoted");
        }
        let setup = shop.cluster.setup;
        let memory = setup.plan.as_ref().map(|plan| plan.memory_bytes);
        if memory == succeeded.then_some(MEMORY_BYTES) && !setup.is_resizing {
            Ok(())
        } else {
            check_failed(format!("{setup:?}"))
        }
    }
}
