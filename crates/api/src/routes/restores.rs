//! Restores. A restore runs exactly the plan that was confirmed.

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
        source::time_warning,
    },
    services::clusters::slots,
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result,
    restore::{Restore, RestoreStatus},
    role::Role,
};
use mainstay_store::restores::RestoreFilter;

fn request(b: dto::RestoreRequest) -> RestoreRequest {
    let dto::RestoreRequest {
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
    } = b;
    RestoreRequest {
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
        undoes: None,
        use_installed,
        shards,
        delta,
        skip_safety_backup,
    }
}

pub(crate) async fn plan(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::RestoreRequest>,
) -> Answer {
    let planned = restores::plan(&s.app, &c.project.id, &request(b)).await?;
    Ok(Json(views::plan(planned)).into_response())
}

pub(crate) async fn run(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::RestoreRequest>,
) -> Answer {
    if let Some(to) = &b.to {
        c.require(Role::Admin)?;
        // A refusal then has the remedies of that cluster. The plan reports a name that is wrong.
        super::on_cluster::find(&s, &c, to).await.ok();
    }
    let request = request(b);
    if q.is_true("dry_run") {
        let plan = restores::plan(&s.app, &c.project.id, &request).await?.plan;
        let moment = plan.until.map(|t| format!(" as of {t}")).unwrap_or_default();
        let summary = format!("backup {} will be restored to {}{moment}", plan.backup, plan.target);
        let would = match request.to {
            Some(_) if request.skip_safety_backup => {
                DryRunPlan::of::<DeltaRestore>(summary).without(&[SAFETY_BACKUP])
            }
            Some(_) if request.delta => DryRunPlan::of::<DeltaRestore>(summary),
            Some(_) => DryRunPlan::of::<restore_in_place::RestoreInPlace>(summary),
            None => DryRunPlan::of::<restore_new::RestoreNew>(summary),
        };
        let would = plan.notes.into_iter().fold(would.without(&[GATHER, MEET]), DryRunPlan::also);
        return would.warning(plan.loses).warning(plan.warnings).planned(&s).await;
    }
    let missing = || {
        let why = "send the hash of the plan as If-Match; POST /restores/plan returns it";
        Error::new(ErrorKind::PreconditionRequired, ErrorCode::PlanRequired, why)
    };
    let hashes = if_match(&headers).ok_or_else(missing)?;
    let hash = hashes.first().copied().unwrap_or_default();
    let (restore, operation) =
        restores::run(&s.app, &c.actor, &c.project.id, &request, hash).await?;
    c.on("cluster", restore.target.as_str(), &restore.target_name);
    accepted(&s, &operation, Some(("restore", restore.id.as_str()))).await
}

pub(crate) async fn extract(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
    Body(b): Body<dto::ExtractRequest>,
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
        confirm,
    } = b;
    let source = RestoreRequest {
        backup,
        until,
        from_cluster,
        to: Some(to),
        storage,
        confirm,
        ..RestoreRequest::default()
    };
    let request = ExtractRequest { source, database, name, rename, replace };
    if q.is_true("dry_run") {
        return would_extract(
            &s,
            &request.source,
            restores::extract::plan(&s.app, &c.project.id, &request).await?,
        )
        .await;
    }
    let (target, operation) =
        restores::extract::run(&s.app, &c.actor, &c.project.id, &request).await?;
    c.on("cluster", target.id.as_str(), target.name.as_str());
    let inexact = time_warning(&s.app, &target.engine, &request.source).await;
    Ok(warned(accepted(&s, &operation, None).await?, inexact))
}

async fn would_extract(s: &ApiState, source: &RestoreRequest, planned: Extraction) -> Answer {
    let Extraction { target, state, recovery_point, rows, seconds } = planned;
    let what =
        state.part.name.as_deref().or(state.part.database.as_deref()).unwrap_or("the database");
    let name = state.part.rename.as_deref().unwrap_or(what);
    let summary = format!(
        "cluster {} will get a copy of {what} from backup {}, as of {recovery_point}",
        target.name, state.backup
    );
    let loses = state.part.replace.then(|| {
        format!(
            "if {name} exists in {}, it will be replaced, and its data will be lost",
            target.name
        )
    });
    let unknown = rows
        .is_none()
        .then(|| format!("not checked: whether the backup has {what}, and whether it can be copied; that shows when the backup runs"));
    let inexact = time_warning(&s.app, &target.engine, source).await;
    DryRunPlan::of::<ops::restores::extract::Extract>(summary)
        .warning(loses.into_iter().chain(unknown).chain(inexact).collect())
        .number("rows", rows)
        .number("seconds", seconds.map(|s| s.ceil() as u64))
        .locking(target.id.as_str())
        .planned(s)
        .await
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let target = match q.get("cluster") {
        Some(name) => Some(find(&s, &c, name).await?.id),
        None => None,
    };
    let filter =
        RestoreFilter { project: Some(c.project.id.clone()), target, ..Default::default() };
    Ok(page(restores::list(&s.app, &filter, &q.paging()?).await?, views::restore).into_response())
}

async fn get(s: &ApiState, c: &Caller, id: &str) -> Result<Restore> {
    let restore = restores::resolve(&s.app, &c.project.id, id).await?;
    c.on_part(&restore.target, "restore", restore.id.as_str(), &restore.target_name);
    Ok(restore)
}

fn tag(r: &Restore) -> String {
    etag(&(&r.id, r.status, &r.previous_label))
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let restore = get(&s, &c, &id).await?;
    Ok(with_etag(&tag(&restore), Json(views::restore(restore))))
}

pub(crate) async fn undo(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::Confirm>,
) -> Answer {
    let restore = get(&s, &c, &id).await?;
    still(&headers, &[&tag(&restore)])?;
    if q.is_true("dry_run") {
        let (from, since) = if restore.status == RestoreStatus::Undone {
            ("before the undo", "the undo")
        } else {
            ("before the restore", "the restore")
        };
        let summary =
            format!("cluster {} will return to the data it had {from}", restore.target_name);
        let aside = format!(
            "data written since {since} will be kept for {} days; undo again to return to it",
            s.app.options.replaced_data_days
        );
        if let Some(planned) = restores::plan_undo_by_backup(&s.app, &restore).await? {
            let would = DryRunPlan::of::<DeltaRestore>(summary)
                .also(aside)
                .warning(planned.plan.loses)
                .warning(planned.plan.warnings);
            return would.locking(restore.target.as_str()).planned(&s).await;
        }
        restores::undoable(&s.app, &restore).await?;
        let emptied = restores::emptied_by_undo(&s.app, &restore).await?;
        let lost_slots = slots::lost_with_data(&s.app, &restore.target).await?;
        let would = DryRunPlan::of::<undo_restore::UndoRestore>(summary)
            .also(aside)
            .warning(emptied.into_iter().chain(lost_slots).collect());
        return would.locking(restore.target.as_str()).planned(&s).await;
    }
    confirmed(b.confirm.as_deref(), "name", &restore.target_name)?;
    accepted(&s, &restores::undo(&s.app, &c.actor, &restore).await?, None).await
}
