//! The gateway processes of one host after an upgrade of Mainstay.

use crate::{ActionKind, Message, text::pluralize};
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
    pub fn advice(&self, host: &str) -> Option<Message> {
        let replace = ActionKind::ReplaceGateway.target(host);
        let text = match (&self.outdated, self.draining_connections()) {
            (Some(why), _) => {
                format!(
                    "the gateway on host {host} is of another version: {why}; to replace it now, \
                     run {replace}"
                )
            }
            (None, 0) => return None,
            (None, open) => format!(
                "a replaced gateway on host {host} still holds {}; to close them now, run \
                 {replace}",
                pluralize(open, "connection")
            ),
        };
        Some(Message::new(text, [replace]))
    }

    /// The total number of connections that replaced gateways still hold.
    pub fn draining_connections(&self) -> u64 {
        self.draining.iter().map(|gateway| gateway.connections).sum()
    }
}
