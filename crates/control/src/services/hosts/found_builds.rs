//! Builds that no catalogue has: those that a search found in the channel, and those that came with
//! a backup. They are kept in the store, which a standby and Mainstay's own backups have too, and
//! the first host's agent has a copy.
//!
//! A *build* is an installable release of an engine, and the *channel* is the package repository
//! that it comes from. The packages of an *unresolved* build are not chosen yet.

use crate::{App, services::hosts::builds};
use mainstay_model::{
    Error, Result,
    backup::BackupMetadata,
    build::{Build, build_ids, pin_version},
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::{ResolveBuild, ResolveRecipes, ShareBuilds};
use mainstay_store as store;

const KEY: &str = "found_builds";
/// No engine uses more builds, and each costs a download of the channel's index.
const MAX_PER_BACKUP: usize = 3;

/// Returns the stored builds, oldest first.
pub(crate) async fn all(app: &App) -> Result<Vec<Build>> {
    parse(app.stored_value(KEY).await?)
}

fn parse(json: Option<String>) -> Result<Vec<Build>> {
    json.map_or(Ok(vec![]), |json| serde_json::from_str(&json).map_err(Error::internal))
}

/// Adds the builds that are not there yet, and removes those with the IDs `removed`.
pub(crate) async fn change(tx: &mut Tx, added: Vec<Build>, removed: &[String]) -> Result<()> {
    let mut all = parse(store::kv::get(tx, KEY).await?)?;
    for build in added {
        if all.iter().all(|known| known.id != build.id) {
            all.push(build);
        }
    }
    all.retain(|build| !removed.contains(&build.id));
    store::kv::put(tx, KEY, &serde_json::to_string(&all).map_err(Error::internal)?).await
}

/// Gives the agent the stored builds, and stores those that it has installed for a backup.
pub(crate) async fn share(app: &App) -> Result<()> {
    let _lock = app.share_builds_lock.lock().await;
    let from_backups = app.agent.call(&ShareBuilds { found: all(app).await? }).await?;
    let known = builds::list_known(app).await?;
    *app.known_builds.lock() = known;
    if from_backups.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    change(&mut tx, from_backups, &[]).await?;
    store::commit(tx).await
}

/// Stores builds whose packages were just chosen, so that a standby and a recovery know them too.
pub(crate) async fn add(app: &App, resolved: Vec<Build>) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    change(&mut tx, resolved, &[]).await?;
    store::commit(tx).await?;
    app.invalidate_description();
    share(app).await
}

/// Returns the version that a new cluster gets for `version`. If that names an unresolved build,
/// its packages are chosen now.
pub(crate) async fn resolve_version(app: &App, version: &str) -> Result<String> {
    let [id] = build_ids(version)[..] else { return Ok(version.into()) };
    let is_unresolved =
        builds::list_known(app).await?.iter().any(|build| build.id == id && build.unresolved);
    if !is_unresolved || store::dry_run::is_active() {
        return Ok(version.into());
    }
    let resolved = app.agent.call(&ResolveRecipes { ids: vec![id.into()] }).await?;
    let pinned = resolved.first().map(|build| pin_version(&build.version, [&build.id]));
    add(app, resolved).await?;
    pinned.ok_or_else(|| Error::internal("no build was resolved"))
}

/// Looks the backup's unknown builds up in the channel, so that they can be offered for install.
/// Nothing is stored.
pub async fn learn_from_backup(app: &App, metadata: &BackupMetadata) -> Result<()> {
    if metadata.packages.is_empty() {
        return Ok(());
    }
    let known = builds::list_known(app).await?;
    let is_unknown =
        |id: &String| metadata.builds.contains(id) && known.iter().all(|build| build.id != *id);
    for (id, packages) in
        metadata.packages.iter().filter(|(id, _)| is_unknown(id)).take(MAX_PER_BACKUP)
    {
        let resolved =
            app.agent.call(&ResolveBuild { id: id.clone(), packages: packages.clone() }).await;
        let hint = "to restore with another build, install one with `mainstay engine install`, and add --no-install";
        resolved.map_err(|e| {
            e.context(format!("the backup's build {id} cannot be installed")).with_hint(hint)
        })?;
    }
    Ok(())
}
