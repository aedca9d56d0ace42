//! The test fixture for one installed version of one engine: the real runtime, a real repository,
//! and helpers that call the engine in the same order as the agent. Dropping it kills every process
//! that the test started.

use crate::conformance::profiles::{self, EngineProfile, Session};
pub use crate::conformance::ranges::*;
use mainstay_drivers::{
    engine::{Isolation, *},
    progress::Progress,
    runtime::{InstanceId, InstanceState, Runtime, Sandbox, StopMode, ToolCommand},
    storage::{RepositoryKeys, RepositoryRef, Storage, StorageLocation, StorageSpec, Storages},
};
use mainstay_model::{
    ClusterId, ClusterName, NodeId, ProjectId, Result, Secret, StorageId, Time,
    credentials::Accounts,
    node::{EngineState, NodeObservation, NodeRole},
};
use mainstay_runtimes::{Options, ProcessRuntime};
use mainstay_storages::OpenStorages;
pub use mainstay_testkit::{eventually, missing, reserve_port, saw, skipped};
use std::{
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

/// The time limit for anything that has none of its own.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The lag up to which a replica counts as caught up, as in the agent. A replica of a busy primary
/// is always a little behind.
const CAUGHT_UP_BYTES: u64 = 64 * 1024;
/// A write that was acknowledged this long ago survives a crash of the process. Engines that flush
/// their log once a second may lose more recent writes.
pub const DURABLE_AFTER: Duration = Duration::from_secs(3);
const USER_PASSWORD: &str = "pä'ss \"w\\ord#1";
pub const RECOVERY_KEY: &str = "recovery-key";

pub struct Fixture {
    pub engine: Arc<dyn Engine>,
    pub installed: InstalledEngine,
    pub profile: &'static EngineProfile,
    pub runtime: Arc<dyn Runtime>,
    pub storage: Arc<dyn Storage>,
    pub repository: RepositoryRef,
    /// All installed versions of this engine.
    pub versions: Vec<InstalledEngine>,
    pub dir: tempfile::TempDir,
    sockets: AtomicU32,
}

impl Drop for Fixture {
    /// Kills all instances, because the runtime lets them outlive the process that started them.
    fn drop(&mut self) {
        let end = kill_instances(self.runtime.clone());
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(end));
    }
}

/// The prefix of a fixture's directory. The PID of the test process follows it.
const DIR_PREFIX: &str = "mainstay-fixture-";

/// Kills the instances that a killed test run has left. They are found through the records in its
/// runtime's directory, never by name.
pub async fn kill_leftover_instances() {
    static ONCE: tokio::sync::OnceCell<()> = tokio::sync::OnceCell::const_new();
    let sweep = async {
        for entry in std::fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(pid) = name.strip_prefix(DIR_PREFIX).and_then(|rest| rest.split('.').next())
            else {
                continue;
            };
            if Path::new("/proc").join(pid).exists() {
                continue;
            }
            kill_instances(
                ProcessRuntime::new(entry.path().join("runtime"), Options::default()).unwrap(),
            )
            .await;
            let _ = std::fs::remove_dir_all(entry.path());
        }
    };
    ONCE.get_or_init(|| sweep).await;
}

async fn kill_instances(runtime: Arc<dyn Runtime>) {
    for instance in runtime.list().await.unwrap_or_default() {
        let _ = runtime.stop(&instance.id, StopMode::Kill).await;
    }
}

