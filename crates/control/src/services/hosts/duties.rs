//! Finds the reasons to keep a host: it is the first host or a standby, or has other nodes, a
//! needed etcd member or a storage.

use crate::{
    App,
    plan::{
        hosts::destruction::Duties,
        nodes::leader::spans_hosts,
        storages::location::{address, location_of},
    },
    services::nodes::leaders,
};
use mainstay_model::{NodeId, Result, cluster::Cluster, fleet::Host};
use std::{net::IpAddr, time::Duration};

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a host has to stay because failover needs its member of etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Votes {
    /// The host stays while a cluster needs etcd. For removals in which the user has not seen which
    /// hosts go, and which must not end the failover of other clusters.
    Kept,
    /// The member does not keep the host. For a host that the user has chosen, as with `host
    /// remove`.
    MayGo,
}

/// Returns the duties that the host would still have once the nodes in `leaving` are gone.
pub(crate) async fn remaining_duties(
    app: &App,
    host: &Host,
    leaving: &[NodeId],
    votes: Votes,
) -> Result<Duties> {
    let clusters = app.live_clusters().await?;
    let mut nodes = app.all_nodes().await?;
    nodes.retain(|node| {
        !leaving.contains(&node.id) && clusters.iter().any(|cluster| cluster.id == node.cluster)
    });
    let is_member = leaders::load_state(app).await?.coordination.etcd.contains(&host.id);
    let needs_etcd = |cluster: &Cluster| {
        !cluster.has_own_failover()
            && spans_hosts(nodes.iter().filter(|node| node.cluster == cluster.id))
    };
    let has_needed_vote = votes == Votes::Kept && is_member && clusters.iter().any(needs_etcd);
    let other_nodes = nodes.iter().filter(|node| node.host == host.id_unless_first()).count();
    // A standby may have been the first host, and have storages in its directories.
    let is_standby = host.standby;
    let storages = storage_duties_at(app, &[host.address, host.listen_address]).await?;
    Ok(Duties {
        is_first_host: host.member.is_none(),
        is_standby,
        other_nodes,
        has_needed_vote,
        ..storages
    })
}

/// Looks for a remote storage of any project whose server has one of these addresses. Only
/// `storage` and `unresolved_storage` (one whose host name did not resolve) are set in the result.
/// Storages in directories are skipped, as they are on the first host.
pub(crate) async fn storage_duties_at(app: &App, addresses: &[Option<IpAddr>]) -> Result<Duties> {
    let mut duties = Duties::default();
    let storages = app.all_storages().await?;
    for storage in storages {
        let Some(server) = address(&location_of(&storage)?) else { continue };
        let Ok(Ok(mut resolved)) =
            tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(server)).await
        else {
            duties.unresolved_storage = Some(storage.name.as_str().to_string());
            continue;
        };
        if resolved.any(|socket| addresses.contains(&Some(socket.ip()))) {
            duties.storage = Some(storage.name.as_str().to_string());
            break;
        }
    }
    Ok(duties)
}
