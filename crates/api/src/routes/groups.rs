//! Groups and their backups.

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
    services::backups::{cold::NOT_IN_GROUPS, group_backups::GroupBackupView},
};
use mainstay_model::{Error, Message, Result, group::Group, role::Role};

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let shown = groups::list(&s.app, &c.project.id).await?.into_iter().map(views::group).collect();
    Ok(part(&q, shown, |g: &dto::Group| &g.id)?.into_response())
}

pub(crate) async fn create(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::CreateGroup>,
) -> Answer {
    let group = groups::create(&s.app, &c.project.id, &b.name, &b.members).await?;
    c.on("group", group.group.id.as_str(), group.group.name.as_str());
    let tag = etag(&group.group);
    Ok((StatusCode::CREATED, with_etag(&tag, Json(views::group(group)))).into_response())
}

pub(crate) async fn get(s: &ApiState, c: &Caller, id: &str) -> Result<Group> {
    let group = groups::resolve(&s.app, &c.project.id, id).await?;
    c.on("group", group.id.as_str(), group.name.as_str());
    Ok(group)
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let group = groups::show(&s.app, &c.project.id, &id).await?;
    let tag = etag(&group.group);
    Ok(with_etag(&tag, Json(views::group(group))))
}

pub(crate) async fn set(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(b): Body<dto::PatchGroup>,
) -> Answer {
    let group = get(&s, &c, &id).await?;
    still(&headers, &[&etag(&group)])?;
    let view = match &b.members {
        Some(members) => groups::set_members(&s.app, &group, members).await?,
        None => groups::show(&s.app, &c.project.id, &id).await?,
    };
    let tag = etag(&view.group);
    Ok(with_etag(&tag, Json(views::group(view))))
}

pub(crate) async fn pin_it(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let found = find(&s, &c, &id).await?;
    Ok(Json(views::group_backup(groups::set_pinned(&s.app, &found, true).await?)).into_response())
}

pub(crate) async fn unpin(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let found = find(&s, &c, &id).await?;
    Ok(Json(views::group_backup(groups::set_pinned(&s.app, &found, false).await?)).into_response())
}

pub(crate) async fn delete(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let group = get(&s, &c, &id).await?;
    still(&headers, &[&etag(&group)])?;
    groups::delete(&s.app, &group).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn backups(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let group = get(&s, &c, &id).await?;
    let found = groups::backups(&s.app, &c.project.id, Some(&group.id), &q.paging()?).await?;
    Ok(page(found, views::group_backup).into_response())
}

pub(crate) async fn back_up(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::CreateBackup>,
) -> Answer {
    let group = get(&s, &c, &id).await?;
    let new = backups::new_backup(b)?;
    if new.stop_nodes {
        return Err(Error::invalid("stop_nodes", NOT_IN_GROUPS).into());
    }
    if q.is_true("dry_run") {
        let members = groups::show(&s.app, &c.project.id, &id).await?.members;
        let names: Vec<String> = members.iter().map(|m| m.name.to_string()).collect();
        let summary = format!(
            "the clusters {} will be backed up at one consistent point in time; writes will pause briefly",
            names.join(", ")
        );
        return DryRunPlan::of::<BackUpGroup>(summary).locking(group.id.as_str()).planned(&s).await;
    }
    let (whole, operation) = groups::back_up(&s.app, &c.actor, &group, new).await?;
    accepted(&s, &operation, Some(("group_backup", whole.id.as_str()))).await
}

async fn find(s: &ApiState, c: &Caller, id: &str) -> Result<GroupBackupView> {
    let found = groups::resolve_backup(&s.app, &c.project.id, id).await?;
    c.on("group_backup", found.whole.id.as_str(), found.whole.group_name.as_str());
    Ok(found)
}

pub(crate) async fn show_backup(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    Ok(Json(views::group_backup(find(&s, &c, &id).await?)).into_response())
}

pub(crate) async fn restore(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::RestoreGroup>,
) -> Answer {
    let found = find(&s, &c, &id).await?;
    let into = match (b.in_place, b.new_suffix) {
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
    if into == GroupRestoreTarget::Members {
        c.require(Role::Admin)?;
    }
    let plans = groups::plan_restore(&s.app, &c.project.id, &found, &into).await?;
    if q.is_true("dry_run") {
        let mut would = DryRunPlan::of::<RestoreGroup>(format!(
            "{} clusters will be restored to one consistent point in time",
            plans.len()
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
            would = would
                .also(format!("backup {} will be restored to {}", plan.backup, plan.target))
                .warning(plan.loses)
                .warning(warnings);
        }
        return would.planned(&s).await;
    }
    if into == GroupRestoreTarget::Members {
        confirmed(b.confirm.as_deref(), "name", found.whole.group_name.as_str())?;
    }
    let operation = groups::restore(&s.app, &c.actor, &found, plans).await?;
    accepted(&s, &operation, None).await
}
