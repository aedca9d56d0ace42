//! The handlers for restores, their undo, and the extraction of single tables. `plan` returns a
//! hash that `run` requires as `If-Match`, so a restore runs exactly the plan that was confirmed.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, etag, if_match, page, still, warned, with_etag},
        backups::confirmed,
        on_cluster::find,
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
        self,
        restores::{
            group_barrier::{GATHER, MEET},
            restore_delta::{DeltaRestore, SAFETY_BACKUP},
            restore_in_place, restore_new, undo_restore,
        },
    },
    requests::restores::{
        self, RestoreRequest,
        extract::{ExtractRequest, Extraction},
        missing_rows::{MissingRowsRequest, PlannedRows},
        source::time_warning,
    },
    services::clusters::slots,
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result,
    cluster_copy::parse_lifetime,
    restore::{Restore, RestoreStatus},
    role::Role,
    text::pluralize,
};
use mainstay_operations::Operation;
use mainstay_store::restores::RestoreFilter;

fn to_request(body: dto::RestoreRequest) -> Result<RestoreRequest> {
    let dto::RestoreRequest {
        expires,
        backup,
        until,
        from_cluster,
        to,
        new,
        storage,
        confirm,
        accept_differences,
        use_installed,
        shards,
        delta,
        skip_safety_backup,
    } = body;
    Ok(RestoreRequest {
        backup,
        until,
        from_cluster,
        to,
        new,
        storage,
        confirm,
        accept_differences,
        follow_version: false,
        is_copy: false,
        lifetime_seconds: expires.as_deref().map(parse_lifetime).transpose()?.flatten(),
        undoes: None,
        use_installed,
        shards,
        delta,
        skip_safety_backup,
    })
}

pub(crate) async fn plan(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::RestoreRequest>,
) -> Answer {
    let planned = restores::plan(&shared.app, &caller.project.id, &to_request(body)?).await?;
    Ok(Json(views::plan(planned)).into_response())
}

pub(crate) async fn run(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::RestoreRequest>,
) -> Answer {
    if let Some(to) = &body.to {
        caller.require(Role::Admin)?;
        // A refusal then has the remedies of that cluster. The plan reports a name that is wrong.
        super::on_cluster::find(&shared, &caller, to).await.ok();
    }
    let request = to_request(body)?;
    if query.is_true("dry_run") {
        let planned = restores::plan(&shared.app, &caller.project.id, &request).await?;
        let plan = planned.plan.clone();
        let moment = plan.until.map(|t| format!(" as of {t}")).unwrap_or_default();
        let summary = format!("backup {} will be restored to {}{moment}", plan.backup, plan.target);
        let dry_run = match request.to {
            Some(_) if request.skip_safety_backup => {
                DryRunPlan::of::<DeltaRestore>(summary).without(&[SAFETY_BACKUP])
            }
            Some(_) if request.delta => DryRunPlan::of::<DeltaRestore>(summary),
            Some(_) => DryRunPlan::of::<restore_in_place::RestoreInPlace>(summary),
            None if planned.has_first_backup(&shared.app) => {
                DryRunPlan::of::<restore_new::RestoreNew>(summary)
            }
            None => DryRunPlan::of::<restore_new::RestoreNew>(summary)
                .without(&[ops::backups::first_backup::FIRST_BACKUP]),
        };
        let dry_run = planned.target_id().into_iter().fold(dry_run, DryRunPlan::on_cluster);
        // `GATHER` and `MEET` are steps that only the restore of a group needs.
        let dry_run =
            plan.notes.into_iter().fold(dry_run.without(&[GATHER, MEET]), DryRunPlan::also);
        return dry_run.warning(plan.loses).warning(plan.warnings).planned(&shared).await;
    }
    let missing = || {
        let message = "send the hash of the plan as If-Match; POST /restores/plan returns it";
        Error::new(ErrorKind::PreconditionRequired, ErrorCode::PlanRequired, message)
    };
    let hashes = if_match(&headers).ok_or_else(missing)?;
    let hash = hashes.first().copied().unwrap_or_default();
    let (restore, operation) =
        restores::run(&shared.app, &caller.actor, &caller.project.id, &request, hash).await?;
    caller.on("cluster", restore.target.as_str(), &restore.target_name);
    accepted(&shared, &operation, Some(("restore", restore.id.as_str()))).await
}

