//! The fixture that creates, starts and stops the nodes of one installed engine.

use super::runtime::{TestRuntime, create_dir_as};
use mainstay_drivers::{
    engine::{
        Backups, ClusterPeer, Engine, Exposure, FailoverControl, InstalledEngine, Node, NodePaths,
        NodePlan, ServiceSpec,
    },
    progress::Progress,
    runtime::{InstanceId, InstanceState, Runtime, StopMode},
};
use mainstay_model::{
    ClusterId, ClusterName, NodeId, Secret, Time,
    credentials::Accounts,
    node::{EngineState, NodeObservation, NodeRole},
};
use mainstay_testkit::{eventually, saw};
use std::{
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

/// The choices in which the test suites differ.
#[derive(Clone, Copy)]
pub struct FixtureOptions {
    /// Each suite chooses passwords with the characters that its engines have to escape.
    pub user_password: &'static str,
    pub replication_password: &'static str,
    /// Whether the engine's `prepare_start` runs before each start.
    pub prepares_start: bool,
    /// Whether [`Fixture::start`] also waits until a replica is connected to its primary.
    pub waits_for_link: bool,
}

/// One installed version of an engine, with a directory for its nodes. Their processes are killed
/// when the test ends.
pub struct Fixture {
    pub dir: TempDir,
    pub runtime: Arc<TestRuntime>,
    pub engine: Arc<dyn Engine>,
    pub installed: InstalledEngine,
    options: FixtureOptions,
}

impl Fixture {
    /// `dir` comes from [`readable_temp_dir`].
    pub fn new(
        dir: TempDir,
        engine: Arc<dyn Engine>,
        installed: InstalledEngine,
        options: FixtureOptions,
    ) -> Fixture {
        Fixture { dir, runtime: Arc::default(), engine, installed, options }
    }

    /// Returns a fixture for each version of the engine that is installed on this machine or in
    /// `extra_dirs`, newest first.
    pub async fn discover(
        engine_name: &str,
        extra_dirs: &[PathBuf],
        options: FixtureOptions,
    ) -> Vec<Fixture> {
        let engine = mainstay_engines::by_name(engine_name).unwrap();
        let versions = engine.discover(&TestRuntime::default(), extra_dirs).await;
        versions
            .into_iter()
            .map(|installed| Fixture::new(readable_temp_dir(), engine.clone(), installed, options))
            .collect()
    }

    /// Plans the node `<cluster>-<number>` and creates its directories, except the one for data.
    pub fn node(&self, cluster: &str, number: u32) -> Node {
        let root = self.dir.path().join(format!("{cluster}{number}"));
        let paths = NodePaths {
            data: root.join("data"),
            run: root.join("run"),
            log: root.join("log"),
            sockets: root.join("s"),
            root: root.clone(),
        };
        for dir in [&root, &paths.run, &paths.log, &paths.sockets] {
            create_dir_as(self.installed.user.as_deref(), dir, 0o700).unwrap();
        }
        Node {
            plan: self.plan(cluster, number),
            paths,
            installed: self.installed.clone(),
            exposure: Exposure::Served,
            migration: Default::default(),
            extension_faults: Default::default(),
            runtime: self.runtime.clone(),
            isolation: Default::default(),
            remote_files: None,
        }
    }

    fn plan(&self, cluster: &str, number: u32) -> NodePlan {
        let (address, port) = free_address();
        let cluster_name = ClusterName::parse(cluster).unwrap();
        let account_manager = self.engine.capabilities().accounts.unwrap();
        let user_password = Secret::new(self.options.user_password);
        let accounts = Accounts {
            users: vec![],
            user: account_manager.credentials_for(&cluster_name, user_password),
            admin: Secret::new("admin-secret"),
            replication: Secret::new(self.options.replication_password),
        };
        NodePlan {
            id: NodeId::new(),
            name: format!("{cluster}-{number}"),
            cluster: ClusterId::new(),
            cluster_name,
            engine: self.engine.info().name.into(),
            version: self.installed.version.clone(),
            address,
            port,
            settings: Default::default(),
            archives_wal: false,
            limits: None,
            allow_list: vec![],
            server_defaults: true,
            locale: None,
            peers: None,
            endpoint: None,
            accounts,
            remote_nodes: Default::default(),
            upgraded_from: None,
            is_updating: false,
            masked: false,
            shard: None,
        }
    }

    /// Writes the node's files and starts its process, without waiting for it.
    pub async fn launch(&self, node: &Node) -> ServiceSpec {
        let service = if self.options.prepares_start {
            self.engine.service_for(node).await.unwrap()
        } else {
            self.engine.server().unwrap().service(node)
        };
        let user = node.installed.user.as_deref();
        self.runtime.put_files(user, service.files.clone()).await.unwrap();
        self.runtime.ensure_running(&instance_id(node), &service.spec).await.unwrap();
        service
    }

    /// Starts the node and waits until it is ready. Panics with its log if the process ends.
    pub async fn start(&self, node: &Node) {
        let service = self.launch(node).await;
        eventually("the node is ready", async || {
            let log = saw(std::fs::read_to_string(&service.spec.log_file).unwrap_or_default());
            let state = self.runtime.inspect(&instance_id(node)).await.unwrap().state;
            assert_eq!(state, InstanceState::Running, "{}: {log}", node.plan.name);
            let observation = self.probe(node).await;
            let is_linked =
                observation.role == Some(NodeRole::Primary) || observation.link_up == Some(true);
            observation.state == EngineState::Ready && (is_linked || !self.options.waits_for_link)
        })
        .await;
        if node.exposure == Exposure::Served {
            self.engine.after_start(node).await.unwrap();
        }
    }

    pub async fn stop(&self, node: &Node) {
        self.runtime.stop(&instance_id(node), StopMode::Graceful).await.unwrap();
    }

    pub async fn probe(&self, node: &Node) -> NodeObservation {
        saw(self.engine.probe(node, Time::default()).await)
    }

    /// Creates and starts the primary of a new cluster, with its accounts.
    pub async fn primary(&self, cluster: &str) -> Node {
        let node = self.node(cluster, 1);
        self.engine.server().unwrap().bootstrap(&node).await.unwrap();
        self.start(&node).await;
        self.engine.capabilities().accounts.unwrap().ensure(&node).await.unwrap();
        node
    }

    /// Creates and starts a replica of `primary`.
    pub async fn replica(&self, primary: &Node, number: u32) -> Node {
        let node = self.node(primary.plan.cluster_name.as_str(), number);
        let replicas = self.engine.replicas().unwrap();
        replicas.join(&node, &as_peer(primary), &Progress::default()).await.unwrap();
        self.start(&node).await;
        node
    }

    pub fn failover(&self) -> &dyn FailoverControl {
        self.engine.capabilities().failover.unwrap()
    }

    pub fn backups(&self) -> &dyn Backups {
        self.engine.capabilities().backups.unwrap()
    }
}

/// Creates a temporary directory that the engine's OS user can enter.
pub fn readable_temp_dir() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    dir
}

