//! Gives certificates of the CA to nodes that speak TLS themselves. None is stored: after a
//! restart, every node gets a new one.

use crate::{
    App,
    plan::clusters::certificates::{NodeCertificate, names},
    services::hosts,
};
use futures::future::join_all;
use mainstay_model::{NodeId, Result, cluster::Cluster, fleet::Host, node::Node};
use mainstay_rpc::verbs::SetNodeCertificate;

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
    let mut installs = vec![];
    for node in nodes {
        if !app.agent.is_unreachable(node.host.as_ref()) {
            installs.push(install_and_note(app, node, &names));
        }
    }
    join_all(installs).await;
}

/// Installs a certificate for `names` on the node, and remembers the result for [`problem`]. Of
/// several failures in a row, only the first is logged.
async fn install_and_note(app: &App, node: &Node, names: &[String]) {
    let before = app.node_certificates.get(&node.id);
    let is_known_problem = matches!(before, Some(Err(_)));
    let current =
        before.and_then(Result::ok).filter(|certificate| certificate.is_current(names, app.now()));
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
