//! The limits of connections and memory, from `INFO`.

use crate::info::Info;
use mainstay_model::{
    ActionKind, ClusterName,
    node::NodeRole,
    node_limit::{LimitEffect, LimitName, NodeLimit},
};

/// Memory use is rounded down to a multiple of this, so that an idle server reports no change.
const MEMORY_STEP: u64 = 256 << 10;
/// The buffers of the client that writes count too, so writes are refused a little below the limit:
/// by this much, or by 2 %.
const WRITE_MARGIN: u64 = 1 << 20;

pub(super) fn node_limits(info: &Info, cluster: &ClusterName) -> Vec<NodeLimit> {
    // Mainstay's own connection is not counted, but those of the cluster bus are.
    let clients = info
        .number::<u64>("connected_clients")
        .map(|n| n.saturating_sub(1) + info.number::<u64>("cluster_connections").unwrap_or(0));
    let replicas = info.number::<u64>("connected_slaves").unwrap_or(0);
    let clients = clients
        .zip(info.number::<u64>("maxclients"))
        .map(|(used, max)| connection_limit(used + replicas, max, cluster));
    clients.into_iter().chain(memory_limit_usage(info, cluster)).collect()
}

pub(super) fn connection_limit(used: u64, max: u64, cluster: &ClusterName) -> NodeLimit {
    let settings = ActionKind::ChangeSettings.on(cluster);
    let advice =
        format!("close connections in the application, or raise maxclients with {settings}");
    NodeLimit::new(LimitName::Connections, used, max, LimitEffect::RefusesConnections, advice)
        .with_actions(vec![settings])
}

/// Returns the memory limit of a primary. A replica ignores `maxmemory`.
pub(super) fn memory_limit_usage(info: &Info, cluster: &ClusterName) -> Option<NodeLimit> {
    let max = info
        .number::<u64>("maxmemory")
        .filter(|max| *max > 0 && info.role() == Some(NodeRole::Primary))?;
    let used = info
        .number::<u64>("used_memory")?
        .saturating_sub(info.number("mem_not_counted_for_evict").unwrap_or(0));
    let is_full = used + WRITE_MARGIN.min(max / 50) >= max;
    let evicts = match info.text("maxmemory_policy")? {
        "noeviction" => false,
        policy if policy.starts_with("volatile-") => {
            info.keyspace().values().any(|database| database.expires > 0)
        }
        _ => true,
    };
    let effect = if evicts { LimitEffect::Evicts } else { LimitEffect::RefusesWrites };
    let settings = ActionKind::ChangeSettings.on(cluster);
    let advice = format!(
        "delete keys, or raise maxmemory with {settings}; for a cache, set \
         maxmemory-policy=allkeys-lru"
    );
    let used = if is_full { max } else { used - used % MEMORY_STEP };
    Some(NodeLimit::new(LimitName::Memory, used, max, effect, advice).with_actions(vec![settings]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_of_a_limit_carries_its_action() {
        let limit = connection_limit(9, 10, &ClusterName::parse("cache").unwrap());
        assert!(limit.advice.ends_with("with `mainstay cluster settings cache`"));
        assert_eq!(limit.advice_actions, [ActionKind::ChangeSettings.on("cache")]);
    }

    #[test]
    fn a_full_server_refuses_writes_unless_it_can_evict() {
        const MB: u64 = 1 << 20;
        let cluster = ClusterName::parse("cache").unwrap();
        for (role, used, policy, expires, refuses) in [
            ("master", 50 * MB, "noeviction", 0, Some(false)),
            ("master", 100 * MB - 50_000, "noeviction", 0, Some(true)),
            ("master", 300 * MB, "noeviction", 9, Some(true)),
            ("master", 100 * MB, "allkeys-lru", 0, Some(false)),
            ("master", 100 * MB, "volatile-lru", 9, Some(false)),
            ("master", 100 * MB, "volatile-lru", 0, Some(true)),
            ("slave", 100 * MB, "noeviction", 0, None),
        ] {
            let max = 100 * MB;
            let text = format!(
                "role:{role}\nused_memory:{used}\nmaxmemory:{max}\nmaxmemory_policy:{policy}\ndb0:keys=9,expires={expires},avg_ttl=0"
            );
            assert_eq!(
                memory_limit_usage(&Info::parse(&text), &cluster)
                    .map(|limit| limit.refuses_clients()),
                refuses,
                "{text}"
            );
        }
    }
}
