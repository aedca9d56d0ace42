//! Makes existing clusters use a further storage.

use crate::{
    App,
    plan::storages::location,
    services::backups::{cluster_storages, copy_queue, histories::FirstBackup},
};
use mainstay_model::{
    Result, StorageId,
    cluster::{Cluster, DesiredState},
    schedule::Schedule,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, storages::StorageRow};

/// Adds the project's first off-site storage to all its clusters except copies, and returns their
/// names. Each gets a backup there as soon as it is not busy. The result is `None` for any other
/// storage. Call it in the transaction that saves the storage, as nothing would repeat it.
pub(crate) async fn cover_with_first_offsite(
    app: &App,
    tx: &mut Tx,
    row: &StorageRow,
) -> Result<Option<Vec<String>>> {
    let mut offsite = store::storages::list(tx, &row.project).await?;
    offsite.retain(|row| location::is_offsite(row) && location::accepts_new_backups(row));
    if !app.options.protects_by_default || offsite.first().is_none_or(|first| first.id != row.id) {
        return Ok(None);
    }
    let mut names = vec![];
    for mut cluster in store::clusters::all_alive(tx).await? {
        if cluster.project != row.project
            || cluster.setup.copy.is_some()
            || !cluster_storages::load_offsite_ids(tx, &cluster).await?.is_empty()
        {
            continue;
        }
        add_everywhere(tx, &mut cluster, &row.id).await?;
        FirstBackup::after(app.now()).save(tx, &cluster.id).await?;
        // A stopped cluster gets its new backup only when it is started.
        if cluster.desired_state == DesiredState::Stopped
            && let Some(last) = store::backups::last_good(tx, &cluster.id).await?
        {
            copy_queue::push(tx, &last.id, std::slice::from_ref(&row.id)).await?;
        }
        names.push(cluster.name.to_string());
    }
    Ok(Some(names))
}

/// Adds the storage to the cluster's list, its WAL archive and one of its schedules. A schedule of
/// a group gets it too, once all members of that group use it.
pub(crate) async fn add_everywhere(
    tx: &mut Tx,
    cluster: &mut Cluster,
    storage: &StorageId,
) -> Result<()> {
    let list = with_storage(cluster_storages::load_ids(tx, cluster).await?, storage);
    cluster_storages::replace(tx, cluster, list).await?;
    if let Some(pitr) = &mut cluster.pitr {
        pitr.storages = with_storage(pitr.storages.clone(), storage);
    }
    store::clusters::update(tx, cluster).await?;
    let schedules = store::schedules::of_cluster(tx, &cluster.id).await?;
    add_to_a_schedule(tx, schedules, storage).await?;
    for group in store::groups::list(tx, &cluster.project)
        .await?
        .iter()
        .filter(|group| group.members.contains(&cluster.id))
    {
        let members = cluster_storages::existing_group_members(tx, group).await?;
        if cluster_storages::shared_by(tx, &cluster.project, &members).await?.contains(storage) {
            let schedules = store::schedules::of_owner(tx, group.id.as_str()).await?;
            add_to_a_schedule(tx, schedules, storage).await?;
        }
    }
    Ok(())
}

/// Adds the storage to the schedule with the fewest runs, preferring enabled ones, unless an
/// enabled schedule has it already. A frequent schedule is often meant for a storage nearby.
async fn add_to_a_schedule(
    tx: &mut Tx,
    schedules: Vec<Schedule>,
    storage: &StorageId,
) -> Result<()> {
    if schedules.iter().any(|schedule| schedule.enabled && schedule.storages.contains(storage)) {
        return Ok(());
    }
    let runs_in_a_week =
        |schedule: &Schedule| schedule.timing.days.len() * schedule.timing.times().len();
    let Some(schedule) =
        schedules.into_iter().min_by_key(|schedule| (!schedule.enabled, runs_in_a_week(schedule)))
    else {
        return Ok(());
    };
    let storages = with_storage(schedule.storages.clone(), storage);
    cluster_storages::set_schedule_storages(tx, schedule, storages).await
}

fn with_storage(mut list: Vec<StorageId>, storage: &StorageId) -> Vec<StorageId> {
    if !list.contains(storage) {
        list.push(storage.clone());
    }
    list
}
