//! Observes a running server with `INFO ALL`: its role, its connections and its limits.

use super::{config, failover, server::info, startup};
use crate::{connect::admin_session, info::Info, limits};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::{migrating::sanitize_server_message, start_parameters};
use mainstay_model::{
    ActionKind, ClusterName, Time,
    health::HealthFindings,
    node::{EngineState, NodeObservation, NodeRole},
    node_limit::{LimitEffect, NodeLimit},
};

pub(super) async fn observe(node: &Node, now: Time) -> Result<NodeObservation> {
    let mut session = admin_session(node).await?;
    let info = info(&mut session).await?;
    let unknown = NodeObservation { role: info.role(), ..NodeObservation::unknown(now, "") };
    if !info.is("loading", "0") {
        return Ok(NodeObservation {
            state: EngineState::Starting,
            detail: Some("loading data into memory".into()),
            ..unknown
        });
    }
    let position = failover::position(&mut session, &info).await?;
    let link_up =
        (info.role() == Some(NodeRole::Replica)).then(|| info.is("master_link_status", "up"));
    // Only a replica has a link. It has no position until it has received all data.
    let (state, detail) = match link_up {
        Some(_) if position.is_none() && info.is("master_sync_in_progress", "1") => {
            (EngineState::Starting, Some("receiving all data from the primary"))
        }
        Some(_) if position.is_none() => (
            EngineState::Starting,
            Some("it has no data yet and is not receiving any from the primary; see its log"),
        ),
        Some(false) => (
            EngineState::Ready,
            Some(
                "disconnected; if the primary has restarted, this node may have newer data than it",
            ),
        ),
        _ => (EngineState::Ready, None),
    };
    let pending = startup::pending_flags(node, &mut session, &info).await?;
    let unfinished = pending.first().map(|(name, _)| format!("{name} is not set since its start"));
    let problem = snapshot_failure(&info).or(unfinished);
    Ok(NodeObservation {
        state,
        position,
        link_up,
        detail: detail.map(Into::into),
        post_start_problem: problem.map(|problem| format!("{}: {problem}", node.plan.name)),
        connections: count_clients(&info),
        replicas: info.replicas(),
        health: HealthFindings {
            limits: all_limits(&info, &node.plan.cluster_name),
            ..HealthFindings::default()
        },
        pending_settings: start_parameters::pending_settings(&config::parameters(), node)
            .await
            .unwrap_or_default(),
        ..unknown
    })
}

/// Describes the last snapshot if it has failed. This compares times, in whole seconds, because
/// only `BGSAVE` sets `rdb_last_bgsave_status`, and the last error stays after a success.
fn snapshot_failure(info: &Info) -> Option<String> {
    let failed_at = info.number::<u64>("last_failed_save").filter(|time| *time > 0)?;
    let error = sanitize_server_message(info.text("last_error").unwrap_or_default());
    let message =
        format!("its last snapshot failed ({error}), so a restart would lose data; check the disk");
    (failed_at >= info.number("last_success_save").unwrap_or(0)).then_some(message)
}

/// Counts all connections except the probe's own.
fn count_connections(info: &Info) -> Option<u64> {
    Some(info.number::<u64>("connected_clients")?.saturating_sub(1))
}

/// Counts the connections of clients. A replica has one connection for each thread of its primary,
/// and one for commands.
fn count_clients(info: &Info) -> Option<u64> {
    let number = |name: &str| info.number::<u64>(name).unwrap_or(0);
    let replica_connections = number("connected_slaves") * (number("thread_count") + 1);
    Some(count_connections(info)?.saturating_sub(replica_connections))
}

fn all_limits(info: &Info, cluster: &ClusterName) -> Vec<NodeLimit> {
    let connections = count_connections(info)
        .zip(info.number::<u64>("max_clients"))
        .map(|(used, max)| limits::connection_limit(used, max, cluster));
    connections.into_iter().chain(memory_limit(info, cluster)).collect()
}

/// Returns the memory limit. The server also refuses writes, even as a cache, while its process
/// takes over 1.25 times the limit.
fn memory_limit(info: &Info, cluster: &ClusterName) -> Option<NodeLimit> {
    let limit = limits::memory_limit_usage(info, cluster)?;
    let resident = info.number::<u64>("used_memory_rss").unwrap_or(0);
    // Only the advice is replaced. The action that it names is among those of `limit` already.
    let settings = ActionKind::ChangeSettings.on(cluster);
    let advice = format!("delete keys, or raise maxmemory with {settings}");
    Some(if resident > limit.max / 4 * 5 {
        let advice = format!("its process takes over 1.25 times maxmemory; {advice}");
        NodeLimit { used: limit.max, effect: LimitEffect::RefusesWrites.into(), advice, ..limit }
    } else {
        NodeLimit { advice: format!("{advice}; for a cache, set cache_mode=on"), ..limit }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_refused_by_the_size_of_the_data_or_of_the_process() {
        let cluster = ClusterName::parse("cache").unwrap();
        for (used, resident, policy, refuses, advice) in [
            (253_317_192, 300_000_000, "noeviction", false, "cache_mode=on"),
            (268_435_456, 300_000_000, "noeviction", true, "cache_mode=on"),
            (268_435_456, 300_000_000, "eviction", false, "raise maxmemory"),
            (253_317_192, 339_156_992, "noeviction", true, "1.25 times"),
            (253_317_192, 339_156_992, "eviction", true, "1.25 times"),
        ] {
            let text = format!(
                "role:master\nmaxmemory:268435456\nused_memory:{used}\nused_memory_rss:{resident}\nmaxmemory_policy:{policy}"
            );
            let limit = memory_limit(&Info::parse(&text), &cluster).unwrap();
            assert_eq!(limit.refuses_clients(), refuses, "{text}");
            assert!(limit.advice.contains(advice), "{}", limit.advice);
        }
    }
}
