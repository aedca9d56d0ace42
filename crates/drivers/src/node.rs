//! One node as an engine sees it: what is wanted of it, where its files are, and how its programs run.

use crate::{
    Result,
    peers::FarFiles,
    runtime::{Exec, FileSpec, InstanceSpec, Limits, Runtime, Sandbox, Signal},
};
use mainstay_model::{AllowEntry, ClusterId, ClusterName, HostId, NodeId, cluster::SocketAddress, credentials::Accounts, engine::Tuning};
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
pub struct Installed {
    /// Full version as the server itself says it: `15.18`, `7.0.15`.
    pub version: String,
    pub bin_dir: PathBuf,
    /// The package's OS user, where there is one.
    pub user: Option<String>,
    /// Extra variables its programs need (`LD_LIBRARY_PATH` of an unpacked package).
    pub env: BTreeMap<String, String>,
}

/// All that is wanted of one node; the control plane writes it, the agent keeps a copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodePlan {
    pub id: NodeId,
    /// `<cluster>-<number>`.
    pub name: String,
    pub cluster: ClusterId,
    pub cluster_name: ClusterName,
    pub engine: String,
    /// As chosen at deploy, with its [builds](mainstay_model::build); matched against [`Installed::version`] by prefix.
    pub version: String,
    pub address: IpAddr,
    pub port: u16,
    pub settings: BTreeMap<String, String>,
    /// What is not set is the server's own default, not what Mainstay once wrote for it.
    #[serde(default)]
    pub server_defaults: bool,
    /// How a new database sorts text, as [`mainstay_model::locale`] has it; `None` is the engine's choice.
    #[serde(default)]
    pub locale: Option<String>,
    pub accounts: Accounts,
    /// Whether its log is kept: who becomes the primary holds it from the first byte on.
    #[serde(default)]
    pub keeps_log: bool,
    /// The cluster's other nodes, where all of them accept writes. `None` in every other mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers: Option<Vec<Upstream>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<ShardPlan>,
    /// The hosts of those of the other nodes that are on another host, where the engine fails over by itself.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub far: BTreeMap<NodeId, HostId>,
    /// Where clients reach this node, in a sharded cluster and with [`Clients::EveryNode`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<SocketAddress>,
    /// The limits for its first start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// Who may connect to it until its cluster has a route. It is empty after that, as it may be long.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_list: Vec<AllowEntry>,
}

impl NodePlan {
    pub fn tuning(&self) -> Tuning {
        Tuning { settings: self.settings.clone(), server_defaults: self.server_defaults }
    }

    /// The same node, set up otherwise.
    pub fn tuned(&self, tuning: &Tuning) -> NodePlan {
        NodePlan { settings: tuning.settings.clone(), server_defaults: tuning.server_defaults, ..self.clone() }
    }
}

/// Another node of the cluster, such as one to replicate from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Upstream {
    pub node: NodeId,
    pub name: String,
    pub address: IpAddr,
    pub port: u16,
}

/// A node's place in a sharded cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardPlan {
    pub number: u32,
    /// The other nodes, of all shards.
    pub others: Vec<Upstream>,
}

/// Where a node's files are. All below `root`, which is 0700 and owned by the engine's user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    pub root: PathBuf,
    /// The data directory this look at the node means: `root/data`, or a sibling while a restore
    /// is being checked beside the live one.
    pub data: PathBuf,
    pub run: PathBuf,
    pub log: PathBuf,
    /// Short enough for Unix sockets (at most 90 bytes with the socket's own name), private to the user.
    pub sockets: PathBuf,
}

/// How reachable a service is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exposure {
    /// On the node's address and port.
    Served,
    /// For the agent only, on a Unix socket in `paths.sockets` if the server can: no archiving, no replication, no jobs.
    Isolated,
}

/// One node as an engine sees it: plan, places, programs, and the runtime to run tools with.
#[derive(Clone)]
pub struct Node {
    pub plan: NodePlan,
    pub paths: Paths,
    pub installed: Installed,
    pub exposure: Exposure,
    pub runtime: Arc<dyn Runtime>,
    pub isolation: Isolation,
    /// `None` unless `plan.far` has nodes.
    pub far_files: Option<Arc<dyn FarFiles>>,
}

/// What keeps a node's processes apart from others, besides [`Installed::user`].
#[derive(Debug, Clone, Default)]
pub struct Isolation {
    /// Without root. It has the directories of the cluster's nodes, which only tools get.
    pub sandbox: Option<Sandbox>,
    /// The user and the directory of a second server beside the node's, with [`Info::has_companion`](crate::engine::Info::has_companion).
    pub companion_user: Option<String>,
    pub companion_dir: PathBuf,
}

impl Node {
    /// A server of this node. `program` is in `bin_dir` unless it is absolute, and `log` in the directory of logs.
    pub fn instance(&self, program: impl AsRef<Path>, args: impl Into<Vec<String>>, log: impl AsRef<Path>) -> InstanceSpec {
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

    /// A program of the engine that works on this node. `program` is in `bin_dir` unless it is absolute.
    pub fn tool(&self, program: impl AsRef<Path>, args: impl IntoIterator<Item: ToString>) -> Exec {
        let mut sandbox = self.isolation.sandbox.clone();
        sandbox.iter_mut().for_each(|sandbox| sandbox.writable.extend([self.paths.root.clone(), self.paths.sockets.clone()]));
        let Installed { env, user, bin_dir, .. } = self.installed.clone();
        Exec {
            env,
            working_dir: self.paths.root.clone(),
            user,
            timeout: Duration::from_secs(600),
            sandbox,
            ..Exec::new(bin_dir.join(program), args)
        }
    }

    /// Writes files atomically, for the node's user.
    pub async fn put_files(&self, files: Vec<FileSpec>) -> Result<()> {
        self.runtime.put_files(self.installed.user.as_deref(), files).await
    }

    /// Creates a directory that is private to the node's user.
    pub async fn put_dir(&self, path: &Path) -> Result<()> {
        self.runtime.put_dir(self.installed.user.as_deref(), path, 0o700).await
    }
}

/// A node that answers within this time is slow, not dead. The agent reports on it long before.
pub const PROBE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// What the agent must start for a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Service {
    /// Written before the start.
    pub files: Vec<FileSpec>,
    pub spec: InstanceSpec,
    /// How long from start until `probe` says ready, when nothing needs recovery.
    pub ready_within: Duration,
}

/// A cluster that data is to be restored to.
pub struct Target<'a> {
    pub user: &'a str,
    pub database: Option<&'a str>,
    pub settings: &'a BTreeMap<String, String>,
}
