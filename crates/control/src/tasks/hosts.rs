//! Calls every other host, and sends those that answer what they have missed: fencing of nodes,
//! tunnels, a renewed certificate, and their standby configuration.

pub mod claims;
pub mod disk_use;
pub mod etcd;
pub mod first_host;
pub mod host_alerts;
pub mod providers;

use crate::{
    App,
    app::agents::HostEntry,
    services::hosts::{self, tunnels},
};
use futures::future::join_all;
use mainstay_model::{
    ErrorCode, Result,
    fleet::{Host, StandbyConfig},
};
use mainstay_rpc::verbs::{FenceNode, SetCertificate, SetStandby};

/// Of the 90 that a certificate has.
const RENEW_DAYS_LEFT: i64 = 60;

pub async fn all(app: &App) -> Result<()> {
    let others = app.agent.joined_hosts();
    join_all(others.iter().map(|known| keep(app, known))).await;
    if others.is_empty() && app.options.shared_address.floating.is_none() {
        Ok(())
    } else {
        tunnels::update_if_changed(app).await
    }
}

async fn keep(app: &App, known: &HostEntry) {
    hosts::check_health(app, known).await;
    if app.agent.is_unreachable(Some(&known.host.id)) {
        return;
    }
    let kept = async {
        let host = app.host(&known.host.id).await?;
        fence(app, &host).await?;
        renew(app, &host, known.last_seen.has_shared_names).await?;
        if known.last_seen.standby == Some(host.standby) { Ok(()) } else { seat(app, &host).await }
    };
    if let Err(e) = kept.await {
        tracing::warn!(
            inside = e.internal_detail,
            "host {} could not be brought up to date, retrying: {e}",
            known.host.name
        );
    }
}

/// With the generation of the promotion, so that a node that was rebuilt since is left alone.
async fn fence(app: &App, host: &Host) -> Result<()> {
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

async fn seat(app: &App, host: &Host) -> Result<()> {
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

/// The names of the endpoints may have changed with each start.
async fn renew(app: &App, host: &Host, has_names: bool) -> Result<()> {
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
