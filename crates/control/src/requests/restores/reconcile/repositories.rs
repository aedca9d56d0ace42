//! Accounts for the repositories that a storage has, and that the recovered database does not know.
//!
//! An edition is a numbered generation of the repositories in one location: each change of the
//! encryption key begins the next one. *Mainstay's own backup* is the backup from which the
//! database was recovered.

use crate::{
    plan::backups::histories::provenance,
    requests::restores::reconcile::findings::{Gaps, MissingCluster, Shortfall},
    services::{
        backups::own_history::{self, OwnHistory},
        restores::recovery_keys::PROJECT_KEY_SECRET,
        storages::{self, repositories},
    },
};
use mainstay_drivers::{
    engine::Chunking,
    storage::{RepositoryKeys, RepositoryRef, StorageSpec, Storages},
};
use mainstay_model::{
    ClusterId, ClusterName, OptionalExtension, ProjectId, Result, Time, backup::BackupKind,
    control_plane_key,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Store, storages::StorageRow};

/// A repository's project, cluster and edition.
pub(super) type ListedRepository = (ProjectId, ClusterId, u32);

/// Whether the database has the cluster and has not deleted it, or has recovered it under another
/// ID.
pub(crate) async fn is_known(conn: &mut Tx, cluster: &ClusterId) -> Result<bool> {
    let row = store::clusters::get(conn, cluster).await.optional()?;
    Ok(row.is_some_and(|row| row.deleted_at.is_none())
        || store::kv::get(conn, &repositories::path_project_entry(cluster)).await?.is_some())
}

/// Adds the unknown repositories to `gaps`. `listed` is everything at the storage's place, of all
/// projects and editions.
pub(super) async fn report_unknown(
    database: &Store,
    storages: &dyn Storages,
    row: &StorageRow,
    listed: &[ListedRepository],
    gaps: &mut Gaps,
) -> Result<()> {
    let mut conn = database.read().await?;
    let projects = store::projects::list(&mut conn).await?;
    let rows = store::storages::all(&mut conn).await?;
    let known_until = OwnHistory::load(&mut conn).await?.recovered_from();
    let missing_before = Gaps::load(&mut conn).await?.missing;
    drop(conn);
    let project_named = |id: &ProjectId| projects.iter().find(|project| project.id == *id);
    // Another installation uses the same location if its own backups are there.
    let is_shared = listed.iter().any(|(project, cluster, _)| {
        control_plane_key::is_repository(cluster) && project_named(project).is_none()
    });
    let is_after_own_backup = |at: Time| known_until.is_some_and(|until| at > until);
    let storage = &row.name;
    for repository @ (project, id, edition) in listed {
        let owner = project_named(project).map(|project| project.name.to_string());
        // For a known cluster, only a later edition than the database's latest one is of interest.
        if is_known(&mut *database.read().await?, id).await? {
            let same_place = rows.iter().filter(|other| other.place == row.place);
            let is_latest = same_place.map(|other| other.edition).max() == Some(row.edition);
            if *project != row.project || !is_latest || *edition <= row.edition {
                continue;
            }
            // An edition is also missing from the database if a user has retired its storage. So
            // one that can be read counts only if it has a backup from after Mainstay's own backup.
            let has_newer = match inspect(database, storages, row, repository).await {
                Ok(Content::Backups { newest, .. }) => is_after_own_backup(newest),
                Ok(Content::NoBackups | Content::OfOtherHistory) => false,
                Ok(Content::Locked) | Err(_) => true,
            };
            if has_newer {
                let sentence = format!(
                    "storage {storage} got a new encryption key after Mainstay's own backup, and \
                     has later backups, which `mainstay recover --cluster` restores"
                );
                gaps.shortfalls.push(Shortfall { cluster: id.clone(), at: None, sentence });
            }
            continue;
        }
        if owner.is_none() && is_shared {
            gaps.note(format!("repository {id} in storage {storage} seems to belong to another installation, and is not recovered"));
            continue;
        }
        if control_plane_key::is_repository(id) {
            continue;
        }
        // The cluster is unknown. It counts as missing if it was created or backed up after
        // Mainstay's own backup, or was missing before. An older repository is only noted.
        let (name, has_new_backups) = match inspect(database, storages, row, repository).await {
            Ok(Content::NoBackups) if !is_after_own_backup(id.made_at()) => continue,
            Ok(Content::OfOtherHistory) => {
                gaps.note(format!("cluster {id} in storage {storage} was created in another history, and is not recovered"));
                continue;
            }
            Ok(Content::Backups { name, newest }) => (name, is_after_own_backup(newest)),
            Ok(Content::NoBackups | Content::Locked) | Err(_) => (None, false),
        };
        let missing =
            MissingCluster { id: id.clone(), name, project: owner, storage: storage.to_string() };
        let is_same = |other: &MissingCluster| other.id == *id;
        if !has_new_backups
            && !is_after_own_backup(id.made_at())
            && !missing_before.iter().any(is_same)
        {
            // The database has the cluster as deleted. Without new backups, nothing suggests that
            // it was brought back since.
            if store::clusters::get(&mut *database.read().await?, id).await.optional()?.is_some() {
                continue;
            }
            gaps.note(format!(
                "storage {storage} has an older repository of cluster {}, which Mainstay does not \
                 know. It is not recovered; {}",
                missing.label(),
                missing.advice()
            ));
        } else if !gaps.missing.iter().any(is_same) {
            gaps.missing.push(missing);
        }
    }
    Ok(())
}

/// What a repository turns out to hold.
enum Content {
    /// The database has no key of its project.
    Locked,
    NoBackups,
    /// Its newest backup comes from a control plane whose data a user has decided against.
    OfOtherHistory,
    Backups {
        name: Option<ClusterName>,
        newest: Time,
    },
}

/// Opens the repository with the recovery key of its project, and looks at its newest backup.
async fn inspect(
    database: &Store,
    storages: &dyn Storages,
    row: &StorageRow,
    (project, cluster, edition): &ListedRepository,
) -> Result<Content> {
    let mut conn = database.read().await?;
    let key =
        store::secrets::get(&mut conn, database.sealer(), project.as_str(), PROJECT_KEY_SECRET)
            .await?;
    let own = own_history::provenance(&mut conn).await?;
    drop(conn);
    let Some(key) = key else { return Ok(Content::Locked) };
    let repository = RepositoryRef {
        storage: StorageSpec {
            edition: *edition,
            ..storages::spec_with_credentials(database, row).await?
        },
        project: project.clone(),
        cluster: cluster.clone(),
        chunking: Chunking::ContentDefined,
        keys: RepositoryKeys { own: key, recovery: vec![] },
    };
    let storage = storages.open(&repository, false).await?;
    let mut snapshots = storage.list().await?;
    snapshots.retain(|s| serde_json::from_value::<BackupKind>(s.label.kind.clone().into()).is_ok());
    let Some(newest) = snapshots.iter().max_by_key(|snapshot| snapshot.label.created_at) else {
        return Ok(Content::NoBackups);
    };
    if own.overrules(&provenance(&storage.describe(&newest.id).await?.facts).claim) {
        return Ok(Content::OfOtherHistory);
    }
    let name = ClusterName::parse(&newest.label.cluster_name).ok();
    Ok(Content::Backups { name, newest: newest.label.created_at })
}
