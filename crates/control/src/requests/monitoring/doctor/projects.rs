//! Gathers the facts of projects.
//!
//! Facts are the input of the doctor's checks: plain data that is read once, so that the checks
//! themselves do no I/O.

use crate::{
    Actor, App,
    app::cluster_cache::ClusterCache,
    plan::{
        monitoring::doctor::facts::{InvalidNotifier, KitFacts, ProjectFacts},
        storages::location,
    },
    requests::monitoring::notifiers::decrypt_spec,
    services::{
        backups::offsite,
        restores::{kits, recovery_keys},
        storages::LOCAL_STORAGE_NAME,
    },
};
use mainstay_drivers::notifier::NotificationChannel;
use mainstay_model::{
    ProjectId, Result, Time,
    notification::NotificationKind,
    project::{self, Project},
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, storages::StorageRow};
use std::collections::{HashMap, HashSet};

/// Returns the facts of these projects. A project without clusters has nothing to lose, and is left
/// out. The default project is not: it holds Mainstay's own backups.
pub(super) async fn gather(
    app: &App,
    by: &Actor,
    cache: &ClusterCache,
    projects: Vec<Project>,
) -> Result<HashMap<ProjectId, ProjectFacts>> {
    let in_use: HashSet<&ProjectId> =
        cache.not_deleting().map(|topology| &topology.cluster.project).collect();
    // The recovery kit recovers all projects. Administrators are asked for that one alone, and
    // members for the kit of their project only while it is missing.
    let is_asked_for_recovery_kit = by.administrator && app.options.self_backup_dir.is_some();
    let needs_project_kits = !is_asked_for_recovery_kit && !offsite::is_kit_current(app).await?;
    let mut conn = app.store.read().await?;
    let mut all = HashMap::new();
    let mut enabled_notifiers = Vec::new();
    for project in projects {
        if !in_use.contains(&project.id) && project.name.as_str() != project::DEFAULT_NAME {
            continue;
        }
        let storages = store::storages::list(&mut conn, &project.id).await?;
        let notifiers = store::notifiers::list(&mut conn, &project.id).await?;
        let saved_at = recovery_keys::kit_exported_at(&mut conn, &project.id).await?;
        let kit = kit_facts(&mut conn, saved_at, &storages).await?;
        let facts = ProjectFacts {
            id: project.id.to_string(),
            name: project.name.to_string(),
            has_off_site_storage: storages
                .iter()
                .any(|row| location::accepts_new_backups(row) && location::is_offsite(row)),
            has_notifier: notifiers.iter().any(|notifier| {
                notifier.enabled && notifier.events.includes_kind(NotificationKind::AlertRaised)
            }),
            invalid_notifier: None,
            kit: needs_project_kits.then_some(kit),
        };
        all.insert(project.id, facts);
        enabled_notifiers.extend(notifiers.into_iter().filter(|notifier| notifier.enabled));
    }
    // Reading a channel's address takes a connection of its own.
    drop(conn);
    for notifier in enabled_notifiers {
        // A channel that was removed meanwhile has no address any more.
        let Ok(spec) = decrypt_spec(app, &notifier.id).await else { continue };
        // Opening a webhook validates its settings, and sends nothing.
        if matches!(spec.channel, NotificationChannel::Webhook(_))
            && let Err(e) = app.notifiers.open(&spec, vec![])
            && let Some(facts) = all.get_mut(&notifier.project)
        {
            facts.invalid_notifier = Some(InvalidNotifier {
                name: notifier.name.to_string(),
                reason: e.message,
                has_secret: spec.secret.is_some(),
            });
        }
    }
    Ok(all)
}

/// Returns the facts of a project's kit.
pub async fn project_kit_facts(app: &App, project: &ProjectId) -> Result<KitFacts> {
    let mut conn = app.store.read().await?;
    let storages = store::storages::list(&mut conn, project).await?;
    let saved_at = recovery_keys::kit_exported_at(&mut conn, project).await?;
    kit_facts(&mut conn, saved_at, &storages).await
}

/// Returns when a kit was saved, and when each storage that takes backups last changed in a way
/// that a kit must know.
pub(super) async fn kit_facts(
    conn: &mut Tx,
    saved_at: Option<Time>,
    rows: &[StorageRow],
) -> Result<KitFacts> {
    let mut storages = vec![];
    // A recovery or a rescue creates a new `local`, which a kit does not need: it is lost with the
    // machine, and has no login.
    let is_needed = |row: &&StorageRow| {
        location::accepts_new_backups(row) && row.name.as_str() != LOCAL_STORAGE_NAME
    };
    for row in rows.iter().filter(is_needed) {
        storages.push((row.name.to_string(), kits::changed_at(conn, row, rows).await?));
    }
    Ok(KitFacts { saved_at, storages })
}
