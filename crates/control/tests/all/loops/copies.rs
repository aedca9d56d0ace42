//! Copies of a backup in several storages, one of which fails at times.

use crate::loops::scenario::{Scenario, Shop, check_failed};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::backups::copy_backup::CopyBackup,
    requests::{
        self,
        backups::groups,
        storages::{self, NewStorage},
    },
    services,
    tasks::backups::{object_lock, retry_copies},
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{
    Error, OperationId, Result, Time,
    backup::{Backup, BackupStatus},
    cluster::Cluster,
    group::GroupBackupStatus,
};
use mainstay_operations::{ExecutionStatus, Operation, OperationView};
use mainstay_store as store;
use mainstay_world::{
    ControlPlane, World, await_end, copy_backup, kept_backup, project, test_actor,
};

pub(crate) async fn add_second(control: &ControlPlane, region: Option<&str>) -> Result<()> {
    let place = StorageLocation::Local { path: "/srv/second".into() };
    let new = NewStorage {
        name: "second".into(),
        place,
        region: region.map(Into::into),
        secret: None,
        limits: Default::default(),
        offsite: None,
    };
    storages::add(&control.app, &project(&control.app).await?.id, new).await.map(drop)
}

pub(crate) async fn into_both(control: &ControlPlane, cluster: &Cluster) -> Result<Backup> {
    let new =
        dto::CreateBackup { storages: vec!["local".into(), "second".into()], ..kept_backup() };
    let (backup, id) = requests::backups::create(&control.app, &test_actor(), cluster, new).await?;
    control.await_success(&id).await?;
    services::backups::get(&control.app, &backup.id).await
}

/// A good backup in both storages, and a newer one that `second` does not have: it was away.
pub(crate) async fn partial(world: &World, control: &ControlPlane, shop: Shop) -> Result<Backup> {
    let cluster = control.deploy("shop", shop.engine, shop.replicas).await?;
    world.write(&cluster, "a")?;
    add_second(control, None).await?;
    into_both(control, &cluster).await?;
    world.write(&cluster, "b")?;
    world.fakes.faults.switch("storage.gone.second", true);
    let partial = into_both(control, &cluster).await?;
    world.fakes.faults.switch("storage.gone.second", false);
    world.write(&cluster, "c")?;
    if partial.status == BackupStatus::Partial {
        Ok(partial)
    } else {
        check_failed(format!("{partial:?}"))
    }
}

async fn newest(app: &App) -> Result<Backup> {
    let filter = store::backups::BackupFilter {
        project: Some(project(app).await?.id),
        ..Default::default()
    };
    let all = store::backups::list(
        &mut *app.store.read().await?,
        &filter,
        &store::Paging::new(None, None)?,
    )
    .await?
    .items;
    all.into_iter().next().ok_or_else(|| Error::not_found("backup", "any"))
}

#[derive(Clone)]
pub struct Copy(pub Shop);

#[async_trait(?Send)]
impl Scenario for Copy {
    fn kind(&self) -> &'static str {
        CopyBackup::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        partial(world, control, self.0).await.map(drop)
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        copy_backup(app, &newest(app).await?, "second").await
    }
    /// It is the point of the backup, whatever was written since; and where it fails the backup is
    /// what it was.
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let backup = newest(app).await?;
        let good = backup.copies.iter().filter(|c| c.is_good()).count();
        let told = backup.error.as_deref().is_some_and(|e| e.contains("second"));
        let wanted = if succeeded {
            (BackupStatus::Completed, 2, false)
        } else {
            (BackupStatus::Partial, 1, true)
        };
        if (backup.status, good, told) != wanted || world.rows_in(&backup) != ["a", "b"] {
            return check_failed(format!("{backup:?}"));
        }
        let published = world.fakes.storages.published();
        let holders =
            published.values().filter(|all| all.iter().any(|b| b == backup.id.as_str())).count();
        if holders == good { Ok(()) } else { check_failed(format!("{published:?}")) }
    }
}

pub(crate) struct Fixture {
    pub(crate) world: World,
    pub(crate) control: ControlPlane,
}

