//! The state of failover between hosts, and the configuration last sent to each host.

use super::cluster_locks::ClusterLocks;
use crate::plan::{clusters::topology::Topology, nodes::leader::Takeover};
use mainstay_model::{
    ClusterId, HostId, NodeId, Time,
    fleet::Host,
    leader::{ClusterMembers, CoordinationConfig, LeaderRecord, VersionedRecord},
    route::ClusterRoute,
};
use mainstay_rpc::verbs::{EtcdHealth, Polled};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

/// The persistent state of failover between hosts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredFailover {
    /// The etcd configuration. Its `hosts` lists only the etcd members; the other hosts are added
    /// from Mainstay's database when it is sent.
    pub coordination: CoordinationConfig,
    /// Whether a rebuild of etcd is requested or in progress.
    pub is_rebuilding: bool,
    /// The duration of a primary's lease in etcd, if a user has chosen a new one. It takes effect
    /// when etcd is next rebuilt.
    pub next_lease_ms: Option<u64>,
    /// The public keys of removed hosts, whose certificates etcd must refuse. Each has the time by
    /// which its last certificate has expired.
    pub removed: BTreeMap<String, Time>,
    /// Nodes whose host was removed. They are recorded as nodes of the first (control-plane) host,
    /// and get a new host before they get data again.
    #[serde(rename = "homeless")]
    pub hostless_nodes: BTreeSet<NodeId>,
    /// The nodes that were primaries when etcd was last rebuilt. A host that learns of the rebuild
    /// fences its other primaries.
    pub primaries: Vec<NodeId>,
    /// Clusters whose automatic failover may be enabled in etcd, so that the agents, not the
    /// control plane, may be choosing the primary.
    #[serde(rename = "led")]
    pub agent_managed: BTreeSet<ClusterId>,
    /// Clusters that failed over during an operation, each with that operation's ID. The operation
    /// still assumes the old primary, so it may not pause automatic failover.
    #[serde(rename = "overtaken")]
    pub failed_over_during: Vec<(ClusterId, String)>,
    /// Clusters that need a backup, because their new primary has none yet.
    pub to_back_up: BTreeSet<ClusterId>,
    /// The clusters in `to_back_up` whose new primary came from a planned promotion, not from a
    /// failover. The description of their backup says so.
    pub handed_over: BTreeSet<ClusterId>,
    /// Former primaries that are to become replicas, each with the time of the next attempt.
    #[serde(rename = "to_bring_back")]
    pub to_rejoin: BTreeMap<NodeId, Time>,
    /// The old data of rebuilt nodes that is still kept.
    #[serde(rename = "asides")]
    pub replaced_data: Vec<ReplacedNodeData>,
    /// Nodes that a promotion fenced (barred from starting) and left so, as it was abandoned before
    /// it promoted any node. The next start of their cluster unfences them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[serde(rename = "to_release")]
    pub to_unfence: BTreeSet<NodeId>,
    /// New primaries whose takeover a rebuild of etcd has cut short. The next start of their
    /// cluster promotes them, and connects the replicas to them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub to_promote: BTreeSet<NodeId>,
    /// The last failover of each cluster that the agents performed without the control plane.
    pub takeovers: BTreeMap<ClusterId, Takeover>,
}

/// The data that a node had before it was rebuilt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReplacedNodeData {
    /// The ID of the rebuilt node's cluster.
    pub cluster: ClusterId,
    /// The ID of the rebuilt node that keeps the old data.
    pub node: NodeId,
    /// The name of the directory in which the node keeps the old data.
    pub label: String,
    /// When the old data was replaced.
    pub since: Time,
    /// The text of an alert that the old data may have writes that exist nowhere else. `None` if it
    /// has none, or if their loss was already reported to a user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub risk: Option<String>,
}

