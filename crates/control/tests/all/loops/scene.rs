//! Adapts a `Story` (setup, request and expected result) to a scenario of the fault-injection
//! harness. Each run starts from a fresh copy of the same world.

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
pub trait Story: Send + Sync + 'static {
    fn kind(&self) -> &'static str;

    /// What there must be before, made by a desk that nothing disturbs.
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()>;

    async fn submit(&self, app: &App) -> Result<OperationId>;

    /// Backups of this kind are made on the way and stay, also when the rest is undone.
    fn leaves(&self) -> Option<BackupKind> {
        None
    }

    /// Whether the operation, when it succeeded, gave up this acknowledged write on purpose.
    fn gives_up(&self, world: &World, ack: &Ack) -> bool {
        let _ = (world, ack);
        false
    }

    /// The snapshot without what an undo leaves changed on purpose.
    fn comparable(&self, snapshot: String) -> String {
        snapshot
    }

    /// What must be true at the end beside what is true of every world.
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        let _ = (world, app, succeeded);
        Ok(())
    }
}

/// What most stories begin with: the cluster `shop` with a row, a backup of it, and a row since.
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

    /// The same, and stopped.
    pub async fn close(&self, world: &World, control: &ControlPlane) -> Result<()> {
        let (cluster, _) = self.open(world, control).await?;
        control
            .await_success(&clusters::stop(&control.app, &test_actor(), &cluster).await?)
            .await
            .map(drop)
    }
}

pub fn wrong<T>(what: impl Into<String>) -> Result<T> {
    Err(Error::failed("wrong".into(), what))
}

/// All plays of a story begin in the same world, which is made once and put back each time.
/// Not generic, or the whole harness would be compiled once for each story.
struct Scene {
    story: Arc<dyn Story>,
    made: tokio::sync::OnceCell<Made>,
}

struct Made {
    world: Arc<World>,
    begin: Saved,
}

struct Set {
    story: Arc<dyn Story>,
    world: Arc<World>,
    /// What there was before.
    backups: BTreeSet<BackupId>,
    boots: AtomicUsize,
    pauses: Arc<Pauses>,
    app: Mutex<Option<Arc<App>>>,
    operation: Mutex<Option<OperationId>>,
}

#[async_trait(?Send)]
impl FaultScenario for Scene {
    type AppUnderTest = App;

    fn kind(&self) -> &'static str {
        self.story.kind()
    }

    async fn set_up(&self) -> Result<Box<dyn ScenarioEnv<App>>> {
        let Made { world, begin } = self.made.get_or_try_init(|| self.make()).await?;
        world.reset_to(begin).await?;
        let backups = world.backups().await?.into_iter().map(|b| b.id).collect();
        let story = self.story.clone();
        let world = world.clone();
        let pauses = Arc::new(Pauses::new(world.clone()));
        Ok(Box::new(Set {
            story,
            world,
            backups,
            boots: AtomicUsize::new(0),
            pauses,
            app: Mutex::default(),
            operation: Mutex::default(),
        }))
    }
}

impl Scene {
    async fn make(&self) -> Result<Made> {
        let world = Arc::new(World::new().await?);
        let control = world.start_control().await?;
        world.clients.set_idle(true);
        self.story.prepare(&world, &control).await.map_err(|e| e.context("preparing"))?;
        world.clients.set_idle(false);
        control.close().await;
        Ok(Made { begin: world.save().await?, world })
    }
}

impl Set {
    fn app(&self) -> Arc<App> {
        self.app.lock().unwrap().clone().expect("it was booted")
    }

    async fn left(&self) -> Result<BTreeSet<BackupId>> {
        let Some(kind) = self.story.leaves() else { return Ok(BTreeSet::new()) };
        let all = self.world.backups().await?;
        Ok(all
            .into_iter()
            .filter(|b| b.kind == kind && !self.backups.contains(&b.id))
            .map(|b| b.id)
            .collect())
    }

    /// What must be true now that the operation has ended.
    async fn judge(&self) -> Result<()> {
        let Some(id) = self.operation.lock().unwrap().clone() else { return Ok(()) };
        let app = self.app();
        let succeeded = app.runner.get(&id).await?.status == ExecutionStatus::Succeeded;
        let faults =
            self.world.violations(|ack| succeeded && self.story.gives_up(&self.world, ack)).await?;
        if !faults.is_empty() {
            return Err(Error::failed(
                "faults".into(),
                format!("succeeded {succeeded}:\n{}", faults.join("\n")),
            ));
        }
        if let Some(place) = self.pauses.too_early() {
            return wrong(format!(
                "clients were paused at {place}, before any step that is marked `.disrupts()`"
            ));
        }
        self.story.check(&self.world, &app, succeeded).await
    }
}

#[async_trait(?Send)]
impl ScenarioEnv<App> for Set {
    /// Every second time the agent is a new one too.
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
        let id = self.story.submit(&self.app()).await?;
        *self.operation.lock().unwrap() = Some(id.clone());
        Ok(id)
    }

    async fn snapshot(&self) -> Result<String> {
        self.judge().await?;
        Ok(self.story.comparable(self.world.snapshot(&self.left().await?).await?))
    }
}

/// All loops, and how long they took.
pub async fn survives(story: Arc<dyn Story>) {
    let begun = Instant::now();
    let reports = harness::run_all(&Scene { story, made: Default::default() })
        .await
        .unwrap_or_else(|e| panic!("{}: {}\n{:?}", e.code, e.message, e.internal_detail));
    let points = |r: &FaultTestReport| format!("{} {}", r.check, r.points);
    println!(
        "{}: {} in {:?}",
        reports[0].kind,
        reports.iter().map(points).collect::<Vec<_>>().join(", "),
        begun.elapsed()
    );
}
