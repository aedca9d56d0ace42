//! Schedules and retention together over a year, in four time zones: the control plane and the
//! agent are killed and restarted, the clock jumps both ways, and storages have outages. After each
//! step, no backup is deleted before its retention ends, and each cluster's last good backup is
//! intact. `make soak` runs the year; other runs cover the two months in which all four zones
//! change their clocks.

use crate::loops::retention_fixture::{HOUR, ManualClock, SeededRandom};
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::backups::{retention, schedules},
    tasks::backups::{expire, schedule},
};
use mainstay_model::{
    BackupId, ClusterId, Error, Time,
    backup::Backup,
    cluster::Cluster,
    retention::{Gfs, Retention},
    schedule::Timing,
};
use mainstay_operations::{Clock, OperationFilter};
use mainstay_store as store;
use mainstay_world::{ControlPlane, World};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

fn days() -> i64 {
    if mainstay_testkit::soaks() { 365 } else { 61 }
}
/// Clocks that change at two, at three, by half an hour, and at midnight; the hour is one that is
/// left out or comes twice.
const ZONES: [(&str, u8); 4] = [
    ("Europe/Berlin", 2),
    ("America/New_York", 2),
    ("Australia/Lord_Howe", 2),
    ("America/Santiago", 0),
];

struct Year {
    world: World,
    control: ControlPlane,
    clock: Arc<ManualClock>,
    clusters: Vec<Cluster>,
    /// Every backup that was ever good: when it was made, and until when it was promised.
    promised: BTreeMap<ClusterId, BTreeMap<BackupId, (Time, Time)>>,
    /// The latest that any clock ever said.
    latest: Time,
}

async fn begin() -> Year {
    let world = World::new().await.unwrap();
    let clock = ManualClock::at("2026-03-01T00:00:00Z");
    world.set_clock(clock.clone());
    let control = world.start_control().await.unwrap();
    let mut clusters = Vec::new();
    for (at, (zone, hour)) in ZONES.iter().enumerate() {
        let cluster = control.deploy(&format!("shop-{at}"), "memo", 0).await.unwrap();
        let rules = match at {
            0 => Retention::from_days(7),
            1 => Retention { keep_last: Some(3), ..Retention::default() },
            2 => Retention {
                days: Some(3),
                gfs: Some(Gfs { weekly: 2, monthly: 2, ..Gfs::default() }),
                ..Retention::default()
            },
            _ => Retention::from_days(1),
        };
        let timing = Timing::new(Timing::every_day(), [*hour].into(), zone).unwrap();
        let request = dto::SetSchedule {
            days: Some(timing.days.iter().copied().collect()),
            times: Some(timing.times().into_iter().collect()),
            time_zone: Some(timing.time_zone.clone()),
            retention: Some(rules),
            ..dto::SetSchedule::default()
        };
        schedules::set(&control.app, &cluster, request).await.unwrap();
        clusters.push(cluster);
    }
    let latest = clock.now();
    Year { world, control, clock, clusters, promised: BTreeMap::new(), latest }
}

impl Year {
    fn app(&self) -> &Arc<App> {
        &self.control.app
    }

    fn set(&mut self, now: Time) {
        self.clock.set(now);
        self.latest = self.latest.max(now);
    }

    async fn await_idle(&self) {
        let active = OperationFilter { active_only: true, ..OperationFilter::default() };
        mainstay_testkit::eventually("all operations end", async || {
            mainstay_testkit::saw(
                self.app().runner.list(active.clone(), None, 10).await.unwrap().items,
            )
            .is_empty()
        })
        .await;
    }

    /// Runs the scheduler and then retention.
    async fn run_tasks(&mut self) {
        schedule::tick(self.app()).await.unwrap();
        self.await_idle().await;
        self.note_good().await;
        expire::all(self.app()).await.unwrap();
        self.await_idle().await;
    }

    async fn backups_of(&self, cluster: &Cluster) -> Vec<Backup> {
        store::backups::of_cluster(&mut self.app().store.read().await.unwrap(), &cluster.id)
            .await
            .unwrap()
    }

    async fn note_good(&mut self) {
        for cluster in &self.clusters.clone() {
            for backup in self.backups_of(cluster).await.into_iter().filter(Backup::is_good) {
                let until = backup.expires_at.unwrap_or(backup.created_at);
                self.promised
                    .entry(cluster.id.clone())
                    .or_default()
                    .entry(backup.id)
                    .or_insert((backup.created_at, until));
            }
        }
    }

