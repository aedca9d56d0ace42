//! Holds the agent's failover state, in memory and in `agent/lead/`: the other hosts, and each
//! cluster's leader key.
//!
//! A cluster's leader key is its record in etcd, which names the primary. Its epoch grows with each
//! change of the primary. A gate is a rule in the gateway, the proxy in front of the nodes: it lets
//! connections to a node pass only until the primary's lease ends. Before an election, a replica is
//! sealed: it is cut off from the old primary, so that its position is final. `boot_time` is the
//! milliseconds since the boot of this host.

use crate::host::files::{blocking, create_dir_with_mode, read_json, remove_file, write_json};
use mainstay_coordination::{DurableState, Etcd, FailoverMachine};
use mainstay_drivers::{
    endpoint::GatewayControl,
    synchronous::{ReplicaLink, ReplicationMonitor},
};
use mainstay_model::{
    ClusterId, HostId, NodeId, Result,
    leader::{
        ClusterMembers, CoordinationConfig, EtcdLogin, LeaderRecord, LeaseGate, VersionedRecord,
    },
    node::Crash,
    route::ClusterRoute,
};
use mainstay_rpc::verbs::PolledReplica;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};
use tokio::{runtime::Handle, time::Instant};

/// The last answer of each replica, and when it arrived.
pub(crate) type PollAnswers = BTreeMap<NodeId, (PolledReplica, Instant)>;

/// The hosts and the etcd of the installation, as the control plane last sent them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Setup {
    /// The ID of this host.
    pub own: Option<HostId>,
    pub coordination: CoordinationConfig,
    /// The login for the user's own etcd. `None` if there is no such etcd.
    pub login: Option<EtcdLogin>,
}

/// The failover state of one cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClusterLeadership {
    pub members: ClusterMembers,
    /// The latest known value of the leader key. It is saved to disk only when the roles change.
    pub seen: Option<VersionedRecord>,
    /// The route as the control plane sent it.
    pub route: Option<ClusterRoute>,
}

impl ClusterLeadership {
    pub fn new(members: ClusterMembers) -> ClusterLeadership {
        ClusterLeadership { members, seen: None, route: None }
    }

    /// Adds the nodes that the key names. Only a change of them counts, as the control plane may
    /// have sent newer members since.
    pub fn learn_members(&mut self, key: &LeaderRecord) {
        if self.seen.as_ref().is_none_or(|seen| seen.record.members != key.members) {
            self.members.nodes.extend(key.members.clone());
            self.members.fenced.retain(|node, _| !key.members.contains_key(node));
        }
    }
}

/// The part of a state machine's decisions that has taken effect.
pub(crate) struct AppliedState {
    /// The state that is saved on disk.
    pub durable: DurableState,
    /// The gates that the gateway has confirmed, and the `boot_time` at which they were set.
    pub gates: Option<(Vec<LeaseGate>, u64)>,
}

/// A node of this host, with its failover state machine.
pub(crate) struct FailoverNode {
    pub id: NodeId,
    pub cluster: ClusterId,
    pub machine: Mutex<FailoverMachine>,
    /// The applied state, which is locked while the disk and the gateway are brought up to date.
    pub applied: tokio::sync::Mutex<AppliedState>,
    /// Ends the pause between two steps of the state machine.
    pub wake: tokio::sync::Notify,
    /// Ends the pause between two probes.
    pub probe_now: tokio::sync::Notify,
    /// Locked while the position of the sealed node is read.
    pub sealing: tokio::sync::Mutex<()>,
    /// Set when the node's own gate has closed, until its closed connections were counted.
    pub has_lapsed: std::sync::atomic::AtomicBool,
    /// On a primary, the answers of replicas that acknowledge writes only with its permission. See
    /// the module `grants`.
    pub poll_answers: Mutex<PollAnswers>,
    /// On such a replica, the session that answers its primary's polls.
    pub replica_link: tokio::sync::Mutex<Option<Box<dyn ReplicaLink>>>,
    /// On a primary, the session of its probes, which also works while logins are blocked.
    pub monitor: Mutex<Option<std::sync::Weak<dyn ReplicationMonitor>>>,
}

