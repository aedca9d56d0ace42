//! Verbs for database users, databases and replication slots.

use super::{Done, Verb};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    NodeId,
    db_user::{Database, DbUser, ReplicationSlot},
};
use serde::{Deserialize, Serialize};

verbs! {
    /// An error unless the running primary can get this new user.
    CheckUser { plan: NodePlan, user: DbUser } -> Done where on plan.id;
    /// An error unless the running primary can change the user in place. Otherwise what changes besides.
    CheckUserChange { plan: NodePlan, before: DbUser, after: DbUser } -> Vec<String> where on plan.id;
    /// The other login that the user needs to have two passwords, if it needs one.
    NameSecondLogin { plan: NodePlan, name: String } -> Option<String> where on plan.id;
    /// An error if deleting the user would break something. Otherwise what changes besides.
    CheckUserRemoval { plan: NodePlan, name: String } -> Vec<String> where on plan.id;
    /// The running primary has the user as the plan has it, or has none of that name.
    ApplyUser { plan: NodePlan, name: String } -> Done where on plan.id;
    /// The same for what each node has by itself, running or not.
    EnforceUser { plan: NodePlan, name: String } -> Done where on plan.id;
    /// Ends the user's sessions on a node, running or not.
    DisconnectUser { plan: NodePlan, name: String } -> Done where on plan.id;
    /// The replication users of the running primary get the rights that an earlier version of Mainstay did not grant.
    UpdateReplicationRights { plan: NodePlan } -> Done where on plan.id;
    ListDatabases { plan: NodePlan } -> Vec<Database> where on plan.id;
    /// An error unless a new database can have this name.
    CheckDatabase { plan: NodePlan, name: String } -> Done where on plan.id;
    /// The database is there, or is not.
    SetDatabase { plan: NodePlan, name: String, wanted: bool } -> Done where on plan.id;
    ListSlots { plan: NodePlan } -> Vec<ReplicationSlot> where on plan.id;
    /// Sets the slots of the running primary up to follow a promotion, and lists them.
    KeepSlots { plan: NodePlan } -> Vec<ReplicationSlot> where on plan.id;
    /// The slots that this node has copied from a primary, and can serve after its promotion.
    SyncedSlots { plan: NodePlan } -> Vec<String> where on plan.id;
    RemoveSlot { plan: NodePlan, name: String } -> Done where on plan.id;
}
