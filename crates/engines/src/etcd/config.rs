//! The parameters of an etcd node, and the command line and files of its process.

use crate::derived_credentials::{ED25519_KEY_PREFIX, derive_certificates, token_key};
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

/// The subdirectory of the data directory in which etcd keeps all its files.
pub(super) const MEMBER_DIR: &str = "member";
/// A file in the data directory of a node that has not joined yet, which lists the members.
/// `prepare_start` passes the list on as a setting of the same name.
pub(super) const INITIAL_CLUSTER: &str = "initial-cluster";
pub(super) const RETENTION: &str = "auto-compaction-retention";
pub(super) const QUOTA: &str = "quota-backend-bytes";
/// etcd requires a port in the name of a Unix socket.
pub(super) const CLIENT_SOCKET: &str = "client:0";
pub(super) const METRICS_SOCKET: &str = "metrics:0";
/// The peer port at each node's own address. It is not 2380, because another etcd may listen on
/// that port at all addresses.
const PEER_PORT: u16 = 23800;
pub(super) const PEER_PORTS: PeerPorts = PeerPorts {
    addresses: |_, address| PeerPorts::on_ip_of(address, [PEER_PORT]),
    require_auth: true,
};

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Duration, Integer, Size};
    vec![
        parameter(
            RETENTION,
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

/// Returns the `--initial-cluster` value with this node as the only member.
pub(super) fn single_member_cluster(node: &Node) -> String {
    format!("{}={}", node.plan.name, peer_url(node.plan.address))
}

/// Describes the node's process. `state` is etcd's `--initial-cluster-state`: `new` for the first
/// start of a cluster, and otherwise `existing`, with which a node that has lost its data does not
/// start an empty cluster.
pub(super) fn service(node: &Node, state: &str) -> ServiceSpec {
    let plan = &node.plan;
    let run_file = |name: &str| node.paths.run.join(name);
    let (client_url, listen_peer_url) = match node.exposure {
        Exposure::Served => {
            (format!("http://{}", SocketAddr::new(plan.address, plan.port)), peer_url(plan.address))
        }
        Exposure::Isolated => (format!("unix://{CLIENT_SOCKET}"), "unix://peer:0".into()),
    };
    let parameters = parameters();
    let mut flags = vec![
        ("name", plan.name.clone()),
        ("data-dir", arg(&node.paths.data)),
        ("listen-client-urls", client_url.clone()),
        ("advertise-client-urls", client_url),
        ("listen-metrics-urls", format!("unix://{METRICS_SOCKET}")),
        ("listen-peer-urls", listen_peer_url),
        ("initial-advertise-peer-urls", peer_url(plan.address)),
        (
            "initial-cluster",
            plan.settings
                .get(INITIAL_CLUSTER)
                .cloned()
                .unwrap_or_else(|| single_member_cluster(node)),
        ),
        ("initial-cluster-state", state.into()),
        ("initial-cluster-token", plan.id.to_string()),
        ("peer-client-cert-auth", "true".into()),
        ("peer-trusted-ca-file", arg(&run_file("ca.pem"))),
        ("peer-cert-file", arg(&run_file("peer.pem"))),
        ("peer-key-file", arg(&run_file("peer.key"))),
        ("auth-token", format!("jwt,sign-method=HS256,priv-key={}", arg(&run_file("tokens.key")))),
        ("socket-reuse-address", "true".into()),
    ];
    for (parameter, value) in start_parameters::planned_values(&parameters, node) {
        let unit = if matches!(parameter.kind, ParameterKind::Duration { .. }) { "ms" } else { "" };
        flags.push((&parameter.name, start_parameters::in_base_units(parameter, value) + unit));
    }
    // Without client certificates, anyone who reaches the peer port could write. If they cannot be
    // generated, the files are empty, and the server reports that it cannot read them.
    let [ca, certificate, key] =
        derive_certificates(node, "peer", ED25519_KEY_PREFIX).unwrap_or_default();
    let files = [
        ("ca.pem", ca),
        ("peer.pem", certificate),
        ("peer.key", key),
        ("tokens.key", token_key(node)),
    ];
    let files = files
        .into_iter()
        .map(|(name, text)| private_file(run_file(name), text))
        .chain([start_parameters::file(&parameters, node)])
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
