//! What the nodes of a cluster need of each other when they are on different hosts.

use crate::Result;
use async_trait::async_trait;
use mainstay_model::NodeId;
use std::{net::SocketAddr, path::Path};

/// The ports that nodes use among themselves, besides the client port. Tunnels carry them between
/// hosts.
#[derive(Debug, Clone, Copy)]
pub struct PeerPorts {
    /// Returns the addresses on which the node with this ID and client address listens for other
    /// nodes. No two nodes may share one.
    pub addresses: fn(&NodeId, SocketAddr) -> Vec<SocketAddr>,
    /// Whether all these ports require authentication. If not, they are closed to other users of
    /// the host.
    pub require_auth: bool,
}

impl PeerPorts {
    /// No extra ports, for nodes that talk to each other on the client port.
    pub const NONE: PeerPorts = PeerPorts { addresses: |_, _| vec![], require_auth: true };

    /// Returns one socket address for each of `ports`, all with the IP of `address`.
    pub fn on_ip_of(address: SocketAddr, ports: impl IntoIterator<Item = u16>) -> Vec<SocketAddr> {
        ports.into_iter().map(|port| SocketAddr::new(address.ip(), port)).collect()
    }
}

/// Access to the files of nodes on other hosts.
#[async_trait]
pub trait RemoteFiles: Send + Sync {
    /// Copies files from the node `peer` on another host into the empty directory `into`. That
    /// node's [`MultiPrimary::serve_files`](crate::multi_primary::MultiPrimary::serve_files)
    /// selects them by `name`.
    async fn fetch(&self, peer: &NodeId, name: &str, into: &Path) -> Result<()>;
}
