//! Finds or installs the build that a lost cluster needs.

use super::{Options, Watcher, wait_for_success};
use crate::{
    Actor, App,
    requests::hosts::builds,
    services::hosts::{engines, found_builds},
};
use mainstay_model::{
    Result,
    backup::Backup,
    build::plain_version,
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
    let choose = || {
        engines::choose_for_data(
            app,
            &cluster.engine,
            version,
            ClusterMode::Single,
            options.use_installed,
        )
    };
    let (_, chosen) = match choose().await {
        Err(e) if !options.use_installed && e.install.is_some() => {
            let ids: Vec<String> = e
                .install
                .iter()
                .flat_map(|offer| &offer.builds)
                .map(|build| build.id.clone())
                .collect();
            e.install.iter().for_each(|offer| {
                watcher.note(&format!("installing {} for {}", offer.label(), cluster.name))
            });
            let plan = builds::plan_install(app, &ids, &[]).await?;
            let operation =
                builds::install(app, &Actor::mainstay(), &cluster.project, plan).await?;
            let hint = "without a network, put an unpacked build into a directory, and add --engine-dir DIR --no-install";
            wait_for_success(app, watcher, &operation).await.map_err(|e| e.with_hint(hint))?;
            choose().await?
        }
        chosen => chosen?,
    };
    let is_installed = mainstay_model::build::build_ids(version)
        == mainstay_model::build::build_ids(&chosen)
        && app
            .agent
            .call(&CheckEngine { engine: cluster.engine.clone(), version: version.into() })
            .await
            .is_ok();
    Ok(if is_installed { version.into() } else { chosen })
}