impl Fixture {
    pub(crate) async fn new() -> Fixture {
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        world.clients.set_idle(true);
        Fixture { world, control }
    }
    pub(crate) fn app(&self) -> &App {
        &self.control.app
    }
    pub(crate) async fn end(&self, id: &OperationId) -> OperationView {
        await_end(&self.app().runner, id).await.unwrap()
    }
    pub(crate) async fn reload(&self, backup: &Backup) -> Backup {
        services::backups::get(self.app(), &backup.id).await.unwrap()
    }
    pub(crate) async fn copy(&self, backup: &Backup, storage: &str) -> Result<OperationView> {
        let backup = self.reload(backup).await;
        Ok(self.end(&copy_backup(self.app(), &backup, storage).await?).await)
    }
    pub(crate) async fn assert_invariants(&self) {
        assert_eq!(self.world.violations(|_| false).await.unwrap(), Vec::<String>::new());
    }
}

#[tokio::test]
async fn a_copy_comes_later_and_a_damaged_one_is_made_good_for() {
    let fixture = Fixture::new().await;
    let (_, backup) =
        Shop { engine: "memo", replicas: 0 }.open(&fixture.world, &fixture.control).await.unwrap();
    add_second(&fixture.control, None).await.unwrap();
    // One that fails leaves no trace in the backup.
    fixture.world.fakes.faults.switch("storage.breaks.second", true);
    assert_eq!(
        fixture.copy(&backup, "second").await.unwrap().error.unwrap().code,
        "storage_broken"
    );
    assert_eq!(fixture.reload(&backup).await, backup);
    fixture.world.fakes.faults.switch("storage.breaks.second", false);
    assert_eq!(fixture.copy(&backup, "second").await.unwrap().status, ExecutionStatus::Succeeded);
    assert_eq!(fixture.reload(&backup).await.copies.iter().filter(|c| c.is_good()).count(), 2);
    assert_eq!(fixture.copy(&backup, "second").await.unwrap_err().code, "copy_exists");
    fixture.assert_invariants().await;

    fixture.world.fakes.storages.damage_in("local", backup.copies[0].snapshot.as_ref().unwrap());
    let id =
        requests::backups::verify(fixture.app(), &test_actor(), &fixture.reload(&backup).await)
            .await
            .unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Failed);
    assert_eq!(fixture.reload(&backup).await.status, BackupStatus::Partial);
    assert_eq!(fixture.copy(&backup, "local").await.unwrap().status, ExecutionStatus::Succeeded);
    let mended = fixture.reload(&backup).await;
    assert_eq!((mended.status, &mended.error), (BackupStatus::Completed, &None));
    let id = requests::backups::verify(fixture.app(), &test_actor(), &mended).await.unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Succeeded);
    fixture.assert_invariants().await;
}

/// One copy is damaged and another cannot be reached: what is known is recorded, and what is not is
/// said.
#[tokio::test]
async fn what_a_verification_finds_is_kept_where_another_copy_cannot_be_read() {
    let fixture = Fixture::new().await;
    let (cluster, _) =
        Shop { engine: "memo", replicas: 0 }.open(&fixture.world, &fixture.control).await.unwrap();
    add_second(&fixture.control, None).await.unwrap();
    let backup = into_both(&fixture.control, &cluster).await.unwrap();
    fixture.world.fakes.faults.switch("storage.gone.second", true);
    let verify = async || {
        let id =
            requests::backups::verify(fixture.app(), &test_actor(), &fixture.reload(&backup).await)
                .await
                .unwrap();
        fixture.end(&id).await
    };
    let only_away = verify().await;
    let found = fixture.reload(&backup).await;
    assert_eq!(
        (only_away.status, only_away.error.unwrap().code.as_str()),
        (ExecutionStatus::Failed, "copy_unreadable")
    );
    assert_eq!(
        (found.status, found.copies.iter().filter(|c| c.is_good()).count()),
        (BackupStatus::Completed, 2),
        "nothing is known of it"
    );
    assert!(found.checks.iter().any(|c| c.name == "verify"
        && c.optional
        && c.detail.starts_with("second: it could not be read")));

    fixture.world.fakes.storages.damage_in("local", found.copies[0].snapshot.as_ref().unwrap());
    let both = verify().await;
    let found = fixture.reload(&backup).await;
    assert_eq!(
        (both.status, both.error.unwrap().kind),
        (ExecutionStatus::Failed, mainstay_model::ErrorKind::Integrity)
    );
    let good: Vec<_> =
        found.copies.iter().filter(|c| c.is_good()).map(|c| c.storage_name.as_str()).collect();
    assert_eq!((found.status, good), (BackupStatus::Partial, vec!["second"]));
}

