//! Restores one table, or some keys, from a backup or a point in time into a running cluster.

use crate::{
    Actor, App, app,
    ops::restores::extract,
    requests::{
        self,
        restores::{
            planning::require_engine_for_rows,
            source::{self, RestoreRequest, Source},
            space::require_space,
        },
        submit::submit,
    },
    services::{
        clusters::{require_running, topology},
        hosts::{self, engines},
    },
};
use mainstay_drivers::{extract::ExtractSpec, storage::REFLINK_KIND};
use mainstay_model::{
    Error, ErrorCode, HostId, NodeId, OperationId, ProjectId, Result, StorageId, Time,
    backup::Backup, cluster::Cluster,
};
use mainstay_rpc::verbs::CheckExtract;
use mainstay_store as store;

#[derive(Debug, Clone, Default)]
pub struct ExtractRequest {
    /// The backup or the point in time, the storage, and the cluster in `to`.
    pub source: RestoreRequest,
    pub database: Option<String>,
    /// The table, or a pattern of keys; `None` is the whole database.
    pub name: Option<String>,
    /// The name that the restored data gets in the target.
    pub rename: Option<String>,
    /// Whether existing data of that name is replaced.
    pub replace: bool,
    /// Whether only the keys that the target lacks are restored.
    pub missing_keys: bool,
}

/// A request that was checked.
pub struct Extraction {
    pub target: Cluster,
    pub state: extract::State,
    /// The time of the copied data.
    pub recovery_point: Time,
    /// The number of rows to copy, if the backup's metadata tells it.
    pub rows: Option<u64>,
    /// How long the last restore test took.
    pub seconds: Option<f64>,
    /// Whether the name of the part is a pattern of keys, as the engine has no tables.
    pub is_keys: bool,
}

/// Fails if the engine cannot restore parts, before anything is restored for nothing.
pub(super) async fn require_extract_support(app: &App, engine: &str) -> Result<()> {
    let entry = engines::get(app, engine).await?;
    if entry.capabilities.iter().any(|c| c == "extract") {
        return Ok(());
    }
    let why = format!(
        "parts of {} backups cannot be restored or browsed; restore the backup to a new cluster instead",
        entry.title
    );
    Err(Error::conflict(ErrorCode::NoExtract, why))
}

/// Whether the engine restores only the needed part. Only the agent can then find out how much
/// space that takes.
pub(super) async fn supports_partial_restore(app: &App, engine: &str) -> Result<bool> {
    Ok(engines::get(app, engine).await?.capabilities.iter().any(|c| c == "partial_restore"))
}

/// A backup whose data a running cluster may get.
pub(super) struct Transfer {
    pub target: Cluster,
    pub backup: Backup,
    /// The storage to read from.
    pub storage: StorageId,
    pub until: Option<Time>,
    /// The host of the target's primary, where the backup is restored.
    pub host: Option<HostId>,
    /// The space that the backup needs there. `None` if only the agent can find that out.
    bytes: Option<u64>,
}

impl Transfer {
    pub async fn require_space(&self, app: &App) -> Result<()> {
        if let Some(bytes) = self.bytes {
            require_space(app, self.host.as_ref(), bytes).await?;
        }
        Ok(())
    }
}

/// Finds the backup and the cluster in `to`, and checks that the cluster may get parts of it.
pub(super) async fn find_transfer(
    app: &App,
    project: &ProjectId,
    request: &RestoreRequest,
) -> Result<Transfer> {
    let to = request
        .to
        .as_deref()
        .ok_or_else(|| Error::invalid("to", "choose the cluster that gets the copy"))?;
    let target =
        requests::clusters::resolve(app, project, to).await.map_err(|e| e.with_field("to"))?;
    require_running(&target)?;
    crate::services::nodes::shards::require_unsharded(
        &target,
        "single keys cannot be restored into it",
        "restore them into a cluster without shards",
    )?;
    let Source { backup, replay } = source::find(app, project, request).await?;
    crate::services::clusters::masking::require_unmasked_data_allowed(
        app,
        &target,
        Some(&backup.cluster),
    )
    .await?;
    crate::services::clusters::require_accepts_backup_of(app, &target, &backup.cluster).await?;
    require_engine_for_rows(&backup, &target.engine, &target.version)?;
    require_extract_support(app, &backup.engine).await?;
    let copy = source::choose_copy(app, project, &backup, request.storage.as_deref()).await?;
    let host = hosts::host_of_primary(app, &target.id).await?;
    let needs_all =
        copy.kind != REFLINK_KIND && !supports_partial_restore(app, &backup.engine).await?;
    let bytes = backup.data_bytes.unwrap_or(0) + replay.as_ref().map_or(0, |r| r.bytes);
    Ok(Transfer {
        target,
        backup,
        storage: copy.storage,
        until: replay.map(|r| r.until),
        host,
        bytes: needs_all.then_some(bytes),
    })
}

/// Checks that the part can be restored into the target, and returns the operation's state with the
/// estimates. The backup is restored into a temporary instance on the host of the target's primary,
/// and the part is copied from there.
pub async fn plan(app: &App, project: &ProjectId, request: &ExtractRequest) -> Result<Extraction> {
    if request.missing_keys && request.replace {
        let message = "existing keys are either kept or replaced; choose one";
        return Err(Error::invalid("missing_keys", message));
    }
    let transfer = find_transfer(app, project, &request.source).await?;
    transfer.require_space(app).await?;
    let Transfer { target, backup, storage, until, host, .. } = transfer;
    let node = NodeId::new();
    let part = ExtractSpec {
        database: request.database.clone(),
        name: request.name.clone(),
        rename: request.rename.clone(),
        replace: request.replace,
        missing_keys: request.missing_keys,
        stage: format!("mainstay_{node}"),
    };
    let primary = topology::load(app, &target.id).await?.primary_plan()?;
    let facts = backup.metadata.clone().unwrap_or_default();
    let check =
        CheckExtract { target: primary, facts, part: part.clone(), replays: until.is_some() };
    let rows = app.agent.call(&check).await?;
    let tested =
        store::restore_test_results::last_passed(&mut *app.store.read().await?, &backup.cluster)
            .await?;
    let engine = engines::get(app, &target.engine).await?;
    Ok(Extraction {
        is_keys: !engine.capabilities.iter().any(|c| c == "databases"),
        recovery_point: until.unwrap_or(backup.data_as_of()),
        rows,
        seconds: tested.and_then(|t| t.seconds),
        state: extract::State {
            backup: backup.id,
            version: backup.engine_version,
            storage,
            until,
            node,
            host,
            target: target.id.clone(),
            part,
            copied: None,
            restored: None,
        },
        target,
    })
}

/// Starts the extraction. A replacement has to be confirmed with the cluster's name.
pub async fn run(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    request: &ExtractRequest,
) -> Result<(Cluster, OperationId)> {
    let Extraction { target, state, .. } = plan(app, project, request).await?;
    if request.replace {
        app::require_confirmation(request.source.confirm.as_deref(), target.name.as_str())?;
    }
    let operation = submit::<extract::Extract>(app, by, &target, &state).await?;
    Ok((target, operation))
}
