//! Verbs for sharded clusters.

use super::{Done, Verb};
use mainstay_drivers::{
    engine::{NodePlan, Upstream},
    sharding::LargeKeys,
};
use mainstay_model::{NodeId, shard::HashSlots};
use serde::{Deserialize, Serialize};

verbs! {
    /// An error if the data of the running primary cannot be sharded.
    CheckConversion { plan: NodePlan } -> Done where on plan.id;
    /// Closes the primary to clients, as `RefuseClients` does, and prepares its data for a start with shards.
    PrepareConversion { plan: NodePlan } -> Done where on plan.id;
    /// The running primary, which no other node knows yet, has these slots from now on.
    ClaimSlots { plan: NodePlan, slots: HashSlots } -> Done where on plan.id;
    /// Introduces the running node to the others.
    MeetNodes { plan: NodePlan } -> Done where on plan.id;
    /// A node that runs forgets `leaving`, and nodes that were removed or rebuilt earlier.
    ForgetNodes { plan: NodePlan, leaving: Vec<Upstream> } -> Done where on plan.id;
    /// The replica becomes the primary of its shard; with `force` also if writes are lost by that.
    TakeOverShard { plan: NodePlan, force: bool } -> Done where on plan.id;
    /// Slots of other shards that the primary imports, or has keys of.
    IncomingSlots { plan: NodePlan } -> HashSlots where on plan.id;
    /// Moves slots with their keys from this primary to another.
    MoveSlots { plan: NodePlan, target: Upstream, slots: HashSlots } -> Done where on plan.id;
    /// Ends the open moves of a primary, when no key of them is on the way.
    CloseSlots { plan: NodePlan } -> Done where on plan.id;
    /// The running node gives all nodes that answer the settings back that a move of slots has changed.
    EndMove { plan: NodePlan } -> Done where on plan.id;
    /// The large keys that the running primary has in these slots.
    FindLargeKeys { plan: NodePlan, slots: HashSlots } -> LargeKeys where on plan.id;
}