impl Fixture {
    pub async fn new(
        engine: Arc<dyn Engine>,
        installed: InstalledEngine,
        versions: Vec<InstalledEngine>,
    ) -> Fixture {
        let dir = tempfile::Builder::new()
            .prefix(&format!("{DIR_PREFIX}{}.", std::process::id()))
            .tempdir()
            .unwrap();
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
        let runtime = ProcessRuntime::new(dir.path().join("runtime"), Options::default()).unwrap();
        let place = StorageLocation::Local { path: dir.path().join("backups") };
        let repository = RepositoryRef {
            storage: StorageSpec {
                id: StorageId::new(),
                name: "local".into(),
                place,
                secret: None,
                limits: Default::default(),
                edition: 1,
                holds_backups: false,
            },
            project: ProjectId::new(),
            cluster: ClusterId::new(),
            chunking: engine.info().chunking,
            keys: RepositoryKeys {
                own: Secret::new("own-key"),
                recovery: vec![Secret::new(RECOVERY_KEY)],
            },
        };
        let storage = OpenStorages::new().open(&repository, true).await.unwrap();
        let profile = profiles::for_engine(&engine.info());
        Fixture {
            engine,
            installed,
            profile,
            runtime,
            storage,
            repository,
            versions,
            dir,
            sockets: AtomicU32::new(0),
        }
    }

    /// Whether the case has created a node. A case that is not about this engine returns before
    /// that.
    pub fn was_used(&self) -> bool {
        self.sockets.load(Ordering::Relaxed) > 0
    }

    pub fn failover(&self) -> &dyn FailoverControl {
        self.engine.capabilities().failover.expect("an engine with replicas hands over")
    }
    pub fn backups(&self) -> &dyn Backups {
        self.engine.capabilities().backups.expect("an engine is backed up")
    }
    pub fn account_manager(&self) -> &dyn AccountManager {
        self.engine.capabilities().accounts.expect("an engine has accounts")
    }

    /// Plans the first node of a new cluster, without creating anything.
    pub fn node(&self, cluster: &str) -> Node {
        let name = ClusterName::parse(cluster).unwrap();
        let plan = NodePlan {
            id: NodeId::new(),
            name: format!("{cluster}-1"),
            cluster: ClusterId::new(),
            cluster_name: name.clone(),
            engine: self.engine.info().name.into(),
            version: self.installed.version.clone(),
            address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            port: 0,
            settings: Default::default(),
            archives_wal: false,
            limits: None,
            allow_list: vec![],
            server_defaults: true,
            locale: None,
            peers: None,
            endpoint: None,
            accounts: Accounts {
                users: vec![],
                user: self
                    .account_manager()
                    .credentials_for(&name, Secret::new(format!("{USER_PASSWORD}{cluster}"))),
                admin: Secret::new("admin-secret"),
                replication: Secret::new("repl:\"\\secret"),
            },
            remote_nodes: Default::default(),
            upgraded_from: None,
            is_updating: false,
            masked: false,
            shard: None,
        };
        self.node_from_plan(plan)
    }

    /// Plans another node of the same cluster.
    pub fn sibling(&self, node: &Node, number: u32) -> Node {
        let name = format!("{}-{number}", node.plan.cluster_name);
        self.node_from_plan(NodePlan { id: NodeId::new(), name, ..node.plan.clone() })
    }

    fn node_from_plan(&self, mut plan: NodePlan) -> Node {
        let (address, port) = free_address();
        plan.address = address;
        plan.port = port;
        let root = self.dir.path().join("nodes").join(plan.id.as_str());
        let paths = NodePaths {
            data: root.join("data"),
            run: root.join("run"),
            log: root.join("log"),
            sockets: self.new_socket_dir(),
            root,
        };
        // Every case runs in the sandbox of an installation without root, whose data directory may
        // be below /tmp.
        let hidden = vec![self.dir.path().into(), "/tmp".into()];
        let sandbox =
            Sandbox { hidden, readable: vec![], writable: vec![self.dir.path().join("nodes")] };
        let isolation = Isolation { sandbox: Some(sandbox), ..Isolation::default() };
        Node {
            plan,
            paths,
            installed: self.installed.clone(),
            exposure: Exposure::Served,
            migration: Default::default(),
            extension_faults: Default::default(),
            runtime: self.runtime.clone(),
            isolation,
            remote_files: None,
        }
    }

