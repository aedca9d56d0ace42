//! The default queue type and delivery limit, and their lines in `rabbitmq.conf`.

use mainstay_drivers::engine::Node;

pub(super) const QUEUE_TYPE: &str = "default_queue_type";

pub(super) const CLASSIC: &str = "classic";

pub(super) const QUORUM: &str = "quorum";

/// An operator policy, which RabbitMQ combines with a user's policy and with a queue's arguments:
/// the lowest limit holds. A new virtual host gets it with the priority 0, and of policies with one
/// priority the first by name applies.
pub(super) const POLICY: &str = "zz-no-delivery-limit";

/// Out of reach. With -1, returned messages would go to the back of their queue, and 4.0.5 would
/// reconfigure each queue at every tick.
pub(super) const DELIVERY_LIMIT: i64 = 1_000_000_000_000;

/// Anything but `classic` is `quorum`.
pub(super) fn known(name: &str) -> &'static str {
    if name == CLASSIC { CLASSIC } else { QUORUM }
}

pub(super) fn queue_type(node: &Node) -> &'static str {
    node.plan.settings.get(QUEUE_TYPE).map_or(QUORUM, |name| known(name))
}

/// Lines of `rabbitmq.conf`.
pub(super) fn configuration(node: &Node) -> [String; 3] {
    [
        format!("{QUEUE_TYPE} = {}", queue_type(node)),
        // A client may declare its quorum queue again after the default has become `classic`.
        "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration = true".into(),
        format!("default_policies.operator.{POLICY}.delivery_limit = {DELIVERY_LIMIT}"),
    ]
}
