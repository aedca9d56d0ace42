//! Keeps a cluster's connection poolers running on all hosts, with the users that its primary has.

use crate::{App, services::clusters::topology::Topology};
use futures::future::join_all;
use mainstay_model::{ClusterId, Error, HostId, Result};
use mainstay_rpc::verbs::{EnsurePooler, GetPoolerUsers};

/// Starts or updates the cluster's pooler on every reachable host, and records any problem.
pub(crate) async fn ensure_running(app: &App, topology: &Topology) -> Result<()> {
    let cluster = &topology.cluster;
    let Some(pooling) = cluster.setup.pooling.clone() else { return Ok(()) };
    // While the primary does not answer, the poolers keep the users that they have.
    let users =
        app.agent.call(&GetPoolerUsers { plan: topology.plan(topology.primary()?)? }).await.ok();
    let verb = EnsurePooler {
        cluster: cluster.id.clone(),
        engine: cluster.engine.clone(),
        version: cluster.version.clone(),
        pooling,
        users,
    };
    let hosts = app.agent.reachable_hosts();
    let verb = &verb;
    let ensure_on = |host: Option<HostId>| async move {
        app.agent
            .on(host.as_ref())
            .call(verb)
            .await
            .map(drop)
            .map_err(|e| with_host_context(app, &host, e))
    };
    let result: Result<()> = join_all(hosts.into_iter().map(ensure_on)).await.into_iter().collect();
    app.pooler_problems.set(cluster.id.clone(), result.clone().err().map(|e| e.message));
    result
}

/// Adds the host's name to the error, if there are several hosts.
pub(crate) fn with_host_context(app: &App, host: &Option<HostId>, e: Error) -> Error {
    match host.as_ref().and_then(|host| app.agent.joined_host(host)) {
        Some(known) => e.context(format!("host {}", known.host.name)),
        None if app.agent.is_single_host() => e,
        None => e.context("the first host"),
    }
}

/// `None` if all hosts that answer ran their pooler at the last check.
pub fn problem(app: &App, cluster: &ClusterId) -> Option<String> {
    app.pooler_problems.get(cluster).unwrap_or(Some("the pooler was not checked yet".into()))
}
