//! Assigns addresses to new nodes and endpoints: numbers from the store, free ports from the agent.
//! They are recorded before anything listens.
//!
//! Each node and endpoint has a host number, which `in_block` turns into a loopback address. A
//! cluster's read-write endpoint is called `"rw"`, and its read-only endpoint `"ro"`. A port that
//! was found is claimed in `App::reserved_addresses`, so that no other operation takes it before
//! the endpoint listens.

use crate::{
    App,
    services::{
        clusters::{
            routes,
            topology::{self, Topology, cached_clusters},
        },
        hosts::engines,
    },
};
use mainstay_drivers::engine::ClientRouting;
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, OptionalExtension, Result,
    cluster::{Cluster, SocketAddress},
    node::Node,
    pooling::PooledRoute,
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::FindPort;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

/// The first host number that is assigned; `.1` is free for other uses.
const FIRST_HOST_NUMBER: i64 = 2;
const HOSTS_PER_BLOCK: i64 = 254;
/// The first port that is tried for the pooled endpoint.
const POOLED_PORT: u16 = 6432;
/// The first port that is tried for the pooler's own two ports.
const POOLER_PORTS: u16 = 16432;
/// The first port that is tried for the endpoint of a single node.
const NODE_PORTS: u16 = 19101;
/// The cluster bus of a shard's node is 10,000 ports higher, which must be below the ports that the
/// kernel assigns.
const LAST_NODE_PORT: u16 = 22_700;
/// The first port that is tried for an extra endpoint that listens on all addresses. At its usual
/// port, the endpoint would block the same port of nodes that are stopped or not created yet.
const WILDCARD_EXTRA_PORTS: u16 = 8700;

/// Addresses that are being assigned. Part of an operation's state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct AddressAssignment {
    /// The nodes that get an address, which is `None` until [`AddressAssignment::take`] has run.
    pub nodes: Vec<(NodeId, Option<SocketAddress>)>,
    pub read_write: Option<SocketAddress>,
    pub read_only: Option<SocketAddress>,
}

/// The name under which the store records the host number of an endpoint.
pub fn endpoint_owner(cluster: &ClusterId, endpoint: &str) -> String {
    format!("{cluster}/{endpoint}")
}

impl AddressAssignment {
    /// Assigns an address to every node, and to these endpoints. All get `port`, until
    /// [`AddressAssignment::find_ports`] replaces it. There is no read-only endpoint unless the
    /// gateway routes clients by the nodes' roles.
    pub async fn take(
        &mut self,
        app: &App,
        tx: &mut Tx,
        cluster: &ClusterId,
        port: u16,
        endpoints: &[&str],
    ) -> Result<()> {
        let description = app.first_host_description().await?;
        for (node, address) in &mut self.nodes {
            let number = assign_host_number(tx, node.as_str()).await?;
            *address = Some(SocketAddress { host: in_block(description.block, number)?, port });
        }
        let row = store::clusters::get(tx, cluster).await?;
        let by_role = !row.is_sharded()
            && description
                .engine_properties
                .get(&row.engine)
                .is_none_or(|facts| facts.clients == ClientRouting::ByRole);
        for endpoint in endpoints.iter().filter(|endpoint| by_role || **endpoint == "rw") {
            let number = assign_host_number(tx, &endpoint_owner(cluster, endpoint)).await?;
            // Each host reaches the system cluster through its own gateway.
            let host = match app.options.endpoint_address.filter(|_| !row.is_system()) {
                Some(a) => a.to_string(),
                None => in_block(description.block, number)?,
            };
            let slot = if *endpoint == "rw" { &mut self.read_write } else { &mut self.read_only };
            *slot = Some(SocketAddress { host, port });
        }
        Ok(())
    }

    /// Like [`AddressAssignment::take`] for a deleted cluster that is restored: its endpoints get
    /// their previous addresses if these are free.
    pub async fn take_again(
        &mut self,
        app: &App,
        tx: &mut Tx,
        deleted_cluster: &Cluster,
        port: u16,
    ) -> Result<()> {
        let block = app.first_host_description().await?.block;
        let previous_addresses =
            [("rw", Some(&deleted_cluster.read_write)), ("ro", deleted_cluster.read_only.as_ref())];
        for (endpoint, address) in &previous_addresses {
            if let Some(number) = address.and_then(|a| number_in(block, &a.host)) {
                store::addresses::take_if_free(
                    tx,
                    &endpoint_owner(&deleted_cluster.id, endpoint),
                    number,
                )
                .await?;
            }
        }
        let endpoints: &[&str] = if self.nodes.len() > 1 { &["rw", "ro"] } else { &["rw"] };
        self.take(app, tx, &deleted_cluster.id, port, endpoints).await?;
        for ((_, before), now) in
            previous_addresses.iter().zip([&mut self.read_write, &mut self.read_only])
        {
            if let (Some(before), Some(now)) = (before, now)
                && before.host == now.host
            {
                now.port = before.port;
            }
        }
        Ok(())
    }