/// The failover state of this host.
pub(crate) struct HostFailoverState {
    dir: PathBuf,
    pub setup: Mutex<Setup>,
    /// The client of etcd. `None` while the setup has no members.
    pub etcd: Mutex<Option<Arc<Etcd>>>,
    /// The clients of the other hosts' agents.
    pub peers: Mutex<BTreeMap<HostId, mainstay_rpc::AgentClient>>,
    pub clusters: Mutex<BTreeMap<ClusterId, ClusterLeadership>>,
    pub nodes: Mutex<BTreeMap<NodeId, Arc<FailoverNode>>>,
    /// The last time that failover killed each node.
    pub kills: Mutex<BTreeMap<NodeId, Crash>>,
    /// The last time that the gate of each node closed connections.
    pub cuts: Mutex<BTreeMap<NodeId, Crash>>,
    /// Locked while a cluster's file is written and its route is applied.
    pub cluster_lock: tokio::sync::Mutex<()>,
    /// Locked while the setup changes, and while keys that were read with that setup are applied.
    pub setup_lock: tokio::sync::Mutex<()>,
    /// The runtime of the [lease thread](super::lease_thread).
    pub lease_runtime: Mutex<Option<Handle>>,
    /// When etcd last answered, by `boot_time`.
    pub etcd_answered_at: Mutex<Option<u64>>,
}

impl HostFailoverState {
    /// Reads the saved state. A damaged file is an error, as it may say that a node must not be
    /// reached.
    pub fn open(dir: PathBuf) -> Result<HostFailoverState> {
        let mut clusters = BTreeMap::new();
        for file in std::fs::read_dir(&dir).into_iter().flatten().flatten() {
            let id = file
                .file_name()
                .to_str()
                .and_then(|name| ClusterId::parse(name.strip_suffix(".json")?));
            if let Some(id) = id {
                clusters.extend(read_json(&file.path())?.map(|leadership| (id, leadership)));
            }
        }
        let setup = Mutex::new(read_json(&dir.join("setup.json"))?.unwrap_or_default());
        Ok(HostFailoverState {
            dir,
            setup,
            etcd: Default::default(),
            peers: Default::default(),
            clusters: Mutex::new(clusters),
            nodes: Default::default(),
            kills: Default::default(),
            cuts: Default::default(),
            cluster_lock: Default::default(),
            setup_lock: Default::default(),
            lease_runtime: Default::default(),
            etcd_answered_at: Default::default(),
        })
    }

    /// Returns the runtime of the lease thread, or the current one until that thread has started.
    pub fn lease_runtime(&self) -> Handle {
        self.lease_runtime.lock().clone().unwrap_or_else(Handle::current)
    }

    pub fn saved_state(&self, node: &NodeId) -> Result<DurableState> {
        Ok(read_json(&self.dir.join(format!("{node}.json")))?.unwrap_or_default())
    }

    /// Saves a file durably, or removes it for `None`.
    pub async fn save<T: Serialize + Send + 'static>(
        &self,
        name: &str,
        value: Option<T>,
    ) -> Result<()> {
        let dir = self.dir.clone();
        let file = self.dir.join(format!("{name}.json"));
        blocking(move || {
            create_dir_with_mode(&dir, 0o700)?;
            match value {
                Some(value) => write_json(&file, &value),
                None => remove_file(&file),
            }
        })
        .await
    }

    /// Whether `etcd` is still the client of the current setup.
    pub fn is_current(&self, etcd: &Arc<Etcd>) -> bool {
        self.etcd.lock().as_ref().is_some_and(|current| Arc::ptr_eq(current, etcd))
    }

    /// Records that the node gets other data, whose settings may make the engine wait for replicas.
    pub fn mark_data_replaced(&self, node: &NodeId) {
        if let Some(failover_node) = self.node(node) {
            failover_node.machine.lock().durable.waits = true;
        }
    }

    pub fn leadership(&self, cluster: &ClusterId) -> Option<ClusterLeadership> {
        self.clusters.lock().get(cluster).cloned()
    }

    pub fn node(&self, node: &NodeId) -> Option<Arc<FailoverNode>> {
        self.nodes.lock().get(node).cloned()
    }

    pub fn nodes_of(&self, cluster: &ClusterId) -> Vec<Arc<FailoverNode>> {
        self.nodes
            .lock()
            .values()
            .filter(|failover_node| failover_node.cluster == *cluster)
            .cloned()
            .collect()
    }

    /// Records that the node was fenced. It is started again only with other data, whatever the
    /// leader key says. Without a running state machine, its gates and its saved state are deleted
    /// instead.
    pub async fn mark_fenced(&self, node: &NodeId, endpoint: &dyn GatewayControl) -> Result<()> {
        if let Some(failover_node) = self.node(node) {
            failover_node.machine.lock().on_fenced();
        } else if self.saved_state(node)? != DurableState::default() {
            endpoint.set_gates(node, &[]).await?;
            self.save::<DurableState>(node.as_str(), None).await?;
        }
        Ok(())
    }

    /// Whether the node may be started. A primary that another node may have replaced must not.
    pub fn may_run(&self, node: &NodeId) -> bool {
        match self.node(node) {
            Some(failover_node) => {
                failover_node.machine.lock().may_run(mainstay_gateway::boot_time())
            }
            // Until its state machine runs, a node that was the primary (`led`) has to wait.
            None => self.saved_state(node).is_ok_and(|saved| saved.led.is_none()),
        }
    }
}
