//! One look at a node: a login on the private socket and a few short questions.

use super::{
    config::{pair, question},
    connect::{Named, Session, TOO_MANY_CONNECTIONS, by_name, cells, is_timeout, server_error, try_admin, words},
    gtid, mysql, parameters, role,
};
use crate::common::served_instance;
use mainstay_drivers::engine::PROBE_TIMEOUT;
use mainstay_drivers::{
    engine::{Exposure, Node},
    runtime::InstanceState,
};
use mainstay_model::{
    Time,
    engine::WaitingSetting,
    node::{EngineState, NodeRole, Observed},
};

const STANDING: &str = "
SELECT @@gtid_binlog_pos AS written, @@gtid_slave_pos AS applied,
       (SELECT COUNT(*) FROM information_schema.PROCESSLIST
         WHERE USER NOT IN ('mainstay', 'mainstay_replication', 'system user', 'event_scheduler')) AS clients";

pub(super) async fn probe(node: &Node, now: Time) -> Observed {
    match tokio::time::timeout(PROBE_TIMEOUT, look(node, now)).await {
        Ok(observed) => observed,
        Err(_) => Observed::unknown(now, format!("the server did not answer within {PROBE_TIMEOUT:?}")),
    }
}

async fn look(node: &Node, now: Time) -> Observed {
    let mut session = match try_admin(node).await {
        Ok(session) => session,
        // Somebody listens and does not answer: it hangs, and what it is nobody knows.
        Err(e) if is_timeout(&e) => return Observed::unknown(now, "the server does not answer"),
        Err(e) => match server_error(&e) {
            Some((TOO_MANY_CONNECTIONS, _)) => {
                return Observed::unknown(now, "clients use all connections; close some in the application, or raise max_connections");
            }
            Some((_, said)) => return Observed::unknown(now, format!("the server rejected Mainstay's login: {said}")),
            None => return without_server(node, now, &words(&e)).await,
        },
    };
    match seen(node, &mut session, now).await {
        Ok(observed) => observed,
        Err(e) => Observed::unknown(now, format!("the server accepted the login, but did not answer: {}", words(&e))),
    }
}

async fn seen(node: &Node, session: &mut Session, now: Time) -> sqlx::Result<Observed> {
    if mysql::is_mysql(node) {
        return mysql::probe::seen(node, session, now).await;
    }
    let standing = session.try_rows(STANDING).await?.first().map(by_name).unwrap_or_default();
    let following = session.try_rows("SHOW SLAVE STATUS").await?.first().map(by_name);
    let followers = session.try_rows("SHOW SLAVE HOSTS").await?;
    let replicas = followers.iter().filter_map(|row| by_name(row).remove("Host")).collect();
    // Told to be one, and without replication: it could not begin.
    let idle = node.exposure == Exposure::Served && following.is_none() && role::is_replica(&node.paths.data) == Some(true);
    let mut observed = Observed { replicas, ..observe(&standing, following.as_ref(), idle, now) };
    if node.exposure == Exposure::Served {
        observed.waiting = waiting(node, session).await?;
    }
    Ok(observed)
}

/// Settings that the server reads when it starts and has otherwise now.
pub(super) async fn waiting(node: &Node, session: &mut Session) -> sqlx::Result<Vec<WaitingSetting>> {
    let mut wanted = parameters::wanted(parameters::rows_of(node), &node.plan.settings).unwrap_or_default();
    wanted.retain(|w| w.needs_restart);
    let now = session.try_rows(&question(&wanted)).await?.iter().filter_map(|row| pair(cells(row))).collect();
    Ok(wanted.iter().filter_map(|w| w.waiting(&now)).collect())
}

/// Nobody listens: the runtime knows whether there is a process, and the directory may know why not.
async fn without_server(node: &Node, now: Time, why: &str) -> Observed {
    let unseen = Observed::unknown(now, format!("no answer on the socket: {why}"));
    if node.exposure == Exposure::Isolated {
        return unseen;
    }
    let (state, detail) = match node.runtime.inspect(&served_instance(node)).await.map(|i| i.state) {
        Ok(InstanceState::Running) => {
            (EngineState::Starting, Some("the process is running, but does not accept connections yet".to_string()))
        }
        Ok(InstanceState::Crashed { detail }) => (EngineState::Crashed, Some(lost(node).unwrap_or(detail))),
        Ok(InstanceState::Stopped) => (EngineState::Stopped, lost(node)),
        Err(_) => return unseen,
    };
    Observed { state, detail, ..unseen }
}

