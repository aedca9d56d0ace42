//! The probe's queries for MySQL.

use super::{
    failover::{SELECT_EXECUTED, parse_position},
    status::with_mariadb_names,
};
use crate::{
    connect::{NamedRow, Session, to_named_row},
    observe::{observe, pending_settings},
    role::is_replica,
};
use mainstay_drivers::engine::{Exposure, Node};
use mainstay_model::{Time, node::NodeObservation};

const COUNT_CLIENTS: &str = "SELECT COUNT(*) AS clients FROM information_schema.PROCESSLIST
 WHERE USER NOT IN ('mainstay', 'mainstay_replication', 'system user', 'event_scheduler')";

/// Reads the node's role, position, clients and replicas, and its settings that wait for a restart.
pub(crate) async fn observe_replication(
    node: &Node,
    session: &mut Session,
    now: Time,
) -> sqlx::Result<NodeObservation> {
    let executed =
        session.try_rows(SELECT_EXECUTED).await?.first().map(to_named_row).unwrap_or_default();
    let clients =
        session.try_rows(COUNT_CLIENTS).await?.first().map(to_named_row).unwrap_or_default();
    let replica_status = session
        .try_rows("SHOW REPLICA STATUS")
        .await?
        .first()
        .map(to_named_row)
        .map(with_mariadb_names);
    // A member of a multi-primary group never counts as a replica.
    let replica_status = if node.plan.peers.is_none() { replica_status } else { None };
    let replica_hosts = session.try_rows("SHOW REPLICAS").await?;
    // This is false for an isolated instance, which only the agent can reach and which never
    // replicates.
    let is_served = node.exposure == Exposure::Served;
    // The role file says replica, but replication has not started: the node's GTID set was not
    // compared yet, or has diverged.
    let has_replica_role = is_served && is_replica(&node.paths.data) == Some(true);
    let is_unstarted_replica = has_replica_role
        && replica_status
            .as_ref()
            .is_none_or(|status| are_threads_stopped(status) && !has_error(status));
    let started_status = if is_unstarted_replica { None } else { replica_status.as_ref() };
    let mut observed = NodeObservation {
        replicas: replica_hosts.iter().filter_map(|row| to_named_row(row).remove("Host")).collect(),
        position: Some(parse_position(&executed, replica_status.as_ref())),
        ..observe(&clients, started_status, is_unstarted_replica, now)
    };
    if is_served {
        observed.pending_settings = pending_settings(node, session).await?;
    }
    Ok(observed)
}

fn are_threads_stopped(status: &NamedRow) -> bool {
    ["Slave_IO_Running", "Slave_SQL_Running"]
        .iter()
        .all(|thread| status.get(*thread).is_some_and(|value| value == "No"))
}

fn has_error(status: &NamedRow) -> bool {
    ["Last_IO_Error", "Last_SQL_Error"]
        .iter()
        .any(|column| status.get(*column).is_some_and(|error| !error.is_empty()))
}
