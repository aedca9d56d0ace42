//! Gives certificates of the CA to nodes that speak TLS themselves, and to the gateways in front of
//! them. None is stored: after a restart, every node gets a new one.

use crate::{
    App,
    plan::clusters::certificates::{NodeCertificate, names},
    services::hosts,
};
use futures::future::join_all;
use mainstay_model::{NodeId, Result, cluster::Cluster, fleet::Host, node::Node};
use mainstay_rpc::verbs::{SetNodeCertificate, ShareNodeCertificates};

/// Installs certificates on these nodes during an operation. A node that takes no certificate still
/// serves: [`problem`] reports it, and a task tries again.
pub(crate) async fn install(app: &App, cluster: &Cluster, nodes: &[Node]) -> Result<()> {
    if app
        .first_host_description()
        .await?
        .engine_properties
        .get(&cluster.engine)
        .is_some_and(|properties| properties.has_node_certificates)
    {
        let nodes: Vec<&Node> = nodes.iter().collect();
        install_on(app, cluster, &nodes, &hosts::all(app).await?).await;
    }
    Ok(())
}

/// Installs certificates on the nodes of reachable hosts. A node that has the right certificate
/// keeps it.
pub(crate) async fn install_on(app: &App, cluster: &Cluster, nodes: &[&Node], hosts: &[Host]) {
    let endpoints: Vec<_> =
        std::iter::once(&cluster.read_write).chain(&cluster.read_only).collect();
    let names = names(&endpoints, hosts, &app.options.shared_address);
    let mut nodes = nodes.to_vec();
    nodes.retain(|node| !app.agent.is_unreachable(node.host.as_ref()));
    // A gateway must show the same certificate as the node, so it has none while that is replaced.
    if nodes.iter().any(|node| current_certificate(app, node, &names).is_none()) {
        share(app, cluster, &nodes, &names).await;
    }
    join_all(nodes.iter().map(|node| install_and_note(app, node, &names))).await;
    share(app, cluster, &nodes, &names).await;
}

/// Returns the certificate that the node has taken, unless it is due to be replaced.
fn current_certificate(app: &App, node: &Node, names: &[String]) -> Option<NodeCertificate> {
    let certificate = app.node_certificates.get(&node.id)?.ok()?;
    certificate.is_current(names, app.now()).then_some(certificate)
}

/// Sends the nodes' current certificates to all gateways, and withdraws their other ones. A gateway
/// without them still serves, and records TLS logins without their user.
async fn share(app: &App, cluster: &Cluster, nodes: &[&Node], names: &[String]) {
    let pem_of = |node: &Node| Some(current_certificate(app, node, names)?.pem);
    let certificates = nodes.iter().map(|node| (node.address.clone(), pem_of(node))).collect();
    let verb = ShareNodeCertificates { cluster: cluster.id.clone(), certificates };
    let hosts = app.agent.reachable_hosts();
    for reply in join_all(hosts.iter().map(|host| app.agent.on(host.as_ref()).call(&verb))).await {
        if let Err(e) = reply {
            tracing::debug!("a gateway did not take the certificates of {}: {e}", cluster.name);
        }
    }
}

/// Installs a certificate for `names` on the node, and remembers the result for [`problem`]. Of
/// several failures in a row, only the first is logged.
async fn install_and_note(app: &App, node: &Node, names: &[String]) {
    let is_known_problem = matches!(app.node_certificates.get(&node.id), Some(Err(_)));
    let current = current_certificate(app, node, names);
    let sent = send(app, &node.id, current, names).await;
    let sent =
        sent.map_err(|e| format!("node {} did not get a certificate of Mainstay's CA, so clients may fail to verify it: {e}", node.name));
    if !is_known_problem && let Err(problem) = &sent {
        tracing::warn!("{problem}");
    }
    app.node_certificates.set(node.id.clone(), sent);
}

/// Sends the node its current certificate, or a new one. A current one is sent again, as the node's
/// directory may have been recreated.
async fn send(
    app: &App,
    node: &NodeId,
    current: Option<NodeCertificate>,
    names: &[String],
) -> Result<NodeCertificate> {
    let certificate = current.map_or_else(|| sign(app, names), Ok)?;
    app.agent
        .call(&SetNodeCertificate { node: node.clone(), pem: certificate.pem.clone() })
        .await?;
    Ok(certificate)
}

fn sign(app: &App, names: &[String]) -> Result<NodeCertificate> {
    let (pem, until) = app.agent.network()?.sign_node(names)?;
    Ok(NodeCertificate { names: names.to_vec(), pem, until })
}

/// Why one of these nodes did not take its certificate at the last attempt.
pub(crate) fn problem<'a>(app: &App, nodes: impl IntoIterator<Item = &'a Node>) -> Option<String> {
    nodes.into_iter().find_map(|node| app.node_certificates.get(&node.id)?.err())
}
