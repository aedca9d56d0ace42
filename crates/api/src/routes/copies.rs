//! Copies of clusters for tests.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    redaction,
    routes::{
        answers::{DryRunPlan, accepted, accepted_for, part, still, warned},
        on_cluster::{self, OnCluster, find},
    },
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::HeaderMap,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::{
        clusters::delete::cluster::DeleteCluster,
        restores::{
            fresh_backup::{CopyLatest, RefreshLatest},
            group_barrier::MEET,
            restore_in_place::RestoreInPlace,
            restore_new::RestoreNew,
        },
    },
    requests::clusters::{
        self, Deletion, copy_tokens,
        test_copies::{self, NewCopy},
    },
    services::clusters::alive,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    cluster::{Cluster, ClusterStatus},
    cluster_copy::{CopyScope, parse_lifetime},
};

pub(crate) async fn copy(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::CopyCluster>,
) -> Answer {
    let source = match &c.actor.copy_scope {
        Some(scope) => copy_tokens::resolve_source(&s.app, scope, &id).await?,
        None => find(&s, &c, &id).await?,
    };
    let new = new_copy(&c, b)?;
    let existing = test_copies::find_repeated(&s.app, &source, &new).await?;
    let repeated = existing.map(|copy| {
        let expiry = if copy.expires_at().is_some() {
            "only its expiry is extended"
        } else {
            "it does not expire"
        };
        format!(
            "the copy {} already exists, so it keeps its data, plan and schedule; {expiry}",
            copy.name
        )
    });
    if q.is_true("dry_run") {
        let Some(sentence) = repeated else { return plan_copy(&s, &source, &new).await };
        let plan = crate::views::dry_run_plan("immediate", vec![sentence.into()], vec![]);
        return Ok(Json(plan).into_response());
    }
    let (target, operation) =
        test_copies::create(&s.app, &copy_tokens::requester(&c.actor), &source, &new).await?;
    let answer = accepted_for(&s, &c.actor, &operation, Some(("cluster", target.as_str()))).await?;
    Ok(warned(answer, repeated))
}

fn new_copy(c: &Caller, body: dto::CopyCluster) -> Result<NewCopy> {
    let dto::CopyCluster {
        name,
        latest,
        script,
        keep_databases,
        allow_no_changes,
        refresh,
        plan,
        expires,
    } = body;
    let lifetime = expires.as_deref().map(parse_lifetime).transpose()?;
    let new = NewCopy {
        name,
        latest,
        script,
        keep_databases,
        allow_no_changes,
        refresh,
        plan,
        lifetime_seconds: lifetime.flatten(),
        token: None,
    };
    match &c.actor.copy_scope {
        Some(_) if lifetime == Some(None) => {
            Err(Error::forbidden("this token can only create copies that expire"))
        }
        Some(scope) => copy_tokens::restrict(scope, new),
        None => Ok(new),
    }
}

async fn plan_copy(s: &ApiState, source: &Cluster, new: &NewCopy) -> Answer {
    let (planned, copy) = test_copies::plan(&s.app, source, new).await?;
    let created = format!("cluster {} will be created with the data of {}", new.name, source.name);
    let mut would = match copy.latest {
        true if copy.verification.is_some() => DryRunPlan::of::<RestoreNew>(format!(
            "{created} from shared disk blocks, and will be verified in the background"
        )),
        true => DryRunPlan::of::<CopyLatest>(format!(
            "{created} from a new backup, which is kept for one day"
        )),
        false => DryRunPlan::of::<RestoreNew>(format!(
            "{created} from its backup of {}",
            planned.plan.recovery_point
        )),
    }
    .without(&[MEET]);
    // The texts of the restore plan name tables and nodes of the source.
    if copy.token.is_none() {
        would = planned
            .plan
            .notes
            .into_iter()
            .fold(would, DryRunPlan::also)
            .warning(planned.plan.warnings);
    }
    let masked = "the script will run before anybody can connect; other databases will be left out unless they are named, and other \
                  logins will be disabled";
    let sentences = [
        copy.script.map(|_| masked.to_string()),
        new.plan
            .as_ref()
            .map(|plan| format!("the copy will have the plan {plan}, and settings that fit it")),
        copy.refresh.map(|timing| format!("the copy will get the newest data {timing}")),
        copy.expires_at
            .map(|at| format!("the copy will be deleted at {at}, without a final backup")),
    ];
    let would = sentences.into_iter().flatten().fold(would, DryRunPlan::also);
    would.planned(s).await
}

