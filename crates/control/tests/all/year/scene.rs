//! One installation with one cluster, whose backups and WAL archive go to two storages, and the
//! tasks that run there.

use crate::year::{DAY, HOUR, STEP_HOURS, data::Data, s3};
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{
        clusters::create,
        monitoring::notifiers,
        storages::{self, NewStorage},
    },
    services::{self, storages::repositories},
    tasks::{
        self, Periodic,
        backups::{archive_wal, expire, overdue, restore_tests, schedule, self_backup},
    },
};
use mainstay_drivers::storage::RepositoryRef;
use mainstay_model::{
    BackupId, Secret, Time,
    backup::Backup,
    cluster::Cluster,
    storage_limits::{self, StorageLimits},
};
use mainstay_operations::{Clock, ExecutionStatus, OperationFilter, OperationView, RunnerOptions};
use mainstay_storages::OpenStorages;
use mainstay_store as store;
use mainstay_testkit::{now, set_now};
use mainstay_world::{
    ControlPlane, World, call, cluster, cluster_request, fast_retries, project, test_actor,
};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

/// The position of the S3 storage in [`Scene::places`]. The other one is a directory.
pub const S3: usize = 0;
const STORAGES: [&str; 2] = ["cloud", "local"];
/// Outages take this much real time to be noticed.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(4);

pub struct Scene {
    pub world: World,
    pub control: ControlPlane,
    pub s3: Arc<s3::Server>,
    pub shop: Cluster,
    pub data: Data,
    pub places: Vec<Place>,
    /// Midnight of the first day.
    pub start: Time,
    pub counts: Counts,
    /// The requests of each upload to S3 since the last sample.
    pub uploads: Vec<u64>,
}

/// A storage, and what the test did to it.
pub struct Place {
    /// That of the cluster.
    pub repository: RepositoryRef,
    /// Where its files are, also during an outage.
    pub root: PathBuf,
    pub down_until: Option<Time>,
    pub flip: Option<Flip>,
    /// Whether the last audit could not read something that is shown as good.
    pub has_unreadable: bool,
}

#[derive(Debug)]
pub struct Flip {
    pub file: PathBuf,
    pub at: Time,
    /// By then Mainstay has to know.
    pub deadline: Time,
    /// Whether it has made something unreadable, and Mainstay has noticed.
    pub is_found: bool,
    /// What was known to be damaged before.
    pub damaged_before: BTreeSet<BackupId>,
}

#[derive(Debug, Default)]
pub struct Counts {
    pub restarts: u32,
    pub outages: u32,
    pub flips: u32,
    /// Those that made something unreadable.
    pub harmful_flips: u32,
    pub copies_read: u32,
    pub restores: u32,
}

struct FastClock;

impl Clock for FastClock {
    fn now(&self) -> Time {
        now()
    }
}

impl Place {
    pub fn name(&self) -> &str {
        &self.repository.storage.name
    }

    pub fn may_be_damaged(&self) -> bool {
        self.has_unreadable
            || self
                .flip
                .as_ref()
                .is_some_and(|flip| !flip.is_found && self.directory().join(&flip.file).exists())
    }

    pub fn directory(&self) -> PathBuf {
        self.root.join(self.repository.relative_path())
    }
}

/// Starts both as new processes would: with nothing in memory.
async fn start_processes(world: &World) -> ControlPlane {
    let own = world.fakes.data_dir().join("agent");
    let storages = OpenStorages::new().with_clock(Arc::new(now)).with_timeout(STORAGE_TIMEOUT);
    let storages = storages.with_state_dir(own.join("uploads")).with_scratch(own);
    world.set_storages(Arc::new(storages));
    world.start_agent().await.unwrap();
    world
        .start_control_with(RunnerOptions {
            poll_interval: Duration::from_millis(40),
            ..fast_retries()
        })
        .await
        .unwrap()
}

/// Of the S3 storage: its default in the year. Four weeks are too short to find damage with that.
pub fn read_budget() -> Option<u32> {
    if mainstay_testkit::soaks() { storage_limits::default_read_budget(true) } else { Some(5) }
}

