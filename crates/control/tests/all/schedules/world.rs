//! Fixture: a control plane on a manual clock, with a real store and journal. No runner executes
//! its operations: tests set the results of backups.
use mainstay_api_types as dto;
use mainstay_control::{
    App, AppDependencies, ControlOptions, requests,
    services::{people::projects, storages},
    tasks::backups::schedule,
};
use mainstay_model::{
    Time,
    backup::{Backup, BackupKind, BackupStatus, Verification},
    cluster::{Cluster, ClusterMode, DesiredState, SocketAddress},
};
use mainstay_operations::{Clock, RunnerOptions};
use mainstay_store::{self as store, Paging, Sealer, Store, backups::BackupFilter};
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

#[derive(Default)]
pub struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> Time {
        Time::from_micros(self.0.load(Ordering::SeqCst))
    }
}

pub struct World {
    pub app: Arc<App>,
    pub clock: Arc<ManualClock>,
    url: String,
    dir: tempfile::TempDir,
}

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

impl World {
    pub async fn at(now: Time) -> World {
        let dir = scratch();
        let clock = Arc::new(ManualClock::default());
        clock.0.store(now.micros(), Ordering::SeqCst);
        let url = store::sqlite_url(&dir.path().join("db")).unwrap();
        World { app: open(&url, dir.path(), &clock).await, clock, url, dir }
    }

    /// Opens another control plane with the same store and clock.
    pub async fn open_another(&self) -> Arc<App> {
        open(&self.url, self.dir.path(), &self.clock).await
    }

    /// Restarts the control plane as after a kill: only the store is kept.
    pub async fn restart(&mut self) {
        let fresh = self.open_another().await;
        let old = std::mem::replace(&mut self.app, fresh);
        old.store.close().await;
    }

    pub fn set(&self, now: Time) {
        self.clock.0.store(now.micros(), Ordering::SeqCst);
    }

    pub async fn tick(&self) -> Option<Time> {
        schedule::tick(&self.app).await.unwrap()
    }

    /// Stores a running cluster without a schedule.
    pub async fn cluster(&self, name: &str) -> Cluster {
        let project = projects::resolve(&self.app, projects::DEFAULT).await.unwrap();
        let cluster = Cluster {
            id: Default::default(),
            project: project.id,
            name: mainstay_model::ClusterName::parse(name).unwrap(),
            engine: "memo".into(),
            version: "1".into(),
            mode: ClusterMode::Single,
            desired_state: DesiredState::Running,
            phase: None,
            phase_reason: None,
            primary: None,
            protected: false,
            auto_failover: true,
            settings: Default::default(),
            allow_list: vec![],
            read_write: SocketAddress { host: String::new(), port: 1 },
            read_only: None,
            next_node: 1,
            generation: 0,
            created_at: self.app.now(),
            deleted_at: None,
            bin: None,
            setup: Default::default(),
            failover: None,
            pitr: None,
        };
        let mut tx = self.app.store.begin_write().await.unwrap();
        store::clusters::insert(&mut tx, &cluster).await.unwrap();
        store::commit(tx).await.unwrap();
        cluster
    }

    pub async fn set_desired_state(&self, cluster: &Cluster, desired_state: DesiredState) {
        let cluster = Cluster {
            desired_state,
            ..requests::clusters::resolve(&self.app, &cluster.project, cluster.id.as_str())
                .await
                .unwrap()
        };
        let mut tx = self.app.store.begin_write().await.unwrap();
        store::clusters::update(&mut tx, &cluster).await.unwrap();
        store::commit(tx).await.unwrap();
    }

    /// Returns the cluster's backups, newest first.
    pub async fn backups(&self, cluster: &Cluster) -> Vec<Backup> {
        let filter = BackupFilter { cluster: Some(cluster.id.clone()), ..Default::default() };
        let mut conn = self.app.store.read().await.unwrap();
        store::backups::list(&mut conn, &filter, &Paging::new(Some(500), None).unwrap())
            .await
            .unwrap()
            .items
    }

    /// Ends every running backup with this status.
    pub async fn end_backups(&self, status: BackupStatus) {
        let filter = BackupFilter { status: Some(BackupStatus::Running), ..Default::default() };
        let mut tx = self.app.store.begin_write().await.unwrap();
        for mut backup in
            store::backups::list(&mut tx, &filter, &Paging::new(Some(500), None).unwrap())
                .await
                .unwrap()
                .items
        {
            assert_eq!(backup.kind, BackupKind::Scheduled);
            backup.status = status;
            backup.verification = Verification::Verified;
            backup.finished_at = Some(self.app.now());
            store::backups::update(&mut tx, &backup).await.unwrap();
        }
        store::commit(tx).await.unwrap();
    }
}

async fn open(url: &str, dir: &std::path::Path, clock: &Arc<ManualClock>) -> Arc<App> {
    let parts = AppDependencies {
        store: Store::open(url, Sealer::from_key([5; 32])).await.unwrap(),
        agent: mainstay_rpc::AgentClient::local(dir.join("nobody.sock")).unwrap(),
        clock: clock.clone(),
        options: ControlOptions {
            protects_by_default: false,
            default_storage: dir.join("storage"),
            schedule_jitter_seconds: 0,
            ..ControlOptions::default()
        },
        runner_options: RunnerOptions::default(),
        notifiers: Arc::new(mainstay_testkit::FakeNotifiers::default()),
        providers: Arc::new(mainstay_world::FakeCloud::default()),
        ssh: Arc::new(mainstay_world::FakeCloud::default()),
    };
    App::open(parts).await.unwrap()
}

/// Returns a request for a schedule with this timing, to the default storage.
pub fn schedule_request(name: &str, timing: &mainstay_model::schedule::Timing) -> dto::SetSchedule {
    dto::SetSchedule {
        name: Some(name.into()),
        days: Some(timing.days.iter().copied().collect()),
        times: Some(timing.times().into_iter().collect()),
        time_zone: Some(timing.time_zone.clone()),
        storages: Some(vec![storages::LOCAL_STORAGE_NAME.into()]),
        ..Default::default()
    }
}
