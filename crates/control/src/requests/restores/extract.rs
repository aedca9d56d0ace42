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
    Error, ErrorCode, NodeId, OperationId, ProjectId, Result, Time, cluster::Cluster,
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

/// Checks that the part can be restored into the target, and returns the operation's state with the
/// estimates. The backup is restored into a temporary instance on the host of the target's primary,
/// and the part is copied from there.
pub async fn plan(app: &App, project: &ProjectId, request: &ExtractRequest) -> Result<Extraction> {
    let to = request
        .source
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
    let Source { backup, replay } = source::find(app, project, &request.source).await?;
    crate::services::clusters::masking::require_unmasked_data_allowed(
        app,
        &target,
        Some(&backup.cluster),
    )
    .await?;
    crate::services::clusters::require_accepts_backup_of(app, &target, &backup.cluster).await?;
    require_engine_for_rows(&backup, &target.engine, &target.version)?;
    require_extract_support(app, &backup.engine).await?;
    let copy =
        source::choose_copy(app, project, &backup, request.source.storage.as_deref()).await?;
    let host = hosts::host_of_primary(app, &target.id).await?;
    if copy.kind != REFLINK_KIND && !supports_partial_restore(app, &backup.engine).await? {
        require_space(
            app,
            host.as_ref(),
            backup.data_bytes.unwrap_or(0) + replay.as_ref().map_or(0, |r| r.bytes),
        )
        .await?;
    }
    let node = NodeId::new();
    let part = ExtractSpec {
        database: request.database.clone(),
        name: request.name.clone(),
        rename: request.rename.clone(),
        replace: request.replace,
        stage: format!("mainstay_{node}"),
    };
    let primary = topology::load(app, &target.id).await?.primary_plan()?;
    let mut facts = backup.metadata.clone().unwrap_or_default();
    if replay.is_some() {
        // A table may have become a logged one between the backup and the point in time.
        facts.unlogged.clear();
    }
    let check = CheckExtract { target: primary, facts, part: part.clone() };
    let rows = app.agent.call(&check).await?;
    let tested =
        store::restore_test_results::last_passed(&mut *app.store.read().await?, &backup.cluster)
            .await?;
    let until = replay.map(|r| r.until);
    Ok(Extraction {
        recovery_point: until.unwrap_or(backup.data_as_of()),
        rows,
        seconds: tested.and_then(|t| t.seconds),
        state: extract::State {
            backup: backup.id,
            version: backup.engine_version,
            storage: copy.storage,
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
