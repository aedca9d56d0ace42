//! Smaller things that only some engines can do.

use crate::{
    Result,
    gate::Gate,
    node::Node,
    progress::Progress,
    storage::{Known, Source},
};
use async_trait::async_trait;
use mainstay_model::{ClusterName, ErrorCode, Secret, backup::Facts, credentials::Credentials, engine::Extension};
use std::{sync::Arc, time::Duration};

/// What can be added to an engine, in a database of a running primary: the cluster's own, unless `database` names another.
#[async_trait]
pub trait Extensions: Send + Sync {
    /// Those that are safe for the cluster's owner, whether this machine has them or not.
    async fn list(&self, node: &Node, database: Option<&str>) -> Result<Vec<Extension>>;
    /// Makes it be there. One that is there already is left alone.
    async fn create(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()>;
    /// Makes it not be there.
    async fn remove(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()>;
}

/// An engine whose nodes speak TLS with clients themselves: the server greets first, so the endpoint cannot answer in its place.
#[async_trait]
pub trait Certificates: Send + Sync {
    /// `pem` is a chain and its key, which no backup may contain. The node shows it to new clients from now on, also after a
    /// restart, and open sessions stay. After an error, call it with another certificate: the same one may count as loaded.
    async fn install(&self, node: &Node, pem: &Secret) -> Result<()>;
}

/// AssertionQueries of a user's own about the data of a running node, served or isolated.
#[async_trait]
pub trait AssertionQueries: Send + Sync {
    /// What a question is here, for people: `one SELECT, with or without WITH`.
    fn form(&self) -> &'static str;

    /// The answer as text: rows one a line, columns apart by a tab, nothing for what is null; at most
    /// [`ANSWER_BYTES`]. Asked as the cluster's user, with what that user may see, and in a way that
    /// changes nothing. The engine itself gives up after `within`, whatever becomes of us. That what is asked
    /// about is not in the data is an error of the code [`NOT_THERE`], that the data is damaged one of the kind
    /// `Integrity`. Every other error says nothing about the data.
    async fn ask(&self, node: &Node, question: &str, within: Duration) -> Result<String>;

    /// Whether a backup with these facts is meant to have what the question is about.
    fn applies_to(&self, _question: &str, _backup: &Facts) -> bool {
        true
    }
}

/// What a question is about is not there: no such table, say, or a value of another kind.
pub const NOT_THERE: ErrorCode = ErrorCode::NotThere;

/// A longer answer is refused: assertions are about a value, not about all the data.
pub const ANSWER_BYTES: usize = 64 << 10;

/// Captures that read only what changed since an earlier one. The result is a backup like any other:
/// nothing but the storage's own pieces is shared with the earlier one.
#[async_trait]
pub trait Incremental: Send + Sync {
    /// Files of the earlier snapshot whose content the engine needs, as they were captured.
    fn lists(&self) -> &'static [&'static str];

    /// [`Backups::capture`](crate::engine::Backups::capture) (with a gate, [`Consistency::capture_at`]), where `known` may be built on.
    /// The engine looks for itself whether it may: whatever does not fit costs a full read.
    async fn capture_on(&self, node: &Node, known: Arc<Known>, gate: Option<Arc<dyn Gate>>, progress: &Progress)
    -> Result<Box<dyn Source>>;
}

/// What a member of a group can do beside being captured: have its point decided together with others'.
#[async_trait]
pub trait Consistency: Send + Sync {
    /// Whether a hold waits for transactions under way. Those that do are held first, so that a
    /// client in the middle of one can still finish it with the others.
    fn waits_for_transactions(&self) -> bool;

    /// From when this returns until the hold is released or dropped, or `at_most` is over, the running
    /// primary `node` acknowledges no write; writers wait and get no error. The engine itself ends the
    /// hold when its time is over or the session that asked for it is gone: nobody else may be alive.
    async fn hold(&self, node: &Node, at_most: Duration) -> Result<Box<dyn Held>>;

    /// [`Backups::capture`](crate::engine::Backups::capture), with its point decided between `gate.pass()` and `gate.passed()`.
    async fn capture_at(&self, node: &Node, gate: Arc<dyn Gate>, progress: &Progress) -> Result<Box<dyn Source>>;
}

/// A hold on writes. One that is dropped ends by itself, at the latest when its time is over.
#[async_trait]
pub trait Held: Send {
    /// An error unless no write was acknowledged since the hold began.
    async fn confirm(&mut self) -> Result<()>;
    /// Writers go on.
    async fn release(self: Box<Self>) -> Result<()>;
}

/// The accounts of a cluster.
#[async_trait]
pub trait AccountKeeper: Send + Sync {
    /// The user and database a new cluster of that name gets.
    fn credentials_for(&self, cluster: &ClusterName, password: Secret) -> Credentials;
    /// Makes the plan's accounts exist with these passwords and privileges, on a running primary
    /// (and on replicas for engines that do not replicate accounts). Existing sessions stay.
    async fn ensure(&self, node: &Node) -> Result<()>;
    /// Ends the sessions of all clients of the running node, and refuses new ones until [`Self::ensure`] or the next
    /// start. Mainstay and the cluster's other nodes are no clients.
    async fn refuse_clients(&self, node: &Node) -> Result<()>;
}
