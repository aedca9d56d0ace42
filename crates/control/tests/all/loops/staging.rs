//! Copies of a cluster for tests.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_control::{
    App,
    ops::restores::{
        fresh_backup::{CopyLatest, RefreshLatest},
        restore_in_place::RestoreInPlace,
    },
    plan::clusters::version_notes,
    requests::{
        backups,
        clusters::{
            test_copies::{self, NewCopy},
            upgrades,
        },
        restores::{self, RestoreRequest},
    },
    tasks,
};
use mainstay_model::{ClusterId, OperationId, Result, backup::BackupKind, cluster::Cluster};
use mainstay_operations::Operation;
use mainstay_store as store;
use mainstay_world::{Ack, ControlPlane, World, cluster, test_actor};

async fn copy(control: &ControlPlane, shop: &Cluster, name: &str, script: &str) -> Result<Cluster> {
    let new = NewCopy {
        name: name.into(),
        script: Some(script.into()),
        refresh: Some("daily".into()),
        ..NewCopy::default()
    };
    let (_, operation) = test_copies::create(&control.app, &test_actor(), shop, &new).await?;
    control.await_success(&operation).await?;
    cluster(&control.app, name).await
}

async fn rows(world: &World, app: &App, name: &str) -> Vec<String> {
    world.rows(&cluster(app, name).await.unwrap().primary.unwrap())
}

#[tokio::test]
async fn a_copy_is_changed_before_anybody_connects_and_with_each_refresh() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    world.write(&shop, "a").unwrap();
    control.back_up(&shop).await.unwrap();

    let made = copy(&control, &shop, "staging", "masked").await.unwrap();
    assert_eq!(rows(&world, &control.app, "staging").await, ["a", "masked"]);
    assert!(made.setup.copy.as_ref().is_some_and(|copy| copy.next_at > Some(control.app.now())));
    let error = copy(&control, &shop, "never", "?").await.unwrap_err();
    assert!(error.message.contains("what is that?"), "{error:?}");
    assert!(
        cluster(&control.app, "never").await.is_err(),
        "a copy whose script failed is not there"
    );

    world.write(&shop, "b").unwrap();
    control.back_up(&shop).await.unwrap();
    world.write(&made, "of a tester").unwrap();
    control
        .await_success(&test_copies::refresh(&control.app, &test_actor(), &made).await.unwrap())
        .await
        .unwrap();
    assert_eq!(rows(&world, &control.app, "staging").await, ["a", "b", "masked"]);
    let refreshed = cluster(&control.app, "staging").await.unwrap();
    assert_eq!(
        (&refreshed.read_write, &refreshed.allow_list),
        (&made.read_write, &made.allow_list)
    );

    assert_eq!(
        test_copies::refresh(&control.app, &test_actor(), &shop).await.unwrap_err().code,
        "no_copy"
    );
    let off =
        test_copies::set_refresh(&control.app, &made, "off").await.unwrap().setup.copy.unwrap();
    assert_eq!((off.refresh, off.next_at), (None, None));
    control.close().await;
}

#[tokio::test]
async fn a_copy_that_cannot_be_refreshed_says_why() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    control.back_up(&shop).await.unwrap();
    let mut made = copy(&control, &shop, "staging", "masked").await.unwrap();
    let of = made.setup.copy.as_mut().unwrap();
    (of.source, of.next_at) = (ClusterId::new(), Some(control.app.now()));
    let mut tx = control.app.store.begin_write().await.unwrap();
    store::clusters::update(&mut tx, &made).await.unwrap();
    store::commit(tx).await.unwrap();

    tasks::clusters::refresh_copies::all(&control.app).await.unwrap();
    let stale = cluster(&control.app, "staging").await.unwrap();
    let notes = version_notes::notes(&stale, &[], control.app.now());
    assert!(notes.iter().any(|note| note.contains("was not replaced")), "{notes:?}");
    control.close().await;
}

/// The source has a newer major version than its copy.
#[derive(Clone)]
pub struct RefreshUpgraded(pub Shop);

#[async_trait(?Send)]
impl Scenario for RefreshUpgraded {
    fn kind(&self) -> &'static str {
        RestoreInPlace::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (shop, _) = self.0.open(world, control).await?;
        copy(control, &shop, "staging", "masked").await?;
        let planned = upgrades::plan(&control.app, &shop, Some("4")).await?;
        control
            .await_success(
                &upgrades::upgrade(&control.app, &test_actor(), &shop, planned, false).await?,
            )
            .await?;
        // The first backup of a new version counts after its restore test.
        let all =
            store::backups::of_cluster(&mut *control.app.store.read().await?, &shop.id).await?;
        let first = all.iter().find(|backup| backup.engine_version != shop.version).unwrap();
        control
            .await_success(&backups::start_restore_test(&control.app, &test_actor(), first).await?)
            .await
            .map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        test_copies::refresh(app, &test_actor(), &cluster(app, "staging").await?).await
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let version = cluster(app, "staging").await?.version;
        let rows = rows(world, app, "staging").await;
        let is_new = (version.starts_with('4'), rows.contains(&"b".to_string()));
        if is_new == (succeeded, succeeded) {
            Ok(())
        } else {
            check_failed(format!("version {version} has {rows:?}"))
        }
    }
}

async fn copy_latest(app: &App) -> Result<OperationId> {
    let new = NewCopy {
        name: "staging".into(),
        latest: true,
        script: Some("masked".into()),
        ..NewCopy::default()
    };
    Ok(test_copies::create(app, &test_actor(), &cluster(app, "shop").await?, &new).await?.1)
}

/// The source has the row `c`, which is in no backup.
#[derive(Clone, PartialEq)]
pub enum Latest {
    Copy,
    Refresh,
}

#[async_trait(?Send)]
impl Scenario for Latest {
    fn kind(&self) -> &'static str {
        match self {
            Latest::Copy => CopyLatest::KIND,
            Latest::Refresh => RefreshLatest::KIND,
        }
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (shop, backup) = crate::loops::LEDGER.open(world, control).await?;
        if *self == Latest::Refresh {
            control.await_success(&copy_latest(&control.app).await?).await?;
            // Writes to the replaced data are recognized by their timeline, so the source needs a
            // new one.
            let to = Some("shop".to_string());
            let request = RestoreRequest {
                backup: Some(backup.id.to_string()),
                confirm: to.clone(),
                to,
                ..RestoreRequest::default()
            };
            let hash = restores::plan(&control.app, &shop.project, &request).await?.hash;
            control
                .await_success(
                    &restores::run(&control.app, &test_actor(), &shop.project, &request, &hash)
                        .await?
                        .1,
                )
                .await?;
        }
        world.write(&shop, "c")?;
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        match self {
            Latest::Copy => copy_latest(app).await,
            Latest::Refresh => {
                test_copies::refresh(app, &test_actor(), &cluster(app, "staging").await?).await
            }
        }
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Scheduled)
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        *self == Latest::Refresh && !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        if *self == Latest::Copy && !succeeded {
            return if cluster(app, "staging").await.is_err() {
                Ok(())
            } else {
                check_failed("a copy that failed is there")
            };
        }
        let rows = rows(world, app, "staging").await;
        let has = |wanted: &str| rows.iter().any(|row| row == wanted);
        if has("a") && has("masked") && has("c") == succeeded {
            Ok(())
        } else {
            check_failed(format!("the copy has {rows:?}"))
        }
    }
}
