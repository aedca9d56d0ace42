//! Unlogged tables: their rows are neither replicated nor backed up.

use crate::{App, state::clusters::topology::Topology};
use mainstay_model::{Error, backup::UnloggedTable};
use mainstay_rpc::verbs::UnloggedTables;
use std::time::Duration;

/// A server that hangs accepts a login and then does not answer.
pub const ANSWERS: Duration = Duration::from_secs(5);

/// The unlogged tables with rows on the primary. Empty if the primary does not respond.
pub async fn unlogged(app: &App, topology: &Topology) -> Vec<UnloggedTable> {
    let Ok(plan) = topology.primary_plan() else { return vec![] };
    let late = |_| Err(Error::timed_out("the primary does not answer"));
    let found = tokio::time::timeout(ANSWERS, app.agent.look(&UnloggedTables { plan })).await.unwrap_or_else(late);
    found.unwrap_or_else(|e| {
        tracing::info!("could not look for unlogged tables of {}: {e}", topology.cluster.name);
        vec![]
    })
}
