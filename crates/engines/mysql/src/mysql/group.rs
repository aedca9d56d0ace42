//! Group replication: MySQL's multi-primary mode.
//!
//! A transaction is sent to all nodes, and commits once a majority has it. All transactions of a
//! group are in one GTID set, so their number shows how recent a node's data is. For a stopped
//! node, they are counted in its binary log.
//!
//! The group communicates on its own port, at an address that must be assigned to a network
//! interface. The nodes' loopback addresses are not, so the nodes share `127.0.0.1` and use
//! different ports. Before it starts, a node asks the others for theirs. Tunnels between hosts
//! forward only a node's first-choice port.

use super::{
    MySql, config,
    discover::plugin_dir,
    group_config::{PLUGIN, addresses_file, group_name, is_member},
    group_log,
    gtid::{self, count_transactions},
    replicate::join_group,
};
use crate::{
    config::render,
    connect::{NamedRow, Session, admin_session, peer_session, to_named_row},
    event_owners,
    parameters::ConfigLine,
    tools::base_dir,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node, ServiceSpec},
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus},
    peers::PeerPorts,
    progress::Progress,
    runtime::InstanceState,
};
use mainstay_engine_support::{host_files, private_file, served_instance};
use mainstay_model::{Error, ErrorCode, NodeId, node::WalPosition};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

/// The default port, for a node whose address belongs to a network interface.
const PORT: u16 = 33061;
/// The first port and the number of ports for nodes that share `127.0.0.1`.
const SHARED_PORTS: (u16, u16) = (20_000, 10_000);

pub(super) const PEER_PORTS: PeerPorts = PeerPorts {
    addresses: |id, at| candidate_addresses(id, at.ip()).take(1).collect(),
    require_auth: false,
};

/// Selects the group's members. `own` is 1 in the row of this server.
const MEMBERS: &str = "
SELECT
    MEMBER_ID = @@server_uuid AS own,
    MEMBER_HOST AS host, MEMBER_PORT AS port, MEMBER_STATE AS state
FROM performance_schema.replication_group_members";
/// Selects the executed GTID set, and whether the server refuses writes.
const SELECT_EXECUTED: &str =
    "SELECT @@GLOBAL.gtid_executed AS held, @@GLOBAL.read_only AS refuses";

#[async_trait]
impl MultiPrimary for MySql {
    fn notes(&self) -> &'static [&'static str] {
        &[
            "All nodes accept writes. A committed write is on a majority of the nodes, so the crash of one loses nothing.",
            "If two transactions change the same rows on different nodes, one of them fails at commit; retry it in the application.",
            "Change a table's structure (DDL) on one node only, while no other node writes to that table.",
            "Tables need InnoDB and a primary key, and no foreign keys that cascade: other writes are refused.",
            "Writes need a majority of the nodes: with two nodes, the crash of one stops them. Use three or more.",
            "Nodes that fall behind slow down writes on all nodes. Point-in-time recovery is not available.",
        ]
    }

    fn bootstrap(&self) -> Option<&dyn ClusterBootstrap> {
        Some(self)
    }

    async fn join(&self, node: &Node, member: &ClusterPeer, progress: &Progress) -> Result<()> {
        join_group(node, member, progress).await
    }

    async fn take_over_jobs(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        event_owners::take_over(node, leaving).await
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        const ACTION: &str = "looking for the other nodes";
        let mut session = admin_session(node).await?;
        let executed = session.named_row(ACTION, SELECT_EXECUTED).await?.unwrap_or_default();
        let members: Vec<NamedRow> = session
            .try_rows(MEMBERS)
            .await
            .map(|rows| rows.iter().map(to_named_row).collect())
            .unwrap_or_default();
        let is_online = has_quorum(&members);
        let others = online_peers(node, &members);
        let serves = is_online && executed.get("refuses").is_some_and(|value| value == "0");
        let detail = (!serves).then(|| {
            "it is not connected to a majority of the nodes, or is still catching up".into()
        });
        Ok(QuorumStatus {
            serves,
            others,
            position: executed.get("held").map(|set| group_position(node, count_transactions(set))),
            detail,
        })
    }
}

#[async_trait]
impl ClusterBootstrap for MySql {
    fn bootstrap_service(&self, node: &Node) -> ServiceSpec {
        let mut service = config::service(node);
        service.spec.args.push("--group-replication-bootstrap-group=ON".into());
        service
    }

