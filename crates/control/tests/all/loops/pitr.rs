//! Point-in-time recovery: enabling and disabling WAL archiving, restoring to a point in time, and
//! expiring the archive.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::{
        backups::set_pitr::SetPitr,
        restores::{restore_in_place::RestoreInPlace, restore_new::RestoreNew},
    },
    requests::{
        backups::pitr,
        clusters::{self, create},
        restores::{self, RestoreRequest},
        storages::{self, NewStorage},
    },
    services::storages::repositories,
    tasks::backups::archive_wal,
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{Error, OperationId, Result, Time, backup::BackupKind};
use mainstay_operations::Operation;
use mainstay_rpc::verbs::DeleteSnapshots;
use mainstay_store as store;
use mainstay_world::{
    Ack, ControlPlane, World, cluster, cluster_request, project, set_pitr, test_actor, topology,
};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

fn switched(on: bool) -> dto::SetPointInTime {
    dto::SetPointInTime { on, ..dto::SetPointInTime::default() }
}

/// Whether anything on the host keeps the log of the shop.
async fn is_kept(world: &World, app: &App) -> Result<bool> {
    let shop = cluster(app, "shop").await?;
    Ok(world.fakes.data_dir().join("logs").join(shop.id.as_str()).exists())
}

#[derive(Clone)]
pub struct On(pub Shop);

#[async_trait(?Send)]
impl Scenario for On {
    fn kind(&self) -> &'static str {
        SetPitr::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        set_pitr(app, &cluster(app, "shop").await?, &switched(true)).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Scheduled)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let kept = is_kept(world, app).await?;
        let wanted = cluster(app, "shop").await?.pitr.is_some();
        if (kept, wanted) != (succeeded, succeeded) {
            return check_failed(format!("succeeded {succeeded}, wanted {wanted}, kept {kept}"));
        }
        let base =
            world.backups().await?.iter().any(|b| b.kind == BackupKind::Scheduled && b.is_good());
        if succeeded && !base { check_failed("no window can begin") } else { Ok(()) }
    }
}

/// A creation that ends with the first backup and an open recovery window.
#[derive(Clone)]
pub struct CreateProtected(pub Shop);

fn protected_request(engine: &str) -> dto::CreateCluster {
    dto::CreateCluster {
        point_in_time: Some(switched(true)),
        first_backup: Some(true),
        ..cluster_request("shop", engine, 0)
    }
}

#[async_trait(?Send)]
impl Scenario for CreateProtected {
    fn kind(&self) -> &'static str {
        mainstay_control::ops::clusters::create_cluster::CreateCluster::KIND
    }
    async fn prepare(&self, _: &World, control: &ControlPlane) -> Result<()> {
        control.deploy("other", self.0.engine, 0).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let request = protected_request(self.0.engine);
        Ok(create::create(app, &test_actor(), &project(app).await?, request).await?.1)
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::Scheduled)
    }
    /// A fault in the backup does not fail the creation. The backup must then be due.
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let is_protected = match cluster(app, "shop").await {
            Ok(shop) => {
                pitr::view(app, &shop).await?.window().is_some()
                    || app.stored_value(&format!("first_backup_due/{}", shop.id)).await?.is_some()
            }
            Err(_) => false,
        };
        if is_protected != succeeded {
            return check_failed(format!("succeeded {succeeded}, protected {is_protected}"));
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_first_backup_that_fails_keeps_the_cluster_and_is_made_later() {
    let world = World::new().await.unwrap();
    world.protects_by_default.store(true, std::sync::atomic::Ordering::Relaxed);
    let control = world.start_control().await.unwrap();
    let away = Error::unavailable("away".into(), "it does not answer");
    world.fakes.faults.fail("storage.put", 99, away);
    let shop = control.deploy("shop", "memo", 0).await.unwrap();
    assert_eq!(control.app.last_good_backup(&shop.id).await.unwrap(), None);
    world.fakes.faults.clear();
    mainstay_testkit::eventually("the task has made the backup", async || {
        control.run_task("first_backups").await.unwrap();
        control.app.last_good_backup(&shop.id).await.unwrap().is_some()
    })
    .await;
}

#[derive(Clone)]
pub struct Off(pub Shop);

#[async_trait(?Send)]
impl Scenario for Off {
    fn kind(&self) -> &'static str {
        SetPitr::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        let shop = cluster(&control.app, "shop").await?;
        control
            .await_success(&set_pitr(&control.app, &shop, &switched(true)).await?)
            .await
            .map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        set_pitr(app, &cluster(app, "shop").await?, &switched(false)).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let wanted = cluster(app, "shop").await?.pitr.is_some();
        // Undone, it is taken up again by the task that sees to it, on the same line.
        let kept = is_kept(world, app).await?;
        if wanted == succeeded || (succeeded && kept) {
            return check_failed(format!("succeeded {succeeded}, wanted {wanted}, kept {kept}"));
        }
        Ok(())
    }
}

