//! Polls a host for its routes and leader records, which it sends only if they have changed. A host
//! of an older version always sends them.

use crate::{App, app::agents::lacks_verb};
use mainstay_model::{Error, HostId, Result, fleet::Host};
use mainstay_rpc::verbs::{Leaders, PollKeys, PollRoutes, Polled, RouteState, RouteStatuses};
use std::sync::Arc;

/// The routes of a host as they are now.
pub(crate) async fn routes(app: &App, host: Option<HostId>) -> Result<Arc<Polled<RouteState>>> {
    let agent = app.agent.on(host.as_ref());
    let known = app.routes.get(&host);
    let verb = PollRoutes { digest: known.as_ref().map(|known| known.digest) };
    let changed = match agent.look(&verb).await {
        Ok(Some(changed)) => changed,
        Ok(None) => return known.ok_or_else(|| Error::internal("the agent sent no routes")),
        Err(e) if lacks_verb(&e) => Polled::routes(agent.look(&RouteStatuses {}).await?),
        Err(e) => return Err(e),
    };
    let changed = Arc::new(changed);
    app.routes.keep_only(|other| !app.agent.is_silent(other.as_ref()));
    app.routes.set(host, changed.clone());
    Ok(changed)
}

/// Takes in the keys that a host has seen.
pub(crate) async fn update_keys(app: &App, host: &Host) -> Result<()> {
    let key = host.key();
    let agent = app.agent.on(key.as_ref());
    let changed = match agent.look(&PollKeys { digest: app.leaders.digest(&host.id) }).await {
        Err(e) if lacks_verb(&e) => Some(Polled::keys(agent.look(&Leaders {}).await?)),
        reply => reply?,
    };
    if let Some(changed) = changed {
        app.leaders.note_all(&host.id, changed);
    }
    Ok(())
}
