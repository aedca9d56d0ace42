//! Stores each build that a cluster uses once in every off-site storage. The stored form of a build
//! is a *bundle*. With it, a recovery needs no repository of packages.

use crate::{
    App,
    services::{
        backups::self_backup,
        clusters::topology::cached_clusters,
        hosts::{
            builds,
            stored_builds::{self, BundleStatus},
        },
    },
};
use mainstay_model::{Result, build::build_ids};
use mainstay_rpc::verbs::StoreBundles;
use mainstay_store::{self as store, storages::StorageRow};
use std::collections::BTreeSet;

/// How often the bundles are checked, and those that nothing needs are deleted.
const CHECK_SECONDS: f64 = 86_400.0;
const RETRY_SECONDS: f64 = 300.0;

pub async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let ids: BTreeSet<&str> =
        cache.clusters().flat_map(|cluster| build_ids(&cluster.version)).collect();
    let in_use: Vec<String> = ids.into_iter().map(String::from).collect();
    for (row, status) in stored_builds::statuses(app).await? {
        // Mainstay's own backup creates the repository.
        let last_backup = self_backup::load_status(app, &row).await?.last;
        let Some(repository) = last_backup.and_then(|last| last.repository) else { continue };
        let status = status.filter(|status| status.repository == repository);
        let is_due = status.as_ref().map_or(!in_use.is_empty(), |status| {
            let age = app.now().seconds_since(status.tried_at).abs();
            match status.problem {
                Some(_) => age >= RETRY_SECONDS,
                None => age >= CHECK_SECONDS || in_use.iter().any(|id| !status.ids.contains(id)),
            }
        });
        if is_due {
            store_in(app, &row, &in_use, status.map(|status| status.ids).unwrap_or_default())
                .await?;
        }
    }
    Ok(())
}

/// Brings one storage up to date. `stored` are the builds that it had at the last attempt.
async fn store_in(
    app: &App,
    row: &StorageRow,
    in_use: &[String],
    stored: Vec<String>,
) -> Result<()> {
    let known = builds::list_known(app).await?;
    // A new cluster may still be installing its build.
    let is_installed = |id: &String| known.iter().any(|build| build.id == *id && build.installed);
    let installed: Vec<String> = in_use.iter().filter(|id| is_installed(id)).cloned().collect();
    let is_waiting =
        installed.len() < in_use.len() && installed.iter().all(|id| stored.contains(id));
    if is_waiting {
        return Ok(());
    }
    let mut needed = in_use.to_vec();
    for id in known.iter().map(|build| &build.id).chain(&stored) {
        if !needed.contains(id) && !builds::describe_dependents(app, id).await?.is_empty() {
            needed.push(id.clone());
        }
    }
    let repository = self_backup::repository(app, row).await?;
    let mut status = BundleStatus {
        repository: repository.cluster.clone(),
        tried_at: app.now(),
        ids: stored,
        problem: None,
    };
    match app.agent.call(&StoreBundles { repository, in_use: installed.clone(), needed }).await {
        Ok(reply) => (status.ids, status.problem) = (reply.ids, reply.problem),
        // A storage that is away has not lost what it had.
        Err(e) if installed.iter().all(|id| status.ids.contains(id)) => {
            tracing::warn!("the builds in storage {} could not be checked: {e}", row.name);
        }
        Err(e) => status.problem = Some(e.message),
    }
    let mut tx = app.store.begin_write().await?;
    store::kv::put_json(&mut tx, &stored_builds::status_key(row), &status).await?;
    store::commit(tx).await
}
