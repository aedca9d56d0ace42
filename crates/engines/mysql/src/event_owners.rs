//! Keeps each scheduled event of a multi-primary cluster on one node.
//!
//! An event is enabled or disabled on its owner: the node that last created or altered it. The
//! other nodes mark it as replicated, whatever its state is. A node whose data was copied from the
//! owner would be a second owner. So a node starts with its scheduler off, and first gives up the
//! events that came with such a copy.

use crate::{
    connect::{Session, admin_session, literal, peer_session},
    dialect::{Vendor, dialect},
    events,
    name_list::format_first_names,
    names::REPLICATION,
    parameters::ConfigLine,
    role,
};
use futures::future::try_join_all;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
    multi_primary::MultiPrimary,
};
use mainstay_engine_support::Row;
use mainstay_model::{
    amount::parse_bool,
    backup::{Check, NeededSetting},
    health::{EngineWarning, EngineWarningKind},
    text::pluralize,
};
use std::collections::BTreeMap;

const SCHEDULER: &str = "event_scheduler";
const ENABLED: &str = "ENABLED";
const DISABLED: &str = "DISABLED";

/// Selects the status of each event that needs an owner. A one-time event that was due more than a
/// day ago needs none. The margin is a day, because its time is in its own time zone.
const EVENT_STATUSES_QUERY: &str =
    "SELECT EVENT_SCHEMA, EVENT_NAME, STATUS FROM information_schema.EVENTS
 WHERE EXECUTE_AT IS NULL OR EXECUTE_AT > UTC_TIMESTAMP() - INTERVAL 1 DAY";

/// The status of each event on one node, by the event's name with its database.
type EventStatuses = BTreeMap<String, String>;

/// Returns the query for the events with this status, in the form that [`events::alter_all`] takes.
fn events_with_status(status: &str) -> String {
    format!(
        "SELECT EVENT_SCHEMA, EVENT_NAME, DEFINER, COLLATION_CONNECTION FROM information_schema.EVENTS
          WHERE STATUS = '{status}'"
    )
}

/// Returns the configuration line that keeps the scheduler off until [`after_start`]. It must
/// follow the chosen settings.
pub(super) fn config_line(node: &Node) -> Option<ConfigLine> {
    node.plan.peers.is_some().then(|| (SCHEDULER, "OFF".into()))
}

/// Whether `event_scheduler` is on, by the cluster's settings or else by the vendor's default.
fn is_scheduler_wanted(node: &Node) -> bool {
    let chosen = node.plan.settings.get(SCHEDULER).and_then(|value| parse_bool(value));
    let rows = (dialect(node).parameters)();
    let is_on_by_default = |Row(name, _, default, ..): &Row| *name == SCHEDULER && *default == "on";
    chosen.unwrap_or_else(|| rows.iter().any(is_on_by_default))
}

/// Returns the check that turns the scheduler off in a copy, if the restored data has events that
/// would run.
pub(super) async fn check_restored(node: &Node, session: &mut Session) -> Result<Option<Check>> {
    let enabled = session.rows("listing its events", &events_with_status(ENABLED)).await?.len();
    if enabled == 0 || !is_scheduler_wanted(node) {
        return Ok(None);
    }
    let detail = format!("the data has {}", pluralize(enabled, "scheduled event"));
    let setting =
        NeededSetting { name: SCHEDULER.into(), value: Some("off".into()), only_in_copies: true };
    Ok(Some(Check { setting: Some(Box::new(setting)), ..Check::new("jobs", true, detail) }))
}

/// Gives up the events that came with a copy of another node, and then starts the scheduler. It
/// must run before the node's role is written, which ends the first start.
pub(super) async fn after_start(node: &Node) -> Result<()> {
    const ACTION: &str = "setting up its events";
    if node.plan.peers.is_none() || node.exposure == Exposure::Isolated {
        return Ok(());
    }
    let mut session = admin_session(node).await?;
    session.run(ACTION, "SET SESSION sql_log_bin = 0 /*M! , wsrep_on = OFF */").await?;
    if role::is_first_start(&node.paths.data) {
        let replicated = match dialect(node).vendor {
            Vendor::MariaDb => "DISABLE ON SLAVE",
            Vendor::MySql => "DISABLE ON REPLICA",
        };
        let copied = session.rows(ACTION, &events_with_status(ENABLED)).await?;
        events::alter_all(&mut session, ACTION, copied, replicated).await?;
    }
    if is_scheduler_wanted(node) {
        session.run(ACTION, "SET GLOBAL event_scheduler = ON").await?;
    }
    // The other nodes see this node's events only with this privilege.
    let user = literal(REPLICATION);
    let granted = format!("SELECT Event_priv FROM mysql.user WHERE User = {user} AND Host = '%'");
    if session.scalar(ACTION, &granted).await? == "N" {
        session.run(ACTION, &format!("GRANT EVENT ON *.* TO {user}@'%'")).await?;
    }
    Ok(())
}