/// A moment between two rows, in place or as a new cluster.
#[derive(Clone)]
pub struct Moment(pub Shop, pub bool, pub Arc<Mutex<Option<Time>>>);

impl Moment {
    pub fn in_place(shop: Shop) -> Moment {
        Moment(shop, true, Arc::default())
    }
    pub fn new_cluster(shop: Shop) -> Moment {
        Moment(shop, false, Arc::default())
    }
    fn moment(&self) -> Time {
        self.2.lock().unwrap().expect("it was prepared")
    }
}

/// Looks until the log is stored up to now.
pub async fn stored(app: &Arc<App>) -> Result<()> {
    let now = app.now();
    for _ in 0..500 {
        archive_wal::all(app).await?;
        let view = pitr::view(app, &cluster(app, "shop").await?).await?;
        if view.window().is_some_and(|w| w.to >= now) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Err(Error::timed_out("the log is not stored"))
}

#[async_trait(?Send)]
impl Scenario for Moment {
    fn kind(&self) -> &'static str {
        if self.1 { RestoreInPlace::KIND } else { RestoreNew::KIND }
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (shop, _) = self.0.open(world, control).await?;
        control.await_success(&set_pitr(&control.app, &shop, &switched(true)).await?).await?;
        world.write(&shop, "c")?;
        stored(&control.app).await?;
        *self.2.lock().unwrap() = Some(control.app.now());
        tokio::time::sleep(Duration::from_millis(2)).await;
        world.write(&shop, "d")?;
        stored(&control.app).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let named = (self.1.then(|| "shop".to_string()), (!self.1).then(|| "copy".to_string()));
        let until = Some(self.moment().to_string());
        let request = RestoreRequest {
            until,
            from_cluster: Some("shop".into()),
            confirm: named.0.clone(),
            to: named.0,
            new: named.1,
            ..RestoreRequest::default()
        };
        let project = project(app).await?.id;
        let hash = restores::plan(app, &project, &request).await?.hash;
        Ok(restores::run(app, &test_actor(), &project, &request, &hash).await?.1)
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        self.1.then_some(BackupKind::PreRestore)
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        self.1 && !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let name = if self.1 { "shop" } else { "copy" };
        let target = match topology(app, name).await {
            Ok(target) => target,
            Err(_) if !self.1 && !succeeded => return Ok(()),
            Err(e) => return Err(e),
        };
        let rows = world.rows(&target.primary()?.id);
        let own: Vec<&str> =
            rows.iter().map(String::as_str).filter(|r| ["a", "b", "c", "d"].contains(r)).collect();
        let wanted: &[&str] = if succeeded { &["a", "b", "c"] } else { &["a", "b", "c", "d"] };
        if own == wanted {
            Ok(())
        } else {
            check_failed(format!("succeeded {succeeded}: {rows:?}"))
        }
    }
}

fn request(until: Option<Time>, to: &str) -> RestoreRequest {
    RestoreRequest {
        until: until.map(|t| t.to_string()),
        to: Some(to.into()),
        ..RestoreRequest::default()
    }
}

/// A shop whose log is kept, with a row before and one after the moment.
pub async fn shop_with_a_moment(world: &World) -> (ControlPlane, Time) {
    let control = world.start_control().await.unwrap();
    let moment = Moment::in_place(Shop { engine: "ledger", replicas: 0 });
    moment.prepare(world, &control).await.unwrap();
    let until = moment.moment();
    (control, until)
}

#[tokio::test]
async fn a_plan_says_what_there_is_and_refuses_what_there_is_not() {
    let world = World::new().await.unwrap();
    let (control, until) = shop_with_a_moment(&world).await;
    let project = project(&control.app).await.unwrap().id;
    let plan = async |until: Time| {
        restores::plan(&control.app, &project, &request(Some(until), "shop")).await
    };
    let planned = plan(until).await.unwrap().plan;
    let window = planned.window.unwrap();
    assert!(planned.until == Some(until), "{planned:?}");
    assert!(window.from < until, "{planned:?}");
    assert!(until < window.to, "{planned:?}");
    assert!(planned.gaps.is_empty(), "{planned:?}");
    assert_eq!(planned.recovery_point, until);
    for (moment, code) in [
        (control.app.now().plus_days(1), "until_in_future"),
        (window.from.plus_seconds(-60), "until_before_window"),
    ] {
        let e = plan(moment).await.unwrap_err();
        assert_eq!(
            (e.kind, e.code.as_str(), e.field.as_deref()),
            (mainstay_model::ErrorKind::Invalid, code, Some("until")),
            "{e}"
        );
    }
    let nothing = restores::plan(&control.app, &project, &request(None, "shop")).await.unwrap_err();
    assert_eq!(nothing.field.as_deref(), Some("backup"));
    // Another engine's log is not kept, and that is said before anything is done.
    control.deploy("notes", "memo", 0).await.unwrap();
    let e = set_pitr(&control.app, &cluster(&control.app, "notes").await.unwrap(), &switched(true))
        .await
        .unwrap_err();
    assert_eq!(e.code, "no_point_in_time");
    control.close().await;
}

