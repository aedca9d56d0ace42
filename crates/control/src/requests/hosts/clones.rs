//! Clones: machines that use the identity of a host from another address.

use crate::{App, services::hosts};
use mainstay_model::{HostId, Result};
use std::net::IpAddr;

/// Handles the report of a machine at `from` that it lacks the address of `host`. Returns whether
/// it is a clone, which it is if that host answers. `None` is the first host.
pub async fn report(app: &App, host: Option<&HostId>, from: IpAddr) -> Result<bool> {
    let id = match host.and_then(|id| app.agent.joined_host(id)) {
        None => hosts::first(app).await?.id,
        Some(known) => {
            hosts::check_health(app, &known).await;
            if app.agent.is_unreachable(host) {
                return Ok(false);
            }
            known.host.id
        }
    };
    app.leadership.clones.lock().insert(id, (from, app.now()));
    Ok(true)
}
