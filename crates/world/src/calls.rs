//! Calls the functions of routes without the API.

use crate::{project, test_actor};
use mainstay_control::{
    App,
    requests::{
        call::{Call, Content, Plan},
        nodes::addition,
    },
};
use mainstay_model::{Error, OperationId, Result, cluster::Cluster};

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
