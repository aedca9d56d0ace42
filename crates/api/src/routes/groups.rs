//! The handlers for groups and their backups. A group is a set of clusters that are backed up
//! together at one consistent point in time. A group backup (`whole`) has one backup of each
//! member.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, etag, page, part, still, with_etag},
        backups::{self, confirmed},
    },
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::{backups::back_up_group::BackUpGroup, restores::restore_group::RestoreGroup},
    requests::backups::groups::{self, GroupRestoreTarget},
    services::backups::{cold::GROUP_REFUSAL, group_backups::GroupBackupView},
};
use mainstay_model::{Error, Message, Result, group::Group, role::Role, text::pluralize};

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let group_views = groups::list(&shared.app, &caller.project.id)
        .await?
        .into_iter()
        .map(views::group)
        .collect();
    Ok(part(&query, group_views, |g: &dto::Group| &g.id)?.into_response())
}

pub(crate) async fn create(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::CreateGroup>,
) -> Answer {
    let group = groups::create(&shared.app, &caller.project.id, &body.name, &body.members).await?;
    caller.on("group", group.group.id.as_str(), group.group.name.as_str());
    let tag = etag(&group.group);
    Ok((StatusCode::CREATED, with_etag(&tag, Json(views::group(group)))).into_response())
}

/// Finds a group by ID or name, and sets it as the object for the audit log.
pub(crate) async fn get(shared: &ApiState, caller: &Caller, id: &str) -> Result<Group> {
    let group = groups::resolve(&shared.app, &caller.project.id, id).await?;
    caller.on("group", group.id.as_str(), group.name.as_str());
    Ok(group)
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let group = groups::show(&shared.app, &caller.project.id, &id).await?;
    let tag = etag(&group.group);
    Ok(with_etag(&tag, Json(views::group(group))))
}

pub(crate) async fn set(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<dto::PatchGroup>,
) -> Answer {
    let group = get(&shared, &caller, &id).await?;
    still(&headers, &[&etag(&group)])?;
    let view = match &body.members {
        Some(members) => groups::set_members(&shared.app, &group, members).await?,
        None => groups::show(&shared.app, &caller.project.id, &id).await?,
    };
    let tag = etag(&view.group);
    Ok(with_etag(&tag, Json(views::group(view))))
}

pub(crate) async fn pin_it(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let group_backup = find_group_backup(&shared, &caller, &id).await?;
    Ok(Json(views::group_backup(groups::set_pinned(&shared.app, &group_backup, true).await?))
        .into_response())
}

pub(crate) async fn unpin(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let group_backup = find_group_backup(&shared, &caller, &id).await?;
    Ok(Json(views::group_backup(groups::set_pinned(&shared.app, &group_backup, false).await?))
        .into_response())
}

pub(crate) async fn delete(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let group = get(&shared, &caller, &id).await?;
    still(&headers, &[&etag(&group)])?;
    groups::delete(&shared.app, &group).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn backups(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let group = get(&shared, &caller, &id).await?;
    let backup_page =
        groups::list_backups(&shared.app, &caller.project.id, Some(&group.id), &query.paging()?)
            .await?;
    Ok(page(backup_page, views::group_backup).into_response())
}

pub(crate) async fn back_up(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::CreateBackup>,
) -> Answer {
    let group = get(&shared, &caller, &id).await?;
    let new = backups::new_backup(body)?;
    if new.stop_nodes {
        return Err(Error::invalid("stop_nodes", GROUP_REFUSAL).into());
    }
    if query.is_true("dry_run") {
        let members = groups::show(&shared.app, &caller.project.id, &id).await?.members;
        let names: Vec<String> = members.iter().map(|m| m.name.to_string()).collect();
        let summary = format!(
            "the clusters {} will be backed up at one consistent point in time; writes will pause briefly",
            names.join(", ")
        );
        return DryRunPlan::of::<BackUpGroup>(summary)
            .locking(group.id.as_str())
            .planned(&shared)
            .await;
    }
    let (group_backup, operation) =
        groups::back_up(&shared.app, &caller.actor, &group, new).await?;
    accepted(&shared, &operation, Some(("group_backup", group_backup.id.as_str()))).await
}

async fn find_group_backup(
    shared: &ApiState,
    caller: &Caller,
    id: &str,
) -> Result<GroupBackupView> {
    let group_backup = groups::resolve_backup(&shared.app, &caller.project.id, id).await?;
    caller.on(
        "group_backup",
        group_backup.whole.id.as_str(),
        group_backup.whole.group_name.as_str(),
    );
    Ok(group_backup)
}

pub(crate) async fn show_backup(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(views::group_backup(find_group_backup(&shared, &caller, &id).await?)).into_response())
}

/// Restores all parts of a group backup, either to new clusters or in place. Replacing the members'
/// data requires the role admin and a confirmation.
pub(crate) async fn restore(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::RestoreGroup>,
) -> Answer {
    let group_backup = find_group_backup(&shared, &caller, &id).await?;
    let target = match (body.in_place, body.new_suffix) {
        (true, None) => GroupRestoreTarget::Members,
        (false, Some(suffix)) => GroupRestoreTarget::New { suffix },
        _ => {
            return Err(Error::invalid(
                "in_place",
                "choose either to restore in place, or a suffix for the names of new clusters",
            )
            .into());
        }
    };
    if target == GroupRestoreTarget::Members {
        caller.require(Role::Admin)?;
    }
    let plans =
        groups::plan_restore(&shared.app, &caller.project.id, &group_backup, &target).await?;
    if query.is_true("dry_run") {
        let mut dry_run = DryRunPlan::of::<RestoreGroup>(format!(
            "{} will be restored to one consistent point in time",
            pluralize(plans.len(), "cluster")
        ));
        for planned in plans {
            let plan = planned.plan;
            let warnings = plan
                .warnings
                .iter()
                .map(|warning| {
                    let text = format!("for {}, {warning}", plan.target);
                    Message::new(text, warning.actions.clone())
                })
                .collect();
            dry_run = dry_run
                .also(format!("backup {} will be restored to {}", plan.backup, plan.target))
                .warning(plan.loses)
                .warning(warnings);
        }
        return dry_run.planned(&shared).await;
    }
    if target == GroupRestoreTarget::Members {
        confirmed(body.confirm.as_deref(), "name", group_backup.whole.group_name.as_str())?;
    }
    let operation = groups::restore(&shared.app, &caller.actor, &group_backup, plans).await?;
    accepted(&shared, &operation, None).await
}
