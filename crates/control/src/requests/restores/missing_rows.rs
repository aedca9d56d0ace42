//! Adds the rows of a backup or a point in time that the tables of a running cluster lack.
//!
//! The rows are read from a temporary instance. If the user has *opened* the backup for browsing,
//! that instance is reused where possible.

use crate::{
    ops::restores::{
        missing_rows::{AddMissingRows, State},
        open_backup,
    },
    requests::{
        call::{Call, Plan, Preview, Reply},
        restores::{
            extract::{Transfer, find_transfer},
            open::find_operation,
            source::{RestoreRequest, time_warning},
        },
        submit::submit,
    },
    services::clusters::topology,
};
use mainstay_api_types as dto;
use mainstay_drivers::extract::MissingRowsSpec;
use mainstay_model::{Error, NodeId, Result, backup_contents::MissingRows};
use mainstay_rpc::verbs::CheckMissingRows;

/// Checks the request against the live tables. What depends on the rows shows only in the
/// operation. It needs no confirmation, as it loses no data.
pub async fn add_missing_rows(call: Call, request: dto::MissingRowsRequest) -> Result<Plan> {
    let app = &call.app;
    if request.tables.is_empty() || request.tables.iter().any(String::is_empty) {
        return Err(Error::invalid("tables", "name the tables that lack rows"));
    }
    let requested = RestoreRequest {
        backup: request.backup.clone(),
        until: request.until.clone(),
        from_cluster: request.from_cluster.clone(),
        to: Some(request.to.clone()),
        storage: request.storage.clone(),
        ..RestoreRequest::default()
    };
    let opened = match &request.opened {
        Some(id) => Some(find_operation(app, &call.project.id, id).await?),
        None => None,
    };
    let source = match &opened {
        Some((_, state)) => source_of_opened(&requested, state)?,
        None => requested.clone(),
    };
    let transfer = find_transfer(app, &call.project.id, &source).await?;
    let opened = opened.filter(|(_, state)| is_reusable(state, &transfer, &request));
    if opened.is_none() {
        transfer.require_space(app).await?;
    }
    let Transfer { target, backup, storage, until, host, .. } = transfer;
    let node = NodeId::new();
    let rows = MissingRowsSpec {
        database: request.database,
        tables: request.tables,
        allow_changed_parents: request.allow_changed_parents,
        stage: format!("mainstay_{node}"),
    };
    let primary = topology::load(app, &target.id).await?.primary_plan()?;
    app.agent.call(&CheckMissingRows { target: primary, rows: rows.clone() }).await?;
    let summary = format!(
        "the rows of {} in cluster {} will be compared with backup {}, as of {}",
        rows.tables.join(", "),
        target.name,
        backup.id,
        until.unwrap_or(backup.data_as_of())
    );
    let skipped: &[&str] = if request.count_only { &["commit"] } else { &[] };
    let preview =
        Preview::of::<AddMissingRows>(summary).without(skipped).locking(target.id.as_str());
    let state = State {
        backup: backup.id,
        version: backup.engine_version,
        storage,
        until,
        opened: opened.map(|(operation, _)| operation),
        node,
        host,
        target: target.id.clone(),
        rows,
        count_only: request.count_only,
        found: MissingRows::default(),
    };
    Ok(Plan::new(preview, async move {
        let operation = submit::<AddMissingRows>(&call.app, &call.actor, &target, &state).await?;
        call.on("cluster", target.id.as_str(), target.name.as_str());
        let precision_warning = time_warning(&call.app, &target.engine, &requested).await;
        Ok(Reply::started(operation).warn(precision_warning))
    }))
}

/// Returns the request for exactly the data of an opened backup.
fn source_of_opened(
    request: &RestoreRequest,
    opened: &open_backup::State,
) -> Result<RestoreRequest> {
    let choices = [&request.backup, &request.until, &request.from_cluster, &request.storage];
    if choices.iter().any(|choice| choice.is_some()) {
        let message = "an opened backup takes the place of backup, until, from_cluster and storage";
        return Err(Error::invalid("opened", message));
    }
    Ok(RestoreRequest {
        backup: Some(opened.backup.to_string()),
        until: opened.until.map(|until| until.to_string()),
        storage: Some(opened.storage.to_string()),
        ..request.clone()
    })
}

/// Whether the opened backup runs on the host of the target's primary, has the target's accounts,
/// and has the requested tables.
fn is_reusable(
    opened: &open_backup::State,
    transfer: &Transfer,
    request: &dto::MissingRowsRequest,
) -> bool {
    let has_tables = opened.subset.as_ref().is_none_or(|subset| {
        let parts = subset.parts();
        subset.database == request.database
            && request.tables.iter().all(|table| parts.contains(&Some(table.as_str())))
    });
    has_tables && opened.cluster == transfer.target.id && opened.host == transfer.host
}
