//! Polls a host for its routes and leader records, which it sends only if they have changed.

use crate::App;
use mainstay_model::{Error, HostId, Result, fleet::Host};
use mainstay_rpc::verbs::{PollLeaders, PollRoutes, Polled, RouteState};
use std::sync::Arc;

/// The routes of a host as they are now.
pub(crate) async fn routes(app: &App, host: Option<HostId>) -> Result<Arc<Polled<RouteState>>> {
    let agent = app.agent.on(host.as_ref());
    let cached = app.routes.get(&host);
    let verb = PollRoutes { digest: cached.as_ref().map(|cached| cached.digest) };
    let Some(changed) = agent.call(&verb).await? else {
        return cached.ok_or_else(|| Error::internal("the agent sent no routes"));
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
    let verb = PollLeaders { digest: app.failover.digest(&host.id) };
    if let Some(changed) = agent.call(&verb).await? {
        app.failover.cache_polled(&host.id, changed);
    }
    Ok(())
}
