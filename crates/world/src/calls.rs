//! Lets tests call the functions of routes directly, without HTTP.

use crate::{project, test_actor};
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{
        backups::{copy_to_storage, pitr},
        call::{Call, Content, Plan, Reply},
        clusters::{allow_list, login},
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
    started(plan.await?.apply().await?)
}

/// Returns the operation that a request has started.
pub fn started(reply: Reply) -> Result<OperationId> {
    match reply.content {
        Content::Operation(id, _) => Ok(id),
        Content::Json(_) => Err(Error::internal("the request has started no operation")),
    }
}

/// Starts adding a node that is like the others.
pub async fn add_node(app: &App, cluster: &Cluster) -> Result<OperationId> {
    start(addition::add_node(call(app).await?, cluster.id.to_string(), Default::default())).await
}

/// The request for a backup that is kept until it is deleted. A backup that is made with the
/// default request expires by the retention policy.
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

/// Starts the change of the cluster's password.
pub async fn change_password(app: &App, cluster: &Cluster) -> Result<OperationId> {
    start(login::rotate_credentials(call_about(app, cluster).await?, cluster.id.to_string())).await
}

/// Starts the change of the cluster's allow list to these addresses or ranges.
pub async fn allow_only(app: &App, cluster: &Cluster, cidrs: &[&str]) -> Result<OperationId> {
    let entry = |cidr: &&str| dto::AllowListEntry { cidr: cidr.to_string(), note: String::new() };
    let request = dto::SetAllowList { allow_list: cidrs.iter().map(entry).collect(), clear: false };
    let call = call_about(app, cluster).await?;
    start(allow_list::set_allow_list(call, cluster.id.to_string(), request)).await
}

/// Like [`call`], but in the cluster's project.
async fn call_about(app: &App, cluster: &Cluster) -> Result<Call> {
    let project =
        mainstay_store::projects::get(&mut *app.store.read().await?, &cluster.project).await?;
    Ok(Call { project, ..call(app).await? })
}
