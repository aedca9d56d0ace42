//! The recycle bin: restoring a deleted cluster, and deleting it permanently.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::{clusters::delete::purge::PurgeCluster, restores::undelete_cluster::UndeleteCluster},
    requests::{
        clusters::{self, Deletion},
        restores::recycle_bin,
    },
};
use mainstay_model::{OperationId, Result, cluster::Cluster};
use mainstay_operations::Operation;
use mainstay_world::{Ack, ControlPlane, World, call, cluster, project, start, test_actor};

/// Creates the cluster `shop` and deletes it, so that its final backup is in the recycle bin.
async fn delete_shop(shop: Shop, world: &World, control: &ControlPlane) -> Result<()> {
    let (shop, _) = shop.open(world, control).await?;
    let how = Deletion { confirm: Some("shop".into()), ..Deletion::default() };
    control
        .await_success(&clusters::delete(&control.app, &test_actor(), &shop, how).await?)
        .await
        .map(drop)
}

async fn deleted_shop(app: &App) -> Result<Cluster> {
    recycle_bin::resolve(app, &project(app).await?.id, "shop").await
}

#[derive(Clone)]
pub struct Undelete(pub Shop);

#[async_trait(?Send)]
impl Scenario for Undelete {
    fn kind(&self) -> &'static str {
        UndeleteCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        delete_shop(self.0, world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        start(recycle_bin::undelete_cluster(call(app).await?, "shop".into(), Default::default()))
            .await
    }
    fn may_lose(&self, _: &World, _: &Ack) -> bool {
        false
    }
    /// With its rows and as many nodes as it had; or back in the bin, from where it can still come.
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        if !succeeded {
            let deleted = deleted_shop(app).await?;
            return recycle_bin::choose_backup(app, &deleted).await.map(drop);
        }
        let back = cluster(app, "shop").await?;
        let nodes =
            mainstay_store::nodes::of_cluster(&mut *app.store.read().await?, &back.id).await?;
        let rows = back.primary.as_ref().map(|p| world.rows(p)).unwrap_or_default();
        if nodes.len() == self.0.replicas as usize + 1
            && rows.starts_with(&["a".into(), "b".into()])
            && back.bin.is_none()
        {
            return Ok(());
        }
        check_failed(format!("{back:?} with {nodes:?} holds {rows:?}"))
    }
}

#[derive(Clone)]
pub struct Purge(pub Shop);

#[async_trait(?Send)]
impl Scenario for Purge {
    fn kind(&self) -> &'static str {
        PurgeCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        delete_shop(self.0, world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = dto::DeleteCluster { confirm: Some("shop".into()), ..Default::default() };
        start(recycle_bin::purge_cluster(call(app).await?, "shop".into(), request)).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let all = world.backups().await?;
        let published = world.fakes.storages.published();
        if succeeded && all.is_empty() && published.is_empty() {
            return Ok(());
        }
        if !succeeded {
            return recycle_bin::choose_backup(app, &deleted_shop(app).await?).await.map(drop);
        }
        check_failed(format!("{all:?} and {published:?} are left"))
    }
}
