//! A control plane and an agent with fake drivers. Each can be killed and restarted.
//!
//! Both work as in production: the control plane has a real store, journal and runner, and calls
//! the agent through `rpc` over a Unix socket. The store and the fakes (processes, directories,
//! repositories, routes) outlive both. An agent has its own async runtime, so that killing it drops
//! its tasks wherever they are; a control plane dies with its runner.

mod calls;
mod clients;
pub mod cloud;
pub mod hosts;
mod invariants;
mod snapshot;

pub use calls::{
    add_node, allow_only, call, change_password, copy_backup, kept_backup, set_pitr, start, started,
};
pub use clients::{Ack, Clients};
pub use cloud::FakeCloud;
pub use mainstay_api_types as dto;

use mainstay_agent::{Agent, AgentConfig};
use mainstay_control::{
    Actor, App, AppDependencies, ControlOptions,
    requests::{
        self,
        clusters::{self, create},
    },
    services::{
        self,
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
    /// The fake drivers: engines, runtime, storages and endpoint.
    pub fakes: Arc<FakeWorld>,
    pub clients: Arc<Clients>,
    pub notifiers: Arc<FakeNotifiers>,
    pub cloud: FakeCloud,
    store: Mutex<Store>,
    clock: Mutex<Arc<dyn Clock>>,
    /// If set, agents use these storages instead of the fake ones.
    storages: Mutex<Option<Arc<dyn Storages>>>,
    /// Control planes opened while this is set back up their own database.
    pub backs_itself_up: AtomicBool,
    /// Control planes opened while this is set give clusters the default protection.
    pub protects_by_default: AtomicBool,
    /// How long a node may go without progress. It applies to later agents and control planes.
    pub stall_timeout: Mutex<Option<Duration>>,
    pub hosts: Arc<hosts::Hosts>,
    /// The kind of operation and the name of each step that may disrupt clients.
    disruptive_steps: Mutex<Vec<(&'static str, &'static str)>>,
    agent: Mutex<Option<tokio::runtime::Runtime>>,
}

/// The saved state of a world. The store is among the saved files of the fakes.
pub struct Saved {
    fakes: mainstay_testkit::fake_world::Saved,
    cloud_account: cloud::Account,
}

/// A running control plane.
pub struct ControlPlane {
    pub app: Arc<App>,
    /// Whether `deploy` creates multi-primary clusters.
    pub multi_primary: AtomicBool,
    /// The number of shards that `deploy` creates. With 0, clusters are not sharded.
    pub shards: AtomicU32,
    /// The periodic tasks with their state. They run only when a test runs them.
    pub tasks: Vec<Periodic>,
    unsaved: deliver::UnsavedDeliveries,
    shutdown: CancellationToken,
}

/// Returns options for a runner that retries for some seconds. Use them if operations resume while
/// the nodes are still being started: as in production, the retries then outlast that start.
pub fn many_retries() -> RunnerOptions {
    RunnerOptions {
        retry: RetryPolicy {
            max_attempts: 16,
            base: Duration::from_millis(1),
            max: Duration::from_millis(500),
        },
        ..fast_retries()
    }
}

/// Returns options for a runner that retries and polls within milliseconds.
pub fn fast_retries() -> RunnerOptions {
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
    /// Creates an empty store, and starts an agent.
    pub async fn new() -> Result<World> {
        World::with_fakes(Arc::new(FakeWorld::new()), None).await
    }

    /// Opens or creates the store in the fakes' scratch directory, and starts an agent. `storages`
    /// replace the fake ones.
    pub async fn with_fakes(
        fakes: Arc<FakeWorld>,
        storages: Option<Arc<dyn Storages>>,
    ) -> Result<World> {
        let store = Mutex::new(open_store(&fakes).await?);
        let clients = Arc::new(Clients::new(fakes.clone()));
        let cloud = FakeCloud { faults: fakes.faults.clone(), ..FakeCloud::default() };
        let world = World {
            fakes,
            clients,
            notifiers: Arc::default(),
            cloud,
            store,
            clock: Mutex::new(Arc::new(SystemClock)),
            storages: Mutex::new(storages),
            backs_itself_up: AtomicBool::new(false),
            protects_by_default: AtomicBool::new(false),
            stall_timeout: Mutex::default(),
            hosts: Arc::default(),
            disruptive_steps: Mutex::default(),
            agent: Mutex::default(),
        };
        world.start_agent().await?;
        Ok(world)
    }

    /// Stops the agent and the store, and saves the whole state. Continue with [`World::reset_to`].
    pub async fn save(&self) -> Result<Saved> {
        self.kill_agent().await;
        self.store().close().await;
        Ok(Saved { fakes: self.fakes.save()?, cloud_account: self.cloud.account.lock().clone() })
    }

    /// Returns to a saved state, with a new agent and new clients.
    pub async fn reset_to(&self, saved: &Saved) -> Result<()> {
        self.kill_agent().await;
        self.store().close().await;
        self.fakes.reset_to(&saved.fakes)?;
        *self.cloud.account.lock() = saved.cloud_account.clone();
        *self.store.lock() = open_store(&self.fakes).await?;
        self.clients.reset();
        self.start_agent().await
    }

    /// Control planes opened from now on use this clock.
    pub fn set_clock(&self, clock: Arc<dyn Clock>) {
        *self.clock.lock() = clock;
    }

    /// Agents started from now on use these storages.
    pub fn set_storages(&self, storages: Arc<dyn Storages>) {
        *self.storages.lock() = Some(storages);
    }

    /// From now on, nodes on other hosts can be backed up and restored.
    pub async fn relay_storages(&self) -> Result<()> {
        let storages = self.fakes.storages.clone();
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
        self.fakes.scratch().join("agent.sock")
    }

    /// Starts an agent on its own async runtime, and waits until it listens at [`World::socket`].
    pub async fn start_agent(&self) -> Result<()> {
        let process =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let config = self.agent_config();
        let socket = self.socket();
        let opened =
            process.spawn(async move { Agent::open(config).await }).await.map_err(Error::internal);
        let agent_socket = socket.clone();
        match opened.and_then(|agent| agent) {
            Ok(agent) => drop(process.spawn(async move {
                mainstay_rpc::serve(&agent_socket, agent, std::future::pending()).await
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

    fn agent_config(&self) -> AgentConfig {
        AgentConfig {
            data_dir: self.fakes.data_dir(),
            engines: self.fakes.engines(),
            runtime: self.fakes.runtime.clone(),
            storages: self.storages.lock().clone().unwrap_or_else(|| self.fakes.storages.clone()),
            endpoint: self.fakes.endpoint.clone(),
            sealer: Arc::new(mainstay_testkit::FakeSealer),
            sockets_root: self.fakes.sockets_root(),
            engine_dirs: vec![],
            catalogue: Default::default(),
            engine_user: None,
            clock: mainstay_testkit::now,
            version: "0.0.0".into(),
            stall: self.stall_timeout.lock().unwrap_or(AgentConfig::STALL),
        }
    }

    /// Simulates `kill -9`: each of the agent's tasks ends at its next await.
    pub async fn kill_agent(&self) {
        let process = self.agent.lock().take();
        if let Some(process) = process {
            let shut_down = move || process.shutdown_timeout(Duration::from_millis(500));
            let _ = tokio::task::spawn_blocking(shut_down).await;
        }
    }

    /// Opens a control plane without starting its runner.
    pub async fn open(&self, mut options: RunnerOptions) -> Result<Arc<App>> {
        options.faults = self.clients.wrap_injector(options.faults);
        let copies = self.fakes.data_dir().join(mainstay_agent::SELF_BACKUP_DIR);
        let dependencies = AppDependencies {
            store: self.store(),
            agent: mainstay_rpc::AgentClient::local(self.socket())?,
            clock: self.clock.lock().clone(),
            options: ControlOptions {
                catch_up_ms: 2_000,
                protects_by_default: self.protects_by_default.load(Ordering::Relaxed),
                dashboard_url: Some("http://127.0.0.1:8420".into()),
                group_barrier_ms: 1_000,
                machine_timeout: Duration::from_millis(500),
                default_storage: self.fakes.scratch().join("storage"),
                self_backup_dir: self.backs_itself_up.load(Ordering::Relaxed).then_some(copies),
                node_start_timeout: self
                    .stall_timeout
                    .lock()
                    .unwrap_or(ControlOptions::default().node_start_timeout),
                ..ControlOptions::default()
            },
            runner_options: options,
            notifiers: self.notifiers.clone(),
            providers: Arc::new(self.cloud.clone()),
            ssh: Arc::new(self.cloud.clone()),
        };
        let app = App::open(dependencies).await?;
        *self.cloud.app.lock() = Arc::downgrade(&app);
        let steps = |kind| {
            app.runner
                .steps(kind)
                .unwrap_or_default()
                .iter()
                .filter(|step| step.disrupts)
                .map(move |step| (kind, step.name))
        };
        *self.disruptive_steps.lock() = app.runner.kinds().flat_map(steps).collect();
        if self.cloud.account.lock().allows_hosts {
            self.allow_hosts(&app).await?;
        }
        Ok(app)
    }

    /// Whether the step is marked as one that disrupts clients.
    pub fn disrupts(&self, point: &FaultPoint) -> bool {
        self.disruptive_steps
            .lock()
            .iter()
            .any(|(kind, step)| *kind == point.kind && *step == point.step)
    }

    /// Whether an endpoint keeps its clients waiting.
    pub fn has_paused_clients(&self) -> bool {
        self.fakes.endpoint.routes().values().any(|route| {
            matches!(route.read_write.target, RouteTarget::Hold | RouteTarget::HoldAndCut)
        })
    }

    /// Lets this control plane and all later ones have other hosts.
    pub async fn allow_hosts(&self, app: &App) -> Result<()> {
        self.cloud.account.lock().allows_hosts = true;
        requests::hosts::open(
            app,
            Arc::new(cloud::OneAgent { socket: self.socket(), hosts: self.hosts.clone() }),
            Some(cloud::FIRST_HOST),
            None,
        )
        .await
    }

    /// Starts a control plane whose runner has no injected faults.
    pub async fn start_control(&self) -> Result<ControlPlane> {
        self.start_control_with(fast_retries()).await
    }

    pub async fn start_control_with(&self, options: RunnerOptions) -> Result<ControlPlane> {
        let app = self.open(options).await?;
        let shutdown = CancellationToken::new();
        app.runner.start(shutdown.clone()).await;
        let tasks = tasks::periodic(&app);
        Ok(ControlPlane {
            app,
            tasks,
            unsaved: deliver::UnsavedDeliveries::default(),
            multi_primary: AtomicBool::new(false),
            shards: AtomicU32::new(0),
            shutdown,
        })
    }

    /// Writes one row to the cluster's primary.
    pub fn write(&self, cluster: &Cluster, row: &str) -> Result<()> {
        let primary = cluster.primary.as_ref().ok_or_else(|| Error::internal("no primary"))?;
        self.fakes.engine(&cluster.engine).write(primary, row)
    }

    /// Returns the rows on a node's disk, whether the node runs or not.
    pub fn rows(&self, node: &NodeId) -> Vec<String> {
        read_log(&self.fakes.data_dir().join("nodes").join(node.as_str()).join("data"))
    }

    /// Returns the rows of the primary, or of all shards.
    pub fn cluster_rows(&self, topology: &Topology) -> Result<Vec<String>> {
        match topology.cluster.is_sharded() {
            true => Ok(topology.primaries().flat_map(|node| self.rows(&node.id)).collect()),
            false => Ok(self.rows(&topology.primary()?.id)),
        }
    }

    /// Returns the rows in the directory `label` beside a node's data.
    pub fn rows_aside(&self, node: &NodeId, label: &str) -> Vec<String> {
        read_log(&self.fakes.data_dir().join("nodes").join(node.as_str()).join(label))
    }

    /// Whether this write was acknowledged on the timeline that its cluster serves now.
    pub fn is_live(&self, ack: &Ack) -> bool {
        self.clients.timeline(&ack.cluster) == Some(ack.timeline)
    }

    /// Returns the rows in a backup.
    pub fn rows_in(&self, backup: &Backup) -> Vec<String> {
        let file = |path| self.fakes.storages.file(backup.id.as_str(), path);
        // A cold backup has a directory for each node.
        let bytes = file("data/log").or_else(|| file("node-01/data/log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).lines().map(String::from).collect()
    }
}

async fn open_store(fakes: &FakeWorld) -> Result<Store> {
    let url = mainstay_store::sqlite_url(&fakes.scratch().join("mainstay.db"))?;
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

/// Returns a request to create a cluster with default options.
pub fn cluster_request(name: &str, engine: &str, replicas: u32) -> dto::CreateCluster {
    dto::CreateCluster {
        name: name.into(),
        engine: engine.into(),
        replicas: Some(replicas),
        ..dto::CreateCluster::default()
    }
}

/// Waits until the operation has ended or is stuck.
pub async fn await_end(runner: &OperationRunner<App>, id: &OperationId) -> Result<OperationView> {
    loop {
        let view = tokio::time::timeout(Duration::from_secs(30), runner.wait(id))
            .await
            .map_err(|_| Error::timed_out("an operation"))??;
        if view.status.is_final() || view.status == ExecutionStatus::Stuck {
            return Ok(view);
        }
    }
}

impl ControlPlane {
    /// Runs the periodic task with this name once.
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

    /// Waits until the operation has ended, and returns its error unless it succeeded.
    pub async fn await_success(&self, id: &OperationId) -> Result<OperationView> {
        let view = await_end(&self.app.runner, id).await?;
        match view.status {
            ExecutionStatus::Succeeded => Ok(view),
            _ => Err(view
                .error
                .clone()
                .unwrap_or_else(|| Error::internal("no error"))
                .context(format!("{} {:?}", view.kind, view.status))),
        }
    }

    /// Creates a cluster as `multi_primary` and `shards` specify, and waits for its creation.
    pub async fn deploy(&self, name: &str, engine: &str, replicas: u32) -> Result<Cluster> {
        let mode = self.multi_primary.load(Ordering::Relaxed).then_some(ClusterMode::MultiPrimary);
        let shards = Some(self.shards.load(Ordering::Relaxed)).filter(|shards| *shards > 0);
        let request =
            dto::CreateCluster { mode, shards, ..cluster_request(name, engine, replicas) };
        let (_, id) =
            create::create(&self.app, &test_actor(), &project(&self.app).await?, request).await?;
        self.await_success(&id).await?;
        cluster(&self.app, name).await
    }

    pub async fn back_up(&self, cluster: &Cluster) -> Result<Backup> {
        let (backup, id) =
            requests::backups::create(&self.app, &test_actor(), cluster, kept_backup()).await?;
        self.await_success(&id).await?;
        services::backups::get(&self.app, &backup.id).await
    }

    /// Like [`ControlPlane::stop`], but also drops the control plane.
    pub async fn close(self) {
        self.stop().await;
    }

    /// Shuts the runner down, and waits until it has stopped.
    pub async fn stop(&self) {
        self.shutdown.cancel();
        self.app.runner.stopped().await;
    }
}
