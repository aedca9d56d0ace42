//! Restores one table, or some keys, from a backup or a point in time into a running cluster.

use crate::{
    App,
    app::require_confirmation,
    ops::restores::extract::{self, Extract},
    requests::{
        self,
        call::{Call, Plan, Preview},
        restores::{
            planning::require_engine_for_rows,
            source::{self, RestoreRequest, Source, time_warning},
            space::require_space,
        },
        submit::submit,
    },
    services::{
        clusters::{require_running, topology},
        hosts::{self, engines},
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::{extract::ExtractSpec, storage::REFLINK_KIND};
use mainstay_model::{
    Error, ErrorCode, HostId, NodeId, ProjectId, Result, StorageId, Time, backup::Backup,
    cluster::Cluster,
};
use mainstay_operations::Operation;
use mainstay_rpc::verbs::CheckExtract;
use mainstay_store as store;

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
        self.require_space_for(app, 1).await
    }

    pub async fn require_space_for(&self, app: &App, instances: u64) -> Result<()> {
        if let Some(bytes) = self.bytes {
            require_space(app, self.host.as_ref(), bytes * instances).await?;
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
    transfer_to(app, project, target, request).await
}

/// Like [`find_transfer`], for a running cluster that may have shards.
pub(super) async fn transfer_to(
    app: &App,
    project: &ProjectId,
    target: Cluster,
    request: &RestoreRequest,
) -> Result<Transfer> {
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

/// Copies one table, some keys or a database from a backup into a running cluster. The backup is
/// restored into a temporary instance on the host of the target's primary, and the part is copied
/// from there. A replacement has to be confirmed with the cluster's name.
pub async fn extract_table(call: Call, request: dto::ExtractRequest) -> Result<Plan> {
    let app = &call.app;
    if request.missing_keys && request.replace {
        let message = "existing keys are either kept or replaced; choose one";
        return Err(Error::invalid("missing_keys", message));
    }
    let source = RestoreRequest {
        backup: request.backup,
        until: request.until,
        from_cluster: request.from_cluster,
        to: Some(request.to),
        storage: request.storage,
        ..RestoreRequest::default()
    };
    let transfer = find_transfer(app, &call.project.id, &source).await?;
    transfer.require_space(app).await?;
    let Transfer { target, backup, storage, until, host, .. } = transfer;
    let node = NodeId::new();
    let part = ExtractSpec {
        database: request.database,
        name: request.name,
        rename: request.rename,
        replace: request.replace,
        missing_keys: request.missing_keys,
        stage: format!("mainstay_{node}"),
    };
    let primary = topology::load(app, &target.id).await?.primary_plan()?;
    let facts = backup.metadata.clone().unwrap_or_default();
    let check =
        CheckExtract { target: primary, facts, part: part.clone(), replays: until.is_some() };
    let rows = app.agent.call(&check).await?;
    let state = extract::State {
        backup: backup.id.clone(),
        version: backup.engine_version.clone(),
        storage,
        until,
        node,
        host,
        target: target.id.clone(),
        part,
        copied: None,
        restored: None,
    };
    let preview = call.preview(preview_extraction(app, &target, &backup, &state, rows)).await?;
    let precision_warning = time_warning(app, &target.engine, &source).await;
    let confirm = request.confirm;
    let plan = Plan::start(preview, async move {
        if state.part.replace {
            require_confirmation(confirm.as_deref(), target.name.as_str())?;
        }
        let operation = submit::<Extract>(&call.app, &call.actor, &target, &state).await?;
        call.on("cluster", target.id.as_str(), target.name.as_str());
        Ok(operation)
    });
    Ok(plan.warn(precision_warning))
}

/// `rows` is the number of rows to copy, if the backup's metadata tells it.
async fn preview_extraction(
    app: &App,
    target: &Cluster,
    backup: &Backup,
    state: &extract::State,
    rows: Option<u64>,
) -> Result<Preview> {
    let tested =
        store::restore_test_results::last_passed(&mut *app.store.read().await?, &backup.cluster)
            .await?;
    let seconds = tested.and_then(|test| test.seconds);
    // An engine without tables has keys, and the name of the part is a pattern of them.
    let engine = engines::get(app, &target.engine).await?;
    let is_keys = !engine.capabilities.iter().any(|c| c == "databases");
    let recovery_point = state.until.unwrap_or(backup.data_as_of());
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
    Ok(Preview::of::<Extract>(summary)
        .hiding(&Extract.hidden_steps(state))
        .warn(loss_warning)
        .warn(unknown)
        .number("rows", rows)
        .number("seconds", seconds.map(|seconds| seconds.ceil() as u64))
        .locking(target.id.as_str()))
}
