//! Object lock: which backups and parts of the WAL archive are locked, for how long, and when locks
//! are extended.
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{self, restores::rehearsals::appendix},
    services,
    tasks::backups::{archive_wal, object_lock, self_backup},
};
use mainstay_model::{
    BackupId, Time,
    backup::{Backup, ObjectLock},
    cluster::Cluster,
    retention::{BackupPolicy, Retention},
    wal::{PitrConfig, WalPart},
};
use mainstay_operations::Clock;
use mainstay_store as store;
use mainstay_world::{ControlPlane, World, kept_backup, project, test_actor};
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

const HOUR: i64 = 3600;

/// As much later than it is as was said.
#[derive(Default)]
pub struct ShiftedClock(pub AtomicI64);

impl Clock for ShiftedClock {
    fn now(&self) -> Time {
        mainstay_testkit::now().plus_seconds(self.0.load(Ordering::SeqCst))
    }
}

struct Fixture {
    world: World,
    control: ControlPlane,
    clock: Arc<ShiftedClock>,
    cluster: Cluster,
}

impl Fixture {
    async fn new() -> Fixture {
        let world = World::new().await.unwrap();
        world.backs_itself_up.store(true, Ordering::Relaxed);
        let clock = Arc::new(ShiftedClock::default());
        world.set_clock(clock.clone());
        world.clients.set_idle(true);
        world.fakes.faults.switch("storage.locks.local", true);
        let control = world.start_control().await.unwrap();
        let cluster = control.deploy("shop", "memo", 0).await.unwrap();
        let local = services::storages::resolve(
            &control.app,
            &project(&control.app).await.unwrap().id,
            "local",
        )
        .await
        .unwrap();
        requests::storages::check(&control.app, &local).await.unwrap();
        Fixture { world, control, clock, cluster }
    }

    fn app(&self) -> &App {
        &self.control.app
    }

    fn advance_hours(&self, hours: i64) {
        self.clock.0.fetch_add(hours * HOUR, Ordering::SeqCst);
    }

    async fn back_up(&self, new: dto::CreateBackup) -> Backup {
        let (backup, id) =
            requests::backups::create(self.app(), &test_actor(), &self.cluster, new).await.unwrap();
        self.control.await_success(&id).await.unwrap();
        backup
    }

    /// One of which the newest three are kept, and no day is said.
    async fn back_up_counted(&self) -> Backup {
        let backup = self.back_up(kept_backup()).await;
        let mut tx = self.app().store.begin_write().await.unwrap();
        let fresh = store::backups::get(&mut tx, &backup.id).await.unwrap();
        let retention = Some(Retention { keep_last: Some(3), ..Retention::default() });
        store::backups::update(&mut tx, &Backup { retention, ..fresh }).await.unwrap();
        store::commit(tx).await.unwrap();
        backup
    }

