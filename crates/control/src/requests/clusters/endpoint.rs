//! Moves a cluster's endpoint to the address that new clusters get, and finds the clusters whose
//! endpoint is elsewhere.

use crate::{
    App,
    ops::clusters::move_endpoint::{MoveEndpoint, State},
    requests::{
        call::{Call, Plan, Preview},
        clusters::protection,
    },
    services::clusters::{gateways, require_managed, require_not_deleted},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Result,
    cluster::{Cluster, DesiredState},
};
use std::net::IpAddr;

/// Whether the endpoint is where a new cluster's would be: at the configured endpoint address, or
/// on loopback if none is configured. It is always true for an attached cluster, whose address
/// Mainstay does not choose, and for the system cluster, which stays on loopback.
pub fn has_current_endpoint_address(app: &App, cluster: &Cluster) -> bool {
    if cluster.setup.attached || cluster.is_system() {
        return true;
    }
    let Ok(host) = cluster.read_write.host.parse::<IpAddr>() else { return false };
    app.options.endpoint_address.map_or_else(|| host.is_loopback(), |wanted| wanted == host)
}

pub async fn move_endpoint(call: Call, id: String) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    require_movable_endpoint(&call.app, &cluster)?;
    let requires_tls = protection::move_requires_tls(&call.app, &cluster);
    if requires_tls {
        gateways::require_tls_support(&call.app, &cluster.id).await?;
    }
    let effect = "the address of the endpoint will change and open connections will be closed";
    let preview = Preview::in_cluster::<MoveEndpoint>(&cluster, effect);
    let state = State {
        cluster: cluster.id.clone(),
        placing: Default::default(),
        before: None,
        nodes_before: Default::default(),
        extra_port: None,
        extra_port_before: None,
        requires_tls,
    };
    let plan = Plan::submit::<MoveEndpoint>(call, cluster, state, preview);
    Ok(plan.warn_in_header(requires_tls.then_some("clients must use TLS at the new address")))
}

/// Fails if the endpoint is at the right address already, if the nodes have endpoints of their own
/// and are running, or if pooling is on.
fn require_movable_endpoint(app: &App, cluster: &Cluster) -> Result<()> {
    require_not_deleted(cluster).and_then(|()| require_managed(cluster))?;
    if cluster.is_sharded() {
        crate::services::nodes::shards::validate_endpoint_address(app.options.endpoint_address)?;
    }
    match has_current_endpoint_address(app, cluster) {
        false
            if !cluster.setup.node_endpoints.is_empty()
                && cluster.desired_state == DesiredState::Running =>
        {
            let stop = ActionKind::StopCluster.on(&cluster.name);
            let why = format!(
                "the nodes of {} learn their addresses when they start; first run {stop}",
                cluster.name
            );
            Err(Error::conflict(ErrorCode::ClusterRuns, why).with_action(stop))
        }
        false if cluster.setup.pooling.is_some() => {
            let disable = ActionKind::DisablePooling.on(&cluster.name);
            let why =
                format!("the pooled port of {} cannot move; first run {disable}", cluster.name);
            Err(Error::conflict(ErrorCode::PoolingIsOn, why).with_action(disable))
        }
        false => Ok(()),
        true => Err(Error::conflict(
            ErrorCode::EndpointInPlace,
            format!(
                "the endpoint of {} is already at the address that `mainstay up` uses, {}; choose \
                 another one with --endpoint-address",
                cluster.name, cluster.read_write
            ),
        )),
    }
}

/// Returns the clusters whose endpoint is at another address. Each stays there until it is moved.
pub async fn with_endpoint_elsewhere(app: &App) -> Result<Vec<Cluster>> {
    let mut clusters = app.live_clusters().await?;
    clusters.retain(|cluster| !has_current_endpoint_address(app, cluster));
    Ok(clusters)
}
