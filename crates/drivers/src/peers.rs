//! What the nodes of a cluster need of each other when they are on different hosts.

use crate::Result;
use async_trait::async_trait;
use mainstay_model::NodeId;
use std::{net::SocketAddr, path::Path};

/// The ports that nodes use among themselves, besides that of clients. Tunnels carry them between hosts.
#[derive(Debug, Clone, Copy)]
pub struct PeerPorts {
    /// Of the node that has this address for clients. No other node may have one of them.
    pub of: fn(&NodeId, SocketAddr) -> Vec<SocketAddr>,
    /// Whether all of them ask for a login. If not, they are closed to other users of the host.
    pub have_login: bool,
}

impl PeerPorts {
    /// For nodes that meet at the port of clients.
    pub const NONE: PeerPorts = PeerPorts { of: |_, _| vec![], have_login: true };

    /// These ports at the node's own address.
    pub fn at(address: SocketAddr, ports: impl IntoIterator<Item = u16>) -> Vec<SocketAddr> {
        ports.into_iter().map(|port| SocketAddr::new(address.ip(), port)).collect()
    }
}

/// Files of nodes on other hosts.
#[async_trait]
pub trait FarFiles: Send + Sync {
    /// Copies what [`MultiPrimary::lend`](crate::multi_primary::MultiPrimary::lend) of `peer` has under `name` into the empty directory `into`.
    async fn fetch(&self, peer: &NodeId, name: &str, into: &Path) -> Result<()>;
}