async fn set_up(control: &ControlPlane, s3: &s3::Server) -> Cluster {
    let project = project(&control.app).await.unwrap();
    let secret = || Some(Secret::new(s3::SECRET));
    let limits = StorageLimits { read_budget: read_budget(), ..StorageLimits::default() };
    let cloud = || NewStorage {
        name: STORAGES[S3].into(),
        place: s3.place.clone(),
        region: None,
        secret: secret(),
        limits,
        offsite: None,
    };
    // With such a short timeout, the check can take a busy machine for a silent server.
    mainstay_testkit::eventually("the storage is added", async || {
        storages::add(&control.app, &project.id, cloud()).await.is_ok()
    })
    .await;
    let notifier = dto::AddNotifier {
        name: "team".into(),
        kind: "webhook".into(),
        url: Some("ok".into()),
        secret: Some("0123456789abcdef".into()),
        events: Some(vec!["all".into()]),
        ..Default::default()
    };
    notifiers::add_notifier(call(&control.app).await.unwrap(), notifier).await.unwrap();
    let schedule = dto::SetSchedule {
        storages: Some(STORAGES.map(String::from).into()),
        time_zone: Some("UTC".into()),
        ..Default::default()
    };
    let new = dto::CreateCluster {
        schedule: Some(schedule),
        point_in_time: Some(dto::SetPointInTime { on: true, ..Default::default() }),
        ..cluster_request("shop", "ledger", 0)
    };
    let (_, creation) = create::create(&control.app, &test_actor(), &project, new).await.unwrap();
    control.await_success(&creation).await.unwrap();
    cluster(&control.app, "shop").await.unwrap()
}

/// How often a periodic task runs here. `None` if [`Scene::run_tasks`] has a place of its own for
/// it.
fn every_hours(task: &Periodic) -> Option<i64> {
    match task.name {
        "archive_wal" | "damage" => None,
        "measure" => Some(STEP_HOURS as i64),
        // Each check uploads more than all else of that day.
        "check_storages" => Some(72),
        _ if task.period >= Duration::from_secs(300) => Some(STEP_HOURS as i64),
        _ => Some(24),
    }
}

impl Scene {
    pub async fn start() -> Scene {
        let start = Time(0).plus_days(now().micros() / 1_000_000 / DAY + 1);
        set_now(start);
        let world = World::new().await.unwrap();
        world.clients.set_idle(true);
        world.set_clock(Arc::new(FastClock));
        world.backs_itself_up.store(true, Ordering::Relaxed);
        world.kill_agent().await;
        let control = start_processes(&world).await;
        let s3 = s3::Server::start(&world.fakes.scratch().join("s3")).await;
        let shop = set_up(&control, &s3).await;
        let mut places = vec![];
        for (name, root) in STORAGES
            .into_iter()
            .zip([s3.bucket.clone(), control.app.options.default_storage.clone()])
        {
            let row = services::storages::resolve(&control.app, &shop.project, name).await.unwrap();
            let repository = repositories::repository(&control.app, &shop, &row.id).await.unwrap();
            places.push(Place {
                repository,
                root,
                down_until: None,
                flip: None,
                has_unreadable: false,
            });
        }
        let data = Data::new();
        let counts = Counts::default();
        let scene =
            Scene { world, control, s3, shop, data, places, start, counts, uploads: vec![] };
        scene.settle().await;
        scene
    }

    pub fn app(&self) -> &Arc<App> {
        &self.control.app
    }

    /// Prints an event with its time.
    pub fn log(&self, event: &str) {
        let seconds = now().seconds_since(self.start) as i64;
        println!(
            "    day {:3} {:02}:{:02}  {event}",
            seconds / DAY,
            seconds % DAY / HOUR,
            seconds % HOUR / 60
        );
    }

    /// Newest first.
    pub async fn backups(&self) -> Vec<Backup> {
        store::backups::of_cluster(&mut self.app().store.read().await.unwrap(), &self.shop.id)
            .await
            .unwrap()
    }

