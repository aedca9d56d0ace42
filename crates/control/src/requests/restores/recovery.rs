//! Recovery with nothing but a storage and a recovery key: lists the backups in the storage, and
//! restores a cluster from there.
//!
//! `place` is the location of a storage: its directory, bucket or server. An edition is a numbered
//! generation of the repositories in one location: each change of the encryption key begins the
//! next one.

use crate::{
    Actor, App,
    ops::{
        restores::{recover_cluster, restore_new},
        submit,
    },
    plan::{
        backups::suspicious,
        storages::{deletions, location},
    },
    requests::{
        self,
        backups::schedules,
        call::{Call, Plan, Preview, Reply},
        clusters::protection,
        restores::{self, view},
        storages::{NewStorage, deleted::parse_past_time, input},
    },
    services::{
        self, clusters,
        hosts::engines,
        people::projects,
        restores::recovery_keys::{self, RESTORE_KEY_SECRET},
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::storage::{
    DiscoveredRepository, RepositoryContent, StorageLocation, StorageSpec, check_later_editions,
    describe_unopened,
};
use mainstay_model::{
    BackupId, ClusterName, Error, ErrorCode, OperationId, OptionalExtension, ProjectId, Result,
    Secret, StorageId, Time,
    amount::approximate_size,
    cluster::{Cluster, ClusterMode},
    control_plane_key,
    error::sanitize,
    restore::{Restore, is_latest},
    secret::parse_recovery_key,
    text::pluralize,
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation, OperationFilter};
use mainstay_rpc::verbs::{DiscoverStorage, FindDeletions};
use mainstay_store as store;
use mainstay_store::{Paging, restores::RestoreFilter, storages::StorageRow};

/// The place to recover from.
#[derive(Debug, Clone)]
pub enum RecoverySource {
    /// A storage of the project.
    Storage(Box<StorageRow>),
    /// A place that is not a storage yet. It becomes one when something is recovered from it.
    Place(Box<NewStorage>),
}

impl RecoverySource {
    /// Returns where to search for backups: a `storage` of the project, or another location
    /// (`place`). With a time in `as_of`, it is as it was then, which needs a bucket with versioning.
    async fn resolve(
        call: &Call,
        storage: Option<String>,
        place: Option<dto::AddStorage>,
        as_of: Option<String>,
    ) -> Result<RecoverySource> {
        let app = &call.app;
        let source = match (storage, place) {
            (Some(name), None) => {
                let row = services::storages::resolve(app, &call.project.id, &name).await;
                RecoverySource::Storage(Box::new(row.map_err(|e| e.with_field("storage"))?))
            }
            (None, Some(place)) => {
                RecoverySource::Place(Box::new(input::chosen(call, place).await?))
            }
            _ => {
                let why =
                    "set either storage (a storage of the project) or place (another location)";
                return Err(Error::invalid("storage", why));
            }
        };
        match as_of {
            Some(time) => source.as_of(app, parse_past_time(&time, app.now())?).await,
            None => Ok(source),
        }
    }

    /// The place as it was at that time. It becomes a read-only storage of its own.
    pub async fn as_of(self, app: &App, time: Time) -> Result<RecoverySource> {
        let new = match self {
            RecoverySource::Place(new) => *new,
            RecoverySource::Storage(row) => {
                let StorageSpec { place, secret, limits, .. } =
                    services::storages::spec_with_credentials(&app.store, &row).await?;
                NewStorage {
                    name: row.name.to_string(),
                    place,
                    region: row.region,
                    secret,
                    limits,
                    offsite: row.offsite,
                }
            }
        };
        Ok(RecoverySource::Place(Box::new(NewStorage {
            place: new.place.with_as_of(Some(time))?,
            ..new
        })))
    }

    async fn spec(&self, app: &App) -> Result<StorageSpec> {
        match self {
            RecoverySource::Storage(row) => {
                services::storages::spec_with_credentials(&app.store, row).await
            }
            RecoverySource::Place(new) => requests::storages::unsaved_spec(new),
        }
    }
}

/// The options of `recover`.
#[derive(Debug, Clone)]
pub struct Request {
    pub from: RecoverySource,
    pub key: Secret,
    /// The cluster's name, or its ID if two clusters have the same name.
    pub cluster: String,
    /// Default: the latest complete backup. If that one is suspicious and there is an older one,
    /// the user has to choose.
    pub backup: Option<String>,
    /// Whether WAL is replayed after a backup that is named. After the default one, it always is.
    pub replays_wal: bool,
    /// The name of the new cluster. Default: that of the old one.
    pub name: Option<String>,
    pub use_installed: bool,
}

/// Lists the times at which backups in a bucket were deleted or overwritten, newest first.
pub async fn look_for_deletions(
    call: Call,
    request: dto::LookForDeletions,
) -> Result<dto::StorageDeletions> {
    let from = RecoverySource::resolve(&call, request.storage, request.place, None).await?;
    let search = FindDeletions { storage: from.spec(&call.app).await?, expected: None };
    let found = call.app.agent.call(&search).await?.unwrap_or_default();
    let items = deletions::incidents(found)
        .into_iter()
        .map(|incident| dto::StorageDeletion { as_of: incident.as_of, detail: incident.detail })
        .collect();
    Ok(dto::StorageDeletions { items })
}

pub async fn look_for_backups(
    call: Call,
    request: dto::LookForBackups,
) -> Result<dto::FoundRepositories> {
    let from =
        RecoverySource::resolve(&call, request.storage, request.place, request.as_of).await?;
    let repositories = list(&call.app, &from, &parse_recovery_key(&request.key)?).await?;
    Ok(dto::FoundRepositories { items: repositories.into_iter().map(view::found).collect() })
}

pub async fn recover_cluster(call: Call, request: dto::Recover) -> Result<Plan> {
    let request = Request {
        from: RecoverySource::resolve(&call, request.storage, request.place, request.as_of).await?,
        key: parse_recovery_key(&request.key)?,
        cluster: request.cluster,
        backup: request.backup.filter(|backup| !is_latest(backup)),
        replays_wal: request.replay_wal,
        name: request.name,
        use_installed: request.use_installed,
    };
    let preview = call.preview(preview_recovery(&call.app, &request)).await?;
    Ok(Plan::new(preview, async move {
        let started = recover(&call.app, &call.actor, &call.project.id, request).await;
        // The preview warns of an engine that can be installed, so a dry run is not refused for it.
        if call.is_dry_run() && started.as_ref().is_err_and(|e| e.install.is_some()) {
            return Reply::data(());
        }
        let (restore, operation) = started?;
        call.on("cluster", restore.target.as_str(), &restore.target_name);
        Ok(Reply::creating(operation, "restore", restore.id.as_str()))
    }))
}

/// Names the chosen backup, and warns if its engine must be installed first.
async fn preview_recovery(app: &App, request: &Request) -> Result<Preview> {
    let discovered = list(app, &request.from, &request.key).await?;
    let (repository, backup) = choose(&discovered, &request.cluster, request.backup.as_deref())?;
    let name = request.name.as_deref().unwrap_or(&repository.name);
    let summary = format!(
        "backup {} of {}, made {}, will be restored to a new cluster {name}",
        backup.backup, repository.name, backup.created_at
    );
    let readable = repository.backups.iter().filter(|backup| backup.error.is_none()).count();
    let import_note =
        format!("{} of that cluster will be added to the project", pluralize(readable, "backup"));
    if !request.use_installed {
        services::hosts::found_builds::learn_from_backup(app, &backup.facts).await?;
    }
    let version = backup.facts.pinned_version();
    let mode = ClusterMode::Single;
    let chosen =
        engines::choose_for_data(app, &backup.facts.engine, &version, mode, request.use_installed);
    // A missing engine is only a warning if Mainstay can offer to install it.
    let offer = match chosen.await {
        Ok(_) => None,
        Err(e) => Some(e.install.clone().ok_or(e)?),
    };
    let install_warning = offer.map(|offer| {
        let size = approximate_size(offer.download_bytes());
        format!("{} must be installed first: {size} to download", offer.label())
    });
    Ok(Preview::of::<recover_cluster::RecoverCluster>(summary)
        .also(import_note)
        .warn(install_warning))
}

/// Lists the backups in the place. Nothing is saved.
pub async fn list(
    app: &App,
    from: &RecoverySource,
    key: &Secret,
) -> Result<Vec<DiscoveredRepository>> {
    app.agent.call(&DiscoverStorage { storage: from.spec(app).await?, recovery: key.clone() }).await
}

/// Returns the project's storage with this location and edition, and adds one if there is none.
async fn find_or_add_storage(
    app: &App,
    project: &ProjectId,
    from: RecoverySource,
    edition: u32,
) -> Result<StorageRow> {
    let place = match &from {
        RecoverySource::Storage(row) if row.edition == edition => return Ok((**row).clone()),
        RecoverySource::Storage(row) => location::location_of(row)?,
        RecoverySource::Place(new) => new.place.clone(),
    };
    let rows = services::storages::list(app, project).await?;
    for row in &rows {
        if row.edition == edition && has_location(row, &place)? {
            return Ok(row.clone());
        }
    }
    let new = match from {
        // Every installation has a storage `local`, and so has the kit of another one.
        RecoverySource::Place(new) if rows.iter().any(|row| row.name.as_str() == new.name) => {
            NewStorage { name: format!("recovered-{:08x}", rand::random::<u32>()), ..*new }
        }
        RecoverySource::Place(new) => *new,
        // The storage does not know these repositories yet, or no longer.
        RecoverySource::Storage(row) => {
            let spec = services::storages::spec_with_credentials(&app.store, &row).await?;
            let name = format!("{}{}{edition}", row.name, services::storages::REKEYED_NAME_SUFFIX);
            NewStorage {
                name,
                place,
                region: row.region.clone(),
                secret: spec.secret,
                limits: row.limits,
                offsite: row.offsite,
            }
        }
    };
    requests::storages::add_edition(app, project, new, edition).await
}

fn has_location(row: &StorageRow, place: &StorageLocation) -> Result<bool> {
    Ok(serde_json::from_value::<StorageLocation>(row.place.clone()).map_err(Error::internal)?
        == *place)
}

/// Starts the restore of a cluster from the storage into a new cluster. If the same recovery is
/// running or has succeeded, it returns that one.
pub async fn recover(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    request: Request,
) -> Result<(Restore, OperationId)> {
    let discovered = list(app, &request.from, &request.key).await?;
    let (repository, backup) = choose(&discovered, &request.cluster, request.backup.as_deref())?;
    require_same_project(app, project, repository).await?;
    let name = ClusterName::parse(request.name.as_deref().unwrap_or(&repository.name))
        .map_err(|e| e.with_field("as"))?;
    if let Ok(existing) = app.cluster_by_name(project, name.as_str()).await {
        return repeated_recovery(app, &existing, repository).await;
    }
    if !request.use_installed {
        services::hosts::found_builds::learn_from_backup(app, &backup.facts).await?;
    }
    let (entry, version) = engines::choose_for_data(
        app,
        &backup.facts.engine,
        &backup.facts.pinned_version(),
        ClusterMode::Single,
        request.use_installed,
    )
    .await?;
    let storage = find_or_add_storage(app, project, request.from, repository.edition).await?;
    let project = projects::resolve(app, project.as_str()).await?;
    let deployment = clusters::Deployment {
        hosts: vec![],
        name,
        engine: entry.name,
        version,
        mode: ClusterMode::Single,
        replicas: 0,
        shards: Some(backup.facts.shards.len() as u32).filter(|shards| *shards > 0),
        port: entry.default_port,
        plan: None,
        warnings: vec![],
    };
    let newest = discovered
        .iter()
        .filter(|edition| edition.cluster == repository.cluster)
        .flat_map(|edition| &edition.backups)
        .filter(|candidate| candidate.may_be_usable())
        .max_by_key(|candidate| candidate.created_at);
    let source = Source {
        newest: newest.map(|newest| &newest.facts),
        repository,
        backup: &backup.backup,
        metadata: &backup.facts,
        exactly: request.backup.is_some(),
        replays_wal: request.replays_wal,
        storage: &storage.id,
    };
    submit(app, by, &project, deployment, source, &request.key).await
}

/// The cluster and the backup to recover.
struct Source<'a> {
    repository: &'a DiscoveredRepository,
    backup: &'a BackupId,
    metadata: &'a mainstay_model::backup::BackupMetadata,
    /// The metadata of the cluster's newest backup, which may be another one.
    newest: Option<&'a mainstay_model::backup::BackupMetadata>,
    /// Whether the user named the backup, so that no other one may be restored.
    exactly: bool,
    replays_wal: bool,
    storage: &'a StorageId,
}

/// Stores the new cluster, its restore and the recovery key that the restore needs, and submits the
/// operation, all in one transaction.
async fn submit(
    app: &App,
    by: &Actor,
    project: &mainstay_model::project::Project,
    deployment: clusters::Deployment,
    source: Source<'_>,
    key: &Secret,
) -> Result<(Restore, OperationId)> {
    let mut cluster = clusters::new_cluster_record(app, project, &deployment);
    cluster.phase_reason = Some("being recovered from a backup storage".into());
    cluster.settings.extend(source.metadata.fixed_settings.clone());
    protection::inherit(app, &mut cluster, None).await?;
    let access =
        protection::restored_access(app, &source.repository.cluster, source.newest).await?;
    access.apply_to(&mut cluster);
    // The size is not known before the backup is chosen.
    let first_backup = crate::ops::backups::first_backup::Progress::after_restore(app, None);
    let nodes = clusters::new_node_records(app, &mut cluster, deployment.shards, 1, &[]).await?;
    let accounts = clusters::accounts_for_backup(app, &cluster, Some(source.metadata)).await?;
    let row = restores::new_running_row(app, source.backup, &cluster);

    let state = recover_cluster::State {
        new: restore_new::State::new(
            cluster.id.clone(),
            nodes[0].id.clone(),
            deployment.port,
            row.id.clone(),
            row.backup.clone(),
            source.storage.clone(),
        )
        .with_first_backup(first_backup),
        storage: source.storage.clone(),
        project: source.repository.project.clone(),
        cluster: source.repository.cluster.clone(),
        exactly: source.exactly,
        replays_wal: source.replays_wal,
        found: None,
    };
    let submit = submit::submission::<recover_cluster::RecoverCluster>(
        &state,
        Some(submit::subject(&cluster)),
        LockMode::Exclusive,
        &by.name,
    )?;
    let mut tx = app.store.begin_write().await?;
    clusters::insert_rows(app, &mut tx, &cluster, &nodes, &accounts).await?;
    schedules::insert_first(app, &mut tx, &cluster, Default::default()).await?;
    store::restores::insert(&mut tx, &row).await?;
    store::secrets::put(
        &mut tx,
        app.store.sealer(),
        &recovery_keys::restore_key_owner(&row.id),
        RESTORE_KEY_SECRET,
        key,
    )
    .await?;
    let operation = app.runner.submit_in(&mut tx, submit).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok((row, operation))
}

/// Returns the repository of the cluster with this name or ID, and the backup to restore: the named
/// one, or else the default. Fails if several clusters have the name, or if a repository or backup
/// that matters could not be read.
pub fn choose<'a>(
    discovered: &'a [DiscoveredRepository],
    cluster: &str,
    backup: Option<&str>,
) -> Result<(&'a DiscoveredRepository, &'a mainstay_drivers::storage::DiscoveredBackup)> {
    let named = |r: &&DiscoveredRepository| {
        r.holds == RepositoryContent::Cluster
            && (r.name == cluster || r.cluster.as_str() == cluster)
    };
    // A cluster with such an ID would share its place in every storage with Mainstay's own backups.
    let matching: Vec<&DiscoveredRepository> = discovered
        .iter()
        .filter(named)
        .filter(|r| !control_plane_key::is_repository(&r.cluster))
        .collect();
    // After a change of the encryption key, a cluster has several repositories: the latest one
    // counts.
    let has_backup = |r: &&&DiscoveredRepository| {
        backup.is_none_or(|id| r.backups.iter().any(|b| b.backup.as_str() == id))
    };
    let newest = |r: &DiscoveredRepository| {
        r.backups.iter().rev().find(|b| b.may_be_usable()).map(|b| b.created_at)
    };
    let is_one_cluster = matching.windows(2).all(|pair| pair[0].cluster == pair[1].cluster);
    let repository = match matching.as_slice() {
        [only] => *only,
        [] => {
            discovered.iter().try_for_each(DiscoveredRepository::refuse_unlisted)?;
            return Err(no_backup_error(discovered, cluster));
        }
        several if is_one_cluster => several
            .iter()
            .filter(has_backup)
            .max_by_key(|r| newest(r))
            .copied()
            .unwrap_or(several[0]),
        several => {
            let ids: Vec<&str> = several.iter().map(|r| r.cluster.as_str()).collect();
            let why = format!(
                "the storage has {} clusters named {}; use an id instead: {}",
                ids.len(),
                sanitize(cluster),
                ids.join(", ")
            );
            return Err(Error::invalid("cluster", why).with_code(ErrorCode::Ambiguous));
        }
    };
    let chosen = match backup {
        None => {
            check_later_editions(discovered, repository)?;
            suspicious::require_default_backup(&repository.backups, &repository.name)?
        }
        Some(id) => {
            let usable = repository.backups.iter().filter(|b| b.may_be_usable());
            usable.filter(|b| b.backup.as_str() == id).max_by_key(|b| !b.unchecked)
        }
    };
    let Some(chosen) = chosen else {
        let mut editions = discovered.iter().filter(|r| r.cluster == repository.cluster);
        editions.try_for_each(DiscoveredRepository::refuse_unlisted)?;
        return Err(Error::not_found("backup", backup.unwrap_or("any")));
    };
    chosen.refuse_unchecked()?;
    Ok((repository, chosen))
}

