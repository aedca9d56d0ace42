//! Networking between hosts: outgoing connections, this host's certificate, and the tunnels of its
//! gateway.

use crate::{
    agent::{Agent, CallContext},
    host::{
        files::{blocking, read_json, remove_file, write_json},
        peer_ports::ExpandedTunnels,
    },
    lead::state::Setup,
};
use mainstay_drivers::runtime::InstanceId;
use mainstay_gateway::{ExternalTls, Identity, Role};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, HostId, Result,
    fleet::{OutboundTunnel, TunnelProblems},
    leader::EtcdLogin,
};
use mainstay_rpc::{
    Dialer, PeerStream,
    verbs::{Done, SetCertificate, SetStandby, SetTunnels},
};
use std::{collections::BTreeSet, net::SocketAddr, path::Path, sync::Arc, time::Duration};

/// In the data directory of a host that may run the control plane.
pub const STANDBY: &str = "agent/standby.json";

/// Connects to the first host, wherever that was last said to be.
pub fn dial_first(data_dir: &Path, at_joining: SocketAddr) -> Dialer {
    let data_dir = data_dir.to_owned();
    Arc::new(move || {
        let told = read_json::<Setup>(&data_dir.join("agent/lead/setup.json"))
            .ok()
            .flatten()
            .and_then(|setup| setup.coordination.first);
        dial(
            &data_dir,
            told.map_or(at_joining, |address| (address, at_joining.port()).into()),
            None,
        )()
    })
}

/// Whether the host of this data directory was told of others.
pub fn has_other_hosts(data_dir: &Path) -> bool {
    read_json::<Setup>(&data_dir.join("agent/lead/setup.json"))
        .ok()
        .flatten()
        .is_some_and(|setup| setup.coordination.hosts.len() > 1)
}

/// Connects to this host, or without one to the control plane, with the certificate of the data
/// directory.
pub fn dial(data_dir: &Path, to: SocketAddr, host: Option<&HostId>) -> Dialer {
    let identity = Identity::of(data_dir);
    let host = host.cloned();
    Arc::new(move || {
        let identity = identity.clone();
        let host = host.clone();
        Box::pin(async move {
            Ok(Box::new(
                identity.connect(to, host.as_ref().map_or(Role::ControlPlane, Role::Host)).await?,
            ) as Box<dyn PeerStream>)
        })
    })
}

/// Connects to a member of the user's own etcd.
pub(crate) fn dial_foreign(login: &EtcdLogin, to: &str) -> Dialer {
    let foreign = ExternalTls::new(login);
    let to = to.to_string();
    Arc::new(move || {
        let foreign = foreign.clone();
        let to = to.clone();
        Box::pin(async move {
            let connected = tokio::time::timeout(
                Duration::from_secs(3),
                foreign.map_err(std::io::Error::other)?.connect(&to),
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
        blocking(move || identity.install(&verb.chain)).await.map(|()| Done {})
    }

    pub(crate) async fn set_standby(&self, verb: SetStandby, _: &CallContext) -> Result<Done> {
        let file = self.config.data_dir.join(STANDBY);
        blocking(move || {
            verb.standby.map_or_else(|| remove_file(&file), |standby| write_json(&file, &standby))
        })
        .await
        .map(|()| Done {})
    }

    pub(crate) async fn set_tunnels(
        &self,
        verb: SetTunnels,
        _: &CallContext,
    ) -> Result<TunnelProblems> {
        let expanded = ExpandedTunnels::new(verb.tunnels.clone(), |peer| {
            let mut further = self.peer_addresses(&peer.engine, &peer.node, peer.address);
            further.extend(self.extra_address(&peer.engine, &peer.node, peer.address));
            further
        });
        let set = self
            .config
            .endpoint
            .set_tunnels(&expanded.tunnels)
            .await
            .map(|problems| expanded.by_node(problems));
        let needs_newer = set
            .as_ref()
            .map_or_else(|e| e.kind == ErrorKind::Malformed, |_| verb.tunnels.floating.is_some());
        if needs_newer && self.old_gateway().await.is_some() {
            let message = "the gateway was started by an older version of Mainstay and cannot connect hosts or listen on a floating \
                            address; replace it with `mainstay host replace-gateway`, which closes the open connections of clients";
            return Err(Error::conflict(ErrorCode::GatewayVersion, message));
        }
        let problems = set?;
        let far: Vec<_> = verb
            .tunnels
            .outbound
            .into_iter()
            .filter(|far| !problems.contains_key(&far.address))
            .collect();
        let placed = |nodes: &[OutboundTunnel]| {
            nodes.iter().map(|far| (far.cluster.clone(), far.address)).collect::<BTreeSet<_>>()
        };
        let now = placed(&far);
        let before = placed(&std::mem::replace(&mut *self.remote_nodes.lock(), far));
        for cluster in
            now.symmetric_difference(&before).map(|(cluster, _)| cluster).collect::<BTreeSet<_>>()
        {
            self.guard_again(cluster).await;
        }
        Ok(problems)
    }

    /// The process ID of a gateway that an older version has started. It is not replaced unasked,
    /// as clients are connected through it.
    pub(crate) async fn old_gateway(&self) -> Option<i32> {
        let asked =
            tokio::time::timeout(Duration::from_secs(2), self.config.endpoint.is_outdated()).await;
        asked.ok()?.ok().filter(|is_outdated| *is_outdated)?;
        self.config.runtime.inspect(&InstanceId("gateway".into())).await.ok()?.pid
    }
}