/// Makes `node` the owner of the events of the running `leaving`. The statements are replicated,
/// which marks the events there.
pub(super) async fn take_over(node: &Node, leaving: &ClusterPeer) -> Result<()> {
    const ACTION: &str = "taking over events";
    let mut owner = peer_session(node, leaving).await?;
    let mut session = admin_session(node).await?;
    for (status, change) in [(ENABLED, "ENABLE"), (DISABLED, "DISABLE")] {
        let owned = owner.rows(ACTION, &events_with_status(status)).await?;
        events::alter_all(&mut session, ACTION, owned, change).await?;
    }
    Ok(())
}

async fn read_states(session: &mut Session) -> Result<EventStatuses> {
    let rows = session.rows("listing its events", EVENT_STATUSES_QUERY).await?;
    let entries = rows.iter().filter_map(|row| match row.as_slice() {
        [Some(database), Some(name), Some(status)] => {
            Some((format!("{database}.{name}"), status.clone()))
        }
        _ => None,
    });
    Ok(entries.collect())
}

async fn read_peer_states(node: &Node, other: &ClusterPeer) -> Result<EventStatuses> {
    read_states(&mut peer_session(node, other).await?).await
}

/// Names the events that do not run exactly once. A node outside the cluster cannot write, so its
/// events count as not running.
pub(super) async fn ownership_warning(
    node: &Node,
    session: &mut Session,
    members: &dyn MultiPrimary,
) -> Result<Option<EngineWarning>> {
    let Some(peers) = &node.plan.peers else { return Ok(None) };
    if !is_scheduler_wanted(node) {
        return Ok(None);
    }
    let local = read_states(session).await?;
    if local.is_empty() {
        return Ok(None);
    }
    let connected = members.membership(node).await?.others;
    let mut reads = vec![];
    for other in peers {
        if connected.contains(&other.name) {
            reads.push(read_peer_states(node, other));
        }
    }
    let others = try_join_all(reads).await?;
    let message = describe_faults(&local, &others);
    Ok(message.map(|message| EngineWarning {
        kind: EngineWarningKind::Other,
        sentence: message,
        actions: vec![],
    }))
}

/// Describes the events that run on several nodes or on none, and says how to fix them.
fn describe_faults(local: &EventStatuses, others: &[EventStatuses]) -> Option<String> {
    let mut duplicated = vec![];
    let mut orphaned = vec![];
    for (name, status) in local {
        let statuses =
            Vec::from_iter(others.iter().filter_map(|other| other.get(name)).chain([status]));
        let count =
            |wanted: &str| statuses.iter().filter(|status| status.as_str() == wanted).count();
        // A node that lacks the event is applying its creation or removal.
        let is_everywhere = statuses.len() > others.len();
        if count(ENABLED) > 1 {
            duplicated.push(name.clone());
        } else if is_everywhere && count(ENABLED) + count(DISABLED) == 0 {
            orphaned.push(name.clone());
        }
    }
    let mut problems = vec![];
    if !duplicated.is_empty() {
        problems.push(format!(
            "scheduled events run on several nodes: {}",
            format_first_names(&duplicated)
        ));
    }
    if !orphaned.is_empty() {
        problems
            .push(format!("scheduled events run on no node: {}", format_first_names(&orphaned)));
    }
    let remedy = "run ALTER EVENT ... ENABLE once for each, or DISABLE if it must not run";
    (!problems.is_empty()).then(|| format!("{}; {remedy}", problems.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_needs_exactly_one_owner() {
        const REPLICATED: &str = "SLAVESIDE_DISABLED";
        let with =
            |status: &str| EventStatuses::from([("shop.bill".to_string(), status.to_string())]);
        for (local, other, fault) in [
            (ENABLED, REPLICATED, None),
            (REPLICATED, ENABLED, None),
            (REPLICATED, DISABLED, None),
            (ENABLED, ENABLED, Some("scheduled events run on several nodes: shop.bill")),
            (REPLICATED, REPLICATED, Some("scheduled events run on no node: shop.bill")),
        ] {
            let found = describe_faults(&with(local), &[with(other), with(REPLICATED)]);
            let first = found.as_deref().and_then(|message| message.split(';').next());
            assert_eq!(first, fault, "{local} {other}");
        }
        assert_eq!(describe_faults(&with(REPLICATED), &[EventStatuses::new()]), None);
    }
}
