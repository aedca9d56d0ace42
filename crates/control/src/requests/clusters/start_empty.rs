//! Starts a cluster without its data, after that was lost.

use crate::{
    Actor, App, app,
    ops::clusters::start_stop::start_empty::{self, StartEmpty},
    requests::submit::submit,
    services::clusters::{self, topology},
};
use mainstay_model::{Error, ErrorCode, OperationId, Result, cluster::Cluster};

/// Fails unless the hosts of all nodes confirm that they have no data.
pub async fn require_no_data(app: &App, cluster: &Cluster) -> Result<()> {
    clusters::require_not_deleted(cluster)?;
    clusters::require_managed(cluster)?;
    start_empty::refuse_with_data(app, &topology::load(app, &cluster.id).await?).await
}

pub async fn start(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    confirm: Option<&str>,
) -> Result<OperationId> {
    require_no_data(app, cluster).await?;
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
