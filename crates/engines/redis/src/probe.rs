//! Probes a node with a short session on the private socket, mainly from `INFO`.
//!
//! The probe does not report a connected replica's lag: a replica knows what it has received, but
//! not what its primary has written, so the lag follows from the positions of both.
//! `master_last_io_seconds_ago` is not the lag either, because an idle primary pings only every ten
//! seconds.

use crate::{
    cluster,
    config::config_get_command,
    connect::{MAX_CLIENTS_CODE, connect_for_probe},
    disk_state,
    info::Info,
    keydb, limits, parameters, role, zero_tail,
};
use mainstay_drivers::{
    disk_state::DataOnDisk,
    engine::{Exposure, Node, PROBE_TIMEOUT},
};
use mainstay_engine_support::{is_backlog_full, observe_by_process};
use mainstay_model::{
    Time,
    engine::PendingSetting,
    node::{EngineState, NodeObservation, NodeRole},
};
use redis::{ErrorKind, RedisError, aio::MultiplexedConnection};

/// A replica connects within this time after its start, if its primary is running.
const CONNECTS_WITHIN_SECONDS: u64 = 4;
const DEFAULT_MAX_CLIENTS: u64 = 10_000;

pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    match tokio::time::timeout(PROBE_TIMEOUT, query_server(node, now)).await {
        Ok(observation) => observation,
        Err(_) => NodeObservation::unknown(
            now,
            format!("the server did not answer within {PROBE_TIMEOUT:?}"),
        ),
    }
}

/// Logs in and observes the node. If the login fails, the kind of its error decides the state.
async fn query_server(node: &Node, now: Time) -> NodeObservation {
    let mut connection = match connect_for_probe(node).await {
        Ok(connection) => connection,
        // The server listens but does not reply. It hangs, and its role is unknown.
        Err(e) if e.is_timeout() || is_backlog_full(&e) => {
            return NodeObservation::unknown(now, "the server does not answer");
        }
        Err(e) if e.kind() == ErrorKind::Io => return observe_unreachable(node, now, &e).await,
        Err(e) if e.code() == Some(MAX_CLIENTS_CODE) => {
            return observe_max_clients_reached(node, now, e.detail().unwrap_or(MAX_CLIENTS_CODE));
        }
        Err(e) => {
            return NodeObservation::unknown(
                now,
                format!("the server rejected Mainstay's login: {e}"),
            );
        }
    };
    match redis::cmd("INFO").query_async::<String>(&mut connection).await {
        Ok(text) => {
            let info = Info::parse(&text);
            let is_writing_first_aof = role::is_writing_first_aof(node, &info);
            let mut observation = NodeObservation {
                pending_settings: pending_restart_settings(node, &mut connection).await,
                ..observe(&info, is_writing_first_aof, now)
            };
            observation.health.limits = limits::node_limits(&info, &node.plan.cluster_name);
            observation.detail = observation.detail.or_else(|| zero_tail::repair_notice(node));
            let observation = if node.plan.peers.is_none() && node.exposure == Exposure::Served {
                add_disk_state(node, observation, &info).await
            } else {
                observation
            };
            if cluster::is_member(node) {
                return add_shard_state(node, observation, &info, &mut connection).await;
            }
            // Only a node of a multi-primary cluster has peers.
            if node.plan.peers.is_some() && node.exposure == Exposure::Served {
                keydb::observe_joining(observation, &mut connection).await
            } else {
                observation
            }
        }
        Err(e) => NodeObservation::unknown(
            now,
            format!("the server accepted the login, but did not answer a command: {e}"),
        ),
    }
}

/// Records how the offset relates to the node's files (see [`disk_state`]), and completes the
/// observation from them. A replica that cannot reach its primary after a start reports no offset,
/// but may have to take over with the data in its files.
async fn add_disk_state(node: &Node, observation: NodeObservation, info: &Info) -> NodeObservation {
    disk_state::update_anchor(node, info, observation.at).await;
    let never_connected = info.is("master_link_down_since_seconds", "-1")
        && info.is("loading", "0")
        && info.is("master_sync_in_progress", "0");
    if !never_connected
        || info.number::<u64>("uptime_in_seconds") < Some(CONNECTS_WITHIN_SECONDS)
        || role::is_writing_first_aof(node, info)
    {
        return observation;
    }
    match disk_state::read(node).await.ok().flatten().map(|state| state.data) {
        Some(DataOnDisk::Wal(end)) => NodeObservation {
            state: EngineState::Ready,
            position: Some(end.position),
            ..observation
        },
        _ => observation,
    }
}

