//! The gateway's configuration for each cluster: where to listen, which clients to admit, and where
//! to route them.

use crate::{
    AllowEntry, ClusterId, Secret, allow_list::allows, cluster::SocketAddress,
    extra_endpoint::ExtraRoute, pooling::PooledRoute,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

/// The gateway's whole configuration for one cluster. It is applied atomically, so the allow-list
/// is never partly old and partly new. A lower `generation` than the applied one is refused; an
/// equal one with equal content changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRoute {
    /// The ID of the cluster whose endpoints this configures.
    pub cluster: ClusterId,
    /// The fencing token: the gateway refuses a route with a lower one than it has applied.
    pub generation: i64,
    /// The addresses and networks that may connect. Empty allows all.
    pub allow_list: Vec<AllowEntry>,
    /// The address and target of the read-write endpoint.
    pub read_write: Route,
    /// The address and target of the read-only endpoint, if the cluster has one.
    pub read_only: Option<Route>,
    /// The addresses of the pooled endpoint. `None` if connection pooling is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pooled: Option<PooledRoute>,
    /// The endpoint for the engine's second protocol. `None` if it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra: Option<ExtraRoute>,
    /// One route for each node, for engines whose clients connect to every node themselves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Route>,
    /// Whether new connections to the read-write endpoint go to the first node that accepts them,
    /// instead of round-robin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_order: bool,
    /// How long a new connection waits for a target before it is closed.
    pub hold_ms: u64,
    /// The protocol's code for a cancel request, which follows the four-byte length in a client's
    /// first message. Only one of several targets has the connection whose query is to be
    /// cancelled, so the request is sent to all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "told_to_all")]
    pub cancel_request_code: Option<u32>,
    /// The error, in the engine's protocol, that a client outside the allow-list gets before it is
    /// disconnected. Empty to send nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusal: Vec<u8>,
    /// Clients that use plain text are refused, and their open sessions are closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_tls: bool,
    /// The error, in the engine's protocol, that a client gets before it is disconnected for using
    /// plain text although TLS is required. Empty to send nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plain_text_refusal: Vec<u8>,
    /// The name of the engine whose wire protocol the gateway follows in read-write sessions, so
    /// that they can move to another node. `None` if they cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    /// The name of the engine whose logins the gateway records. `None` if it cannot read them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login_protocol: Option<String>,
}

/// Password verifiers by user name. The gateway needs them to repeat the logins of sessions that it
/// moves.
pub type PasswordVerifiers = BTreeMap<String, Secret>;

/// The addresses of nodes that speak TLS themselves, each with its certificate, the CA's
/// certificate and its key in one PEM text. `None` withdraws a node's certificate.
pub type CertificatesByNode = Vec<(SocketAddress, Option<Secret>)>;

/// Counts the open sessions that a planned promotion moved to the new primary, or closed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedSessions {
    /// The number of sessions that moved to the new primary and stayed open.
    pub kept: u64,
    /// The number of closed sessions, by the reason why they could not move.
    pub closed: BTreeMap<String, u64>,
    /// Sessions that had not reached the new primary yet when they were counted.
    pub under_way: u64,
}

impl MovedSessions {
    /// Returns the sum of both counts.
    pub fn merge(mut self, other: MovedSessions) -> MovedSessions {
        other.closed.into_iter().for_each(|(why, n)| *self.closed.entry(why).or_default() += n);
        MovedSessions {
            kept: self.kept + other.kept,
            under_way: self.under_way + other.under_way,
            ..self
        }
    }

    /// The counts as a sentence for users.
    pub fn describe(&self) -> String {
        let reasons: Vec<_> = self.closed.iter().map(|(why, n)| format!("{why}: {n}")).collect();
        let reasons =
            if reasons.is_empty() { String::new() } else { format!(" ({})", reasons.join(", ")) };
        let rest = if self.under_way == 0 {
            String::new()
        } else {
            format!(", {} not yet connected again", self.under_way)
        };
        format!(
            "open connections: {} kept, {} closed{reasons}{rest}",
            self.kept,
            self.closed.values().sum::<u64>()
        )
    }
}

/// How an engine's clients negotiate TLS, for endpoints that answer them on the engine's behalf. A
/// client that begins with a TLS record needs no entry in `requests`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientTls {
    /// The messages with which a client may ask for encryption, each with the gateway's answer.
    #[serde(default)]
    pub requests: Vec<EncryptionRequest>,
    /// Protocols that clients name in the handshake (ALPN) and expect to be confirmed.
    #[serde(default)]
    pub protocols: Vec<String>,
    /// The bit with which a client announces TLS. Set for engines such as MySQL, whose server sends
    /// the first message and terminates TLS itself.
    #[serde(default)]
    pub flag: Option<TlsFlag>,
}

/// The bit in a client's answer to the server's greeting that says that a TLS handshake follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsFlag {
    /// The index of the byte with the flag, in the client's first message.
    pub offset: usize,
    /// The flag's bit in that byte. If it is set, a TLS handshake follows.
    pub mask: u8,
    /// The length of that message if the bit is set. Without it, the gateway cannot read the login.
    #[serde(default)]
    pub request_bytes: Option<usize>,
}

/// A client's first message that asks for encryption, and its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionRequest {
    /// The bytes with which the client asks for encryption.
    pub message: Vec<u8>,
    /// The bytes that the gateway sends in reply.
    pub answer: Vec<u8>,
    /// Whether the client begins the TLS handshake after the answer. Otherwise the answer is a
    /// refusal, and the client goes on without that encryption or asks for another.
    pub accepted: bool,
}

