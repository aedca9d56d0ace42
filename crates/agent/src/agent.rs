//! Defines the agent, and opens its data directory.

use crate::{
    backup::{copies, group_barrier::Barriers, last_generation::LastGeneration},
    host::{
        claim_state::Claims,
        engine_cache::InstalledEngines,
        files,
        firewall_inputs::{self, ClusterFirewall},
        installation::Installation,
    },
    inspect::samplers::Samplers,
    lead::state::HostFailoverState,
    node::{
        consoles,
        locks::Locks,
        registry::{self, DesiredRunState, Registry},
        volumes::{self, Volumes},
    },
    restore::{delta::comparison::Comparisons, markers::Markers, transactions::OpenTransactions},
    wal::spool,
};
use mainstay_builds::{Catalogue, Installs};
use mainstay_drivers::{
    endpoint::GatewayControl,
    engine::Engine,
    progress::Progress,
    runtime::{InstanceState, Runtime},
    storage::Storages,
};
use mainstay_model::{
    ClusterId, NodeId, Result, SecretCipher, Time, build::Build, fleet::OutboundTunnel,
    kernel::KernelReport,
};
use mainstay_rpc::CallStreams;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

/// Locked while directories are checked, so that a disk that hangs blocks only one thread.
#[derive(Default)]
pub(crate) struct DirectoryCheckLock(pub(crate) Arc<tokio::sync::Mutex<()>>);

/// The context of a call: the caller's generation, and the channels for progress and output.
pub(crate) struct CallContext {
    /// A number that grows with each operation of the control plane, so that outdated calls can be
    /// refused. It is 0 for a call that belongs to no operation.
    pub generation: i64,
    pub progress: Progress,
    pub streams: CallStreams,
}

/// The dependencies and settings of an agent.
pub struct AgentConfig {
    pub data_dir: PathBuf,
    pub engines: Vec<Arc<dyn Engine>>,
    pub runtime: Arc<dyn Runtime>,
    pub storages: Arc<dyn Storages>,
    /// Controls the gateway, the proxy that forwards clients to the nodes.
    pub endpoint: Arc<dyn GatewayControl>,
    /// Encrypts the passwords in the agent's own files.
    pub sealer: Arc<dyn SecretCipher>,
    /// `/run/mainstay`, or a directory below `$XDG_RUNTIME_DIR`. The path must be short, and the
    /// directory is empty after a reboot.
    pub sockets_root: PathBuf,
    /// Directories of unpacked packages to search for engines too.
    pub engine_dirs: Vec<PathBuf>,
    /// The builds of engines that this version of Mainstay can install.
    pub catalogue: Catalogue,
    /// The OS user that runs all engines, in place of the user of each engine's package.
    pub engine_user: Option<String>,
    pub clock: fn() -> Time,
    pub version: String,
    /// A starting server counts as hung after this long without progress. The usual value is
    /// [`AgentConfig::STALL`].
    pub stall: std::time::Duration,
}

impl AgentConfig {
    pub const STALL: std::time::Duration = std::time::Duration::from_secs(120);
}

/// Performs the verbs of `mainstay_rpc`; serve it with [`mainstay_rpc::serve`].
pub struct Agent {
    pub(crate) config: AgentConfig,
    pub(crate) installation: Installation,
    pub(crate) volumes: Volumes,
    pub(crate) last_backup_generation: LastGeneration,
    pub(crate) registry: Registry,
    /// How far each restore next to a node's data has come.
    pub(crate) markers: Markers,
    /// The comparisons of running nodes with a backup, which shorten a delta restore.
    pub(crate) comparisons: Comparisons,
    /// The transactions with restored rows that wait for their commit.
    pub(crate) transactions: OpenTransactions,
    /// The buffers of WAL that is not archived yet.
    pub(crate) spools: spool::Spools,
    pub(crate) engine_cache: InstalledEngines,
    pub(crate) installs: Installs,
    /// Builds of engines that a backup needs and that the package server has confirmed. They are
    /// kept here until the control plane has stored them.
    pub(crate) builds_from_backups: Mutex<Vec<Build>>,
    pub(crate) locks: Locks,
    /// The barriers at which the backups of a group wait for each other.
    pub(crate) barriers: Barriers,
    pub(crate) storage_slots: copies::StorageSlots,
    pub(crate) consoles: consoles::Consoles,
    pub(crate) directory_check_lock: DirectoryCheckLock,
    pub(crate) failover: HostFailoverState,
    pub(crate) maintenance: crate::node::upkeep::MaintenanceResults,
    pub(crate) health: crate::node::health::HealthResults,
    pub(crate) response_tracker: crate::node::slow_probes::ResponseTracker,
    pub(crate) plan_cache: crate::node::plan_cache::PlanCache,
    pub(crate) samplers: Samplers,
    /// Nodes on other hosts whose addresses the gateway listens on.
    pub(crate) remote_nodes: Mutex<Vec<OutboundTunnel>>,
    /// The firewall state of each cluster. It is locked while a cluster's rules are set.
    pub(crate) firewalls: tokio::sync::Mutex<BTreeMap<ClusterId, ClusterFirewall>>,
    pub(crate) kernel_reports: Mutex<BTreeMap<NodeId, KernelReport>>,
    /// What was deleted from a full disk while the control plane was away.
    pub(crate) unreported_cleanups: Mutex<Vec<mainstay_rpc::verbs::ForcedCleanup>>,
    pub(crate) last_contact: crate::host::last_contact::ContactTracker,
    /// Which control plane this host obeys, so that it refuses one that was replaced.
    pub(crate) claims: Claims,
    pub(crate) started_at: tokio::time::Instant,
    /// The client of the agent on the first host, which runs the control plane. It is not set on
    /// the first host itself.
    pub(crate) first_host: OnceLock<mainstay_rpc::AgentClient>,
}

