//! A cache of all clusters that are not deleted, for tasks that scan them every few seconds. A task
//! that finds something to do reads that cluster from the store again before it changes anything.

use crate::plan::clusters::topology::Topology;
use mainstay_model::{
    ClusterId,
    cluster::{Cluster, DesiredState},
    node::Node,
};
use std::{collections::BTreeMap, sync::Arc};

/// A snapshot of all clusters that are not deleted, with their nodes.
#[derive(Debug, Clone, Default)]
pub struct ClusterCache {
    /// Each cluster with its version. Versions are random, so that they also differ from those of
    /// an earlier control plane.
    clusters: BTreeMap<ClusterId, (Arc<Topology>, u64)>,
    /// A counter that increases whenever the stored nodes of any cluster change, or the port of its
    /// extra endpoint. The tunnels between hosts depend on both.
    pub nodes_version: u64,
}

impl ClusterCache {
    /// The cached cluster with its nodes. `None` if it is deleted or unknown.
    pub fn get(&self, id: &ClusterId) -> Option<&Topology> {
        self.clusters.get(id).map(|(topology, _)| &**topology)
    }

    /// All clusters, ordered by ID. A cluster that has not changed is the same `Arc` as in the
    /// previous snapshot.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Arc<Topology>> {
        self.clusters.values().map(|(topology, _)| topology)
    }

    /// All clusters, each with a number that changes whenever its topology does.
    pub(crate) fn with_versions(&self) -> impl Iterator<Item = (&Topology, u64)> {
        self.clusters.values().map(|(topology, version)| (&**topology, *version))
    }

    /// The row of each cached cluster, without its nodes.
    pub fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        self.all().map(|topology| &topology.cluster)
    }

    /// The clusters that are not being deleted.
    pub fn not_deleting(&self) -> impl Iterator<Item = &Arc<Topology>> {
        self.all().filter(|topology| topology.cluster.desired_state != DesiredState::Deleted)
    }

    /// The clusters whose desired state is running, and that are not being created or restored.
    /// Their actual health is not considered.
    pub fn expected_running(&self) -> impl Iterator<Item = &Arc<Topology>> {
        self.all().filter(|topology| {
            topology.cluster.desired_state == DesiredState::Running
                && topology.cluster.phase.is_none()
        })
    }

    /// Sets a cluster's topology. `None` removes the cluster.
    pub(crate) fn replace(&mut self, id: ClusterId, updated: Option<Topology>) {
        fn tunnel_inputs(topology: Option<&Topology>) -> Option<(&[Node], Option<u16>)> {
            topology.map(|topology| (&topology.nodes[..], topology.cluster.setup.extra_port))
        }
        if tunnel_inputs(self.get(&id)) != tunnel_inputs(updated.as_ref()) {
            self.nodes_version += 1;
        }
        match updated {
            Some(topology) => self.clusters.insert(id, (Arc::new(topology), rand::random())),
            None => self.clusters.remove(&id),
        };
    }
}
