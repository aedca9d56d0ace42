//! Migration of data from an external database, or from a dump of one.
//!
//! The target is an empty database of a running primary, and refuses clients. The engine copies
//! with its own tools. The caller decides the order of the steps, and rolls back by calling their
//! inverses.

pub use crate::node::MigrationOptions;
use crate::{Result, node::Node, progress::Progress};
use async_trait::async_trait;
use mainstay_model::{
    Secret,
    migration::{MigrationCheck, SourceTls},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, path::Path};

/// The external database that a migration imports, and the login for it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SourceDatabase {
    /// The host name as the user typed it. The server's certificate must be for this name.
    pub host: String,
    /// The address that `host` resolved to when it was checked. No other address is connected to.
    pub address: IpAddr,
    /// The TCP port of the external server.
    pub port: u16,
    /// The name of the database to import from the external server.
    pub database: String,
    /// The user name for the login at the external server.
    pub user: String,
    /// The password of `user` at the external server.
    pub password: Secret,
    /// The TLS mode for connections to the source.
    pub tls: SourceTls,
    /// PEM certificates to trust in place of the system's.
    pub ca: Option<String>,
    /// How many bytes of WAL the source may retain only for this migration. `None` is the engine's
    /// own limit.
    #[serde(default)]
    pub max_retained: Option<u64>,
    /// The query of the source's URL, which holds no secrets. It is empty unless the engine's
    /// profile takes options. Such an engine refuses unknown keys in [`Migrator::check`]. A key
    /// that ends with `_port` names another port at `address`, and is checked like `port`.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

/// What a migration reads.
#[derive(Clone, Copy)]
pub enum MigrationInput<'a> {
    /// A database that runs elsewhere.
    Source(&'a SourceDatabase),
    /// An uploaded dump, which only the agent can read.
    Dump(&'a Path),
}

/// The result of checking source and target before a migration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MigrationPreflight {
    /// The result of each check. A failed one is an obstacle to the migration.
    pub checks: Vec<MigrationCheck>,
    /// The size of the source database; 0 if it is unknown.
    pub bytes: u64,
    /// The number of tables in the source; 0 if it is unknown.
    pub tables: u64,
    /// The source's state before the migration, such as whether it was read-only.
    /// [`Migrator::allow_writes`] and [`LiveMigration`] need it to put that state back. Opaque to
    /// the caller.
    #[serde(rename = "before")]
    pub source_state: Option<String>,
    /// Whether a live migration is possible: the target can replicate from the source while that
    /// takes writes.
    #[serde(rename = "is_live")]
    pub supports_live: bool,
    /// Whether the migration takes data out of the source, with [`Migrator::drain_source`].
    #[serde(default)]
    pub drains_source: bool,
}

/// The contents of the target after a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigratedData {
    /// The number of tables in the target.
    pub tables: u64,
    /// The number of rows or keys in the target; `None` if they were not counted.
    #[serde(default)]
    pub rows: Option<u64>,
    /// What the source has and the target lacks, such as a grant; a sentence each.
    #[serde(default)]
    pub notes: Vec<String>,
}

/// The result of finding that a replicating target matched its source at one position of the
/// source's WAL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveVerification {
    /// The tables and rows that the target had at the comparison.
    pub arrived: MigratedData,
    /// An opaque marker of the source's state at the comparison. [`LiveMigration::cut_over`] uses
    /// it to detect later changes that replication does not carry.
    pub mark: String,
}

/// The result of finding that source and target have the same rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationComparison {
    /// The tables and rows that the target had at the comparison.
    #[serde(flatten)]
    pub arrived: MigratedData,
    /// The command that a user runs at the source to allow writes there again. It is empty if the
    /// source was not made read-only.
    pub to_allow_writes: String,
}

/// Imports an external database (the source), or a dump of one, into a cluster (the target).
#[async_trait]
pub trait Migrator: AllowSourceWrites + Send + Sync {
    /// Checks source and target, and changes nothing. An obstacle is a failed check, not an error.
    /// Without a source, as for a dump, only the target is checked.
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight>;

    /// Checks that an uploaded dump is a kind of file that [`Self::load_dump`] reads. Changes
    /// nothing. An obstacle is a failed check, not an error.
    async fn check_dump(&self, _node: &Node, _dump: &Path) -> Result<Vec<MigrationCheck>> {
        Ok(vec![])
    }

    /// Makes the source read-only, also after a restart, and ends its clients' sessions. Returns a
    /// marker for [`Self::compare`]. An engine that cannot do that only returns the marker,
    /// implements [`SourceStaysWritable`], and says so in the `source_effect` of its profile.
    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String>;

    /// Copies the source's data to the target, replacing the leftovers of an earlier call. Returns
    /// one sentence for each thing that was left out.
    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>>;

    /// Loads a dump that the engine's own tools made, compressed or not, into the target. Otherwise
    /// like `copy`.
    async fn load_dump(&self, node: &Node, dump: &Path, progress: &Progress)
    -> Result<Vec<String>>;

    /// Counts the target's contents after [`Self::load_dump`].
    async fn count_target(&self, node: &Node) -> Result<MigratedData>;

    /// Deletes all data in the target's database, and the roles that this migration created.
    async fn clear_target(&self, node: &Node) -> Result<()>;

