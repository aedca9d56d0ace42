//! Calls every other host, and sends those that answer what they have missed: fencing of nodes,
//! tunnels, a renewed certificate, and their standby configuration.

pub mod claims;
pub mod disk_use;
pub mod etcd;
pub mod first_host;
pub(crate) mod high_availability;
pub mod host_alerts;
pub(crate) mod lost_hosts;
pub(crate) mod patches;
pub mod providers;

use crate::{
    App,
    app::{agents::HostEntry, task_results::note_failure},
    services::hosts::{self, tunnels},
};
use futures::future::join_all;
use mainstay_model::{
    ErrorCode, Result,
    fleet::{Host, StandbyConfig},
};
use mainstay_rpc::verbs::{FenceNode, SetCertificate, SetStandby};

/// A certificate is valid for 90 days, and is renewed when this many are left.
const RENEW_DAYS_LEFT: i64 = 60;

pub async fn all(app: &App) -> Result<()> {
    let others = app.agent.joined_hosts();
    join_all(others.iter().map(|entry| update_host(app, entry))).await;
    // A single host has no tunnels, but its gateway gets the floating address with their table.
    if others.is_empty() && app.options.shared_address.floating.is_none() {
        Ok(())
    } else {
        tunnels::update_if_changed(app).await
    }
}

async fn update_host(app: &App, entry: &HostEntry) {
    hosts::check_health(app, entry).await;
    if app.agent.is_unreachable(Some(&entry.host.id)) {
        return;
    }
    let update = async {
        let host = app.host(&entry.host.id).await?;
        fence_nodes(app, &host).await?;
        renew_certificate(app, &host, entry.last_seen.has_shared_names).await?;
        if entry.last_seen.standby == Some(host.standby) {
            Ok(())
        } else {
            send_standby_config(app, &host).await
        }
    };
    if let Err(e) = update.await {
        tracing::warn!(
            inside = e.internal_detail,
            "host {} could not be brought up to date, retrying: {e}",
            entry.host.name
        );
        note_failure(e.context(format!("host {}", entry.host.name)));
    }
}

/// Fences the nodes that the host has yet to fence. It uses the generation of the promotion, so
/// that a node that was rebuilt since is left alone.
async fn fence_nodes(app: &App, host: &Host) -> Result<()> {
    for (node, generation) in &host.to_fence {
        match app
            .agent
            .on(Some(&host.id))
            .perform("fence", *generation, &FenceNode { node: node.clone() }, |_| {})
            .await
        {
            Err(e) if e.code != ErrorCode::StaleGeneration => return Err(e),
            _ => {
                hosts::change(app, &host.id, |host| {
                    host.to_fence.retain(|fenced| *fenced != (node.clone(), *generation))
                })
                .await?
            }
        }
    }
    Ok(())
}

/// Sends the host its standby configuration, or removes it.
async fn send_standby_config(app: &App, host: &Host) -> Result<()> {
    let shared = app.options.standby_secret.clone().filter(|_| host.standby).zip(host.address);
    let standby = shared.map(|(shared, address)| StandbyConfig {
        host: host.id.clone(),
        name: host.name.clone(),
        address,
        shared,
    });
    app.agent.on(Some(&host.id)).call(&SetStandby { standby }).await?;
    app.agent.update_observation(&host.id, |seen| seen.standby = Some(host.standby));
    Ok(())
}

/// Renews the certificate if it expires soon or lacks the endpoints' names, which may change with
/// each start. `has_names` says whether the host has got them since this start.
async fn renew_certificate(app: &App, host: &Host, has_names: bool) -> Result<()> {
    let lacks_names = !has_names && !app.options.shared_address.names().is_empty();
    let Some(member) = host
        .member
        .as_ref()
        .filter(|m| lacks_names || m.certificate_until < app.now().plus_days(RENEW_DAYS_LEFT))
    else {
        return Ok(());
    };
    let (chain, until) = app.agent.network()?.sign_host(host, &member.public_key)?;
    app.agent.on(Some(&host.id)).call(&SetCertificate { chain }).await?;
    app.agent.update_observation(&host.id, |seen| seen.has_shared_names = true);
    hosts::change(app, &host.id, |host| {
        host.member.iter_mut().for_each(|member| member.certificate_until = until)
    })
    .await
}