/// Copies one table, some keys or a database from a backup into a running cluster.
pub(crate) async fn extract(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::ExtractRequest>,
) -> Answer {
    let dto::ExtractRequest {
        backup,
        until,
        from_cluster,
        storage,
        name,
        database,
        to,
        rename,
        replace,
        missing_keys,
        confirm,
    } = body;
    let source = RestoreRequest {
        backup,
        until,
        from_cluster,
        to: Some(to),
        storage,
        confirm,
        ..RestoreRequest::default()
    };
    let request = ExtractRequest { source, database, name, rename, replace, missing_keys };
    if query.is_true("dry_run") {
        return plan_extraction(
            &shared,
            &request.source,
            restores::extract::plan(&shared.app, &caller.project.id, &request).await?,
        )
        .await;
    }
    let (target, operation) =
        restores::extract::run(&shared.app, &caller.actor, &caller.project.id, &request).await?;
    caller.on("cluster", target.id.as_str(), target.name.as_str());
    let precision_warning = time_warning(&shared.app, &target.engine, &request.source).await;
    Ok(warned(accepted(&shared, &operation, None).await?, precision_warning))
}

async fn plan_extraction(
    shared: &ApiState,
    source: &RestoreRequest,
    planned: Extraction,
) -> Answer {
    let Extraction { target, state, recovery_point, rows, seconds, is_keys } = planned;
    let part = &state.part;
    let object_name = part.name.as_deref().or(part.database.as_deref()).unwrap_or("the database");
    let name = part.rename.as_deref().unwrap_or(object_name);
    let matching = if is_keys { "the keys that match " } else { "" };
    let existing = if part.missing_keys {
        "; keys that exist keep their values"
    } else if is_keys && !part.replace {
        "; if one of them exists in the cluster, nothing is copied"
    } else {
        ""
    };
    let summary = format!(
        "cluster {} will get a copy of {matching}{object_name} from backup {}, as of {recovery_point}{existing}",
        target.name, state.backup
    );
    let loss_warning = part.replace.then(|| {
        let subject = if is_keys { "one of these keys" } else { name };
        format!(
            "if {subject} exists in {}, it will be replaced, and its data will be lost",
            target.name
        )
    });
    // A pattern does not claim that certain keys exist, and the result counts those that matched.
    let unknown = (rows.is_none() && !is_keys)
        .then(|| format!("not checked: whether the backup has {object_name}, and whether it can be copied; that shows once the backup is read"));
    let precision_warning = time_warning(&shared.app, &target.engine, source).await;
    DryRunPlan::of::<ops::restores::extract::Extract>(summary)
        .hiding(&ops::restores::extract::Extract.hidden_steps(&state))
        .warning(loss_warning.into_iter().chain(unknown).chain(precision_warning).collect())
        .number("rows", rows)
        .number("seconds", seconds.map(|seconds| seconds.ceil() as u64))
        .locking(target.id.as_str())
        .planned(shared)
        .await
}

