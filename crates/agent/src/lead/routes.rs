//! Applies the control plane's routes to this host's endpoints, with the primary taken from the
//! cluster's leader key.

use crate::{agent::Agent, lead::state::ClusterLeadership};
use mainstay_gateway::boot_time;
use mainstay_model::{
    ClusterId, NodeId, Result,
    cluster::SocketAddress,
    leader::{ClusterMembers, LeaderPhase, LeaderRecord, VersionedRecord},
    route::{ClusterRoute, RouteStatus, RouteTarget},
};

/// A route that lets nobody in stays as it is.
fn by_key(
    mut route: ClusterRoute,
    key: Option<&LeaderRecord>,
    members: &ClusterMembers,
) -> ClusterRoute {
    let (Some(key), RouteTarget::To(_)) = (key.filter(|key| !key.paused), &route.read_write.target)
    else {
        return route;
    };
    let address = |node: &NodeId| {
        members
            .nodes
            .get(node)
            .map(|n| SocketAddress { host: n.address.ip().to_string(), port: n.address.port() })
    };
    let to = |targets: Vec<SocketAddress>| {
        if targets.is_empty() { RouteTarget::HoldAndCut } else { RouteTarget::To(targets) }
    };
    route.read_write.target =
        to(address(&key.node).filter(|_| key.phase == LeaderPhase::Open).into_iter().collect());
    if let Some(read_only) = &mut route.read_only
        && let RouteTarget::To(targets) = &read_only.target
    {
        let primaries: Vec<_> = key
            .replaced
            .iter()
            .map(|replaced| &replaced.node)
            .chain([&key.last_primary])
            .filter_map(address)
            .collect();
        // After a takeover, a replica that does not follow may have writes that were given up.
        let candidates: Vec<_> = key.candidates.iter().filter_map(address).collect();
        read_only.target = to(targets
            .iter()
            .filter(|target| {
                !primaries.contains(target)
                    && (key.replaced.is_empty() || candidates.contains(target))
            })
            .cloned()
            .collect());
    }
    route
}

fn roles(key: &LeaderRecord) -> impl PartialEq + '_ {
    (key.epoch, key.phase, &key.node, key.paused, &key.candidates)
}

impl Agent {
    /// Takes in a value of the key, from wherever it comes.
    pub(crate) async fn note_key(
        &self,
        cluster: &ClusterId,
        value: &VersionedRecord,
    ) -> Result<()> {
        for local in self.failover.locals_of(cluster) {
            local.lead.lock().saw(value, boot_time());
            local.wake.notify_one();
        }
        let _changing = self.failover.changing.lock().await;
        let Some(mut shared) = self
            .failover
            .shared(cluster)
            .filter(|s| s.seen.as_ref().is_none_or(|seen| seen.revision < value.revision))
        else {
            return Ok(());
        };
        let is_news =
            shared.seen.as_ref().is_none_or(|seen| roles(&seen.record) != roles(&value.record));
        shared.seen = Some(value.clone());
        if is_news {
            self.keep_shared(shared).await?;
        } else {
            self.failover.clusters.lock().insert(cluster.clone(), shared);
        }
        Ok(())
    }

    /// Applies the route and saves it all. The caller holds `changing`.
    pub(crate) async fn keep_shared(&self, shared: ClusterLeadership) -> Result<RouteStatus> {
        let status = match shared.route.clone() {
            Some(route) => {
                self.config
                    .endpoint
                    .set_route(&by_key(
                        route,
                        shared.seen.as_ref().map(|seen| &seen.record),
                        &shared.members,
                    ))
                    .await?
            }
            None => RouteStatus::default(),
        };
        self.failover.save(shared.members.cluster.as_str(), Some(shared.clone())).await?;
        self.failover.clusters.lock().insert(shared.members.cluster.clone(), shared);
        Ok(status)
    }

    pub(crate) async fn lead_by(&self, route: ClusterRoute) -> Result<RouteStatus> {
        if self.failover.shared(&route.cluster).is_none() {
            return self.config.endpoint.set_route(&route).await;
        }
        let _changing = self.failover.changing.lock().await;
        match self.failover.shared(&route.cluster) {
            Some(shared) => {
                self.keep_shared(ClusterLeadership { route: Some(route), ..shared }).await
            }
            None => self.config.endpoint.set_route(&route).await,
        }
    }

    /// The cluster was deleted.
    pub(crate) async fn forget_lead(&self, cluster: &ClusterId) -> Result<()> {
        if self.failover.shared(cluster).is_none() {
            return Ok(());
        }
        let _changing = self.failover.changing.lock().await;
        self.failover.save::<ClusterLeadership>(cluster.as_str(), None).await?;
        self.failover.clusters.lock().remove(cluster);
        Ok(())
    }
}
