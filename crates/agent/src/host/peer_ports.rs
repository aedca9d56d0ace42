//! The ports that nodes use among themselves. The control plane knows one address of a node, and
//! its engine the others.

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

    pub(crate) fn peer_addresses(
        &self,
        engine: &str,
        node: &NodeId,
        address: SocketAddr,
    ) -> Vec<SocketAddr> {
        (self.peer_ports(engine).addresses)(node, address)
    }

    /// The node's address behind the extra endpoint. `None` if its engine has no such endpoint, or
    /// if that address is one of [`Agent::peer_addresses`].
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

/// A table for the gateway, which knows no peers.
pub(super) struct ExpandedTunnels {
    pub tunnels: TunnelConfig,
    /// The main address of the node that each further address belongs to.
    owners: BTreeMap<SocketAddr, SocketAddr>,
    clashes: TunnelProblems,
}

impl ExpandedTunnels {
    /// Of two nodes that need the same port, the first keeps it.
    pub fn new(
        mut tunnels: TunnelConfig,
        further: impl Fn(&MultiPortNode) -> Vec<SocketAddr>,
    ) -> ExpandedTunnels {
        let mut owners = BTreeMap::new();
        let mut clashes = TunnelProblems::new();
        let far: BTreeMap<_, _> =
            tunnels.outbound.iter().map(|far| (far.address, far.clone())).collect();
        let near: BTreeMap<_, _> =
            tunnels.inbound.iter().map(|near| (near.address, near.clone())).collect();
        for peer in std::mem::take(&mut tunnels.peers) {
            for address in further(&peer).into_iter().filter(|address| *address != peer.address) {
                if *owners.entry(address).or_insert(peer.address) != peer.address {
                    clashes.insert(peer.address, format!("cannot use {address} for two nodes; try again, which creates another node"));
                    continue;
                }
                tunnels.outbound.extend(
                    far.get(&peer.address).map(|far| OutboundTunnel { address, ..far.clone() }),
                );
                tunnels.inbound.extend(
                    near.get(&peer.address).map(|near| InboundTunnel { address, ..near.clone() }),
                );
            }
        }
        ExpandedTunnels { tunnels, owners, clashes }
    }

    /// The gateway's problems under the addresses that the control plane knows.
    pub fn by_node(&self, problems: TunnelProblems) -> TunnelProblems {
        let owned = problems
            .into_iter()
            .map(|(address, reason)| (*self.owners.get(&address).unwrap_or(&address), reason));
        owned.chain(self.clashes.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{ClusterId, HostId};

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn table() -> TunnelConfig {
        let node = NodeId::new();
        let address = at("127.9.0.2:5000");
        let host = HostId::new();
        let near = InboundTunnel { address: at("127.9.0.3:5000"), from: vec![host.clone()] };
        let peers = [address, near.address]
            .map(|address| MultiPortNode { engine: "any".into(), node: NodeId::new(), address })
            .into();
        let far = OutboundTunnel {
            cluster: ClusterId::new(),
            node,
            address,
            host,
            gateway: at("192.0.2.1:8424"),
        };
        TunnelConfig { outbound: vec![far], inbound: vec![near], peers, ..TunnelConfig::default() }
    }

    #[test]
    fn further_ports_go_the_way_of_their_node() {
        let expanded =
            ExpandedTunnels::new(table(), |peer| PeerPorts::on_ip_of(peer.address, [7000]));
        let TunnelConfig { outbound, inbound, peers, .. } = &expanded.tunnels;
        assert_eq!(
            (outbound[1].address, &outbound[1].host, inbound[1].address),
            (at("127.9.0.2:7000"), &outbound[0].host, at("127.9.0.3:7000"))
        );
        assert!(peers.is_empty());
        assert!(expanded.by_node(TunnelProblems::new()).is_empty());
        let problems = expanded.by_node([(at("127.9.0.2:7000"), "in use".into())].into());
        assert_eq!(problems, [(at("127.9.0.2:5000"), "in use".into())].into());
    }

    #[test]
    fn a_port_is_never_led_to_two_nodes() {
        let expanded = ExpandedTunnels::new(table(), |_| vec![at("127.0.0.1:7000")]);
        assert_eq!((expanded.tunnels.outbound.len(), expanded.tunnels.inbound.len()), (2, 1));
        assert!(expanded.by_node(TunnelProblems::new()).contains_key(&at("127.9.0.3:5000")));
    }
}