/// As if the backup, and the last try, were so much longer ago.
pub(crate) async fn age(fixture: &Fixture, backup: &Backup, minutes: i64) {
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    let mut row = store::backups::get(&mut tx, &backup.id).await.unwrap();
    let earlier = Time(fixture.app().now().micros() - minutes * 60_000_000);
    row.finished_at = Some(earlier);
    row.copies.iter_mut().for_each(|c| c.tried_at = c.tried_at.map(|_| earlier));
    store::backups::update(&mut tx, &row).await.unwrap();
    store::commit(tx).await.unwrap();
}

/// One look of the task, and what became of the copy: how often it was tried, and whether it is
/// good.
pub(crate) async fn task(fixture: &Fixture, backup: &Backup) -> (u32, bool) {
    retry_copies::all(&fixture.control.app).await.unwrap();
    if let Some(holder) = fixture.app().runner.lock_holder(backup.id.as_str()).await.unwrap() {
        fixture.end(&holder.id).await;
    }
    let row = fixture.reload(backup).await;
    let copy = row.copies.iter().find(|c| c.storage_name == "second").unwrap();
    (copy.tries, copy.is_good())
}

#[tokio::test]
async fn what_a_storage_missed_is_completed_when_it_is_well_again() {
    let fixture = Fixture::new().await;
    let backup = partial(&fixture.world, &fixture.control, Shop { engine: "memo", replicas: 0 })
        .await
        .unwrap();
    assert_eq!(task(&fixture, &backup).await, (0, false), "not at once");
    fixture.world.fakes.faults.switch("storage.breaks.second", true);
    age(&fixture, &backup, 11).await;
    assert_eq!(task(&fixture, &backup).await, (1, false), "it is still not well");
    fixture.world.fakes.faults.switch("storage.breaks.second", false);
    age(&fixture, &backup, 11).await;
    assert_eq!(task(&fixture, &backup).await, (1, false), "later and later");
    age(&fixture, &backup, 41).await;
    assert_eq!(task(&fixture, &backup).await, (0, true));
    assert_eq!(fixture.reload(&backup).await.status, BackupStatus::Completed);
    fixture.assert_invariants().await;
}

#[tokio::test]
async fn a_storage_without_room_is_not_written_to_and_without_any_the_engine_is_not_asked() {
    let fixture = Fixture::new().await;
    let cluster = fixture.control.deploy("shop", "memo", 0).await.unwrap();
    fixture.world.write(&cluster, "a").unwrap();
    add_second(&fixture.control, None).await.unwrap();
    let faults = &fixture.world.fakes.faults;
    faults.switch("storage.full.second", true);
    let backup = into_both(&fixture.control, &cluster).await.unwrap();
    let said =
        backup.copies.iter().find(|c| c.storage_name == "second").unwrap().error.clone().unwrap();
    assert_eq!(
        (backup.status, fixture.world.rows_in(&backup)),
        (BackupStatus::Partial, vec!["a".to_string()])
    );
    assert!(said.starts_with("storage second has 1 MiB free, but at least "), "{said}");
    assert!(said.contains("Delete backups there"), "{said}");

    faults.switch("storage.full.local", true);
    let captures = faults.visits("engine.capture");
    let new =
        dto::CreateBackup { storages: vec!["local".into(), "second".into()], ..kept_backup() };
    let (backup, id) =
        requests::backups::create(fixture.app(), &test_actor(), &cluster, new).await.unwrap();
    let view = fixture.end(&id).await;
    assert_eq!(
        (view.status, view.error.unwrap().code.as_str()),
        (ExecutionStatus::Failed, "no_room")
    );
    assert_eq!(
        (fixture.reload(&backup).await.status, faults.visits("engine.capture")),
        (BackupStatus::Failed, captures)
    );
    fixture.assert_invariants().await;
    // A storage with an unknown amount of free space is used.
    ["local", "second"]
        .iter()
        .for_each(|name| faults.switch(&format!("storage.full.{name}"), false));
    faults.fail("storage.free", 2, Error::unavailable("away".into(), "it does not say"));
    assert_eq!(
        into_both(&fixture.control, &cluster).await.unwrap().status,
        BackupStatus::Completed
    );
}

