//! Adds the rows of a backup or a point in time that the tables of a running cluster lack.

use crate::{
    Actor, App,
    ops::restores::{missing_rows, open_backup},
    requests::{
        restores::{
            extract::{Transfer, find_transfer},
            open::find_operation,
            source::RestoreRequest,
        },
        submit::submit,
    },
    services::clusters::topology,
};
use mainstay_drivers::extract::MissingRowsSpec;
use mainstay_model::{
    Error, NodeId, OperationId, ProjectId, Result, Time, backup_contents::MissingRows,
    cluster::Cluster,
};
use mainstay_rpc::verbs::CheckMissingRows;

#[derive(Debug, Clone, Default)]
pub struct MissingRowsRequest {
    /// The backup or the point in time, the storage, and the cluster in `to`.
    pub source: RestoreRequest,
    /// The ID of an operation that has opened a backup. That one is used in place of `source`.
    pub opened: Option<String>,
    pub database: Option<String>,
    pub tables: Vec<String>,
    pub count_only: bool,
    pub allow_changed_parents: bool,
}

/// A request that was checked.
pub struct PlannedRows {
    pub target: Cluster,
    pub state: missing_rows::State,
    /// The time of the rows.
    pub recovery_point: Time,
}

/// Checks the request against the live tables. What depends on the rows shows only in the
/// operation.
pub async fn plan(
    app: &App,
    project: &ProjectId,
    request: &MissingRowsRequest,
) -> Result<PlannedRows> {
    if request.tables.is_empty() || request.tables.iter().any(String::is_empty) {
        return Err(Error::invalid("tables", "name the tables that lack rows"));
    }
    let opened = match &request.opened {
        Some(id) => Some(find_operation(app, project, id).await?),
        None => None,
    };
    let source = match &opened {
        Some((_, state)) => source_of_opened(&request.source, state)?,
        None => request.source.clone(),
    };
    let transfer = find_transfer(app, project, &source).await?;
    let opened = opened.filter(|(_, state)| is_reusable(state, &transfer, request));
    if opened.is_none() {
        transfer.require_space(app).await?;
    }
    let Transfer { target, backup, storage, until, host, .. } = transfer;
    let node = NodeId::new();
    let rows = MissingRowsSpec {
        database: request.database.clone(),
        tables: request.tables.clone(),
        allow_changed_parents: request.allow_changed_parents,
        stage: format!("mainstay_{node}"),
    };
    let primary = topology::load(app, &target.id).await?.primary_plan()?;
    app.agent.call(&CheckMissingRows { target: primary, rows: rows.clone() }).await?;
    Ok(PlannedRows {
        recovery_point: until.unwrap_or(backup.data_as_of()),
        state: missing_rows::State {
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
        },
        target,
    })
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

/// Whether the opened backup runs beside the target's primary, with its names, and has the tables.
fn is_reusable(
    opened: &open_backup::State,
    transfer: &Transfer,
    request: &MissingRowsRequest,
) -> bool {
    let has_tables = opened.subset.as_ref().is_none_or(|subset| {
        let parts = subset.parts();
        subset.database == request.database
            && request.tables.iter().all(|table| parts.contains(&Some(table.as_str())))
    });
    has_tables && opened.cluster == transfer.target.id && opened.host == transfer.host
}

/// Starts the operation. It needs no confirmation, as it loses no data.
pub async fn run(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    request: &MissingRowsRequest,
) -> Result<(Cluster, OperationId)> {
    let PlannedRows { target, state, .. } = plan(app, project, request).await?;
    let operation = submit::<missing_rows::AddMissingRows>(app, by, &target, &state).await?;
    Ok((target, operation))
}
