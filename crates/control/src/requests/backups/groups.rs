//! Groups: clusters that are backed up and restored as a whole.
//!
//! A group backup consists of one backup of each member, its parts. In a `GroupBackupView`, `whole`
//! is the record of the group backup itself.

use crate::{
    Actor, App,
    ops::{backups::back_up_group, restores::restore_group, submit},
    plan::backups::overdue::GroupSummary,
    requests::{
        self,
        restores::{self, PlannedRestore, RestoreRequest},
    },
    services::{
        self,
        backups::{
            copies,
            group_backups::{self, GroupBackupView},
            groups::{self, GROUP_BACKUPS_SEARCHED},
            new_backup::NewBackup,
        },
    },
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, GroupBackupId, GroupId, Name, OperationId, ProjectId,
    RestoreId, Result,
    backup::Backup,
    cluster::Cluster,
    group::{Group, GroupBackup, GroupBackupStatus, MAX_MEMBERS},
    schedule::Schedule,
};
use mainstay_operations::{LockMode, Tx};
use mainstay_store as store;
use mainstay_store::{Page, Paging};

/// A group with its current members.
#[derive(Debug, Clone)]
pub struct GroupView {
    pub group: Group,
    /// The members that are not deleted.
    pub members: Vec<Cluster>,
    pub newest: Option<GroupBackupView>,
}

pub async fn create(
    app: &App,
    project: &ProjectId,
    name: &str,
    members: &[String],
) -> Result<GroupView> {
    let name = Name::parse(name)?;
    let members = resolve_members(app, project, members).await?;
    let group = Group {
        id: GroupId::new(),
        project: project.clone(),
        name,
        members,
        created_at: app.now(),
    };
    let mut tx = app.store.begin_write().await?;
    store::groups::insert(&mut tx, &group).await?;
    store::commit(tx).await?;
    view(app, group).await
}

/// Changes the members. Existing backups of the group keep theirs.
pub async fn set_members(app: &App, group: &Group, members: &[String]) -> Result<GroupView> {
    let members = resolve_members(app, &group.project, members).await?;
    let mut tx = app.store.begin_write().await?;
    let group = Group { members, ..store::groups::get(&mut tx, &group.id).await? };
    store::groups::update(&mut tx, &group).await?;
    store::commit(tx).await?;
    view(app, group).await
}

/// Returns the IDs of the clusters with these names, if they can be members of one group.
async fn resolve_members(
    app: &App,
    project: &ProjectId,
    members: &[String],
) -> Result<Vec<ClusterId>> {
    if !(2..=MAX_MEMBERS).contains(&members.len()) {
        return Err(Error::invalid(
            "members",
            format!("a group must have 2 to {MAX_MEMBERS} members"),
        ));
    }
    let mut ids: Vec<ClusterId> = vec![];
    for member in members {
        let cluster = requests::clusters::resolve(app, project, member)
            .await
            .map_err(|e| e.with_field("members"))?;
        services::clusters::require_not_deleted(&cluster).map_err(|e| e.with_field("members"))?;
        if ids.contains(&cluster.id) {
            return Err(Error::invalid(
                "members",
                format!("cluster {} is listed twice", cluster.name),
            ));
        }
        require_group_support(app, &cluster).await?;
        ids.push(cluster.id);
    }
    Ok(ids)
}

/// Fails unless the cluster's engine supports group backups.
async fn require_group_support(app: &App, cluster: &Cluster) -> Result<()> {
    if app
        .first_host_description()
        .await?
        .engine_properties
        .get(&cluster.engine)
        .is_some_and(|f| f.has_write_barrier)
    {
        return Ok(());
    }
    let why = format!(
        "cluster {} uses the engine {}, which does not support group backups",
        cluster.name, cluster.engine
    );
    Err(Error::invalid("members", why).with_code(ErrorCode::NoGroup))
}

async fn view(app: &App, group: Group) -> Result<GroupView> {
    let mut conn = app.store.read().await?;
    let mut members = vec![];
    for id in &group.members {
        members.extend(
            store::clusters::get(&mut conn, id)
                .await
                .ok()
                .filter(|c| services::clusters::require_not_deleted(c).is_ok()),
        );
    }
    let paging = Paging { limit: 1, ..Paging::default() };
    let newest = store::groups::backups(&mut conn, &group.project, Some(&group.id), &paging)
        .await?
        .items
        .pop();
    drop(conn);
    let newest = match newest {
        Some(group_backup) => Some(backup_view(app, group_backup).await?),
        None => None,
    };
    Ok(GroupView { group, members, newest })
}

pub async fn resolve(app: &App, project: &ProjectId, id_or_name: &str) -> Result<Group> {
    let mut conn = app.store.read().await?;
    let group = match GroupId::parse(id_or_name) {
        Some(id) => store::groups::get(&mut conn, &id).await?,
        None => store::groups::by_name(&mut conn, project, id_or_name).await?,
    };
    if &group.project == project { Ok(group) } else { Err(Error::not_found("group", id_or_name)) }
}

