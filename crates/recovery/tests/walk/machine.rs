//! One machine of the fake world. It starts, recovers and rehearses in the order in which the
//! program does.

use crate::storages::{Buckets, MachineStorages};
use mainstay_agent::{DATABASE_FILE, INSTALLATION_FILE, SELF_BACKUP_DIR};
use mainstay_control::{
    App,
    requests::{
        hosts::claims,
        restores::disaster::{
            Options, Watcher, coverage, prepare, rehearse,
            restore::{self, RecoveryOutcome},
        },
    },
    services::{backups::own_history, hosts},
    tasks::{
        backups::self_backup::{self, ObservedChanges},
        clusters::keep_running,
    },
};
use mainstay_model::{Result, Time, rehearsal::RehearsalResult};
use mainstay_operations::{Clock, ExecutionStatus, OperationFilter, OperationView};
use mainstay_recovery::{Kit, StageRequest};
use mainstay_testkit::{FakeWorld, machine_loss::Report, now, set_now};
use mainstay_world::{ControlPlane, World, await_end};
use std::sync::{Arc, atomic::Ordering};

const TICK_SECONDS: i64 = 13;
/// The periodic tasks that get data off-site, or that say whether it is there.
const TASKS: [&str; 9] = [
    "observe",
    "check_storages",
    "compare_storages",
    "catch_up",
    "archive_wal",
    "first_backups",
    "offsite_alerts",
    "offsite_copies",
    "retry_copies",
];

struct TestClock;

impl Clock for TestClock {
    fn now(&self) -> Time {
        now()
    }
}

struct Silent;

impl Watcher for Silent {
    fn note(&self, _: &str) {}
    fn progress(&self, _: OperationView) {}
}

pub struct Machine {
    pub world: World,
    storages: Arc<MachineStorages>,
    control: Option<ControlPlane>,
    seen: Option<ObservedChanges>,
}

impl Machine {
    pub async fn new(buckets: &Arc<Buckets>) -> Result<Machine> {
        let fakes = Arc::new(FakeWorld::new());
        let storages = MachineStorages::new(fakes.storages.clone(), buckets.clone());
        Machine::on(fakes, storages).await
    }

    async fn on(fakes: Arc<FakeWorld>, storages: MachineStorages) -> Result<Machine> {
        let storages = Arc::new(storages);
        let world = World::with_fakes(fakes, Some(storages.clone())).await?;
        world.clients.set_idle(true);
        world.set_clock(Arc::new(TestClock));
        world.backs_itself_up.store(true, Ordering::Relaxed);
        Ok(Machine { world, storages, control: None, seen: None })
    }

    /// A new machine with Mainstay's own backup from the kit's storages.
    async fn staged(
        buckets: &Arc<Buckets>,
        kit: &Kit,
        options: &Options,
        is_rehearsal: bool,
    ) -> Result<Machine> {
        let fakes = Arc::new(FakeWorld::new());
        let storages = MachineStorages::new(fakes.storages.clone(), buckets.clone());
        let dir = &fakes.scratch().join("staging");
        let local_storage = &fakes.scratch().join("storage");
        let request = StageRequest {
            kit,
            backup: None,
            options,
            dir,
            local_storage,
            is_rehearsal,
            now: now(),
        };
        let (staged, _) = mainstay_recovery::stage(&storages, &request).await?;
        if !is_rehearsal {
            prepare::retire_lost_storages(&staged.store, local_storage, now()).await?;
        }
        staged.store.close().await;
        std::fs::rename(dir.join(DATABASE_FILE), fakes.scratch().join(DATABASE_FILE))?;
        if !is_rehearsal {
            let agent = fakes.data_dir().join("agent");
            std::fs::create_dir_all(&agent)?;
            std::fs::rename(dir.join(INSTALLATION_FILE), agent.join(INSTALLATION_FILE))?;
        }
        Machine::on(fakes, storages).await
    }

