//! A cluster's extra endpoint: a further port for a second protocol of its engine, such as a
//! management page. It forwards to the same nodes as the read-write endpoint, so whatever pauses,
//! closes or redirects that one does the same to it.

use crate::{cluster::SocketAddress, route::RouteTarget};
use serde::{Deserialize, Serialize};

const NODE_PORT_OFFSET: u16 = 10_000;

/// The port at which a node serves the second protocol, given its port for the first: 15672 for
/// 5672. If that would exceed 65535, the offset is subtracted instead.
pub fn node_port(client_port: u16) -> u16 {
    client_port.checked_add(NODE_PORT_OFFSET).unwrap_or_else(|| client_port - NODE_PORT_OFFSET)
}

/// The target of the extra endpoint, given that of the read-write endpoint.
pub fn target(read_write: &RouteTarget) -> RouteTarget {
    let RouteTarget::To(nodes) = read_write else { return read_write.clone() };
    let second = |node: &SocketAddress| SocketAddress {
        host: node.host.clone(),
        port: node_port(node.port),
    };
    RouteTarget::To(nodes.iter().map(second).collect())
}

/// The gateway's configuration of an extra endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraRoute {
    /// The address on which the gateway accepts clients.
    pub listen: SocketAddress,
    /// The error, in this endpoint's protocol, for a client outside the allow-list. Empty to send
    /// nothing.
    #[serde(default)]
    pub refusal: Vec<u8>,
    /// The error, in this endpoint's protocol, for a client that uses plain text although TLS is
    /// required. Empty to send nothing.
    #[serde(default)]
    pub plain_text_refusal: Vec<u8>,
}

impl ExtraRoute {
    /// A route without error messages. The agent adds them, because it knows the engine.
    pub fn new(listen: SocketAddress) -> ExtraRoute {
        ExtraRoute { listen, refusal: vec![], plain_text_refusal: vec![] }
    }
}

/// What the control plane knows of an engine's extra endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraEndpointProperties {
    /// What the endpoint serves, in lower case: `management page`.
    pub title: String,
    /// The port at which the search for a free one begins.
    pub default_port: u16,
    /// The scheme of its URLs without TLS.
    pub url_scheme: String,
    /// The template of its URLs with TLS; `{}` stands for everything after the scheme.
    pub tls_url: String,
    /// Whether additional database users can log in there, besides the cluster's own user.
    pub admits_db_users: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_port_has_a_second_one() {
        assert_eq!([5672, 55_535, 55_536].map(node_port), [15_672, 65_535, 45_536]);
    }
}
