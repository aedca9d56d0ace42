//! Connections of clients to the endpoints of a cluster, as the gateways see them.

use crate::{Time, cluster::SocketAddress, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use utoipa::ToSchema;

/// Which endpoint of a cluster a client connects to: `read_write`, `read_only`, `pooled`, `node`
/// (the endpoint of one node) or `extra` (the endpoint for the engine's second protocol).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EndpointKind {
    ReadWrite,
    ReadOnly,
    Pooled,
    Node,
    Extra,
}

/// What the endpoint did with a connection: `accepted` (passed on to the database, which checks the
/// login), `not_allowed` (the address is not in the allow-list), `tls_required` (the client used
/// plain text), `handshake_failed` (of TLS), `unavailable` (the cluster is stopped, or no node took
/// the connection in time) or `too_many_connections` (on that host).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConnectionOutcome {
    Accepted,
    NotAllowed,
    TlsRequired,
    HandshakeFailed,
    Unavailable,
    TooManyConnections,
}

/// Where a session of a database node comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionClient {
    /// IP address of the client. `null` for a session of the connection pooler, which serves
    /// several clients in turn.
    #[schema(value_type = Option<String>)]
    pub address: Option<IpAddr>,
    /// Whether the client uses TLS. `null` for a session of the connection pooler.
    pub tls: Option<bool>,
    /// The endpoint that the client connected to.
    #[schema(value_type = EndpointKind)]
    pub endpoint: OpenEnum<EndpointKind>,
    /// Name of the host of that endpoint.
    pub host: String,
}

/// The report of one gateway (a host's proxy for client endpoints) on a cluster's connections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionReport {
    /// Whether the gateway has a certificate to show to clients.
    pub has_certificate: bool,
    /// The client connections that are open now.
    pub open: Vec<OpenConnection>,
    /// The recent connection attempts, accepted or refused, grouped by hour.
    pub log: Vec<LoggedConnections>,
    /// The connections that other hosts have forwarded to this host's nodes, through TLS tunnels.
    pub tunnels: Vec<TunnelEnd>,
    /// The recent logins, and the last one of each user. `None` if the gateway does not record the
    /// logins of this cluster.
    #[serde(default)]
    pub logins: Option<Vec<LoggedLogins>>,
}

/// A connection to a cluster's endpoint that a gateway is forwarding now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenConnection {
    /// The client's address. `None` for the pooler's own connections to the primary; `tls` is then
    /// `None` too.
    pub client: Option<IpAddr>,
    /// Whether the client uses TLS. `None` for the pooler's own connections.
    pub tls: Option<bool>,
    /// The endpoint that the client connected to.
    pub endpoint: EndpointKind,
    /// The address of the node that the connection is forwarded to.
    pub node: SocketAddress,
    /// How the gateway reaches that node: directly, or through a tunnel to another host.
    pub link: NodeLink,
}

/// How a gateway reaches the node of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeLink {
    /// The node is on the gateway's host, and sees this address as the client's address.
    Local(SocketAddr),
    /// The node is on another host, and is reached through this tunnel.
    Tunnel(TunnelId),
}

/// Identifies a tunnel between two gateways. Both ends derive the same ID from their TLS session.
pub type TunnelId = [u8; 16];

/// The receiving end of a TLS tunnel, through which another host forwards a connection to a node on
/// this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelEnd {
    /// The tunnel's ID. Both hosts have the same, which links this end to the client's connection.
    pub id: TunnelId,
    /// The address of the node that the tunnel's connection goes to.
    pub node: SocketAddr,
    /// The address that the node sees as the client's address.
    pub from: SocketAddr,
}

/// An entry of the connection log: all connections within one hour that differ only in their time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedConnections {
    /// The client address, endpoint, use of TLS and outcome that these connections share.
    pub attempt: ConnectionAttempt,
    /// The time of the first of these connections.
    pub first_at: Time,
    /// The time of the last of these connections.
    pub last_at: Time,
    /// The number of connections in this entry.
    pub count: u64,
}

/// An entry of the log of logins: all logins within one hour that differ only in their time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedLogins {
    /// The name that the server has accepted. `None` if the gateway could not read the login, so
    /// that its success is unknown too.
    pub user: Option<String>,
    /// The client's IP address.
    pub address: IpAddr,
    /// The endpoint that the client connected to.
    pub endpoint: EndpointKind,
    /// The time of the first of these logins.
    pub first_at: Time,
    /// The time of the last of these logins.
    pub last_at: Time,
    /// The number of logins in this entry.
    pub count: u64,
}

/// A client's attempt to connect to an endpoint, as the gateway logs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectionAttempt {
    /// The client's IP address.
    pub address: IpAddr,
    /// The endpoint that the client connected to.
    pub endpoint: EndpointKind,
    /// Whether the client used TLS. `None` if it was refused before it had sent anything.
    pub tls: Option<bool>,
    /// Whether the gateway accepted the connection, or why it did not.
    pub outcome: ConnectionOutcome,
}

/// An address from which clients connect without TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlainTextClient {
    /// IP address of the clients.
    #[schema(value_type = String)]
    pub address: IpAddr,
    /// Number of its connections without TLS that are open now.
    pub open: u64,
    /// When its last connection without TLS was accepted. `null` if that was more than 7 days ago,
    /// or is no longer in the log.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_at: Option<Time>,
}
