//! Client sessions that continue on another node after a planned promotion.
//!
//! The gateway shows a [`Follower`] all bytes of a session. When sessions are paused, it holds the client at the next point
//! at which nothing is under way, lets the follower leave the old primary, and later lets it arrive at the new one. No
//! statement of the client is ever sent twice, and whatever goes wrong ends the session.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::route::Verifiers;
use tokio::io::{AsyncRead, AsyncWrite};

#[async_trait]
pub trait Sessions: Send + Sync {
    /// For the sessions of one cluster. What they learn from each other stays within it.
    fn followers(&self) -> Followers;

    /// What followers need of the running primary to repeat a login. It must not be enough to log in.
    async fn verifiers(&self, _node: &Node) -> Result<Verifiers> {
        Ok(Verifiers::new())
    }
}

/// Makes the follower of a client that has not sent anything yet.
pub type Followers = Box<dyn Fn() -> Box<dyn Follower> + Send + Sync>;

/// Why a session cannot move, as a noun: `temporary tables`.
pub type Obstacle = &'static str;

pub const UNKNOWN_PROTOCOL: Obstacle = "unknown protocol";
pub const NO_ANSWER: Obstacle = "no answer from the node";
pub const LOGIN_REFUSED: Obstacle = "login no longer valid";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// In a login, a statement or a transaction: worth waiting for.
    Busy,
    AtRest,
    /// Not worth waiting for.
    Bound(Obstacle),
}

pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

#[async_trait]
pub trait Follower: Send {
    /// The session is connected to a node. `epoch` grows whenever the cluster's primary may have become another process, also without
    /// a promotion.
    fn connected(&mut self, _epoch: u64) {}

    /// How many of these bytes go to the node now; the rest is shown again. That is all of them unless `is_pausing`.
    fn client_sent(&mut self, bytes: &mut [u8], is_pausing: bool) -> usize;

    fn node_sent(&mut self, bytes: &[u8]);

    fn standing(&self) -> Standing;

    /// At rest only: takes from the old primary what the session needs on the new one.
    async fn leave(&mut self, _node: &mut dyn Duplex, _verifiers: &Verifiers) -> Result<(), Obstacle> {
        Ok(())
    }

    /// Makes a new connection what the old one was. The client hears nothing of it.
    async fn arrive(&mut self, node: &mut dyn Duplex) -> Result<(), Obstacle>;
}