/// The in-memory state of failover between hosts.
#[derive(Default)]
pub struct FailoverState {
    /// A cache of the persistent state, with the version at which it was read.
    pub(crate) stored: Mutex<Option<(Option<String>, Arc<StoredFailover>)>>,
    /// The clusters whose failover configuration is up to date on the hosts.
    pub(crate) synced: Mutex<SyncedClusters>,
    records: Mutex<LeaderRecords>,
    /// Held while control of a cluster's roles passes between the agents and the control plane, and
    /// while a failover is recorded.
    pub(crate) locks: ClusterLocks,
    /// The configuration that each host has confirmed. A host's entry is removed when it does not
    /// answer.
    pub(crate) last_sent: Mutex<HashMap<HostId, LastSent>>,
    /// The health of etcd as seen by each host that answers.
    pub(crate) etcd: Mutex<HashMap<HostId, EtcdHealth>>,
}

#[derive(Default)]
struct LeaderRecords {
    /// The newest known leader record of each cluster, without its `position`, as lease renewals
    /// are not tracked.
    newest: HashMap<ClusterId, VersionedRecord>,
    /// The digests of the hosts whose leader records all equal the newest ones. Any other host has
    /// to send its records again: a record can return to an earlier value, and then only its
    /// revision tells that it is new.
    digests: HashMap<HostId, u64>,
}

impl LeaderRecords {
    /// Stores the value if its revision is newer. Returns whether it equals the newest one
    /// afterwards.
    fn update(&mut self, cluster: ClusterId, mut value: VersionedRecord) -> bool {
        value.record.position = None;
        let newest = self.newest.get(&cluster);
        let is_same = newest.is_some_and(|newest| newest.record == value.record);
        if newest.is_some_and(|newest| newest.revision >= value.revision) {
            return is_same;
        }
        if !is_same {
            self.digests.clear();
        }
        self.newest.insert(cluster, value);
        true
    }
}

/// The clusters that the task `leaders` found up to date, with the inputs of that decision. It
/// skips them until an input changes.
#[derive(Default)]
pub(crate) struct SyncedClusters {
    /// All hosts as they were stored when the clusters' failover configuration was found up to
    /// date.
    pub hosts: Vec<Host>,
    /// The hosts that have the current failover configuration of every cluster in `clusters`.
    pub synced_hosts: Vec<HostId>,
    /// The clusters whose failover configuration is up to date on the hosts, each with its state at
    /// that check.
    pub clusters: HashMap<ClusterId, SyncedCluster>,
    /// The number of runs of the task `leaders`, by which it polls the hosts in turn.
    pub round: usize,
}

/// The state of a cluster when it was found up to date.
#[derive(Clone)]
pub(crate) struct SyncedCluster {
    /// The cluster with its nodes, as the cluster cache had it.
    pub topology: Arc<Topology>,
    /// The cluster's leader record in etcd, which names its primary, if it had one.
    pub record: Option<LeaderRecord>,
    /// The version number of the cluster's gateway route, and whether that route pauses clients.
    pub route: Option<(i64, bool)>,
    /// The nodes that get no client connections, because they are out of date or their host is
    /// shutting down.
    pub outdated: Vec<NodeId>,
    /// Nodes whose host is shutting down.
    pub leaving: BTreeSet<NodeId>,
}

impl PartialEq for SyncedCluster {
    fn eq(&self, other: &SyncedCluster) -> bool {
        Arc::ptr_eq(&self.topology, &other.topology)
            && self.record == other.record
            && self.route == other.route
            && self.outdated == other.outdated
            && self.leaving == other.leaving
    }
}

/// The configuration that one host has confirmed.
#[derive(Default, Clone)]
pub(crate) struct LastSent {
    /// The etcd configuration that the host has confirmed, if any.
    pub coordination: Option<CoordinationConfig>,
    /// The nodes that take part in each cluster's failover, as the host has confirmed them. The
    /// entries of all hosts share one `Arc`.
    pub members: HashMap<ClusterId, Arc<ClusterMembers>>,
    /// Each cluster's gateway route that the host has confirmed, in the form that the first host
    /// uses, with the receiving host's address at that time.
    pub routes: HashMap<ClusterId, (Arc<ClusterRoute>, Option<IpAddr>)>,
}