#[tokio::test]
async fn no_backup_is_made_by_a_clock_that_is_behind_the_newest() {
    struct Late(Time);
    impl mainstay_operations::Clock for Late {
        fn now(&self) -> Time {
            self.0
        }
    }
    let Fixture { world, control } = Fixture::new().await;
    let (cluster, first) =
        Shop { engine: "memo", replicas: 0 }.open(&world, &control).await.unwrap();
    let finished =
        services::backups::get(&control.app, &first.id).await.unwrap().finished_at.unwrap();
    control.close().await;
    for (behind, status) in [(200, ExecutionStatus::Succeeded), (400, ExecutionStatus::Failed)] {
        world.set_clock(std::sync::Arc::new(Late(finished.plus_seconds(-behind))));
        let control = world.start_control().await.unwrap();
        let (_, id) =
            requests::backups::create(&control.app, &test_actor(), &cluster, kept_backup())
                .await
                .unwrap();
        let view = await_end(&control.app.runner, &id).await.unwrap();
        assert_eq!(
            (view.status, view.error.map(|e| e.code)),
            (status, (behind == 400).then(|| "clock_behind".into()))
        );
        control.close().await;
    }
}

#[tokio::test]
async fn what_is_superseded_in_a_storage_is_not_made_good_for() {
    let fixture = Fixture::new().await;
    let backup = partial(&fixture.world, &fixture.control, Shop { engine: "memo", replicas: 0 })
        .await
        .unwrap();
    let cluster = mainstay_world::cluster(fixture.app(), "shop").await.unwrap();
    into_both(&fixture.control, &cluster).await.unwrap();
    age(&fixture, &backup, 11).await;
    assert_eq!(task(&fixture, &backup).await, (0, false));
    assert_eq!(fixture.reload(&backup).await.status, BackupStatus::Partial);
}

#[tokio::test]
async fn dual_region_is_two_labels_or_a_refusal() {
    let fixture = Fixture::new().await;
    let cluster = fixture.control.deploy("shop", "memo", 0).await.unwrap();
    let dual = || dto::CreateBackup { dual_region: true, ..kept_backup() };
    let refused = requests::backups::create(fixture.app(), &test_actor(), &cluster, dual())
        .await
        .unwrap_err();
    assert_eq!(refused.code, "one_region");
    for (name, region) in [("eu-one", "eu-1"), ("eu-two", "eu-1"), ("us-one", "us-1")] {
        let place = StorageLocation::Local { path: format!("/srv/{name}").into() };
        let new = NewStorage {
            name: name.into(),
            place,
            region: Some(region.into()),
            secret: None,
            limits: Default::default(),
            offsite: None,
        };
        storages::add(fixture.app(), &project(fixture.app()).await.unwrap().id, new).await.unwrap();
    }
    let (backup, id) =
        requests::backups::create(fixture.app(), &test_actor(), &cluster, dual()).await.unwrap();
    fixture.control.await_success(&id).await.unwrap();
    let made = fixture.reload(&backup).await;
    let names: Vec<_> = made.copies.iter().map(|c| c.storage_name.as_str()).collect();
    assert_eq!((names, made.status), (vec!["eu-one", "us-one"], BackupStatus::Completed));
    let named = dto::CreateBackup { storages: vec!["eu-one".into(), "eu-two".into()], ..dual() };
    assert_eq!(
        requests::backups::create(fixture.app(), &test_actor(), &cluster, named)
            .await
            .unwrap_err()
            .code,
        "one_region"
    );
}

