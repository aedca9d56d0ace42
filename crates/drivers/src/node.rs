//! One node as an engine sees it: its desired state, its paths, and how its programs run.

use crate::{
    Result,
    peers::RemoteFiles,
    runtime::{FileSpec, InstanceSpec, ResourceLimits, Runtime, Sandbox, Signal, ToolCommand},
};
use mainstay_model::{
    AllowEntry, ClusterId, ClusterName, HostId, NodeId, cluster::SocketAddress,
    credentials::Accounts, engine::EngineConfig,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// One installed version of an engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstalledEngine {
    /// The full version as the server reports it: `15.18`, `7.0.15`.
    pub version: String,
    /// The directory of the engine's executables.
    pub bin_dir: PathBuf,
    /// The OS user that runs the engine's programs, if there is one.
    pub user: Option<String>,
    /// Environment variables that its programs need, such as `LD_LIBRARY_PATH` of an unpacked
    /// package.
    pub env: BTreeMap<String, String>,
}

/// The desired state of one node. The control plane writes it, and the agent keeps a copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodePlan {
    /// The node's ID.
    pub id: NodeId,
    /// The node's name: `<cluster>-<number>`.
    pub name: String,
    /// The ID of the node's cluster.
    pub cluster: ClusterId,
    /// The name of the node's cluster.
    pub cluster_name: ClusterName,
    /// The engine's name, as in `EngineInfo::name`.
    pub engine: String,
    /// The engine version as chosen at deploy, with its [builds](mainstay_model::build); matched
    /// against [`InstalledEngine::version`] by prefix.
    pub version: String,
    /// The IP address that the node's server listens on.
    pub address: IpAddr,
    /// The port on which the node's server accepts clients.
    pub port: u16,
    /// The engine parameters that are set for the node, by name.
    pub settings: BTreeMap<String, String>,
    /// Whether parameters that are not in `settings` have the database server's own defaults. If
    /// `false`, they keep the values that earlier versions of Mainstay wrote.
    #[serde(default)]
    pub server_defaults: bool,
    /// The locale of a new database, in the format of [`mainstay_model::locale`]; `None` lets the
    /// engine choose.
    #[serde(default)]
    pub locale: Option<String>,
    /// The database logins with their passwords: the cluster's user, admin, replication and
    /// additional users.
    pub accounts: Accounts,
    /// Whether WAL archiving is enabled. A node that becomes the primary then retains its WAL from
    /// the first byte.
    #[serde(default)]
    #[serde(rename = "keeps_log")]
    pub archives_wal: bool,
    /// The other nodes of a multi-primary cluster. `None` in every other mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers: Option<Vec<ClusterPeer>>,
    /// The node's shard and the cluster's other nodes. `None` if the cluster is not sharded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<ShardPlan>,
    /// The host of each of the cluster's nodes that is not on this node's host. Set only if the
    /// engine fails over by itself, without Mainstay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "far")]
    pub remote_nodes: BTreeMap<NodeId, HostId>,
    /// The address at which clients reach this particular node. Set if they connect to each node
    /// separately: in a sharded cluster, and with `ClientRouting::EveryNode`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<SocketAddress>,
    /// The CPU and memory limits for the node's first start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<ResourceLimits>,
    /// The client addresses that may connect to the node until the gateway has a route for its
    /// cluster. Empty after that, as the list may be long.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_list: Vec<AllowEntry>,
    /// Whether the cluster is a masked (anonymized) copy of another one. It accepts that cluster's
    /// data only after the user's masking script has run on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub masked: bool,
    /// The version from before an upgrade that is not finalized. Data that the engine creates anew,
    /// as in a restore, must get the feature level of that version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgraded_from: Option<String>,
    /// Whether a patch is running that a failure would roll back. The data must stay usable for the
    /// old build meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_updating: bool,
}

impl NodePlan {
    /// The plan's `settings` and `server_defaults`, as one `EngineConfig`.
    pub fn tuning(&self) -> EngineConfig {
        EngineConfig { settings: self.settings.clone(), server_defaults: self.server_defaults }
    }

    /// A copy of this plan with other settings.
    pub fn with_tuning(&self, tuning: &EngineConfig) -> NodePlan {
        NodePlan {
            settings: tuning.settings.clone(),
            server_defaults: tuning.server_defaults,
            ..self.clone()
        }
    }
}

/// Another node of the cluster, such as one to replicate from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterPeer {
    /// The other node's ID.
    pub node: NodeId,
    /// The other node's name: `<cluster>-<number>`.
    pub name: String,
    /// The IP address that the other node's server listens on.
    pub address: IpAddr,
    /// The port on which the other node's server accepts clients.
    pub port: u16,
}

/// A node's membership in a sharded cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardPlan {
    /// The number of the node's shard.
    pub number: u32,
    /// All other nodes of the cluster, in this shard and in the others.
    pub others: Vec<ClusterPeer>,
}

/// Where a node's files are. All below `root`, which is 0700 and owned by the engine's user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePaths {
    /// The node's own directory, with mode 0700 and owned by the engine's user.
    pub root: PathBuf,
    /// The data directory to work on: `root/data`, or a sibling while a restore is checked beside
    /// the live data.
    pub data: PathBuf,
    /// The server's working directory, for generated configuration and other run-time files.
    pub run: PathBuf,
    /// The directory of the server's log files.
    pub log: PathBuf,
    /// The directory for Unix sockets, private to the engine's user. Its path is short enough: at
    /// most 90 bytes with the socket's own name.
    pub sockets: PathBuf,
}

