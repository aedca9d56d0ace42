//! What is known of failover between hosts, and what each host was told.

use super::cluster_locks::ClusterLocks;
use crate::plan::{clusters::topology::Topology, nodes::leader::Takeover};
use mainstay_model::{
    ClusterId, HostId, NodeId, Time,
    fleet::Host,
    leader::{Coordination, Key, Members, Versioned},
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

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stored {
    /// Without its hosts, which have rows of their own. Only those of the members are kept.
    pub coordination: Coordination,
    /// etcd is to begin anew.
    pub is_rebuilding: bool,
    /// The lease of the next life, if a user has chosen one.
    pub next_lease_ms: Option<u64>,
    /// The public keys of hosts that were removed, each with the end of its last certificate.
    pub removed: BTreeMap<String, Time>,
    /// Nodes whose host was removed. They count as nodes of the first host until they get data again.
    pub homeless: BTreeSet<NodeId>,
    /// The primaries when this life began.
    pub primaries: Vec<NodeId>,
    /// Clusters whose key may not be paused.
    pub led: BTreeSet<ClusterId>,
    /// Clusters that had a takeover, each with the operation that was working on it and does not know of that.
    pub overtaken: Vec<(ClusterId, String)>,
    /// Clusters whose new primary was not backed up yet.
    pub to_back_up: BTreeSet<ClusterId>,
    /// Those of them that had a planned promotion, and no takeover.
    pub handed_over: BTreeSet<ClusterId>,
    /// Former primaries that are to become replicas, each with the time of the next attempt.
    pub to_bring_back: BTreeMap<NodeId, Time>,
    pub asides: Vec<Aside>,
    /// Nodes that an abandoned promotion has fenced before it promoted any. The next start of their cluster releases them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub to_release: BTreeSet<NodeId>,
    /// The last one of each cluster.
    pub takeovers: BTreeMap<ClusterId, Takeover>,
}

/// The data that a node had before it was rebuilt.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Aside {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub label: String,
    pub since: Time,
    /// Set if it may have writes that exist nowhere else, and nobody has been told that they are lost. An alert says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub risk: Option<String>,
}

#[derive(Default)]
pub struct Leaders {
    /// With the version that it was read at.
    pub(crate) stored: Mutex<Option<(Option<String>, Arc<Stored>)>>,
    pub(crate) settled: Mutex<Settled>,
    keys: Mutex<Keys>,
    /// Held while it is changed who decides a cluster's roles, and while a takeover is recorded.
    pub(crate) locks: ClusterLocks,
    /// Forgotten when a host does not answer.
    pub(crate) told: Mutex<HashMap<HostId, Told>>,
    /// As each host that answers sees it.
    pub(crate) etcd: Mutex<HashMap<HostId, EtcdHealth>>,
}

#[derive(Default)]
struct Keys {
    /// The keys have no position, because renewals are not followed.
    newest: HashMap<ClusterId, Versioned>,
    /// The digests of the hosts whose keys all equal the newest ones. Any other host has to send its keys again: a key can return to
    /// an earlier value, and then only its revision tells that it is new.
    digests: HashMap<HostId, u64>,
}

impl Keys {
    /// Returns whether the value equals the newest one.
    fn note(&mut self, cluster: ClusterId, mut value: Versioned) -> bool {
        value.key.position = None;
        let known = self.newest.get(&cluster);
        let is_same = known.is_some_and(|known| known.key == value.key);
        if known.is_some_and(|known| known.revision >= value.revision) {
            return is_same;
        }
        if !is_same {
            self.digests.clear();
        }
        self.newest.insert(cluster, value);
        true
    }
}

/// Clusters for which nothing was left to do, with what that was decided by.
#[derive(Default)]
pub(crate) struct Settled {
    pub hosts: Vec<Host>,
    /// Those that know of them all.
    pub told: Vec<HostId>,
    pub clusters: HashMap<ClusterId, Standing>,
    /// Counts the rounds, so that hosts are heard in turn.
    pub round: usize,
}

