//! Stops, starts and restarts a cluster.

use crate::{
    Actor, App,
    ops::clusters::start_stop::{
        restart::{self, RestartCluster},
        start::{self, StartCluster},
        stop::{self, StopCluster},
    },
    requests::{
        call::{Call, Plan, Preview},
        clusters::start_empty,
        submit::{guard_stop, submit},
    },
    services::clusters::{
        require_managed, require_not_deleted, require_running, require_unprotected,
    },
};
use mainstay_model::{OperationId, Result, cluster::Cluster};

pub async fn stop_cluster(call: Call, id: String) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let effect = "all nodes will stop and client connections will be closed";
    let preview = Preview::in_cluster::<StopCluster>(&cluster, effect);
    Ok(Plan::start(preview, async move { stop(&call.app, &call.actor, &cluster).await }))
}

pub async fn stop(app: &App, by: &Actor, cluster: &Cluster) -> Result<OperationId> {
    require_not_deleted(cluster)?;
    require_managed(cluster)?;
    require_unprotected(cluster, "stopped")?;
    guard_stop(app, by, cluster).await?;
    let state = stop::State { cluster: cluster.id.clone(), wanted_before: None };
    submit::<StopCluster>(app, by, cluster, &state).await
}

pub async fn start_cluster(call: Call, id: String) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let preview = Preview::in_cluster::<StartCluster>(&cluster, "all nodes will start");
    Ok(Plan::start(preview, async move { start(&call.app, &call.actor, &cluster).await }))
}

pub async fn start(app: &App, by: &Actor, cluster: &Cluster) -> Result<OperationId> {
    require_not_deleted(cluster)?;
    require_managed(cluster)?;
    start_empty::refuse_without_data(app, cluster).await?;
    let state = start::State { cluster: cluster.id.clone(), wanted_before: None };
    submit::<StartCluster>(app, by, cluster, &state).await
}

pub async fn restart_cluster(call: Call, id: String) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let effect = "all nodes will restart, one after the other";
    let preview = Preview::in_cluster::<RestartCluster>(&cluster, effect);
    Ok(Plan::start(preview, async move { restart(&call.app, &call.actor, &cluster).await }))
}

pub async fn restart(app: &App, by: &Actor, cluster: &Cluster) -> Result<OperationId> {
    require_running(cluster)?;
    guard_stop(app, by, cluster).await?;
    submit::<RestartCluster>(app, by, cluster, &restart::State::new(&cluster.id)).await
}