    async fn last_position(&self, node: &Node) -> Result<WalPosition> {
        let data = node.paths.data.clone();
        let count = tokio::task::spawn_blocking(move || group_log::count_transactions(&data))
            .await
            .map_err(Error::internal)?;
        count.map(|count| group_position(node, count)).map_err(|e| read_error(node, e))
    }
}

/// Whether this node is online, and a majority of the members is online or recovering.
fn has_quorum(members: &[NamedRow]) -> bool {
    let has = |member: &NamedRow, key: &str, value: &str| {
        member.get(key).is_some_and(|actual| actual == value)
    };
    let is_active =
        |member: &&NamedRow| has(member, "state", "ONLINE") || has(member, "state", "RECOVERING");
    let is_online =
        members.iter().any(|member| has(member, "own", "1") && has(member, "state", "ONLINE"));
    is_online && members.iter().filter(is_active).count() * 2 > members.len()
}

/// Returns the names of the other nodes that are online.
fn online_peers(node: &Node, members: &[NamedRow]) -> Vec<String> {
    let address = |member: &NamedRow| {
        Some((member.get("host")?.parse().ok()?, member.get("port")?.parse().ok()?))
    };
    let online: Vec<_> = members
        .iter()
        .filter(|member| member.get("state").is_some_and(|state| state == "ONLINE"))
        .filter_map(address)
        .collect();
    let peers = node.plan.peers.iter().flatten();
    peers
        .filter(|peer| online.contains(&(peer.address, peer.port)))
        .map(|peer| peer.name.clone())
        .collect()
}

fn group_position(node: &Node, count: u64) -> WalPosition {
    let history = format!("group/{}", group_name(&node.plan.cluster));
    WalPosition::from_transactions(history, format!("{count} transactions"), count)
}

/// Returns the position of the running node, for its backups.
pub(super) async fn position(node: &Node, session: &mut Session) -> Result<WalPosition> {
    match node.plan.peers {
        Some(_) => {
            let set =
                session.scalar("reading its position", "SELECT @@GLOBAL.gtid_executed").await?;
            Ok(WalPosition {
                text: gtid::compact(&set),
                ..group_position(node, count_transactions(&set))
            })
        }
        None => super::failover::current_position(session).await,
    }
}

/// Writes the node's group address and those of the other nodes before a start.
pub(super) async fn prepare_start(node: &Node) -> Result<()> {
    if !is_member(node)
        || node.runtime.inspect(&served_instance(node)).await?.state == InstanceState::Running
    {
        return Ok(());
    }
    if !plugin_dir(&base_dir(node)).is_some_and(|dir| host_files::is_file(dir.join(PLUGIN))) {
        return Err(Error::failed(
            ErrorCode::ToolMissing,
            format!("multi-primary mode needs the plugin {PLUGIN}, which this installation lacks"),
        ));
    }
    let local_address = choose_address(node)?;
    let mut seeds = vec![];
    for other in node.plan.peers.iter().flatten() {
        // A node that does not answer cannot serve as a seed either.
        let Ok(mut session) = peer_session(node, other).await else { continue };
        let Ok(peer_address) = session
            .scalar("asking for its address", "SELECT @@GLOBAL.group_replication_local_address")
            .await
        else {
            continue;
        };
        // A node on another host is reachable only at its preferred address, which the tunnel
        // forwards.
        if node.plan.remote_nodes.contains_key(&other.node)
            && candidate_addresses(&other.node, other.address).next() != peer_address.parse().ok()
        {
            let message = format!(
                "the usual group port of {} was in use at its start, so other hosts cannot reach it; restart it",
                other.name
            );
            return Err(Error::conflict(ErrorCode::NoPort, message));
        }
        seeds.push(peer_address);
    }
    let mut lines: Vec<ConfigLine> = vec![
        ("group_replication_local_address", local_address.to_string()),
        ("group_replication_group_seeds", seeds.join(",")),
    ];
    if local_address.ip().is_loopback() {
        lines.push(("group_replication_ip_allowlist", "127.0.0.1/32".into()));
    }
    node.put_dir(&node.paths.run).await?;
    node.put_files(vec![private_file(addresses_file(node), render(&lines))]).await
}

