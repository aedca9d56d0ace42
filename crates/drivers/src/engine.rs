//! The engine contract: how one kind of database is set up, watched, handed over, captured and
//! brought back. An engine runs inside the agent, next to the processes it speaks of.
//!
//! An engine decides nothing about a cluster: the control plane names the verbs and their order.

use crate::{
    Result,
    progress::Progress,
    runtime::{FileSpec, InstanceSpec, Runtime},
};
pub use crate::{
    abilities::{ANSWER_BYTES, AssertionQueries, Consistency, Extensions, Held, Incremental, NOT_THERE},
    backups::{Backups, Seeds, StoppedBackups},
    failover::{Failover, LogTaken, WritesStopped},
};
use async_trait::async_trait;
use mainstay_model::{
    ClusterId, ClusterName, Error, NodeId, Time,
    backup::{Facts, UnloggedTable},
    cluster::{Mode, SocketAddress},
    credentials::{Accounts, Credentials},
    engine::{EngineCategory, Parameter, RecommendedSetting, Tuning},
    node::Observed,
    route::ClientTls,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

/// What does not change about an engine.
#[derive(Debug, Clone)]
pub struct Info {
    /// As written in `--engine`.
    pub name: &'static str,
    pub title: &'static str,
    /// Where the catalogue shows it.
    pub category: EngineCategory,
    /// One sentence: what people choose it for.
    pub purpose: &'static str,
    pub default_port: u16,
    pub modes: &'static [Mode],
    /// One line: how to get it on a machine that lacks it.
    pub install_hint: &'static str,
    /// What installs it on Debian and Ubuntu, to be copied as it is. Empty where no package has it.
    pub install_command: &'static str,
    /// How the storage should cut this engine's data.
    pub chunking: Chunking,
    /// URL scheme of `cluster credentials`: `postgresql`, `redis`.
    pub url_scheme: &'static str,
    /// The URL of a client that speaks TLS and verifies the server by the CA certificate in `ca.pem`; `{}` stands for
    /// what follows the scheme.
    pub tls_url: &'static str,
    /// Extension of `backup download`, `tar.zst` for a data directory.
    pub download_extension: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Chunking {
    /// Cut at every `n` bytes: for page files and streams without insertions.
    Fixed(u32),
    /// Content-defined, about 1 MiB: for dumps.
    ContentDefined,
}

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
    /// As chosen at deploy; matched against [`Installed::version`] by prefix.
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
    /// Where clients reach this node, with [`Clients::EveryNode`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<SocketAddress>,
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

/// What an engine takes of the machine with some settings, as soon as it starts or one session makes use of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    pub bytes: u64,
    pub of: Resource,
    /// Which settings it comes from, the largest part first.
    pub settings: Vec<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Memory,
    Disk,
}

/// What of the machine one node may take for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    pub memory_bytes: u64,
    pub disk_bytes: u64,
    pub cpus: u32,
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Configured {
    Unchanged,
    Reloaded,
    /// Written; takes effect at the next start.
    RestartNeeded,
}

/// Which nodes clients connect to. Except with `ByRole`, a cluster has no read-only endpoint, and its nodes are on one host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Clients {
    /// The read-write endpoint leads to the primary, the read-only one to the others.
    #[default]
    ByRole,
    /// Replicas serve nobody.
    PrimaryOnly,
    /// The endpoint tells them of all nodes, each of which has an endpoint of its own.
    EveryNode,
}

/// A cluster that data is to be restored to.
pub struct Target<'a> {
    pub user: &'a str,
    pub database: Option<&'a str>,
    pub settings: &'a BTreeMap<String, String>,
}

#[async_trait]
pub trait Engine: Send + Sync {
    fn info(&self) -> Info;