pub async fn show(app: &App, project: &ProjectId, id_or_name: &str) -> Result<GroupView> {
    view(app, resolve(app, project, id_or_name).await?).await
}

pub async fn list(app: &App, project: &ProjectId) -> Result<Vec<GroupView>> {
    let groups = store::groups::list(&mut *app.store.read().await?, project).await?;
    let mut views = vec![];
    for group in groups {
        views.push(view(app, group).await?);
    }
    Ok(views)
}

/// Deletes the group and its schedules. Its backups stay.
pub async fn delete(app: &App, group: &Group) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::schedules::delete_of_group(&mut tx, &group.id).await?;
    store::groups::delete(&mut tx, &group.id).await?;
    store::commit(tx).await
}

/// Backs up all members at the same point in time. An error names a member that is in use.
pub async fn back_up(
    app: &App,
    by: &Actor,
    group: &Group,
    new: NewBackup,
) -> Result<(GroupBackup, OperationId)> {
    let mut group_backup = group_backups::new_group_backup_record(app, group, new.description);
    group_backup.retention_days = new.retention_days;
    group_backup.storages = new.storages;
    group_backup.copy_retention = new.copy_retention;
    if new.dual_region {
        group_backup.storages =
            copies::storages_in_two_regions(app, &group.project, &group_backup.storages).await?;
    }
    let rows = groups::build_member_backups(app, group, &group_backup).await?;
    let mut tx = app.store.begin_write().await?;
    let operation = begin(app, &mut tx, &mut group_backup, rows, &by.name).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok((group_backup, operation))
}

/// Starts a scheduled backup, in the transaction that marks the run as used.
pub(crate) async fn begin_scheduled(
    app: &App,
    tx: &mut Tx,
    group: &GroupId,
    schedule: &Schedule,
) -> Result<GroupBackupId> {
    let group = store::groups::get(tx, group).await?;
    let mut group_backup =
        group_backups::new_group_backup_record(app, &group, format!("schedule {}", schedule.name));
    group_backup.schedule = Some(schedule.id.clone());
    group_backup.retention = Some(schedule.retention.clone());
    group_backup.retention_days = schedule.retention.days;
    group_backup.storages = schedule.storages.iter().map(ToString::to_string).collect();
    group_backup.copy_retention =
        schedule.copy_retention.iter().map(|(id, days)| (id.to_string(), *days)).collect();
    let mut rows = vec![];
    for cluster in groups::load_running_members(tx, &group).await? {
        let backup = requests::backups::build_scheduled_row(app, tx, &cluster, schedule).await?;
        rows.push((cluster, backup));
    }
    begin(app, tx, &mut group_backup, rows, &format!("schedule {}", schedule.name)).await?;
    Ok(group_backup.id)
}

/// Submits the members' backups and the group's operation in one transaction.
async fn begin(
    app: &App,
    tx: &mut Tx,
    group_backup: &mut GroupBackup,
    rows: Vec<(Cluster, Backup)>,
    by: &str,
) -> Result<OperationId> {
    back_up_group::begin_parts(app, tx, group_backup, rows, by).await?;
    store::groups::insert_backup(tx, group_backup).await?;
    let state = back_up_group::State { backup: group_backup.id.clone() };
    let subject = submit::subject_of(
        &group_backup.project,
        group_backup.group_name.as_str(),
        group_backup.group.as_str(),
    );
    let submit = submit::submission::<back_up_group::BackUpGroup>(
        &state,
        Some(subject),
        LockMode::Exclusive,
        by,
    )?;
    app.runner.submit_in(tx, submit).await
}

pub async fn resolve_backup(app: &App, project: &ProjectId, id: &str) -> Result<GroupBackupView> {
    let missing = || Error::no_such_id("group backup", id, "`mainstay group backups GROUP`");
    let id = GroupBackupId::parse(id).ok_or_else(missing)?;
    let group_backup = store::groups::backup(&mut *app.store.read().await?, &id).await?;
    if &group_backup.project == project {
        backup_view(app, group_backup).await
    } else {
        Err(missing())
    }
}

async fn backup_view(app: &App, group_backup: GroupBackup) -> Result<GroupBackupView> {
    group_backups::with_status(&mut *app.store.read().await?, group_backup).await
}

