//! The Galera settings in a node's configuration file.

use crate::{names::ADMIN, parameters::Line, tools::base_dir};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    peers::PeerPorts,
};
use mainstay_engine_support::{arg as text, host_files};
use mainstay_model::{Error, ErrorCode};
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

/// The port for group communication. Galera's default ports suffice, because each node has its own
/// address.
const GROUP_PORT: u16 = 4567;
/// The port for incremental state transfers.
const CHANGES_PORT: u16 = 4568;
/// The port for state snapshot transfers.
const COPY_PORT: u16 = 4444;

pub(super) const PEER_PORTS: PeerPorts = PeerPorts {
    addresses: |_, at| PeerPorts::on_ip_of(at, [GROUP_PORT, CHANGES_PORT, COPY_PORT]),
    require_auth: false,
};

/// Finds the Galera library in the directories that distributions use.
pub(super) fn provider(node: &Node) -> Result<PathBuf> {
    const PLACES: [&str; 4] = ["lib/galera", "lib64/galera", "lib64/galera-4", "lib/galera-4"];
    let found = PLACES
        .iter()
        .map(|place| base_dir(node).join(place).join("libgalera_smm.so"))
        .find(|file| host_files::is_file(file));
    found.ok_or_else(|| {
        Error::failed(
            ErrorCode::ToolMissing,
            "multi-primary mode needs Galera 4 and socat; install both",
        )
    })
}

pub(super) fn lines(node: &Node, peers: &[ClusterPeer]) -> Vec<Line> {
    let at = |address: IpAddr, port: u16| SocketAddr::new(address, port).to_string();
    let own = node.plan.address;
    let plan = &node.plan;
    let all: Vec<String> = std::iter::once(own)
        .chain(peers.iter().map(|peer| peer.address))
        .map(|a| at(a, GROUP_PORT))
        .collect();
    let options = format!(
        "gmcast.listen_addr=tcp://{};ist.recv_addr={}",
        at(own, GROUP_PORT),
        at(own, CHANGES_PORT)
    );
    vec![
        ("wsrep_on", "ON".into()),
        // The server treats Galera like a binary log. With row-based logging, owners may create
        // triggers.
        ("log_bin_trust_function_creators", "ON".into()),
        // `galera::prepare_start` has checked that the library exists.
        ("wsrep_provider", provider(node).map(|file| text(&file)).unwrap_or_default()),
        ("wsrep_provider_options", format!("\"{options}\"")),
        ("wsrep_cluster_name", plan.cluster.to_string()),
        ("wsrep_cluster_address", format!("gcomm://{}", all.join(","))),
        ("wsrep_node_name", plan.name.clone()),
        ("wsrep_node_address", at(own, GROUP_PORT)),
        ("wsrep_sst_method", "mariabackup".into()),
        ("wsrep_sst_receive_address", at(own, COPY_PORT)),
        ("wsrep_sst_auth", format!("{ADMIN}:{}", plan.accounts.admin.reveal())),
        ("binlog_format", "ROW".into()),
        ("innodb_autoinc_lock_mode", "2".into()),
        // Nobody reads a binary log here.
        ("skip_log_bin", "ON".into()),
    ]
}

/// Returns the sections for the state transfer scripts. They listen on the node's address only, and
/// archive no logs in `/tmp`.
pub(super) fn sections(node: &Node) -> String {
    format!(
        "[sst]\nsockopt = bind={}\nsst-log-archive = 0\n[client]\nskip-ssl\n",
        node.plan.address
    )
}