/// Lists the copies of a limited token.
pub(super) async fn list_own(s: &ApiState, c: &Caller, scope: &CopyScope, q: &Query) -> Answer {
    let all = copy_tokens::list_copies(&s.app, scope).await?;
    let Json(page) = part(q, all, |cluster: &Cluster| cluster.id.as_str())?;
    let hosts = on_cluster::host(s).await;
    let mut items = vec![];
    for cluster in page.items {
        let view = Box::pin(clusters::as_last_seen(&s.app, cluster)).await?;
        items.push(redaction::redact_cluster(&c.actor, views::cluster(view, &hosts)));
    }
    Ok(Json(dto::List { items, next: page.next }).into_response())
}

/// Deletes a copy of a limited token as its expiry would.
pub(super) async fn delete_own(
    s: &ApiState,
    c: &Caller,
    id: &str,
    q: &Query,
    headers: &HeaderMap,
    b: dto::DeleteCluster,
) -> Answer {
    let cluster = find(s, c, id).await?;
    still(headers, &[&on_cluster::tag(&cluster)])?;
    if b.now || b.destroy || b.delete_backups || b.keep_backups {
        return Err(Error::forbidden("this token cannot decide about backups or machines; delete the copy without these options").into());
    }
    if cluster.expires_at().is_none() {
        return Err(Error::forbidden(format!(
            "an admin has removed the expiry of {}, so this token cannot delete it",
            cluster.name
        ))
        .into());
    }
    if q.is_true("dry_run") {
        let would = DryRunPlan::of::<DeleteCluster>(format!(
            "the copy {} will be deleted, without a final backup",
            cluster.name
        ));
        return would.without(&["final_backup", "remove_backups"]).planned(s).await;
    }
    let how = Deletion { skip_final_backup: true, confirm: b.confirm, ..Deletion::default() };
    let operation =
        Box::pin(clusters::delete(&s.app, &copy_tokens::requester(&c.actor), &cluster, how))
            .await?;
    accepted_for(s, &c.actor, &operation, None).await
}

/// A limited token gets no password before the script has run.
pub(super) fn check_masked(copy: &Cluster) -> Result<()> {
    if copy.phase == Some(ClusterStatus::Creating) {
        return Err(Error::conflict(
            ErrorCode::ClusterCreating,
            format!("the copy {} is still being created; try again when it runs", copy.name),
        ));
    }
    alive(copy)
}

pub(crate) async fn refresh(on: OnCluster) -> Answer {
    let app = &on.shared.app;
    let cluster = on.cluster().await?;
    let source = test_copies::source(app, &cluster).await?;
    if !on.is_dry_run() {
        return accepted(
            &on.shared,
            &test_copies::refresh(app, &on.caller.actor, &cluster).await?,
            None,
        )
        .await;
    }
    let summary = |data: &str| {
        format!(
            "the data of {} will be replaced by {data} of {}, without a safety backup",
            cluster.name, source.name
        )
    };
    let would = match cluster.setup.copy.as_ref().is_some_and(|copy| copy.latest) {
        true => DryRunPlan::of::<RefreshLatest>(summary("the present data")),
        false => DryRunPlan::of::<RestoreInPlace>(summary("that of the newest backup")),
    };
    let would = would.also(
        "its address and login will stay; it will get the version of that data if that is newer",
    );
    would
        .without(RestoreInPlace::SKIPPED_IN_REFRESH)
        .locking(cluster.id.as_str())
        .planned(&on.shared)
        .await
}
