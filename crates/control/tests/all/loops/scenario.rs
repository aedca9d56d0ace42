//! Runs a `Scenario` (setup, request and expected result) in the fault-injection harness. Each run
//! starts from a fresh copy of the same world.

use crate::loops::pause_check::Pauses;
use async_trait::async_trait;
use mainstay_control::{App, requests::clusters};
use mainstay_model::{
    BackupId, Error, OperationId, Result,
    backup::{Backup, BackupKind},
    cluster::Cluster,
};
use mainstay_operations::{
    ExecutionStatus, OperationRunner, RunnerOptions,
    harness::{self, BootedRunner, FaultScenario, FaultTestReport, ScenarioEnv},
};
use mainstay_world::{Ack, ControlPlane, Saved, World, test_actor};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

#[async_trait(?Send)]
pub trait Scenario: Send + Sync + 'static {
    fn kind(&self) -> &'static str;

    /// Creates the starting state. No fault is injected meanwhile.
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()>;

    async fn submit(&self, app: &App) -> Result<OperationId>;

    /// Returns the kind of the backups that the operation takes and keeps, even if it is undone.
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        None
    }

    /// Whether the operation, when it succeeded, discarded this acknowledged write on purpose.
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        let _ = (world, ack);
        false
    }

    /// Removes from the snapshot the changes that an undo keeps on purpose.
    fn comparable(&self, snapshot: String) -> String {
        snapshot
    }

    /// Checks the result of this scenario, in addition to the invariants of the world.
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let _ = (world, app, succeeded);
        Ok(())
    }
}

/// The start of most scenarios: the cluster `shop` with one row, a backup, and one later row.
#[derive(Clone, Copy)]
pub struct Shop {
    pub engine: &'static str,
    pub replicas: u32,
}

impl Shop {
    pub async fn open(&self, world: &World, control: &ControlPlane) -> Result<(Cluster, Backup)> {
        let cluster = control.deploy("shop", self.engine, self.replicas).await?;
        world.write(&cluster, "a")?;
        let backup = control.back_up(&cluster).await?;
        world.write(&cluster, "b")?;
        Ok((cluster, backup))
    }

    /// Does the same as [`Shop::open`], and then stops the cluster.
    pub async fn close(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (cluster, _) = self.open(world, control).await?;
        control
            .await_success(&clusters::stop(&control.app, &test_actor(), &cluster).await?)
            .await
            .map(drop)
    }
}

/// Returns the error of a scenario whose result is wrong.
pub fn check_failed<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::failed("wrong".into(), message))
}

/// Adapts a scenario to the harness. Its world is prepared once, and reset before each run.
/// The type is not generic, or the whole harness would be compiled once for each scenario.
struct Adapter {
    scenario: Arc<dyn Scenario>,
    prepared: tokio::sync::OnceCell<Prepared>,
}

struct Prepared {
    world: Arc<World>,
    initial_state: Saved,
}

/// One run of a scenario.
struct Run {
    scenario: Arc<dyn Scenario>,
    world: Arc<World>,
    /// The backups that existed before the operation.
    backups: BTreeSet<BackupId>,
    boots: AtomicUsize,
    pauses: Arc<Pauses>,
    app: Mutex<Option<Arc<App>>>,
    operation: Mutex<Option<OperationId>>,
}

#[async_trait(?Send)]
impl FaultScenario for Adapter {
    type AppUnderTest = App;

    fn kind(&self) -> &'static str {
        self.scenario.kind()
    }

    async fn set_up(&self) -> Result<Box<dyn ScenarioEnv<App>>> {
        let Prepared { world, initial_state } =
            self.prepared.get_or_try_init(|| self.prepare_world()).await?;
        world.reset_to(initial_state).await?;
        let backups = world.backups().await?.into_iter().map(|b| b.id).collect();
        let scenario = self.scenario.clone();
        let world = world.clone();
        let pauses = Arc::new(Pauses::new(world.clone()));
        Ok(Box::new(Run {
            scenario,
            world,
            backups,
            boots: AtomicUsize::new(0),
            pauses,
            app: Mutex::default(),
            operation: Mutex::default(),
        }))
    }
}

impl Adapter {
    async fn prepare_world(&self) -> Result<Prepared> {
        let world = Arc::new(World::new().await?);
        let control = world.start_control().await?;
        world.clients.set_idle(true);
        self.scenario.prepare(&world, &control).await.map_err(|e| e.context("preparing"))?;
        world.clients.set_idle(false);
        control.close().await;
        Ok(Prepared { initial_state: world.save().await?, world })
    }
}

impl Run {
    fn app(&self) -> Arc<App> {
        self.app.lock().unwrap().clone().expect("it was booted")
    }

    async fn kept_backups(&self) -> Result<BTreeSet<BackupId>> {
        let Some(kind) = self.scenario.kept_backup_kind() else { return Ok(BTreeSet::new()) };
        let all = self.world.backups().await?;
        Ok(all
            .into_iter()
            .filter(|b| b.kind == kind && !self.backups.contains(&b.id))
            .map(|b| b.id)
            .collect())
    }

    /// Checks the invariants and the scenario's result after the operation has ended.
    async fn check_result(&self) -> Result<()> {
        let Some(id) = self.operation.lock().unwrap().clone() else { return Ok(()) };
        let app = self.app();
        let succeeded = app.runner.get(&id).await?.status == ExecutionStatus::Succeeded;
        let violations = self
            .world
            .violations(|ack| succeeded && self.scenario.may_lose(&self.world, ack))
            .await?;
        if !violations.is_empty() {
            return Err(Error::failed(
                "faults".into(),
                format!("succeeded {succeeded}:\n{}", violations.join("\n")),
            ));
        }
        if let Some(place) = self.pauses.too_early() {
            return check_failed(format!(
                "clients were paused at {place}, before any step that is marked `.disrupts()`"
            ));
        }
        self.scenario.check(&self.world, &app, succeeded).await
    }
}

#[async_trait(?Send)]
impl ScenarioEnv<App> for Run {
    /// Every second boot restarts the agent too.
    async fn boot(&self, mut options: RunnerOptions) -> Result<BootedRunner<App>> {
        options.faults = self.pauses.wrap_injector(options.faults);
        if self.boots.fetch_add(1, Ordering::Relaxed) % 2 == 1 {
            self.world.kill_agent().await;
            self.world.start_agent().await?;
        }
        let app = self.world.open(options).await?;
        *self.app.lock().unwrap() = Some(app.clone());
        Ok(BootedRunner { runner: app.runner.clone(), app })
    }

    async fn submit(&self, _: &OperationRunner<App>) -> Result<OperationId> {
        let id = self.scenario.submit(&self.app()).await?;
        *self.operation.lock().unwrap() = Some(id.clone());
        Ok(id)
    }

    async fn snapshot(&self) -> Result<String> {
        self.check_result().await?;
        Ok(self.scenario.comparable(self.world.snapshot(&self.kept_backups().await?).await?))
    }
}

/// Runs the scenario with every kind of fault at every fault point, and prints how long it took.
pub async fn assert_survives_faults(scenario: Arc<dyn Scenario>) {
    let started = Instant::now();
    let reports = harness::run_all(&Adapter { scenario, prepared: Default::default() })
        .await
        .unwrap_or_else(|e| panic!("{}: {}\n{:?}", e.code, e.message, e.internal_detail));
    let points = |r: &FaultTestReport| format!("{} {}", r.check, r.points);
    println!(
        "{}: {} in {:?}",
        reports[0].kind,
        reports.iter().map(points).collect::<Vec<_>>().join(", "),
        started.elapsed()
    );
}
