//! Polls a host for its routes and leader records, which it sends only if they have changed. A host
//! of an older version always sends them.

use crate::{App, app::agents::is_unsupported_verb};
use mainstay_model::{Error, HostId, Result, fleet::Host};
use mainstay_rpc::verbs::{
    ListLeaders, ListRouteStatuses, PollLeaders, PollRoutes, Polled, RouteState,
};
use std::sync::Arc;

/// The routes of a host as they are now.
pub(crate) async fn routes(app: &App, host: Option<HostId>) -> Result<Arc<Polled<RouteState>>> {
    let agent = app.agent.on(host.as_ref());
    let cached = app.routes.get(&host);
    let verb = PollRoutes { digest: cached.as_ref().map(|cached| cached.digest) };
    let changed = match agent.call(&verb).await {
        Ok(Some(changed)) => changed,
        Ok(None) => return cached.ok_or_else(|| Error::internal("the agent sent no routes")),
        Err(e) if is_unsupported_verb(&e) => {
            Polled::from_routes(agent.call(&ListRouteStatuses {}).await?)
        }
        Err(e) => return Err(e),
    };
    let changed = Arc::new(changed);
    app.routes.retain(|other| !app.agent.is_unreachable(other.as_ref()));
    app.routes.set(host, changed.clone());
    Ok(changed)
}

/// Updates the cached leader records with those that the host has seen.
pub(crate) async fn update_leader_records(app: &App, host: &Host) -> Result<()> {
    let key = host.id_unless_first();
    let agent = app.agent.on(key.as_ref());
    let changed = match agent.call(&PollLeaders { digest: app.failover.digest(&host.id) }).await {
        Err(e) if is_unsupported_verb(&e) => {
            Some(Polled::from_leaders(agent.call(&ListLeaders {}).await?))
        }
        reply => reply?,
    };
    if let Some(changed) = changed {
        app.failover.cache_polled(&host.id, changed);
    }
    Ok(())
}