/// A storage that is away is no reason to have no cluster; archiving begins when it is back.
#[tokio::test]
async fn a_cluster_is_created_with_its_log_while_the_storage_is_away() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let new = |engine: &str| dto::CreateCluster {
        point_in_time: Some(switched(true)),
        ..cluster_request("shop", engine, 0)
    };
    let project = project(&control.app).await.unwrap();
    let e = create::create(&control.app, &test_actor(), &project, new("memo")).await.unwrap_err();
    assert_eq!(e.code, "no_point_in_time");
    world.fakes.faults.fail(
        "storage.put",
        9,
        Error::unavailable("away".into(), "it does not answer"),
    );
    let (_, creation) =
        create::create(&control.app, &test_actor(), &project, new("ledger")).await.unwrap();
    control.await_success(&creation).await.unwrap();
    let shop = cluster(&control.app, "shop").await.unwrap();
    world.write(&shop, "a").unwrap();
    let trouble = async || pitr::view(&control.app, &shop).await.unwrap().storages[0].error.clone();
    for _ in 0..500 {
        archive_wal::all(&control.app).await.unwrap();
        if trouble().await.is_some() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(trouble().await.unwrap().contains("it does not answer"));
    stored(&control.app).await.unwrap();
    assert_eq!(trouble().await, None);
    control.close().await;
}

#[tokio::test]
async fn missing_log_is_named_before_anything_is_done() {
    let world = World::new().await.unwrap();
    let (control, until) = shop_with_a_moment(&world).await;
    let shop = cluster(&control.app, "shop").await.unwrap();
    let parts =
        store::wal::parts(&mut control.app.store.read().await.unwrap(), &shop.id).await.unwrap();
    let repository =
        repositories::repository(&control.app, &shop, &parts[0].storage).await.unwrap();
    let snapshots = parts.iter().map(|p| p.snapshot.clone()).collect();
    control.app.agent.call(&DeleteSnapshots { repository, snapshots, prune: false }).await.unwrap();
    let project = project(&control.app).await.unwrap().id;
    let e =
        restores::plan(&control.app, &project, &request(Some(until), "shop")).await.unwrap_err();
    assert_eq!(
        (e.code.as_str(), e.message.contains(parts[0].id.as_str())),
        ("log_missing", true),
        "{e}"
    );
    control.close().await;
}

#[tokio::test]
async fn log_goes_with_the_backup_it_goes_on_from_and_not_before() {
    let world = World::new().await.unwrap();
    let (control, _) = shop_with_a_moment(&world).await;
    let shop = cluster(&control.app, "shop").await.unwrap();
    let count = async || {
        store::wal::parts(&mut control.app.store.read().await.unwrap(), &shop.id)
            .await
            .unwrap()
            .len()
    };
    let before = count().await;
    assert_eq!(pitr::delete_expired_wal(&control.app, &shop).await.unwrap(), 0);
    // A part from before every backup there is.
    let mut tx = control.app.store.begin_write().await.unwrap();
    let mut old = store::wal::parts(&mut tx, &shop.id).await.unwrap().remove(0);
    (old.id, old.snapshot, old.until) =
        (mainstay_model::BackupId::new(), "gone already".into(), Time(1));
    // An upload that is still under way would move the time of a part of the present line.
    old.chain_id = "earlier".into();
    store::wal::put_part(&mut tx, &old).await.unwrap();
    store::commit(tx).await.unwrap();
    assert_eq!(
        (
            count().await,
            pitr::delete_expired_wal(&control.app, &shop).await.unwrap(),
            count().await
        ),
        (before + 1, 1, before)
    );
    control.close().await;
}