fn lost(node: &Node) -> Option<String> {
    let file = role::file(&node.paths.data);
    let sentence = || {
        format!(
            "{} is missing, which means that this node has lost its data. The node does not start empty, to protect the data of its \
             replicas; promote a replica or restore a backup",
            file.display()
        )
    };
    // Where all nodes accept writes, a node without data gets them from another one.
    (node.plan.peers.is_none() && !file.is_file()).then(sentence)
}

pub(super) fn observe(standing: &Named, following: Option<&Named>, idle: bool, now: Time) -> Observed {
    let text = |key: &str| standing.get(key).map(String::as_str).unwrap_or_default();
    let mut seen = Observed {
        state: EngineState::Ready,
        role: Some(if following.is_some() || idle { NodeRole::Replica } else { NodeRole::Primary }),
        position: gtid::position(if following.is_some() { text("applied") } else { text("written") }),
        connections: text("clients").parse().ok(),
        detail: None,
        ..Observed::unknown(now, "")
    };
    if idle {
        seen.link_up = Some(false);
        seen.detail = Some("this replica does not replicate; restart it, or rebuild it with `cluster resync`".into());
    }
    if let Some(status) = following {
        let is_running = |thread: &str| status.get(thread).is_some_and(|said| said == "Yes");
        let up = is_running("Slave_IO_Running") && is_running("Slave_SQL_Running");
        seen.link_up = Some(up);
        seen.apply_error = status.get("Last_SQL_Error").filter(|why| !why.is_empty() && !is_running("Slave_SQL_Running")).cloned();
        seen.lag_seconds = status.get("Seconds_Behind_Master").and_then(|s| s.parse().ok());
        seen.detail = (!up).then(|| trouble(status));
    }
    seen
}

/// Why a replica does not follow, the lasting reasons first.
fn trouble(status: &Named) -> String {
    let text = |key: &str| status.get(key).map(String::as_str).unwrap_or_default();
    let primary = format!("{}:{}", text("Master_Host"), text("Master_Port"));
    match (text("Last_SQL_Error"), text("Last_IO_Error")) {
        ("", "") => format!("not connected to the primary {primary} yet"),
        ("", why) => format!("disconnected from the primary {primary}: {why}"),
        (why, _) => format!("a change of the primary {primary} could not be applied: {why}; rebuild this replica with `cluster resync`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(pairs: &[(&str, &str)]) -> Named {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn a_replica_follows_when_both_of_its_threads_run() {
        let standing = named(&[("written", "0-7-3"), ("applied", "0-9-4"), ("clients", "2")]);
        let with = |pairs: &[(&str, &str)]| observe(&standing, Some(&named(pairs)), false, Time(0));
        let up = with(&[("Slave_IO_Running", "Yes"), ("Slave_SQL_Running", "Yes"), ("Seconds_Behind_Master", "0")]);
        assert_eq!((up.role, up.link_up, up.lag_seconds, up.detail), (Some(NodeRole::Replica), Some(true), Some(0.0), None));
        assert_eq!((up.position.unwrap().text.as_str(), up.connections), ("0-9-4", Some(2)));
        let stopped = with(&[("Slave_IO_Running", "Yes"), ("Slave_SQL_Running", "No"), ("Last_SQL_Error", "Duplicate entry")]);
        assert_eq!((stopped.link_up, stopped.lag_seconds), (Some(false), None));
        assert!(stopped.detail.unwrap().contains("Duplicate entry"));
        assert_eq!((stopped.apply_error.as_deref(), up.apply_error), (Some("Duplicate entry"), None));
        let primary = observe(&standing, None, false, Time(0));
        assert_eq!((primary.role, primary.link_up, primary.position.unwrap().bytes), (Some(NodeRole::Primary), None, 3 * 1024));
        assert_eq!(observe(&standing, None, true, Time(0)).link_up, Some(false));
    }
}