fn no_backup_error(discovered: &[DiscoveredRepository], cluster: &str) -> Error {
    let also = describe_unopened(discovered);
    let mut e = Error::not_found("cluster", cluster);
    e.message =
        format!("the storage has no readable backup of a cluster {}{also}", sanitize(cluster));
    e
}

/// Fails if the cluster belongs to another project of this installation.
async fn require_same_project(
    app: &App,
    project: &ProjectId,
    repository: &DiscoveredRepository,
) -> Result<()> {
    let mut conn = app.store.read().await?;
    let owner = match store::clusters::get(&mut conn, &repository.cluster).await.optional()? {
        Some(known) => Some(known.project),
        None => store::backups::of_cluster(&mut conn, &repository.cluster)
            .await?
            .into_iter()
            .next()
            .map(|b| b.project),
    };
    match owner {
        Some(other) if &other != project => Err(Error::conflict(
            ErrorCode::OtherProject,
            format!(
                "cluster {} belongs to another project of this installation; recover it in that \
                 project",
                repository.name
            ),
        )),
        _ => Ok(()),
    }
}

/// Handles a request whose name `existing` has taken. If that cluster comes from a recovery of the
/// same repository, which is running or has succeeded, it returns that recovery. Otherwise it
/// fails.
async fn repeated_recovery(
    app: &App,
    existing: &Cluster,
    repository: &DiscoveredRepository,
) -> Result<(Restore, OperationId)> {
    let taken = || {
        Error::conflict(
            ErrorCode::NameTaken,
            format!("a cluster {} already exists; choose another name", existing.name),
        )
        .with_field("as")
    };
    let filter = OperationFilter {
        cluster_key: Some(existing.id.to_string()),
        kind: Some(recover_cluster::RecoverCluster::KIND.into()),
        ..OperationFilter::default()
    };
    let operation = app.runner.list(filter, None, 1).await?.items.into_iter().next();
    let operation = operation
        .filter(|o| o.status == ExecutionStatus::Succeeded || o.status.is_active())
        .ok_or_else(taken)?;
    let filter = RestoreFilter { target: Some(existing.id.clone()), ..RestoreFilter::default() };
    let restores =
        store::restores::list(&mut *app.store.read().await?, &filter, &Paging::default())
            .await?
            .items;
    let is_from_repository = |r: &&Restore| repository.backups.iter().any(|b| b.backup == r.backup);
    let restore = restores.iter().rfind(is_from_repository).cloned().ok_or_else(taken)?;
    Ok((restore, operation.id))
}
