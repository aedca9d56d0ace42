//! Upgrades: no acknowledged write is lost, the old version can return with its data, and a
//! rehearsal changes nothing.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_control::{
    App,
    ops::{
        clusters::upgrade::{
            major::UpgradeCluster,
            minor::{self, UpdateCluster},
            rehearse::RehearseUpgrade,
            undo::UndoUpgrade,
        },
        submit,
    },
    plan::clusters::version_notes,
    requests::clusters::upgrades,
};
use mainstay_model::{Error, ErrorCode, OperationId, Result, backup::BackupKind};
use mainstay_operations::{ExecutionStatus, Operation};
use mainstay_store as store;
use mainstay_world::{Ack, ControlPlane, World, await_end, cluster, test_actor};

pub const OLD: &str = "3.1.4";
const NEW: &str = "4.0.1";

async fn upgrade(app: &App, to: Option<&str>) -> Result<OperationId> {
    let shop = cluster(app, "shop").await?;
    let planned = upgrades::plan(app, &shop, to).await?;
    upgrades::upgrade(app, &test_actor(), &shop, planned, true).await
}

async fn has_version(app: &App, wanted: &str) -> Result<()> {
    let found = cluster(app, "shop").await?.version;
    if found == wanted {
        Ok(())
    } else {
        check_failed(format!("it has version {found}, not {wanted}"))
    }
}

pub async fn set_version(app: &App, version: &str) -> Result<()> {
    let mut shop = cluster(app, "shop").await?;
    shop.version = version.into();
    let mut tx = app.store.begin_write().await?;
    store::clusters::update(&mut tx, &shop).await?;
    store::commit(tx).await
}

/// The data that the last upgrade or undo replaced.
async fn aside(world: &World, app: &App) -> Result<Vec<String>> {
    let old = cluster(app, "shop").await?.setup.previous_version;
    Ok(old.map(|old| world.rows_aside(&old.node, &old.label)).unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_to_the_same_version_names_a_newer_one() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    control.deploy("shop", "memo", 0).await.unwrap();
    let refusal = upgrade(&control.app, Some(OLD)).await.unwrap_err();
    assert!(refusal.code == "same_version", "{refusal}");
    assert!(refusal.message.contains(&format!("`--to {NEW}`")), "{refusal}");
    control.close().await;
}

#[derive(Clone)]
pub struct Upgrade(pub Shop);

#[async_trait(?Send)]
impl Scenario for Upgrade {
    fn kind(&self) -> &'static str {
        UpgradeCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        upgrade(app, Some("4")).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Scheduled)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        if !succeeded {
            return has_version(app, OLD).await;
        }
        has_version(app, NEW).await?;
        let kept = aside(world, app).await?;
        if kept.starts_with(&["a".into(), "b".into()]) {
            Ok(())
        } else {
            check_failed(format!("the old data is {kept:?}"))
        }
    }
}

#[derive(Clone)]
pub struct Undo(pub Shop);

#[async_trait(?Send)]
impl Scenario for Undo {
    fn kind(&self) -> &'static str {
        UndoUpgrade::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (shop, _) = self.0.open(world, control).await?;
        control.await_success(&upgrade(&control.app, Some(NEW)).await?).await?;
        world.write(&shop, "c")
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        upgrades::undo(app, &test_actor(), &cluster(app, "shop").await?).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Scheduled)
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        has_version(app, if succeeded { OLD } else { NEW }).await?;
        let kept = aside(world, app).await?;
        let has_the_newest = kept.contains(&"c".to_string());
        if has_the_newest == succeeded {
            Ok(())
        } else {
            check_failed(format!("kept aside is {kept:?}"))
        }
    }
}

#[derive(Clone)]
pub struct Rehearse(pub Shop);