/// Adds the state of the node's shard. A replica that has not reached its primary since its start
/// counts as ready: it has loaded its append-only file, and may have to take over.
async fn add_shard_state(
    node: &Node,
    mut observation: NodeObservation,
    info: &Info,
    connection: &mut MultiplexedConnection,
) -> NodeObservation {
    let is_waiting = observation.link_up == Some(false)
        && info.is("loading", "0")
        && !info.is("master_sync_in_progress", "1");
    if is_waiting && !role::is_writing_first_aof(node, info) {
        observation.state = EngineState::Ready;
    }
    if observation.state != EngineState::Ready {
        return observation;
    }
    match cluster::observe(node, info, connection).await {
        Some(shard) => NodeObservation { shard: Some(Box::new(shard)), ..observation },
        None => NodeObservation::unknown(observation.at, "the server does not report its slots"),
    }
}

/// Lists the settings that wait for a restart. The `lazyfree` defaults do not matter, as those
/// settings need no restart.
async fn pending_restart_settings(
    node: &Node,
    connection: &mut MultiplexedConnection,
) -> Vec<PendingSetting> {
    let mut wanted = parameters::desired_settings("no", &node.plan.settings).unwrap_or_default();
    wanted.retain(|setting| setting.needs_restart);
    let current = config_get_command(&wanted).query_async(connection).await.unwrap_or_default();
    if node.exposure == Exposure::Isolated {
        vec![]
    } else {
        wanted.iter().filter_map(|setting| setting.pending_change(&current)).collect()
    }
}

/// Reports that `maxclients` is reached. The server reserves no connection for Mainstay, so nothing
/// else is known.
fn observe_max_clients_reached(node: &Node, now: Time, reason: &str) -> NodeObservation {
    let max = node
        .plan
        .settings
        .get("maxclients")
        .and_then(|max| max.parse().ok())
        .unwrap_or(DEFAULT_MAX_CLIENTS);
    let mut observation = NodeObservation::unknown(now, reason);
    observation.health.limits.push(limits::connection_limit(max, max, &node.plan.cluster_name));
    observation
}

async fn observe_unreachable(node: &Node, now: Time, e: &RedisError) -> NodeObservation {
    observe_by_process(
        node,
        NodeObservation::unknown(now, format!("no answer on the socket: {e}")),
        Some(role::file_path(&node.paths.data)),
    )
    .await
}

/// Builds the part of the observation that follows from `INFO`.
fn observe(info: &Info, is_writing_first_aof: bool, now: Time) -> NodeObservation {
    let role = info.role();
    let refuses_writes = role == Some(NodeRole::Primary) && info.is("aof_last_write_status", "err");
    let mut observation = NodeObservation {
        state: EngineState::Ready,
        role,
        position: info.position(),
        // The probe's own connection is not counted.
        connections: info.number::<u64>("connected_clients").map(|n| n.saturating_sub(1)),
        replicas: info.replicas(),
        detail: persistence_problem(info),
        blocked: if refuses_writes { persistence_problem(info) } else { None },
        ..NodeObservation::unknown(now, "")
    };
    if !info.is("loading", "0") {
        observation.state = EngineState::Starting;
        observation.detail = Some(format!(
            "loading data into memory, {} % done",
            info.text("loading_loaded_perc").unwrap_or("0")
        ));
    }
    if role == Some(NodeRole::Replica) {
        observe_link(info, &mut observation);
        if is_writing_first_aof && observation.state == EngineState::Ready {
            observation.state = EngineState::Starting;
            observation.detail =
                Some("all data is loaded; writing the first append-only file".into());
        }
    }
    observation
}