#[tokio::test]
async fn a_group_backup_is_what_its_parts_are() {
    let fixture = Fixture::new().await;
    let mut members = vec![];
    for (name, engine) in [("shop", "memo"), ("store", "ledger")] {
        let cluster = fixture.control.deploy(name, engine, 0).await.unwrap();
        fixture.world.write(&cluster, "a").unwrap();
        members.push(cluster);
    }
    add_second(&fixture.control, None).await.unwrap();
    for cluster in &members {
        into_both(&fixture.control, cluster).await.unwrap();
    }
    let project = project(fixture.app()).await.unwrap().id;
    let names = ["shop".to_string(), "store".to_string()];
    let group = groups::create(fixture.app(), &project, "both", &names).await.unwrap();
    fixture.world.fakes.faults.switch("storage.gone.second", true);
    let new =
        dto::CreateBackup { storages: vec!["local".into(), "second".into()], ..kept_backup() };
    let (whole, id) = groups::back_up(fixture.app(), &test_actor(), &group, new).await.unwrap();
    fixture.end(&id).await;
    fixture.world.fakes.faults.switch("storage.gone.second", false);
    let reload = || async {
        groups::resolve_backup(fixture.app(), &project, whole.id.as_str()).await.unwrap()
    };
    let now = reload().await;
    assert_eq!(
        (now.whole.status, now.is_restorable()),
        (GroupBackupStatus::Partial, true),
        "{now:?}"
    );
    assert!(now.whole.error.as_ref().unwrap().contains("second"), "{now:?}");

    for (done, (_, part)) in now.parts.iter().enumerate() {
        assert_eq!(
            fixture.copy(part.as_ref().unwrap(), "second").await.unwrap().status,
            ExecutionStatus::Succeeded
        );
        let wanted =
            if done == 0 { GroupBackupStatus::Partial } else { GroupBackupStatus::Completed };
        let stored =
            store::groups::backup(&mut fixture.app().store.read().await.unwrap(), &whole.id)
                .await
                .unwrap();
        assert_eq!(
            (stored.status, stored.error.is_none()),
            (wanted, done == 1),
            "told of when it happens"
        );
    }
    // And no more than its parts: one that is found damaged everywhere takes the whole with it.
    let part = reload().await.parts[0].1.clone().unwrap();
    for copy in &part.copies {
        fixture.world.fakes.storages.damage_in(&copy.storage_name, copy.snapshot.as_ref().unwrap());
    }
    let id = requests::backups::verify(fixture.app(), &test_actor(), &part).await.unwrap();
    assert_eq!(fixture.end(&id).await.status, ExecutionStatus::Failed);
    let now = reload().await;
    assert_eq!(
        (now.whole.status, now.is_restorable()),
        (GroupBackupStatus::Failed, false),
        "{now:?}"
    );
}

/// Adds so many newer backups that `like` is not on the first page of any list.
async fn push_off_first_page(fixture: &Fixture, like: &Backup) {
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    for n in 0..130 {
        let mut row = Backup {
            id: mainstay_model::BackupId::new(),
            created_at: like.created_at.plus_seconds(n + 1),
            ..like.clone()
        };
        row.copies.iter_mut().for_each(|c| c.tries = 99);
        store::backups::insert(&mut tx, &row).await.unwrap();
    }
    store::commit(tx).await.unwrap();
}

#[tokio::test]
async fn an_old_copy_is_completed_however_many_newer_ones_are_missing() {
    let fixture = Fixture::new().await;
    let backup = partial(&fixture.world, &fixture.control, Shop { engine: "memo", replicas: 0 })
        .await
        .unwrap();
    age(&fixture, &backup, 11).await;
    push_off_first_page(&fixture, &fixture.reload(&backup).await).await;
    assert_eq!(task(&fixture, &backup).await, (0, true));
}

#[tokio::test]
async fn old_backups_are_locked_as_the_newest_are() {
    let fixture = Fixture::new().await;
    let (_, backup) =
        Shop { engine: "memo", replicas: 0 }.open(&fixture.world, &fixture.control).await.unwrap();
    let mut old = fixture.reload(&backup).await;
    old.expires_at = Some(fixture.app().now().plus_days(30));
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    store::backups::update(&mut tx, &old).await.unwrap();
    let row = store::storages::get(&mut tx, &old.copies[0].storage).await.unwrap();
    let rows = vec![mainstay_model::backup::Check::new("object_lock", true, "yes")];
    let last_check =
        Some(mainstay_model::backup::LastHealthCheck { at: fixture.app().now(), ok: true, rows });
    store::storages::update(&mut tx, &store::storages::StorageRow { last_check, ..row })
        .await
        .unwrap();
    store::commit(tx).await.unwrap();
    push_off_first_page(&fixture, &old).await;
    let asked = async || fixture.reload(&old).await.copies[0].lock.is_some();
    object_lock::lock_newest(fixture.app()).await.unwrap();
    assert!(!asked().await);
    object_lock::lock_all(fixture.app()).await.unwrap();
    assert!(asked().await);
}