    pub async fn recover(
        buckets: &Arc<Buckets>,
        kit: &Kit,
        options: &Options,
    ) -> Result<(Machine, Report)> {
        let mut machine = Machine::staged(buckets, kit, options, false).await?;
        machine.open().await?;
        let app = machine.app().clone();
        let mut report = Report::default();
        for cluster in restore::recover_all(&app, options, &[], &[], &Silent).await? {
            match cluster.result {
                RecoveryOutcome::Failed => {
                    report.failed.extend(cluster.reason.map(|why| (cluster.cluster, why)))
                }
                _ => report.restored.extend(cluster.data_as_of.map(|at| (cluster.cluster, at))),
            }
        }
        machine.back_itself_up(true).await?;
        report.error = coverage::load(&app.store, options).await?.unread.pop();
        machine.stop().await;
        Ok((machine, report))
    }

    pub async fn rehearse(buckets: &Arc<Buckets>, kit: &Kit, options: &Options) -> Result<Report> {
        let machine = Machine::staged(buckets, kit, options, true).await?;
        let control = machine.world.start_control().await?;
        let mut report = Report::default();
        for cluster in rehearse::rehearse_all(&control.app, options, now(), &Silent).await? {
            match cluster.result.known() {
                Some(RehearsalResult::Failed) => {
                    report.failed.extend(cluster.reason.map(|why| (cluster.cluster, why)))
                }
                _ => report.restored.extend(cluster.data_as_of.map(|at| (cluster.cluster, at))),
            }
        }
        report.error = coverage::load(&control.app.store, options).await?.unread.pop();
        control.close().await;
        machine.destroy().await;
        Ok(report)
    }

    pub fn control(&self) -> &ControlPlane {
        self.control.as_ref().expect("Mainstay runs")
    }

    pub fn app(&self) -> &Arc<App> {
        &self.control().app
    }

    async fn open(&mut self) -> Result<()> {
        self.storages.forget_replacement();
        self.seen = None;
        self.control = Some(self.world.start_control().await?);
        claims::enforce_stored_claim(self.app(), Some(self.storages.clone())).await?;
        claims::claim_or_step_down(self.app()).await
    }

    /// As `mainstay up`, and `host take-over` if it was replaced.
    pub async fn start(&mut self) -> Result<()> {
        self.open().await?;
        if self.app().leadership.replaced().is_some() {
            let first = hosts::first(self.app()).await?;
            let request = serde_json::from_value(serde_json::json!({ "confirm": first.name }));
            claims::take_over(mainstay_world::call(self.app()).await?, request.unwrap()).await?;
            self.stop().await;
            self.open().await?;
        }
        own_history::note_started(self.app()).await?;
        self.back_itself_up(false).await?;
        self.finish_operations().await?;
        keep_running::once(self.app()).await?;
        self.finish_operations().await
    }

    /// Databases keep running.
    pub async fn stop(&mut self) {
        if let Some(control) = self.control.take() {
            control.close().await;
        }
    }

    pub async fn destroy(mut self) {
        self.stop().await;
        self.world.kill_agent().await;
        self.world.store().close().await;
    }

    pub async fn back_itself_up(&mut self, is_asked: bool) -> Result<()> {
        let dir = self.world.fakes.data_dir().join(SELF_BACKUP_DIR);
        self_backup::check(&self.app().clone(), &dir, &mut self.seen, is_asked).await
    }

    /// Sets the clock forward, and runs the tasks once.
    pub async fn tick(&mut self) -> Result<()> {
        set_now(now().plus_seconds(TICK_SECONDS));
        for task in TASKS {
            if let Err(e) = self.control().run_task(task).await {
                eprintln!("  task {task}: {e}");
            }
        }
        self.finish_operations().await?;
        self.back_itself_up(false).await
    }

    pub async fn finish_operations(&self) -> Result<()> {
        let runner = &self.app().runner;
        loop {
            let mut open = runner.list(OperationFilter::default(), None, 8).await?.items;
            open.retain(|operation| !operation.status.is_final());
            let Some(operation) = open.pop() else { return Ok(()) };
            let view = await_end(runner, &operation.id).await?;
            assert_ne!(view.status, ExecutionStatus::Stuck, "{view:?}");
            if let Some(e) = view.error {
                eprintln!("  {}: {e}", view.kind);
            }
        }
    }
}
