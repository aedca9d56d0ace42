//! Finds or installs the build that a lost cluster needs.
//!
//! A *build* is a release of an engine that Mainstay installs, and a *bundle* is a build that is
//! kept in a storage. The packages of an *unresolved* build are chosen only when it is installed.

use super::{Options, Watcher, wait_for_success};
use crate::{
    Actor, App,
    requests::hosts::builds,
    services::hosts::{builds::list_known, engines, found_builds, stored_builds},
};
use mainstay_model::{
    Error, ErrorCode, Result,
    backup::Backup,
    build::{EngineBuild, build_ids, plain_version, series},
    cluster::{Cluster, ClusterMode},
};
use mainstay_rpc::verbs::CheckEngine;

/// Returns the version to restore with, and installs it if needed: the cluster's own if it reads
/// the backup and can be had, else the one that made the backup.
pub(super) async fn ensure_version(
    app: &App,
    cluster: &Cluster,
    backup: &Backup,
    options: &Options,
    watcher: &dyn Watcher,
) -> Result<String> {
    let mut bundle_error = None;
    if !options.use_installed {
        // The recovered database may know builds that the agent's catalogue lacks.
        found_builds::share(app).await?;
        bundle_error = fetch_bundles(app, &cluster.version, watcher).await?;
        if backup.engine_version != cluster.version {
            bundle_error =
                fetch_bundles(app, &backup.engine_version, watcher).await?.or(bundle_error);
        }
    }
    let chosen = choose_and_install(app, cluster, backup, options, watcher).await;
    chosen.map_err(|e| match bundle_error {
        Some(bundle_error) => e.context(bundle_error),
        None => e,
    })
}

async fn choose_and_install(
    app: &App,
    cluster: &Cluster,
    backup: &Backup,
    options: &Options,
    watcher: &dyn Watcher,
) -> Result<String> {
    let needs_exact_version = engines::properties(app, &cluster.engine)
        .await?
        .is_some_and(|facts| facts.needs_exact_version);
    let cluster_version = plain_version(&cluster.version);
    let backup_version = plain_version(&backup.engine_version);
    let can_read_backup = if needs_exact_version {
        cluster_version == backup_version
    } else {
        cluster_version.split('.').next() == backup_version.split('.').next()
    };
    if can_read_backup && cluster.version != backup.engine_version {
        match install(app, cluster, &cluster.version, options, watcher).await {
            Ok(version) => return Ok(version),
            Err(e) => watcher.note(&format!(
                "{} gets version {backup_version}, which made its backup, as {cluster_version} is not available: {e}",
                cluster.name
            )),
        }
    }
    if let Some(facts) = backup.metadata.as_ref().filter(|_| !options.use_installed) {
        found_builds::learn_from_backup(app, facts).await?;
    }
    install(app, cluster, &backup.engine_version, options, watcher).await
}

/// Installs the builds of `version` if they are missing and the options allow it. Returns `version`
/// if it is installed then, and otherwise the installed version that was chosen for its data.
async fn install(
    app: &App,
    cluster: &Cluster,
    version: &str,
    options: &Options,
    watcher: &dyn Watcher,
) -> Result<String> {
    let choose = |use_installed| {
        engines::choose_for_data(app, &cluster.engine, version, ClusterMode::Single, use_installed)
    };
    let (_, chosen) = match choose(options.use_installed).await {
        Err(Error { install: Some(offer), .. }) if !options.use_installed => {
            watcher.note(&format!("installing {} for {}", offer.label(), cluster.name));
            let ids: Vec<String> = offer.builds.iter().map(|build| build.id.clone()).collect();
            match run_install(app, cluster, &ids, watcher).await {
                Ok(()) => choose(false).await?,
                Err(e) => {
                    install_newest(app, cluster, &offer.builds, e, watcher).await?;
                    choose(true).await?
                }
            }
        }
        chosen => chosen?,
    };
    let is_installed = build_ids(version) == build_ids(&chosen)
        && app
            .agent
            .call(&CheckEngine { engine: cluster.engine.clone(), version: version.into() })
            .await
            .is_ok();
    Ok(if is_installed { version.into() } else { chosen })
}

async fn run_install(
    app: &App,
    cluster: &Cluster,
    specs: &[String],
    watcher: &dyn Watcher,
) -> Result<()> {
    let plan = builds::plan_install(app, specs, &[]).await?;
    let operation = builds::install(app, &Actor::mainstay(), &cluster.project, plan).await?;
    let hint = "without a network, put an unpacked build into a directory, and add --engine-dir DIR --no-install";
    wait_for_success(app, watcher, &operation).await.map(drop).map_err(|e| e.with_hint(hint))
}

/// Installs the newest build of the same series if the one build in `missing` could not be
/// downloaded, as APT repositories drop the packages that they have replaced. In any other case it
/// returns `failed`, the error of the first attempt.
async fn install_newest(
    app: &App,
    cluster: &Cluster,
    missing: &[EngineBuild],
    failed: Error,
    watcher: &dyn Watcher,
) -> Result<()> {
    let known = list_known(app).await?;
    let is_like = |build: &EngineBuild, old: &EngineBuild| {
        (build.unresolved || build.installed)
            && (&build.name, &build.source, &build.extensions)
                == (&old.name, &old.source, &old.extensions)
            && series(&build.version) == series(&old.version)
    };
    let newest = match missing {
        [old] if old.gets_fixes && !old.unresolved && failed.code == ErrorCode::DownloadFailed => {
            known.iter().find(|build| is_like(build, old))
        }
        _ => None,
    };
    let Some(newest) = newest else { return Err(failed) };
    watcher.note(&format!("{failed}; trying the newest build of that version"));
    run_install(app, cluster, std::slice::from_ref(&newest.id), watcher).await
}

/// Fetches the builds of `version` whose files this machine lacks from the off-site storages.
/// Returns why that failed, as a download may still succeed.
async fn fetch_bundles(app: &App, version: &str, watcher: &dyn Watcher) -> Result<Option<Error>> {
    let known = list_known(app).await?;
    let mut failure = None;
    for id in build_ids(version) {
        // A resolved build with nothing to download has its files on this host.
        let is_at_hand =
            |build: &EngineBuild| build.installed || build.download_bytes == 0 && !build.unresolved;
        if known.iter().any(|build| build.id == id && is_at_hand(build)) {
            continue;
        }
        match stored_builds::fetch(app, id).await {
            Ok(Some(storage)) => {
                watcher.note(&format!("took the build {id} from storage {storage}"))
            }
            Ok(None) => {}
            Err(e) => {
                watcher.note(&e.message);
                failure = Some(e);
            }
        }
    }
    Ok(failure)
}