    pub fn new_socket_dir(&self) -> PathBuf {
        self.dir.path().join(format!("s{}", self.sockets.fetch_add(1, Ordering::Relaxed)))
    }

    /// Creates a directory that belongs to the engine's OS user.
    pub async fn create_owned_dir(&self, dir: &Path) {
        self.runtime.put_dir(self.installed.user.as_deref(), dir, 0o700).await.unwrap();
    }

    pub async fn create_dirs(&self, node: &Node) {
        std::fs::create_dir_all(self.dir.path().join("nodes")).unwrap();
        for dir in [
            &node.paths.root,
            &node.paths.run,
            &node.paths.log,
            &node.paths.data,
            &node.paths.sockets,
        ] {
            self.create_owned_dir(dir).await;
        }
    }

    /// Initializes and starts the node as a primary, with its accounts.
    pub async fn bootstrap(&self, node: &Node) {
        self.create_dirs(node).await;
        self.engine.server().unwrap().bootstrap(node).await.unwrap();
        self.start_until(node, is_ready).await;
        self.account_manager().ensure(node).await.unwrap();
    }

    /// Creates and starts the primary of a new cluster.
    pub async fn primary(&self, cluster: &str) -> Node {
        let node = self.node(cluster);
        self.create_dirs(&node).await;
        self.init_from_template(&node).await;
        self.bootstrap(&node).await;
        node
    }

    /// Fills the data directory from a cached template, because some servers take longer to
    /// initialize than the test takes. This works if new data has nothing of its cluster but the
    /// passwords, which are set after the start.
    async fn init_from_template(&self, node: &Node) {
        let database = |cluster: &str| {
            self.account_manager()
                .credentials_for(&ClusterName::parse(cluster).unwrap(), Secret::new("x"))
                .database
        };
        if database("one").is_none() || database("one") != database("two") {
            return;
        }
        // The runner names a directory that all tests of a run share.
        let cache = std::env::var_os("MAINSTAY_TEST_CACHE")
            .map_or_else(|| self.dir.path().into(), PathBuf::from);
        let template =
            cache.join(format!("{}-{}", self.engine.info().name, self.installed.version));
        if template.exists() {
            return self.copy_dir(&template, &node.paths.data).await;
        }
        self.engine.server().unwrap().bootstrap(node).await.unwrap();
        let staged = tempfile::tempdir_in(cache).unwrap();
        self.copy_dir(&node.paths.data, staged.path()).await;
        // This file has MySQL's server UUID, which tells replication histories apart.
        let _ = std::fs::remove_file(staged.path().join("auto.cnf"));
        // Another test may have created the template first.
        let _ = std::fs::rename(staged.path(), template);
    }

    async fn copy_dir(&self, from: &Path, to: &Path) {
        let args = vec![
            "-a".into(),
            "--reflink=auto".into(),
            format!("{}/.", from.display()),
            to.display().to_string(),
        ];
        let exec =
            ToolCommand { timeout: DEFAULT_TIMEOUT, ..ToolCommand::new("/bin/cp".into(), args) };
        let copied = self.runtime.exec(exec).await.unwrap();
        assert_eq!(copied.status, 0, "{}", copied.stderr);
    }

    /// Starts the node as a replica of `primary`, and waits until it has caught up.
    pub async fn join(&self, node: &Node, primary: &Node) {
        self.create_dirs(node).await;
        self.engine
            .replicas()
            .unwrap()
            .join(node, &as_peer(primary), &Progress::default())
            .await
            .unwrap();
        self.start_until(node, is_caught_up).await;
    }

    /// Creates and starts a replica, and waits until it has caught up.
    pub async fn replica(&self, primary: &Node, number: u32) -> Node {
        let node = self.sibling(primary, number);
        self.join(&node, primary).await;
        node
    }

