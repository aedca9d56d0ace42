//! Sharded clusters: the other modules' scenarios with shards, and scenarios that are specific to
//! shards.

use crate::loops::{
    backups::oldest,
    scenario::{Scenario, Shop, check_failed},
};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::{
        clusters::create_cluster::CreateCluster,
        nodes::shards::{convert::ConvertToShards, promote::PromoteInShard, reshard::Reshard},
        restores::restore_new::RestoreNew,
    },
    requests::{
        clusters::create,
        nodes::{self, shard_count},
        restores::{self, RestoreRequest},
    },
};
use mainstay_model::{OperationId, Result, backup::BackupKind};
use mainstay_operations::Operation;
use mainstay_testkit::fake_engine::shards::ARCHIVES;
use mainstay_world::{
    Ack, ControlPlane, World, call, cluster, cluster_request, project, set_pitr, start, test_actor,
    topology,
};
use std::sync::atomic::Ordering;

/// An error unless the cluster has so many shards, and of the scenario's own rows exactly these.
async fn check_shards(
    world: &World,
    app: &App,
    name: &str,
    shards: usize,
    own: &str,
) -> Result<()> {
    let topology = topology(app, name).await?;
    let mut rows = world.cluster_rows(&topology)?;
    rows.retain(|row| !row.starts_with('w'));
    rows.sort();
    match (topology.cluster.setup.shards.len(), rows.concat()) {
        (count, rows) if count == shards && rows == own => Ok(()),
        (count, rows) => {
            check_failed(format!("{name} has {count} shards with {rows}, not {shards} with {own}"))
        }
    }
}

/// The same scenario with two shards, and the rows that they have before it and after it.
pub struct Sharded<S>(pub S, pub [&'static str; 2]);

#[async_trait(?Send)]
impl<S: Scenario> Scenario for Sharded<S> {
    fn kind(&self) -> &'static str {
        self.0.kind()
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        control.shards.store(2, Ordering::Relaxed);
        self.0.prepare(world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        self.0.submit(app).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        self.0.kept_backup_kind()
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        self.0.may_lose(world, ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        check_shards(world, app, "shop", 2, self.1[usize::from(succeeded)]).await
    }
}

pub struct Create;

#[async_trait(?Send)]
impl Scenario for Create {
    fn kind(&self) -> &'static str {
        CreateCluster::KIND
    }
    async fn prepare(&self, _: &World, control: &ControlPlane) -> Result<()> {
        control.deploy("other", "memo", 0).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = dto::CreateCluster { shards: Some(2), ..cluster_request("shop", "memo", 1) };
        Ok(create::create(app, &test_actor(), &project(app).await?, request).await?.1)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        if succeeded { check_shards(world, app, "shop", 2, "").await } else { Ok(()) }
    }
}

/// From one number of shards to another. With 0, the cluster has none.
pub struct Set(pub Shop, pub u32, pub u32);

#[async_trait(?Send)]
impl Scenario for Set {
    fn kind(&self) -> &'static str {
        if self.1 == 0 { ConvertToShards::KIND } else { Reshard::KIND }
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        control.shards.store(self.1, Ordering::Relaxed);
        let (cluster, _) = self.0.open(world, control).await?;
        ["c", "d", "e", "f"].into_iter().try_for_each(|row| world.write(&cluster, row))
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = dto::SetShards { shards: self.2, confirm: Some("shop".into()) };
        start(shard_count::set_shards(call(app).await?, "shop".into(), request)).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::PreRestore)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        check_shards(world, app, "shop", if succeeded { self.2 } else { self.1 } as usize, "abcdef")
            .await
    }
}

/// The same change with point-in-time recovery, whose WAL chain must end before a slot moves.
pub struct Archived(pub Set);

#[async_trait(?Send)]
impl Scenario for Archived {
    fn kind(&self) -> &'static str {
        self.0.kind()
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        world.fakes.faults.switch(ARCHIVES, true);
        self.0.prepare(world, control).await?;
        let on = dto::SetPointInTime { on: true, ..Default::default() };
        let operation = set_pitr(&control.app, &cluster(&control.app, "shop").await?, &on).await?;
        control.await_success(&operation).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        self.0.submit(app).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        self.0.kept_backup_kind()
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = cluster(app, "shop").await?;
        let breaks = app.wal_archive_state(&shop.id).await?.unwrap_or_default().breaks;
        if shop.pitr.is_none() || succeeded && !breaks.iter().any(|b| b.sentence.contains("shards"))
        {
            return check_failed(format!("PITR is {:?}, with the breaks {breaks:?}", shop.pitr));
        }
        self.0.check(world, app, succeeded).await
    }
}

pub struct Promote(pub Shop);

#[async_trait(?Send)]
impl Scenario for Promote {
    fn kind(&self) -> &'static str {
        PromoteInShard::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        control.shards.store(2, Ordering::Relaxed);
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        nodes::promote(
            app,
            &test_actor(),
            &cluster(app, "shop").await?,
            "shop-2",
            false,
            Some("shop-2"),
        )
        .await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let leads = topology(app, "shop").await?.primaries().any(|node| node.name == "shop-2");
        if leads == succeeded {
            Ok(())
        } else {
            check_failed(format!("shop-2 is a primary: {leads}"))
        }
    }
}

/// A backup of two shards, into three.
pub struct RestoreAnew(pub Shop);

#[async_trait(?Send)]
impl Scenario for RestoreAnew {
    fn kind(&self) -> &'static str {
        RestoreNew::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        control.shards.store(2, Ordering::Relaxed);
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let project = project(app).await?.id;
        let backup = Some(oldest(app).await?.id.to_string());
        let request = RestoreRequest {
            backup,
            new: Some("copy".into()),
            shards: Some(3),
            ..RestoreRequest::default()
        };
        let hash = restores::plan(app, &project, &request).await?.hash;
        Ok(restores::run(app, &test_actor(), &project, &request, &hash).await?.1)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        if succeeded { check_shards(world, app, "copy", 3, "a").await } else { Ok(()) }
    }
}
