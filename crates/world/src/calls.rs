//! Calls the functions of routes without the API.

use crate::{project, test_actor};
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{
        backups::{copy_to_storage, pitr},
        call::{Call, Content, Plan},
        nodes::addition,
    },
};
use mainstay_model::{Error, OperationId, Result, backup::Backup, cluster::Cluster};

/// A call by [`test_actor`] in the default project.
pub async fn call(app: &App) -> Result<Call> {
    Ok(Call {
        app: app.runner.shared_app().ok_or_else(|| Error::internal("the control plane is gone"))?,
        actor: test_actor(),
        project: project(app).await?,
        query: Default::default(),
        if_match: None,
        base_url: "http://localhost".into(),
        object: Default::default(),
    })
}

/// Applies a plan, and returns the operation that it has started.
pub async fn start(plan: impl Future<Output = Result<Plan>>) -> Result<OperationId> {
    match plan.await?.apply().await?.content {
        Content::Operation(id, _) => Ok(id),
        Content::Json(_) => Err(Error::internal("the plan has started no operation")),
    }
}

/// Starts adding a node that is like the others.
pub async fn add_node(app: &App, cluster: &Cluster) -> Result<OperationId> {
    start(addition::add_node(call(app).await?, cluster.id.to_string(), Default::default())).await
}

/// The request for a backup that is kept until it is deleted. The default follows the policy.
pub fn kept_backup() -> dto::CreateBackup {
    dto::CreateBackup { keep: true, ..Default::default() }
}

pub async fn copy_backup(app: &App, backup: &Backup, storage: &str) -> Result<OperationId> {
    let request = dto::CopyBackup { storage: storage.into() };
    start(copy_to_storage::copy_backup(call(app).await?, backup.id.to_string(), request)).await
}

pub async fn set_pitr(
    app: &App,
    cluster: &Cluster,
    request: &dto::SetPointInTime,
) -> Result<OperationId> {
    start(pitr::set_point_in_time(call(app).await?, cluster.id.to_string(), request.clone())).await
}
