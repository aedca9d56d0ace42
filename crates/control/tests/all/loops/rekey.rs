//! Rekeying a storage: new backups use new master keys, and earlier backups stay restorable.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::storages::rekey_storage::RekeyStorage,
    requests::{
        self,
        people::projects,
        restores::{
            self, RestoreRequest,
            recovery::{self, RecoverySource},
        },
        storages::rekey::rekey_storage,
    },
    services,
};
use mainstay_model::{
    ErrorKind, OperationId, Result,
    backup::{Backup, BackupStatus},
    cluster::Cluster,
};
use mainstay_operations::Operation;
use mainstay_store::{self as store, storages::StorageRow};
use mainstay_world::{
    ControlPlane, World, call, cluster, copy_backup, kept_backup, project, start, test_actor,
};

async fn storage_named(app: &App, name: &str) -> Result<StorageRow> {
    services::storages::resolve(app, &project(app).await?.id, name).await
}

#[derive(Clone)]
pub struct Rekey(pub Shop);

#[async_trait(?Send)]
impl Scenario for Rekey {
    fn kind(&self) -> &'static str {
        RekeyStorage::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        self.0.open(world, control).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        start(rekey_storage(call(app).await?, "local".into())).await
    }
    /// All or nothing: the old repositories under another name with all they have, the new ones
    /// under the old name with all that goes there.
    async fn check(&self, _: &World, app: &App, succeeded: bool) -> Result<()> {
        let rows = services::storages::list(app, &project(app).await?.id).await?;
        let shop = cluster(app, "shop").await?;
        let local = storage_named(app, "local").await?;
        let mut conn = app.store.read().await?;
        let schedules = store::schedules::of_cluster(&mut conn, &shop.id).await?;
        let backup = store::backups::of_cluster(&mut conn, &shop.id).await?.remove(0);
        drop(conn);
        let goes_on = !schedules.is_empty()
            && schedules.iter().all(|schedule| schedule.storages == [local.id.clone()]);
        let copy = &backup.copies[0];
        let as_wanted = match succeeded {
            true => {
                let old = storage_named(app, "local-edition-1").await?;
                let apart = (old.edition, local.edition, old.followed_by.as_ref())
                    == (1, 2, Some(&local.id))
                    && old.place == local.place;
                rows.len() == 2
                    && apart
                    && copy.storage == old.id
                    && copy.storage_name == "local-edition-1"
            }
            false => {
                rows.len() == 1
                    && local.edition == 1
                    && copy.storage == local.id
                    && copy.storage_name == "local"
            }
        };
        if as_wanted && goes_on && backup.is_good() {
            Ok(())
        } else {
            check_failed(format!("{rows:?} {schedules:?} {backup:?}"))
        }
    }
}

struct Fixture {
    world: World,
    control: ControlPlane,
    shop: Cluster,
    old: Backup,
}

impl Fixture {
    /// A backup before, the storage rekeyed, a row and a backup since.
    async fn rekeyed() -> (Fixture, Backup) {
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        world.clients.set_idle(true);
        let (shop, old) =
            Shop { engine: "memo", replicas: 0 }.open(&world, &control).await.unwrap();
        let id =
            start(rekey_storage(call(&control.app).await.unwrap(), "local".into())).await.unwrap();
        control.await_success(&id).await.unwrap();
        let new = control.back_up(&shop).await.unwrap();
        let old = services::backups::get(&control.app, &old.id).await.unwrap();
        (Fixture { world, control, shop, old }, new)
    }

    fn app(&self) -> &App {
        &self.control.app
    }

    async fn restored(&self, backup: &Backup, name: &str) -> Vec<String> {
        let request = RestoreRequest {
            backup: Some(backup.id.to_string()),
            new: Some(name.into()),
            ..RestoreRequest::default()
        };
        let project = project(self.app()).await.unwrap();
        let plan = restores::plan(self.app(), &project.id, &request).await.unwrap();
        let (_, id) = restores::run(self.app(), &test_actor(), &project.id, &request, &plan.hash)
            .await
            .unwrap();
        self.control.await_success(&id).await.unwrap();
        self.world.rows(&cluster(self.app(), name).await.unwrap().primary.unwrap())
    }
}

#[tokio::test]
async fn old_backups_and_new_ones_lie_beside_each_other_and_both_come_back() {
    let (fixture, new) = Fixture::rekeyed().await;
    let published = fixture.world.fakes.storages.published();
    let of = |b: &Backup| {
        published
            .iter()
            .find(|(_, all)| all.contains(&b.id.to_string()))
            .map(|(address, _)| address.clone())
            .unwrap()
    };
    assert_eq!(format!("{}.2", of(&fixture.old)), of(&new), "{published:?}");
    assert_eq!(
        (fixture.old.copies[0].storage_name.as_str(), new.copies[0].storage_name.as_str()),
        ("local-edition-1", "local")
    );
    for backup in [&fixture.old, &new] {
        let id = requests::backups::verify(fixture.app(), &test_actor(), backup).await.unwrap();
        fixture.control.await_success(&id).await.unwrap();
        assert!(services::backups::get(fixture.app(), &backup.id).await.unwrap().is_good());
    }
    assert_eq!(fixture.restored(&fixture.old, "before").await, ["a"]);
    assert_eq!(fixture.restored(&new, "since").await, ["a", "b"]);
    // Both are looked at.
    for name in ["local", "local-edition-1"] {
        let row = storage_named(fixture.app(), name).await.unwrap();
        assert!(
            requests::storages::check(fixture.app(), &row).await.unwrap().rows.iter().all(|r| r.ok)
        );
    }
}