/// The addresses that a node may have in its group, the preferred one first. A node on a network
/// address prefers that address with the default port. The other candidates are 100 consecutive
/// ports on `127.0.0.1`, of which the first is derived from the node's ID.
fn candidate_addresses(id: &NodeId, address: IpAddr) -> impl Iterator<Item = SocketAddr> {
    let (first, count) = SHARED_PORTS;
    let begin = crc32c::crc32c(id.as_str().as_bytes()) % u32::from(count);
    let shared = (0..100).map(move |n| {
        SocketAddr::new(Ipv4Addr::LOCALHOST.into(), first + ((begin + n) % u32::from(count)) as u16)
    });
    (!address.is_loopback()).then_some(SocketAddr::new(address, PORT)).into_iter().chain(shared)
}

/// Chooses a free group address. With nodes on other hosts, only the preferred one will do.
fn choose_address(node: &Node) -> Result<SocketAddr> {
    let is_free = |address: &SocketAddr| {
        !address.ip().is_loopback()
            || TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).is_ok()
    };
    let candidates: Vec<_> = candidate_addresses(&node.plan.id, node.plan.address)
        .take(if node.plan.remote_nodes.is_empty() { usize::MAX } else { 1 })
        .collect();
    let message = format!(
        "{} needs the port {} for its group, but another program has it",
        node.plan.name,
        candidates[0].port()
    );
    candidates
        .into_iter()
        .find(is_free)
        .ok_or_else(|| Error::unavailable(ErrorCode::NoPort, message))
}

/// Turns off bootstrapping after a start, so that the server never begins a second group. Also
/// saves the number of unlogged transactions, which `group_log` needs once the server has stopped.
pub(super) async fn after_start(node: &Node) -> Result<()> {
    if !is_member(node) {
        return Ok(());
    }
    let mut session = admin_session(node).await?;
    session.run("joining its group", "SET GLOBAL group_replication_bootstrap_group = OFF").await?;
    let unlogged = count_unlogged(node, &mut session).await?;
    let count_file =
        private_file(node.paths.data.join(group_log::UNLOGGED_COUNT_FILE), format!("{unlogged}\n"));
    node.put_files(vec![count_file]).await
}

/// Counts the transactions that were never in this server's binary log: `gtid_purged` without those
/// whose logs were deleted.
async fn count_unlogged(node: &Node, session: &mut Session) -> Result<u64> {
    loop {
        let deleted = count_deleted(node).await?;
        let purged = session.scalar("reading its position", "SELECT @@GLOBAL.gtid_purged").await?;
        // If a log was deleted in between, both numbers are read again.
        if deleted == self::count_deleted(node).await? {
            return Ok(count_transactions(&purged).saturating_sub(deleted));
        }
    }
}

async fn count_deleted(node: &Node) -> Result<u64> {
    let data = node.paths.data.clone();
    let count = tokio::task::spawn_blocking(move || group_log::count_deleted(&data))
        .await
        .map_err(Error::internal)?;
    count.map_err(|e| read_error(node, e))
}

fn read_error(node: &Node, e: std::io::Error) -> Error {
    Error::from(e).context(format!("reading the binary log of {}", node.plan.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::ClusterId;

    fn member(own: &str, state: &str) -> NamedRow {
        [("own", own), ("state", state)].map(|(k, v)| (k.to_string(), v.to_string())).into()
    }

    #[test]
    fn a_node_stands_with_a_majority_only() {
        let with = |states: &[&str]| {
            let members: Vec<_> = states
                .iter()
                .enumerate()
                .map(|(n, state)| member(if n == 0 { "1" } else { "0" }, state))
                .collect();
            has_quorum(&members)
        };
        assert!(with(&["ONLINE"]));
        assert!(with(&["ONLINE", "ONLINE", "UNREACHABLE"]));
        assert!(with(&["ONLINE", "RECOVERING"]));
        assert!(!with(&["ONLINE", "UNREACHABLE"]));
        assert!(!with(&["OFFLINE"]));
        assert!(!with(&["RECOVERING", "ONLINE", "ONLINE"]));
        assert!(!with(&[]));
    }

    #[test]
    fn a_group_has_one_name() {
        let cluster = ClusterId::new();
        let name = group_name(&cluster);
        assert_eq!((name.len(), name.matches('-').count()), (36, 4));
        assert_eq!(name, group_name(&cluster));
        assert_ne!(name, group_name(&ClusterId::new()));
    }
}
