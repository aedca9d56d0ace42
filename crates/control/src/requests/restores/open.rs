//! Opens a backup, or the data of a point in time, to browse it.

use crate::{
    Actor, App,
    ops::{restores::open_backup, submit},
    requests::restores::{
        extract::{find_transfer, require_extract_support, supports_partial_restore},
        source::{self, RestoreRequest, Source},
        space::require_space,
    },
    services::clusters::topology,
};
use futures::StreamExt;
pub use mainstay_drivers::partial::RestoreSubset;
use mainstay_drivers::{engine::NodePlan, storage::REFLINK_KIND};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, HostId, OperationId, OptionalExtension, ProjectId, Result,
    backup_contents::{BackupContents, ExportFormat},
    cluster::Cluster,
};
use mainstay_operations::{LockMode, Operation};
use mainstay_rpc::{
    ChunkStream,
    verbs::{ExportTable, ListContents, QueryStagedData},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a backup stays open.
pub const OPEN_SECONDS: u64 = 30 * 60;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a request waits for an instance that is starting. Proxies often give up after a minute.
const START_TIMEOUT: Duration = Duration::from_secs(50);

/// Checks that the backup, or only `subset` of it, can be opened. Returns the cluster whose accounts
/// the temporary instance gets, and the operation's state. With a cluster in `to`, the backup is
/// opened where that cluster can get rows from it.
pub async fn plan(
    app: &App,
    project: &ProjectId,
    request: &RestoreRequest,
    subset: Option<RestoreSubset>,
    seconds: u64,
) -> Result<(Cluster, open_backup::State)> {
    if request.to.is_some() {
        let transfer = find_transfer(app, project, request).await?;
        transfer.require_space(app).await?;
        let state = open_backup::State {
            backup: transfer.backup.id,
            version: transfer.backup.engine_version,
            cluster: transfer.target.id.clone(),
            host: transfer.host,
            storage: transfer.storage,
            until: transfer.until,
            subset,
            seconds,
            closes_at: None,
        };
        return Ok((transfer.target, state));
    }
    let Source { backup, replay } = source::find(app, project, request).await?;
    require_extract_support(app, &backup.engine).await?;
    let missing = || {
        Error::conflict(
            ErrorCode::NoCluster,
            format!(
                "cluster {} is not here; restore the backup to a new cluster",
                backup.cluster_name
            ),
        )
    };
    let cluster = app.cluster(&backup.cluster).await.optional()?.ok_or_else(missing)?;
    let copy = source::choose_copy(app, project, &backup, request.storage.as_deref()).await?;
    let is_partial = subset.is_some() && supports_partial_restore(app, &backup.engine).await?;
    if copy.kind != REFLINK_KIND && !is_partial {
        require_space(
            app,
            None,
            backup.data_bytes.unwrap_or(0) + replay.as_ref().map_or(0, |r| r.bytes),
        )
        .await?;
    }
    let until = replay.map(|r| r.until);
    let state = open_backup::State {
        backup: backup.id,
        version: backup.engine_version,
        cluster: cluster.id.clone(),
        host: None,
        storage: copy.storage,
        until,
        subset,
        seconds,
        closes_at: None,
    };
    Ok((cluster, state))
}

/// Starts the operation that restores the backup into a temporary instance, and keeps that open for
/// `seconds`. Returns the cluster of [`plan`], and the operation.
pub async fn open(
    app: &App,
    by: &Actor,
    project: &ProjectId,
    request: &RestoreRequest,
    subset: Option<RestoreSubset>,
    seconds: u64,
) -> Result<(Cluster, OperationId)> {
    let (cluster, state) = plan(app, project, request, subset, seconds).await?;
    let submit = submit::submission::<open_backup::OpenBackup>(
        &state,
        Some(submit::subject(&cluster)),
        LockMode::None,
        &by.name,
    )?;
    Ok((cluster, app.runner.submit(submit).await?))
}

/// An opened backup, in one of its databases.
pub struct OpenedDatabase {
    pub operation: OperationId,
    host: Option<HostId>,
    plan: NodePlan,
    label: String,
}

/// Finds the operation `id`, which has opened a backup, and its state.
pub(super) async fn find_operation(
    app: &App,
    project: &ProjectId,
    id: &str,
) -> Result<(OperationId, open_backup::State)> {
    let missing = || Error::not_found("opened backup", id);
    let operation = OperationId::parse(id).ok_or_else(missing)?;
    let view = app.runner.get(&operation).await?;
    if view.kind != open_backup::OpenBackup::KIND
        || view.project.as_deref() != Some(project.as_str())
    {
        return Err(missing());
    }
    let state = app.runner.state(&operation).await?;
    Ok((operation, serde_json::from_value(state).map_err(Error::internal)?))
}

/// Finds the backup that the operation `id` has opened. Without `database`, the cluster's own is
/// used.
pub async fn find_opened(
    app: &App,
    project: &ProjectId,
    id: &str,
    database: Option<&str>,
) -> Result<OpenedDatabase> {
    let (operation, state) = find_operation(app, project, id).await?;
    let topology = topology::load(app, &state.cluster).await?;
    // The agent knows which version it runs with.
    let (mut plan, label) = open_backup::opened(&topology, &topology.cluster.version, &operation)?;
    if let Some(database) = database {
        plan.accounts.user.database = Some(database.into());
    }
    Ok(OpenedDatabase { operation, host: state.host, plan, label })
}

impl OpenedDatabase {
    /// Lists what the database contains. While the operation is at its step `open`, the instance
    /// may still be starting, so the call is repeated for a while.
    pub async fn contents(self, app: &App) -> Result<BackupContents> {
        let list = ListContents { plan: self.plan, label: self.label };
        let until = Instant::now() + START_TIMEOUT;
        loop {
            let error = match app.agent.on(self.host.as_ref()).call(&list).await {
                Err(e) if e.code == ErrorCode::NotOpen || e.kind == ErrorKind::Unavailable => e,
                answer => return answer,
            };
            let view = app.runner.get(&self.operation).await?;
            if view.status.is_final()
                || view.step.as_deref() != Some("open")
                || Instant::now() >= until
            {
                return Err(error);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The result of a query that only reads: rows are lines, and a tab separates columns.
    pub async fn query(self, app: &App, query: String) -> Result<String> {
        let query = QueryStagedData { plan: self.plan, label: self.label, query };
        app.agent.on(self.host.as_ref()).call(&query).await
    }

    /// Exports the table `name` as a stream. It returns only when the first chunk is there, so that
    /// a wrong name is an error and not an empty file.
    pub async fn export(
        self,
        app: &App,
        name: String,
        format: ExportFormat,
    ) -> Result<ChunkStream> {
        let export = ExportTable { plan: self.plan, label: self.label, name, format };
        let mut chunks = app.agent.on(self.host.as_ref()).call_streaming(&export).await?;
        let first = chunks.next().await.transpose()?;
        Ok(Box::pin(futures::stream::iter(first.map(Ok)).chain(chunks)))
    }
}
