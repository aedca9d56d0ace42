//! Opens a backup, or the data of a point in time, to browse it.

use crate::{
    Actor, App,
    ops::{restores::open_backup, submit},
    requests::{
        call::{Call, Plan, Preview, Reply},
        operation_view::set_audit_object,
        restores::{
            extract::{find_transfer, require_extract_support, supports_partial_restore},
            source::{self, RestoreRequest, Source, time_warning},
            space::require_space,
        },
    },
    services::clusters::topology,
};
use futures::StreamExt;
use mainstay_api_types as dto;
use mainstay_drivers::{engine::NodePlan, partial::RestoreSubset, storage::REFLINK_KIND};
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
const OPEN_SECONDS: u64 = 30 * 60;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a request waits for an instance that is starting. Proxies often give up after a minute.
const START_TIMEOUT: Duration = Duration::from_secs(50);

pub async fn open_backup(call: Call, request: dto::OpenBackup) -> Result<Plan> {
    let dto::OpenBackup { backup, until, from_cluster, storage, table, more_tables, to, database } =
        request;
    let tables: Vec<String> = table.into_iter().chain(more_tables).collect();
    if tables.is_empty() && database.is_some() {
        return Err(Error::invalid("database", "choose a table of this database, or give neither"));
    }
    let subset = (!tables.is_empty()).then(|| RestoreSubset::new(database, tables));
    let source =
        RestoreRequest { backup, until, from_cluster, to, storage, ..RestoreRequest::default() };
    let (cluster, state) = plan(&call.app, &call.project.id, &source, subset, OPEN_SECONDS).await?;
    let moment = state.until.map(|until| format!(", as of {until}")).unwrap_or_default();
    let summary = format!("backup {} will be opened{moment}", state.backup);
    Ok(Plan::new(Preview::of::<open_backup::OpenBackup>(summary), async move {
        let operation = open(&call.app, &call.actor, &cluster, &state).await?;
        call.on("cluster", cluster.id.as_str(), cluster.name.as_str());
        let precision_warning = time_warning(&call.app, &cluster.engine, &source).await;
        Ok(Reply::started(operation).warn(precision_warning))
    }))
}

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

/// Starts the operation that restores the backup into a temporary instance, and keeps that open.
pub async fn open(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    state: &open_backup::State,
) -> Result<OperationId> {
    let subject = Some(submit::subject(cluster));
    let submit =
        submit::submission::<open_backup::OpenBackup>(state, subject, LockMode::None, &by.name)?;
    app.runner.submit(submit).await
}

pub async fn show_backup_contents(call: Call, id: String) -> Result<BackupContents> {
    let opened = find_opened(&call.app, &call.project.id, &id, call.query.get("database")).await?;
    opened.contents(&call.app).await
}

pub async fn query_backup(
    call: Call,
    id: String,
    request: dto::QueryBackup,
) -> Result<dto::QueryResult> {
    let opened = find_audited(&call, &id, request.database.as_deref()).await?;
    Ok(dto::QueryResult { text: opened.query(&call.app, request.query).await? })
}

/// Like [`find_opened`], and sets the operation as the object for the audit log.
pub async fn find_audited(call: &Call, id: &str, database: Option<&str>) -> Result<OpenedDatabase> {
    let opened = find_opened(&call.app, &call.project.id, id, database).await?;
    set_audit_object(call, &call.app.runner.get(&opened.operation).await?);
    Ok(opened)
}

/// An opened backup, in one of its databases.
pub struct OpenedDatabase {
    operation: OperationId,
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
    // The cluster's version is only a placeholder: the agent knows that of the instance.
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