/// Adds the state of a replica's link. A replica is not ready before its first synchronization
/// since the start, or during a full one. One that has lost its primary stays ready, as it may have
/// to be promoted.
fn observe_link(info: &Info, observation: &mut NodeObservation) {
    let up = info.is("master_link_status", "up");
    observation.link_up = Some(up);
    if up || observation.state == EngineState::Starting {
        return;
    }
    let upstream = format!(
        "{}:{}",
        info.text("master_host").unwrap_or("?"),
        info.text("master_port").unwrap_or("?")
    );
    let down_since = info.number::<u64>("master_link_down_since_seconds");
    observation.lag_seconds = down_since.map(|s| s as f64);
    let (state, detail) = if info.is("master_sync_in_progress", "1") {
        (EngineState::Starting, format!("receiving all data from the primary {upstream}"))
    } else if let Some(seconds) = down_since {
        (EngineState::Ready, format!("disconnected from the primary {upstream} for {seconds} s"))
    } else {
        (EngineState::Starting, format!("not connected to the primary {upstream} yet"))
    };
    observation.state = state;
    observation.detail = Some(detail);
}

/// Describes a failure to write the append-only file or a snapshot.
fn persistence_problem(info: &Info) -> Option<String> {
    let failed = |key| info.text(key).is_some_and(|status| status != "ok");
    if failed("aof_last_write_status") {
        return Some("the last write to the append-only file failed, so the server refuses writes; check the disk".into());
    }
    if failed("rdb_last_bgsave_status") {
        return Some("the last snapshot failed, so the server refuses writes; check the disk and the free memory".into());
    }
    failed("aof_last_bgrewrite_status")
        .then(|| "the append-only file could not be rewritten and keeps growing; check the disk and the free memory".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_backlog_is_told_from_a_refusal() {
        let error = |kind: std::io::ErrorKind| RedisError::from(std::io::Error::from(kind));
        assert!(is_backlog_full(&error(std::io::ErrorKind::WouldBlock)));
        assert!(!is_backlog_full(&error(std::io::ErrorKind::ConnectionRefused)));
    }

    fn info(lines: &[&str]) -> Info {
        let usual =
            ["loading:0", "connected_clients:3", "master_replid:abc", "slave_repl_offset:7"];
        Info::parse(&usual.iter().chain(lines).fold(String::new(), |all, line| all + line + "\r\n"))
    }

    fn observed(lines: &[&str]) -> NodeObservation {
        observe(&info(lines), false, Time(0))
    }

    #[test]
    fn a_replica_is_ready_once_it_was_in_step() {
        let replica = ["role:slave", "master_host:10.0.0.1", "master_port:6379"];
        let with = |more: &[&'static str]| observed(&[&replica[..], more].concat());
        let up = with(&["master_link_status:up"]);
        assert_eq!(
            (up.state, up.link_up, up.detail, up.connections),
            (EngineState::Ready, Some(true), None, Some(2))
        );
        let writing =
            observe(&info(&[&replica[..], &["master_link_status:up"]].concat()), true, Time(0));
        assert_eq!((writing.state, writing.link_up), (EngineState::Starting, Some(true)));
        let never = with(&[
            "master_link_status:down",
            "master_sync_in_progress:0",
            "master_link_down_since_seconds:-1",
        ]);
        assert_eq!((never.state, never.link_up), (EngineState::Starting, Some(false)));
        let filling = with(&[
            "master_link_status:down",
            "master_sync_in_progress:1",
            "master_link_down_since_seconds:4",
        ]);
        assert_eq!(filling.state, EngineState::Starting);
        let lost = with(&[
            "master_link_status:down",
            "master_sync_in_progress:0",
            "master_link_down_since_seconds:4",
        ]);
        assert_eq!(
            (lost.state, lost.link_up, lost.lag_seconds),
            (EngineState::Ready, Some(false), Some(4.0))
        );
    }

    #[test]
    fn loading_is_not_ready_and_a_full_disk_is_told() {
        assert_eq!(observed(&["role:master", "loading:1"]).state, EngineState::Starting);
        assert!(
            observed(&["role:master", "aof_last_write_status:err"])
                .detail
                .unwrap()
                .contains("disk")
        );
        assert_eq!(observed(&["role:master", "aof_last_write_status:ok"]).detail, None);
    }
}
