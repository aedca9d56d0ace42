//! The RPC contract between control plane and agent: typed requests ("verbs") over gRPC, each with
//! progress and one final result.
//!
//! The control plane calls [`AgentClient::perform`]; an agent implements [`VerbHandler`] and is
//! served by [`serve`]. Inside `mainstay up` both are in one process but still use a Unix socket,
//! so that there is only one code path to test.

mod client;
mod erased;
mod message;
mod server;
#[cfg(test)]
mod tests;
pub mod verbs;

pub use client::{AgentClient, ChunkStream, Dialer, SharedClaim, channel};
pub use erased::{ErasedVerb, PendingReply, ProgressCallback, ignore_progress};
pub use server::{
    CallStreams, IncomingCall, OutputReceiver, VerbHandler, serve, serve_connections,
};
pub use verbs::Verb;

/// The protocol version. It grows when hosts get verbs or behaviour that older hosts lack. See
/// [`verbs::min_protocol`].
pub const PROTOCOL_VERSION: u32 = 7;
/// The protocol of version 0.4.0. Older hosts are refused.
pub const OLDEST_PROTOCOL: u32 = 6;

/// A connection to another host.
pub trait PeerStream: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin {}

impl<T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin> PeerStream for T {}

/// Between hosts, each side sends a keep-alive ping this often, and ends all calls if no answer
/// comes within `PING_TIMEOUT`.
const PING_INTERVAL: std::time::Duration = std::time::Duration::from_secs(3);
const PING_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// The HTTP/2 flow-control window of a connection between hosts. Each call has its own window of
/// one or two megabytes. With the default size, one call can fill the connection's window, so a
/// backup that waits for its storage would block all other calls.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// The largest message that either side accepts. Log tails are the largest; bulk data is sent in
/// chunks.
const MAX_MESSAGE_BYTES: usize = 8 * 1024 * 1024;
