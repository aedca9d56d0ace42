//! Starts a cluster without its data, after that was lost.

use crate::{
    Actor, App, app,
    ops::clusters::start_stop::start_empty::{self, StartEmpty},
    requests::{
        call::{Call, Plan, Preview},
        submit::submit,
    },
    services::clusters::{self, topology},
};
use mainstay_api_types as dto;
use mainstay_model::{Error, ErrorCode, OperationId, Result, cluster::Cluster};

pub async fn start_cluster_empty(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let effect = "an empty database will be created; endpoints, logins and backups stay";
    let preview = Preview::in_cluster::<StartEmpty>(&cluster, effect);
    Ok(Plan::start(preview, async move {
        start(&call.app, &call.actor, &cluster, request.confirm.as_deref()).await
    }))
}

/// Fails unless the hosts of all nodes confirm that they have no data.
pub async fn start(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    confirm: Option<&str>,
) -> Result<OperationId> {
    clusters::require_not_deleted(cluster)?;
    clusters::require_managed(cluster)?;
    start_empty::refuse_with_data(app, &topology::load(app, &cluster.id).await?).await?;
    app::require_confirmation(confirm, cluster.name.as_str())?;
    submit::<StartEmpty>(app, by, cluster, &start_empty::State { cluster: cluster.id.clone() })
        .await
}

/// Refuses a usual start if the latest probes show that no node has data.
pub(super) async fn refuse_without_data(app: &App, cluster: &Cluster) -> Result<()> {
    let nodes = app.cluster_nodes(&cluster.id).await?;
    if nodes.is_empty() || !nodes.iter().all(|node| app.observed(&node.id).needs_data()) {
        return Ok(());
    }
    Err(Error::conflict(ErrorCode::NoData, format!("no node of {} has data", cluster.name)))
}
