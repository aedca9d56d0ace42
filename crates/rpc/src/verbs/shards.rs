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
    /// Begins to convert an unsharded cluster to a sharded one: closes the primary to clients, as
    /// `RefuseClients` does, and prepares its data so that it can start as a shard.
    PrepareConversion { plan: NodePlan } -> Done where on plan.id;
    /// Assigns these hash slots to a running primary that no other node knows yet.
    AssignSlots as "ClaimSlots" { plan: NodePlan, slots: HashSlots } -> Done where on plan.id;
    /// Introduces the running node to the other nodes of its sharded cluster.
    MeetNodes { plan: NodePlan } -> Done where on plan.id;
    /// Removes `leaving`, and nodes that were removed or rebuilt earlier, from the running node's
    /// list of cluster members.
    ForgetNodes { plan: NodePlan, leaving: Vec<ClusterPeer> } -> Done where on plan.id;
    /// Promotes the replica to primary of its shard; with `force` even if that loses writes.
    TakeOverShard { plan: NodePlan, force: bool } -> Done where on plan.id;
    /// Returns the slots of other shards that the primary is importing or has keys of.
    ListIncomingSlots as "IncomingSlots" { plan: NodePlan } -> HashSlots where on plan.id;
    /// Moves these hash slots with their keys from this primary to the primary `target`, while
    /// clients are served. Resumes an interrupted move.
    MoveSlots { plan: NodePlan, target: ClusterPeer, slots: HashSlots } -> Done where on plan.id;
    /// Ends a primary's unfinished moves of hash slots between shards. The caller must know that
    /// none of their keys is in transit.
    CloseSlots { plan: NodePlan } -> Done where on plan.id;
    /// Restores the settings that a move of hash slots has changed, on all nodes that the running
    /// node can reach. After an interrupted move, a promoted replica refuses writes until this is
    /// called or the move is resumed.
    EndMove { plan: NodePlan } -> Done where on plan.id;
    /// Finds the running primary's keys in these hash slots that are so large that moving them to
    /// another shard blocks clients.
    FindLargeKeys { plan: NodePlan, slots: HashSlots } -> LargeKeys where on plan.id;
}
