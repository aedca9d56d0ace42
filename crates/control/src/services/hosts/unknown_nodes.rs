//! Nodes that hosts have and Mainstay's own database lacks, because it is older than they are.
//! Their tunnels must stay.

use crate::App;
use futures::future::join_all;
use mainstay_model::{HostId, NodeId, Result, Time, cluster::SocketAddress, node::Node};
use mainstay_rpc::verbs::{HostedNode, ListHostedNodes};
use std::{collections::HashSet, time::Duration};
use tokio::time::timeout;

const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// The hosts that answer and have not listed their nodes yet.
pub(crate) fn unasked_hosts(app: &App) -> Vec<Option<HostId>> {
    let mut hosts = if app.agent.is_single_host() { vec![] } else { app.agent.reachable_hosts() };
    hosts.retain(|host| !app.agent.unknown_nodes.lock().contains_key(host));
    hosts
}

/// Returns the unknown nodes, each with a stand-in row. Each host is asked once, as no unknown node
/// appears later. `known` are the rows as they were before this call.
pub(crate) async fn list(app: &App, known: &[Node]) -> Result<Vec<(Node, HostedNode)>> {
    let hosts = unasked_hosts(app);
    if !hosts.is_empty() {
        let answers =
            join_all(hosts.iter().map(|host| list_hosted_nodes(app, host.as_ref()))).await;
        // A node that is created or removed meanwhile has a row before the question or after it.
        let after = app.all_nodes().await?;
        let ids: HashSet<&NodeId> = known.iter().chain(&after).map(|node| &node.id).collect();
        for (host, hosted) in hosts.into_iter().zip(answers) {
            let unknown = hosted.map(|nodes| {
                (host, nodes.into_iter().filter(|node| !ids.contains(&node.id)).collect::<Vec<_>>())
            });
            app.agent.unknown_nodes.lock().extend(unknown);
        }
    }
    let by_host = app.agent.unknown_nodes.lock().clone();
    let all = by_host.into_iter().flat_map(|(host, nodes)| {
        nodes.into_iter().map(move |node| (as_row(host.clone(), &node), node))
    });
    // A known node that has the same address takes precedence.
    Ok(all.filter(|(row, _)| known.iter().all(|node| node.address != row.address)).collect())
}

/// Returns the nodes that the host has, or `None` if it has to be asked again.
async fn list_hosted_nodes(app: &App, host: Option<&HostId>) -> Option<Vec<HostedNode>> {
    match timeout(REPLY_TIMEOUT, app.agent.on(host).call(&ListHostedNodes {})).await.ok()? {
        // Asking again would fail in the same way, so the host counts as having no nodes.
        Err(e) if !e.is_transient() => Some(vec![]),
        nodes => nodes.ok(),
    }
}

/// Builds a stand-in row. Only its IDs, host and address have real values.
fn as_row(host: Option<HostId>, node: &HostedNode) -> Node {
    let address = SocketAddress { host: node.address.ip().to_string(), port: node.address.port() };
    Node {
        id: node.id.clone(),
        cluster: node.cluster.clone(),
        name: String::new(),
        number: 0,
        host,
        address,
        phase: None,
        unverified: None,
        created_at: Time(0),
    }
}
