//! Probes a node with a login on the private socket and a few short queries.

use crate::{
    connect::{
        Session, TOO_MANY_CONNECTIONS, error_message, is_timeout, server_error, to_named_row,
        try_admin_session,
    },
    dialect::{Vendor, dialect},
    health, mysql,
    observe::{observe, pending_settings},
    role,
    semi_sync::switches,
    start_limits,
};
use mainstay_drivers::engine::{Exposure, Node, PROBE_TIMEOUT};
use mainstay_engine_support::{is_backlog_full, observe_by_process};
use mainstay_model::{
    Time,
    node::{NodeObservation, NodeRole},
};

const SERVER_STATUS: &str = "
SELECT
    @@gtid_binlog_pos AS written,
    @@gtid_slave_pos AS applied,
    (
        SELECT COUNT(*)
        FROM information_schema.PROCESSLIST
        WHERE USER NOT IN ('mainstay', 'mainstay_replication', 'system user', 'event_scheduler')
    ) AS clients";

pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    match tokio::time::timeout(PROBE_TIMEOUT, connect_and_observe(node, now)).await {
        Ok(observed) => observed,
        Err(_) => NodeObservation::unknown(
            now,
            format!("the server did not answer within {PROBE_TIMEOUT:?}"),
        ),
    }
}

async fn connect_and_observe(node: &Node, now: Time) -> NodeObservation {
    let mut session = match try_admin_session(node).await {
        Ok(session) => session,
        // The server listens but does not answer, so it hangs and its state is unknown.
        Err(e) if is_timeout(&e) || is_backlog_full(&e) => {
            return NodeObservation::unknown(now, "the server does not answer");
        }
        Err(e) => match server_error(&e) {
            Some((TOO_MANY_CONNECTIONS, _)) => {
                return NodeObservation::unknown(
                    now,
                    "clients use all connections; close some in the application, or raise max_connections",
                );
            }
            Some((_, message)) => {
                return NodeObservation::unknown(
                    now,
                    format!("the server rejected Mainstay's login: {message}"),
                );
            }
            None => return observe_process(node, now, &error_message(&e)).await,
        },
    };
    match observe_with_limits(node, &mut session, now).await {
        Ok(observed) => {
            mysql::login_cache::refresh(node, session).await;
            observed
        }
        Err(e) => NodeObservation::unknown(
            now,
            format!("the server accepted the login, but did not answer: {}", error_message(&e)),
        ),
    }
}

/// Observes the node, and adds its use of connections and whether it was started without the limit
/// for its relay log.
async fn observe_with_limits(
    node: &Node,
    session: &mut Session,
    now: Time,
) -> sqlx::Result<NodeObservation> {
    let mut observed = observe_replication(node, session, now).await?;
    let is_only_primary = observed.role == Some(NodeRole::Primary) && node.plan.peers.is_none();
    if is_only_primary && node.exposure == Exposure::Served {
        let (waits, _) = switches::read_status(session).await?;
        observed.waits_for_replica = Some(waits);
    }
    observed.health.limits.extend(health::connection_limit(node, session).await?);
    observed.health.is_start_outdated = start_limits::lacks_relay_limit(node, session).await?;
    Ok(observed)
}

/// Reads the node's role, position, clients and replicas, and its settings that wait for a restart.
pub(crate) async fn observe_replication(
    node: &Node,
    session: &mut Session,
    now: Time,
) -> sqlx::Result<NodeObservation> {
    if dialect(node).vendor == Vendor::MySql {
        return mysql::probe::observe_replication(node, session, now).await;
    }
    let server_status =
        session.try_rows(SERVER_STATUS).await?.first().map(to_named_row).unwrap_or_default();
    let replica_status = session.try_rows("SHOW SLAVE STATUS").await?.first().map(to_named_row);
    let replica_hosts = session.try_rows("SHOW SLAVE HOSTS").await?;
    let replicas =
        replica_hosts.iter().filter_map(|row| to_named_row(row).remove("Host")).collect();
    // The role file says replica, but replication could not start.
    let is_unstarted_replica = node.exposure == Exposure::Served
        && replica_status.is_none()
        && role::is_replica(&node.paths.data) == Some(true);
    let mut observed = NodeObservation {
        replicas,
        ..observe(&server_status, replica_status.as_ref(), is_unstarted_replica, now)
    };
    if node.exposure == Exposure::Served {
        observed.pending_settings = pending_settings(node, session).await?;
    }
    Ok(observed)
}

/// Judges a node that does not answer on its socket by its process and its data.
async fn observe_process(node: &Node, now: Time, reason: &str) -> NodeObservation {
    // A missing role file means that the data is lost. That does not hold in a multi-primary
    // cluster, where a node without data gets it from another node.
    observe_by_process(
        node,
        NodeObservation::unknown(now, format!("no answer on the socket: {reason}")),
        node.plan.peers.is_none().then(|| role::role_file_path(&node.paths.data)),
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::NamedRow;

    fn named(pairs: &[(&str, &str)]) -> NamedRow {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn a_replica_follows_when_both_of_its_threads_run() {
        let server_status = named(&[("written", "0-7-3"), ("applied", "0-9-4"), ("clients", "2")]);
        let with =
            |pairs: &[(&str, &str)]| observe(&server_status, Some(&named(pairs)), false, Time(0));
        let up = with(&[
            ("Slave_IO_Running", "Yes"),
            ("Slave_SQL_Running", "Yes"),
            ("Seconds_Behind_Master", "0"),
        ]);
        assert_eq!(
            (up.role, up.link_up, up.lag_seconds, up.detail),
            (Some(NodeRole::Replica), Some(true), Some(0.0), None)
        );
        assert_eq!((up.position.unwrap().text.as_str(), up.connections), ("0-9-4", Some(2)));
        let stopped = with(&[
            ("Slave_IO_Running", "Yes"),
            ("Slave_SQL_Running", "No"),
            ("Last_SQL_Error", "Duplicate entry"),
        ]);
        assert_eq!((stopped.link_up, stopped.lag_seconds), (Some(false), None));
        assert!(stopped.detail.unwrap().contains("Duplicate entry"));
        assert_eq!(
            (stopped.apply_error, up.apply_error),
            (Some(mainstay_model::Sensitive("Duplicate entry").to_string()), None)
        );
        let primary = observe(&server_status, None, false, Time(0));
        assert_eq!(
            (primary.role, primary.link_up, primary.position.unwrap().bytes),
            (Some(NodeRole::Primary), None, 3 * 1024)
        );
        assert_eq!(observe(&server_status, None, true, Time(0)).link_up, Some(false));
    }
}
