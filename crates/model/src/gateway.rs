//! The gateway processes of one host after an upgrade of Mainstay.

use crate::text::pluralize;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Upgrade state of a host's gateway, the proxy process that holds the connections of clients and
/// those to other hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GatewayState {
    /// Why new connections still go through a gateway (proxy process) of another version of
    /// Mainstay. `null` if the gateway is up to date.
    pub outdated: Option<String>,
    /// Gateways that were replaced and still hold connections, oldest first.
    pub draining: Vec<DrainingGateway>,
}

/// A gateway that accepts no new connections, and ends with its last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainingGateway {
    /// Its process ID on the host.
    pub pid: i32,
    /// Number of its open connections, of clients and between hosts.
    pub connections: u64,
}

impl GatewayState {
    /// A message about the gateways of other versions that still run on this host, and how to end
    /// them. `None` if there are none.
    pub fn advice(&self, host: &str) -> Option<String> {
        let command = format!("`mainstay host replace-gateway {host}`");
        if let Some(why) = &self.outdated {
            return Some(format!(
                "the gateway on host {host} is of another version: {why}; to replace it now, run {command}"
            ));
        }
        let open = self.draining_connections();
        let connections = pluralize(open, "connection");
        (open > 0).then(|| format!("a replaced gateway on host {host} still holds {connections}; to close them now, run {command}"))
    }

    /// The total number of connections that replaced gateways still hold.
    pub fn draining_connections(&self) -> u64 {
        self.draining.iter().map(|gateway| gateway.connections).sum()
    }
}