    /// Returns the number of new locks, and the remaining hours of the lock of `backup`.
    async fn run_lock_task(&self, backup: &Backup) -> (u64, Option<i64>) {
        let before = self.world.fakes.faults.visits("storage.lock");
        object_lock::lock_all(self.app()).await.unwrap();
        let now = self.clock.now();
        let fresh = services::backups::get(self.app(), &backup.id).await.unwrap();
        let hours =
            |l: &ObjectLock| (l.requested_until.seconds_since(now) / HOUR as f64).round() as i64;
        (
            self.world.fakes.faults.visits("storage.lock") as u64 - before as u64,
            fresh.copies[0].lock.as_ref().map(hours),
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_a_day_is_locked_until_then_and_what_has_none_for_three_days_at_a_time() {
    let fixture = Fixture::new().await;
    let dated =
        fixture.back_up(dto::CreateBackup { retention_days: Some(10), ..Default::default() }).await;
    assert_eq!(fixture.run_lock_task(&dated).await, (1, Some(240)));
    let kept = fixture.back_up(kept_backup()).await;
    assert_eq!(fixture.run_lock_task(&kept).await, (1, Some(72)));
    assert_eq!(fixture.run_lock_task(&kept).await, (0, Some(72)), "once is enough");
    fixture.advance_hours(35);
    assert_eq!(fixture.run_lock_task(&kept).await, (0, Some(37)));
    fixture.advance_hours(2);
    assert_eq!(fixture.run_lock_task(&kept).await, (1, Some(72)), "and again before it is over");
    assert_eq!(
        fixture.run_lock_task(&dated).await,
        (0, Some(203)),
        "a day is no other day by that"
    );
    // A user who requests the deletion gets the reason.
    let fresh = services::backups::get(fixture.app(), &kept.id).await.unwrap();
    assert_eq!(
        requests::backups::delete(fixture.app(), &test_actor(), &fresh).await.unwrap_err().code,
        "backup_locked"
    );
}

/// A lock that was only kept up by itself would never end.
#[tokio::test(flavor = "multi_thread")]
async fn what_only_its_lock_keeps_is_let_go() {
    let fixture = Fixture::new().await;
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    let policy = BackupPolicy { min_keep: 1, ..BackupPolicy::default() };
    store::retention::put_policy(&mut tx, &fixture.cluster.id, &policy).await.unwrap();
    store::commit(tx).await.unwrap();
    let first = fixture.back_up_counted().await;
    assert_eq!(fixture.run_lock_task(&first).await, (1, Some(72)));
    for _ in 0..3 {
        fixture.back_up_counted().await;
    }
    fixture.advance_hours(48);
    assert_eq!(
        fixture.run_lock_task(&first).await,
        (3, Some(24)),
        "the three that the rule keeps, and not the fourth"
    );
    fixture.advance_hours(25);
    let fresh = services::backups::get(fixture.app(), &first.id).await.unwrap();
    assert_eq!(fresh.locked_until(fixture.clock.now()), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_that_does_not_lock_now_is_asked_again() {
    let fixture = Fixture::new().await;
    let kept = fixture.back_up(kept_backup()).await;
    fixture.world.fakes.faults.fail(
        "storage.lock",
        1,
        mainstay_model::Error::unavailable("away".into(), "it does not answer"),
    );
    object_lock::lock_all(fixture.app()).await.unwrap();
    let seen = services::backups::get(fixture.app(), &kept.id).await.unwrap().copies[0]
        .lock
        .clone()
        .unwrap();
    assert!(seen.until.is_none(), "{seen:?}");
    assert!(seen.error.is_some(), "{seen:?}");
    assert_eq!(fixture.run_lock_task(&kept).await.0, 0, "not at once");
    fixture.advance_hours(1);
    assert_eq!(fixture.run_lock_task(&kept).await, (1, Some(72)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsals_report_counts_only_locks_that_hold() {
    let fixture = Fixture::new().await;
    let app = fixture.app();
    let row = async || {
        let text = appendix::render(&app.store, appendix::Source::Live(app), app.now()).await;
        let row = text.lines().find(|line| line.starts_with("| default/shop |"));
        row.unwrap_or_else(|| panic!("{text}")).to_string()
    };
    assert_eq!(row().await, "| default/shop | - | no backup | - | - |");
    let first = fixture.back_up(kept_backup()).await;
    object_lock::lock_all(app).await.unwrap();
    let locked = services::backups::get(app, &first.id).await.unwrap();
    let until = locked.locked_until(app.now()).unwrap().format_utc();
    let expected = format!("| default/shop | local | locked until {until} | 1 of 1 | - |");
    assert_eq!(row().await, expected);

    fixture.back_up(kept_backup()).await;
    let away = mainstay_model::Error::unavailable("away".into(), "it does not answer");
    fixture.world.fakes.faults.fail("storage.lock", 1, away);
    object_lock::lock_all(app).await.unwrap();
    let failed = row().await;
    assert!(failed.contains("| not locked | 1 of 2; the last attempt failed for 1 |"), "{failed}");
    fixture.advance_hours(73);
    assert!(row().await.contains("| 0 of 2"));
}

/// A part that grows no more is locked for as long as the window reaches back, and then with what
/// needs it.
#[tokio::test(flavor = "multi_thread")]
async fn parts_of_the_log_are_locked_too() {
    let fixture = Fixture::new().await;
    let base = fixture.back_up(kept_backup()).await;
    let base = services::backups::get(fixture.app(), &base.id).await.unwrap();
    fixture.run_lock_task(&base).await;
    let storage = base.copies[0].storage.clone();
    let snapshot = base.copies[0].snapshot.clone().unwrap();
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    let cluster = store::clusters::get(&mut tx, &fixture.cluster.id).await.unwrap();
    let pitr = Some(PitrConfig { storages: vec![storage.clone()], keep_days: 7 });
    store::clusters::update(&mut tx, &Cluster { pitr, ..cluster }).await.unwrap();
    let now = fixture.clock.now();
    let part = |segments: u64| WalPart {
        id: BackupId::new(),
        cluster: fixture.cluster.id.clone(),
        storage: storage.clone(),
        snapshot: snapshot.clone(),
        chain_id: "a".into(),
        chain_started_at: now,
        history: "h".into(),
        from: 0,
        to: 9,
        until: now,
        stored_at: now,
        first: "a".into(),
        last: "b".into(),
        segments,
        bytes: 9,
        lock: None,
        damage: None,
        has_changes: false,
    };
    let grown = part(32);
    let growing = part(3);
    store::wal::put_part(&mut tx, &grown).await.unwrap();
    store::wal::put_part(&mut tx, &growing).await.unwrap();
    store::commit(tx).await.unwrap();
    let locks = async || {
        let parts =
            store::wal::parts(&mut fixture.app().store.read().await.unwrap(), &fixture.cluster.id)
                .await
                .unwrap();
        let hours = |id: &BackupId| {
            let part = parts.iter().find(|p| &p.id == id).unwrap();
            part.lock.as_ref().map(|l| {
                (l.requested_until.seconds_since(fixture.clock.now()) / HOUR as f64).round() as i64
            })
        };
        (hours(&grown.id), hours(&growing.id))
    };
    object_lock::lock_all(fixture.app()).await.unwrap();
    assert_eq!(locks().await, (Some(168), None));
    fixture.advance_hours(2);
    object_lock::lock_all(fixture.app()).await.unwrap();
    assert_eq!(
        locks().await,
        (Some(166), Some(166)),
        "nothing takes the place of the other one any more"
    );
    // The backup they go on from is kept without an end, and so are they.
    fixture.advance_hours(150);
    object_lock::lock_all(fixture.app()).await.unwrap();
    assert_eq!(locks().await, (Some(72), Some(72)));
    // Locked ones are not asked to go.
    let deletes = fixture.world.fakes.faults.visits("storage.delete");
    archive_wal::expire_parts(fixture.app()).await.unwrap();
    assert_eq!(fixture.world.fakes.faults.visits("storage.delete"), deletes);
}

/// The recovery kit opens only Mainstay's own backup, which has the keys of all others.
#[tokio::test(flavor = "multi_thread")]
async fn an_own_backup_stays_locked_as_long_as_any_backup() {
    let fixture = Fixture::new().await;
    let app = fixture.app();
    let dir = app.options.self_backup_dir.clone().unwrap();
    let copy = async || self_backup::check(app, &dir, &mut None, true).await.unwrap();
    let storage = app.all_storages().await.unwrap().remove(0).id;
    // Returns the locked snapshot, and the remaining days of its lock.
    let renew = async || {
        object_lock::lock_all(app).await.unwrap();
        let text = app.stored_value(&format!("recovery_locks/{storage}")).await.unwrap().unwrap();
        let locks: serde_json::Value = serde_json::from_str(&text).unwrap();
        let lock: ObjectLock = serde_json::from_value(locks["own_lock"].clone()).unwrap();
        assert_eq!(lock.error, None);
        let days = lock.requested_until.seconds_since(fixture.clock.now()) / (24 * HOUR) as f64;
        (locks["own_backup"]["snapshot"].clone(), days.round() as i64)
    };
    copy().await;
    let (first, days) = renew().await;
    assert_eq!(days, 3);
    fixture.back_up(dto::CreateBackup { retention_days: Some(30), ..Default::default() }).await;
    assert_eq!(renew().await, (first.clone(), 31));
    for _ in 0..15 {
        copy().await;
    }
    fixture.back_up(dto::CreateBackup { retention_days: Some(60), ..Default::default() }).await;
    assert_eq!(renew().await, (first.clone(), 61), "newer copies do not displace it");
    fixture.advance_hours(48);
    copy().await;
    let (later, days) = renew().await;
    assert!(later != first && days == 59, "{later} {days}");
    fixture.advance_hours(58 * 24);
    assert!(renew().await.1 >= 3, "the backups that stay are locked again");
}
