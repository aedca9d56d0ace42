//! The preconditions of operations on a cluster: the hosts answer, and no abandoned operation has
//! closed the cluster. Operations call these in their `check`.

use crate::{
    App,
    services::{clusters::topology, hosts},
};
use futures::future::join_all;
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result, cluster::Cluster, node::Node, text::kind_in_words,
};

/// The usual precondition: no abandoned operation has closed the cluster, and the hosts of all
/// nodes answer, except those of fenced ones.
pub async fn require_all_hosts(app: &App, cluster: &ClusterId) -> Result<()> {
    let topology = topology::load(app, cluster).await?;
    require_not_interrupted(&topology.cluster)?;
    require_hosts(app, topology.primary_first()).await
}

/// An error unless the hosts of these nodes answer now.
pub async fn require_hosts<'a>(app: &App, nodes: impl IntoIterator<Item = &'a Node>) -> Result<()> {
    let ids: Vec<_> = hosts::group_by_host(nodes).into_keys().flatten().collect();
    // `client` fails if the host did not answer its last health check. So a host that is known to
    // be down fails at once, and the second call sees the results of the new checks.
    let require = || ids.iter().try_for_each(|id| app.agent.client(Some(id)).map(drop));
    require()?;
    let known: Vec<_> = ids.iter().filter_map(|id| app.agent.joined_host(id)).collect();
    join_all(known.iter().map(|known| hosts::check_health(app, known))).await;
    require()
}

/// An error if the cluster is closed because an operation was abandoned halfway.
pub fn require_not_interrupted(cluster: &Cluster) -> Result<()> {
    match &cluster.setup.interrupted_by {
        Some(kind) => Err(Error::conflict(
            ErrorCode::Interrupted,
            format!("cluster {} is closed, as {}", cluster.name, interruption_reason(kind)),
        )),
        None => Ok(()),
    }
}

/// Why a cluster is closed after an operation of this kind was abandoned.
pub fn interruption_reason(kind: &str) -> String {
    match kind {
        "migrate" => "a migration was abandoned halfway; the data may be incomplete, and the source may still be read-only if the migration stopped its writes".into(),
        _ => format!("the operation \"{}\" was abandoned halfway, so it is unknown which node has the right data", abandoned_name(kind)),
    }
}

/// A closed cluster stores only the kind of the abandoned operation. Of the operations that can
/// close a cluster, only these two are not named after their kind.
fn abandoned_name(kind: &str) -> String {
    match kind {
        "refresh_latest" => "refresh copy".into(),
        "restore_delta" => "delta restore".into(),
        _ => kind_in_words(kind),
    }
}
