//! Checks the request to undo a change, and chooses the operation for it.

use crate::{
    App,
    ops::restores::{
        change_source::{ChangeSource, with_advice},
        undo_change::{self, UndoChange},
        undo_drop::{self, UndoDrop},
    },
    plan::backups::changes::{UndoMethod, undo_method},
    requests::{
        call::{Call, Plan, Preview},
        restores::{
            changes::{Viewer, find},
            extract::{Transfer, transfer_to},
            source::RestoreRequest,
        },
        submit::submit,
    },
    services::clusters::{require_running, topology},
};
use mainstay_api_types as dto;
use mainstay_drivers::{changes::UndoSpec, extract::ExtractSpec};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    backup::BackupMetadata,
    change::{StoredChange, UndoCounts},
    cluster::Cluster,
};
use mainstay_operations::{Operation, OperationFilter};
use mainstay_rpc::verbs::{CheckExtract, CheckUndo, HasChangedRows};

const MAX_PREFIX_BYTES: usize = 100;

/// It needs no confirmation, as an undo is a change that can be undone.
pub async fn undo_change(call: Call, id: String, request: dto::UndoChange) -> Result<Plan> {
    let app = &call.app;
    let (stored, cluster) = find(&call, &id).await?;
    let view = Viewer::load(app, &cluster).await?.0.view(app, &stored).await?;
    let advise = |e| with_advice(e, &stored, cluster.name.as_str());
    let method = undo_method(&stored.change);
    if let UndoMethod::None(reason) = method {
        let why = format!("change {} cannot be undone: {reason}", stored.id);
        return Err(advise(Error::conflict(ErrorCode::CannotUndo, why)));
    }
    check_request(&request, &stored, &method)?;
    if !request.count_only {
        require_not_undone(app, &cluster, &stored).await?;
    }
    let moment = RestoreRequest {
        until: Some(view.before.to_string()),
        to: Some(cluster.id.to_string()),
        ..RestoreRequest::default()
    };
    require_running(&cluster)?;
    let transfer = transfer_to(app, &call.project.id, cluster.clone(), &moment)
        .await
        .map_err(|e| e.context(format!("the data before change {} cannot be read", stored.id)))?;
    let Transfer { backup, storage, host, .. } = &transfer;
    let source = ChangeSource {
        change: stored.clone(),
        cluster_name: cluster.name.to_string(),
        backup: backup.id.clone(),
        version: backup.engine_version.clone(),
        storage: storage.clone(),
        host: host.clone(),
    };
    let target = topology::load(app, &cluster.id).await?.primary_plan()?;
    let what = format!("change {} of cluster {}, which {}", view.id, view.cluster, view.summary);
    if method == UndoMethod::Drops {
        transfer.require_space(app).await?;
        let parts = dropped_parts(&stored);
        for part in parts.iter().cloned() {
            let facts = BackupMetadata::default();
            app.agent
                .call(&CheckExtract { target: target.clone(), facts, part, replays: true })
                .await?;
        }
        let summary = format!("{what}, will be undone: that data will be restored as it was");
        let preview = Preview::of::<UndoDrop>(summary).locking(cluster.id.as_str());
        let state = undo_drop::State { source, node: NodeId::new(), parts, copied: vec![] };
        return Ok(Plan::submit::<UndoDrop>(call, cluster, state, preview));
    }
    let nodes = [NodeId::new(), NodeId::new()];
    let stage = format!("mainstay_{}", nodes[0]);
    let spec = UndoSpec { change: stored.change.clone(), stage, old_prefix: request.old_prefix };
    let check = CheckUndo { target: target.clone(), spec: spec.clone() };
    app.agent.call(&check).await.map_err(advise)?;
    if !app.agent.call(&HasChangedRows { target, id: stored.id.clone() }).await? {
        transfer.require_space_for(app, nodes.len() as u64).await?;
    }
    let count_only = request.count_only;
    let preview = if count_only {
        Preview::of::<UndoChange>(format!("{what}, will be compared with the live data"))
            .without(&["commit"])
    } else {
        Preview::of::<UndoChange>(format!("{what}, will be undone; later writes stay"))
    };
    let preview = preview.locking(cluster.id.as_str());
    let state =
        undo_change::State { source, nodes, spec, count_only, counts: UndoCounts::default() };
    Ok(Plan::start(preview, async move {
        submit::<UndoChange>(&call.app, &call.actor, &cluster, &state).await
    }))
}

fn check_request(
    request: &dto::UndoChange,
    stored: &StoredChange,
    method: &UndoMethod,
) -> Result<()> {
    let is_drop = *method == UndoMethod::Drops;
    if is_drop && request.count_only {
        let why = "what was dropped is restored as a whole, so it has no rows to compare";
        return Err(Error::invalid("count_only", why));
    }
    let Some(prefix) = &request.old_prefix else { return Ok(()) };
    if is_drop || stored.change.effects.iter().any(|effect| effect.table.is_some()) {
        return Err(Error::invalid("old_prefix", "only keys can get another name"));
    }
    if !(1..=MAX_PREFIX_BYTES).contains(&prefix.len()) {
        let why = format!("the prefix must have 1 to {MAX_PREFIX_BYTES} bytes, such as old:");
        return Err(Error::invalid("old_prefix", why));
    }
    Ok(())
}

async fn require_not_undone(app: &App, cluster: &Cluster, stored: &StoredChange) -> Result<()> {
    let refusal = |state: &str| {
        Error::conflict(ErrorCode::AlreadyUndone, format!("change {} {state}", stored.id))
    };
    if let Some(operation) = &stored.undone_by {
        let hint = "that undo is listed as a change too, and can be undone";
        return Err(
            refusal(&format!("was undone already, by operation {operation}")).with_hint(hint)
        );
    }
    let active = OperationFilter {
        cluster_key: Some(cluster.id.to_string()),
        active_only: true,
        ..OperationFilter::default()
    };
    for operation in app.runner.list(active, None, 100).await?.items {
        if [UndoChange::KIND, UndoDrop::KIND].contains(&operation.kind.as_str()) {
            let state = app.runner.state(&operation.id).await?;
            if state["source"]["change"]["id"] == stored.id && state["count_only"] != true {
                return Err(refusal("is being undone").with_operation(operation.id.to_string()));
            }
        }
    }
    Ok(())
}

fn dropped_parts(stored: &StoredChange) -> Vec<ExtractSpec> {
    let part = |effect: &mainstay_model::change::Effect| ExtractSpec {
        database: effect.database.clone(),
        name: effect.table.clone(),
        rename: None,
        replace: false,
        missing_keys: false,
        stage: format!("mainstay_{}", NodeId::new()),
    };
    stored.change.effects.iter().map(part).collect()
}