impl FailoverState {
    /// The newest known value of the cluster's leader record in etcd, which names its primary, with
    /// its etcd revision.
    pub fn leader_record(&self, cluster: &ClusterId) -> Option<VersionedRecord> {
        self.records.lock().newest.get(cluster).cloned()
    }

    /// Stores a leader record, unless a newer revision is known.
    pub(crate) fn cache_record(&self, cluster: &ClusterId, value: VersionedRecord) {
        self.records.lock().update(cluster.clone(), value);
    }

    /// Stores the leader records polled from a host, and their digest if all of them are the newest
    /// ones.
    pub(crate) fn cache_polled(&self, host: &HostId, polled: Polled<VersionedRecord>) {
        let mut records = self.records.lock();
        let mut are_all_newest = true;
        for (cluster, value) in polled.clusters {
            are_all_newest &= records.update(cluster, value);
        }
        if are_all_newest {
            records.digests.insert(host.clone(), polled.digest);
        }
    }

    /// The digest of the host's leader records when they last equalled the newest ones. While it is
    /// unchanged, the host need not send them.
    pub(crate) fn digest(&self, host: &HostId) -> Option<u64> {
        self.records.lock().digests.get(host).copied()
    }

    /// Forgets all leader records and what the hosts have confirmed. Call it after etcd was
    /// rebuilt.
    pub(crate) fn clear_records(&self) {
        *self.records.lock() = LeaderRecords::default();
        self.last_sent.lock().clear();
        self.synced.lock().clusters.clear();
    }

    /// Makes the task `leaders` send the cluster's route to all hosts again. Call it when an
    /// operation changes the route.
    pub(crate) fn invalidate_route(&self, cluster: &ClusterId) {
        self.last_sent.lock().values_mut().for_each(|sent| _ = sent.routes.remove(cluster));
        self.synced.lock().clusters.remove(cluster);
    }

    /// Whether any host gets an answer from this member of etcd (`max` prefers `true`). `None`
    /// before it was checked.
    pub fn is_member_reachable(&self, member: &str) -> Option<bool> {
        self.etcd.lock().values().filter_map(|health| health.members.get(member).copied()).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{leader::ReplicationMode, node::WalPosition};

    #[test]
    fn polls_skip_renewals_and_miss_no_change() {
        let leaders = FailoverState::default();
        let cluster = ClusterId::new();
        let first = LeaderRecord::with_primary(&NodeId::new(), 1, ReplicationMode::Sync);
        let hosts = [HostId::new(), HostId::new()];
        // Each row has the host, its revision and value, whether it sends them, and the value that
        // counts afterwards.
        for (host, revision, candidate_has_all_writes, is_sent, counts) in [
            (0, 1, false, true, false),
            (0, 2, false, false, false),
            (1, 3, true, true, true),
            (0, 2, false, true, true),
            (0, 4, false, true, false),
            (0, 5, false, false, false),
            (1, 6, true, true, true),
        ] {
            let record = LeaderRecord {
                candidate_has_all_writes,
                position: Some(WalPosition::from_bytes("h", "", revision as u64)),
                ..first.clone()
            };
            let polled = Polled::from_leaders(BTreeMap::from([(
                cluster.clone(),
                VersionedRecord { revision, record },
            )]));
            let reply = polled.unless_known(leaders.digest(&hosts[host]));
            assert_eq!(reply.is_some(), is_sent, "revision {revision}");
            reply.into_iter().for_each(|polled| leaders.cache_polled(&hosts[host], polled));
            assert_eq!(
                leaders.leader_record(&cluster).unwrap().record.candidate_has_all_writes,
                counts,
                "revision {revision}"
            );
        }
        leaders.clear_records();
        assert_eq!(leaders.digest(&hosts[1]), None);
    }
}
