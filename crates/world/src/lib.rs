//! A control plane and an agent with fake drivers. Each can be killed and restarted.
//!
//! Both work as in production: the control plane has a real store, journal and runner, and calls
//! the agent through `rpc` over a Unix socket. The store and the fakes (processes, directories,
//! repositories, routes) outlive both. An agent has its own async runtime, so that killing it drops
//! its tasks wherever they are; a control plane dies with its runner.

mod clients;
pub mod cloud;
pub mod hosts;
mod invariants;
mod snapshot;

pub use clients::{Ack, Clients};
pub use cloud::FakeCloud;

use mainstay_agent::{Agent, AgentConfig as AgentParts};
use mainstay_control::{
    Actor, App, AppDependencies, ControlOptions,
    requests::{
        self,
        clusters::{
            self,
            create::{self, NewCluster},
        },
    },
    services::{
        self,
        backups::new_backup,
        clusters::topology::{self, Topology},
        people::projects,
    },
    tasks::{self, Periodic, monitoring::deliver},
};
use mainstay_drivers::storage::Storages;
use mainstay_model::{
    Error, NodeId, OperationId, Result,
    backup::Backup,
    cluster::{Cluster, ClusterMode},
    project::Project,
    route::RouteTarget,
};
use mainstay_operations::{
    Clock, ExecutionStatus, FaultPoint, OperationRunner, OperationView, RetryPolicy, RunnerOptions,
    SystemClock,
};
use mainstay_store::{Sealer, Store};
use mainstay_testkit::{FakeNotifiers, FakeWorld, fake_engine::read_log};
use parking_lot::Mutex;
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};
use tokio_util::sync::CancellationToken;

const STORE_KEY: [u8; 32] = [7; 32];

pub struct World {
    pub outside: Arc<FakeWorld>,
    pub clients: Arc<Clients>,
    pub notifiers: Arc<FakeNotifiers>,
    pub cloud: FakeCloud,
    store: Mutex<Store>,
    clock: Mutex<Arc<dyn Clock>>,
    /// In place of the fake ones.
    storages: Mutex<Option<Arc<dyn Storages>>>,
    /// Control planes opened while this is set back up their own database.
    pub backs_itself_up: AtomicBool,
    /// For agents and control planes started from now on: how long a node may go without progress.
    pub stall: Mutex<Option<Duration>>,
    pub hosts: Arc<hosts::Hosts>,
    /// The kind of operation and the name of each step that may disrupt clients.
    disrupting: Mutex<Vec<(&'static str, &'static str)>>,
    agent: Mutex<Option<tokio::runtime::Runtime>>,
}

/// A world at one moment, the store included.
pub struct Saved(mainstay_testkit::fake_world::Saved, cloud::Account);

/// A control plane that runs.
pub struct Desk {
    pub app: Arc<App>,
    /// Clusters are deployed with nodes that all accept writes.
    pub equals: AtomicBool,
    /// Clusters are deployed with so many shards, unless it is 0.
    pub shards: AtomicU32,
    /// The periodic tasks with their state. They run only when a test runs them.
    pub tasks: Vec<Periodic>,
    unsaved: deliver::UnsavedDeliveries,
    shutdown: CancellationToken,
}

/// For a runner that starts at the same time as the task that starts nodes: as in the product, its
/// attempts outlast that.
pub fn patient() -> RunnerOptions {
    RunnerOptions {
        retry: RetryPolicy {
            max_attempts: 16,
            base: Duration::from_millis(1),
            max: Duration::from_millis(500),
        },
        ..hasty()
    }
}

/// Tries again soon, and looks often.
pub fn hasty() -> RunnerOptions {
    let ms = Duration::from_millis;
    RunnerOptions {
        retry: RetryPolicy { max_attempts: 3, base: ms(1), max: ms(4) },
        shutdown_grace: ms(100),
        cancel_grace: ms(200),
        poll_interval: ms(10),
        ..RunnerOptions::default()
    }
}

impl World {
    /// An empty store, and an agent that runs.
    pub async fn new() -> Result<World> {
        World::on(Arc::new(FakeWorld::new()), None).await
    }

