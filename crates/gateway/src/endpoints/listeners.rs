//! Keeps the listeners of one cluster in line with its route.

use super::endpoint::Endpoint;
use crate::routing::{cluster::Cluster, policy::EndpointRole};
use mainstay_model::{cluster::SocketAddress, route::RouteTarget};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::IpAddr,
    sync::Arc,
};

pub(super) struct Listeners {
    pub(super) cluster: Arc<Cluster>,
    /// The key is the role, and whether the endpoint is on the floating address.
    open: tokio::sync::Mutex<BTreeMap<(EndpointRole, bool), Endpoint>>,
}

impl Listeners {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        Listeners { cluster, open: Default::default() }
    }

    /// Opens, moves and closes listeners to match the route. It closes before it opens, so that two
    /// endpoints can swap addresses.
    pub(super) async fn listen(&self) {
        let route = self.cluster.route();
        let floating = self.cluster.network.floating();
        // The floating address moves between hosts. An endpoint on another specific address of this
        // host listens on the floating address too, with the same port.
        let floating_address = |address: &SocketAddress| {
            let needs_second_listener = address.host.parse().is_ok_and(|ip: IpAddr| {
                !ip.is_loopback() && !ip.is_unspecified() && Some(ip) != floating
            });
            floating
                .filter(|_| needs_second_listener)
                .map(|ip| SocketAddress { host: ip.to_string(), port: address.port })
        };
        let addresses_of = |role: EndpointRole| {
            [
                ((role, false), role.listen(&route).cloned()),
                ((role, true), role.listen(&route).and_then(floating_address)),
            ]
        };
        // A draining gateway wants no listeners, so it closes all of them.
        let is_serving = !self.cluster.network.listening.is_draining();
        let wanted: BTreeMap<_, _> = EndpointRole::all(&route)
            .filter(|_| is_serving)
            .flat_map(addresses_of)
            .filter_map(|(key, listen)| Some((key, listen?)))
            .collect();
        let mut endpoints = self.open.lock().await;
        let moved: Vec<_> =
            endpoints.extract_if(.., |key, open| wanted.get(key) != Some(&open.listen)).collect();
        for ((role, _), endpoint) in moved {
            endpoint.close().await;
            self.cluster.set_problem(role, None);
        }
        for (key, listen) in wanted {
            let (role, _) = key;
            if let Entry::Vacant(slot) = endpoints.entry(key) {
                slot.insert(Endpoint::open(&self.cluster, role, listen).await);
            }
        }
    }

    /// Closes all listeners and sessions of the cluster.
    pub(super) async fn close(&self) {
        let mut route = self.cluster.route();
        route.read_write.target = RouteTarget::Closed;
        route.read_only = None;
        route.nodes = vec![];
        self.cluster.publish(route, None);
        let mut endpoints = self.open.lock().await;
        for endpoint in std::mem::take(&mut *endpoints).into_values() {
            endpoint.close().await;
        }
    }
}