/// Summarizes the group's latest backups for alerts: the time of the last restorable one, and the
/// failure of the newest finished one, unless that was cancelled or abandoned.
pub(crate) async fn summarize_backups(conn: &mut Tx, group: &Group) -> Result<GroupSummary> {
    let paging = Paging { limit: GROUP_BACKUPS_SEARCHED, ..Paging::default() };
    let mut summary = GroupSummary::default();
    // The backups are listed newest first.
    let mut is_newest_finished = true;
    for group_backup in
        store::groups::backups(conn, &group.project, Some(&group.id), &paging).await?.items
    {
        let view = group_backups::with_status(conn, group_backup).await?;
        if view.is_restorable() {
            summary.last_good = Some(view.whole.created_at);
            break;
        }
        if is_newest_finished && view.whole.status == GroupBackupStatus::Failed {
            let why = view.whole.error.unwrap_or_else(|| "some parts are missing".into());
            summary.failed = (!matches!(why.as_str(), "cancelled" | "abandoned"))
                .then_some((view.whole.id, why));
        }
        is_newest_finished = is_newest_finished && view.whole.status == GroupBackupStatus::Running;
    }
    Ok(summary)
}

/// Pins or unpins the backups of all members.
pub async fn set_pinned(
    app: &App,
    group_backup: &GroupBackupView,
    pinned: bool,
) -> Result<GroupBackupView> {
    let mut tx = app.store.begin_write().await?;
    for (part, _) in &group_backup.parts {
        match store::backups::get(&mut tx, &part.backup).await {
            Ok(backup) => services::backups::set_pinned(&mut tx, backup, pinned).await.map(drop)?,
            Err(e) if e.kind == ErrorKind::NotFound && !pinned => {}
            Err(e) => return Err(e),
        }
    }
    store::commit(tx).await?;
    backup_view(app, group_backup.whole.clone()).await
}

pub async fn list_backups(
    app: &App,
    project: &ProjectId,
    group: Option<&GroupId>,
    paging: &Paging,
) -> Result<Page<GroupBackupView>> {
    let page =
        store::groups::backups(&mut *app.store.read().await?, project, group, paging).await?;
    let mut items = vec![];
    for group_backup in page.items {
        items.push(backup_view(app, group_backup).await?);
    }
    Ok(Page { items, next: page.next })
}

/// Where to restore a group backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupRestoreTarget {
    /// Into the members, replacing their data.
    Members,
    /// Into new clusters. Each has the member's name with this suffix.
    New { suffix: String },
}

/// Plans the restore of each member. Fails unless all their backups are good and of the same point
/// in time.
pub async fn plan_restore(
    app: &App,
    project: &ProjectId,
    from: &GroupBackupView,
    into: &GroupRestoreTarget,
) -> Result<Vec<PlannedRestore>> {
    if !from.is_restorable() {
        let why = from
            .whole
            .error
            .clone()
            .unwrap_or_else(|| "one of its backups was deleted or is damaged".into());
        let backup = format!(
            "the backup of group {} from {}",
            from.whole.group_name,
            from.whole.created_at.format_utc()
        );
        let sentence = format!(
            "{backup} cannot be restored as a group: {why}; restore its backups one by one instead"
        );
        return Err(Error::conflict(ErrorCode::NotRestorable, sentence));
    }
    let mut plans = vec![];
    for (part, _) in &from.parts {
        let mut request =
            RestoreRequest { backup: Some(part.backup.to_string()), ..RestoreRequest::default() };
        match into {
            GroupRestoreTarget::Members => request.to = Some(part.cluster.to_string()),
            GroupRestoreTarget::New { suffix } => {
                request.new = Some(format!("{}{suffix}", part.cluster_name))
            }
        }
        plans.push(
            restores::plan(app, project, &request)
                .await
                .map_err(|e| e.context(part.cluster_name.clone()))?,
        );
    }
    Ok(plans)
}

/// Restores all members together. An error names a member that is in use.
pub async fn restore(
    app: &App,
    by: &Actor,
    from: &GroupBackupView,
    plans: Vec<PlannedRestore>,
) -> Result<OperationId> {
    let mut prepared = vec![];
    // The members' restores share this ID, by which they wait for each other. It is no group's ID.
    let group = RestoreId::new().to_string();
    for planned in plans {
        prepared
            .push(restores::prepare(app, by, &from.whole.project, planned, Some(&group)).await?);
    }
    let mut tx = app.store.begin_write().await?;
    let mut member_restores = vec![];
    for member in prepared {
        let restore = member.row.id.clone();
        let target = member.row.target_name.clone();
        member_restores.push(restore_group::MemberRestore {
            restore,
            target,
            operation: member.write(app, &mut tx).await?,
        });
    }
    let state =
        restore_group::State { backup: from.whole.id.clone(), group, restores: member_restores };
    let subject = submit::subject_of(
        &from.whole.project,
        from.whole.group_name.as_str(),
        from.whole.group.as_str(),
    );
    let submit = submit::submission::<restore_group::RestoreGroup>(
        &state,
        Some(subject),
        LockMode::Exclusive,
        &by.name,
    )?;
    let operation = app.runner.submit_in(&mut tx, submit).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(operation)
}
