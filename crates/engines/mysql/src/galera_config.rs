//! The Galera settings in a node's configuration file.

use crate::{names::ADMIN, parameters::ConfigLine, tools::base_dir};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    peers::PeerPorts,
};
use mainstay_engine_support::{arg, host_files};
use mainstay_model::{Error, ErrorCode};
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

/// The port for group communication. Galera's default ports suffice, because each node has its own
/// address.
const GROUP_PORT: u16 = 4567;
/// The port for incremental state transfers.
const IST_PORT: u16 = 4568;
/// The port for state snapshot transfers.
const SST_PORT: u16 = 4444;

pub(super) const PEER_PORTS: PeerPorts = PeerPorts {
    addresses: |_, at| PeerPorts::on_ip_of(at, [GROUP_PORT, IST_PORT, SST_PORT]),
    require_auth: false,
};

/// Finds the Galera library in the directories that distributions use.
pub(super) fn provider_library(node: &Node) -> Result<PathBuf> {
    const LIBRARY_DIRS: [&str; 4] =
        ["lib/galera", "lib64/galera", "lib64/galera-4", "lib/galera-4"];
    let found = LIBRARY_DIRS
        .iter()
        .map(|dir| base_dir(node).join(dir).join("libgalera_smm.so"))
        .find(|file| host_files::is_file(file));
    found.ok_or_else(|| {
        Error::failed(
            ErrorCode::ToolMissing,
            "multi-primary mode needs Galera 4 and socat; install both",
        )
    })
}

/// Returns the options that make the node a member of a Galera cluster with `peers`.
pub(super) fn lines(node: &Node, peers: &[ClusterPeer]) -> Vec<ConfigLine> {
    let endpoint = |address: IpAddr, port: u16| SocketAddr::new(address, port).to_string();
    let own_address = node.plan.address;
    let plan = &node.plan;
    let members: Vec<String> = std::iter::once(own_address)
        .chain(peers.iter().map(|peer| peer.address))
        .map(|address| endpoint(address, GROUP_PORT))
        .collect();
    let options = format!(
        "gmcast.listen_addr=tcp://{};ist.recv_addr={}",
        endpoint(own_address, GROUP_PORT),
        endpoint(own_address, IST_PORT)
    );
    vec![
        ("wsrep_on", "ON".into()),
        // With Galera, as with a binary log, only administrators could otherwise create triggers
        // and functions. Row-based logging makes that restriction unnecessary.
        ("log_bin_trust_function_creators", "ON".into()),
        // `galera::prepare_start` has checked that the library exists.
        ("wsrep_provider", provider_library(node).map(|file| arg(&file)).unwrap_or_default()),
        ("wsrep_provider_options", format!("\"{options}\"")),
        ("wsrep_cluster_name", plan.cluster.to_string()),
        ("wsrep_cluster_address", format!("gcomm://{}", members.join(","))),
        ("wsrep_node_name", plan.name.clone()),
        ("wsrep_node_address", endpoint(own_address, GROUP_PORT)),
        ("wsrep_sst_method", "mariabackup".into()),
        ("wsrep_sst_receive_address", endpoint(own_address, SST_PORT)),
        ("wsrep_sst_auth", format!("{ADMIN}:{}", plan.accounts.admin.reveal())),
        ("binlog_format", "ROW".into()),
        ("innodb_autoinc_lock_mode", "2".into()),
        // Nobody reads a binary log here.
        ("skip_log_bin", "ON".into()),
    ]
}

/// Returns the sections for the state transfer scripts. They listen on the node's address only, and
/// archive no logs in `/tmp`.
pub(super) fn sst_sections(node: &Node) -> String {
    format!(
        "[sst]\nsockopt = bind={}\nsst-log-archive = 0\n[client]\nskip-ssl\n",
        node.plan.address
    )
}