    /// With the store that is in the scratch directory, if there is one. `storages` take the place
    /// of the fake ones.
    pub async fn on(outside: Arc<FakeWorld>, storages: Option<Arc<dyn Storages>>) -> Result<World> {
        let store = Mutex::new(open_store(&outside).await?);
        let clients = Arc::new(Clients::new(outside.clone()));
        let cloud = FakeCloud { faults: outside.faults.clone(), ..FakeCloud::default() };
        let world = World {
            outside,
            clients,
            notifiers: Arc::default(),
            cloud,
            store,
            clock: Mutex::new(Arc::new(SystemClock)),
            storages: Mutex::new(storages),
            backs_itself_up: AtomicBool::new(false),
            stall: Mutex::default(),
            hosts: Arc::default(),
            disrupting: Mutex::default(),
            agent: Mutex::default(),
        };
        world.start_agent().await?;
        Ok(world)
    }

    /// Stops agent and store, and keeps all there is. Go on with [`World::put_back`].
    pub async fn save(&self) -> Result<Saved> {
        self.kill_agent().await;
        self.store().close().await;
        Ok(Saved(self.outside.save()?, self.cloud.account.lock().clone()))
    }

    /// All is as it was when it was saved, and nobody remembers anything else.
    pub async fn put_back(&self, saved: &Saved) -> Result<()> {
        self.kill_agent().await;
        self.store().close().await;
        self.outside.put_back(&saved.0)?;
        *self.cloud.account.lock() = saved.1.clone();
        *self.store.lock() = open_store(&self.outside).await?;
        self.clients.forget();
        self.start_agent().await
    }

    /// Control planes opened from now on live by this clock.
    pub fn set_clock(&self, clock: Arc<dyn Clock>) {
        *self.clock.lock() = clock;
    }

    /// Agents started from now on use these storages.
    pub fn set_storages(&self, storages: Arc<dyn Storages>) {
        *self.storages.lock() = Some(storages);
    }

    /// From now on, nodes on other hosts can be backed up and restored.
    pub async fn relay_storages(&self) -> Result<()> {
        let storages = self.outside.storages.clone();
        let hosts = self.hosts.clone();
        self.set_storages(Arc::new(hosts::Relay {
            storages,
            hosts,
            sealer: Sealer::from_key(STORE_KEY),
        }));
        self.kill_agent().await;
        self.start_agent().await
    }

    pub fn store(&self) -> Store {
        self.store.lock().clone()
    }

    pub fn socket(&self) -> PathBuf {
        self.outside.scratch().join("agent.sock")
    }

