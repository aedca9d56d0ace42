//! The list of storages that a cluster's backups and its WAL archive use unless they name others.
//!
//! Schedules and the WAL archive store their storages themselves. Those that have the same ones as
//! the list follow its changes.

use crate::{
    plan::storages::location,
    services::{hosts::system_cluster, storages},
};
use mainstay_model::{
    Error, OptionalExtension, ProjectId, Result, StorageId, cluster::Cluster, schedule::Schedule,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, storages::StorageRow};

/// The cluster's storages among those of its project. A cluster without a list uses `local`.
pub fn select<'a>(cluster: &Cluster, project_storages: &'a [StorageRow]) -> Vec<&'a StorageRow> {
    let find = |id: &StorageId| project_storages.iter().find(|row| row.id == *id);
    // The encryption key of a storage may have been changed since the cluster was read.
    let latest = |id| std::iter::successors(find(id), |row| find(row.followed_by.as_ref()?)).last();
    let listed: Vec<&StorageRow> = cluster.setup.storages.iter().filter_map(latest).collect();
    if listed.is_empty() {
        project_storages.iter().filter(|row| is_local(row)).collect()
    } else {
        listed
    }
}

fn is_local(row: &StorageRow) -> bool {
    row.name.as_str() == storages::LOCAL_STORAGE_NAME
}

/// Returns the cluster's storages.
pub(crate) async fn load_rows(conn: &mut Tx, cluster: &Cluster) -> Result<Vec<StorageRow>> {
    let all = store::storages::list(conn, &cluster.project).await?;
    Ok(select(cluster, &all).into_iter().cloned().collect())
}

pub(crate) async fn load_ids(conn: &mut Tx, cluster: &Cluster) -> Result<Vec<StorageId>> {
    Ok(load_rows(conn, cluster).await?.into_iter().map(|row| row.id).collect())
}

/// The off-site storages in the list. If one of them fails, its copy is retried, and the operation
/// that needs the backup goes on.
pub(crate) async fn load_offsite_ids(conn: &mut Tx, cluster: &Cluster) -> Result<Vec<StorageId>> {
    Ok(load_rows(conn, cluster)
        .await?
        .into_iter()
        .filter(location::is_offsite)
        .map(|row| row.id)
        .collect())
}

/// The list of a new cluster: `local`, and the project's oldest off-site storage. If its schedule
/// names storages, the off-site ones among them take the place of the project's. While the
/// control plane is highly available, `local` is left out, as only one host reaches it.
pub(crate) async fn defaults_for_new_cluster(
    conn: &mut Tx,
    project: &ProjectId,
    schedule_storages: Option<&[String]>,
) -> Result<Vec<StorageId>> {
    let all = store::storages::list(conn, project).await?;
    let offsite = all.iter().filter(|row| {
        !is_local(row) && location::accepts_new_backups(row) && location::is_offsite(row)
    });
    let offsite: Vec<&StorageRow> = match schedule_storages {
        Some(names) => offsite
            .filter(|row| {
                names.iter().any(|name| name == row.name.as_str() || name == row.id.as_str())
            })
            .collect(),
        None => offsite.take(1).collect(),
    };
    let is_highly_available =
        system_cluster::read(conn).await?.is_some_and(|record| record.has_database());
    let has_local = offsite.is_empty() || !is_highly_available;
    let local = all.iter().filter(|row| has_local && is_local(row));
    Ok(local.chain(offsite).map(|row| row.id.clone()).collect())
}

/// The storages that all of these clusters use, or `local` if there are none.
pub(crate) async fn shared_by(
    conn: &mut Tx,
    project: &ProjectId,
    clusters: &[Cluster],
) -> Result<Vec<StorageId>> {
    let all = store::storages::list(conn, project).await?;
    let is_shared =
        |row: &&StorageRow| clusters.iter().all(|cluster| select(cluster, &all).contains(row));
    let shared: Vec<&StorageRow> = all.iter().filter(is_shared).collect();
    let chosen = if shared.is_empty() || clusters.is_empty() {
        all.iter().filter(|row| is_local(row)).collect()
    } else {
        shared
    };
    Ok(chosen.into_iter().map(|row| row.id.clone()).collect())
}