/// Returns the directories in `MAINSTAY_ENGINE_DIRS`, and those of these packages in `.deps`.
pub fn engine_dirs(packages: &[&str]) -> Vec<PathBuf> {
    let configured = std::env::var_os("MAINSTAY_ENGINE_DIRS").unwrap_or_default();
    let deps = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps");
    let fetched = packages.iter().filter_map(|package| deps.join(package).canonicalize().ok());
    std::env::split_paths(&configured).filter(|dir| dir.is_dir()).chain(fetched).collect()
}

/// Returns the ID of the node's process in the runtime.
pub fn instance_id(node: &Node) -> InstanceId {
    match node.exposure {
        Exposure::Served => InstanceId(node.plan.id.to_string()),
        Exposure::Isolated => InstanceId(format!("{}.check", node.plan.id)),
    }
}

/// Returns the node as the other nodes of its cluster know it.
pub fn as_peer(node: &Node) -> ClusterPeer {
    ClusterPeer {
        node: node.plan.id.clone(),
        name: node.plan.name.clone(),
        address: node.plan.address,
        port: node.plan.port,
    }
}

/// Returns a random loopback address, so that tests do not share one, and a free port on it.
fn free_address() -> (IpAddr, u16) {
    let random: [u8; 3] = rand::random();
    let address = Ipv4Addr::new(127, 64 + random[0] % 64, random[1], 1 + random[2] % 250);
    (address.into(), mainstay_testkit::reserve_port(address))
}
