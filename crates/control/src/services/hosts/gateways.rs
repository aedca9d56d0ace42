//! Old gateway processes that still run on hosts after an upgrade of Mainstay.

use crate::App;
use futures::future::join_all;
use mainstay_model::{ClusterId, Error, Result, fleet::Host, gateway::GatewayState};
use mainstay_rpc::verbs::{DescribeGateway, EndOldConnections};
use std::time::Duration;

/// A list of hosts does not wait longer for one of them.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the host now. An error if the host or its gateway does not answer.
pub async fn describe(app: &App, host: &Host) -> Result<GatewayState> {
    let key = host.id_unless_first();
    let reply =
        tokio::time::timeout(REPLY_TIMEOUT, app.agent.on(key.as_ref()).call(&DescribeGateway {}))
            .await;
    reply.map_err(|_| {
        Error::timed_out(format!("the gateway on host {} does not answer", host.name))
    })?
}

/// Closes the cluster's connections that gateways of earlier versions hold, on all hosts that
/// answer. Without such gateways it does nothing.
pub async fn end_old_connections(app: &App, cluster: &ClusterId) -> Result<()> {
    let verb = EndOldConnections { cluster: cluster.clone() };
    let hosts = app.agent.reachable_hosts();
    let replies = join_all(hosts.iter().map(|host| app.agent.on(host.as_ref()).call(&verb))).await;
    replies.into_iter().try_for_each(|reply| reply.map(drop))
}
