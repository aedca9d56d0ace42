//! Cluster mode. Nodes tell each other of roles and slots over the cluster bus, and elect primaries
//! themselves.
//!
//! A node listens at the port of its endpoint, as it announces one port to clients and to other
//! nodes. Clients are told the endpoint's address as the node's host name. `nodes.conf` lies in the
//! directory of the log, and is in no backup.

mod driver;
mod importing;
mod large_keys;
pub(crate) mod membership;
mod merge;
mod move_settings;
mod moving;
mod primary;
pub(crate) mod slot;
pub(crate) mod table;
mod transfer;

use crate::{flavour::VALKEY, info::Info, parameters::Line, role::LOG_DIR};
use mainstay_drivers::{
    engine::{ClusterPeer, Exposure, Node},
    peers::PeerPorts,
};
use mainstay_engine_support::version_key;
use mainstay_model::shard::{HashSlots, ShardState};
use std::collections::BTreeMap;
use table::Table;

/// The bus is at a node's port plus this, as is usual.
const BUS_OFFSET: u16 = 10_000;
pub(crate) const PEER_PORTS: PeerPorts = PeerPorts {
    addresses: |_, address| PeerPorts::on_ip_of(address, address.port().checked_add(BUS_OFFSET)),
    require_auth: false,
};
const NODES_FILE: &str = "nodes.conf";

/// Whether the server runs in cluster mode. An isolated one never does.
pub(crate) fn is_member(node: &Node) -> bool {
    node.plan.shard.is_some() && node.exposure == Exposure::Served
}

fn others(node: &Node) -> &[ClusterPeer] {
    node.plan.shard.as_ref().map_or(&[], |shard| &shard.others)
}

/// The other node that has this port. No two of a cluster have the same.
pub(crate) fn node_at(node: &Node, port: u16) -> Option<&ClusterPeer> {
    others(node).iter().find(|other| other.port == port)
}

pub(crate) fn lines(node: &Node) -> Vec<Line> {
    let address = node.plan.address.to_string();
    let for_clients =
        node.plan.endpoint.as_ref().map_or(address.clone(), |endpoint| endpoint.host.clone());
    let mut lines = vec![
        ("cluster-enabled", "yes".into()),
        ("cluster-config-file", format!("{LOG_DIR}/{NODES_FILE}")),
        ("cluster-announce-ip", address),
        ("cluster-announce-hostname", for_clients.clone()),
        ("cluster-preferred-endpoint-type", "hostname".into()),
        ("cluster-node-timeout", move_settings::NODE_TIMEOUT.as_millis().to_string()),
        // Nodes stay in their shard.
        ("cluster-allow-replica-migration", "no".into()),
        ("cluster-require-full-coverage", "no".into()),
    ];
    if node.plan.engine == VALKEY.name && version_key(&node.installed.version) >= vec![8] {
        // For clients that read `CLUSTER NODES`.
        lines.push(("cluster-announce-client-ipv4", for_clients));
    }
    lines
}

/// The node's part in the cluster. `None` if it does not say.
pub(crate) async fn observe(
    node: &Node,
    info: &Info,
    link: &mut redis::aio::MultiplexedConnection,
) -> Option<ShardState> {
    let mut questions = redis::pipe();
    questions
        .cmd("CLUSTER")
        .arg("INFO")
        .cmd("CLUSTER")
        .arg("NODES")
        .cmd("CONFIG")
        .arg("GET")
        .arg(move_settings::NAMES.as_slice());
    let (state, nodes, settings): (String, String, BTreeMap<String, String>) =
        questions.query_async(link).await.ok()?;
    let table = Table::parse(&nodes).ok()?;
    let used = info
        .number::<u64>("used_memory")?
        .saturating_sub(info.number("mem_not_counted_for_evict").unwrap_or(0));
    Some(ShardState {
        slots: table.slots_of_own_shard(),
        open: if table.own().is_primary() { table.own().open() } else { HashSlots::default() },
        epoch: table.own().epoch,
        keys: info.keys(),
        // Each connection changes it a little.
        memory_bytes: used.next_multiple_of(1 << 20),
        memory_limit_bytes: info.number("maxmemory").filter(|limit| *limit > 0),
        is_up: Info::parse(&state).is("cluster_state", "ok"),
        view: table.view(),
        knows_former_nodes: table.former(|port| node_at(node, port).is_some()).next().is_some(),
        has_move_settings: move_settings::are_set(&settings),
    })
}