/// The state of a node when the agent starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptedNode {
    pub node: NodeId,
    pub name: String,
    pub wanted: DesiredRunState,
    pub state: InstanceState,
}

impl Agent {
    /// Opens the data directory: reads the records, creates the installation's identity if
    /// necessary, and removes what a crash left behind.
    pub async fn open(config: AgentConfig) -> Result<Arc<Agent>> {
        let agent_dir = config.data_dir.join("agent");
        files::create_dir_with_mode(&config.data_dir, 0o711)?;
        files::create_dir_with_mode(&agent_dir, 0o700)?;
        let installation = Installation::open(&agent_dir.join("installation.json"))?;
        let volumes = Volumes::open(
            config.data_dir.clone(),
            config.sockets_root.clone(),
            installation.id.clone(),
        )?;
        let agent = Agent {
            installation,
            volumes,
            last_backup_generation: LastGeneration::open(agent_dir.join("last-backup.json")).await,
            registry: Registry::open(agent_dir.join("nodes"), config.sealer.clone())?,
            markers: Markers::open(agent_dir.join("beside"))?,
            comparisons: Comparisons::default(),
            spools: spool::Spools::open(agent_dir.join("logs"))?,
            engine_cache: InstalledEngines::default(),
            installs: Installs::open(config.data_dir.join("engines")),
            builds_from_backups: Mutex::default(),
            locks: Locks::default(),
            transactions: OpenTransactions::default(),
            barriers: Barriers::default(),
            storage_slots: copies::StorageSlots::default(),
            consoles: consoles::Consoles::default(),
            directory_check_lock: DirectoryCheckLock::default(),
            failover: HostFailoverState::open(agent_dir.join("lead"))?,
            maintenance: Default::default(),
            health: Default::default(),
            response_tracker: Default::default(),
            plan_cache: Default::default(),
            samplers: Samplers::new(agent_dir.join("queries")),
            remote_nodes: Mutex::new(firewall_inputs::saved_remote_nodes(&config.data_dir)),
            firewalls: tokio::sync::Mutex::new(firewall_inputs::saved_firewalls(&config.data_dir)),
            kernel_reports: Mutex::default(),
            unreported_cleanups: Mutex::default(),
            last_contact: Default::default(),
            claims: Claims::open(&config.data_dir),
            started_at: tokio::time::Instant::now(),
            first_host: OnceLock::new(),
            config,
        };
        // These are the temporary servers of restores that an earlier run of the agent has left.
        agent.end_isolated_instances(None).await?;
        agent.remove_scratch_servers().await;
        agent.remove_changed_rows();
        agent.finish_interrupted_deletions();
        let agent = Arc::new(agent);
        // The runtime asks the agent before it restarts a crashed node.
        agent.config.runtime.set_restart_guard(Arc::<Agent>::downgrade(&agent));
        Ok(agent)
    }

    /// Makes this the agent of a joined host, with a client of the first host. Call it before the
    /// agent is served.
    pub fn set_first_host(&self, first_host: mainstay_rpc::AgentClient) {
        let _ = self.first_host.set(first_host);
    }

    /// Reports which nodes run. Nothing is started or stopped.
    pub async fn adopt(&self) -> Result<Vec<AdoptedNode>> {
        let mut nodes = vec![];
        for record in self.registry.all() {
            let state =
                self.config.runtime.inspect(&registry::instance_id(&record.plan.id)).await?.state;
            nodes.push(AdoptedNode {
                node: record.plan.id,
                name: record.plan.name,
                wanted: record.wanted,
                state,
            });
        }
        Ok(nodes)
    }

    /// Finishes interrupted deletions in the background.
    fn finish_interrupted_deletions(&self) {
        for remnant in self.volumes.interrupted_deletions() {
            tokio::task::spawn_blocking(move || {
                if let Err(e) = volumes::remove_tree(&remnant) {
                    tracing::warn!("an interrupted deletion could not be finished: {e}");
                }
            });
        }
    }
}
