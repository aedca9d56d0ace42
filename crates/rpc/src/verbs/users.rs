//! Verbs for database users, databases and replication slots.

use super::{Done, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    NodeId,
    db_user::{Database, DbUser, ReplicationSlot},
};
use serde::{Deserialize, Serialize};

verbs! {
    /// Fails unless this user can be created on the running primary.
    CheckUser { plan: NodePlan, user: DbUser } -> Done where on plan.id;
    /// Fails unless the running primary can change the user in place. Returns the side effects.
    CheckUserChange { plan: NodePlan, before: DbUser, after: DbUser } -> Vec<String> where on plan.id;
    /// Returns the name of the second login that a database user needs to have two valid passwords
    /// at once. `None` if the engine allows both for one login.
    NameSecondLogin { plan: NodePlan, name: String } -> Option<String> where on plan.id;
    /// Fails if deleting the user would break something. Returns the side effects.
    CheckUserRemoval { plan: NodePlan, name: String } -> Vec<String> where on plan.id;
    /// Creates or updates the database user `name` on the running primary to match `plan`, the
    /// node's desired state. Deletes the user if `plan` does not list it.
    ApplyUser { plan: NodePlan, name: String } -> Done where on plan.id;
    /// Applies the user's per-node state that is not replicated, such as access rules, whether the
    /// node runs or not.
    EnforceUser { plan: NodePlan, name: String } -> Done where on plan.id;
    /// Ends the user's sessions on a node, running or not.
    DisconnectUser { plan: NodePlan, name: String } -> Done where on plan.id;
    /// Grants the running primary's replication users the rights that an earlier version of
    /// Mainstay did not grant.
    UpdateReplicationRights { plan: NodePlan } -> Done where on plan.id;
    /// Lists the running primary's databases, without the server's system databases.
    ListDatabases { plan: NodePlan } -> Vec<Database> where on plan.id;
    /// An error unless a new database can have this name.
    CheckDatabase { plan: NodePlan, name: String } -> Done where on plan.id;
    /// Returns a text that changes when a client writes rows of the database, whose sessions it may
    /// end. `None` if the engine has no rows.
    FingerprintDatabase { plan: NodePlan, name: String } -> Option<String> where on plan.id;
    /// Creates the database if `wanted`, and otherwise drops it.
    SetDatabase { plan: NodePlan, name: String, wanted: bool } -> Done where on plan.id;
    /// Lists the node's replication slots for change data capture.
    ListReplicationSlots as "ListSlots" { plan: NodePlan } -> Vec<ReplicationSlot> where on plan.id;
    /// Marks the running primary's slots for failover, so that they survive a promotion, and lists
    /// them.
    EnableSlotFailover as "KeepSlots" { plan: NodePlan } -> Vec<ReplicationSlot> where on plan.id;
    /// Lists the slots that this node has synced from a primary, and can serve after its promotion.
    ListSyncedSlots as "SyncedSlots" { plan: NodePlan } -> Vec<String> where on plan.id;
    /// Drops the replication slot on the running primary. Succeeds if it does not exist.
    DropReplicationSlot as "RemoveSlot" { plan: NodePlan, name: String } -> Done where on plan.id;
}