    /// What was and was not tested, in whole sentences, as long as no tests run its real server.
    fn experimental(&self) -> Option<&'static str> {
        None
    }

    /// What clients need besides the URL.
    fn login_note(&self) -> Option<&'static str> {
        None
    }

    /// What follows a URL that names several hosts, if the engine's usual clients accept such a URL.
    fn multi_host_options(&self) -> Option<&'static str> {
        None
    }

    /// Versions on this machine, newest first. Looks at well-known places and at the folders in
    /// `extra` (unpacked packages). An empty list is not an error.
    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed>;

    /// Whether a server of `to` serves the data of `from` as they are, so that a restart is the whole upgrade.
    fn serves_data_of(&self, from: &str, to: &str) -> bool {
        crate::upgrade::same_series(from, to, 1)
    }

    /// Whether a backup is restored only with the very version that made it.
    fn is_pinned(&self) -> bool {
        false
    }

    /// Other engines whose backups it restores too.
    fn reads_backups_of(&self) -> &'static [&'static str] {
        &[]
    }

    fn clients(&self) -> Clients {
        Clients::default()
    }

    /// What a user may set for `version`. What is not listed is refused.
    fn parameters(&self, version: &str) -> Vec<Parameter>;

    /// Whether a new database can be told how to sort text.
    fn sorts_by_locale(&self) -> bool {
        false
    }

    /// What these settings take of the machine; those that take nothing worth speaking of are left out.
    fn needs(&self, _version: &str, _settings: &BTreeMap<String, String>) -> Vec<Need> {
        vec![]
    }

    /// How users set parameters that are not listed, for one database or role.
    fn other_parameters(&self) -> Option<&'static str> {
        None
    }

    /// What a client's first message has after its length where it only speaks of another connection. The endpoint
    /// tells it to all nodes that this one may lead to.
    fn told_to_all(&self) -> Option<u32> {
        None
    }

    /// An error for a client that has not logged in, in its protocol. Empty where that has none.
    fn refusal(&self, _why: &str) -> Vec<u8> {
        vec![]
    }

    /// How its clients ask for TLS. The endpoint speaks it with them; the engine's nodes get plain text.
    fn client_tls(&self) -> ClientTls {
        ClientTls::default()
    }

    /// What becomes of data in a cluster with these names and settings, where that is known before any of it moves.
    /// An error where they cannot be restored there.
    fn suits(&self, _facts: &Facts, _target: &Target<'_>) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// Settings that suit a node with this share of a machine.
    fn recommended(&self, _version: &str, _share: &Share) -> Vec<RecommendedSetting> {
        vec![]
    }

    /// The node as it can start, looked up before each start: where its data demand more of a setting than
    /// is wanted, it has that. For [`Engine::service`].
    async fn startable(&self, node: &Node) -> Result<Node> {
        Ok(node.clone())
    }

    /// Files to write and the process to run, from the plan alone. Pure. Does not say whether the
    /// node is primary or replica: that lives in the data directory, which survives restarts.
    fn service(&self, node: &Node) -> Service;

    /// Makes `paths.data` hold a new, empty, primary database with the plan's accounts' admin set
    /// up. Runs before the first start. A directory that an interrupted call left half done is
    /// done again; one that is complete is left alone.
    async fn bootstrap(&self, node: &Node) -> Result<()>;

    /// Makes `paths.data` (empty or absent) ready to start as a replica of `upstream`, copying
    /// what must be copied before the start. Half done is done again from the start.
    async fn join(&self, _node: &Node, _upstream: &Upstream, _progress: &Progress) -> Result<()> {
        Err(Error::conflict("no_replicas", format!("{} has no replicas in Mainstay", self.info().title)))
    }

    /// On the primary `node`: removes what `leaving` left behind (slots, ACLs). Absent is done.
    async fn leave(&self, _node: &Node, _leaving: &Upstream) -> Result<()> {
        Ok(())
    }

    /// Looks at the running instance. Never fails: what cannot be seen is unknown. Ends within [`PROBE_TIMEOUT`].
    async fn probe(&self, node: &Node, now: Time) -> Observed;

    /// Brings the running instance's settings to `node.plan.settings` (already validated).
    async fn configure(&self, node: &Node) -> Result<Configured>;

    /// Every listed parameter as the running instance has it now, with its unit.
    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>>;

    /// Runs right after a start became ready, on primaries and replicas alike, and brings
    /// run-time-only state in line (a Redis replica's `masterauth`, say). Runs again while a probe reports `trouble`.
    async fn started(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Runs right before a planned stop of a running node, while clients still work, and does what the stop
    /// would else make them wait for. The node is stopped whatever comes of this.
    async fn stopping(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// Tables of the running primary `node` that live on this node alone: whoever takes its place, and whatever
    /// is restored, has them empty.
    async fn unlogged(&self, _node: &Node) -> Result<Vec<UnloggedTable>> {
        Ok(vec![])
    }

    fn failover(&self) -> Option<&dyn Failover> {
        None
    }
    fn backups(&self) -> Option<&dyn Backups> {
        None
    }
    fn accounts(&self) -> Option<&dyn AccountKeeper> {
        None
    }
    fn incremental(&self) -> Option<&dyn Incremental> {
        None
    }
    fn consistency(&self) -> Option<&dyn Consistency> {
        None
    }
    fn assertion_queries(&self) -> Option<&dyn AssertionQueries> {
        None
    }
    fn wal_archive(&self) -> Option<&dyn crate::wal_archive::WalArchive> {
        None
    }
    fn console(&self) -> Option<&dyn crate::console::Console> {
        None
    }
    fn extensions(&self) -> Option<&dyn Extensions> {
        None
    }
    fn extract(&self) -> Option<&dyn crate::extract::Extract> {
        None
    }
    fn upgrades(&self) -> Option<&dyn crate::upgrade::Upgrades> {
        None
    }
    fn upkeep(&self) -> Option<&dyn crate::upkeep::Upkeep> {
        None
    }
    fn scripts(&self) -> Option<&dyn crate::script::Scripts> {
        None
    }
    fn migration(&self) -> Option<&dyn crate::migration::Migration> {
        None
    }
    fn synchronous(&self) -> Option<&dyn crate::synchronous::Synchronous> {
        None
    }
    fn pooler(&self) -> Option<&dyn crate::pooler::Pooler> {
        None
    }
    fn sessions(&self) -> Option<&dyn crate::sessions::Sessions> {
        None
    }
    fn attached(&self) -> Option<&dyn crate::attached::Attached> {
        None
    }
    fn multi_primary(&self) -> Option<&dyn crate::multi_primary::MultiPrimary> {
        None
    }
}

/// The accounts of a cluster.
#[async_trait]
pub trait AccountKeeper: Send + Sync {
    /// The user and database a new cluster of that name gets.
    fn credentials_for(&self, cluster: &ClusterName, password: mainstay_model::Secret) -> Credentials;
    /// Makes the plan's accounts exist with these passwords and privileges, on a running primary
    /// (and on replicas for engines that do not replicate accounts). Existing sessions stay.
    async fn ensure(&self, node: &Node) -> Result<()>;
    /// Ends the sessions of all clients of the running node, and refuses new ones until [`Self::ensure`] or the next
    /// start. Mainstay and the cluster's other nodes are no clients.
    async fn refuse_clients(&self, node: &Node) -> Result<()>;
}
