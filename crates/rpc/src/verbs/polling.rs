//! Verbs with which the control plane polls all clusters every few seconds. Neither side resends
//! what the other already has.

use super::Verb;
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, NodeId,
    leader::{LeaderRecord, VersionedRecord},
    node::NodeObservation,
    route::RouteStatus,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

verbs! {
    /// Probes the nodes' health, and returns the results in the order of `versions`. The host uses
    /// its cached copies of the nodes' desired states (plans) in these versions. If it lacks one,
    /// the reply is `None`, and the caller repeats the call with all `plans`, in the same order.
    PollNodes { versions: Vec<(NodeId, u64)>, plans: Vec<NodePlan> } -> Option<Vec<NodeObservation>>;
    /// Returns each cluster's leader key in etcd as last seen, or `None` if they still have this
    /// digest. Renewing a lease does not change the digest.
    PollLeaders as "PollKeys" { digest: Option<u64> } -> Option<Polled<VersionedRecord>>;
    /// Returns the states of the gateway's routes, or `None` if they still have this digest.
    PollRoutes { digest: Option<u64> } -> Option<Polled<RouteState>>;
}

/// A host's reply to a poll: one value for each cluster, with a hash of them all. The hash depends
/// only on the values, so it stays valid when an agent restarts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Polled<T> {
    /// A hash of the values. The caller sends it with its next poll, to skip an unchanged reply.
    pub digest: u64,
    /// The polled value of each cluster.
    pub clusters: BTreeMap<ClusterId, T>,
}

/// The fields of a gateway's [`RouteStatus`] that client traffic does not change.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RouteState {
    /// The generation (version number) of the route that the gateway has applied.
    pub generation: i64,
    /// Whether new read-write connections wait until the route gets a target.
    pub held: bool,
    /// Whether the gateway refuses clients that do not use TLS.
    pub require_tls: bool,
    /// Why one of the route's listeners could not be opened; `None` if all are open.
    pub problem: Option<String>,
}

impl<T> Polled<T> {
    /// Returns `None` if the caller's `digest` shows that it already has these values.
    pub fn unless_known(self, digest: Option<u64>) -> Option<Self> {
        (Some(self.digest) != digest).then_some(self)
    }
}

impl Polled<VersionedRecord> {
    /// Wraps the clusters' leader records with a digest that ignores their revision, members and
    /// WAL position.
    pub fn from_leaders(clusters: BTreeMap<ClusterId, VersionedRecord>) -> Self {
        let mut hasher = DefaultHasher::new();
        for (cluster, value) in &clusters {
            let LeaderRecord {
                epoch,
                phase,
                node,
                last_primary,
                candidates,
                candidate_has_all_writes,
                members: _,
                replication,
                paused,
                position: _,
                replaced,
                timings,
            } = &value.record;
            (
                cluster,
                epoch,
                phase,
                node,
                last_primary,
                candidates,
                candidate_has_all_writes,
                replication,
                paused,
                replaced,
                timings,
            )
                .hash(&mut hasher);
        }
        Polled { digest: hasher.finish(), clusters }
    }
}

impl Polled<RouteState> {
    /// Reduces the gateway's route statuses to their `RouteState`s, and computes their digest.
    pub fn from_routes(statuses: BTreeMap<String, RouteStatus>) -> Self {
        let mut clusters = BTreeMap::new();
        for (cluster, RouteStatus { generation, held, require_tls, problem, .. }) in statuses {
            clusters.extend(
                ClusterId::parse(&cluster)
                    .map(|id| (id, RouteState { generation, held, require_tls, problem })),
            );
        }
        let mut hasher = DefaultHasher::new();
        clusters.hash(&mut hasher);
        Polled { digest: hasher.finish(), clusters }
    }
}