    pub fn has_outage(&self) -> bool {
        self.places.iter().any(|place| place.down_until.is_some())
    }

    pub fn data_directory(&self, cluster: &Cluster) -> PathBuf {
        self.world
            .fakes
            .data_dir()
            .join("nodes")
            .join(cluster.primary.as_ref().unwrap().as_str())
            .join("data")
    }

    pub async fn active_operations(&self) -> Vec<OperationView> {
        self.app()
            .runner
            .list(OperationFilter { active_only: true, ..OperationFilter::default() }, None, 100)
            .await
            .unwrap()
            .items
    }

    /// Waits until nothing works any more, as the clock must not jump in the middle of work.
    pub async fn settle(&self) {
        let began = Instant::now();
        loop {
            let active = self.active_operations().await;
            if active.iter().all(|operation| operation.status == ExecutionStatus::Stuck)
                && !self.app().wal_uploads.is_uploading(&self.shop.id)
            {
                return;
            }
            assert!(
                began.elapsed() < mainstay_testkit::wait::TIMEOUT,
                "an upload or one of these does not end: {active:?}"
            );
            tokio::time::sleep(Duration::from_millis(4)).await;
        }
    }

    pub fn write_row(&mut self) {
        self.world.write(&self.shop, &self.data.next_row()).unwrap();
    }

    pub async fn archive(&mut self) {
        let before = self.s3.requests();
        archive_wal::all(self.app()).await.unwrap();
        self.settle().await;
        if self.places[S3].down_until.is_none() {
            self.uploads.push(self.s3.requests() - before);
        }
    }

    /// Ends the control plane and the agent in the middle of whatever they do.
    pub async fn restart(&mut self) {
        self.world.kill_agent().await;
        self.control.stop().await;
        mainstay_testkit::eventually("uploads notice", async || {
            !self.app().wal_uploads.is_uploading(&self.shop.id)
        })
        .await;
        // Unlike those of a killed process, the storages' threads finish their request.
        tokio::time::sleep(Duration::from_millis(300)).await;
        self.control = start_processes(&self.world).await;
    }

    /// One step of the clock. To save time, most tasks run less often than in production.
    pub async fn run_tasks(&mut self, day: i64, hour: i64) {
        let app = self.app().clone();
        if hour == 0 {
            std::fs::write(self.data_directory(&self.shop).join("tables"), self.data.next_tables())
                .unwrap();
        }
        // The later uploads replace the part of the first one, as most uploads do.
        for _ in 0..if hour % 12 == 0 { 5 } else { 0 } {
            self.write_row();
            self.archive().await;
        }
        set_now(now().plus_seconds(app.options.schedule_jitter_seconds));
        schedule::tick(&app).await.unwrap();
        self.settle().await;
        let mut results = vec![("expire", expire::all(&app).await)];
        self.settle().await;
        for task in &self.control.tasks {
            if every_hours(task).is_some_and(|hours| (day * 24 + hour) % hours == 0) {
                results.push((task.name, (task.run)(app.clone()).await));
            }
        }
        self.settle().await;
        if hour % 12 == 6 {
            results.push(("drill", restore_tests::all(&app).await));
            self.settle().await;
            results.extend([
                ("overdue", overdue::all(&app).await),
                ("deliver", self.control.deliver().await),
            ]);
        }
        if hour == 9 && day % 3 == 0 {
            results.push((
                "self_backup",
                self_backup::check(
                    &app,
                    app.options.self_backup_dir.as_ref().unwrap(),
                    &mut None,
                    true,
                )
                .await,
            ));
        }
        // It runs within seconds of whatever has found damage.
        results.push(("damage", tasks::backups::damage::all(&app).await));
        results.retain(|(_, result)| result.is_err());
        assert!(
            results.is_empty() || self.has_outage(),
            "tasks failed without an outage: {results:?}"
        );
        self.world.fakes.faults.forget_visits();
    }
}
