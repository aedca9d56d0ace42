//! Networking between hosts: outgoing connections, this host's certificate, and the tunnels of its
//! gateway. It also reads the saved failover setup, stores what a standby needs to take over, and
//! checks whether this host reaches a storage.

use crate::{
    agent::{Agent, CallContext},
    host::{
        files::{blocking, read_json, remove_file, write_json},
        peer_ports::ExpandedTunnels,
    },
    lead::state::Setup,
};
use mainstay_drivers::proxy;
use mainstay_gateway::{ExternalTls, Identity, Role};
use mainstay_model::{
    Error, ErrorCode, HostId, Result,
    fleet::{OutboundTunnel, TunnelProblems},
    leader::EtcdLogin,
};
use mainstay_rpc::{
    Dialer, PeerStream,
    verbs::{CheckStorageReach, Done, SetCertificate, SetStandby, SetTunnels},
};
use std::{collections::BTreeSet, net::SocketAddr, path::Path, sync::Arc, time::Duration};

/// The file that marks a host that may run the control plane, relative to the data directory.
pub const STANDBY_FILE: &str = "agent/standby.json";
const EXTERNAL_ETCD_TIMEOUT: Duration = Duration::from_secs(3);
const STORAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads this host's saved failover setup. A file that cannot be read counts as absent.
fn read_setup(data_dir: &Path) -> Option<Setup> {
    read_json::<Setup>(&data_dir.join("agent/lead/setup.json")).ok().flatten()
}

/// The last known address of the host that runs the control plane.
pub fn first_host_address(data_dir: &Path) -> Option<std::net::IpAddr> {
    read_setup(data_dir).and_then(|setup| setup.coordination.first)
}

/// Returns a dialer for the first host, at its last known address or else at `joined_address`.
pub fn dial_first(data_dir: &Path, joined_address: SocketAddr) -> Dialer {
    let data_dir = data_dir.to_owned();
    Arc::new(move || {
        let known_address = first_host_address(&data_dir);
        let address = known_address.map_or(joined_address, |ip| (ip, joined_address.port()).into());
        let dialer = dial(&data_dir, address, None);
        dialer()
    })
}

/// The lease of primaries that is in force on the host of this data directory, in milliseconds.
pub fn primary_lease_ms(data_dir: &Path) -> u64 {
    read_setup(data_dir).unwrap_or_default().coordination.lease_ms()
}

/// Whether the host of this data directory knows of other hosts.
pub fn has_other_hosts(data_dir: &Path) -> bool {
    read_setup(data_dir).is_some_and(|setup| setup.coordination.hosts.len() > 1)
}

/// Returns a dialer for `host`, or for the control plane if `host` is `None`. It uses the
/// certificate of the data directory.
pub fn dial(data_dir: &Path, to: SocketAddr, host: Option<&HostId>) -> Dialer {
    let identity = Identity::of(data_dir);
    let host = host.cloned();
    Arc::new(move || {
        let identity = identity.clone();
        let host = host.clone();
        Box::pin(async move {
            let role = host.as_ref().map_or(Role::ControlPlane, Role::Host);
            let stream = identity.connect(to, role).await?;
            Ok(Box::new(stream) as Box<dyn PeerStream>)
        })
    })
}

/// Returns a dialer for a member of the user's own etcd.
pub(crate) fn dial_external_etcd(login: &EtcdLogin, to: &str) -> Dialer {
    let tls = ExternalTls::new(login);
    let to = to.to_string();
    Arc::new(move || {
        let tls = tls.clone();
        let to = to.clone();
        Box::pin(async move {
            let connected = tokio::time::timeout(
                EXTERNAL_ETCD_TIMEOUT,
                tls.map_err(std::io::Error::other)?.connect(&to),
            )
            .await??;
            Ok(Box::new(connected) as Box<dyn PeerStream>)
        })
    })
}

impl Agent {
    pub(crate) async fn set_certificate(
        &self,
        verb: SetCertificate,
        _: &CallContext,
    ) -> Result<Done> {
        let identity = Identity::of(&self.config.data_dir);
        blocking(move || identity.install(&verb.chain)).await?;
        Ok(Done {})
    }

    /// Stores the data with which this host can take over from the first host, or deletes it.
    pub(crate) async fn set_standby(&self, verb: SetStandby, _: &CallContext) -> Result<Done> {
        let file = self.config.data_dir.join(STANDBY_FILE);
        blocking(move || match verb.standby {
            Some(standby) => write_json(&file, &standby),
            None => remove_file(&file),
        })
        .await?;
        Ok(Done {})
    }

    pub(crate) async fn check_storage_reach(
        &self,
        verb: CheckStorageReach,
        _: &CallContext,
    ) -> Result<Done> {
        let unreachable = |why: String| Error::unavailable(ErrorCode::StorageUnreachable, why);
        let check = async {
            if let Some(directory) = verb.directory {
                // An empty directory is a mount point without its mount.
                let mut entries = tokio::fs::read_dir(&directory).await?;
                entries
                    .next_entry()
                    .await?
                    .ok_or(std::io::Error::other("its directory is empty"))?;
            }
            // Behind a proxy, a direct connection would say nothing.
            let is_direct = |(host, port): &(String, u16)| {
                ["http", "https"]
                    .iter()
                    .all(|scheme| proxy::for_host(scheme, host, *port).is_none())
            };
            if let Some(server) = verb.server.filter(is_direct) {
                tokio::net::TcpStream::connect(server).await?;
            }
            Ok::<_, std::io::Error>(Done {})
        };
        match tokio::time::timeout(STORAGE_TIMEOUT, check).await {
            Ok(checked) => checked.map_err(|e| unreachable(e.to_string())),
            Err(_) => Err(unreachable(format!("no answer within {} s", STORAGE_TIMEOUT.as_secs()))),
        }
    }

    /// Replaces the gateway's tunnels, through which nodes on different hosts reach each other.
    /// Then it updates the list of remote nodes and the firewall rules that depend on it. Returns
    /// the tunnels that could not be set up, with the reason.
    pub(crate) async fn set_tunnels(
        &self,
        verb: SetTunnels,
        _: &CallContext,
    ) -> Result<TunnelProblems> {
        let expanded = ExpandedTunnels::new(verb.tunnels.clone(), |peer| {
            let mut addresses = self.peer_addresses(&peer.engine, &peer.node, peer.address);
            addresses.extend(self.extra_address(&peer.engine, &peer.node, peer.address));
            addresses
        });
        let problems = self.config.endpoint.set_tunnels(&expanded.tunnels).await?;
        let problems = expanded.problems_by_node(problems);
        let remote_nodes: Vec<_> = verb
            .tunnels
            .outbound
            .into_iter()
            .filter(|tunnel| !problems.contains_key(&tunnel.address))
            .collect();
        let addresses_by_cluster = |nodes: &[OutboundTunnel]| {
            nodes
                .iter()
                .map(|tunnel| (tunnel.cluster.clone(), tunnel.address))
                .collect::<BTreeSet<_>>()
        };
        let after = addresses_by_cluster(&remote_nodes);
        let before =
            addresses_by_cluster(&std::mem::replace(&mut *self.remote_nodes.lock(), remote_nodes));
        let changed_clusters: BTreeSet<_> =
            after.symmetric_difference(&before).map(|(cluster, _)| cluster).collect();
        for cluster in changed_clusters {
            self.refresh_firewall(cluster).await;
        }
        Ok(problems)
    }
}
