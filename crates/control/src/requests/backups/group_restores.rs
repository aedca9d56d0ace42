//! Restores all parts of a group backup, either to new clusters or in place.

use crate::{
    Actor, App,
    app::require_confirmation,
    ops::{restores::restore_group, submit},
    requests::{
        backups::groups,
        call::{Call, Plan, Preview},
        restores::{self, PlannedRestore, RestoreRequest},
    },
    services::backups::group_backups::GroupBackupView,
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, Message, OperationId, RestoreId, Result, Role, text::pluralize,
};
use mainstay_operations::LockMode;
use mainstay_store as store;

/// Replacing the members' data requires the role admin and a confirmation.
pub async fn restore_group(call: Call, id: String, request: dto::RestoreGroup) -> Result<Plan> {
    let from = groups::find_backup(&call, &id).await?;
    if request.in_place == request.new_suffix.is_some() {
        return Err(Error::invalid(
            "in_place",
            "choose either to restore in place, or a suffix for the names of new clusters",
        ));
    }
    if request.in_place {
        call.require(Role::Admin)?;
    }
    let plans = plan_members(&call.app, &from, request.new_suffix.as_deref()).await?;
    Ok(Plan::start(preview(&plans), async move {
        if request.in_place {
            require_confirmation(request.confirm.as_deref(), from.whole.group_name.as_str())?;
        }
        restore(&call.app, &call.actor, &from, plans).await
    }))
}

fn preview(plans: &[PlannedRestore]) -> Preview {
    let clusters = pluralize(plans.len(), "cluster");
    let summary = format!("{clusters} will be restored to one consistent point in time");
    let mut preview = Preview::of::<restore_group::RestoreGroup>(summary);
    for PlannedRestore { plan, .. } in plans {
        let warnings = plan.warnings.iter().map(|warning| {
            Message::new(format!("for {}, {warning}", plan.target), warning.actions.clone())
        });
        preview = preview
            .also(format!("backup {} will be restored to {}", plan.backup, plan.target))
            .warn(plan.loses.clone())
            .warn(warnings);
    }
    preview
}

/// Plans the restore of each member: in place, or to a new cluster that has the member's name with
/// `new_suffix`. Fails unless all their backups are good and of the same point in time.
async fn plan_members(
    app: &App,
    from: &GroupBackupView,
    new_suffix: Option<&str>,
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
        let request = RestoreRequest {
            backup: Some(part.backup.to_string()),
            to: new_suffix.is_none().then(|| part.cluster.to_string()),
            new: new_suffix.map(|suffix| format!("{}{suffix}", part.cluster_name)),
            ..RestoreRequest::default()
        };
        let planned = restores::plan(app, &from.whole.project, &request).await;
        plans.push(planned.map_err(|e| e.context(part.cluster_name.clone()))?);
    }
    Ok(plans)
}

/// Restores all members together. An error names a member that is in use.
async fn restore(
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