#[async_trait(?Send)]
impl Scenario for Rehearse {
    fn kind(&self) -> &'static str {
        RehearseUpgrade::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let shop = cluster(app, "shop").await?;
        let planned = upgrades::plan(app, &shop, Some(NEW)).await?;
        upgrades::rehearse(app, &test_actor(), &shop, &planned, None).await
    }
    async fn check(&self, _: &World, app: &App, _: bool) -> Result<()> {
        has_version(app, OLD).await
    }
}

/// A package that was upgraded while the cluster ran.
#[derive(Clone)]
pub struct Update(pub Shop);

pub const GONE: &str = "3.1.2";

#[async_trait(?Send)]
impl Scenario for Update {
    fn kind(&self) -> &'static str {
        UpdateCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        set_version(&control.app, GONE).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let notes = version_notes::notes(
            &cluster(app, "shop").await?,
            &[OLD.into(), NEW.into()],
            app.now(),
        );
        assert!(notes.len() == 1, "{notes:?}");
        assert!(notes[0].ends_with("mainstay cluster upgrade shop"), "{notes:?}");
        upgrade(app, None).await
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        has_version(app, if succeeded { OLD } else { GONE }).await
    }
}

/// As between two builds: a failure returns the nodes to the old version.
#[derive(Clone)]
pub struct Patch(pub Shop);

#[async_trait(?Send)]
impl Scenario for Patch {
    fn kind(&self) -> &'static str {
        UpdateCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        Update(self.0).prepare(world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let shop = cluster(app, "shop").await?;
        let to = upgrades::plan(app, &shop, None).await?.to;
        let state = minor::State { goes_back: true, ..minor::State::new(app, &shop, to).await? };
        let subject = Some(submit::subject(&shop));
        app.runner
            .submit(submit::submission::<UpdateCluster>(
                &state,
                subject,
                UpdateCluster::LOCK,
                &test_actor().name,
            )?)
            .await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Promotion)
    }
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        has_version(app, if succeeded { OLD } else { GONE }).await?;
        cluster(app, "shop")
            .await?
            .setup
            .rolling_update
            .map_or(Ok(()), |update| check_failed(format!("{update:?} is left")))
    }
}

const PAIR: Shop = Shop { engine: "memo", replicas: 1 };

#[tokio::test]
async fn backups_go_on_while_an_upgrade_is_rehearsed() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let (shop, _) = PAIR.open(&world, &control).await.unwrap();
    world.fakes.faults.hold("engine.convert");
    let id = upgrade(&control.app, Some(NEW)).await.unwrap();
    world.fakes.faults.reached("engine.convert").await;
    control.back_up(&shop).await.unwrap();
    assert!(
        control.app.runner.lock_holder(shop.id.as_str()).await.unwrap().is_none(),
        "nobody is kept waiting"
    );
    assert_eq!(upgrade(&control.app, Some(NEW)).await.unwrap_err().code, "operation_in_progress");
    world.fakes.faults.release("engine.convert");
    control.await_success(&id).await.unwrap();
    has_version(&control.app, NEW).await.unwrap();
    control.close().await;
}

#[tokio::test]
async fn an_upgrade_that_is_abandoned_after_clients_returned_can_be_undone() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    PAIR.open(&world, &control).await.unwrap();
    world.fakes.faults.fail(
        "engine.join",
        3,
        Error::failed(ErrorCode::NoCopy, "the replica cannot be rebuilt"),
    );
    let id = upgrade(&control.app, Some(NEW)).await.unwrap();
    assert_eq!(await_end(&control.app.runner, &id).await.unwrap().status, ExecutionStatus::Stuck);
    control.app.runner.abandon(&id, "somebody").await.unwrap();
    let shop = cluster(&control.app, "shop").await.unwrap();
    assert_eq!((shop.phase, shop.version.as_str()), (None, NEW));
    assert_eq!(aside(&world, &control.app).await.unwrap(), ["a", "b"]);
    upgrades::plan_undo(&control.app, &shop).await.unwrap();
    control.close().await;
}
