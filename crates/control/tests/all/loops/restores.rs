//! Restores to a new cluster and in place, and their undo. The result is exactly the backup's data,
//! and the previous data is not lost.

use crate::loops::{
    backups::oldest,
    scenario::{Scenario, Shop, check_failed},
};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::restores::{
        recover_cluster::RecoverCluster, restore_delta::DeltaRestore,
        restore_in_place::RestoreInPlace, restore_new::RestoreNew, undo_restore::UndoRestore,
    },
    requests::{
        backups, clusters,
        people::projects,
        restores::{self, RestoreRequest, recovery, recycle_bin},
    },
    services::storages,
};
use mainstay_model::{
    Error, ErrorKind, NodeId, OperationId, Result, backup::BackupKind, cluster::DesiredState,
    restore::Restore,
};
use mainstay_operations::Operation;
use mainstay_store::{Paging, restores::RestoreFilter};
use mainstay_world::{Ack, ControlPlane, World, call, project, start, test_actor, topology};

async fn request(app: &App, request: RestoreRequest) -> Result<OperationId> {
    let project = project(app).await?.id;
    let request = RestoreRequest { backup: Some(oldest(app).await?.id.to_string()), ..request };
    let hash = restores::plan(app, &project, &request).await?.hash;
    Ok(restores::run(app, &test_actor(), &project, &request, &hash).await?.1)
}

fn into(name: &str) -> RestoreRequest {
    RestoreRequest {
        to: Some(name.into()),
        confirm: Some(name.into()),
        ..RestoreRequest::default()
    }
}

async fn latest(app: &App) -> Result<Option<Restore>> {
    Ok(restores::list(app, &RestoreFilter::default(), &Paging::new(None, None)?)
        .await?
        .items
        .into_iter()
        .next())
}

/// The rows below `begin` in `rows` are those that clients wrote to this very database.
fn has_exactly(rows: &[String], begin: &[&str], acks: impl Iterator<Item = Ack>) -> bool {
    let wanted: Vec<String> =
        begin.iter().map(|r| r.to_string()).chain(acks.map(|a| a.row)).collect();
    rows == wanted
}

/// A cluster's own backup, or another's.
#[derive(Clone)]
pub struct InPlace(pub Shop, pub &'static str);

/// As it has to be where the data is so damaged that it does not start any more.
#[derive(Clone)]
pub struct InPlaceStopped(pub Shop);

#[async_trait(?Send)]
impl Scenario for InPlaceStopped {
    fn kind(&self) -> &'static str {
        RestoreInPlace::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        let shop =
            clusters::resolve(&control.app, &project(&control.app).await?.id, "shop").await?;
        control
            .await_success(&clusters::stop(&control.app, &test_actor(), &shop).await?)
            .await
            .map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        request(app, into("shop")).await
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = topology(app, "shop").await?;
        let wanted = if succeeded { DesiredState::Running } else { DesiredState::Stopped };
        if shop.cluster.desired_state != wanted {
            return check_failed(format!("wanted {:?}", shop.cluster.desired_state));
        }
        let primary = &shop.primary()?.id;
        let rows = world.rows(primary);
        let acks = world.clients.acks(&shop.cluster.id);
        let (new, old): (Vec<_>, Vec<_>) = acks.into_iter().partition(|a| world.is_live(a));
        if !succeeded {
            return if has_exactly(&rows, &["a", "b"], old.into_iter().chain(new)) {
                Ok(())
            } else {
                check_failed(format!("not undone: {rows:?}"))
            };
        }
        if !has_exactly(&rows, &["a"], new.into_iter()) {
            return check_failed(format!("restored {rows:?}"));
        }
        let aside = world.rows_aside(
            primary,
            latest(app).await?.and_then(|r| r.previous_label).unwrap_or_default().as_str(),
        );
        if has_exactly(&aside, &["a", "b"], old.into_iter()) {
            Ok(())
        } else {
            check_failed(format!("aside stands {aside:?}"))
        }
    }
}

#[async_trait(?Send)]
impl Scenario for InPlace {
    fn kind(&self) -> &'static str {
        RestoreInPlace::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await?;
        if self.1 != "shop" {
            let other = control.deploy(self.1, self.0.engine, self.0.replicas).await?;
            for row in ["a", "b"] {
                world.write(&other, row)?;
            }
        }
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        request(app, into(self.1)).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::PreRestore)
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let target = topology(app, self.1).await?;
        let primary = target.primary()?.id.clone();
        let acks = world.clients.acks(&target.cluster.id);
        let rows = world.rows(&primary);
        if !succeeded {
            return if has_exactly(&rows, &["a", "b"], acks.into_iter()) {
                Ok(())
            } else {
                check_failed(format!("not undone: {rows:?}"))
            };
        }
        let (new, old): (Vec<_>, Vec<_>) = acks.into_iter().partition(|a| world.is_live(a));
        if !has_exactly(&rows, &["a"], new.into_iter()) {
            return check_failed(format!("restored {rows:?}"));
        }
        let aside = world.rows_aside(
            &primary,
            latest(app).await?.and_then(|r| r.previous_label).unwrap_or_default().as_str(),
        );
        if !has_exactly(&aside, &["a", "b"], old.into_iter()) {
            return check_failed(format!("aside stands {aside:?}"));
        }
        safety(world, &primary).await
    }
}