/// Counts or adds the rows of a backup that live tables lack.
pub(crate) async fn missing_rows(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
    Body(body): Body<dto::MissingRowsRequest>,
) -> Answer {
    let dto::MissingRowsRequest {
        backup,
        until,
        from_cluster,
        storage,
        opened,
        to,
        database,
        tables,
        count_only,
        allow_changed_parents,
    } = body;
    let source = RestoreRequest {
        backup,
        until,
        from_cluster,
        to: Some(to),
        storage,
        ..RestoreRequest::default()
    };
    let request =
        MissingRowsRequest { source, opened, database, tables, count_only, allow_changed_parents };
    let project = &caller.project.id;
    if query.is_true("dry_run") {
        let PlannedRows { target, state, recovery_point } =
            restores::missing_rows::plan(&shared.app, project, &request).await?;
        let summary = format!(
            "the rows of {} in cluster {} will be compared with backup {}, as of {recovery_point}",
            state.rows.tables.join(", "),
            target.name,
            state.backup
        );
        let skipped: &[&str] = if count_only { &["commit"] } else { &[] };
        return DryRunPlan::of::<ops::restores::missing_rows::AddMissingRows>(summary)
            .without(skipped)
            .locking(target.id.as_str())
            .planned(&shared)
            .await;
    }
    let (target, operation) =
        restores::missing_rows::run(&shared.app, &caller.actor, project, &request).await?;
    caller.on("cluster", target.id.as_str(), target.name.as_str());
    let precision_warning = time_warning(&shared.app, &target.engine, &request.source).await;
    Ok(warned(accepted(&shared, &operation, None).await?, precision_warning))
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let target = match query.get("cluster") {
        Some(name) => Some(find(&shared, &caller, name).await?.id),
        None => None,
    };
    let filter =
        RestoreFilter { project: Some(caller.project.id.clone()), target, ..Default::default() };
    Ok(page(restores::list(&shared.app, &filter, &query.paging()?).await?, views::restore)
        .into_response())
}

async fn find_restore(shared: &ApiState, caller: &Caller, id: &str) -> Result<Restore> {
    let restore = restores::resolve(&shared.app, &caller.project.id, id).await?;
    caller.on_part(&restore.target, "restore", restore.id.as_str(), &restore.target_name);
    Ok(restore)
}

fn tag(restore: &Restore) -> String {
    etag(&(&restore.id, restore.status, &restore.previous_label))
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let restore = find_restore(&shared, &caller, &id).await?;
    Ok(with_etag(&tag(&restore), Json(views::restore(restore))))
}

/// Returns to the data that the restore replaced. A second undo reverses the first.
pub(crate) async fn undo(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    let restore = find_restore(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&restore)])?;
    if query.is_true("dry_run") {
        let (from, since) = if restore.status == RestoreStatus::Undone {
            ("before the undo", "the undo")
        } else {
            ("before the restore", "the restore")
        };
        let summary =
            format!("cluster {} will return to the data it had {from}", restore.target_name);
        let kept_note = format!(
            "data written since {since} will be kept for {}; undo again to return to it",
            pluralize(shared.app.options.replaced_data_days, "day")
        );
        // A delta restore has overwritten the old data, so its undo restores the safety backup.
        if let Some(planned) = restores::plan_undo_by_backup(&shared.app, &restore).await? {
            let dry_run = DryRunPlan::of::<DeltaRestore>(summary)
                .also(kept_note)
                .warning(planned.plan.loses)
                .warning(planned.plan.warnings);
            return dry_run.locking(restore.target.as_str()).planned(&shared).await;
        }
        let (_, planned) = restores::plan_undo(&shared.app, &restore).await?;
        let emptied_warning = restores::emptied_tables_warning(&shared.app, &restore).await?;
        let lost_slots = slots::data_replacement_warning(&shared.app, &restore.target).await?;
        let dry_run = DryRunPlan::of::<undo_restore::UndoRestore>(summary)
            .without(&planned.idle_steps())
            .also(kept_note)
            .warning(emptied_warning.into_iter().chain(lost_slots).collect());
        return dry_run.locking(restore.target.as_str()).planned(&shared).await;
    }
    confirmed(body.confirm.as_deref(), "name", &restore.target_name)?;
    accepted(&shared, &restores::undo(&shared.app, &caller.actor, &restore).await?, None).await
}