    /// Replaces ports that are in use by the next free ones. The addresses of clusters in the
    /// recycle bin stay reserved, and so do those of clusters that are being created.
    pub async fn find_ports(&mut self, app: &App) -> Result<()> {
        let mut claims = app.reserved_addresses.lock().await;
        let live_clusters = app.live_clusters().await?;
        claims.retain(|_, holder| live_clusters.iter().any(|cluster| cluster.id == *holder));
        let bin = store::clusters::in_bin(&mut *app.store.read().await?).await?;
        let mut taken: Vec<SocketAddress> = bin
            .into_iter()
            .flat_map(|c| std::iter::once(c.read_write).chain(c.read_only))
            .collect();
        let cluster = match self.nodes.first() {
            Some((node, _)) => Some(app.node(node).await?.cluster),
            None => None,
        };
        if let Some(cluster_id) = &cluster {
            taken.extend(
                claims
                    .iter()
                    .filter(|(_, holder)| *holder != cluster_id)
                    .map(|(address, _)| address.clone()),
            );
        }
        // When the read-write endpoint is assigned, a port that the cluster already listens on
        // counts as free. When only a read-only endpoint is added, that port counts as taken.
        let may_reuse = self.read_write.is_some();
        // Each entry is an address with its owner: a node, or the cluster for an endpoint.
        let nodes = self
            .nodes
            .iter_mut()
            .filter_map(|(node, a)| Some((Some(node.clone()), None, a.as_mut()?)));
        let endpoints = self
            .read_write
            .iter_mut()
            .chain(&mut self.read_only)
            .map(|a| (None, cluster.clone(), a));
        let addresses: Vec<(Option<NodeId>, Option<ClusterId>, &mut SocketAddress)> =
            nodes.chain(endpoints).collect();
        for (node, cluster, address) in addresses {
            find_port(app, address, node, cluster.clone().filter(|_| may_reuse), &taken).await?;
            claims.extend(cluster.map(|cluster| (address.clone(), cluster)));
            taken.push(address.clone());
        }
        Ok(())
    }

    pub fn address_of(&self, node: &NodeId) -> Result<SocketAddress> {
        let address = self.nodes.iter().find(|(id, _)| id == node).and_then(|(_, a)| a.clone());
        address.ok_or_else(|| Error::internal(format!("no address was assigned to {node}")))
    }
}

/// Chooses the ports for connection pooling. The pooler's own two ports are at the loopback address
/// that the read-write endpoint has, or would have.
pub async fn pooled_route(app: &App, cluster: &Cluster) -> Result<PooledRoute> {
    let numbers = store::addresses::all(&mut *app.store.read().await?).await?;
    let read_write_entry =
        numbers.iter().find(|(owner, _)| *owner == endpoint_owner(&cluster.id, "rw"));
    let loopback_host = in_block(
        app.first_host_description().await?.block,
        read_write_entry.ok_or_else(|| Error::internal("the endpoint has no number"))?.1,
    )?;
    let mut addresses = [
        (&cluster.read_write.host, POOLED_PORT),
        (&loopback_host, POOLER_PORTS),
        (&loopback_host, POOLER_PORTS),
    ]
    .map(|(host, port)| SocketAddress { host: host.clone(), port });
    let mut claims = app.reserved_addresses.lock().await;
    let mut taken: Vec<_> = claims
        .iter()
        .filter(|(_, holder)| **holder != cluster.id)
        .map(|(address, _)| address.clone())
        .collect();
    for address in &mut addresses {
        find_port(app, address, None, None, &taken).await?;
        claims.insert(address.clone(), cluster.id.clone());
        taken.push(address.clone());
    }
    let [listen, pooler, pooler_upstream] = addresses;
    Ok(PooledRoute { listen, pooler, pooler_upstream })
}

/// Returns a port for the extra endpoint at the address of `read_write`: `preferred_port`, or the
/// next free one.
pub async fn extra_port(
    app: &App,
    cluster: &ClusterId,
    read_write: &SocketAddress,
    preferred_port: u16,
) -> Result<u16> {
    let is_wildcard = read_write.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    let port = if is_wildcard { WILDCARD_EXTRA_PORTS } else { preferred_port };
    let mut address = SocketAddress { host: read_write.host.clone(), port };
    let mut claims = app.reserved_addresses.lock().await;
    let taken: Vec<_> = claims
        .iter()
        .filter(|(_, holder)| *holder != cluster)
        .map(|(address, _)| address)
        .chain([read_write])
        .cloned()
        .collect();
    find_port(app, &mut address, None, None, &taken).await?;
    claims.insert(address.clone(), cluster.clone());
    Ok(address.port)
}

