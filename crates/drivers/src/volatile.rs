//! Volatile data: rows or messages that a running server has, but that are not in its files, its
//! replicas or its backups.

use crate::{Result, node::Node};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};

/// What a planned operation does to the data of a node that accepts writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disruption {
    /// The server stops cleanly, and only its files are left.
    Stop,
    /// A replica takes over, and only the data of that replica is left.
    Promotion,
    /// The data is deleted or overwritten, and only a backup of the running server is left.
    Deletion,
}

/// Describes the volatile data of an engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolatileKind {
    /// The disruptions that can lose it. The engine is not asked about others.
    pub lost_by: Vec<Disruption>,
    /// What users call it, such as `the rows of MEMORY tables`.
    pub term: String,
    /// How users keep it, such as `convert them to InnoDB`.
    pub advice: String,
}

/// Finds volatile data, so that no planned operation loses it without a user's consent.
#[async_trait]
pub trait VolatileData: Send + Sync {
    fn volatile_kind(&self) -> VolatileKind;

    /// Names the tables, sequences or queues of the running node whose contents `disruption` would
    /// lose now, in `database` or else in all databases. Empty ones are left out.
    async fn find_volatile(
        &self,
        node: &Node,
        disruption: Disruption,
        database: Option<&str>,
    ) -> Result<Vec<String>>;
}
