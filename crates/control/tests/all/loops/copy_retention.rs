//! Retention per copy: one backup is kept for a week in one storage and longer in another.

use crate::loops::{
    retention_fixture::{DAY, ManualClock},
    scenario::{Scenario, Shop, check_failed},
};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    ops::{
        backups::delete_expired::{self, ExpireBackups},
        submit,
    },
    requests::{
        self,
        backups::{retention, schedules},
        storages,
    },
    services,
    tasks::backups::{expire, retry_copies},
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{
    Error, OperationId, Result,
    backup::{Backup, BackupStatus},
    cluster::Cluster,
    retention::Retention,
};
use mainstay_operations::{LockMode, Operation, OperationFilter};
use mainstay_store as store;
use mainstay_world::{ControlPlane, World, await_end, cluster, copy_backup, project, test_actor};
use std::sync::Arc;

async fn add_second(control: &ControlPlane) -> Result<()> {
    let place = StorageLocation::Local { path: "/srv/second".into() };
    let new = storages::NewStorage {
        name: "second".into(),
        place,
        region: None,
        secret: None,
        limits: Default::default(),
        offsite: None,
    };
    storages::add(&control.app, &project(&control.app).await?.id, new).await.map(drop)
}

/// Kept 90 days in `second`, and 7 in `local`.
fn week_here() -> dto::CreateBackup {
    dto::CreateBackup {
        storages: vec!["local".into(), "second".into()],
        retention_days: Some(90),
        copy_retention: [("local".into(), 7)].into(),
        ..Default::default()
    }
}

async fn back_up(control: &ControlPlane, cluster: &Cluster) -> Result<Backup> {
    let (backup, id) =
        requests::backups::create(&control.app, &test_actor(), cluster, week_here()).await?;
    let _ = await_end(&control.app.runner, &id).await?;
    services::backups::get(&control.app, &backup.id).await
}

fn here(b: &Backup) -> &mainstay_model::backup::StoredCopy {
    &b.copies[0]
}

/// Of two backups the copy here is to go, and it is too late to bring it back.
#[derive(Clone)]
pub struct Expire(pub Shop);

#[async_trait(?Send)]
impl Scenario for Expire {
    fn kind(&self) -> &'static str {
        ExpireBackups::KIND
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let shop = control.deploy("shop", self.0.engine, self.0.replicas).await?;
        world.write(&shop, "a")?;
        add_second(control).await?;
        for _ in 0..2 {
            back_up(control, &shop).await?;
        }
        let mut tx = control.app.store.begin_write().await?;
        for mut backup in world.backups().await? {
            let until = backup.created_at;
            let copy = &mut backup.copies[0];
            (copy.status, copy.deleting_until, copy.expires_at) =
                (BackupStatus::Deleting, Some(until), Some(until));
            store::backups::update(&mut tx, &backup).await?;
        }
        store::commit(tx).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        let shop = cluster(app, "shop").await?;
        let backups = store::backups::of_cluster(&mut *app.store.read().await?, &shop.id).await?;
        let copies = backups.iter().map(|b| (b.id.clone(), here(b).storage.clone())).collect();
        let state = delete_expired::State { copies, ..delete_expired::State::of(&shop.id) };
        let key = submit::subject_of(&shop.project, "shop", &format!("retention/{}", shop.id));
        app.runner
            .submit(submit::submission::<ExpireBackups>(
                &state,
                Some(key),
                LockMode::Exclusive,
                "test",
            )?)
            .await
    }
    /// Both can be restored whatever happened, and a copy is gone or could still go.
    async fn check(&self, world: &World, _: &App, succeeded: bool) -> Result<()> {
        let all = world.backups().await?;
        let wanted = if succeeded {
            (BackupStatus::Expired, None)
        } else {
            (BackupStatus::Deleting, Some(()))
        };
        let fits = |b: &Backup| {
            (here(b).status, here(b).deleting_until.map(drop)) == wanted
                && b.is_good()
                && world.rows_in(b) == ["a"]
        };
        if all.len() == 2 && all.iter().all(|b| b.status == BackupStatus::Completed && fits(b)) {
            return Ok(());
        }
        check_failed(format!("{all:?}"))
    }
}

struct Fixture {
    world: World,
    control: ControlPlane,
    clock: Arc<ManualClock>,
    shop: Cluster,
}

impl Fixture {
    async fn new() -> Fixture {
        let world = World::new().await.unwrap();
        let clock = ManualClock::at("2026-01-01T03:00:00Z");
        world.set_clock(clock.clone());
        let control = world.start_control().await.unwrap();
        let shop = control.deploy("shop", "memo", 0).await.unwrap();
        add_second(&control).await.unwrap();
        expire::all(&control.app).await.unwrap();
        Fixture { world, control, clock, shop }
    }

