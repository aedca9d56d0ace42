//! The repair of a storage.

use crate::loops::{
    copies::{Stand, add_second, into_both, partial},
    scene::{Shop, Story, wrong},
};
use async_trait::async_trait;
use mainstay_control::{
    App,
    ops::storages::repair_storage::RepairStorage,
    requests::{self, storages},
    services,
    tasks::backups::damage,
};
use mainstay_model::{ErrorKind, OperationId, Result, backup::BackupStatus};
use mainstay_operations::{ExecutionStatus, Operation};
use mainstay_store::storages::StorageRow;
use mainstay_world::{ControlPlane, World, project, test_actor};

async fn local(app: &App) -> Result<StorageRow> {
    services::storages::resolve(app, &project(app).await?.id, "local").await
}

#[derive(Clone)]
pub struct Repair(pub Shop);

#[async_trait(?Send)]
impl Story for Repair {
    fn kind(&self) -> &'static str {
        RepairStorage::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let cluster = control.deploy("shop", self.0.engine, self.0.replicas).await?;
        world.write(&cluster, "a")?;
        add_second(control, None).await?;
        let backup = into_both(control, &cluster).await?;
        backup.copies[0]
            .snapshot
            .iter()
            .for_each(|snapshot| world.fakes.storages.damage_in("local", snapshot));
        Ok(())
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        storages::repair(app, &test_actor(), &local(app).await?).await
    }
    /// The good copy is never harmed.
    async fn check(&self, world: &World, _: &App, succeeded: bool) -> Result<()> {
        let backup = world.backups().await?.remove(0);
        let is_whole = backup.status == BackupStatus::Completed && world.rows_in(&backup) == ["a"];
        if backup.is_good() && (is_whole || !succeeded) {
            Ok(())
        } else {
            wrong(format!("{backup:?}"))
        }
    }
}

#[tokio::test]
async fn what_has_no_good_copy_is_listed_and_keeps_the_storage_unhealthy() {
    let s = Stand::new().await;
    let (cluster, alone) =
        Shop { engine: "memo", replicas: 0 }.open(&s.world, &s.control).await.unwrap();
    add_second(&s.control, None).await.unwrap();
    s.world.write(&cluster, "later").unwrap();
    let twice = into_both(&s.control, &cluster).await.unwrap();
    let is_healthy = async || local(s.app()).await.unwrap().last_check.unwrap().ok;
    let repair = async || {
        s.end(
            &storages::repair(s.app(), &test_actor(), &local(s.app()).await.unwrap())
                .await
                .unwrap(),
        )
        .await
    };
    storages::check(s.app(), &local(s.app()).await.unwrap()).await.unwrap();
    assert_eq!((repair().await.status, is_healthy().await), (ExecutionStatus::Succeeded, true));

    for backup in [&alone, &twice] {
        s.world
            .fakes
            .storages
            .damage_shared_in("local", backup.copies[0].snapshot.as_ref().unwrap());
    }
    let e = repair().await.error.unwrap();
    assert!(e.kind == ErrorKind::Integrity, "{e}");
    assert!(e.message.contains(alone.id.as_str()), "{e}");
    assert!(!e.message.contains(twice.id.as_str()), "{e}");
    assert_eq!(
        (s.look(&alone).await.status, s.look(&twice).await.status),
        (BackupStatus::Failed, BackupStatus::Completed)
    );
    assert!(!is_healthy().await);
    storages::check(s.app(), &local(s.app()).await.unwrap()).await.unwrap();
    assert!(!is_healthy().await, "that it can be written to does not undo damage");

    let lost = s.look(&alone).await;
    s.control
        .await_success(&requests::backups::delete(s.app(), &test_actor(), &lost).await.unwrap())
        .await
        .unwrap();
    damage::all(s.app()).await.unwrap();
    assert!(is_healthy().await);
}

#[tokio::test]
async fn copies_that_were_never_stored_are_made() {
    let s = Stand::new().await;
    let backup = partial(&s.world, &s.control, Shop { engine: "memo", replicas: 0 }).await.unwrap();
    let second = services::storages::resolve(s.app(), &backup.project, "second").await.unwrap();
    s.control
        .await_success(&storages::repair(s.app(), &test_actor(), &second).await.unwrap())
        .await
        .unwrap();
    assert_eq!(s.look(&backup).await.status, BackupStatus::Completed);
}
