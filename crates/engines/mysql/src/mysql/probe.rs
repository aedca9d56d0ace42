//! The probe's queries for MySQL.

use super::{
    failover::{HELD, position_of},
    status::renamed,
};
use crate::{
    connect::{Named, Session, by_name},
    observe::{observe, waiting},
    role::is_replica,
};
use mainstay_drivers::engine::{Exposure, Node};
use mainstay_model::{Time, node::NodeObservation};

const CLIENTS: &str = "SELECT COUNT(*) AS clients FROM information_schema.PROCESSLIST
 WHERE USER NOT IN ('mainstay', 'mainstay_replication', 'system user', 'event_scheduler')";

pub(crate) async fn seen(
    node: &Node,
    session: &mut Session,
    now: Time,
) -> sqlx::Result<NodeObservation> {
    let held = session.try_rows(HELD).await?.first().map(by_name).unwrap_or_default();
    let clients = session.try_rows(CLIENTS).await?.first().map(by_name).unwrap_or_default();
    let following =
        session.try_rows("SHOW REPLICA STATUS").await?.first().map(by_name).map(renamed);
    let following = following.filter(|_| node.plan.peers.is_none());
    let followers = session.try_rows("SHOW REPLICAS").await?;
    let is_served = node.exposure == Exposure::Served;
    // The role file says replica, but replication has not started: the node's GTID set was not
    // compared yet, or has diverged.
    let is_told = is_served && is_replica(&node.paths.data) == Some(true);
    let is_idle =
        is_told && following.as_ref().is_none_or(|status| stopped(status) && !has_trouble(status));
    let mut observed = NodeObservation {
        replicas: followers.iter().filter_map(|row| by_name(row).remove("Host")).collect(),
        position: Some(position_of(&held, following.as_ref())),
        ..observe(&clients, following.as_ref().filter(|_| !is_idle), is_idle, now)
    };
    if is_served {
        observed.pending_settings = waiting(node, session).await?;
    }
    Ok(observed)
}

fn stopped(status: &Named) -> bool {
    ["Slave_IO_Running", "Slave_SQL_Running"]
        .iter()
        .all(|thread| status.get(*thread).is_some_and(|said| said == "No"))
}

fn has_trouble(status: &Named) -> bool {
    ["Last_IO_Error", "Last_SQL_Error"]
        .iter()
        .any(|error| status.get(*error).is_some_and(|why| !why.is_empty()))
}