    /// Compares a migration's source and target. Fails if the content of a table differs, or if the
    /// source was written to since `stop_writes` or `cut_over` returned `mark`. `quickly` shortens
    /// the comparison in a cutover, when applications wait and [`LiveMigration::verify`] has just
    /// compared the content.
    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        quickly: bool,
    ) -> Result<MigratedData>;

    /// Moves the data that cannot be copied, such as messages, from the source to the target.
    /// Called after [`Self::compare`] if [`MigrationPreflight::drains_source`] is set, and again
    /// after a failure. The target is never cleared afterwards, as it has the only copy. `mark` is
    /// from [`Self::stop_writes`].
    async fn drain_source(
        &self,
        _node: &Node,
        _source: &SourceDatabase,
        _mark: &str,
        _progress: &Progress,
    ) -> Result<MigratedData> {
        Err(crate::Error::internal("this engine takes no data out of a source"))
    }

    /// The engine's support for migrating while the source takes writes; `None` if it has none.
    fn live(&self) -> Option<&dyn LiveMigration> {
        None
    }

    /// The engine's support for trying definitions in a scratch server; `None` if it has none.
    fn trial(&self) -> Option<&dyn DefinitionTrial> {
        None
    }

    /// Whether the cluster can serve its other databases during a migration into
    /// [`MigrationOptions::database`]. The engine then keeps clients out of that one until
    /// [`Self::open_target`], and no client gains a right meanwhile.
    fn keeps_serving(&self) -> bool {
        false
    }

    /// Whether the data goes into a database with the name of the source's, and not into the
    /// cluster's own, if [`MigrationOptions::database`] is not set.
    fn keeps_database_name(&self) -> bool {
        false
    }

    /// The logins that the migration created because of [`MigrationOptions::with_roles`]. They
    /// cannot log in yet: the caller makes them database users that keep their own grants, with new
    /// passwords. Repeatable, also after [`Self::open_target`].
    async fn imported_logins(&self, _node: &Node) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// Unlocks the target's database and starts its scheduled jobs. Called after the point of no
    /// return and after [`LiveMigration::detach`], just before clients are let in. Repeatable.
    async fn open_target(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
}

/// Finds out before a migration whether the target accepts the source's definitions.
#[async_trait]
pub trait DefinitionTrial: Send + Sync {
    /// Loads the definitions, without rows, into `scratch`. That is a new, empty, running server
    /// with the version, settings, locale, accounts and `migration` of `node`. It is isolated, so
    /// it has only a socket and no network, and the caller removes it. Changes neither the source
    /// nor the data of `node`. Obstacles are failed checks, and all are returned at once.
    async fn try_definitions(
        &self,
        node: &Node,
        scratch: &Node,
        input: MigrationInput<'_>,
        progress: &Progress,
    ) -> Result<Vec<MigrationCheck>>;
}

/// The inverse of [`Migrator::stop_writes`]. It has no default methods, because an engine that
/// forgot one would leave its source read-only.
#[async_trait]
pub trait AllowSourceWrites {
    /// Makes the source writable again after [`Migrator::stop_writes`]. `before` is
    /// [`MigrationPreflight::source_state`].
    async fn allow_writes(
        &self,
        node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> Result<()>;

    /// Returns the command with which a user does `allow_writes` by hand at the source. It is empty
    /// if the source is not made read-only.
    fn allow_writes_command(
        &self,
        node: &Node,
        source: &SourceDatabase,
        before: Option<&str>,
    ) -> String;
}

/// An engine whose [`Migrator::stop_writes`] changes nothing at the source, so that there is
/// nothing to undo.
pub trait SourceStaysWritable: Sync {}

#[async_trait]
impl<T: SourceStaysWritable> AllowSourceWrites for T {
    async fn allow_writes(&self, _: &Node, _: &SourceDatabase, _: Option<&str>) -> Result<()> {
        Ok(())
    }

    fn allow_writes_command(&self, _: &Node, _: &SourceDatabase, _: Option<&str>) -> String {
        String::new()
    }
}

/// Live migration: the target replicates from a source that takes writes until the cutover. The
/// objects that this creates on both sides are called `name`, which has only lower-case letters,
/// digits and underscores. `before` is [`MigrationPreflight::source_state`].
#[async_trait]
pub trait LiveMigration: Send + Sync {
    /// Copies the source's data to the target, and starts replicating its changes. Returns what was
    /// left out.
    async fn follow(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        before: Option<&str>,
        progress: &Progress,
    ) -> Result<Vec<String>>;

    /// The replication lag in bytes. The source retains these changes until the target has them. A
    /// transient error says what blocks replication.
    async fn lag(&self, node: &Node, source: &SourceDatabase, name: &str) -> Result<u64>;

    /// Compares both sides at one position of the source's WAL, while the source takes writes. Runs
    /// before each cutover. Replication continues afterwards, even if this fails or is interrupted.
    async fn verify(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        progress: &Progress,
    ) -> Result<LiveVerification>;

    /// The cutover: like [`Migrator::stop_writes`], and the target also gets the last changes.
    /// Writers wait briefly before they are refused. `verified` is [`LiveVerification::mark`].
    async fn cut_over(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        verified: &str,
    ) -> Result<String>;

    /// Stops replication at the target. Works even if the source is unreachable.
    async fn detach(&self, node: &Node, name: &str) -> Result<()>;

    /// Removes everything that the migration created at the source.
    async fn clean_up_source(
        &self,
        node: &Node,
        source: &SourceDatabase,
        name: &str,
        before: Option<&str>,
    ) -> Result<()>;
}
