//! Users and databases that a cluster has besides its own.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::db_user::{Database, DbUser, ReplicationSlot};

/// The users are in the plan's accounts. [`AccountKeeper::ensure`](crate::engine::AccountKeeper::ensure) applies all of them to a
/// served node.
#[async_trait]
pub trait Users: Send + Sync {
    /// Whether users are stored with the data, so that replicas and backups have them.
    fn are_in_data(&self) -> bool {
        true
    }
    /// An error unless the running primary can get this new user.
    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()>;
    /// An error unless the running primary can change the user in place. Otherwise what changes besides, a sentence each.
    async fn check_change(&self, node: &Node, before: &DbUser, after: &DbUser) -> Result<Vec<String>>;
    /// The other login that the user needs to have two passwords. `None` if one login can have both.
    async fn second_login(&self, _node: &Node, _name: &str) -> Result<Option<String>> {
        Ok(None)
    }
    /// An error if deleting the user would break something. Otherwise what changes besides, a sentence each.
    async fn check_removal(&self, _node: &Node, _name: &str) -> Result<Vec<String>> {
        Ok(vec![])
    }
    /// On the running primary: the user is as the plan has it, or does not exist if the plan has none of that name.
    async fn apply(&self, node: &Node, name: &str) -> Result<()>;
    /// Gives a replication user the rights that an earlier version of Mainstay did not grant. It can run beside any operation: it
    /// changes no login, creates no user, and does nothing on a node that accepts no writes.
    async fn update_replication_rights(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }
    /// On every node, running or not: what does not come with the data. Ends the sessions of a user that is disabled.
    async fn enforce(&self, node: &Node, name: &str) -> Result<()>;
    /// On every node, running or not: ends the user's sessions, which may keep the rights that they began with.
    async fn disconnect(&self, node: &Node, name: &str) -> Result<()>;
}

/// On the running primary.
#[async_trait]
pub trait Databases: Send + Sync {
    /// Without the server's own.
    async fn list(&self, node: &Node) -> Result<Vec<Database>>;
    /// An error unless a new database can have this name.
    fn check_name(&self, name: &str) -> Result<()>;
    /// It belongs to the cluster's user. One that exists is left alone.
    async fn create(&self, node: &Node, name: &str) -> Result<()>;
    /// Ends the sessions that use it. Absent is done.
    async fn remove(&self, node: &Node, name: &str) -> Result<()>;
}

/// What the server keeps for consumers of its changes.
#[async_trait]
pub trait Slots: Send + Sync {
    /// The settings that a replication user needs.
    fn settings(&self) -> &'static [(&'static str, &'static str)];
    /// `failover` says only that a slot is to be copied. A replica lists its complete copies.
    async fn list(&self, node: &Node) -> Result<Vec<ReplicationSlot>>;
    /// On the running primary: sets its slots up to follow a promotion, if the version can.
    async fn keep(&self, node: &Node) -> Result<()>;
    /// On the running primary. Absent is done.
    async fn remove(&self, node: &Node, name: &str) -> Result<()>;
    /// The slots that a running node has copied from a primary, also after its promotion. Asks a replica to copy the others.
    async fn synced(&self, node: &Node) -> Result<Vec<String>>;
}