    fn app(&self) -> &Arc<App> {
        &self.control.app
    }

    /// Looks once a day, as many days as are said.
    async fn days(&self, days: i64) {
        for _ in 0..days {
            self.clock.advance(DAY);
            self.run_expiry().await;
        }
    }

    async fn run_expiry(&self) {
        expire::all(self.app()).await.unwrap();
        let active = OperationFilter { active_only: true, ..OperationFilter::default() };
        mainstay_testkit::eventually("all operations end", async || {
            mainstay_testkit::saw(
                self.app().runner.list(active.clone(), None, 10).await.unwrap().items,
            )
            .is_empty()
        })
        .await;
    }

    async fn back_up(&self) -> Backup {
        back_up(&self.control, &self.shop).await.unwrap()
    }

    async fn fresh(&self, b: &Backup) -> Backup {
        services::backups::get(self.app(), &b.id).await.unwrap()
    }

    async fn statuses(&self) -> Vec<BackupStatus> {
        self.world.backups().await.unwrap().iter().map(|b| here(b).status).collect()
    }

    async fn warnings(&self) -> Vec<String> {
        store::retention::notes(&mut self.app().store.read().await.unwrap(), &self.shop.id)
            .await
            .unwrap()
            .warnings
    }

    /// How many backups a storage holds.
    fn held(&self) -> Vec<usize> {
        let mut counts: Vec<usize> =
            self.world.fakes.storages.published().values().map(Vec::len).collect();
        counts.sort_unstable();
        counts
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_week_here_and_the_rest_elsewhere() {
    let fixture = Fixture::new().await;
    for _ in 0..20 {
        fixture.back_up().await;
        fixture.days(1).await;
        assert_eq!(fixture.warnings().await, [] as [String; 0]);
    }
    let all = fixture.world.backups().await.unwrap();
    assert!(
        all.iter().all(|b| b.status == BackupStatus::Completed && b.is_good() && b.error.is_none()),
        "{all:?}"
    );
    let statuses = fixture.statuses().await;
    let count = |status| statuses.iter().filter(|other| **other == status).count();
    assert_eq!(
        (
            count(BackupStatus::Completed),
            count(BackupStatus::Deleting),
            count(BackupStatus::Expired)
        ),
        (6, 3, 11),
        "{statuses:?}"
    );
    assert_eq!(fixture.held(), [9, 20], "announced ones are there until it is too late");

    // Nothing takes what was let go for something that misses.
    retry_copies::all(fixture.app()).await.unwrap();
    fixture.run_expiry().await;
    assert_eq!((fixture.statuses().await, fixture.held()), (statuses, vec![9, 20]));
    let said = retention::explain(fixture.app(), &all[..1]).await.unwrap();
    assert!(said[0].copies[&here(&all[0]).storage].contains("expired in this storage"), "{said:?}");

    // A user who copies it there again gets a copy that is kept as long as the backup.
    let id = copy_backup(fixture.app(), &all[0], "local").await.unwrap();
    let _ = await_end(&fixture.app().runner, &id).await.unwrap();
    let again = fixture.fresh(&all[0]).await;
    assert!(here(&again).is_good(), "{again:?}");
    assert!(here(&again).expires_at.is_none(), "{again:?}");
    assert!(again.status == BackupStatus::Completed, "{again:?}");
    fixture.days(4).await;
    assert!(here(&fixture.fresh(&all[0]).await).is_good());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_announced_is_brought_back_by_hand_by_a_pin_and_where_the_other_copy_is_bad() {
    let fixture = Fixture::new().await;
    let mut made = vec![];
    for _ in 0..6 {
        made.push(fixture.back_up().await);
        fixture.days(1).await;
    }
    fixture.days(3).await;
    assert_eq!(fixture.statuses().await[..3], [BackupStatus::Deleting; 3]);
    let refused =
        copy_backup(fixture.app(), &fixture.fresh(&made[0]).await, "local").await.unwrap_err();
    assert_eq!(refused.code, "copy_deleting");
    let back = retention::undelete(fixture.app(), &made[0]).await.unwrap();
    assert!(here(&back).is_good(), "{back:?}");
    assert!(here(&back).expires_at.is_none(), "{back:?}");
    assert!(!back.pinned, "{back:?}");
    assert_eq!(
        retention::undelete(fixture.app(), &made[0]).await.unwrap_err().code,
        "nothing_to_undelete"
    );
    let pinned = requests::backups::set_pinned(fixture.app(), &made[1], true).await.unwrap();
    assert!(here(&pinned).is_good(), "{pinned:?}");

    fixture.world.fakes.faults.fail("storage.verify", 1, Error::integrity("a piece is damaged"));
    let id =
        requests::backups::verify(fixture.app(), &test_actor(), &fixture.fresh(&made[2]).await)
            .await
            .unwrap();
    let _ = await_end(&fixture.app().runner, &id).await.unwrap();
    let kept = fixture.fresh(&made[2]).await;
    assert_eq!(
        (kept.status, here(&kept).is_good(), kept.copies[1].status),
        (BackupStatus::Partial, true, BackupStatus::Failed),
        "{kept:?}"
    );
    fixture.days(5).await;
    assert_eq!(fixture.statuses().await[..3], [BackupStatus::Completed; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_goes_while_the_other_storage_is_away_or_much_would_go_at_once() {
    let fixture = Fixture::new().await;
    for _ in 0..8 {
        fixture.back_up().await;
    }
    fixture.days(8).await;
    let said = fixture.warnings().await;
    assert!(said.len() == 1, "{said:?}");
    assert!(said[0].contains("6 of 8 good copies from storage local at once"), "{said:?}");
    fixture.world.fakes.faults.switch("storage.gone.second", true);
    assert_eq!(
        retention::apply(fixture.app(), &fixture.shop).await.unwrap().copies,
        0,
        "nobody knows whether the others are there"
    );
    fixture.world.fakes.faults.switch("storage.gone.second", false);
    assert_eq!(
        retention::preview_current_policy(fixture.app(), &fixture.shop.id)
            .await
            .unwrap()
            .copies
            .len(),
        6
    );
    assert_eq!(retention::apply(fixture.app(), &fixture.shop).await.unwrap().copies, 6);
    fixture.world.fakes.faults.switch("storage.gone.second", true);
    fixture.days(4).await;
    let said = fixture.warnings().await;
    assert!(said.iter().any(|w| w.contains("6 copies are waiting to be deleted")), "{said:?}");
    assert_eq!(fixture.statuses().await[..6], [BackupStatus::Deleting; 6]);
    fixture.world.fakes.faults.switch("storage.gone.second", false);
    fixture.days(1).await;
    assert_eq!(
        (&fixture.statuses().await[..6], fixture.held()),
        (&[BackupStatus::Expired; 6][..], vec![2, 8])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_failed_and_is_made_good_for_lapses_as_it_would_have() {
    let fixture = Fixture::new().await;
    fixture.world.fakes.faults.switch("storage.gone.local", true);
    let partial = fixture.back_up().await;
    fixture.world.fakes.faults.switch("storage.gone.local", false);
    assert_eq!(partial.status, BackupStatus::Partial);
    let id = copy_backup(fixture.app(), &partial, "local").await.unwrap();
    let _ = await_end(&fixture.app().runner, &id).await.unwrap();
    let whole = fixture.fresh(&partial).await;
    assert_eq!(
        (whole.status, here(&whole).expires_at),
        (BackupStatus::Completed, Some(whole.created_at.plus_days(7)))
    );

    // One that failed for longer than it would have stayed is not made good for by itself.
    fixture.world.fakes.faults.switch("storage.gone.local", true);
    let late = fixture.back_up().await;
    fixture.world.fakes.faults.switch("storage.gone.local", false);
    fixture.days(8).await;
    retry_copies::all(fixture.app()).await.unwrap();
    fixture.run_expiry().await;
    assert_eq!(here(&fixture.fresh(&late).await).status, BackupStatus::Failed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_says_it_and_what_no_longer_says_something_goes() {
    let fixture = Fixture::new().await;
    let both = dto::SetSchedule {
        storages: Some(vec!["local".into(), "second".into()]),
        retention: Some(Retention::from_days(90)),
        copy_retention: Some([("local".into(), 7)].into()),
        ..Default::default()
    };
    let set = schedules::set(fixture.app(), &fixture.shop, both).await.unwrap();
    let set = schedules::view(fixture.app(), &set).await.unwrap();
    assert_eq!(set.copy_retention, [("local".to_string(), 7)].into());
    let change = async |request: dto::SetSchedule| {
        schedules::set(fixture.app(), &fixture.shop, request).await.unwrap().copy_retention
    };
    let longer = dto::SetSchedule { retention_days: Some(30), ..Default::default() };
    assert_eq!(change(longer).await.len(), 1, "what is left out stays");
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    let schedule = store::schedules::of_cluster(&mut tx, &fixture.shop.id).await.unwrap().remove(0);
    drop(tx);
    assert_eq!(schedule.copy_retention.values().collect::<Vec<_>>(), [&7]);
    let shorter = dto::SetSchedule { retention_days: Some(5), ..Default::default() };
    assert!(change(shorter).await.is_empty(), "the backups do not stay as long as that");
    let again = dto::SetSchedule {
        copy_retention: Some([("local".into(), 2)].into()),
        ..Default::default()
    };
    assert_eq!(change(again).await.len(), 1);
    let elsewhere =
        dto::SetSchedule { storages: Some(vec!["second".into()]), ..Default::default() };
    assert!(change(elsewhere).await.is_empty());
}
