//! Probes a node with a short session on the private socket, mainly from `INFO`.
//!
//! The probe does not report a connected replica's lag: a replica knows what it has received, but
//! not what its primary has written, so the lag follows from the positions of both.
//! `master_last_io_seconds_ago` is not the lag either, because an idle primary pings only every ten
//! seconds.

use crate::{
    cluster,
    config::question,
    connect::{FULL, try_admin},
    disk_state,
    info::Info,
    keydb, limits, parameters, role, zero_tail,
};
use mainstay_drivers::{
    disk_state::DataOnDisk,
    engine::{Exposure, Node, PROBE_TIMEOUT},
};
use mainstay_engine_support::{by_process, is_backlog_full};
use mainstay_model::{
    Time,
    engine::PendingSetting,
    node::{EngineState, NodeObservation, NodeRole},
};
use redis::{ErrorKind, RedisError, aio::MultiplexedConnection};

/// A replica whose primary runs has found it by then.
const CONNECTS_WITHIN_SECONDS: u64 = 4;
const DEFAULT_MAX_CLIENTS: u64 = 10_000;

pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    match tokio::time::timeout(PROBE_TIMEOUT, look(node, now)).await {
        Ok(observed) => observed,
        Err(_) => NodeObservation::unknown(
            now,
            format!("the server did not answer within {PROBE_TIMEOUT:?}"),
        ),
    }
}

async fn look(node: &Node, now: Time) -> NodeObservation {
    let mut link = match try_admin(node).await {
        Ok(link) => link,
        // Somebody listens and does not answer: it hangs, and what it is nobody knows.
        Err(e) if e.is_timeout() || is_backlog_full(&e) => {
            return NodeObservation::unknown(now, "the server does not answer");
        }
        Err(e) if e.kind() == ErrorKind::Io => return without_server(node, now, &e).await,
        Err(e) if e.code() == Some(FULL) => {
            return without_free_connection(node, now, e.detail().unwrap_or(FULL));
        }
        Err(e) => {
            return NodeObservation::unknown(
                now,
                format!("the server rejected Mainstay's login: {e}"),
            );
        }
    };
    match redis::cmd("INFO").query_async::<String>(&mut link).await {
        Ok(text) => {
            let info = Info::parse(&text);
            let unfinished = role::writes_first_log(node, &info);
            let mut seen = NodeObservation {
                pending_settings: waiting(node, &mut link).await,
                ..observe(&info, unfinished, now)
            };
            seen.health.limits = limits::all(&info, &node.plan.cluster_name);
            seen.detail = seen.detail.or_else(|| zero_tail::note(node));
            let seen = if node.plan.peers.is_none() && node.exposure == Exposure::Served {
                with_files(node, seen, &info).await
            } else {
                seen
            };
            if cluster::is_member(node) {
                return as_shard(node, seen, &info, &mut link).await;
            }
            if node.plan.peers.is_some() && node.exposure == Exposure::Served {
                keydb::observe(seen, &mut link).await
            } else {
                seen
            }
        }
        Err(e) => NodeObservation::unknown(
            now,
            format!("the server accepted the login, but did not answer a command: {e}"),
        ),
    }
}

/// A replica that does not find its primary after a start knows no offset. Its files do, and it may
/// have to take over with them.
async fn with_files(node: &Node, seen: NodeObservation, info: &Info) -> NodeObservation {
    disk_state::note(node, info, seen.at).await;
    let is_alone = info.is("master_link_down_since_seconds", "-1")
        && info.is("loading", "0")
        && info.is("master_sync_in_progress", "0");
    if !is_alone
        || info.number::<u64>("uptime_in_seconds") < Some(CONNECTS_WITHIN_SECONDS)
        || role::writes_first_log(node, info)
    {
        return seen;
    }
    match disk_state::read(node).await.ok().flatten().map(|stored| stored.data) {
        Some(DataOnDisk::Wal(end)) => {
            NodeObservation { state: EngineState::Ready, position: Some(end.position), ..seen }
        }
        _ => seen,
    }
}

/// A replica that has not found its primary since its start has its data from its log, and may have
/// to take over.
async fn as_shard(
    node: &Node,
    mut seen: NodeObservation,
    info: &Info,
    link: &mut MultiplexedConnection,
) -> NodeObservation {
    let is_waiting = seen.link_up == Some(false)
        && info.is("loading", "0")
        && !info.is("master_sync_in_progress", "1");
    if is_waiting && !role::writes_first_log(node, info) {
        seen.state = EngineState::Ready;
    }
    if seen.state != EngineState::Ready {
        return seen;
    }
    match cluster::observe(node, info, link).await {
        Some(shard) => NodeObservation { shard: Some(Box::new(shard)), ..seen },
        None => NodeObservation::unknown(seen.at, "the server does not report its slots"),
    }
}

