//! Cluster mode. Nodes exchange roles and slots over the cluster bus, and elect primaries
//! themselves.
//!
//! A node listens on the port of its endpoint, because it announces one port to clients and to
//! other nodes. It announces the endpoint's address to clients as its host name. `nodes.conf` is in
//! the directory of the append-only file, and is in no backup.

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

use crate::{flavour::VALKEY, info::Info, parameters::Line, role::AOF_DIR};
use mainstay_drivers::{
    engine::{ClusterPeer, Exposure, Node},
    peers::PeerPorts,
};
use mainstay_engine_support::version_key;
use mainstay_model::shard::{HashSlots, ShardState};
use std::collections::BTreeMap;
use table::Table;

/// The cluster bus uses the node's port plus this offset, which is the server's default.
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

fn peers(node: &Node) -> &[ClusterPeer] {
    node.plan.shard.as_ref().map_or(&[], |shard| &shard.others)
}

/// Returns the peer with this port. No two nodes of a cluster have the same port.
pub(crate) fn peer_with_port(node: &Node, port: u16) -> Option<&ClusterPeer> {
    peers(node).iter().find(|other| other.port == port)
}

/// Returns the configuration lines for cluster mode.
pub(crate) fn config_lines(node: &Node) -> Vec<Line> {
    let address = node.plan.address.to_string();
    let for_clients =
        node.plan.endpoint.as_ref().map_or(address.clone(), |endpoint| endpoint.host.clone());
    let mut lines = vec![
        ("cluster-enabled", "yes".into()),
        ("cluster-config-file", format!("{AOF_DIR}/{NODES_FILE}")),
        ("cluster-announce-ip", address),
        ("cluster-announce-hostname", for_clients.clone()),
        ("cluster-preferred-endpoint-type", "hostname".into()),
        ("cluster-node-timeout", move_settings::NODE_TIMEOUT.as_millis().to_string()),
        // Replicas must stay in their shard.
        ("cluster-allow-replica-migration", "no".into()),
        ("cluster-require-full-coverage", "no".into()),
    ];
    if node.plan.engine == VALKEY.name && version_key(&node.installed.version) >= vec![8] {
        // Clients that read `CLUSTER NODES` use this address.
        lines.push(("cluster-announce-client-ipv4", for_clients));
    }
    lines
}

/// Reads the node's slots and its view of the cluster. `None` if the server does not report them.
pub(crate) async fn observe(
    node: &Node,
    info: &Info,
    connection: &mut redis::aio::MultiplexedConnection,
) -> Option<ShardState> {
    let mut pipeline = redis::pipe();
    pipeline
        .cmd("CLUSTER")
        .arg("INFO")
        .cmd("CLUSTER")
        .arg("NODES")
        .cmd("CONFIG")
        .arg("GET")
        .arg(move_settings::PROBED_SETTINGS.as_slice());
    let (state, nodes, settings): (String, String, BTreeMap<String, String>) =
        pipeline.query_async(connection).await.ok()?;
    let table = Table::parse(&nodes).ok()?;
    let used = info
        .number::<u64>("used_memory")?
        .saturating_sub(info.number("mem_not_counted_for_evict").unwrap_or(0));
    Some(ShardState {
        slots: table.slots_of_own_shard(),
        open: if table.myself().is_primary() {
            table.myself().open_slots()
        } else {
            HashSlots::default()
        },
        epoch: table.myself().epoch,
        keys: info.keys(),
        // Rounded, because each connection changes the memory use a little.
        memory_bytes: used.next_multiple_of(1 << 20),
        memory_limit_bytes: info.number("maxmemory").filter(|limit| *limit > 0),
        is_up: Info::parse(&state).is("cluster_state", "ok"),
        view: table.topology_digest(),
        knows_former_nodes: table
            .former_nodes(|port| peer_with_port(node, port).is_some())
            .next()
            .is_some(),
        has_move_settings: move_settings::has_move_settings(&settings),
    })
}
