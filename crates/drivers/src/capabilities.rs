//! Small optional capabilities of engines.

use crate::{
    Result,
    gate::CaptureGate,
    node::Node,
    progress::Progress,
    storage::{BaseBackup, SnapshotSource},
};
use async_trait::async_trait;
use mainstay_model::{
    ClusterName, ErrorCode, Secret, backup::BackupMetadata, credentials::Credentials,
    engine::Extension,
};
use std::{sync::Arc, time::Duration};

/// Manages extensions on a running primary. A `database` of `None` is the cluster's own database.
#[async_trait]
pub trait Extensions: Send + Sync {
    /// Lists the extensions that are safe for the cluster's owner, including those that this host
    /// has not installed.
    async fn list(&self, node: &Node, database: Option<&str>) -> Result<Vec<Extension>>;
    /// Creates the extension unless it exists.
    async fn create(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()>;
    /// Like [`Self::create`], but the extension ends up in `schema`, also if it exists in another.
    async fn create_in_schema(
        &self,
        node: &Node,
        database: Option<&str>,
        name: &str,
        schema: &str,
    ) -> Result<()>;
    /// Drops the extension if it exists.
    async fn remove(&self, node: &Node, database: Option<&str>, name: &str) -> Result<()>;
    /// Updates the extensions of all databases of a primary to the versions of its build. Returns a
    /// warning for each one that keeps its version.
    async fn update_all(&self, _node: &Node) -> Result<Vec<String>> {
        Ok(vec![])
    }
}

/// For engines whose nodes terminate TLS themselves: the server sends the first message, so the
/// endpoint cannot do the handshake.
#[async_trait]
pub trait NodeCertificates: Send + Sync {
    /// Installs `pem`, a certificate chain and its private key, which no backup may contain. New
    /// connections get it, also after a restart, and open sessions stay. After an error, retry with
    /// another certificate: the same one may count as loaded.
    async fn install(&self, node: &Node, pem: &Secret) -> Result<()>;
}

/// Runs assertions, a user's read-only queries that check the data, on a live node or on the
/// temporary instance of a restore.
#[async_trait]
pub trait AssertionQueries: Send + Sync {
    /// Tells users which queries they may write to check their data, such as
    /// `one SELECT, with or without WITH`.
    fn syntax(&self) -> &'static str;

    /// Runs a user's query that checks the data: read-only, and as the cluster's user. Returns one
    /// row per line with tab-separated columns and null as empty text, at most
    /// [`MAX_RESULT_BYTES`]. The server itself enforces the `timeout`, even if the agent dies. A
    /// missing table or key is an error with the code [`NOT_THERE`], and damaged data one of the
    /// kind `Integrity`. Other errors say nothing about the data.
    async fn run_query(&self, node: &Node, query: &str, timeout: Duration) -> Result<String>;

    /// Whether the backup should contain the data that a user's check query reads. `false`, for
    /// example, for a query about messages and a backup that has only definitions.
    fn applies_to(&self, _query: &str, _backup: &BackupMetadata) -> bool {
        true
    }
}

/// The error code for a query whose data does not exist, such as a missing table or a value of
/// another type.
pub const NOT_THERE: ErrorCode = ErrorCode::NotThere;

/// The size limit for the result of a user's query that checks the data (an assertion). Larger
/// results are refused: such a query checks a value, not all the data.
pub const MAX_RESULT_BYTES: usize = 64 << 10;

/// Incremental backups, which read only what changed since a base backup. The result is still a
/// full, independent backup: it shares only the storage's deduplicated chunks with the base.
#[async_trait]
pub trait IncrementalBackups: Send + Sync {
    /// The paths of the base backup's files whose content the engine needs, such as its manifest.
    fn manifest_paths(&self) -> &'static [&'static str];

    /// Starts a backup like [`Backups::capture`](crate::engine::Backups::capture), but reads only
    /// what changed since `base`. The engine checks whether it can use the base, and otherwise
    /// reads in full. `gate` is set in a backup of several clusters at one point in time, as in
    /// [`WriteBarrier::capture_at_gate`].
    async fn capture_incremental(
        &self,
        node: &Node,
        base: Arc<BaseBackup>,
        gate: Option<Arc<dyn CaptureGate>>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>>;
}

/// A write barrier, which lets the clusters of a group be backed up at one consistent point.
#[async_trait]
pub trait WriteBarrier: Send + Sync {
    /// Whether `hold_writes` waits for open transactions. When several clusters are backed up
    /// together, such engines are blocked first, so that a client in the middle of a transaction
    /// can still finish its work on the other clusters.
    fn waits_for_transactions(&self) -> bool;

    /// Blocks writes: the running primary `node` acknowledges none until the hold is released or
    /// dropped, or `timeout` has passed. Writers wait and get no error. The server itself ends the
    /// hold on timeout or when the holding session closes, as the agent may have died.
    async fn hold_writes(&self, node: &Node, timeout: Duration) -> Result<Box<dyn WriteHold>>;

    /// Starts a backup like [`Backups::capture`](crate::engine::Backups::capture), at the same
    /// point in time as the backups of other clusters. It fixes that point between
    /// `gate.wait_until_open()` and `gate.report_point_fixed()`.
    async fn capture_at_gate(
        &self,
        node: &Node,
        gate: Arc<dyn CaptureGate>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>>;
}

/// An active hold on writes. If it is dropped, it ends by itself, at the latest at its timeout.
#[async_trait]
pub trait WriteHold: Send {
    /// Confirms that writes are still blocked. Fails if the server may have acknowledged one since
    /// `hold_writes` returned.
    async fn confirm(&mut self) -> Result<()>;
    /// Ends the hold, so that writes continue.
    async fn release(self: Box<Self>) -> Result<()>;
}

/// Manages the database accounts of a cluster.
#[async_trait]
pub trait AccountManager: Send + Sync {
    /// Returns the user and database names for a new cluster with this name.
    fn credentials_for(&self, cluster: &ClusterName, password: Secret) -> Credentials;
    /// Creates or updates the database accounts in `node.plan`, with their passwords and
    /// privileges, on a running primary (and on replicas, for engines that do not replicate
    /// accounts). Open sessions stay.
    async fn ensure(&self, node: &Node) -> Result<()>;
    /// Ends all client sessions of the running node, and refuses new ones until [`Self::ensure`] or
    /// the next start. Mainstay and the cluster's other nodes can still connect.
    async fn refuse_clients(&self, node: &Node) -> Result<()>;
}