/// For an engine whose clients connect to every node, gives each node a port at the address of the
/// cluster's endpoint, unless it has one there. The node of a shard listens at the same port, and
/// keeps it. Returns whether a port has changed.
pub async fn node_endpoints(app: &App, cluster: &ClusterId) -> Result<bool> {
    let Topology { cluster, nodes, .. } = topology::load(app, cluster).await?;
    if !cluster.is_sharded()
        && engines::client_routing(app, &cluster.engine).await? != ClientRouting::EveryNode
    {
        return Ok(false);
    }
    let mut claims = app.reserved_addresses.lock().await;
    // Keep the endpoints of nodes that still exist. If the cluster's endpoint has moved, only the
    // nodes of shards keep their ports.
    let mut endpoints = cluster.setup.node_endpoints.clone();
    let host = &cluster.read_write.host;
    endpoints.retain(|name, at| {
        (at.host == *host || cluster.is_sharded()) && nodes.iter().any(|node| node.name == *name)
    });
    endpoints.values_mut().for_each(|at| at.host.clone_from(host));
    // Ports that cannot change must be free at every address that the endpoint may move to.
    let others = cached_clusters(app).await?;
    let others = others
        .clusters()
        .filter(|other| other.id != cluster.id && other.is_sharded() && cluster.is_sharded());
    let shard_ports: BTreeSet<u16> =
        others.flat_map(|other| other.setup.node_endpoints.values().map(|at| at.port)).collect();
    for node in &nodes {
        if !endpoints.contains_key(&node.name) {
            let claimed = claims
                .iter()
                .filter(|(_, holder)| **holder != cluster.id)
                .map(|(address, _)| address);
            let taken: Vec<_> =
                claimed.chain(endpoints.values()).chain([&cluster.read_write]).cloned().collect();
            let port = (NODE_PORTS..LAST_NODE_PORT).find(|port| {
                !shard_ports.contains(port) && endpoints.values().all(|at| at.port != *port)
            });
            let mut address =
                SocketAddress { host: host.clone(), port: port.unwrap_or(NODE_PORTS) };
            find_port(app, &mut address, None, None, &taken).await?;
            claims.insert(address.clone(), cluster.id.clone());
            endpoints.insert(node.name.clone(), address);
        }
    }
    let mut tx = app.store.begin_write().await?;
    // The node of a shard listens at the port of its endpoint.
    if cluster.is_sharded() {
        for mut node in nodes {
            let port = endpoints[&node.name].port;
            if node.address.port != port {
                node.address.port = port;
                store::nodes::update(&mut tx, &node).await?;
            }
        }
    }
    let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
    let is_changed = row.setup.node_endpoints != endpoints;
    row.setup.node_endpoints = endpoints;
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await.map(|()| is_changed)
}

/// Removes a node's row, its address, and what the cluster has stored of it.
pub async fn forget_node(tx: &mut Tx, cluster: &ClusterId, node: &NodeId) -> Result<()> {
    let mut row = store::clusters::get(tx, cluster).await?;
    if let Some(Node { name, .. }) = store::nodes::get(tx, node).await.optional()? {
        row.setup.node_endpoints.remove(&name);
    }
    row.setup.node_sizes.remove(node);
    row.remove_from_shard(node);
    store::clusters::update(tx, &row).await?;
    release(tx, cluster, std::slice::from_ref(node), &[]).await?;
    store::nodes::delete(tx, node).await
}

/// Moves `address` to the next port that is free on every reachable host and is not in `taken`. A
/// port that `node` or the endpoint of `cluster` already uses counts as free.
async fn find_port(
    app: &App,
    address: &mut SocketAddress,
    node: Option<NodeId>,
    cluster: Option<ClusterId>,
    taken: &[SocketAddress],
) -> Result<()> {
    let ip: IpAddr =
        address.host.parse().map_err(|_| Error::internal("an address is not readable"))?;
    // Every host listens for every node and endpoint. For an endpoint that other machines can
    // reach, a host uses its own IP address instead of the first host's, which `listen_on` returns.
    let hosts = app.agent.reachable_hosts();
    loop {
        let preferred_port = address.port;
        for host in &hosts {
            let known = host.as_ref().and_then(|host| app.agent.joined_host(host));
            let listen_ip =
                known.and_then(|known| routes::listen_on(address, &known.host).host.parse().ok());
            let verb = FindPort {
                address: listen_ip.unwrap_or(ip),
                port: address.port,
                node: node.clone(),
                cluster: cluster.clone(),
            };
            let reply = app.agent.on(host.as_ref()).call(&verb).await?;
            if let Some(holder) = reply.holder.filter(|_| reply.port != address.port) {
                tracing::warn!(
                    "{address} is in use by {holder}; port {} is used instead",
                    reply.port
                );
            }
            address.port = reply.port;
        }
        // One host has changed the port, so the hosts before it must check the new one.
        if hosts.len() > 1 && address.port != preferred_port {
            continue;
        }
        if !taken.contains(address) {
            return Ok(());
        }
        address.port = address.port.checked_add(1).ok_or_else(|| {
            Error::unavailable(ErrorCode::NoPort, format!("no free port at {ip}"))
        })?;
    }
}

