//! The recycle bin: deleted clusters that can be restored from their backups.

use crate::{
    Actor, App, app,
    ops::{
        self,
        backups::first_backup::{FIRST_BACKUP, Progress},
        clusters::{addresses, create_cluster, delete::purge},
        restores::{restore_new, undelete_cluster},
    },
    requests::{
        call::{Call, Plan, Preview, Reply},
        clusters::{lookup::cluster_etag, protection},
        restores,
        submit::submit,
    },
    services::{
        backups::{self, offsite},
        clusters,
        hosts::engines,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ClusterId, ClusterName, Error, ErrorCode, OperationId, OptionalExtension, ProjectId, Result,
    Time,
    backup::{Backup, BackupKind},
    cluster::{Cluster, ClusterStatus, DesiredState},
    restore::Restore,
};
use mainstay_operations::LockMode;
use mainstay_store as store;

/// Finds a deleted cluster by ID or name.
pub async fn resolve(app: &App, project: &ProjectId, id_or_name: &str) -> Result<Cluster> {
    let mut conn = app.store.read().await?;
    let mut matching: Vec<Cluster> = match ClusterId::parse(id_or_name) {
        Some(id) => store::clusters::get(&mut conn, &id)
            .await
            .optional()?
            .into_iter()
            .filter(|c| &c.project == project)
            .collect(),
        None => store::clusters::deleted_by_name(&mut conn, project, id_or_name)
            .await?
            .into_iter()
            .filter(|c| c.bin.is_some())
            .collect(),
    };
    if matching.len() > 1 {
        let ids: Vec<_> = matching.iter().map(|c| c.id.to_string()).collect();
        let why = format!(
            "{} deleted clusters have the name {id_or_name}; use an ID instead: {}",
            matching.len(),
            ids.join(", ")
        );
        return Err(Error::conflict(ErrorCode::AmbiguousName, why));
    }
    match matching.pop() {
        Some(c) if c.deleted_at.is_some() => Ok(c),
        Some(c) => Err(purge::not_in_bin(c.name.as_str())),
        None if store::clusters::by_name(&mut conn, project, id_or_name).await.is_ok() => {
            Err(purge::not_in_bin(id_or_name))
        }
        None => Err(Error::not_found("deleted cluster", id_or_name)
            .with_hint("the recycle bin holds only clusters that still have backups")),
    }
}

/// Chooses the backup to restore from: the latest of the final backup and the good ones, from the
/// live history (data that no restore or upgrade has replaced) if that has any. The last resort is
/// a backup that is restorable but not good.
pub async fn choose_backup(app: &App, cluster: &Cluster) -> Result<Backup> {
    let inventory = offsite::load_inventory(&mut *app.store.read().await?, &cluster.id).await?;
    let all = &inventory.backups;
    let is_preferred = |b: &&Backup| match b.kind {
        BackupKind::Final => b.is_restorable(),
        _ => b.is_good(),
    };
    let live = || all.iter().filter(|backup| inventory.is_live(backup, None));
    let chosen = live()
        .find(is_preferred)
        .or_else(|| all.iter().find(is_preferred))
        .or_else(|| all.iter().find(|b| b.is_restorable()));
    let none = || {
        Error::conflict(
            ErrorCode::NothingToBringBack,
            format!("cluster {} has no backup left to restore it from", cluster.name),
        )
    };
    let chosen = chosen.ok_or_else(none)?;
    crate::services::hosts::engines::require_managed_engine(app, chosen)
        .await
        .map(|()| chosen.clone())
}

/// Chooses the backup to restore, and the end of its WAL archive if that has later writes than any
/// backup. A final backup has all writes, so nothing is replayed after it.
async fn choose_source(app: &App, cluster: &Cluster) -> Result<(Backup, Option<Time>)> {
    let backup = choose_backup(app, cluster).await?;
    let inventory = offsite::load_inventory(&mut *app.store.read().await?, &cluster.id).await?;
    let is_complete = backup.kind == BackupKind::Final;
    let later = inventory
        .newest()
        .filter(|point| !is_complete && point.replays_wal && point.at > backup.data_as_of());
    match later {
        Some(point) => Ok((backups::get(app, &point.backup).await?, Some(point.at))),
        None => Ok((backup, None)),
    }
}

/// Returns the name of the restored cluster: `wanted`, or else its old one. Fails if it is taken.
async fn choose_name(app: &App, cluster: &Cluster, wanted: Option<&str>) -> Result<ClusterName> {
    let name = match wanted {
        Some(name) => ClusterName::parse(name).map_err(|e| e.with_field("as"))?,
        None => cluster.name.clone(),
    };
    match app.cluster_by_name(&cluster.project, name.as_str()).await.optional()? {
        Some(_) => Err(name_taken(&name)),
        None => Ok(name),
    }
}

fn name_taken(name: &ClusterName) -> Error {
    let why =
        format!("a cluster named {name} already exists; choose another name for the restored one");
    Error::conflict(ErrorCode::NameTaken, why).with_field("as")
}

/// Finds a deleted cluster, and sets it as the object for the audit log.
async fn find_deleted(call: &Call, id: &str) -> Result<Cluster> {
    let cluster = resolve(&call.app, &call.project.id, id).await?;
    call.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    Ok(cluster)
}

pub async fn undelete_cluster(
    call: Call,
    id: String,
    request: dto::UndeleteCluster,
) -> Result<Plan> {
    let deleted = find_deleted(&call, &id).await?;
    let name = choose_name(&call.app, &deleted, request.r#as.as_deref()).await?;
    let (backup, until) = choose_source(&call.app, &deleted).await?;
    let preview =
        call.preview(preview_undelete(&call.app, &deleted, &name, &backup, until)).await?;
    Ok(Plan::new(preview, async move {
        let operation = undelete(&call.app, &call.actor, &deleted, name, &backup, until).await?;
        Ok(Reply::creating(operation, "cluster", deleted.id.as_str()))
    }))
}

async fn preview_undelete(
    app: &App,
    deleted: &Cluster,
    name: &ClusterName,
    backup: &Backup,
    until: Option<Time>,
) -> Result<Preview> {
    let replayed = until.map(|at| format!(", with its WAL until {at}")).unwrap_or_default();
    let summary = format!(
        "cluster {name} will be restored from backup {} of {}{replayed}",
        backup.id, backup.created_at
    );
    let mut preview =
        Preview::of::<undelete_cluster::UndeleteCluster>(summary).locking(deleted.id.as_str());
    if !Progress::after_restore(app, backup.data_bytes).needs_step() {
        preview = preview.without(&[FIRST_BACKUP]);
    }
    let address = &deleted.read_write;
    if addresses::is_free(app, deleted).await? {
        return Ok(preview.also(format!("its address will still be {address}")));
    }
    Ok(preview.warn([format!(
        "its address {address} is in use now: the cluster will get a new address, and clients will need the new connection URL"
    )]))
}

/// Starts the restore of a deleted cluster. It keeps its ID, and gets as many new nodes as it had.
async fn undelete(
    app: &App,
    by: &Actor,
    deleted: &Cluster,
    name: ClusterName,
    backup: &Backup,
    until: Option<Time>,
) -> Result<OperationId> {
    let copy = backup
        .copies
        .iter()
        .find(|c| c.is_good())
        .ok_or_else(|| backups::not_restorable_error(backup))?;
    let (entry, version) =
        engines::choose_for_data(app, &deleted.engine, &deleted.version, deleted.mode, false)
            .await?;
    let shards = deleted.bin.as_ref().and_then(|b| b.shards);
    let nodes_per_shard =
        deleted.bin.as_ref().map_or(1, |b| (b.nodes / shards.unwrap_or(1)).max(1));
    let mut cluster = Cluster {
        name,
        version,
        desired_state: DesiredState::Running,
        deleted_at: None,
        bin: None,
        ..deleted.clone()
    };
    cluster.phase = Some(ClusterStatus::Restoring);
    cluster.phase_reason = Some("being restored from the recycle bin".into());
    cluster.read_write.port = entry.default_port;
    cluster.read_only = None;
    // This also drops `setup.copy`. A cluster that was a copy of another one comes back as an
    // ordinary cluster, as its backups already have the data that was changed for the copy.
    cluster.setup = deleted.setup.clone().for_new_nodes();
    protection::restored_access(app, &deleted.id, None).await?.apply_to(&mut cluster);
    let nodes = clusters::new_node_records(app, &mut cluster, shards, nodes_per_shard, &[]).await?;
    let restore = Restore { until, ..restores::new_running_row(app, &backup.id, &cluster) };
    let create = create_cluster::State {
        cluster: cluster.id.clone(),
        default_port: entry.default_port,
        placing: Default::default(),
        with_read_only: nodes_per_shard > 1,
        first_backup: Progress::after_restore(app, backup.data_bytes),
    };
    let data = restore_new::State {
        accepted: None,
        delta: None,
        is_copy: false,
        cloned_node: None,
        notes: vec![],
        shards: vec![],
        until,
        create,
        restore: restore.id.clone(),
        backup: backup.id.clone(),
        storage: copy.storage.clone(),
        node: nodes[0].id.clone(),
        group: None,
        refused: None,
        emptied: None,
    };
    let state = undelete_cluster::State { restore: data, was: Box::new(deleted.clone()) };
    let submit = ops::submit::submission::<undelete_cluster::UndeleteCluster>(
        &state,
        Some(ops::submit::subject(&cluster)),
        LockMode::Exclusive,
        &by.name,
    )?;
    let mut tx = app.store.begin_write().await?;
    let operation = app.runner.submit_in(&mut tx, submit).await?;
    if store::clusters::get(&mut tx, &deleted.id).await? != *deleted {
        return Err(Error::conflict(
            ErrorCode::ClusterChanged,
            format!("cluster {} was changed by another request; reload and retry", deleted.name),
        ));
    }
    let taken =
        |e: Error| if e.code == ErrorCode::NameTaken { name_taken(&cluster.name) } else { e };
    store::clusters::update(&mut tx, &cluster).await.map_err(taken)?;
    for node in &nodes {
        store::nodes::insert(&mut tx, node).await?;
    }
    store::restores::insert(&mut tx, &restore).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(operation)
}

/// Deletes a cluster in the recycle bin permanently, with its backups. Fails while a restore reads
/// one of them.
pub async fn purge_cluster(call: Call, id: String, request: dto::DeleteCluster) -> Result<Plan> {
    let deleted = find_deleted(&call, &id).await?;
    call.require_unchanged(&[&cluster_etag(&deleted)])?;
    backups::require_none_in_use(&mut *call.app.store.read().await?, &deleted.id).await?;
    let summary =
        format!("cluster {} and all its backups will be deleted permanently", deleted.name);
    let preview = Preview::of::<purge::PurgeCluster>(summary).locking(deleted.id.as_str());
    let state = purge::State {
        cluster: deleted.id.clone(),
        due_only: false,
        bin: None,
        stays: Default::default(),
    };
    Ok(Plan::start(preview, async move {
        app::require_confirmation(request.confirm.as_deref(), deleted.name.as_str())?;
        submit::<purge::PurgeCluster>(&call.app, &call.actor, &deleted, &state).await
    }))
}