    /// Starts a served node unless it runs, and waits until its observation is accepted by
    /// `is_wanted`.
    pub async fn start_until(
        &self,
        node: &Node,
        is_wanted: impl Fn(&NodeObservation) -> bool,
    ) -> NodeObservation {
        self.launch(node, &served_instance(node), None).await;
        self.wait_for(node, &served_instance(node), is_ready).await;
        self.engine.after_start(node).await.unwrap();
        self.wait_for(node, &served_instance(node), is_wanted).await
    }

    pub async fn start(&self, node: &Node) {
        self.start_until(node, is_ready).await;
    }

    pub async fn follow(&self, node: &Node, primary: &Node) {
        self.failover().follow(node, &as_peer(primary)).await.unwrap();
        self.start_until(node, is_replicating).await;
    }

    /// Writes the node's files and starts its process. Does nothing if the instance runs.
    pub async fn launch(&self, node: &Node, instance: &InstanceId, restarts: Option<u32>) {
        if self.runtime.inspect(instance).await.unwrap().state == InstanceState::Running {
            return;
        }
        let mut service = self.engine.service_for(node).await.unwrap();
        service.spec.restarts = restarts.unwrap_or(service.spec.restarts);
        self.runtime.put_files(node.installed.user.as_deref(), service.files).await.unwrap();
        self.runtime.ensure_running(instance, &service.spec).await.unwrap();
    }

    /// Waits until `is_wanted` accepts the node's observation. Fails with the log if the process
    /// ends.
    pub async fn try_wait_for(
        &self,
        node: &Node,
        instance: &InstanceId,
        is_wanted: impl Fn(&NodeObservation) -> bool,
    ) -> std::result::Result<NodeObservation, String> {
        eventually(&format!("{} reaches the wanted state", node.plan.name), async || {
            let observed = self.observe(node).await;
            if is_wanted(&observed) {
                return Ok(Ok(observed));
            }
            let state = self.runtime.inspect(instance).await.unwrap().state;
            let log = saw(self.runtime.logs(instance, 15).await.unwrap_or_default().join("\n"));
            (state != InstanceState::Running)
                .then(|| {
                    Err(format!(
                        "{} does not get there: {state:?}, {observed:?}\n{log}",
                        node.plan.name
                    ))
                })
                .ok_or(observed)
        })
        .await
    }

    pub async fn wait_for(
        &self,
        node: &Node,
        instance: &InstanceId,
        is_wanted: impl Fn(&NodeObservation) -> bool,
    ) -> NodeObservation {
        self.try_wait_for(node, instance, is_wanted).await.unwrap_or_else(|e| panic!("{e}"))
    }

    pub async fn observe(&self, node: &Node) -> NodeObservation {
        // The agent limits a probe in the same way.
        let observed =
            tokio::time::timeout(Duration::from_secs(3), self.engine.probe(node, Time::default()))
                .await;
        saw(observed
            .unwrap_or_else(|_| NodeObservation::unknown(Time::default(), "no answer within 3 s")))
    }

    pub async fn stop(&self, node: &Node) {
        if self.runtime.inspect(&served_instance(node)).await.unwrap().state
            == InstanceState::Running
        {
            // The node is stopped even if this fails.
            let _ = self.engine.server().unwrap().before_stop(node).await;
        }
        self.runtime.stop(&served_instance(node), StopMode::Graceful).await.unwrap();
    }

    /// Sends a signal to the main process, without the runtime's knowledge.
    pub async fn signal(&self, node: &Node, signal: rustix::process::Signal) {
        let pid = self
            .runtime
            .inspect(&served_instance(node))
            .await
            .unwrap()
            .pid
            .and_then(rustix::process::Pid::from_raw);
        let pid = pid.expect("it runs");
        rustix::process::kill_process(pid, signal).unwrap();
        // One thread takes the signal and stops the others, which keep answering until it gets a
        // processor.
        if signal == rustix::process::Signal::STOP {
            eventually("every thread has stopped", async || is_stopped(pid)).await;
        }
    }

