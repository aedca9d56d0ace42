//! Connection pooling of a cluster.

use crate::{
    App,
    ops::clusters::set_pooling::{SetPooling, State},
    requests::call::{Call, Plan, Preview},
    services::clusters::{pooling::with_host_context, require_not_deleted},
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, Result,
    cluster::Cluster,
    pooling::{DEFAULT_SIZE, MAX_SIZE, PoolMode},
};
use mainstay_rpc::verbs::CheckPooler;

pub async fn set_pooling(call: Call, id: String, request: dto::SetPooling) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let wanted = plan_change(&call.app, &cluster, request.mode, request.size).await?;
    let preview = |effect: &str| Preview::in_cluster::<SetPooling>(&cluster, effect);
    let preview = match wanted {
        Some(_) => preview("a second port of the endpoint will accept pooled connections"),
        None => {
            preview("the pooled port and its connections will be closed").hiding(&["find_ports"])
        }
    };
    let state = State { cluster: cluster.id.clone(), wanted, before: None, after: None };
    Ok(Plan::submit::<SetPooling>(call, cluster, state, preview))
}

/// Returns the mode and the pool size that the request leads to. Without a mode, pooling is turned
/// off and the result is `None`. Without a size, the current one or the default applies. Fails
/// unless every reachable host can run the pooler.
async fn plan_change(
    app: &App,
    cluster: &Cluster,
    mode: Option<PoolMode>,
    size: Option<u32>,
) -> Result<Option<(PoolMode, u32)>> {
    require_not_deleted(cluster)?;
    let Some(mode) = mode else {
        return size.map_or(Ok(None), |_| {
            Err(Error::invalid("size", "a pool size needs a mode: transaction or session"))
        });
    };
    let size = size.or(cluster.setup.pooling.as_ref().map(|now| now.size)).unwrap_or(DEFAULT_SIZE);
    if !(1..=MAX_SIZE).contains(&size) {
        return Err(Error::invalid(
            "size",
            format!("the pool size must be between 1 and {MAX_SIZE}, not {size}"),
        ));
    }
    for host in app.agent.reachable_hosts() {
        app.agent
            .on(host.as_ref())
            .call(&CheckPooler { engine: cluster.engine.clone() })
            .await
            .map_err(|e| with_host_context(app, &host, e))?;
    }
    Ok(Some((mode, size)))
}
