//! Which hosts are shutting down. Such a host gets no new node and no primary, and no primary waits
//! for its replicas.

use crate::{App, app::shutdowns::AnnouncedShutdown, plan::clusters::topology::Topology};
use mainstay_model::{Error, ErrorCode, HostId, NodeId, Result, node::Node};
use std::collections::BTreeSet;

/// Records that the host is shutting down. That holds for `seconds`, and then for as long as the
/// host does not answer.
pub(crate) fn record_announcement(app: &App, host: Option<HostId>, seconds: i64) {
    let since = app.now();
    app.shutdowns
        .0
        .lock()
        .insert(host, AnnouncedShutdown { since, until: since.plus_seconds(seconds) });
}

pub(crate) fn is_under_way(app: &App, host: &Option<HostId>) -> bool {
    let mut shutdowns = app.shutdowns.0.lock();
    let Some(shutdown) = shutdowns.get(host).copied() else { return false };
    let observation = host
        .as_ref()
        .and_then(|id| app.agent.joined_host(id))
        .map(|entry| entry.last_seen)
        .unwrap_or_default();
    let is_over = shutdown.is_over(
        observation.health_error.is_some(),
        observation.reachable_since,
        app.now(),
    );
    if is_over {
        shutdowns.remove(host);
    }
    !is_over
}

/// The cluster's nodes on hosts that are shutting down.
pub(crate) fn nodes_shutting_down(app: &App, topology: &Topology) -> BTreeSet<NodeId> {
    topology
        .nodes
        .iter()
        .filter(|node| is_under_way(app, &node.host))
        .map(|node| node.id.clone())
        .collect()
}

pub(crate) fn require_host_not_shutting_down(app: &App, node: &Node) -> Result<()> {
    if !is_under_way(app, &node.host) {
        return Ok(());
    }
    let message = format!(
        "{} cannot be promoted: its host is shutting down; wait until the host is back",
        node.name
    );
    Err(Error::conflict(ErrorCode::CandidateUnhealthy, message))
}
