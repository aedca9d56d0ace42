//! The protocol of the control socket: requests and replies, each one line of JSON.
//!
//! The gateway outlives upgrades, so an agent may be newer than the running gateway. Every line
//! therefore carries a version, and unknown fields are ignored.

use crate::system::process::ProgramId;
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result,
    fleet::TunnelConfig,
    gateway::DrainingGateway,
    leader::LeaseGate,
    route::{CertificatesByNode, ClusterRoute, PasswordVerifiers},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::net::SocketAddr;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The version of the messages' format. Both sides must have the same one.
pub(crate) const VERSION: u32 = 1;
/// The reply to a ping. It is kept for agents of 0.4.0, which take a gateway with a lower number
/// for outdated.
pub(crate) const REVISION: u32 = 2;
/// A full allow-list with long notes is about 1 MiB.
pub(crate) const MAX_REQUEST_BYTES: u64 = 4 << 20;
/// This fits the statuses of tens of thousands of clusters.
pub(crate) const MAX_REPLY_BYTES: u64 = 32 << 20;

/// A request to the gateway. The methods of [`Client`](super::client::Client) describe what each
/// one does.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    Set(Box<ClusterRoute>),
    Remove(ClusterId),
    SetTunnels(TunnelConfig),
    SetGates(NodeId, Vec<LeaseGate>),
    SetNodeCertificates(ClusterId, CertificatesByNode),
    PauseSessions {
        cluster: ClusterId,
        verifiers: PasswordVerifiers,
        within_ms: u64,
    },
    TakeClosedCount(SocketAddr),
    MovedSessions(ClusterId),
    Connections(ClusterId),
    Status,
    Ping,
    Describe,
    EndDraining,
    EndDrainingOf {
        cluster: ClusterId,
        nodes: Vec<SocketAddr>,
    },
    /// Sent by a gateway that wants to replace this one. The connection then carries the hand-over.
    HandOver,
    /// Sent by the serving gateway to a draining one, which replies with the change as it parsed
    /// it.
    Mirror(RoutingChange),
}

/// The calls that decide which connections may stay open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RoutingChange {
    Set(Box<ClusterRoute>),
    Remove(ClusterId),
    SetTunnels(TunnelConfig),
    SetGates(NodeId, Vec<LeaseGate>),
}

/// A gateway's description of its own process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Description {
    pub pid: i32,
    pub program: Option<ProgramId>,
    pub connections: u64,
    /// The oldest comes first.
    pub draining: Vec<DrainingGateway>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ControlResult {
    Ok(serde_json::Value),
    Error(Error),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Message<T> {
    version: u32,
    body: T,
}

pub(crate) async fn send<T: Serialize>(
    writer: &mut (impl AsyncWrite + Unpin),
    body: T,
) -> Result<()> {
    let mut line =
        serde_json::to_vec(&Message { version: VERSION, body }).map_err(Error::internal)?;
    line.push(b'\n');
    writer.write_all(&line).await?;
    Ok(())
}

/// Reads the next message. Returns `None` if the other side has closed the connection.
pub(crate) async fn receive<T: DeserializeOwned>(
    reader: &mut (impl AsyncBufRead + Unpin),
    limit: u64,
) -> Result<Option<T>> {
    let mut line = Vec::new();
    let read = reader.take(limit).read_until(b'\n', &mut line).await?;
    if read == 0 {
        return Ok(None);
    }
    if line.last() != Some(&b'\n') {
        return Err(Error::malformed(format!(
            "a message to the gateway must be one complete line of at most {limit} bytes"
        )));
    }
    // Check the version first, because the body of another version may not parse.
    let unreadable =
        |e: serde_json::Error| Error::malformed(format!("not a valid message to the gateway: {e}"));
    let message: Message<serde_json::Value> = serde_json::from_slice(&line).map_err(unreadable)?;
    if message.version != VERSION {
        let mismatch = format!(
            "this side uses version {VERSION} of the gateway's protocol, the other side {}",
            message.version
        );
        return Err(Error::failed(
            ErrorCode::GatewayVersion,
            mismatch + "; restart the gateway with the newer version",
        ));
    }
    serde_json::from_value(message.body).map(Some).map_err(unreadable)
}