/// The backup from before the restore holds what was there.
async fn safety(world: &World, primary: &NodeId) -> Result<()> {
    let all = world.backups().await?;
    let rows = all
        .iter()
        .find(|b| b.kind == BackupKind::PreRestore && b.is_good())
        .map(|b| world.rows_in(b))
        .unwrap_or_default();
    if rows.starts_with(&["a".into(), "b".into()]) {
        Ok(())
    } else {
        check_failed(format!("the safety backup of {primary} holds {rows:?}"))
    }
}

/// The files are overwritten, so the safety backup must have every write that was acknowledged.
#[derive(Clone)]
pub struct Delta(pub Shop);

#[async_trait(?Send)]
impl Scenario for Delta {
    fn kind(&self) -> &'static str {
        DeltaRestore::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        request(app, RestoreRequest { delta: true, ..into("shop") }).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        Some(BackupKind::PreRestore)
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = topology(app, "shop").await?;
        let rows = world.rows(&shop.primary()?.id);
        let acks = world.clients.acks(&shop.cluster.id).into_iter();
        if !succeeded {
            return if has_exactly(&rows, &["a", "b"], acks) {
                Ok(())
            } else {
                check_failed(format!("not undone: {rows:?}"))
            };
        }
        let (new, old): (Vec<_>, Vec<_>) = acks.partition(|a| world.is_live(a));
        let safety = latest(app).await?.and_then(|restore| restore.previous_backup);
        let kept = world
            .backups()
            .await?
            .iter()
            .find(|b| Some(&b.id) == safety.as_ref())
            .map(|b| world.rows_in(b))
            .unwrap_or_default();
        if has_exactly(&rows, &["a"], new.into_iter())
            && has_exactly(&kept, &["a", "b"], old.into_iter())
        {
            return Ok(());
        }
        check_failed(format!("restored {rows:?}; the safety backup has {kept:?}"))
    }
}

#[derive(Clone)]
pub struct New(pub Shop);

#[async_trait(?Send)]
impl Scenario for New {
    fn kind(&self) -> &'static str {
        RestoreNew::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        request(app, RestoreRequest { new: Some("copy".into()), ..RestoreRequest::default() }).await
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let copy = match topology(app, "copy").await {
            Ok(copy) if succeeded => copy,
            Err(_) if !succeeded => return Ok(()),
            other => {
                return check_failed(format!(
                    "the new cluster is there if and only if it succeeded: {other:?}"
                ));
            }
        };
        let rows = world.rows(&copy.primary()?.id);
        if has_exactly(&rows, &["a"], world.clients.acks(&copy.cluster.id).into_iter()) {
            Ok(())
        } else {
            check_failed(format!("restored {rows:?}"))
        }
    }
}

#[derive(Clone)]
pub struct Undo(pub Shop);

#[async_trait(?Send)]
impl Scenario for Undo {
    fn kind(&self) -> &'static str {
        UndoRestore::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (cluster, _) = self.0.open(world, control).await?;
        control.await_success(&request(&control.app, into("shop")).await?).await?;
        world.write(&cluster, "c")
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let restore = latest(app).await?.expect("one was made");
        restores::undo(app, &test_actor(), &restore).await
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        !world.is_live(ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let shop = topology(app, "shop").await?;
        let primary = shop.primary()?.id.clone();
        let acks = world.clients.acks(&shop.cluster.id);
        let (new, old): (Vec<_>, Vec<_>) = acks.into_iter().partition(|a| world.is_live(a));
        let (live, set_aside): (&[&str], &[&str]) =
            if succeeded { (&["a", "b"], &["a", "c"]) } else { (&["a", "c"], &["a", "b"]) };
        let rows = world.rows(&primary);
        let label = latest(app).await?.and_then(|r| r.previous_label).unwrap_or_default();
        let aside = world.rows_aside(&primary, &label);
        if has_exactly(&rows, live, new.into_iter())
            && has_exactly(&aside, set_aside, old.into_iter())
        {
            return Ok(());
        }
        check_failed(format!("live {rows:?}, aside {aside:?}"))
    }
}

/// From the storage alone: the key of its own is lost, the recovery key opens it.
#[derive(Clone)]
pub struct Recover(pub Shop);

async fn request_recovery(app: &App) -> Result<recovery::Request> {
    let project = project(app).await?;
    let storage = storages::resolve(app, &project.id, storages::LOCAL_STORAGE_NAME).await?;
    let key = projects::recovery_key(app, &project.id).await?;
    let from = recovery::RecoverySource::Storage(Box::new(storage));
    Ok(recovery::Request {
        from,
        key,
        cluster: "shop".into(),
        backup: None,
        replays_wal: false,
        name: Some("copy".into()),
        use_installed: false,
    })
}

