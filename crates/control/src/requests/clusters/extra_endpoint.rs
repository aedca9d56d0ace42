//! Turns a cluster's extra endpoint on or off: a second port for another service of the engine,
//! such as its management page.

use crate::{
    App,
    ops::clusters::set_extra_endpoint::{SetExtraEndpoint, State},
    requests::call::{Call, Plan, Preview},
    services::{
        clusters::{require_managed, require_not_deleted},
        hosts::engines,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Result, cluster::Cluster, extra_endpoint::node_port,
};
use mainstay_rpc::verbs::FindPort;

pub async fn set_extra_endpoint(
    call: Call,
    id: String,
    request: dto::SetExtraEndpoint,
) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let wished_port = plan_port(&call.app, &cluster, request.enabled).await?;
    let preview = |effect: &str| Preview::in_cluster::<SetExtraEndpoint>(&cluster, effect);
    let preview = if request.enabled {
        preview("the extra endpoint will be opened to all clients that the allow-list admits")
    } else {
        preview("the extra endpoint and its connections will be closed").hiding(&["find_port"])
    };
    let state = State { cluster: cluster.id.clone(), wished_port, before: None, after: None };
    Ok(Plan::submit::<SetExtraEndpoint>(call, cluster, state, preview))
}

/// Returns the port that the endpoint should get, or `None` if it is to be off. Fails if the engine
/// has no extra endpoint, or a node does not serve it yet.
async fn plan_port(app: &App, cluster: &Cluster, enabled: bool) -> Result<Option<u16>> {
    require_not_deleted(cluster)?;
    require_managed(cluster)?;
    if !enabled {
        return Ok(None);
    }
    let facts = engines::properties(app, &cluster.engine).await?;
    let Some(extra) = facts.and_then(|facts| facts.extra_endpoint) else {
        let sentence = format!("the engine {} has no extra endpoint", cluster.engine);
        return Err(Error::conflict(ErrorCode::NotSupported, sentence));
    };
    require_nodes_listening(app, cluster, &extra.title).await?;
    Ok(Some(extra.default_port))
}

/// Fails if a serving node does not listen on the port behind the extra endpoint. That happens if
/// an earlier version of Mainstay started the node, as nodes keep running during an upgrade.
async fn require_nodes_listening(app: &App, cluster: &Cluster, title: &str) -> Result<()> {
    let nodes = app.cluster_nodes(&cluster.id).await?;
    for node in nodes {
        if !app.observed(&node.id).is_serving() {
            continue;
        }
        let Ok(address) = node.address.host.parse() else { continue };
        let port = node_port(node.address.port);
        let verb = FindPort { address, port, node: None, cluster: None };
        let found = app.agent.on(node.host.as_ref()).call(&verb).await?;
        // The agent returns the first free port from `port` on, so nothing listens there.
        if found.port == port {
            let restart = ActionKind::RestartCluster.on(&cluster.name);
            let sentence = format!(
                "node {} does not serve the {title} yet, because an earlier version of Mainstay \
                 started it; first run {restart}",
                node.name
            );
            return Err(
                Error::conflict(ErrorCode::EndpointUnavailable, sentence).with_action(restart)
            );
        }
    }
    Ok(())
}
