//! Which hosts are shutting down. Such a host gets no new node and no primary, and no primary waits
//! for its replicas.

use crate::{App, app::shutdowns::AnnouncedShutdown, plan::clusters::topology::Topology};
use mainstay_model::{Error, ErrorCode, HostId, NodeId, Result, node::Node};
use std::collections::BTreeSet;

/// Records that the host is shutting down. That holds for `seconds`, and then for as long as the
/// host does not answer.
pub(crate) fn record_announcement(app: &App, host: Option<HostId>, seconds: i64) {
    let since = app.now();
    let until = since.plus_seconds(seconds);
    let mut shutdowns = app.shutdowns.0.lock();
    let kept_primaries =
        shutdowns.remove(&host).map(|earlier| earlier.kept_primaries).unwrap_or_default();
    shutdowns.insert(host, AnnouncedShutdown { since, until, kept_primaries });
}

/// Keeps automatic failover from replacing the primary until its host is back.
pub(crate) fn keep_primary(app: &App, primary: &Node) {
    if let Some(shutdown) = app.shutdowns.0.lock().get_mut(&primary.host) {
        shutdown.kept_primaries.insert(primary.id.clone());
    }
}

/// Whether [`keep_primary`] holds for the cluster's primary.
pub(crate) fn keeps_primary(app: &App, topology: &Topology) -> bool {
    topology.primaries().any(|primary| {
        let is_kept = |shutdown: &AnnouncedShutdown| shutdown.kept_primaries.contains(&primary.id);
        is_under_way(app, &primary.host)
            && app.shutdowns.0.lock().get(&primary.host).is_some_and(is_kept)
    })
}

pub(crate) fn is_under_way(app: &App, host: &Option<HostId>) -> bool {
    let mut shutdowns = app.shutdowns.0.lock();
    let Some(shutdown) = shutdowns.get(host) else { return false };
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
