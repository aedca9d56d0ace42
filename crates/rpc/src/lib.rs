//! The agent's contract: typed verbs, carried by gRPC, with progress and one end.
//!
//! The control plane calls [`Agent::perform`]; an agent implements [`Performer`] and is served by
//! [`serve`]. Inside `mainstay up` both are in one process and still speak through a Unix socket, so
//! that there is one path, and it is the tested one.

mod client;
mod message;
mod server;
#[cfg(test)]
mod tests;
pub mod verbs;

pub use client::{Agent, Chunks, Dial, SharedClaim, channel};
pub use server::{Call, Heard, Out, Performer, serve, serve_connections};
pub use verbs::Verb;

/// Grows when hosts get verbs or behaviour that the control plane must not expect of older ones. See [`verbs::since`].
pub const PROTOCOL: u32 = 5;

/// A connection to another host.
pub trait Io: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin {}

impl<T: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin> Io for T {}

/// Between hosts, each side asks for a sign of life this often, and ends all calls if none comes within `SILENCE`.
const PING: std::time::Duration = std::time::Duration::from_secs(3);
const SILENCE: std::time::Duration = std::time::Duration::from_secs(15);

/// How much all calls on a connection between hosts may have sent that was not read yet. Each call has a limit of its own, of one or two
/// megabytes. By default one call can use up the connection's, so a backup that waits for its storage would stop all others.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// Largest message either side takes. Log tails are the largest; bulk bytes come in chunks.
const MAX_MESSAGE: usize = 8 * 1024 * 1024;
