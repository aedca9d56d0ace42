//! What happens to a cluster if its primary fails now. The loss of a whole host has a forecast of
//! its own, in `leader` and `survival`.

use crate::nodes::shards::MIN_SHARDS_FOR_FAILOVER;
use mainstay_model::{
    cluster::{Cluster, DesiredState},
    node::NodeStatus,
    text::pluralize,
};

/// A node that is not a primary.
#[derive(Debug, Clone, Copy)]
pub struct Replica {
    pub shard: Option<u32>,
    pub status: NodeStatus,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forecast {
    /// Whether turning automatic failover on or off changes anything for this cluster.
    pub is_configurable: bool,
    pub sentence: String,
}

pub fn forecast(cluster: &Cluster, replicas: &[Replica]) -> Forecast {
    let fixed = |sentence: String| Forecast { is_configurable: false, sentence };
    if cluster.setup.attached {
        return fixed("Mainstay does not fail over attached clusters.".into());
    }
    if cluster.is_multi_primary() {
        return fixed("If a node fails, clients are sent to another one automatically.".into());
    }
    if replicas.is_empty() {
        return fixed("No automatic failover: the cluster has no replica.".into());
    }
    let running: Vec<&Replica> =
        replicas.iter().filter(|replica| replica.status == NodeStatus::Running).collect();
    if cluster.is_sharded() {
        return fixed(describe_shards(cluster, &running));
    }
    let sentence = if !cluster.auto_failover {
        "If the primary fails, promote a replica."
    } else if cluster.desired_state != DesiredState::Running {
        "Failover applies only while the cluster runs."
    } else if running.is_empty() {
        "No replica is ready to take over now."
    } else {
        "If the primary does not come back, a replica takes over automatically."
    };
    Forecast { is_configurable: true, sentence: sentence.into() }
}

fn describe_shards(cluster: &Cluster, running: &[&Replica]) -> String {
    const TAKEOVER: &str = "If the primary of a shard fails, one of its replicas takes over \
                            automatically. This cannot be turned off.";
    let shards = &cluster.setup.shards;
    if shards.len() < MIN_SHARDS_FOR_FAILOVER {
        return format!(
            "With fewer than {MIN_SHARDS_FOR_FAILOVER} shards, no replica takes over automatically."
        );
    }
    let has_replica = |number: u32| running.iter().any(|replica| replica.shard == Some(number));
    match shards.iter().filter(|shard| !has_replica(shard.number)).count() {
        0 => TAKEOVER.into(),
        _ if running.is_empty() => "No replica is ready to take over now.".into(),
        alone => format!("{TAKEOVER} No replica runs in {}.", pluralize(alone, "shard")),
    }
}
