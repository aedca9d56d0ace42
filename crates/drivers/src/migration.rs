//! Bringing data in from a database that runs elsewhere, or from a dump of one.
//!
//! The target is the empty database of a running primary, whose clients are kept away. The engine copies with its own
//! tools; whoever calls decides about the order, and turns back by calling the opposite.

use crate::{Result, node::Node, progress::Progress};
use async_trait::async_trait;
use mainstay_model::{
    Secret,
    migration::{MigrationCheck, SourceTls},
};
use serde::{Deserialize, Serialize};
use std::{net::IpAddr, path::Path};

/// A database that runs elsewhere, and how to log in.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Source {
    /// As the user typed it. The server's certificate is for this name.
    pub host: String,
    /// What the name meant when it was judged. Nothing else is connected to.
    pub address: IpAddr,
    pub port: u16,
    pub database: String,
    pub user: String,
    pub password: Secret,
    pub tls: SourceTls,
    /// PEM certificates to trust in place of the system's.
    pub ca: Option<String>,
    /// How many bytes of its log the source may keep only for this migration. `None` is the engine's own limit.
    #[serde(default)]
    pub max_retained: Option<u64>,
}

/// What was found on both sides before a migration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Survey {
    pub checks: Vec<MigrationCheck>,
    /// Size of the source; 0 where it is not known.
    pub bytes: u64,
    pub tables: u64,
    /// What [`Migration::allow_writes`] and [`Live`] need to leave the source as it was.
    pub before: Option<String>,
    /// Whether the source can be followed while it is written to.
    pub is_live: bool,
}

/// What the target has after a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrived {
    pub tables: u64,
    /// Rows or keys; `None` if they were not counted.
    #[serde(default)]
    pub rows: Option<u64>,
    /// What the source has and the target lacks, such as a grant; a sentence each.
    #[serde(default)]
    pub notes: Vec<String>,
}

/// A target that follows its source had the same content at one position of the source's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub arrived: Arrived,
    /// What [`Live::hand_over`] needs to notice a later change that the log does not carry.
    pub mark: String,
}

/// The same rows on both sides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    #[serde(flatten)]
    pub arrived: Arrived,
    /// What a person runs at the source to allow writes there again.
    pub to_allow_writes: String,
}

#[async_trait]
pub trait Migration: Send + Sync {
    /// Looks at both sides and changes nothing. What speaks against a migration is a check, not an error. Without a
    /// source only the target is looked at, as for a dump.
    async fn check(&self, node: &Node, source: Option<&Source>) -> Result<Survey>;

    /// The source takes no writes from now on, also after a restart, and its clients' sessions have ended. Returns a mark
    /// for [`Self::compare`].
    async fn stop_writes(&self, node: &Node, source: &Source) -> Result<String>;

    /// Undoes [`Self::stop_writes`]; `before` is that of the survey.
    async fn allow_writes(&self, node: &Node, source: &Source, before: Option<&str>) -> Result<()>;

    /// What a person runs at the source to do the same.
    fn to_allow_writes(&self, node: &Node, source: &Source, before: Option<&str>) -> String;

    /// The target has what the source has, in place of what an earlier call left there. Returns what was left out, one
    /// sentence each.
    async fn copy(&self, node: &Node, source: &Source, progress: &Progress) -> Result<Vec<String>>;

    /// The same from a dump that the engine's own tools made, compressed or not.
    async fn load(&self, node: &Node, dump: &Path, progress: &Progress) -> Result<Vec<String>>;

    /// What the target has after [`Self::load`].
    async fn count(&self, node: &Node) -> Result<Arrived>;

    /// The target is empty again.
    async fn empty(&self, node: &Node) -> Result<()>;

    /// An error if the content of a table differs, or if the source was written to since the mark. `quickly` is for a
    /// cutover: applications wait, and [`Live::verify`] has just compared the content.
    async fn compare(&self, node: &Node, source: &Source, mark: &str, quickly: bool) -> Result<Arrived>;

    fn live(&self) -> Option<&dyn Live> {
        None
    }
}

/// Following a source that is written to until the applications change over. What this creates has `name` on both sides:
/// lower-case letters, digits and underscores.
#[async_trait]
pub trait Live: Send + Sync {
    /// The target has what the source has, and follows its changes from now on. Returns what was left out.
    async fn follow(&self, node: &Node, source: &Source, name: &str, before: Option<&str>, progress: &Progress) -> Result<Vec<String>>;

    /// How many bytes of changes the target lacks. The source keeps them until it has them. An error that passes says what
    /// keeps the target from following.
    async fn lag(&self, node: &Node, source: &Source, name: &str) -> Result<u64>;

    /// Compares the content of both sides at one position of the source's log, while the source takes writes. Runs before
    /// each cutover. The target follows afterwards, also if this fails or is interrupted.
    async fn verify(&self, node: &Node, source: &Source, name: &str, progress: &Progress) -> Result<Verified>;

    /// [`Migration::stop_writes`], with the last changes in the target. Writers wait for a moment before they are refused.
    /// `verified` is [`Verified::mark`].
    async fn hand_over(&self, node: &Node, source: &Source, name: &str, verified: &str) -> Result<String>;

    /// The target follows nobody. That does not depend on the source.
    async fn detach(&self, node: &Node, name: &str) -> Result<()>;

    /// Nothing of the migration is left at the source.
    async fn clean(&self, node: &Node, source: &Source, name: &str, before: Option<&str>) -> Result<()>;
}
