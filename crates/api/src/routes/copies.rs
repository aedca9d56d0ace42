//! The handlers for copies of clusters for tests.
//!
//! A limited token has a `copy_scope`: it can only create, read and delete its own copies of one
//! cluster. A script masks the sensitive data of such copies.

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
    services::clusters::require_not_deleted,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    cluster::{Cluster, ClusterStatus},
    cluster_copy::{CopyScope, parse_lifetime},
};

/// Creates a copy of the cluster. If the same request has created it before, the copy keeps its
/// data and only its expiry is extended.
pub(crate) async fn copy(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    Body(body): Body<dto::CopyCluster>,
) -> Answer {
    let source = match &caller.actor.copy_scope {
        Some(scope) => copy_tokens::resolve_source(&shared.app, scope, &id).await?,
        None => find(&shared, &caller, &id).await?,
    };
    let new = new_copy(&caller, body)?;
    let existing = test_copies::find_repeated(&shared.app, &source, &new).await?;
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
    if query.is_true("dry_run") {
        let Some(sentence) = repeated else { return plan_copy(&shared, &source, &new).await };
        let plan = crate::views::dry_run_plan("immediate", vec![sentence.into()], vec![]);
        return Ok(Json(plan).into_response());
    }
    let (target, operation) =
        test_copies::create(&shared.app, &copy_tokens::requester(&caller.actor), &source, &new)
            .await?;
    let answer =
        accepted_for(&shared, &caller.actor, &operation, Some(("cluster", target.as_str())))
            .await?;
    Ok(warned(answer, repeated))
}

/// Converts the request, and applies the limits of a limited token.
fn new_copy(caller: &Caller, body: dto::CopyCluster) -> Result<NewCopy> {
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
    // `None`: the request gives no expiry. `Some(None)`: it asks for a copy that never expires.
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
    match &caller.actor.copy_scope {
        Some(_) if lifetime == Some(None) => {
            Err(Error::forbidden("this token can only create copies that expire"))
        }
        Some(scope) => copy_tokens::restrict(scope, new),
        None => Ok(new),
    }
}

async fn plan_copy(shared: &ApiState, source: &Cluster, new: &NewCopy) -> Answer {
    let (planned, copy) = test_copies::plan(&shared.app, source, new).await?;
    let created = format!("cluster {} will be created with the data of {}", new.name, source.name);
    let mut dry_run = match copy.latest {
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
    .without(&[MEET, mainstay_control::ops::backups::first_backup::FIRST_BACKUP]);
    // The texts of the restore plan name tables and nodes of the source.
    if copy.token.is_none() {
        dry_run = planned
            .plan
            .notes
            .into_iter()
            .fold(dry_run, DryRunPlan::also)
            .warning(planned.plan.warnings);
    }
    let masking_note = "the script will run before anybody can connect; other databases will be left out unless they are named, and other \
                  logins will be disabled";
    let sentences = [
        copy.script.map(|_| masking_note.to_string()),
        new.plan
            .as_ref()
            .map(|plan| format!("the copy will have the plan {plan}, and settings that fit it")),
        copy.refresh.map(|timing| format!("the copy will get the newest data {timing}")),
        copy.expires_at
            .map(|at| format!("the copy will be deleted at {at}, without a final backup")),
    ];
    let dry_run = sentences.into_iter().flatten().fold(dry_run, DryRunPlan::also);
    dry_run.planned(shared).await
}

/// Lists the copies of a limited token.
pub(super) async fn list_own(
    shared: &ApiState,
    caller: &Caller,
    scope: &CopyScope,
    query: &Query,
) -> Answer {
    let copies = copy_tokens::list_copies(&shared.app, scope).await?;
    let Json(page) = part(query, copies, |cluster: &Cluster| cluster.id.as_str())?;
    let hosts = on_cluster::host(shared).await;
    let mut items = vec![];
    for cluster in page.items {
        let view = Box::pin(clusters::view_from_last_probes(&shared.app, cluster)).await?;
        items.push(redaction::redact_cluster(&caller.actor, views::cluster(view, &hosts)));
    }
    Ok(Json(dto::List { items, next: page.next }).into_response())
}

/// Deletes a copy of a limited token as its expiry would.
pub(super) async fn delete_own(
    shared: &ApiState,
    caller: &Caller,
    id: &str,
    query: &Query,
    headers: &HeaderMap,
    body: dto::DeleteCluster,
) -> Answer {
    let cluster = find(shared, caller, id).await?;
    still(headers, &[&on_cluster::tag(&cluster)])?;
    if body.now || body.destroy || body.delete_backups || body.keep_backups {
        return Err(Error::forbidden("this token cannot decide about backups or machines; delete the copy without these options").into());
    }
    if cluster.expires_at().is_none() {
        return Err(Error::forbidden(format!(
            "an admin has removed the expiry of {}, so this token cannot delete it",
            cluster.name
        ))
        .into());
    }
    if query.is_true("dry_run") {
        let dry_run = DryRunPlan::of::<DeleteCluster>(format!(
            "the copy {} will be deleted, without a final backup",
            cluster.name
        ));
        return dry_run.without(&["final_backup", "remove_backups"]).planned(shared).await;
    }
    let deletion =
        Deletion { skip_final_backup: true, confirm: body.confirm, ..Deletion::default() };
    let operation = Box::pin(clusters::delete(
        &shared.app,
        &copy_tokens::requester(&caller.actor),
        &cluster,
        deletion,
    ))
    .await?;
    accepted_for(shared, &caller.actor, &operation, None).await
}

/// Fails while the copy is being created, or if it was deleted, so that a limited token gets no
/// password before the script has run.
pub(super) fn check_masked(copy: &Cluster) -> Result<()> {
    if copy.phase == Some(ClusterStatus::Creating) {
        return Err(Error::conflict(
            ErrorCode::ClusterCreating,
            format!("the copy {} is still being created; try again when it runs", copy.name),
        ));
    }
    require_not_deleted(copy)
}

/// Replaces the data of a copy with newer data of its source.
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
    let dry_run = match cluster.setup.copy.as_ref().is_some_and(|copy| copy.latest) {
        true => DryRunPlan::of::<RefreshLatest>(summary("the present data")),
        false => DryRunPlan::of::<RestoreInPlace>(summary("that of the newest backup")),
    };
    let dry_run = dry_run.also(
        "its address and login will stay; it will get the version of that data if that is newer",
    );
    dry_run
        .without(RestoreInPlace::SKIPPED_IN_REFRESH)
        .locking(cluster.id.as_str())
        .planned(&on.shared)
        .await
}