/// Whether clients can reach an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exposure {
    /// Listens on the node's address and port.
    Served,
    /// Only the agent can connect, through a Unix socket in `paths.sockets` if the server supports
    /// it. No archiving, replication or jobs.
    Isolated,
}

/// What the user chose for a migration into a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MigrationOptions {
    /// Whether the source's roles come along, with their ownerships, grants and policies.
    pub with_roles: bool,
    /// A further database of the cluster, which the engine creates and the data goes into. It must
    /// not exist, or be empty. Other databases, and the roles that the cluster had before, are
    /// never changed or cleared. The agent also sets `plan.accounts.user.database` of the [`Node`]
    /// to this name.
    pub database: Option<String>,
}

/// One sentence for each known fault of an extension, by the extension's name in SQL.
pub type ExtensionFaults = Arc<BTreeMap<String, Vec<String>>>;

/// One node as an engine sees it: its plan, paths, installed programs, and the runtime that runs
/// tools.
#[derive(Clone)]
pub struct Node {
    /// The node's desired state, as the control plane sent it.
    pub plan: NodePlan,
    /// The node's directories on this host.
    pub paths: NodePaths,
    /// The installed engine version whose programs the node runs.
    pub installed: InstalledEngine,
    /// Whether clients can reach this instance, or only the agent, as during a restore.
    pub exposure: Exposure,
    /// Runs the node's processes and tools, and writes its files.
    pub runtime: Arc<dyn Runtime>,
    /// The sandbox and the companion's OS user, which separate the node's processes from others.
    pub isolation: Isolation,
    /// Access to the files of nodes on other hosts. `None` if `plan.remote_nodes` is empty.
    pub remote_files: Option<Arc<dyn RemoteFiles>>,
    /// The options of the migration that the call belongs to. They are the default in other calls.
    pub migration: MigrationOptions,
    /// The known faults of the extensions in the node's build. It is empty for a package.
    pub extension_faults: ExtensionFaults,
}

/// How a node's processes are isolated from other processes on the host, in addition to running as
/// the OS user [`InstalledEngine::user`].
#[derive(Debug, Clone, Default)]
pub struct Isolation {
    /// The file access rules that apply if the agent is not root. The writable paths are the
    /// directories of the cluster's nodes; tools get all, a server only its own.
    pub sandbox: Option<Sandbox>,
    /// The OS user of the companion, a second server that runs beside the node (see
    /// [`EngineInfo::has_companion`](crate::engine::EngineInfo::has_companion)).
    pub companion_user: Option<String>,
    /// The directory of the companion, a second server that runs beside the node.
    pub companion_dir: PathBuf,
}

impl Node {
    /// Builds the spec of a server process of this node. `program` is relative to `bin_dir` unless
    /// absolute, and `log` to `paths.log`.
    pub fn instance_spec(
        &self,
        program: impl AsRef<Path>,
        args: impl Into<Vec<String>>,
        log: impl AsRef<Path>,
    ) -> InstanceSpec {
        let writable = vec![self.paths.root.clone(), self.paths.sockets.clone()];
        InstanceSpec {
            program: self.installed.bin_dir.join(program),
            args: args.into(),
            env: self.installed.env.clone(),
            working_dir: self.paths.run.clone(),
            user: self.installed.user.clone(),
            log_file: self.paths.log.join(log),
            stop_signal: Signal::Term,
            grace: Duration::from_secs(60),
            restarts: 5,
            offline: self.exposure == Exposure::Isolated,
            background: false,
            lock_files: vec![],
            slow_log_file: None,
            sandbox: self.isolation.sandbox.clone().map(|sandbox| Sandbox { writable, ..sandbox }),
        }
    }

    /// Builds the command for an engine tool that works on this node. `program` is relative to
    /// `bin_dir` unless absolute.
    pub fn tool_command(
        &self,
        program: impl AsRef<Path>,
        args: impl IntoIterator<Item: ToString>,
    ) -> ToolCommand {
        let mut sandbox = self.isolation.sandbox.clone();
        sandbox.iter_mut().for_each(|sandbox| {
            sandbox.writable.extend([self.paths.root.clone(), self.paths.sockets.clone()])
        });
        let InstalledEngine { env, user, bin_dir, .. } = self.installed.clone();
        ToolCommand {
            env,
            working_dir: self.paths.root.clone(),
            user,
            timeout: Duration::from_secs(600),
            sandbox,
            ..ToolCommand::new(bin_dir.join(program), args)
        }
    }

    /// Writes files atomically, owned by the node's user.
    pub async fn put_files(&self, files: Vec<FileSpec>) -> Result<()> {
        self.runtime.put_files(self.installed.user.as_deref(), files).await
    }

    /// Creates a directory that is private to the node's user.
    pub async fn put_dir(&self, path: &Path) -> Result<()> {
        self.runtime.put_dir(self.installed.user.as_deref(), path, 0o700).await
    }
}

/// The time limit of one health probe. A node that answers within it is slow, not dead. The agent
/// reports its state long before the timeout.
pub const PROBE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// The files to write and the process to start for a node.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceSpec {
    /// The files to write before the start, such as the server's configuration.
    pub files: Vec<FileSpec>,
    /// The server process to start.
    pub spec: InstanceSpec,
    /// How long the start may take until `probe` reports ready, if no recovery is needed.
    pub ready_within: Duration,
}

/// The names and settings of the cluster that a backup is to be restored to.
pub struct TargetCluster<'a> {
    /// The name of the target cluster's database user.
    pub user: &'a str,
    /// The name of the target cluster's database; `None` if the engine has no named databases.
    pub database: Option<&'a str>,
    /// The target cluster's engine parameters, by name.
    pub settings: &'a BTreeMap<String, String>,
}