    /// All there is dies where it stands, and comes back.
    async fn kill(&mut self, agent_too: bool) {
        if agent_too {
            self.world.kill_agent().await;
            self.world.start_agent().await.unwrap();
        }
        let fresh = self.world.start_control().await.unwrap();
        std::mem::replace(&mut self.control, fresh).close().await;
    }

    async fn assert_retention(&self, when: &str) {
        let published: BTreeSet<String> =
            self.world.fakes.storages.published().into_values().flatten().collect();
        let mut rows = BTreeSet::new();
        for cluster in &self.clusters {
            let all = self.backups_of(cluster).await;
            rows.extend(all.iter().map(|b| b.id.to_string()));
            let good: Vec<&Backup> = all.iter().filter(|b| b.is_good()).collect();
            let Some(promised) = self.promised.get(&cluster.id) else { continue };
            assert!(
                good.len() >= promised.len().min(2),
                "{when}: {} has {} good ones",
                cluster.name,
                good.len()
            );
            let (last, _) = promised.iter().max_by_key(|(id, (made, _))| (*made, *id)).unwrap();
            assert!(
                good.iter().any(|b| &b.id == last),
                "{when}: the last good one of {} is gone",
                cluster.name
            );
            for (id, _) in promised.iter().filter(|(_, (_, until))| *until > self.latest) {
                assert!(
                    good.iter().any(|b| &b.id == id),
                    "{when}: {id} of {} was promised for longer",
                    cluster.name
                );
            }
            for backup in good {
                assert!(
                    published.contains(backup.id.as_str()),
                    "{when}: {} is a row without a snapshot",
                    backup.id
                );
            }
        }
        assert!(published.iter().all(|id| rows.contains(id)), "{when}: a snapshot without a row");
    }

    async fn confirm_deletions(&self) {
        for cluster in &self.clusters {
            let notes =
                store::retention::notes(&mut self.app().store.read().await.unwrap(), &cluster.id)
                    .await
                    .unwrap();
            if notes.warnings.iter().any(|w| w.contains("at once")) {
                retention::apply(self.app(), cluster).await.unwrap();
            }
        }
    }

    async fn next(&self) -> Time {
        let next =
            store::schedules::next_at(&mut self.app().store.read().await.unwrap()).await.unwrap();
        let now = self.clock.now();
        next.map_or(now.plus_days(1), |at| at.max(now.plus_seconds(1)).min(now.plus_days(1)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seasons_of_schedules_and_retention() {
    let mut y = begin().await;
    let mut random = SeededRandom(42);
    let end = y.clock.now().plus_days(days());
    let mut steps = 0;
    let mut kills = 0;
    let mut back = 0;
    let mut leaps = 0;
    let away = Error::unavailable("away".into(), "it does not answer");
    while y.clock.now() < end {
        let now = y.clock.now();
        let faults = y.world.fakes.faults.clone();
        let then = match random.below(50) {
            0 | 1 => {
                kills += 1;
                y.kill(steps % 2 == 0).await;
                now.plus_seconds(HOUR * random.below(72) as i64)
            }
            2 => {
                back += 1;
                now.plus_seconds(-HOUR * (1 + random.below(30) as i64))
            }
            3 => {
                leaps += 1;
                now.plus_seconds(HOUR * (49 + random.below(48) as i64))
            }
            4 | 5 => {
                faults.fail("storage.put", 9, away.clone());
                y.next().await
            }
            6 => {
                faults.fail("storage.list", 4, away.clone());
                y.next().await
            }
            7 => {
                faults.fail("storage.delete", 1, away.clone());
                y.next().await
            }
            8 => {
                faults.lose_reply("storage.delete");
                y.next().await
            }
            _ => y.next().await,
        };
        y.set(then);
        y.run_tasks().await;
        faults.clear();
        y.confirm_deletions().await;
        y.assert_retention(&format!("step {steps} at {then}")).await;
        steps += 1;
    }
    let counts: Vec<usize> = y.clusters.iter().map(|c| y.promised[&c.id].len()).collect();
    let months = days() as usize / 30;
    let enough = counts.iter().all(|n| *n > 17 * months)
        && 2 * kills > months
        && 4 * back > months
        && 4 * leaps > months;
    assert!(enough, "{steps} steps, {counts:?}, {kills} {back} {leaps}");
    for cluster in &y.clusters {
        let left = y.backups_of(cluster).await.len();
        assert!(
            left < 40,
            "{} of {} are left of {}: retention does its work",
            left,
            y.promised[&cluster.id].len(),
            cluster.name
        );
    }
}