/// One endpoint: the address that the gateway listens on, and what it does with connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The address on which the gateway accepts clients.
    pub listen: SocketAddress,
    /// Whether connections are forwarded to nodes, held, or closed.
    pub target: RouteTarget,
}

/// What the gateway does with the connections to an endpoint: forward, hold or close them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouteTarget {
    /// New connections go to these nodes round-robin, skipping those that refuse. Sessions to any
    /// other node are closed.
    To(Vec<SocketAddress>),
    /// New connections are accepted and wait, for at most `hold_ms`. Open sessions stay.
    Hold,
    /// New connections wait as with `Hold`, and open sessions are closed.
    HoldAndCut,
    /// New connections are closed at once, and so are open sessions: the cluster is stopped.
    Closed,
}

impl RouteTarget {
    /// Whether the endpoint is paused: new connections are accepted, but wait to be forwarded.
    pub fn is_held(&self) -> bool {
        matches!(self, RouteTarget::Hold | RouteTarget::HoldAndCut)
    }
}

/// The gateway's status report for one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteStatus {
    /// The fencing token (`ClusterRoute::generation`) of the configuration that the gateway
    /// applied.
    pub generation: i64,
    /// The number of open sessions on the read-write endpoint.
    pub read_write_sessions: u64,
    /// The number of open sessions on the read-only endpoint.
    pub read_only_sessions: u64,
    /// The number of connections that wait for a target.
    pub waiting: u64,
    /// The number of connections that were not accepted so far.
    pub refused: u64,
    /// Why a listener could not be opened, and who holds its address. `None` if all are open.
    pub problem: Option<String>,
    /// Whether the read-write endpoint is paused: new connections wait until it routes to a node.
    #[serde(default)]
    pub held: bool,
    /// The addresses at which the gateway listens for this cluster's clients.
    #[serde(default)]
    pub listens: Vec<SocketAddress>,
    /// The number of open sessions by client address. `None` if it is unknown, or if there are too
    /// many addresses.
    #[serde(default)]
    pub peers: Option<BTreeMap<IpAddr, u64>>,
    /// Whether clients may speak TLS. A gateway of an older version does not say, and does not
    /// offer it.
    #[serde(default)]
    pub tls: bool,
    /// Whether plain text is refused. A gateway of an older version does not say, and does not
    /// refuse it.
    #[serde(default)]
    pub require_tls: bool,
    /// The traffic of each node that clients are sent to, by the node's address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub traffic: BTreeMap<String, NodeTraffic>,
}

/// Bytes that a node has received from the clients of one gateway, and has sent to them, since that
/// gateway started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTraffic {
    /// The bytes that the node has received from this gateway's clients.
    pub received: u64,
    /// The bytes that the node has sent to this gateway's clients.
    pub sent: u64,
}

impl ClusterRoute {
    /// The nodes that clients are sent to.
    pub fn targets(&self) -> impl Iterator<Item = &SocketAddress> {
        std::iter::once(&self.read_write).chain(&self.read_only).chain(&self.nodes).flat_map(
            |route| match &route.target {
                RouteTarget::To(nodes) => nodes.as_slice(),
                _ => &[],
            },
        )
    }

    /// All addresses at which the gateway listens for this cluster.
    pub fn listen_addresses(&self) -> Vec<SocketAddress> {
        let pooled =
            self.pooled.iter().flat_map(|pooled| [&pooled.listen, &pooled.pooler_upstream]);
        std::iter::once(&self.read_write)
            .chain(&self.read_only)
            .chain(&self.nodes)
            .map(|route| &route.listen)
            .chain(pooled)
            .chain(self.extra.iter().map(|extra| &extra.listen))
            .cloned()
            .collect()
    }
}

impl RouteStatus {
    /// The number of open sessions that this allow-list would close. `None` if the client addresses
    /// are not known.
    pub fn sessions_closed_by(&self, list: &[AllowEntry]) -> Option<u64> {
        let peers = self.peers.as_ref()?;
        Some(
            peers
                .iter()
                .filter(|(peer, _)| !allows(list, **peer))
                .map(|(_, sessions)| sessions)
                .sum(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_of_several_hosts_are_added_up() {
        let host = |kept, closed: &[&str]| MovedSessions {
            kept,
            closed: closed.iter().map(|why| (why.to_string(), 1)).collect(),
            under_way: 0,
        };
        assert_eq!(host(3, &[]).describe(), "open connections: 3 kept, 0 closed");
        let both = host(3, &["cursors"])
            .merge(MovedSessions { under_way: 1, ..host(2, &["cursors", "LISTEN"]) });
        assert_eq!(
            both.describe(),
            "open connections: 5 kept, 3 closed (LISTEN: 1, cursors: 2), 1 not yet connected again"
        );
    }

    #[test]
    fn a_list_ends_the_sessions_it_does_not_allow() {
        let at = |text: &str| text.parse::<IpAddr>().unwrap();
        let peers = BTreeMap::from([(at("10.0.0.1"), 2), (at("192.0.2.7"), 3)]);
        let status = RouteStatus { peers: Some(peers), ..RouteStatus::default() };
        let list = [AllowEntry::parse("10.0.0.0/8", "", 0).unwrap()];
        assert_eq!(
            (status.sessions_closed_by(&list), status.sessions_closed_by(&[])),
            (Some(3), Some(0))
        );
        assert_eq!(RouteStatus::default().sessions_closed_by(&list), None, "not known is not none");
    }
}