#[derive(Clone)]
pub(crate) struct Standing {
    pub topology: Arc<Topology>,
    pub key: Option<Key>,
    /// The generation of the route, and whether it holds clients.
    pub route: Option<(i64, bool)>,
    /// Replicas that get no reads.
    pub outdated: Vec<NodeId>,
    /// Nodes whose host is shutting down.
    pub leaving: BTreeSet<NodeId>,
}

impl PartialEq for Standing {
    fn eq(&self, other: &Standing) -> bool {
        Arc::ptr_eq(&self.topology, &other.topology)
            && self.key == other.key
            && self.route == other.route
            && self.outdated == other.outdated
            && self.leaving == other.leaving
    }
}

#[derive(Default, Clone)]
pub(crate) struct Told {
    pub coordination: Option<Coordination>,
    /// Shared by all hosts. A route is that of the first host, and comes with the address of the host that got it.
    pub members: HashMap<ClusterId, Arc<Members>>,
    pub routes: HashMap<ClusterId, (Arc<ClusterRoute>, Option<IpAddr>)>,
}

impl Leaders {
    pub fn key(&self, cluster: &ClusterId) -> Option<Versioned> {
        self.keys.lock().newest.get(cluster).cloned()
    }

    pub(crate) fn note(&self, cluster: &ClusterId, value: Versioned) {
        self.keys.lock().note(cluster.clone(), value);
    }

    pub(crate) fn note_all(&self, host: &HostId, polled: Polled<Versioned>) {
        let mut keys = self.keys.lock();
        let mut agrees = true;
        for (cluster, value) in polled.clusters {
            agrees &= keys.note(cluster, value);
        }
        if agrees {
            keys.digests.insert(host.clone(), polled.digest);
        }
    }

    /// While the keys of the host have this digest, they tell nothing new.
    pub(crate) fn digest(&self, host: &HostId) -> Option<u64> {
        self.keys.lock().digests.get(host).copied()
    }

    /// For a new life of etcd.
    pub(crate) fn forget_keys(&self) {
        *self.keys.lock() = Keys::default();
        self.told.lock().clear();
        self.settled.lock().clusters.clear();
    }

    /// The hosts may not have the cluster's route as it should be at rest.
    pub(crate) fn unsettle(&self, cluster: &ClusterId) {
        self.told.lock().values_mut().for_each(|told| _ = told.routes.remove(cluster));
        self.settled.lock().clusters.remove(cluster);
    }

    /// Whether any host gets an answer from this member of etcd; `None` before it was checked.
    pub fn answers(&self, member: &str) -> Option<bool> {
        self.etcd.lock().values().filter_map(|health| health.members.get(member).copied()).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{leader::Replication, node::Position};

    #[test]
    fn polls_skip_renewals_and_miss_no_change() {
        let leaders = Leaders::default();
        let cluster = ClusterId::new();
        let first = Key::led_by(&NodeId::new(), 1, Replication::Sync);
        let hosts = [HostId::new(), HostId::new()];
        // Each row has the host, its revision and value, whether it sends them, and the value that counts afterwards.
        for (host, revision, confirmed, is_sent, counts) in [
            (0, 1, false, true, false),
            (0, 2, false, false, false),
            (1, 3, true, true, true),
            (0, 2, false, true, true),
            (0, 4, false, true, false),
            (0, 5, false, false, false),
            (1, 6, true, true, true),
        ] {
            let key = Key { confirmed, position: Some(Position::in_bytes("h", "", revision as u64)), ..first.clone() };
            let polled = Polled::keys(BTreeMap::from([(cluster.clone(), Versioned { revision, key })]));
            let reply = polled.unless_known(leaders.digest(&hosts[host]));
            assert_eq!(reply.is_some(), is_sent, "revision {revision}");
            reply.into_iter().for_each(|polled| leaders.note_all(&hosts[host], polled));
            assert_eq!(leaders.key(&cluster).unwrap().key.confirmed, counts, "revision {revision}");
        }
        leaders.forget_keys();
        assert_eq!(leaders.digest(&hosts[1]), None);
    }
}
