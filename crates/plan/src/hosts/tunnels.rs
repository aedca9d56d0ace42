//! Computes a gateway's tunnel table: the nodes on other hosts that it forwards to, and the hosts
//! that it accepts. It accepts all hosts, as every host has every endpoint.

use mainstay_model::{
    ClusterId,
    fleet::{Host, InboundTunnel, MultiPortNode, OutboundTunnel, TUNNEL_PORT, TunnelConfig},
    node::Node,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

/// Builds the table of `host`: an inbound tunnel for each of its own nodes, and an outbound one for
/// each node elsewhere. A node without an address or a known host is left out.
pub fn table(host: &Host, hosts: &[Host], nodes: &[Node]) -> TunnelConfig {
    let mut table = TunnelConfig {
        listen: host
            .local_address()
            .filter(|_| hosts.len() > 1)
            .map(|address| (address, TUNNEL_PORT).into()),
        ..TunnelConfig::default()
    };
    for node in nodes {
        let Ok(ip) = node.address.host.parse() else { continue };
        let address = SocketAddr::new(ip, node.address.port);
        let Some(node_host) = hosts.iter().find(|other| other.id_unless_first() == node.host)
        else {
            continue;
        };
        if node_host.id == host.id {
            let from: Vec<_> = hosts
                .iter()
                .filter(|other| other.id != host.id)
                .map(|other| other.id.clone())
                .collect();
            table.inbound.extend((!from.is_empty()).then_some(InboundTunnel { address, from }));
        } else if let Some(gateway) = gateway(node_host) {
            table.outbound.push(OutboundTunnel {
                cluster: node.cluster.clone(),
                node: node.id.clone(),
                address,
                host: node_host.id.clone(),
                gateway,
            });
        }
    }
    table
}

/// Lists, oldest first, the nodes whose engine uses further ports that this host has to tunnel.
/// `engines` names the engine of each cluster with such ports. A cluster counts if it has a node on
/// this host and one elsewhere. Those in `with_extra_endpoint` count on every host, because that
/// endpoint forwards to such a port.
pub fn multi_port_nodes(
    host: &Host,
    nodes: &[Node],
    engines: &BTreeMap<ClusterId, String>,
    with_extra_endpoint: &BTreeSet<ClusterId>,
) -> Vec<MultiPortNode> {
    let clusters_with_nodes = |is_here: bool| {
        nodes
            .iter()
            .filter(|n| (n.host == host.id_unless_first()) == is_here)
            .map(|n| &n.cluster)
            .collect::<BTreeSet<_>>()
    };
    let local_clusters = clusters_with_nodes(true);
    let remote_clusters = clusters_with_nodes(false);
    let peer = |node: &Node| {
        let address = SocketAddr::new(node.address.host.parse().ok()?, node.address.port);
        Some((
            node.created_at,
            MultiPortNode {
                engine: engines.get(&node.cluster)?.clone(),
                node: node.id.clone(),
                address,
            },
        ))
    };
    let mut by_age: Vec<_> = nodes
        .iter()
        .filter(|n| {
            with_extra_endpoint.contains(&n.cluster)
                || (local_clusters.contains(&n.cluster) && remote_clusters.contains(&n.cluster))
        })
        .filter_map(peer)
        .collect();
    // If two nodes need the same port, the older one keeps it.
    by_age.sort_by_key(|(created_at, _)| *created_at);
    by_age.into_iter().map(|(_, peer)| peer).collect()
}

fn gateway(host: &Host) -> Option<SocketAddr> {
    host.address.map(|address| SocketAddr::new(address, TUNNEL_PORT))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{
        ClusterId, HostId, NodeId, Time, cluster::SocketAddress, fleet::HostIdentity,
    };

    fn host(n: u8) -> Host {
        Host {
            id: HostId::new(),
            name: format!("h{n}"),
            address: Some([10, 0, 0, n].into()),
            listen_address: None,
            ssh: None,
            region: None,
            labels: Default::default(),
            drained: false,
            standby: false,
            member: (n > 0)
                .then(|| HostIdentity { public_key: String::new(), certificate_until: Time(0) }),
            to_fence: vec![],
            joined_at: Time(0),
        }
    }

    fn node(cluster: &ClusterId, host: &Host, port: u16) -> Node {
        let id = NodeId::new();
        let address = SocketAddress { host: "127.64.0.2".into(), port };
        Node {
            id,
            cluster: cluster.clone(),
            name: String::new(),
            number: 1,
            host: host.id_unless_first(),
            address,
            phase: None,
            unverified: None,
            created_at: Time(0),
        }
    }

    #[test]
    fn an_extra_endpoint_needs_the_further_ports_on_every_host() {
        let hosts = [host(0), host(1), host(2)];
        let shop = ClusterId::new();
        let nodes = [node(&shop, &hosts[1], 1)];
        let engines = BTreeMap::from([(shop.clone(), "any".to_string())]);
        let counts = |with_extra_endpoint: BTreeSet<ClusterId>| {
            hosts
                .each_ref()
                .map(|host| multi_port_nodes(host, &nodes, &engines, &with_extra_endpoint).len())
        };
        assert_eq!(counts(BTreeSet::new()), [0, 0, 0]);
        assert_eq!(counts(BTreeSet::from([shop])), [1, 1, 1]);
    }

    #[test]
    fn each_host_reaches_the_nodes_of_the_others() {
        let hosts = [host(0), host(1), host(2)];
        let shop = ClusterId::new();
        let nodes = [node(&shop, &hosts[1], 1), node(&shop, &hosts[0], 2)];
        let tables = hosts.each_ref().map(|host| table(host, &hosts, &nodes));
        let far = tables
            .each_ref()
            .map(|table| table.outbound.iter().map(|far| far.address.port()).collect::<Vec<_>>());
        assert_eq!(far, [vec![1], vec![2], vec![1, 2]]);
        let from = tables
            .each_ref()
            .map(|table| table.inbound.iter().flat_map(|near| &near.from).collect::<Vec<_>>());
        assert_eq!(
            from,
            [vec![&hosts[1].id, &hosts[2].id], vec![&hosts[0].id, &hosts[2].id], vec![]]
        );
        assert_eq!(
            table(&hosts[0], &hosts[..1], &nodes[1..]),
            TunnelConfig::default(),
            "a host that is alone opens nothing"
        );
    }
}