/// Settings that the server reads when it starts and has otherwise now. The defaults that differ
/// within the family are none of them.
async fn waiting(node: &Node, link: &mut MultiplexedConnection) -> Vec<PendingSetting> {
    let mut wanted = parameters::wanted("no", &node.plan.settings).unwrap_or_default();
    wanted.retain(|w| w.needs_restart);
    let now = question(&wanted).query_async(link).await.unwrap_or_default();
    if node.exposure == Exposure::Isolated {
        vec![]
    } else {
        wanted.iter().filter_map(|w| w.waiting(&now)).collect()
    }
}

/// The server has no connection in reserve for Mainstay, so nothing else is known of it.
fn without_free_connection(node: &Node, now: Time, why: &str) -> NodeObservation {
    let max = node
        .plan
        .settings
        .get("maxclients")
        .and_then(|max| max.parse().ok())
        .unwrap_or(DEFAULT_MAX_CLIENTS);
    let mut seen = NodeObservation::unknown(now, why);
    seen.health.limits.push(limits::connections(max, max, &node.plan.cluster_name));
    seen
}

async fn without_server(node: &Node, now: Time, e: &RedisError) -> NodeObservation {
    by_process(
        node,
        NodeObservation::unknown(now, format!("no answer on the socket: {e}")),
        Some(role::file(&node.paths.data)),
    )
    .await
}

fn observe(info: &Info, unfinished: bool, now: Time) -> NodeObservation {
    let role = info.role();
    let mut seen = NodeObservation {
        state: EngineState::Ready,
        role,
        position: info.position(),
        // Without this look itself.
        connections: info.number::<u64>("connected_clients").map(|n| n.saturating_sub(1)),
        replicas: info.replicas(),
        detail: trouble(info),
        blocked: trouble(info)
            .filter(|_| role == Some(NodeRole::Primary) && info.is("aof_last_write_status", "err")),
        ..NodeObservation::unknown(now, "")
    };
    if !info.is("loading", "0") {
        seen.state = EngineState::Starting;
        seen.detail = Some(format!(
            "loading data into memory, {} % done",
            info.text("loading_loaded_perc").unwrap_or("0")
        ));
    }
    if role == Some(NodeRole::Replica) {
        observe_link(info, &mut seen);
        if unfinished && seen.state == EngineState::Ready {
            seen.state = EngineState::Starting;
            seen.detail = Some("all data is loaded; writing the first append-only file".into());
        }
    }
    seen
}

/// A replica that never was in step since it started, or is being filled anew, does not serve yet.
/// One that lost its primary still does: it may have to become one.
fn observe_link(info: &Info, seen: &mut NodeObservation) {
    let up = info.is("master_link_status", "up");
    seen.link_up = Some(up);
    if up || seen.state == EngineState::Starting {
        return;
    }
    let upstream = format!(
        "{}:{}",
        info.text("master_host").unwrap_or("?"),
        info.text("master_port").unwrap_or("?")
    );
    let down_since = info.number::<u64>("master_link_down_since_seconds");
    seen.lag_seconds = down_since.map(|s| s as f64);
    let (state, detail) = if info.is("master_sync_in_progress", "1") {
        (EngineState::Starting, format!("receiving all data from the primary {upstream}"))
    } else if let Some(seconds) = down_since {
        (EngineState::Ready, format!("disconnected from the primary {upstream} for {seconds} s"))
    } else {
        (EngineState::Starting, format!("not connected to the primary {upstream} yet"))
    };
    seen.state = state;
    seen.detail = Some(detail);
}

fn trouble(info: &Info) -> Option<String> {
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

    fn seen(lines: &[&str]) -> NodeObservation {
        observe(&info(lines), false, Time(0))
    }

    #[test]
    fn a_replica_is_ready_once_it_was_in_step() {
        let replica = ["role:slave", "master_host:10.0.0.1", "master_port:6379"];
        let with = |more: &[&'static str]| seen(&[&replica[..], more].concat());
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
        assert_eq!(seen(&["role:master", "loading:1"]).state, EngineState::Starting);
        assert!(
            seen(&["role:master", "aof_last_write_status:err"]).detail.unwrap().contains("disk")
        );
        assert_eq!(seen(&["role:master", "aof_last_write_status:ok"]).detail, None);
    }
}
