//! Moving open client sessions to the new primary in a planned promotion.
//!
//! The gateway passes all bytes of a session through a [`SessionTracker`]. When sessions are
//! paused, the gateway holds the client as soon as its session is idle, calls `save_state` on the
//! old primary, and later `restore_state` on the new one. No statement of the client is ever sent
//! twice, and any failure ends the session.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::route::PasswordVerifiers;
use tokio::io::{AsyncRead, AsyncWrite};

/// An engine's support for moving open client sessions to the new primary in a switchover.
#[async_trait]
pub trait SessionHandover: Send + Sync {
    /// Returns the factory for one cluster's session trackers. State that they share stays within
    /// that cluster.
    fn tracker_factory(&self) -> TrackerFactory;

    /// Reads the password verifiers (hashes) from the running primary, with which the gateway
    /// repeats a client's login on the new primary. They alone must not allow a login.
    async fn verifiers(&self, _node: &Node) -> Result<PasswordVerifiers> {
        Ok(PasswordVerifiers::new())
    }
}

/// Creates the session tracker for a new client, before the client has sent anything.
pub type TrackerFactory = Box<dyn Fn() -> Box<dyn SessionTracker> + Send + Sync>;

/// Why a client session cannot move to another node, as a noun: `temporary tables`.
pub type PinReason = &'static str;

/// A session cannot move because its tracker did not understand the traffic.
pub const UNKNOWN_PROTOCOL: PinReason = "unknown protocol";
/// A session cannot move because the old or the new node did not answer.
pub const NO_ANSWER: PinReason = "no answer from the node";
/// A session cannot move because its login cannot be repeated on the new node.
pub const LOGIN_REFUSED: PinReason = "login no longer valid";

/// Whether a session can move to another node now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionMobility {
    /// In a login, a statement or a transaction. The session can move when that has ended.
    Busy,
    /// Idle: the session can move now.
    Idle,
    /// Tied to its node by this obstacle, so a pause does not wait for the session.
    Pinned(PinReason),
}

/// A two-way async byte stream, such as a connection to a node.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

/// Tracks the protocol state of one client session, so that it can be recreated on another node.
#[async_trait]
pub trait SessionTracker: Send {
    /// Called when the session has connected to a node. `epoch` grows whenever the primary may have
    /// become another process, even without a promotion, so that older cursors can be recognized.
    fn connected(&mut self, _epoch: u64) {}

    /// Inspects, and may rewrite, bytes from the client, and returns how many to forward now. That
    /// is all of them, unless the session is being paused for a switchover (`is_pausing`). The rest
    /// is passed in again.
    fn client_sent(&mut self, bytes: &mut [u8], is_pausing: bool) -> usize;

    /// Inspects bytes that the node sent to the client, to track the protocol state.
    fn node_sent(&mut self, bytes: &[u8]);

    /// Whether the session can move to another node now, later or not at all.
    fn mobility(&self) -> SessionMobility;

    /// Reads the session's state from the old primary in a switchover, for `restore_state` on the
    /// new one. Called only while the session is `Idle`.
    async fn save_state(
        &mut self,
        _node: &mut dyn Duplex,
        _verifiers: &PasswordVerifiers,
    ) -> Result<(), PinReason> {
        Ok(())
    }

    /// Recreates the session on a new connection, unnoticed by the client.
    async fn restore_state(&mut self, node: &mut dyn Duplex) -> Result<(), PinReason>;
}