/// The log grows there as everywhere; what has a newer form stays.
#[tokio::test]
async fn log_goes_on_where_nobody_may_delete() {
    let world = World::new().await.unwrap();
    let (control, _) = shop_with_a_moment(&world).await;
    let shop = cluster(&control.app, "shop").await.unwrap();
    world.fakes.faults.switch("storage.append_only.local", true);
    for row in ["e", "f", "g"] {
        world.write(&shop, row).unwrap();
        stored(&control.app).await.unwrap();
    }
    let view = pitr::view(&control.app, &shop).await.unwrap();
    assert!(view.storages.iter().all(|p| p.error.is_none()), "{view:?}");
    assert!(view.gaps().is_empty(), "{view:?}");
    let mut conn = control.app.store.read().await.unwrap();
    let left = store::undeletable_objects::of_cluster(&mut conn, &shop.id).await.unwrap();
    let archive = store::wal::archive_state(&mut conn, &shop.id).await.unwrap().unwrap();
    let waiting: usize = archive.storages.values().map(|p| p.garbage.len()).sum();
    assert!(!left.is_empty(), "{left:?} {archive:?}");
    assert!(waiting <= 1, "{left:?} {archive:?}");
    control.close().await;
}

/// Nor does a storage that does not answer to that.
#[tokio::test]
async fn what_cannot_be_removed_now_is_removed_with_the_next_part() {
    let world = World::new().await.unwrap();
    let (control, _) = shop_with_a_moment(&world).await;
    let shop = cluster(&control.app, "shop").await.unwrap();
    world.fakes.faults.fail(
        "storage.delete",
        1,
        Error::unavailable("away".into(), "it does not answer"),
    );
    for row in ["e", "f", "g"] {
        world.write(&shop, row).unwrap();
        stored(&control.app).await.unwrap();
    }
    assert!(
        pitr::view(&control.app, &shop).await.unwrap().storages.iter().all(|p| p.error.is_none())
    );
    let mut conn = control.app.store.read().await.unwrap();
    let archive = store::wal::archive_state(&mut conn, &shop.id).await.unwrap().unwrap();
    assert!(archive.storages.values().all(|p| p.garbage.len() <= 1), "{archive:?}");
    assert!(store::undeletable_objects::of_cluster(&mut conn, &shop.id).await.unwrap().is_empty());
    control.close().await;
}

/// A storage with log in it is in use, also when the log goes elsewhere by now. One that is gone
/// all the same holds up no deletion.
#[tokio::test]
async fn a_storage_stays_while_a_log_needs_it() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    Shop { engine: "ledger", replicas: 0 }.open(&world, &control).await.unwrap();
    let project = project(&control.app).await.unwrap().id;
    let place = StorageLocation::Local { path: "/srv/far".into() };
    let new = NewStorage {
        name: "far".into(),
        place,
        region: None,
        secret: None,
        limits: Default::default(),
        offsite: None,
    };
    let (far, _) = storages::add(&control.app, &project, new).await.unwrap();
    let to = async |name: &str| {
        let wanted = dto::SetPointInTime { storages: vec![name.into()], ..switched(true) };
        let shop = cluster(&control.app, "shop").await.unwrap();
        control
            .await_success(&set_pitr(&control.app, &shop, &wanted).await.unwrap())
            .await
            .unwrap();
        archive_wal::all(&control.app).await.unwrap();
        stored(&control.app).await.unwrap();
    };
    let refused = async || storages::remove(&control.app, &far).await.unwrap_err();
    to("far").await;
    // The backup a window begins with is in it as well; without that the log alone is reason
    // enough.
    let mut tx = control.app.store.begin_write().await.unwrap();
    let all = world.backups().await.unwrap();
    for mut backup in all.into_iter().filter(|b| b.copies.iter().any(|c| c.storage == far.id)) {
        backup
            .copies
            .iter_mut()
            .for_each(|c| c.status = mainstay_model::backup::BackupStatus::Failed);
        store::backups::update(&mut tx, &backup).await.unwrap();
    }
    store::commit(tx).await.unwrap();
    let e = refused().await;
    assert!(e.code == "storage_in_use", "{e}");
    assert!(e.message.contains("the WAL archive of cluster shop is stored in"), "{e}");
    to("local").await;
    let e = refused().await;
    assert!(e.code == "storage_in_use", "{e}");
    assert!(e.message.contains("has parts of the WAL archive"), "{e}");

    let mut tx = control.app.store.begin_write().await.unwrap();
    store::storages::delete(&mut tx, &far.id).await.unwrap();
    store::commit(tx).await.unwrap();
    let how = clusters::Deletion {
        confirm: Some("shop".into()),
        skip_final_backup: true,
        delete_backups: true,
        ..Default::default()
    };
    let shop = cluster(&control.app, "shop").await.unwrap();
    control
        .await_success(&clusters::delete(&control.app, &test_actor(), &shop, how).await.unwrap())
        .await
        .unwrap();
    control.close().await;
}
