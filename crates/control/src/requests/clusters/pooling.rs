//! Connection pooling of a cluster.

use crate::{
    Actor, App,
    ops::clusters::set_pooling,
    requests::submit::submit,
    services::clusters::{pooling::with_host_context, require_not_deleted},
};
use mainstay_model::{
    Error, OperationId, Result,
    cluster::Cluster,
    pooling::{DEFAULT_SIZE, MAX_SIZE, PoolMode},
};
use mainstay_rpc::verbs::CheckPooler;

/// Returns the mode and the pool size that the request leads to. Without a mode, pooling is turned
/// off and the result is `None`. Without a size, the current one or the default applies. Fails
/// unless every reachable host can run the pooler.
pub async fn plan_change(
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

pub async fn set(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    mode: Option<PoolMode>,
    size: Option<u32>,
) -> Result<OperationId> {
    let state = set_pooling::State {
        cluster: cluster.id.clone(),
        wanted: plan_change(app, cluster, mode, size).await?,
        before: None,
        after: None,
    };
    submit::<set_pooling::SetPooling>(app, by, cluster, &state).await
}
