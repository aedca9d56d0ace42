//! Finds out whether a cluster's endpoint has an address that no host has.

use crate::{App, plan::clusters::lost_endpoint::LostEndpoint};
use mainstay_model::{
    Error, ErrorKind, Result,
    cluster::{Cluster, DesiredState},
};
use mainstay_rpc::verbs::FindPort;
use std::{net::IpAddr, time::Duration};
use tokio::time::timeout;

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the problem if no host has the address of the cluster's endpoint. Fails if the first
/// host cannot be asked.
pub async fn find(app: &App, cluster: &Cluster, project: &str) -> Result<Option<LostEndpoint>> {
    let Some(address) = doubtful_address(app, cluster) else { return Ok(None) };
    // The port 0 is any free port, so only the address can be refused.
    let verb = FindPort { address, port: 0, node: None, cluster: None };
    let reply = Box::pin(timeout(REPLY_TIMEOUT, app.agent.call(&verb))).await;
    match reply.map_err(|_| Error::timed_out("the first host did not answer in time"))? {
        Ok(_) => Ok(None),
        Err(e) if e.kind == ErrorKind::Invalid => {
            Ok(Some(LostEndpoint::new(cluster, project, app.options.endpoint_address)))
        }
        Err(e) => Err(e),
    }
}

/// The endpoint's address, unless it is known without a call that a host has it.
fn doubtful_address(app: &App, cluster: &Cluster) -> Option<IpAddr> {
    if cluster.setup.attached
        || cluster.deleted_at.is_some()
        || cluster.desired_state == DesiredState::Deleted
    {
        return None;
    }
    let address: IpAddr = cluster.read_write.host.parse().ok()?;
    if address.is_loopback() || app.options.shared_address.floating == Some(address) {
        return None;
    }
    let is_listening = app.routes.get(&None).is_some_and(|routes| {
        routes.clusters.get(&cluster.id).is_some_and(|route| route.problem.is_none())
    });
    if is_listening && app.options.endpoint_address == Some(address) {
        return None;
    }
    let others = app.agent.joined_hosts();
    let is_of_another_host = others
        .iter()
        .any(|known| [known.host.address, known.host.listen_address].contains(&Some(address)));
    (!is_of_another_host).then_some(address)
}