    /// Opens a session as the cluster's user.
    pub async fn client(&self, node: &Node) -> Box<dyn Session> {
        self.profile
            .login(node, &node.plan.accounts.user)
            .await
            .unwrap_or_else(|e| panic!("{}: {e}", node.plan.name))
    }

    /// Opens a session as Mainstay's administrator.
    pub async fn admin(&self, node: &Node) -> Box<dyn Session> {
        self.profile.admin(node).await.unwrap_or_else(|e| panic!("{}: {e}", node.plan.name))
    }

    /// Reads the numbers that the tests have written.
    pub async fn numbers(&self, node: &Node) -> std::collections::BTreeSet<u64> {
        saw(self.client(node).await.numbers().await.unwrap())
    }

    /// Waits until the node has exactly the numbers of `primary`.
    pub async fn wait_for_same_numbers(&self, node: &Node, primary: &Node) {
        eventually(
            &format!("{} holds what {} holds", node.plan.name, primary.plan.name),
            async || {
                // The table may not have been replicated yet.
                let numbers = saw(self.client(node).await.numbers().await);
                numbers.is_ok() && numbers == self.client(primary).await.numbers().await
            },
        )
        .await;
    }
}

pub fn served_instance(node: &Node) -> InstanceId {
    InstanceId(node.plan.id.to_string())
}

pub fn as_peer(node: &Node) -> ClusterPeer {
    ClusterPeer {
        node: node.plan.id.clone(),
        name: node.plan.name.clone(),
        address: node.plan.address,
        port: node.plan.port,
    }
}

pub fn is_ready(observed: &NodeObservation) -> bool {
    observed.state == EngineState::Ready
}

pub fn is_primary(observed: &NodeObservation) -> bool {
    is_ready(observed) && observed.role == Some(NodeRole::Primary)
}

pub fn is_replicating(observed: &NodeObservation) -> bool {
    is_ready(observed) && observed.role == Some(NodeRole::Replica) && observed.link_up == Some(true)
}

pub fn is_caught_up(observed: &NodeObservation) -> bool {
    is_replicating(observed) && observed.lag_bytes.is_none_or(|bytes| bytes <= CAUGHT_UP_BYTES)
}

/// Returns a random loopback address, so that nodes do not share one, and a free port on it.
pub fn free_address() -> (IpAddr, u16) {
    let random: [u8; 3] = rand::random();
    let address = Ipv4Addr::new(127, 64 + random[0] % 64, random[1], 1 + random[2] % 250);
    (address.into(), reserve_port(address))
}

/// Makes the engine's OS user the owner of the path, if the test runs as root.
pub fn chown_to(path: &Path, user: Option<&str>) {
    let Some(user) = user.filter(|_| rustix::process::geteuid().is_root()) else { return };
    let users = std::fs::read_to_string("/etc/passwd").unwrap();
    let line =
        users.lines().find(|entry| entry.split(':').next() == Some(user)).expect("the user exists");
    let ids: Vec<u32> = line.split(':').skip(2).take(2).map(|n| n.parse().unwrap()).collect();
    chown(path, Some(ids[0]), Some(ids[1])).unwrap();
}

/// Returns the error of a call that must fail with a helpful message.
pub fn expect_error<T>(result: Result<T>, description: &str) -> mainstay_model::Error {
    let e = result.err().unwrap_or_else(|| panic!("{description} was not refused"));
    assert!(e.kind != mainstay_model::ErrorKind::Internal, "{description}: {e:?}");
    assert!(e.message.len() > 20, "{description}: {e:?}");
    e
}

fn is_stopped(pid: rustix::process::Pid) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    threads.all(|thread| {
        let status = std::fs::read_to_string(thread.unwrap().path().join("status"));
        status.is_ok_and(|status| status.contains("State:\tT"))
    })
}
