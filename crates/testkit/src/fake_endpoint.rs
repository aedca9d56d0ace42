//! A fake endpoint that stores its routes. Like the gateway, it refuses a route of an older
//! generation.

use crate::Faults;
use async_trait::async_trait;
use mainstay_drivers::{Result, endpoint::GatewayControl};
use mainstay_model::{
    ClusterId, Error, ErrorCode,
    connection::ConnectionReport,
    fleet::{TunnelConfig, TunnelProblems},
    route::{CertificatesByNode, ClusterRoute, MovedSessions, PasswordVerifiers, RouteStatus},
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr};

pub struct FakeEndpoint {
    faults: Faults,
    routes: Mutex<BTreeMap<ClusterId, ClusterRoute>>,
}

impl FakeEndpoint {
    pub fn new(faults: Faults) -> Self {
        FakeEndpoint { faults, routes: Mutex::default() }
    }

    /// Returns the current route of each cluster.
    pub fn routes(&self) -> BTreeMap<ClusterId, ClusterRoute> {
        self.routes.lock().clone()
    }

    pub(crate) fn restore(&self, routes: BTreeMap<ClusterId, ClusterRoute>) {
        *self.routes.lock() = routes;
    }
}

fn status(route: &ClusterRoute) -> RouteStatus {
    RouteStatus {
        generation: route.generation,
        held: route.read_write.target.is_held(),
        listens: route.listen_addresses(),
        tls: true,
        require_tls: route.require_tls,
        ..RouteStatus::default()
    }
}

#[async_trait]
impl GatewayControl for FakeEndpoint {
    async fn set_gates(
        &self,
        _: &mainstay_model::NodeId,
        _: &[mainstay_model::leader::LeaseGate],
    ) -> Result<()> {
        Ok(())
    }

    async fn pause_sessions(&self, _: &ClusterId, _: PasswordVerifiers, _: u64) -> Result<()> {
        Ok(())
    }

    async fn moved_sessions(&self, _: &ClusterId) -> Result<Option<MovedSessions>> {
        Ok(None)
    }

    async fn connections(&self, _: &ClusterId) -> Result<ConnectionReport> {
        Ok(ConnectionReport { has_certificate: true, ..ConnectionReport::default() })
    }

    async fn set_node_certificates(&self, _: &ClusterId, _: CertificatesByNode) -> Result<()> {
        Ok(())
    }

    async fn set_tunnels(&self, _: &TunnelConfig) -> Result<TunnelProblems> {
        Ok(TunnelProblems::new())
    }

    async fn set_route(&self, route: &ClusterRoute) -> Result<RouteStatus> {
        self.faults.before("endpoint.set").await?;
        {
            let mut routes = self.routes.lock();
            match routes.get(&route.cluster) {
                Some(current) if current.generation > route.generation => {
                    return Err(Error::conflict(
                        ErrorCode::StaleGeneration,
                        "a newer route is in force",
                    ));
                }
                _ => routes.insert(route.cluster.clone(), route.clone()),
            };
        }
        self.faults.after("endpoint.set")?;
        Ok(status(route))
    }

    async fn remove_route(&self, cluster: &ClusterId) -> Result<()> {
        self.faults.before("endpoint.remove").await?;
        self.routes.lock().remove(cluster);
        self.faults.after("endpoint.remove")
    }

    async fn route_statuses(&self) -> Result<BTreeMap<String, RouteStatus>> {
        self.faults.before("endpoint.statuses").await?;
        Ok(self.routes.lock().values().map(|r| (r.cluster.to_string(), status(r))).collect())
    }

    /// No other program listens in the fake world.
    async fn foreign_listener(
        &self,
        _address: SocketAddr,
        _expected: Option<i32>,
    ) -> Result<Option<(i32, String)>> {
        Ok(None)
    }
}