#[async_trait(?Send)]
impl Scenario for Recover {
    fn kind(&self) -> &'static str {
        RecoverCluster::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (shop, _) = self.0.open(world, control).await?;
        let mut tx = control.app.store.begin_write().await?;
        mainstay_store::secrets::delete_owner(&mut tx, &format!("{}/repository", shop.id)).await?;
        mainstay_store::commit(tx).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let asked = request_recovery(app).await?;
        Ok(recovery::recover(app, &test_actor(), &project(app).await?.id, asked).await?.1)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let copy = match topology(app, "copy").await {
            Ok(copy) if succeeded => copy,
            Err(_) if !succeeded => return Ok(()),
            other => {
                return check_failed(format!(
                    "the new cluster is there if and only if it succeeded: {other:?}"
                ));
            }
        };
        let rows = world.rows(&copy.primary()?.id);
        if !has_exactly(&rows, &["a"], world.clients.acks(&copy.cluster.id).into_iter()) {
            return check_failed(format!("recovered {rows:?}"));
        }
        // Asked for once more it is the same one.
        let (restore, _) = recovery::recover(
            app,
            &test_actor(),
            &project(app).await?.id,
            request_recovery(app).await?,
        )
        .await?;
        if restore.target == copy.cluster.id {
            Ok(())
        } else {
            check_failed(format!("a second one was made: {restore:?}"))
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_takes_an_unreadable_storage_neither_for_damaged_nor_for_empty() {
    let world = World::new().await.unwrap();
    world.clients.set_idle(true);
    let control = world.start_control().await.unwrap();
    let shop = control.deploy("shop", "memo", 0).await.unwrap();
    let older = control.back_up(&shop).await.unwrap();
    let newer = control.back_up(&shop).await.unwrap();
    let app = &control.app;
    let faults = &world.fakes.faults;
    let asked = request_recovery(app).await.unwrap();
    for (point, times) in [("storage.list", 1), ("storage.facts", 2)] {
        faults.fail(point, times, Error::forbidden("access denied"));
        let found = recovery::list(app, &asked.from, &asked.key).await.unwrap();
        for named in [None, Some(newer.id.as_str())] {
            let refusal = recovery::choose(&found, "shop", named).unwrap_err();
            assert_eq!(refusal.kind, ErrorKind::Unavailable, "{point}: {refusal}");
        }
    }

    let mut found = recovery::list(app, &asked.from, &asked.key).await.unwrap();
    for backup in found.iter_mut().flat_map(|r| &mut r.backups).filter(|b| b.backup == newer.id) {
        backup.error = Some("access denied".into());
        backup.unchecked = true;
        backup.created_at = backup.created_at.plus_seconds(1);
    }
    let refusal = recovery::choose(&found, "shop", None).unwrap_err();
    assert!(refusal.message.ends_with(&format!("--backup {}", older.id)), "{refusal}");
    let named = recovery::choose(&found, "shop", Some(older.id.as_str())).unwrap();
    assert_eq!(named.1.backup, older.id);

    // The request has listed the repository by then, so it is the operation's listing that fails.
    faults.hold("storage.facts");
    let fail_next_listing = async {
        faults.reached("storage.facts").await;
        faults.fail("storage.list", 1, Error::forbidden("access denied"));
        faults.release("storage.facts");
    };
    let by = test_actor();
    let project = project(app).await.unwrap();
    let (submitted, ()) =
        tokio::join!(recovery::recover(app, &by, &project.id, asked), fail_next_listing);
    control.await_success(&submitted.unwrap().1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_not_deleted_while_it_is_restored() {
    let world = World::new().await.unwrap();
    world.clients.set_idle(true);
    let control = world.start_control().await.unwrap();
    let (shop, backup) = Shop { engine: "memo", replicas: 0 }.open(&world, &control).await.unwrap();
    let app = &control.app;
    let by = test_actor();
    let other = control.deploy("other", "memo", 0).await.unwrap();
    // In the safety backup, nothing has opened the backup yet.
    world.fakes.faults.hold("engine.capture");
    let restore = request(app, into("other")).await.unwrap();
    world.fakes.faults.reached("engine.capture").await;
    assert_eq!(backups::delete(app, &by, &backup).await.unwrap_err().code, "backup_in_use");
    let how = |delete_backups| clusters::Deletion {
        skip_final_backup: true,
        delete_backups,
        confirm: Some("shop".into()),
        ..Default::default()
    };
    assert_eq!(
        clusters::delete(app, &by, &shop, how(true)).await.unwrap_err().code,
        "backup_in_use"
    );
    control
        .await_success(&clusters::delete(app, &by, &shop, how(false)).await.unwrap())
        .await
        .unwrap();
    let request = dto::DeleteCluster { confirm: Some("shop".into()), ..Default::default() };
    assert!(
        start(recycle_bin::purge_cluster(call(app).await.unwrap(), shop.id.to_string(), request))
            .await
            .unwrap_err()
            .message
            .contains("is being restored to other")
    );
    world.fakes.faults.release("engine.capture");
    control.await_success(&restore).await.unwrap();
    assert_eq!(world.rows(other.primary.as_ref().unwrap()), ["a"]);
    control.await_success(&backups::delete(app, &by, &backup).await.unwrap()).await.unwrap();
    control.close().await;
}
