//! The default queue type and delivery limit, and their lines in `rabbitmq.conf`.

use mainstay_drivers::engine::Node;

pub(super) const QUEUE_TYPE: &str = "default_queue_type";

pub(super) const CLASSIC: &str = "classic";

pub(super) const QUORUM: &str = "quorum";

/// The name of the operator policy that lifts the delivery limit. RabbitMQ combines it with a
/// user's policy and a queue's arguments, and the lowest limit applies. The name sorts last,
/// because a new virtual host gets the policy with priority 0, and among equal priorities the first
/// name wins.
pub(super) const POLICY_NAME: &str = "zz-no-delivery-limit";

/// A delivery limit that is never reached. With -1, returned messages would go to the back of their
/// queue, and 4.0.5 would reconfigure each queue at every tick.
pub(super) const DELIVERY_LIMIT: i64 = 1_000_000_000_000;

/// Returns `classic` for that name, and `quorum` for any other.
pub(super) fn normalize_queue_type(name: &str) -> &'static str {
    if name == CLASSIC { CLASSIC } else { QUORUM }
}

pub(super) fn queue_type(node: &Node) -> &'static str {
    node.plan.settings.get(QUEUE_TYPE).map_or(QUORUM, |name| normalize_queue_type(name))
}

/// Returns the lines of `rabbitmq.conf` that set both defaults.
pub(super) fn configuration(node: &Node) -> [String; 3] {
    [
        format!("{QUEUE_TYPE} = {}", queue_type(node)),
        // A client may declare its quorum queue again after the default has become `classic`.
        "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration = true".into(),
        format!("default_policies.operator.{POLICY_NAME}.delivery_limit = {DELIVERY_LIMIT}"),
    ]
}
