//! Applies the control plane's routes to this host's endpoints, with the primary taken from the
//! cluster's leader key.
//!
//! A cluster's leader key is its record in etcd, which names the primary. Its epoch grows with each
//! change of the primary. The latest value that this host has read is the field `seen`. A paused
//! key leaves the roles to the control plane.

use crate::{agent::Agent, lead::state::ClusterLeadership};
use mainstay_gateway::boot_time;
use mainstay_model::{
    ClusterId, NodeId, Result,
    cluster::SocketAddress,
    leader::{ClusterMembers, LeaderPhase, LeaderRecord, VersionedRecord},
    route::{ClusterRoute, RouteStatus, RouteTarget},
};

/// Points the route at the primary and replicas that the leader key names. A route that admits no
/// clients stays as it is.
fn route_by_leader_key(
    mut route: ClusterRoute,
    key: Option<&LeaderRecord>,
    members: &ClusterMembers,
) -> ClusterRoute {
    let (Some(key), RouteTarget::To(_)) = (key.filter(|key| !key.paused), &route.read_write.target)
    else {
        return route;
    };
    let address = |node: &NodeId| {
        members.nodes.get(node).map(|member| SocketAddress {
            host: member.address.ip().to_string(),
            port: member.address.port(),
        })
    };
    let target_for = |targets: Vec<SocketAddress>| {
        if targets.is_empty() { RouteTarget::HoldAndCut } else { RouteTarget::To(targets) }
    };
    // Until the key's node accepts writes, open sessions are closed and new ones wait.
    route.read_write.target = target_for(
        address(&key.node).filter(|_| key.phase == LeaderPhase::Open).into_iter().collect(),
    );
    if let Some(read_only) = &mut route.read_only
        && let RouteTarget::To(targets) = &read_only.target
    {
        // Neither the primary nor one that it has replaced serves the read-only endpoint.
        let primaries: Vec<_> = key
            .replaced
            .iter()
            .map(|replaced| &replaced.node)
            .chain([&key.last_primary])
            .filter_map(address)
            .collect();
        // After a takeover, a replica that does not follow may have writes that were given up.
        let candidates: Vec<_> = key.candidates.iter().filter_map(address).collect();
        let may_serve_reads = |target: &SocketAddress| {
            !primaries.contains(target) && (key.replaced.is_empty() || candidates.contains(target))
        };
        let readers = targets.iter().filter(|target| may_serve_reads(target)).cloned().collect();
        read_only.target = target_for(readers);
    }
    route
}

/// Returns the fields of a leader key that decide the routes.
fn routing_fields(key: &LeaderRecord) -> impl PartialEq + '_ {
    (key.epoch, key.phase, &key.node, key.paused, &key.candidates, &key.members)
}

impl Agent {
    /// Passes a value of a leader key to the cluster's state machines, and records it if it is
    /// newer. The route is updated, and the state saved, only if the [`routing_fields`] differ.
    pub(crate) async fn apply_leader_key(
        &self,
        cluster: &ClusterId,
        value: &VersionedRecord,
    ) -> Result<()> {
        for failover_node in self.failover.nodes_of(cluster) {
            failover_node.machine.lock().on_leader_key(value, boot_time());
            failover_node.wake.notify_one();
        }
        let _lock = self.failover.cluster_lock.lock().await;
        let is_local = |node: &NodeId| self.registry.get(node).is_ok();
        let mut leadership = match self.failover.leadership(cluster) {
            Some(leadership) => leadership,
            None if value.record.members.keys().any(is_local) => {
                ClusterLeadership::new(ClusterMembers::new(cluster.clone()))
            }
            None => return Ok(()),
        };
        if leadership.seen.as_ref().is_some_and(|previous| previous.revision >= value.revision) {
            return Ok(());
        }
        let have_roles_changed = leadership.seen.as_ref().is_none_or(|previous| {
            routing_fields(&previous.record) != routing_fields(&value.record)
        });
        // The primary's host has written the key's members, and may have newer ones by now.
        if !is_local(&value.record.last_primary) {
            leadership.learn_members(&value.record);
        }
        leadership.seen = Some(value.clone());
        if have_roles_changed {
            self.save_leadership(leadership).await?;
        } else {
            self.failover.clusters.lock().insert(cluster.clone(), leadership);
        }
        Ok(())
    }

    /// Applies the route, and saves the cluster's state. The caller holds `cluster_lock`.
    pub(crate) async fn save_leadership(
        &self,
        leadership: ClusterLeadership,
    ) -> Result<RouteStatus> {
        let status = match leadership.route.clone() {
            Some(route) => {
                let key = leadership.seen.as_ref().map(|versioned| &versioned.record);
                let route = route_by_leader_key(route, key, &leadership.members);
                self.config.endpoint.set_route(&route).await?
            }
            None => RouteStatus::default(),
        };
        self.failover.save(leadership.members.cluster.as_str(), Some(leadership.clone())).await?;
        self.failover.clusters.lock().insert(leadership.members.cluster.clone(), leadership);
        Ok(status)
    }

    /// Sets a route in the gateway. For a cluster with failover, the leader key decides the
    /// targets.
    pub(crate) async fn apply_route(&self, route: ClusterRoute) -> Result<RouteStatus> {
        if self.failover.leadership(&route.cluster).is_none() {
            return self.config.endpoint.set_route(&route).await;
        }
        let _lock = self.failover.cluster_lock.lock().await;
        match self.failover.leadership(&route.cluster) {
            Some(leadership) => {
                self.save_leadership(ClusterLeadership { route: Some(route), ..leadership }).await
            }
            None => self.config.endpoint.set_route(&route).await,
        }
    }

    /// Deletes the failover state of a deleted cluster.
    pub(crate) async fn forget_leadership(&self, cluster: &ClusterId) -> Result<()> {
        if self.failover.leadership(cluster).is_none() {
            return Ok(());
        }
        let _lock = self.failover.cluster_lock.lock().await;
        self.failover.save::<ClusterLeadership>(cluster.as_str(), None).await?;
        self.failover.clusters.lock().remove(cluster);
        Ok(())
    }
}
