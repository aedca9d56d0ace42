//! Groups: clusters that are backed up and restored as a whole.
//!
//! A group backup consists of one backup of each member, its parts. In a `GroupBackupView`, `whole`
//! is the record of the group backup itself.

use crate::{
    Actor, App,
    ops::{backups::back_up_group, submit},
    plan::backups::overdue::GroupSummary,
    requests::{
        self,
        backups::{retention::RetentionExplanation, view::backup},
        call::{Call, Plan, Preview, Reply, etag, list},
    },
    services::{
        self,
        backups::{
            cold::GROUP_REFUSAL,
            copies,
            group_backups::{self, GroupBackupView},
            groups::{self, GROUP_BACKUPS_SEARCHED},
            new_backup,
        },
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, GroupBackupId, GroupId, Name, OperationId, ProjectId,
    Result,
    backup::Backup,
    cluster::Cluster,
    group::{Group, GroupBackup, GroupBackupStatus, MAX_MEMBERS, MemberBackup},
    schedule::Schedule,
};
use mainstay_operations::{LockMode, Tx, operation::CANCELLED};
use mainstay_store as store;
use mainstay_store::{Page, Paging};

pub async fn create_group(call: Call, request: dto::CreateGroup) -> Result<Reply> {
    let group = create(&call.app, &call.project.id, &request.name, &request.members).await?;
    call.on("group", group.id.as_str(), group.name.as_str());
    reply(&call.app, &group).await
}

pub async fn create(
    app: &App,
    project: &ProjectId,
    name: &str,
    members: &[String],
) -> Result<Group> {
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
    Ok(group)
}

/// Changes the members. Existing backups of the group keep theirs.
pub async fn set_group(call: Call, id: String, request: dto::PatchGroup) -> Result<Reply> {
    let mut group = find(&call, &id).await?;
    call.require_unchanged(&[&etag(&group)])?;
    if let Some(members) = &request.members {
        let members = resolve_members(&call.app, &group.project, members).await?;
        let mut tx = call.app.store.begin_write().await?;
        group = Group { members, ..store::groups::get(&mut tx, &group.id).await? };
        store::groups::update(&mut tx, &group).await?;
        store::commit(tx).await?;
    }
    reply(&call.app, &group).await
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

/// The group with its newest backup, and those of its members that are not deleted.
pub async fn view(app: &App, group: &Group) -> Result<dto::Group> {
    let mut conn = app.store.read().await?;
    let mut members = vec![];
    for id in &group.members {
        if let Ok(cluster) = store::clusters::get(&mut conn, id).await
            && services::clusters::require_not_deleted(&cluster).is_ok()
        {
            members.push(cluster.name.to_string());
        }
    }
    drop(conn);
    let paging = Paging { limit: 1, ..Paging::default() };
    let newest = list_backups(app, &group.project, Some(&group.id), &paging).await?.items.pop();
    Ok(dto::Group {
        id: group.id.to_string(),
        name: group.name.to_string(),
        members,
        size: group.members.len() as u64,
        created_at: group.created_at,
        last_backup: newest.map(backup_view),
    })
}

async fn reply(app: &App, group: &Group) -> Result<Reply> {
    Reply::tagged(etag(group), view(app, group).await?)
}

pub async fn resolve(app: &App, project: &ProjectId, id_or_name: &str) -> Result<Group> {
    let mut conn = app.store.read().await?;
    let group = match GroupId::parse(id_or_name) {
        Some(id) => store::groups::get(&mut conn, &id).await?,
        None => store::groups::by_name(&mut conn, project, id_or_name).await?,
    };
    if &group.project == project { Ok(group) } else { Err(Error::not_found("group", id_or_name)) }
}

/// Finds a group by ID or name, and sets it as the object for the audit log.
pub(super) async fn find(call: &Call, id: &str) -> Result<Group> {
    let group = resolve(&call.app, &call.project.id, id).await?;
    call.on("group", group.id.as_str(), group.name.as_str());
    Ok(group)
}

pub async fn show_group(call: Call, id: String) -> Result<Reply> {
    reply(&call.app, &resolve(&call.app, &call.project.id, &id).await?).await
}

pub async fn list_groups(call: Call) -> Result<dto::List<dto::Group>> {
    let groups = store::groups::list(&mut *call.app.store.read().await?, &call.project.id).await?;
    let mut views = vec![];
    for group in &groups {
        views.push(view(&call.app, group).await?);
    }
    call.query.page(views, |group| &group.id)
}

/// Deletes the group and its schedules. Its backups stay.
pub async fn delete_group(call: Call, id: String) -> Result<()> {
    let group = find(&call, &id).await?;
    call.require_unchanged(&[&etag(&group)])?;
    let mut tx = call.app.store.begin_write().await?;
    store::schedules::delete_of_group(&mut tx, &group.id).await?;
    store::groups::delete(&mut tx, &group.id).await?;
    store::commit(tx).await
}

pub async fn back_up_group(call: Call, id: String, request: dto::CreateBackup) -> Result<Plan> {
    let group = find(&call, &id).await?;
    new_backup::retention_days(&request)?;
    if request.stop_nodes {
        return Err(Error::invalid("stop_nodes", GROUP_REFUSAL));
    }
    let preview = call.preview(async {
        let members = view(&call.app, &group).await?.members;
        let summary = format!(
            "the clusters {} will be backed up at one consistent point in time; writes will pause briefly",
            members.join(", ")
        );
        Ok(Preview::of::<back_up_group::BackUpGroup>(summary).locking(group.id.as_str()))
    });
    let preview = preview.await?;
    Ok(Plan::new(preview, async move {
        let (group_backup, operation) = back_up(&call.app, &call.actor, &group, request).await?;
        Ok(Reply::creating(operation, "group_backup", group_backup.id.as_str()))
    }))
}

/// Backs up all members at the same point in time. An error names a member that is in use.
pub async fn back_up(
    app: &App,
    by: &Actor,
    group: &Group,
    new: dto::CreateBackup,
) -> Result<(GroupBackup, OperationId)> {
    let retention_days = new_backup::retention_days(&new)?;
    let mut group_backup = group_backups::new_group_backup_record(app, group, new.description);
    group_backup.retention_days = retention_days;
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
        with_parts(app, group_backup).await
    } else {
        Err(missing())
    }
}

/// Finds a group backup by ID, and sets it as the object for the audit log.
pub(super) async fn find_backup(call: &Call, id: &str) -> Result<GroupBackupView> {
    let found = resolve_backup(&call.app, &call.project.id, id).await?;
    call.on("group_backup", found.whole.id.as_str(), found.whole.group_name.as_str());
    Ok(found)
}

pub async fn show_group_backup(call: Call, id: String) -> Result<dto::GroupBackup> {
    find_backup(&call, &id).await.map(backup_view)
}

pub fn backup_view(view: GroupBackupView) -> dto::GroupBackup {
    let restorable = view.is_restorable();
    let part = |(part, found): (MemberBackup, Option<Backup>)| dto::GroupPart {
        cluster: part.cluster_name,
        backup_id: part.backup.to_string(),
        backup: found.map(|b| {
            let retention = RetentionExplanation::of_backup_alone(&b);
            backup(b, retention)
        }),
    };
    dto::GroupBackup {
        id: view.whole.id.to_string(),
        group: view.whole.group_name.to_string(),
        status: view.whole.status.into(),
        cancelled: view.whole.error.as_deref() == Some(CANCELLED),
        restorable,
        description: view.whole.description,
        schedule: view.whole.schedule.map(|s| s.to_string()),
        pinned: view.parts.iter().all(|(_, b)| b.as_ref().is_some_and(|b| b.pinned)),
        created_at: view.whole.created_at,
        finished_at: view.whole.finished_at,
        parts: view.parts.into_iter().map(part).collect(),
        error: view.whole.error,
    }
}

async fn with_parts(app: &App, group_backup: GroupBackup) -> Result<GroupBackupView> {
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

pub async fn pin_group_backup(call: Call, id: String) -> Result<dto::GroupBackup> {
    set_pinned(&call, &id, true).await
}

pub async fn unpin_group_backup(call: Call, id: String) -> Result<dto::GroupBackup> {
    set_pinned(&call, &id, false).await
}

/// Pins or unpins the backups of all members.
async fn set_pinned(call: &Call, id: &str, pinned: bool) -> Result<dto::GroupBackup> {
    let app = &call.app;
    let group_backup = find_backup(call, id).await?;
    let mut tx = app.store.begin_write().await?;
    for (part, _) in &group_backup.parts {
        match store::backups::get(&mut tx, &part.backup).await {
            Ok(backup) => services::backups::set_pinned(&mut tx, backup, pinned).await.map(drop)?,
            Err(e) if e.kind == ErrorKind::NotFound && !pinned => {}
            Err(e) => return Err(e),
        }
    }
    store::commit(tx).await?;
    with_parts(app, group_backup.whole).await.map(backup_view)
}

pub async fn list_group_backups(call: Call, id: String) -> Result<dto::List<dto::GroupBackup>> {
    let group = find(&call, &id).await?;
    let paging = call.query.paging()?;
    let page = list_backups(&call.app, &group.project, Some(&group.id), &paging).await?;
    Ok(list(page, backup_view))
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
        items.push(with_parts(app, group_backup).await?);
    }
    Ok(Page { items, next: page.next })
}
