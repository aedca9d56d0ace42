//! The members of a group, and the rows for their backups.

use crate::{
    App,
    services::{
        backups::{copies, new_backup},
        clusters,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    Result,
    backup::Backup,
    cluster::Cluster,
    group::{Group, GroupBackup},
};
use mainstay_operations::Tx;
use mainstay_store as store;

/// The longest time that writes are stopped for a group backup. Normally it takes milliseconds.
pub(crate) const MAX_WRITE_PAUSE_MS: u64 = 10_000;

/// Builds the row of each member's backup, and stores nothing. Fails unless all members run.
pub(crate) async fn build_member_backups(
    app: &App,
    group: &Group,
    group_backup: &GroupBackup,
) -> Result<Vec<(Cluster, Backup)>> {
    let mut new = dto::CreateBackup {
        description: group_backup.description.clone(),
        retention_days: group_backup.retention_days,
        keep: group_backup.retention_days.is_none(),
        ..Default::default()
    };
    // Building a row validates the retention of copies. That of a schedule was validated when the
    // schedule was saved.
    if group_backup.schedule.is_none() {
        new.copy_retention.clone_from(&group_backup.copy_retention);
    }
    let members = load_running_members(&mut *app.store.read().await?, group).await?;
    let mut rows = vec![];
    for cluster in members {
        new.storages = match group_backup.storages.is_empty() {
            true => default_storages(app, group, &cluster).await?,
            false => group_backup.storages.clone(),
        };
        let backup = new_backup::build_row(app, &cluster, &new).await?;
        rows.push((cluster, backup));
    }
    Ok(rows)
}

/// Returns the storages for a member's backup if none is named: those of the group's schedules, or
/// else the member's own.
async fn default_storages(app: &App, group: &Group, member: &Cluster) -> Result<Vec<String>> {
    let of_group =
        copies::scheduled_storages(&mut *app.store.read().await?, group.id.as_str()).await?;
    let ids = match of_group.is_empty() {
        true => copies::usual_storage_ids(app, &member.id).await?,
        false => of_group.into_iter().map(|row| row.id).collect(),
    };
    Ok(ids.iter().map(ToString::to_string).collect())
}

/// Returns the group's members. Fails unless all of them run.
pub(crate) async fn load_running_members(conn: &mut Tx, group: &Group) -> Result<Vec<Cluster>> {
    let mut members = vec![];
    for id in &group.members {
        let cluster = store::clusters::get(conn, id).await?;
        clusters::require_running(&cluster)
            .map_err(|e| e.context(format!("group {}", group.name)))?;
        members.push(cluster);
    }
    Ok(members)
}

/// How many group backups the alerts look back to find one that can be restored.
pub(crate) const GROUP_BACKUPS_SEARCHED: u32 = 50;
