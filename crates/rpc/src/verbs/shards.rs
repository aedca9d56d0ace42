//! Verbs for sharded clusters.

use super::{Done, Verb};
use mainstay_drivers::{
    engine::{ClusterPeer, NodePlan},
    sharding::LargeKeys,
};
use mainstay_model::{NodeId, shard::HashSlots};
use serde::{Deserialize, Serialize};

verbs! {
    /// An error if the data of the running primary cannot be sharded.
    CheckConversion { plan: NodePlan } -> Done where on plan.id;
    /// Closes the primary to clients, as `RefuseClients` does, and prepares its data for a start
    /// with shards.
    PrepareConversion { plan: NodePlan } -> Done where on plan.id;
    /// Assigns these hash slots to a running primary that no other node knows yet.
    AssignSlots as "ClaimSlots" { plan: NodePlan, slots: HashSlots } -> Done where on plan.id;
    /// Introduces the running node to the other nodes of its sharded cluster.
    MeetNodes { plan: NodePlan } -> Done where on plan.id;
    /// Makes the running node forget `leaving`, and nodes that were removed or rebuilt earlier.
    ForgetNodes { plan: NodePlan, leaving: Vec<ClusterPeer> } -> Done where on plan.id;
    /// Promotes the replica to primary of its shard; with `force` even if that loses writes.
    TakeOverShard { plan: NodePlan, force: bool } -> Done where on plan.id;
    /// Returns the slots of other shards that the primary is importing or has keys of.
    ListIncomingSlots as "IncomingSlots" { plan: NodePlan } -> HashSlots where on plan.id;
    /// Moves slots with their keys from this primary to another.
    MoveSlots { plan: NodePlan, target: ClusterPeer, slots: HashSlots } -> Done where on plan.id;
    /// Closes a primary's unfinished slot moves. None of their keys may be in transit.
    CloseSlots { plan: NodePlan } -> Done where on plan.id;
    /// Restores the settings that a move of slots has changed, on all nodes that the running node
    /// can reach.
    EndMove { plan: NodePlan } -> Done where on plan.id;
    /// Finds the running primary's large keys in these slots.
    FindLargeKeys { plan: NodePlan, slots: HashSlots } -> LargeKeys where on plan.id;
}
