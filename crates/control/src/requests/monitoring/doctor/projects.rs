//! Gathers the facts of projects.

use crate::{
    App,
    app::census::Census,
    plan::{
        monitoring::doctor::facts::{KitFacts, ProjectFacts},
        storages::place,
    },
    state::restores::recovery_keys,
};
use mainstay_model::{
    ProjectId, Result, StorageId, Time,
    notice::NoticeKind,
    project::{self, Project},
};
use mainstay_store::{self as store, storages::StorageRow};
use std::collections::{HashMap, HashSet};

/// With what the checks of its clusters need.
pub(super) struct Gathered {
    pub facts: ProjectFacts,
    pub storage_names: HashMap<StorageId, String>,
    pub off_site: Vec<String>,
}

/// A project without clusters has nothing to lose, and is left out. The default project is not: it holds Mainstay's own backups.
pub(super) async fn gather(app: &App, census: &Census, projects: Vec<Project>) -> Result<HashMap<ProjectId, Gathered>> {
    let in_use: HashSet<&ProjectId> = census.staying().map(|topology| &topology.cluster.project).collect();
    let mut conn = app.store.read().await?;
    let mut all = HashMap::new();
    for project in projects {
        if !in_use.contains(&project.id) && project.name.as_str() != project::DEFAULT {
            continue;
        }
        let storages = store::storages::list(&mut conn, &project.id).await?;
        let notifiers = store::notifiers::list(&mut conn, &project.id).await?;
        let saved_at = recovery_keys::kit_exported_at(&mut conn, &project.id).await?;
        let off_site: Vec<String> = storages.iter().filter(|row| is_off_site(row)).map(|row| row.name.to_string()).collect();
        let facts = ProjectFacts {
            id: project.id.to_string(),
            name: project.name.to_string(),
            has_off_site_storage: !off_site.is_empty(),
            has_notifier: notifiers.iter().any(|notifier| notifier.enabled && notifier.events.wants(NoticeKind::AlertRaised)),
            kit: kit(saved_at, &storages),
        };
        let storage_names = storages.iter().map(|row| (row.id.clone(), row.name.to_string())).collect();
        all.insert(project.id, Gathered { facts, storage_names, off_site });
    }
    Ok(all)
}

fn is_off_site(row: &StorageRow) -> bool {
    place::takes_backups(row) && place::place_of(row).is_ok_and(|place| place.directory().is_none())
}

pub(super) fn kit(saved_at: Option<Time>, storages: &[StorageRow]) -> KitFacts {
    let storages = storages.iter().filter(|row| place::takes_backups(row)).map(|row| (row.name.to_string(), row.created_at)).collect();
    KitFacts { saved_at, storages }
}