    pub async fn start_agent(&self) -> Result<()> {
        let process =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let parts = self.agent_parts();
        let socket = self.socket();
        let opened =
            process.spawn(async move { Agent::open(parts).await }).await.map_err(Error::internal);
        let serving = socket.clone();
        match opened.and_then(|agent| agent) {
            Ok(agent) => drop(process.spawn(async move {
                mainstay_rpc::serve(&serving, agent, std::future::pending()).await
            })),
            Err(e) => {
                process.shutdown_background();
                return Err(e);
            }
        }
        *self.agent.lock() = Some(process);
        while tokio::net::UnixStream::connect(&socket).await.is_err() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    fn agent_parts(&self) -> AgentParts {
        AgentParts {
            data_dir: self.outside.data_dir(),
            engines: self.outside.engines(),
            runtime: self.outside.runtime.clone(),
            storages: self.storages.lock().clone().unwrap_or_else(|| self.outside.storages.clone()),
            endpoint: self.outside.endpoint.clone(),
            sealer: Arc::new(mainstay_testkit::FakeSealer),
            sockets_root: self.outside.sockets_root(),
            engine_dirs: vec![],
            catalogue: Default::default(),
            engine_user: None,
            clock: mainstay_testkit::now,
            version: "0.0.0".into(),
            stall: self.stall.lock().unwrap_or(AgentParts::STALL),
        }
    }

    /// kill -9. What it was doing ends at its next await.
    pub async fn kill_agent(&self) {
        let process = self.agent.lock().take();
        if let Some(process) = process {
            let end = move || process.shutdown_timeout(Duration::from_millis(500));
            let _ = tokio::task::spawn_blocking(end).await;
        }
    }

    /// What a starting control plane puts together, before its runner works.
    pub async fn open(&self, mut options: RunnerOptions) -> Result<Arc<App>> {
        options.faults = self.clients.watching(options.faults);
        let copies = self.outside.data_dir().join(mainstay_agent::COPIES);
        let parts = AppDependencies {
            store: self.store(),
            agent: mainstay_rpc::AgentClient::local(self.socket())?,
            clock: self.clock.lock().clone(),
            options: ControlOptions {
                catch_up_ms: 2_000,
                dashboard_url: Some("http://127.0.0.1:8420".into()),
                group_barrier_ms: 1_000,
                machine_timeout: Duration::from_millis(500),
                default_storage: self.outside.scratch().join("storage"),
                self_backup_dir: self.backs_itself_up.load(Ordering::Relaxed).then_some(copies),
                node_start_timeout: self
                    .stall
                    .lock()
                    .unwrap_or(ControlOptions::default().node_start_timeout),
                ..ControlOptions::default()
            },
            runner_options: options,
            notifiers: self.notifiers.clone(),
            providers: Arc::new(self.cloud.clone()),
            ssh: Arc::new(self.cloud.clone()),
        };
        let app = App::open(parts).await?;
        *self.cloud.app.lock() = Arc::downgrade(&app);
        let steps = |kind| {
            app.runner
                .steps(kind)
                .unwrap_or_default()
                .iter()
                .filter(|step| step.disrupts)
                .map(move |step| (kind, step.name))
        };
        *self.disrupting.lock() = app.runner.kinds().flat_map(steps).collect();
        if self.cloud.account.lock().is_open {
            self.allow_hosts(&app).await?;
        }
        Ok(app)
    }

    /// Whether the step is marked as one that disrupts clients.
    pub fn disrupts(&self, point: &FaultPoint) -> bool {
        self.disrupting.lock().iter().any(|(kind, step)| *kind == point.kind && *step == point.step)
    }

    /// Whether an endpoint keeps its clients waiting.
    pub fn has_paused_clients(&self) -> bool {
        self.outside.endpoint.routes().values().any(|route| {
            matches!(route.read_write.target, RouteTarget::Hold | RouteTarget::HoldAndCut)
        })
    }

    /// For this control plane and all later ones.
    pub async fn allow_hosts(&self, app: &App) -> Result<()> {
        self.cloud.account.lock().is_open = true;
        requests::hosts::open(
            app,
            Arc::new(cloud::OneAgent(self.socket(), self.hosts.clone())),
            Some(cloud::FIRST_HOST),
            None,
        )
        .await
    }

    /// A control plane that works without disturbance.
    pub async fn desk(&self) -> Result<Desk> {
        self.desk_with(hasty()).await
    }

    pub async fn desk_with(&self, options: RunnerOptions) -> Result<Desk> {
        let app = self.open(options).await?;
        let shutdown = CancellationToken::new();
        app.runner.start(shutdown.clone()).await;
        let tasks = tasks::periodic(&app);
        Ok(Desk {
            app,
            tasks,
            unsaved: deliver::UnsavedDeliveries::default(),
            equals: AtomicBool::new(false),
            shards: AtomicU32::new(0),
            shutdown,
        })
    }

    /// Writes one row as a client of the cluster's endpoint that was let in.
    pub fn write(&self, cluster: &Cluster, row: &str) -> Result<()> {
        let primary = cluster.primary.as_ref().ok_or_else(|| Error::internal("no primary"))?;
        self.outside.engine(&cluster.engine).write(primary, row)
    }

    /// The rows a node has on its disk, whether it runs or not.
    pub fn rows(&self, node: &NodeId) -> Vec<String> {
        read_log(&self.outside.data_dir().join("nodes").join(node.as_str()).join("data"))
    }

    /// The rows of the primary, or of all shards.
    pub fn all_of(&self, topology: &Topology) -> Result<Vec<String>> {
        match topology.cluster.is_sharded() {
            true => Ok(topology.primaries().flat_map(|node| self.rows(&node.id)).collect()),
            false => Ok(self.rows(&topology.primary()?.id)),
        }
    }

    /// The rows in a directory beside a node's data.
    pub fn rows_aside(&self, node: &NodeId, label: &str) -> Vec<String> {
        read_log(&self.outside.data_dir().join("nodes").join(node.as_str()).join(label))
    }

    /// Whether the database that took this write is the one its cluster's clients are led to.
    pub fn is_live(&self, ack: &Ack) -> bool {
        self.clients.timeline(&ack.cluster) == Some(ack.timeline)
    }

    /// The rows a backup holds.
    pub fn rows_in(&self, backup: &Backup) -> Vec<String> {
        let file = |path| self.outside.storages.file(backup.id.as_str(), path);
        // A cold backup has a directory for each node.
        let bytes = file("data/log").or_else(|| file("node-01/data/log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).lines().map(String::from).collect()
    }
}

async fn open_store(outside: &FakeWorld) -> Result<Store> {
    let url = mainstay_store::sqlite_url(&outside.scratch().join("mainstay.db"))?;
    Store::open(&url, Sealer::from_key(STORE_KEY)).await
}

impl Drop for World {
    fn drop(&mut self) {
        if let Some(process) = self.agent.lock().take() {
            process.shutdown_background();
        }
    }
}

pub fn test_actor() -> Actor {
    Actor { name: "token:test".into(), ..Actor::mainstay() }
}

pub async fn project(app: &App) -> Result<Project> {
    projects::resolve(app, projects::DEFAULT).await
}

pub async fn cluster(app: &App, name: &str) -> Result<Cluster> {
    clusters::resolve(app, &project(app).await?.id, name).await
}

pub async fn topology(app: &App, name: &str) -> Result<Topology> {
    topology::load(app, &cluster(app, name).await?.id).await
}

/// What `cluster create` takes.
pub fn wish(name: &str, engine: &str, replicas: u32) -> NewCluster {
    NewCluster {
        name: name.into(),
        engine: engine.into(),
        replicas: Some(replicas),
        ..NewCluster::default()
    }
}

/// Until the operation has ended or is stuck.
pub async fn ended(runner: &OperationRunner<App>, id: &OperationId) -> Result<OperationView> {
    let over = |v: &OperationView| v.status.is_final() || v.status == ExecutionStatus::Stuck;
    loop {
        let view = tokio::time::timeout(Duration::from_secs(30), runner.wait(id))
            .await
            .map_err(|_| Error::timed_out("an operation"))??;
        if over(&view) {
            return Ok(view);
        }
    }
}

impl Desk {
    /// One run of the periodic task with this name.
    pub async fn run_task(&self, name: &str) -> Result<()> {
        let task = self
            .tasks
            .iter()
            .find(|task| task.name == name)
            .ok_or_else(|| Error::not_found("task", name))?;
        (task.run)(self.app.clone()).await
    }

    /// Sends the notifications that are due.
    pub async fn deliver(&self) -> Result<()> {
        deliver::once(&self.app, &self.unsaved).await
    }

    /// Waits for the end, which must be a good one.
    pub async fn done(&self, id: &OperationId) -> Result<OperationView> {
        let view = ended(&self.app.runner, id).await?;
        match view.status {
            ExecutionStatus::Succeeded => Ok(view),
            _ => Err(view
                .error
                .clone()
                .unwrap_or_else(|| Error::internal("no error"))
                .context(format!("{} {:?}", view.kind, view.status))),
        }
    }

    pub async fn deploy(&self, name: &str, engine: &str, replicas: u32) -> Result<Cluster> {
        let mode = self.equals.load(Ordering::Relaxed).then_some(ClusterMode::MultiPrimary);
        let shards = Some(self.shards.load(Ordering::Relaxed)).filter(|shards| *shards > 0);
        let wish = NewCluster { mode, shards, ..wish(name, engine, replicas) };
        let (_, id) =
            create::create(&self.app, &test_actor(), &project(&self.app).await?, wish).await?;
        self.done(&id).await?;
        cluster(&self.app, name).await
    }

    pub async fn back_up(&self, cluster: &Cluster) -> Result<Backup> {
        let (backup, id) = requests::backups::create(
            &self.app,
            &test_actor(),
            cluster,
            new_backup::NewBackup::default(),
        )
        .await?;
        self.done(&id).await?;
        services::backups::get(&self.app, &backup.id).await
    }

    pub async fn close(self) {
        self.stop().await;
    }

    pub async fn stop(&self) {
        self.shutdown.cancel();
        self.app.runner.stopped().await;
    }
}
