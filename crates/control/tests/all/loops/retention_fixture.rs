//! Fixture for retention tests: a manual clock, and one cluster whose backups expire by that clock.
use mainstay_control::{
    App,
    requests::{
        self,
        backups::{self, retention},
    },
    services,
    tasks::backups::{expire, overdue},
};
use mainstay_model::{
    BackupId, Time,
    alert::AlertKind,
    backup::{Backup, BackupKind},
    cluster::Cluster,
    retention::Retention,
};
use mainstay_operations::{Clock, ExecutionStatus, OperationFilter};
use mainstay_store as store;
use mainstay_world::{ControlPlane, World, kept_backup, test_actor};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

pub const HOUR: i64 = 3600;
pub const DAY: i64 = 24 * HOUR;

pub struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> Time {
        Time::from_micros(self.0.load(Ordering::SeqCst))
    }
}

impl ManualClock {
    pub fn at(text: &str) -> Arc<ManualClock> {
        Arc::new(ManualClock(AtomicI64::new(Time::parse(text).unwrap().micros())))
    }
    pub fn set(&self, now: Time) {
        self.0.store(now.micros(), Ordering::SeqCst);
    }
    pub fn advance(&self, seconds: i64) {
        self.0.fetch_add(seconds * 1_000_000, Ordering::SeqCst);
    }
}

pub struct Fixture {
    pub world: World,
    pub control: ControlPlane,
    pub clock: Arc<ManualClock>,
    pub shop: Cluster,
    /// The time until which each good backup must be kept.
    pub promised: BTreeMap<BackupId, Time>,
}

pub async fn set_up() -> Fixture {
    let world = World::new().await.unwrap();
    let clock = ManualClock::at("2026-01-01T03:00:00Z");
    world.set_clock(clock.clone());
    let control = world.start_control().await.unwrap();
    let shop = control.deploy("shop", "memo", 0).await.unwrap();
    // The first run of retention records the time of the clock.
    expire::all(&control.app).await.unwrap();
    Fixture { world, control, clock, shop, promised: BTreeMap::new() }
}

impl Fixture {
    pub fn app(&self) -> &Arc<App> {
        &self.control.app
    }

    pub async fn backups(&self) -> Vec<Backup> {
        self.world.backups().await.unwrap()
    }

    /// Waits until no operation is active.
    pub async fn await_idle(&self) {
        let active = OperationFilter { active_only: true, ..OperationFilter::default() };
        mainstay_testkit::eventually("all operations end", async || {
            mainstay_testkit::saw(
                self.app().runner.list(active.clone(), None, 10).await.unwrap().items,
            )
            .is_empty()
        })
        .await;
    }

    pub async fn run_expiry(&self) {
        expire::all(self.app()).await.unwrap();
        self.await_idle().await;
    }

    /// Takes a manual backup, and turns it into a scheduled one with these rules.
    pub async fn scheduled_backup(&mut self, rules: &Retention) -> Backup {
        let (backup, id) =
            backups::create(self.app(), &test_actor(), &self.shop, kept_backup()).await.unwrap();
        let _ = mainstay_world::await_end(&self.app().runner, &id).await.unwrap();
        let mut tx = self.app().store.begin_write().await.unwrap();
        let mut row = store::backups::get(&mut tx, &backup.id).await.unwrap();
        row.kind = BackupKind::Scheduled;
        row.retention = Some(rules.clone());
        row.expires_at = rules.days.map(|d| row.created_at.plus_days(d));
        store::backups::update(&mut tx, &row).await.unwrap();
        store::commit(tx).await.unwrap();
        if row.is_good() {
            self.promised.insert(row.id.clone(), row.expires_at.unwrap_or(row.created_at));
        }
        row
    }

    pub async fn warnings(&self) -> Vec<String> {
        store::retention::notes(&mut self.app().store.read().await.unwrap(), &self.shop.id)
            .await
            .unwrap()
            .warnings
    }

    pub async fn drill(&self, backup: &Backup, end: ExecutionStatus) {
        let id = backups::start_restore_test(self.app(), &test_actor(), backup).await.unwrap();
        assert_eq!(mainstay_world::await_end(&self.app().runner, &id).await.unwrap().status, end);
    }

    /// Runs the check for overdue backups, and returns the kinds of the open alerts.
    pub async fn alerts(&self) -> Vec<AlertKind> {
        overdue::all(self.app()).await.unwrap();
        let open =
            store::alerts::all_open(&mut self.app().store.read().await.unwrap()).await.unwrap();
        open.into_iter().map(|a| a.condition.kind).collect()
    }

    /// Confirms the deletion if retention warns that many backups would be deleted at once.
    pub async fn confirm_deletions(&self) {
        if self.warnings().await.iter().any(|w| w.contains("at once")) {
            retention::apply(self.app(), &self.shop).await.unwrap();
        }
    }

    /// Asserts that no backup was deleted too early, and that rows and snapshots match.
    pub async fn assert_retention(&self, when: &str) {
        let all = self.backups().await;
        let now = self.clock.now();
        let good: Vec<&Backup> = all.iter().filter(|b| b.is_good()).collect();
        assert!(good.len() >= self.promised.len().min(2), "{when}: {good:?}");
        let newest = self.promised.keys().next_back();
        assert!(
            newest.is_none_or(|id| good.iter().any(|b| &b.id == id)),
            "{when}: the last good one is gone"
        );
        for (id, _) in self.promised.iter().filter(|(_, until)| **until > now) {
            assert!(good.iter().any(|b| &b.id == id), "{when}: {id} was promised for longer");
        }
        let published =
            self.world.fakes.storages.published().into_values().flatten().collect::<Vec<_>>();
        for backup in all
            .iter()
            .filter(|b| b.is_good() || b.deleting.is_some() && b.copies.iter().any(|c| c.is_good()))
        {
            assert!(
                published.iter().any(|p| p == backup.id.as_str()),
                "{when}: {} is a row without a snapshot",
                backup.id
            );
        }
        for id in &published {
            assert!(
                all.iter().any(|b| b.id.as_str() == id),
                "{when}: {id} is a snapshot without a row"
            );
        }
    }

    pub fn published(&self) -> Vec<String> {
        let mut all: Vec<_> =
            self.world.fakes.storages.published().into_values().flatten().collect();
        all.sort();
        all
    }

    /// Returns what the storage's health check says about undeletable objects.
    pub async fn left_behind(&self) -> Option<String> {
        let row =
            services::storages::resolve(self.app(), &self.shop.project, "local").await.unwrap();
        let report = requests::storages::check(self.app(), &row).await.unwrap();
        report.rows.into_iter().find(|r| r.name == "left_behind").map(|r| r.detail)
    }

    pub async fn assert_nothing_stuck(&self) {
        let all =
            self.app().runner.list(OperationFilter::default(), None, 500).await.unwrap().items;
        assert!(
            all.iter().all(|v| v.status.is_final() && v.status != ExecutionStatus::Stuck),
            "{all:?}"
        );
    }
}

/// Random numbers that a seed repeats.
pub struct SeededRandom(pub u64);

impl SeededRandom {
    pub fn below(&mut self, sides: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}