/// Finds storages of the project by name or ID. An error unless each one takes backups and is named
/// once.
pub(crate) async fn resolve(
    conn: &mut Tx,
    project: &ProjectId,
    named: &[String],
) -> Result<Vec<StorageId>> {
    if named.is_empty() {
        return Err(Error::invalid("storages", "choose at least one storage"));
    }
    let mut ids = Vec::new();
    for name in named {
        let lookup = match StorageId::parse(name) {
            Some(id) => store::storages::get(conn, &id).await,
            None => store::storages::by_name(conn, project, name).await,
        };
        let storage = lookup.map_err(|e| e.with_field("storages"))?;
        if &storage.project != project {
            return Err(Error::not_found("storage", name).with_field("storages"));
        }
        storages::require_writable(&storage).map_err(|e| e.with_field("storages"))?;
        if ids.contains(&storage.id) {
            return Err(Error::invalid(
                "storages",
                format!("storage {} is listed twice", storage.name),
            ));
        }
        ids.push(storage.id);
    }
    Ok(ids)
}

/// Gives the cluster another list, and also its schedules and WAL archive if they had the old one.
/// The schedules are saved here; the caller stores the cluster.
pub(crate) async fn replace(
    tx: &mut Tx,
    cluster: &mut Cluster,
    list: Vec<StorageId>,
) -> Result<()> {
    let old = load_ids(tx, cluster).await?;
    let matches_old_list = |storages: &[StorageId]| {
        storages.len() == old.len() && storages.iter().all(|id| old.contains(id))
    };
    for schedule in store::schedules::of_cluster(tx, &cluster.id)
        .await?
        .into_iter()
        .filter(|schedule| matches_old_list(&schedule.storages))
    {
        set_schedule_storages(tx, schedule, list.clone()).await?;
    }
    if let Some(pitr) = cluster.pitr.as_mut().filter(|pitr| matches_old_list(&pitr.storages)) {
        pitr.storages.clone_from(&list);
    }
    cluster.setup.storages = list;
    Ok(())
}

/// Sets the storages of a schedule and saves it. One storage must keep its copies as long as the
/// backup, so the shorter retentions are dropped if every storage would have one.
pub(crate) async fn set_schedule_storages(
    tx: &mut Tx,
    mut schedule: Schedule,
    storages: Vec<StorageId>,
) -> Result<()> {
    schedule.copy_retention.retain(|id, _| storages.contains(id));
    if schedule.copy_retention.len() == storages.len() {
        schedule.copy_retention.clear();
    }
    schedule.storages = storages;
    store::schedules::update(tx, &schedule).await
}

/// Puts the storage `new` in the place of `old` in the lists of all clusters, also of those in the
/// recycle bin.
pub(crate) async fn substitute(tx: &mut Tx, old: &StorageId, new: &StorageId) -> Result<()> {
    let clusters =
        [store::clusters::all_alive(tx).await?, store::clusters::in_bin(tx).await?].concat();
    for mut cluster in clusters.into_iter().filter(|cluster| cluster.setup.storages.contains(old)) {
        cluster.setup.storages = with_substitution(&cluster.setup.storages, old, new);
        store::clusters::update(tx, &cluster).await?;
    }
    Ok(())
}

/// The list with `new` in the place of `old`, and no storage twice.
pub(crate) fn with_substitution(
    list: &[StorageId],
    old: &StorageId,
    new: &StorageId,
) -> Vec<StorageId> {
    let mut result: Vec<StorageId> = vec![];
    for id in list.iter().map(|id| if id == old { new } else { id }) {
        if !result.contains(id) {
            result.push(id.clone());
        }
    }
    result
}

/// The members of a group that still exist.
pub(crate) async fn existing_group_members(
    conn: &mut Tx,
    group: &mainstay_model::group::Group,
) -> Result<Vec<Cluster>> {
    let mut members = vec![];
    for id in &group.members {
        members.extend(
            store::clusters::get(conn, id)
                .await
                .optional()?
                .filter(|cluster| cluster.deleted_at.is_none()),
        );
    }
    Ok(members)
}
