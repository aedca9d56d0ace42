//! Finds the ports that nodes use among themselves. The control plane knows one address of a node,
//! and the engine derives the others from it.

use crate::agent::Agent;
use mainstay_drivers::peers::PeerPorts;
use mainstay_model::{
    NodeId, extra_endpoint,
    fleet::{InboundTunnel, MultiPortNode, OutboundTunnel, TunnelConfig, TunnelProblems},
};
use std::{collections::BTreeMap, net::SocketAddr};

impl Agent {
    pub(crate) fn peer_ports(&self, engine: &str) -> PeerPorts {
        self.engine(engine)
            .ok()
            .and_then(|engine| engine.info().peer_ports)
            .unwrap_or(PeerPorts::NONE)
    }

    /// Returns the addresses at which other nodes reach the node whose main address is `address`.
    pub(crate) fn peer_addresses(
        &self,
        engine: &str,
        node: &NodeId,
        address: SocketAddr,
    ) -> Vec<SocketAddr> {
        (self.peer_ports(engine).addresses)(node, address)
    }

    /// Returns the node's address behind the extra endpoint. `None` if its engine has no such
    /// endpoint, or if that address is one of [`Agent::peer_addresses`].
    pub(crate) fn extra_address(
        &self,
        engine: &str,
        node: &NodeId,
        address: SocketAddr,
    ) -> Option<SocketAddr> {
        let is_declared = self.engine(engine).ok()?.info().extra_endpoint.is_some();
        let extra = SocketAddr::new(address.ip(), extra_endpoint::node_port(address.port()));
        (is_declared && !self.peer_addresses(engine, node, address).contains(&extra))
            .then_some(extra)
    }
}

/// The tunnels with one entry for each port of a node, as the gateway does not know peer ports.
pub(super) struct ExpandedTunnels {
    pub tunnels: TunnelConfig,
    /// Maps each additional address to the main address of its node.
    main_addresses: BTreeMap<SocketAddr, SocketAddr>,
    /// The nodes that need a port which another node has, by their main addresses.
    clashes: TunnelProblems,
}

impl ExpandedTunnels {
    /// Adds a tunnel for each additional address of a node. If two nodes need the same port, the
    /// first keeps it.
    pub fn new(
        mut tunnels: TunnelConfig,
        additional_addresses: impl Fn(&MultiPortNode) -> Vec<SocketAddr>,
    ) -> ExpandedTunnels {
        let mut main_addresses = BTreeMap::new();
        let mut clashes = TunnelProblems::new();
        let outbound: BTreeMap<_, _> =
            tunnels.outbound.iter().map(|tunnel| (tunnel.address, tunnel.clone())).collect();
        let inbound: BTreeMap<_, _> =
            tunnels.inbound.iter().map(|tunnel| (tunnel.address, tunnel.clone())).collect();
        for peer in std::mem::take(&mut tunnels.peers) {
            for address in
                additional_addresses(&peer).into_iter().filter(|address| *address != peer.address)
            {
                if *main_addresses.entry(address).or_insert(peer.address) != peer.address {
                    clashes.insert(peer.address, format!("cannot use {address} for two nodes; try again, which creates another node"));
                    continue;
                }
                tunnels.outbound.extend(
                    outbound
                        .get(&peer.address)
                        .map(|tunnel| OutboundTunnel { address, ..tunnel.clone() }),
                );
                tunnels.inbound.extend(
                    inbound
                        .get(&peer.address)
                        .map(|tunnel| InboundTunnel { address, ..tunnel.clone() }),
                );
            }
        }
        ExpandedTunnels { tunnels, main_addresses, clashes }
    }

    /// Files the gateway's problems under the main addresses, which the control plane knows.
    pub fn problems_by_node(&self, problems: TunnelProblems) -> TunnelProblems {
        let by_node = problems.into_iter().map(|(address, reason)| {
            (*self.main_addresses.get(&address).unwrap_or(&address), reason)
        });
        by_node.chain(self.clashes.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{ClusterId, HostId};

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn two_nodes() -> TunnelConfig {
        let node = NodeId::new();
        let address = at("127.9.0.2:5000");
        let host = HostId::new();
        let inbound = InboundTunnel { address: at("127.9.0.3:5000"), from: vec![host.clone()] };
        let peers = [address, inbound.address]
            .map(|address| MultiPortNode { engine: "any".into(), node: NodeId::new(), address })
            .into();
        let outbound = OutboundTunnel {
            cluster: ClusterId::new(),
            node,
            address,
            host,
            gateway: at("192.0.2.1:8424"),
        };
        TunnelConfig {
            outbound: vec![outbound],
            inbound: vec![inbound],
            peers,
            ..TunnelConfig::default()
        }
    }

    #[test]
    fn further_ports_go_the_way_of_their_node() {
        let expanded =
            ExpandedTunnels::new(two_nodes(), |peer| PeerPorts::on_ip_of(peer.address, [7000]));
        let TunnelConfig { outbound, inbound, peers, .. } = &expanded.tunnels;
        assert_eq!(
            (outbound[1].address, &outbound[1].host, inbound[1].address),
            (at("127.9.0.2:7000"), &outbound[0].host, at("127.9.0.3:7000"))
        );
        assert!(peers.is_empty());
        assert!(expanded.problems_by_node(TunnelProblems::new()).is_empty());
        let problems = expanded.problems_by_node([(at("127.9.0.2:7000"), "in use".into())].into());
        assert_eq!(problems, [(at("127.9.0.2:5000"), "in use".into())].into());
    }

    #[test]
    fn a_port_is_never_led_to_two_nodes() {
        let expanded = ExpandedTunnels::new(two_nodes(), |_| vec![at("127.0.0.1:7000")]);
        assert_eq!((expanded.tunnels.outbound.len(), expanded.tunnels.inbound.len()), (2, 1));
        assert!(
            expanded.problems_by_node(TunnelProblems::new()).contains_key(&at("127.9.0.3:5000"))
        );
    }
}
