//! The process of a node, and its parameters.

use crate::derived_credentials::{ED25519, certificates, token_key};
use mainstay_drivers::{
    engine::{Exposure, Node, ServiceSpec},
    peers::PeerPorts,
    runtime::InstanceSpec,
};
use mainstay_engine_support::{
    arg, private_file,
    start_parameters::{self, parameter},
};
use mainstay_model::engine::{Parameter, ParameterKind};
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

/// In the data directory: all that etcd writes.
pub(super) const MEMBER_DIR: &str = "member";
/// In the data directory of a node that has not joined yet: the members. `prepare_start` passes
/// them on as a setting of this name.
pub(super) const JOINS: &str = "initial-cluster";
pub(super) const QUOTA: &str = "quota-backend-bytes";
/// etcd wants a port in the name of a socket.
pub(super) const CLIENT_SOCKET: &str = "client:0";
pub(super) const METRICS_SOCKET: &str = "metrics:0";
/// At each node's own address. Not 2380, which another etcd may have at all addresses.
const PEER_PORT: u16 = 23800;
pub(super) const PEER_PORTS: PeerPorts =
    PeerPorts { addresses: |_, at| PeerPorts::on_ip_of(at, [PEER_PORT]), require_auth: true };

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Duration, Integer, Size};
    vec![
        parameter(
            "auto-compaction-retention",
            Duration { min: 0, max: 30 * 86_400_000 },
            "1h",
            "How long old revisions of keys are kept. 0 keeps them until the database is full.",
        ),
        parameter(
            "max-request-bytes",
            Size { min: 64 << 10, max: 10 << 20 },
            "1536kB",
            "Largest request, and so the largest value.",
        ),
        parameter(
            "max-txn-ops",
            Integer { min: 16, max: 100_000, unit: None },
            "128",
            "Most operations in one transaction.",
        ),
        parameter(
            QUOTA,
            Size { min: 1 << 20, max: 8 << 30 },
            "2GB",
            "Size of the database at which writes are refused.",
        ),
    ]
}

pub(super) fn peer_url(address: IpAddr) -> String {
    format!("https://{}", SocketAddr::new(address, PEER_PORT))
}

/// A cluster of this node alone.
pub(super) fn alone(node: &Node) -> String {
    format!("{}={}", node.plan.name, peer_url(node.plan.address))
}

/// With the `state` `existing`, a node that has lost its data does not begin an empty cluster.
pub(super) fn service(node: &Node, state: &str) -> ServiceSpec {
    let plan = &node.plan;
    let run = |name: &str| node.paths.run.join(name);
    let (client, peer) = match node.exposure {
        Exposure::Served => {
            (format!("http://{}", SocketAddr::new(plan.address, plan.port)), peer_url(plan.address))
        }
        Exposure::Isolated => (format!("unix://{CLIENT_SOCKET}"), "unix://peer:0".into()),
    };
    let all = parameters();
    let mut flags = vec![
        ("name", plan.name.clone()),
        ("data-dir", arg(&node.paths.data)),
        ("listen-client-urls", client.clone()),
        ("advertise-client-urls", client),
        ("listen-metrics-urls", format!("unix://{METRICS_SOCKET}")),
        ("listen-peer-urls", peer),
        ("initial-advertise-peer-urls", peer_url(plan.address)),
        ("initial-cluster", plan.settings.get(JOINS).cloned().unwrap_or_else(|| alone(node))),
        ("initial-cluster-state", state.into()),
        ("initial-cluster-token", plan.id.to_string()),
        ("peer-client-cert-auth", "true".into()),
        ("peer-trusted-ca-file", arg(&run("ca.pem"))),
        ("peer-cert-file", arg(&run("peer.pem"))),
        ("peer-key-file", arg(&run("peer.key"))),
        ("auth-token", format!("jwt,sign-method=HS256,priv-key={}", arg(&run("tokens.key")))),
        ("socket-reuse-address", "true".into()),
    ];
    for (parameter, value) in start_parameters::wanted(&all, node) {
        let unit = if matches!(parameter.kind, ParameterKind::Duration { .. }) { "ms" } else { "" };
        flags.push((&parameter.name, start_parameters::plain(parameter, value) + unit));
    }
    // Whoever reached the port of the peers without a certificate could write. If this fails, the
    // server says that it cannot read it.
    let [ca, certificate, key] = certificates(node, "peer", ED25519).unwrap_or_default();
    let files = [
        ("ca.pem", ca),
        ("peer.pem", certificate),
        ("peer.key", key),
        ("tokens.key", token_key(node)),
    ];
    let files = files
        .into_iter()
        .map(|(name, text)| private_file(run(name), text))
        .chain([start_parameters::file(&all, node)])
        .collect();
    let spec = InstanceSpec {
        working_dir: node.paths.sockets.clone(),
        grace: Duration::from_secs(15),
        ..node.instance_spec(
            super::NAME,
            flags.iter().map(|(name, value)| format!("--{name}={value}")).collect::<Vec<_>>(),
            "etcd.log",
        )
    };
    ServiceSpec { files, spec, ready_within: Duration::from_secs(60) }
}
