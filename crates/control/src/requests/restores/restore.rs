//! Plans, runs, lists and shows restores. A plan has a hash that a run requires as `If-Match`, so
//! a restore runs exactly the plan that was confirmed.

use super::{find, list, planning, restore_etag, run, source::RestoreRequest, view};
use crate::{
    ops::{
        backups::first_backup::FIRST_BACKUP,
        restores::{
            group_barrier::{GATHER, MEET},
            restore_delta::{DeltaRestore, SAFETY_BACKUP},
            restore_in_place::RestoreInPlace,
            restore_new::RestoreNew,
        },
    },
    requests::call::{self, Call, Plan, Preview, Reply},
};
use mainstay_api_types as dto;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Role, cluster_copy::parse_lifetime};
use mainstay_store::restores::RestoreFilter;

pub async fn plan_restore(call: Call, request: dto::RestoreRequest) -> Result<dto::RestorePlan> {
    let request = parse_request(request)?;
    planning::plan(&call.app, &call.project.id, &request).await.map(view::plan)
}

pub async fn run_restore(call: Call, request: dto::RestoreRequest) -> Result<Plan> {
    if let Some(to) = &request.to {
        call.require(Role::Admin)?;
        // The lookup notes the cluster on the call, so that a refusal can offer remedies for it.
        // Its error is ignored, as the plan reports a wrong name.
        call.cluster(to).await.ok();
    }
    let request = parse_request(request)?;
    let preview = call.preview(preview_restore(&call, &request)).await?;
    Ok(Plan::new(preview, async move {
        let Some(hashes) = &call.if_match else {
            let message = "send the hash of the plan as If-Match; POST /restores/plan returns it";
            return Err(Error::new(
                ErrorKind::PreconditionRequired,
                ErrorCode::PlanRequired,
                message,
            ));
        };
        let hash = hashes.first().map_or("", String::as_str);
        let (restore, operation) =
            run(&call.app, &call.actor, &call.project.id, &request, hash).await?;
        call.on("cluster", restore.target.as_str(), &restore.target_name);
        Ok(Reply::creating(operation, "restore", restore.id.as_str()))
    }))
}

fn parse_request(request: dto::RestoreRequest) -> Result<RestoreRequest> {
    Ok(RestoreRequest {
        lifetime_seconds: request.expires.as_deref().map(parse_lifetime).transpose()?.flatten(),
        backup: request.backup,
        until: request.until,
        from_cluster: request.from_cluster,
        to: request.to,
        new: request.new,
        storage: request.storage,
        confirm: request.confirm,
        accept_differences: request.accept_differences,
        use_installed: request.use_installed,
        shards: request.shards,
        delta: request.delta,
        skip_safety_backup: request.skip_safety_backup,
        ..RestoreRequest::default()
    })
}

async fn preview_restore(call: &Call, request: &RestoreRequest) -> Result<Preview> {
    let planned = planning::plan(&call.app, &call.project.id, request).await?;
    let has_first_backup = planned.has_first_backup(&call.app);
    let plan = planned.plan;
    let moment = plan.until.map(|until| format!(" as of {until}")).unwrap_or_default();
    let summary = format!("backup {} will be restored to {}{moment}", plan.backup, plan.target);
    let preview = match request.to {
        Some(_) if request.skip_safety_backup => {
            Preview::of::<DeltaRestore>(summary).without(&[SAFETY_BACKUP])
        }
        Some(_) if request.delta => Preview::of::<DeltaRestore>(summary),
        Some(_) => Preview::of::<RestoreInPlace>(summary),
        None if has_first_backup => Preview::of::<RestoreNew>(summary),
        None => Preview::of::<RestoreNew>(summary).without(&[FIRST_BACKUP]),
    };
    let preview = match &planned.target {
        Some(target) => preview.on_cluster(target.id.as_str()),
        None => preview,
    };
    // `GATHER` and `MEET` are steps that only the restore of a group needs.
    Ok(preview.without(&[GATHER, MEET]).also_all(plan.notes).warn(plan.loses).warn(plan.warnings))
}

pub async fn list_restores(call: Call) -> Result<dto::List<dto::Restore>> {
    let target = match call.query.get("cluster") {
        Some(name) => Some(call.cluster(name).await?.id),
        None => None,
    };
    let filter =
        RestoreFilter { project: Some(call.project.id.clone()), target, ..Default::default() };
    let page = list(&call.app, &filter, &call.query.paging()?).await?;
    Ok(call::list(page, view::restore))
}

pub async fn show_restore(call: Call, id: String) -> Result<Reply> {
    let restore = find(&call, &id).await?;
    Reply::tagged(restore_etag(&restore), view::restore(restore))
}
