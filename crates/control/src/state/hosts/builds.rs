//! The builds of engines that hosts have, and the offer to install those that they lack.

use crate::{App, state::hosts};
use mainstay_model::{
    Error, ErrorCode, HostId, Result,
    amount::about,
    build::{self, EngineBuild, InstallOffer},
};
use mainstay_rpc::verbs::ListBuilds;

/// What the first host knows.
pub async fn known(app: &App) -> Result<Vec<EngineBuild>> {
    app.agent.look(&ListBuilds {}).await
}

/// The refusal, with what to install.
pub fn offer(refusal: Error, builds: Vec<EngineBuild>, hosts: Vec<String>) -> Error {
    let offer = InstallOffer { builds, hosts };
    let download = Some(offer.download_bytes()).filter(|bytes| *bytes > 0).map(|bytes| format!(" ({} to download)", about(bytes)));
    let hint = format!("`{}` installs {}{}", offer.command(), offer.label(), download.unwrap_or_default());
    Error { install: Some(Box::new(offer)), ..refusal.with_hint(hint) }
}

/// An error unless the first host and these hosts have the builds of the version.
pub async fn require(app: &App, version: &str, on: &[Option<HostId>]) -> Result<()> {
    let ids = build::ids(version);
    if ids.is_empty() {
        return Ok(());
    }
    let needed: Vec<EngineBuild> = known(app).await?.into_iter().filter(|build| ids.contains(&build.id.as_str())).collect();
    let mut lacking = vec![];
    for host in hosts::all(app).await?.into_iter().filter(|host| host.key().is_some() && on.contains(&host.key())) {
        let there = app.agent.on(host.key().as_ref()).look(&ListBuilds {}).await?;
        if !needed.iter().all(|build| there.iter().any(|found| found.id == build.id && found.installed)) {
            lacking.push(host.name);
        }
    }
    match needed.iter().find(|build| !build.installed || !lacking.is_empty()) {
        None => Ok(()),
        Some(build) => {
            let there = if build.installed { format!(" on {}", lacking.join(", ")) } else { String::new() };
            let refusal = Error::conflict(ErrorCode::EngineNotInstalled, format!("{} is not installed{there}", build.label()));
            Err(offer(refusal, needed, lacking))
        }
    }
}
