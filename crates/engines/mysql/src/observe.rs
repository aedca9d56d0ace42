//! Turns the results of a probe's queries into the observed state of the node.

use crate::{
    config::{pair, question},
    connect::{Named, Session, cells},
    dialect::dialect,
    gtid, parameters,
};
use mainstay_drivers::engine::Node;
use mainstay_model::{
    Time,
    engine::PendingSetting,
    node::{EngineState, NodeObservation, NodeRole},
};

/// Returns the settings whose chosen value takes effect only after a restart.
pub(crate) async fn waiting(
    node: &Node,
    session: &mut Session,
) -> sqlx::Result<Vec<PendingSetting>> {
    let mut wanted =
        parameters::wanted((dialect(node).parameters)(), &node.plan.settings).unwrap_or_default();
    wanted.retain(|w| w.needs_restart);
    let now = session
        .try_rows(&question(&wanted))
        .await?
        .iter()
        .filter_map(|row| pair(cells(row)))
        .collect();
    Ok(wanted.iter().filter_map(|w| w.waiting(&now)).collect())
}

/// Builds the observation. `replica_status` is the row of `SHOW SLAVE STATUS`, and `is_idle` means
/// that the node is a replica whose replication has not started.
pub(super) fn observe(
    standing: &Named,
    following: Option<&Named>,
    idle: bool,
    now: Time,
) -> NodeObservation {
    let text = |key: &str| standing.get(key).map(String::as_str).unwrap_or_default();
    let mut seen = NodeObservation {
        state: EngineState::Ready,
        role: Some(if following.is_some() || idle { NodeRole::Replica } else { NodeRole::Primary }),
        position: gtid::position(if following.is_some() {
            text("applied")
        } else {
            text("written")
        }),
        connections: text("clients").parse().ok(),
        detail: None,
        ..NodeObservation::unknown(now, "")
    };
    if idle {
        seen.link_up = Some(false);
        seen.detail = Some("this replica does not replicate".into());
    }
    if let Some(status) = following {
        let is_running = |thread: &str| status.get(thread).is_some_and(|said| said == "Yes");
        let up = is_running("Slave_IO_Running") && is_running("Slave_SQL_Running");
        seen.link_up = Some(up);
        seen.apply_error = status
            .get("Last_SQL_Error")
            .filter(|why| !why.is_empty() && !is_running("Slave_SQL_Running"))
            .cloned();
        // While the thread keeps trying, its state is `Connecting`.
        let has_given_up = status.get("Slave_IO_Running").is_some_and(|said| said == "No");
        seen.health.receive_error =
            status.get("Last_IO_Error").filter(|why| has_given_up && !why.is_empty()).cloned();
        seen.lag_seconds = status.get("Seconds_Behind_Master").and_then(|s| s.parse().ok());
        seen.detail = (!up).then(|| trouble(status));
    }
    seen
}

/// Describes why a replica does not replicate. An apply error comes first, because it does not go
/// away by itself.
fn trouble(status: &Named) -> String {
    let text = |key: &str| status.get(key).map(String::as_str).unwrap_or_default();
    let primary = format!("{}:{}", text("Master_Host"), text("Master_Port"));
    match (text("Last_SQL_Error"), text("Last_IO_Error")) {
        ("", "") => format!("not connected to the primary {primary} yet"),
        ("", why) => format!("disconnected from the primary {primary}: {why}"),
        (why, _) => format!("a change of the primary {primary} could not be applied: {why}"),
    }
}