/// The next free host number. If there is none, clusters in the recycle bin lose theirs, the oldest
/// first.
async fn assign_host_number(tx: &mut Tx, owner: &str) -> Result<i64> {
    let mut bin = store::clusters::in_bin(tx).await?;
    bin.sort_by_key(|c| std::cmp::Reverse(c.deleted_at));
    loop {
        match store::addresses::take(tx, owner, FIRST_HOST_NUMBER).await {
            Err(e) if e.code == ErrorCode::NoAddress => match bin.pop() {
                Some(oldest) => release(tx, &oldest.id, &[], &["rw", "ro"]).await?,
                None => return Err(e),
            },
            taken => return taken,
        }
    }
}

/// Whether a cluster in the recycle bin would get its previous address again.
pub async fn is_free(app: &App, deleted_cluster: &Cluster) -> Result<bool> {
    let block = app.first_host_description().await?.block;
    let address = &deleted_cluster.read_write;
    let Ok(ip) = address.host.parse::<IpAddr>() else { return Ok(false) };
    let is_assignable = match (app.options.endpoint_address, number_in(block, &address.host)) {
        (Some(wanted), _) => wanted == ip,
        (None, None) => false,
        (None, Some(number)) => {
            let owner = endpoint_owner(&deleted_cluster.id, "rw");
            store::addresses::all(&mut *app.store.read().await?)
                .await?
                .iter()
                .all(|(o, taken)| *taken != number || *o == owner)
        }
    };
    Ok(is_assignable
        && app
            .agent
            .call(&FindPort { address: ip, port: address.port, node: None, cluster: None })
            .await?
            .port
            == address.port)
}

/// The reverse of [`in_block`].
fn number_in(block: IpAddr, host: &str) -> Option<i64> {
    let (IpAddr::V4(first), IpAddr::V4(address)) = (block, host.parse::<IpAddr>().ok()?) else {
        return None;
    };
    let number = i64::from(address.octets()[2].wrapping_sub(first.octets()[2])) * HOSTS_PER_BLOCK
        + i64::from(address.octets()[3]);
    (in_block(block, number).ok()? == host).then_some(number)
}

/// Returns the address with this number, counted from 1. When `block`, which is `127.A.B.0/24`, is
/// full, the numbers go on in `127.(A+64).0.0/16`, where no installation has its first block.
fn in_block(block: IpAddr, number: i64) -> Result<String> {
    let IpAddr::V4(v4) = block else {
        return Err(Error::internal("the address block is not IPv4"));
    };
    let [a, b, c, _] = v4.octets();
    let outside = |_| Error::internal("the address number is outside the address blocks");
    let block_offset = u8::try_from((number - 1) / HOSTS_PER_BLOCK).map_err(outside)?;
    let last = u8::try_from((number - 1) % HOSTS_PER_BLOCK + 1).map_err(outside)?;
    Ok(Ipv4Addr::new(
        a,
        if block_offset == 0 { b } else { b.wrapping_add(64) },
        c.wrapping_add(block_offset),
        last,
    )
    .to_string())
}

/// Frees the addresses of these nodes and endpoints.
pub async fn release(
    tx: &mut Tx,
    cluster: &ClusterId,
    nodes: &[NodeId],
    endpoints: &[&str],
) -> Result<()> {
    for node in nodes {
        store::addresses::release(tx, node.as_str()).await?;
    }
    for endpoint in endpoints {
        store::addresses::release(tx, &endpoint_owner(cluster, endpoint)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_has_an_address_of_its_own() {
        let block = IpAddr::from([127, 70, 255, 0]);
        let some = [2, 254, 255, store::addresses::MAX_HOST_NUMBER]
            .map(|number| in_block(block, number).unwrap());
        assert_eq!(some, ["127.70.255.2", "127.70.255.254", "127.134.0.1", "127.134.254.254"]);
        for number in 1..=store::addresses::MAX_HOST_NUMBER {
            assert_eq!(number_in(block, &in_block(block, number).unwrap()), Some(number));
        }
        assert!(
            ["10.70.255.2", "127.70.0.1", "127.134.255.2", "::1"]
                .iter()
                .all(|other| number_in(block, other).is_none())
        );
    }
}
