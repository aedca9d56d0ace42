//! Additional database users and databases of a cluster, and its replication slots.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::db_user::{Database, DbUser, ReplicationSlot};

/// Manages the database users in the plan's accounts.
/// [`AccountManager::ensure`](crate::engine::AccountManager::ensure) applies all of them to a
/// node that serves clients, as opposed to an isolated instance.
#[async_trait]
pub trait UserManager: Send + Sync {
    /// Whether users are stored with the data, so that replicas and backups have them.
    fn are_in_data(&self) -> bool {
        true
    }
    /// Whether the engine applies [`DbUser::binary_log`].
    fn has_binary_log(&self) -> bool {
        false
    }
    /// Fails unless this user can be created on the running primary. The login of a user that
    /// [keeps its grants](DbUser::keeps_grants) exists already, so only its name is checked.
    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()>;
    /// Fails unless the running primary can change the user in place. Returns the side effects, one
    /// sentence each.
    async fn check_change(
        &self,
        node: &Node,
        before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>>;
    /// The name of a second login for the user, so that the old and the new password are both valid
    /// during a rotation. `None` if one login can have two passwords.
    async fn second_login(&self, _node: &Node, _name: &str) -> Result<Option<String>> {
        Ok(None)
    }
    /// Fails if deleting the user would break something. Returns the side effects, one sentence
    /// each.
    async fn check_removal(&self, _node: &Node, _name: &str) -> Result<Vec<String>> {
        Ok(vec![])
    }
    /// Creates or updates the user on the running primary to match the plan, or deletes it if the
    /// plan has no such user.
    async fn apply(&self, node: &Node, name: &str) -> Result<()>;
    /// Gives a replication user the rights that an earlier version of Mainstay did not grant. It
    /// can run beside any operation: it changes no login, creates no user, and does nothing on a
    /// node that accepts no writes.
    async fn update_replication_rights(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }
    /// Applies the user's per-node state that is not replicated, such as access rules, and ends its
    /// sessions if it is disabled. Called on every node, running or not.
    async fn enforce(&self, node: &Node, name: &str) -> Result<()>;
    /// Ends the user's sessions, as they may keep the rights that they began with. Called on every
    /// node, running or not.
    async fn disconnect(&self, node: &Node, name: &str) -> Result<()>;
}

/// Manages the databases of a running primary.
#[async_trait]
pub trait DatabaseManager: Send + Sync {
    /// Lists the databases, without the server's system databases.
    async fn list(&self, node: &Node) -> Result<Vec<Database>>;
    /// An error unless a new database can have this name.
    fn check_name(&self, name: &str) -> Result<()>;
    /// Creates the database, owned by the cluster's user, unless it exists.
    async fn create(&self, node: &Node, name: &str) -> Result<()>;
    /// Returns a text that changes when a client writes rows of the database. It may end the
    /// database's sessions. `None` if the engine has no rows.
    async fn fingerprint(&self, _node: &Node, _name: &str) -> Result<Option<String>> {
        Ok(None)
    }
    /// Ends the database's sessions and drops it. Succeeds if it does not exist.
    async fn remove(&self, node: &Node, name: &str) -> Result<()>;
}

/// Manages the replication slots of change data capture consumers.
#[async_trait]
pub trait SlotManager: Send + Sync {
    /// The engine parameters, as name and value, that must be set for a replication user.
    fn required_settings(&self) -> &'static [(&'static str, &'static str)];
    /// Lists the node's replication slots. A slot's `failover` says only that it is marked to be
    /// synced to replicas, not that it was. A replica lists only its fully synced slots.
    async fn list(&self, node: &Node) -> Result<Vec<ReplicationSlot>>;
    /// Marks the running primary's slots for failover, so that they survive a promotion, if the
    /// version supports that.
    async fn enable_failover(&self, node: &Node) -> Result<()>;
    /// Drops the slot on the running primary. Succeeds if it does not exist.
    async fn remove(&self, node: &Node, name: &str) -> Result<()>;
    /// Lists the slots that the running node has synced from a primary, also after its promotion.
    /// Prompts a replica to sync the others.
    async fn list_synced(&self, node: &Node) -> Result<Vec<String>>;
}
