//! Turns the results of a probe's queries into the observed state of the node.

use crate::{
    config::{first_two_values, show_variables_query},
    connect::{NamedRow, Session, cells},
    gtid,
    parameters::catalogue,
};
use mainstay_drivers::engine::Node;
use mainstay_model::{
    Sensitive, Time,
    engine::PendingSetting,
    node::{EngineState, NodeObservation, NodeRole},
};

/// Returns the settings whose chosen value takes effect only after a restart.
pub(crate) async fn pending_settings(
    node: &Node,
    session: &mut Session,
) -> sqlx::Result<Vec<PendingSetting>> {
    let mut wanted = catalogue::wanted(node, &node.plan.settings).unwrap_or_default();
    wanted.retain(|setting| setting.needs_restart);
    let current = session
        .try_rows(&show_variables_query(&wanted))
        .await?
        .iter()
        .filter_map(|row| first_two_values(cells(row)))
        .collect();
    Ok(wanted.iter().filter_map(|setting| setting.pending_change(&current)).collect())
}

/// Builds the observation. `replica_status` is the row of `SHOW SLAVE STATUS`, and
/// `is_unstarted_replica` means that the node is a replica whose replication has not started.
/// `server_status` has the number of `clients`, and for MariaDB the GTIDs that it has `written` and
/// `applied`. MySQL's caller sets the position itself.
pub(super) fn observe(
    server_status: &NamedRow,
    replica_status: Option<&NamedRow>,
    is_unstarted_replica: bool,
    now: Time,
) -> NodeObservation {
    let field = |key: &str| server_status.get(key).map(String::as_str).unwrap_or_default();
    let mut observed = NodeObservation {
        state: EngineState::Ready,
        role: Some(if replica_status.is_some() || is_unstarted_replica {
            NodeRole::Replica
        } else {
            NodeRole::Primary
        }),
        position: gtid::position(if replica_status.is_some() {
            field("applied")
        } else {
            field("written")
        }),
        connections: field("clients").parse().ok(),
        detail: None,
        ..NodeObservation::unknown(now, "")
    };
    if is_unstarted_replica {
        observed.link_up = Some(false);
        observed.detail = Some("this replica does not replicate".into());
    }
    if let Some(status) = replica_status {
        let is_running = |thread: &str| status.get(thread).is_some_and(|value| value == "Yes");
        let is_up = is_running("Slave_IO_Running") && is_running("Slave_SQL_Running");
        observed.link_up = Some(is_up);
        observed.apply_error = status
            .get("Last_SQL_Error")
            .filter(|error| !error.is_empty() && !is_running("Slave_SQL_Running"))
            .map(|error| Sensitive(error).to_string());
        // While the thread keeps trying, its state is `Connecting`.
        let has_given_up = status.get("Slave_IO_Running").is_some_and(|value| value == "No");
        observed.health.receive_error =
            status.get("Last_IO_Error").filter(|error| has_given_up && !error.is_empty()).cloned();
        observed.lag_seconds = status.get("Seconds_Behind_Master").and_then(|s| s.parse().ok());
        observed.detail = (!is_up).then(|| describe_broken_link(status));
    }
    observed
}

/// Describes why a replica does not replicate. An apply error comes first, because it does not go
/// away by itself.
fn describe_broken_link(status: &NamedRow) -> String {
    let field = |key: &str| status.get(key).map(String::as_str).unwrap_or_default();
    let primary = format!("{}:{}", field("Master_Host"), field("Master_Port"));
    match (field("Last_SQL_Error"), field("Last_IO_Error")) {
        ("", "") => format!("not connected to the primary {primary} yet"),
        ("", reason) => format!("disconnected from the primary {primary}: {reason}"),
        (reason, _) => {
            format!("a change of the primary {primary} could not be applied: {}", Sensitive(reason))
        }
    }
}
