//! The repair of a storage.

use crate::loops::{
    copies::{Fixture, add_second, into_both, partial},
    scenario::{Scenario, Shop, check_failed},
};
use async_trait::async_trait;
use mainstay_control::{
    App,
    ops::storages::repair_storage::RepairStorage,
    requests::{
        self,
        storages::{self, repair::repair_storage},
    },
    services,
    tasks::backups::damage,
};
use mainstay_model::{ErrorKind, OperationId, Result, backup::BackupStatus};
use mainstay_operations::{ExecutionStatus, Operation};
use mainstay_store::storages::StorageRow;
use mainstay_world::{ControlPlane, World, call, project, start, test_actor};

async fn local(app: &App) -> Result<StorageRow> {
    services::storages::resolve(app, &project(app).await?.id, "local").await
}

#[derive(Clone)]
pub struct Repair(pub Shop);

#[async_trait(?Send)]
impl Scenario for Repair {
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
        start(repair_storage(call(app).await?, "local".into())).await
    }
    /// The good copy is never harmed.
    async fn check(&self, world: &World, _: &App, succeeded: bool) -> Result<()> {
        let backup = world.backups().await?.remove(0);
        let is_whole = backup.status == BackupStatus::Completed && world.rows_in(&backup) == ["a"];
        if backup.is_good() && (is_whole || !succeeded) {
            Ok(())
        } else {
            check_failed(format!("{backup:?}"))
        }
    }
}

#[tokio::test]
async fn what_has_no_good_copy_is_listed_and_keeps_the_storage_unhealthy() {
    let fixture = Fixture::new().await;
    let (cluster, alone) =
        Shop { engine: "memo", replicas: 0 }.open(&fixture.world, &fixture.control).await.unwrap();
    add_second(&fixture.control, None).await.unwrap();
    fixture.world.write(&cluster, "later").unwrap();
    let twice = into_both(&fixture.control, &cluster).await.unwrap();
    let is_healthy = async || local(fixture.app()).await.unwrap().last_check.unwrap().ok;
    let repair = async || {
        fixture
            .end(
                &start(repair_storage(
                    call(fixture.app()).await.unwrap(),
                    local(fixture.app()).await.unwrap().id.to_string(),
                ))
                .await
                .unwrap(),
            )
            .await
    };
    storages::check(fixture.app(), &local(fixture.app()).await.unwrap()).await.unwrap();
    assert_eq!((repair().await.status, is_healthy().await), (ExecutionStatus::Succeeded, true));

    for backup in [&alone, &twice] {
        fixture
            .world
            .fakes
            .storages
            .damage_shared_in("local", backup.copies[0].snapshot.as_ref().unwrap());
    }
    let e = repair().await.error.unwrap();
    assert!(e.kind == ErrorKind::Integrity, "{e}");
    assert!(e.message.contains(alone.id.as_str()), "{e}");
    assert!(!e.message.contains(twice.id.as_str()), "{e}");
    assert_eq!(
        (fixture.reload(&alone).await.status, fixture.reload(&twice).await.status),
        (BackupStatus::Failed, BackupStatus::Completed)
    );
    assert!(!is_healthy().await);
    storages::check(fixture.app(), &local(fixture.app()).await.unwrap()).await.unwrap();
    assert!(!is_healthy().await, "that it can be written to does not undo damage");

    let lost = fixture.reload(&alone).await;
    fixture
        .control
        .await_success(
            &requests::backups::delete(fixture.app(), &test_actor(), &lost).await.unwrap(),
        )
        .await
        .unwrap();
    damage::all(fixture.app()).await.unwrap();
    assert!(is_healthy().await);
}

#[tokio::test]
async fn copies_that_were_never_stored_are_made() {
    let fixture = Fixture::new().await;
    let backup = partial(&fixture.world, &fixture.control, Shop { engine: "memo", replicas: 0 })
        .await
        .unwrap();
    let second =
        services::storages::resolve(fixture.app(), &backup.project, "second").await.unwrap();
    fixture
        .control
        .await_success(
            &start(repair_storage(call(fixture.app()).await.unwrap(), second.id.to_string()))
                .await
                .unwrap(),
        )
        .await
        .unwrap();
    assert_eq!(fixture.reload(&backup).await.status, BackupStatus::Completed);
}
