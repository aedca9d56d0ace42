//! The builds of engines that hosts have, and the offer to install those that they lack.
//!
//! A *build* is a release of an engine that Mainstay downloads and installs itself. A *pinned*
//! version names its builds by their IDs. The packages of an *unresolved* build are chosen only
//! when it is installed, so its source has to be probed to learn what it offers.

use crate::{App, plan, services::hosts};
use mainstay_model::{
    Error, ErrorCode, HostId, Result,
    amount::approximate_size,
    build::{self, EngineBuild, InstallOffer},
    cluster::Cluster,
};
use mainstay_rpc::verbs::{ListBuilds, ProbeBuild};
use mainstay_store as store;

/// How many backups [`describe_dependents`] lists at most.
const MAX_BACKUPS_NAMED: i64 = 100;

/// Returns the builds that the first host knows.
pub async fn list_known(app: &App) -> Result<Vec<EngineBuild>> {
    app.agent.call(&ListBuilds {}).await
}

/// Probes the source of the unresolved build that `choose` picks, which may change the list and so
/// the choice. Returns the list once `choose` picks a resolved build, a probed one, or none.
pub(crate) async fn settle(
    app: &App,
    mut builds: Vec<EngineBuild>,
    choose: impl Fn(&[EngineBuild]) -> Option<String>,
) -> Result<Vec<EngineBuild>> {
    let mut probed = vec![];
    while let Some(id) = choose(&builds).filter(|id| !probed.contains(id)) {
        if !builds.iter().any(|build| build.id == id && build.unresolved) {
            break;
        }
        builds = app.agent.call(&ProbeBuild { id: id.clone() }).await?;
        app.known_builds.lock().clone_from(&builds);
        probed.push(id);
    }
    Ok(builds)
}

/// Returns the known builds after [`settle`] has probed the one that best matches `spec`.
pub(crate) async fn settle_spec(app: &App, spec: &str) -> Result<Vec<EngineBuild>> {
    let choose = |builds: &[EngineBuild]| Some(build::choose_build(spec, builds).ok()?.id);
    settle(app, list_known(app).await?, choose).await
}

/// The pinned version that the cluster gets by a patch, if a newer build is known.
/// `cluster upgrade` takes it as `--to`.
pub async fn newest_patch_version(app: &App, cluster: &Cluster) -> Result<Option<String>> {
    if !build::is_pinned(&cluster.version) {
        return Ok(None);
    }
    Ok(plan::hosts::build_updates::newest_patch_version(
        &list_known(app).await?,
        &cluster.engine,
        &cluster.version,
    ))
}

/// Describes the clusters, upgrades and backups that need the build `id`, for an error message.
/// Each cluster is listed once, with its first reason.
pub async fn describe_dependents(app: &App, id: &str) -> Result<Vec<String>> {
    let mut conn = app.store.read().await?;
    let uses = |version: &String| build::build_ids(version).contains(&id);
    let describe_use = |Cluster { name, version, setup, .. }: &Cluster| {
        let pending_upgrade = setup.pending_upgrade.as_ref();
        if uses(version) {
            Some(format!("cluster {name}"))
        } else if setup.rolling_update.as_ref().is_some_and(|update| uses(&update.from.version)) {
            Some(format!("the running update of {name}"))
        } else if pending_upgrade.is_some_and(|pending| pending.needs_old() && uses(&pending.from))
        {
            Some(format!("the pending upgrade of {name}"))
        } else if setup.previous_version.as_ref().is_some_and(|old| uses(&old.release.version)) {
            Some(format!("the undo of the upgrade of {name}"))
        } else if setup.planned_upgrade.as_ref().is_some_and(|planned| uses(&planned.version)) {
            Some(format!("the planned upgrade of {name}"))
        } else {
            None
        }
    };
    let mut users: Vec<String> =
        store::clusters::all_alive(&mut conn).await?.iter().filter_map(describe_use).collect();
    let backups = store::backups::made_with(&mut conn, id, MAX_BACKUPS_NAMED).await?;
    users.extend(
        backups.iter().map(|backup| format!("backup {} of {}", backup.id, backup.cluster_name)),
    );
    Ok(users)
}

/// Adds to the refusal an offer to install these builds on these hosts.
pub fn with_install_offer(refusal: Error, builds: Vec<EngineBuild>, hosts: Vec<String>) -> Error {
    let offer = InstallOffer { builds, hosts };
    let download = Some(offer.download_bytes())
        .filter(|bytes| *bytes > 0)
        .map(|bytes| format!(" ({} to download)", approximate_size(bytes)));
    let hint =
        format!("`{}` installs {}{}", offer.command(), offer.label(), download.unwrap_or_default());
    Error { install: Some(Box::new(offer)), ..refusal.with_hint(hint) }
}

/// An error unless the first host and these hosts have the builds of the version.
pub async fn require_installed(
    app: &App,
    version: &str,
    node_hosts: &[Option<HostId>],
) -> Result<()> {
    let ids = build::build_ids(version);
    if ids.is_empty() {
        return Ok(());
    }
    let needed: Vec<EngineBuild> = list_known(app)
        .await?
        .into_iter()
        .filter(|build| ids.contains(&build.id.as_str()))
        .collect();
    // `needed` says what the first host has installed. The other hosts are asked one by one.
    let mut lacking = vec![];
    for host in hosts::all(app).await?.into_iter().filter(|host| {
        host.id_unless_first().is_some() && node_hosts.contains(&host.id_unless_first())
    }) {
        let on_host = app.agent.on(host.id_unless_first().as_ref()).call(&ListBuilds {}).await?;
        if !needed
            .iter()
            .all(|build| on_host.iter().any(|other| other.id == build.id && other.installed))
        {
            lacking.push(host.name);
        }
    }
    match needed.iter().find(|build| !build.installed || !lacking.is_empty()) {
        None => Ok(()),
        Some(build) => {
            let location =
                if build.installed { format!(" on {}", lacking.join(", ")) } else { String::new() };
            let refusal = Error::conflict(
                ErrorCode::EngineNotInstalled,
                format!("{} is not installed{location}", build.label()),
            );
            Err(with_install_offer(refusal, needed, lacking))
        }
    }
}