#[tokio::test]
async fn nothing_new_goes_to_the_old_repositories_and_they_go_when_they_are_empty() {
    let (fixture, new) = Fixture::rekeyed().await;
    let into = dto::CreateBackup { storages: vec!["local-edition-1".into()], ..kept_backup() };
    let e = requests::backups::create(fixture.app(), &test_actor(), &fixture.shop, into)
        .await
        .unwrap_err();
    assert!(e.code == "storage_rekeyed", "{e:?}");
    assert!(e.message.contains("new backups go to local"), "{e:?}");
    assert_eq!(
        copy_backup(fixture.app(), &new, "local-edition-1").await.unwrap_err().code,
        "storage_rekeyed"
    );
    let old = storage_named(fixture.app(), "local-edition-1").await.unwrap();
    assert_eq!(
        start(rekey_storage(call(fixture.app()).await.unwrap(), old.id.to_string()))
            .await
            .unwrap_err()
            .code,
        "storage_rekeyed"
    );
    assert_eq!(
        requests::storages::remove(fixture.app(), &old).await.unwrap_err().code,
        "storage_in_use"
    );
    let id = requests::backups::delete(fixture.app(), &test_actor(), &fixture.old).await.unwrap();
    fixture.control.await_success(&id).await.unwrap();
    requests::storages::remove(fixture.app(), &old).await.unwrap();
    // And once more.
    let id =
        start(rekey_storage(call(fixture.app()).await.unwrap(), "local".into())).await.unwrap();
    fixture.control.await_success(&id).await.unwrap();
    assert_eq!(storage_named(fixture.app(), "local-edition-2").await.unwrap().edition, 2);
    assert_eq!(storage_named(fixture.app(), "local").await.unwrap().edition, 3);
}

/// A backup that had begun before ends where it began.
#[tokio::test]
async fn what_is_under_way_ends_where_it_began() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.clients.set_idle(true);
    let shop = control.deploy("shop", "memo", 0).await.unwrap();
    world.fakes.faults.switch("storage.stalls.local", true);
    let (backup, making) =
        requests::backups::create(&control.app, &test_actor(), &shop, kept_backup()).await.unwrap();
    let id = start(rekey_storage(call(&control.app).await.unwrap(), "local".into())).await.unwrap();
    control.await_success(&id).await.unwrap();
    world.fakes.faults.switch("storage.stalls.local", false);
    control.await_success(&making).await.unwrap();
    let made = services::backups::get(&control.app, &backup.id).await.unwrap();
    assert_eq!(
        (made.status, made.copies[0].storage_name.as_str()),
        (BackupStatus::Completed, "local-edition-1")
    );
    let id = requests::backups::verify(&control.app, &test_actor(), &made).await.unwrap();
    control.await_success(&id).await.unwrap();
}

/// With nothing but the place and a key both are found, and the newest is brought back.
#[tokio::test]
async fn who_has_lost_all_else_finds_both() {
    let (fixture, new) = Fixture::rekeyed().await;
    let project = project(fixture.app()).await.unwrap();
    let key = projects::recovery_key(fixture.app(), &project.id).await.unwrap();
    let from =
        RecoverySource::Storage(Box::new(storage_named(fixture.app(), "local").await.unwrap()));
    let found = recovery::list(fixture.app(), &from, &key).await.unwrap();
    let of_shop: Vec<_> = found.iter().filter(|r| r.cluster == fixture.shop.id).collect();
    assert_eq!(
        of_shop.iter().map(|r| (r.edition, r.opens, r.backups.len())).collect::<Vec<_>>(),
        [(1, true, 1), (2, true, 1)]
    );
    let chosen = |backup: Option<&str>| {
        recovery::choose(&found, "shop", backup).map(|(r, b)| (r.edition, b.backup.clone()))
    };
    assert_eq!(chosen(None).unwrap(), (2, new.id.clone()));
    assert_eq!(chosen(Some(fixture.old.id.as_str())).unwrap(), (1, fixture.old.id.clone()));
    assert_eq!(chosen(Some("bk_none")).unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn a_repository_that_cannot_be_read_is_neither_locked_nor_passed_over() {
    let (fixture, _) = Fixture::rekeyed().await;
    let project = project(fixture.app()).await.unwrap();
    let key = projects::recovery_key(fixture.app(), &project.id).await.unwrap();
    let from =
        RecoverySource::Storage(Box::new(storage_named(fixture.app(), "local").await.unwrap()));
    let mut found = recovery::list(fixture.app(), &from, &key).await.unwrap();
    fixture.world.fakes.faults.switch("storage.gone.local", true);
    let unread = recovery::list(fixture.app(), &from, &key).await.unwrap();
    let refusal = recovery::choose(&unread, "shop", None).unwrap_err().message;
    assert!(refusal.contains("could not be checked: storage local does not answer"), "{refusal}");
    assert!(!refusal.contains("this key"), "{refusal}");

    for backup in found.iter_mut().filter(|r| r.edition == 2).flat_map(|r| &mut r.backups) {
        backup.error = Some("a pack is missing".into());
    }
    assert!(
        recovery::choose(&found, "shop", None).unwrap_err().message.contains("a pack is missing")
    );

    found.retain(|r| r.edition == 1);
    found.extend(unread.into_iter().filter(|r| r.edition == 2));
    assert_eq!(recovery::choose(&found, "shop", None).unwrap_err().code, "no_backup");
    assert_eq!(
        recovery::choose(&found, "shop", Some(fixture.old.id.as_str())).unwrap().1.backup,
        fixture.old.id
    );
}
