//! Creating, attaching, stopping, starting, restarting and deleting a cluster.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::clusters::{
        attach::AttachCluster,
        create_cluster::CreateCluster,
        delete::cluster::DeleteCluster,
        start_stop::{restart::RestartCluster, start::StartCluster, stop::StopCluster},
    },
    requests::{
        backups,
        clusters::{self, Deletion, attach, create},
    },
};
use mainstay_model::{OperationId, Result, backup::BackupKind};
use mainstay_operations::Operation;
use mainstay_testkit::fake_engine::attached::ATTACHED;
use mainstay_world::{
    ControlPlane, World, allow_only, call, change_password, cluster, cluster_request, kept_backup,
    project, start, test_actor,
};

pub struct Attach;

#[async_trait(?Send)]
impl Scenario for Attach {
    fn kind(&self) -> &'static str {
        AttachCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        world.fakes.faults.switch(ATTACHED, true);
        control.deploy("other", "ledger", 0).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = dto::AttachCluster {
            name: "shop".into(),
            engine: "memo".into(),
            settings: Default::default(),
            user: None,
            password: None,
            schedule: None,
        };
        start(attach::attach_cluster(call(app).await?, request)).await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        if cluster(app, "shop").await.is_ok_and(|shop| shop.setup.attached) != succeeded {
            return check_failed("its row is there if and only if it succeeded");
        }
        Ok(())
    }
}

#[derive(Clone)]
pub struct Create(pub Shop);

#[async_trait(?Send)]
impl Scenario for Create {
    fn kind(&self) -> &'static str {
        CreateCluster::KIND
    }
    /// Beside another one, which must not notice.
    async fn prepare(&self, _: &World, control: &ControlPlane) -> Result<()> {
        control.deploy("other", self.0.engine, 0).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        Ok(create::create(
            app,
            &test_actor(),
            &project(app).await?,
            cluster_request("shop", self.0.engine, self.0.replicas),
        )
        .await?
        .1)
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        if cluster(app, "shop").await.is_ok() != succeeded {
            return check_failed("its row is there if and only if it succeeded");
        }
        Ok(())
    }
}

/// What a cluster is before.
#[derive(Clone, Copy, PartialEq)]
pub enum State {
    Running,
    Stopped,
}

async fn prepare(shop: Shop, state: State, world: &World, control: &ControlPlane) -> Result<()> {
    match state {
        State::Running => shop.open(world, control).await.map(drop),
        State::Stopped => shop.close(world, control).await,
    }
}

#[derive(Clone)]
pub struct Stop(pub Shop, pub State);

#[async_trait(?Send)]
impl Scenario for Stop {
    fn kind(&self) -> &'static str {
        StopCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        prepare(self.0, self.1, world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        clusters::stop(app, &test_actor(), &cluster(app, "shop").await?).await
    }
}

#[derive(Clone)]
pub struct Start(pub Shop, pub State);

#[async_trait(?Send)]
impl Scenario for Start {
    fn kind(&self) -> &'static str {
        StartCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        prepare(self.0, self.1, world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        clusters::start(app, &test_actor(), &cluster(app, "shop").await?).await
    }
}

#[derive(Clone)]
pub struct Restart(pub Shop);

#[async_trait(?Send)]
impl Scenario for Restart {
    fn kind(&self) -> &'static str {
        RestartCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        clusters::restart(app, &test_actor(), &cluster(app, "shop").await?).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Promotion)
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Backups {
    /// A final backup is taken, and all backups are kept.
    Final,
    /// A final backup is taken, and the earlier ones are deleted.
    OnlyFinal,
    Kept,
    GivenUp,
}

#[derive(Clone)]
pub struct Delete(pub Shop, pub State, pub Backups);

#[async_trait(?Send)]
impl Scenario for Delete {
    fn kind(&self) -> &'static str {
        DeleteCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        world.clients.bypass_endpoint();
        prepare(self.0, self.1, world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let how = Deletion {
            skip_final_backup: !matches!(self.2, Backups::Final | Backups::OnlyFinal),
            delete_backups: matches!(self.2, Backups::GivenUp | Backups::OnlyFinal),
            confirm: Some("shop".into()),
            ..Deletion::default()
        };
        clusters::delete(app, &test_actor(), &cluster(app, "shop").await?, how).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        matches!(self.2, Backups::Final | Backups::OnlyFinal).then_some(BackupKind::Final)
    }
    async fn check(&self, world: &World, _: &App, succeeded: bool) -> Result<()> {
        let all = world.backups().await?;
        let good = all.iter().filter(|b| b.is_good()).count();
        let wanted = match self.2 {
            _ if !succeeded => 1,
            Backups::Final => 2,
            Backups::Kept | Backups::OnlyFinal => 1,
            Backups::GivenUp => 0,
        };
        let published = world.fakes.storages.published();
        if good < wanted
            || self.2 == Backups::GivenUp && succeeded && !(all.is_empty() && published.is_empty())
        {
            return check_failed(format!("{good} good backups of {all:?}, and {published:?}"));
        }
        if self.2 == Backups::OnlyFinal && succeeded && published.len() != 1 {
            return check_failed(format!("{published:?} are left beside the final backup"));
        }
        let Some(last) = all.iter().find(|b| b.kind == BackupKind::Final && b.is_good()) else {
            return Ok(());
        };
        let held = world.rows_in(last);
        let taken = ["a".to_string(), "b".into()]
            .into_iter()
            .chain(world.clients.acks(&last.cluster).into_iter().map(|a| a.row));
        let taken: Vec<String> = taken.collect();
        // After a deletion that was undone, clients go on.
        let good =
            if succeeded { taken == held } else { held.len() >= 2 && taken.starts_with(&held) };
        if good {
            Ok(())
        } else {
            check_failed(format!("the final backup holds {held:?}, acknowledged were {taken:?}"))
        }
    }
}

/// There is nothing to wait for, and a way out.
#[tokio::test(flavor = "multi_thread")]
async fn no_final_backup_is_begun_without_data() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let shop = control.deploy("shop", "memo", 0).await.unwrap();
    world.kill_agent().await;
    std::fs::remove_dir_all(world.fakes.data_dir().join("agent/nodes")).unwrap();
    world.start_agent().await.unwrap();
    let how = Deletion { confirm: Some("shop".into()), ..Deletion::default() };
    let refused = clusters::delete(&control.app, &test_actor(), &shop, how).await.unwrap_err();
    assert!(refused.code == "no_final_backup", "{refused:?}");
    assert!(refused.message.contains("--skip-final-backup"), "{refused:?}");
    control.close().await;
}

/// Somebody can be locked out at any time, also during the nightly backup.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_keeps_out_only_what_would_disturb_it() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let shop = control.deploy("shop", "memo", 0).await.unwrap();
    let app = &control.app;
    let by = test_actor();
    world.fakes.faults.hold("engine.capture");
    let (_, backup) = backups::create(app, &by, &shop, kept_backup()).await.unwrap();
    world.fakes.faults.reached("engine.capture").await;
    let list = &["127.0.0.0/8"];
    control.await_success(&allow_only(app, &shop, list).await.unwrap()).await.unwrap();
    control.await_success(&change_password(app, &shop).await.unwrap()).await.unwrap();
    assert_eq!(clusters::stop(app, &by, &shop).await.unwrap_err().code, "operation_in_progress");
    world.fakes.faults.release("engine.capture");
    control.await_success(&backup).await.unwrap();
    control.close().await;
}
