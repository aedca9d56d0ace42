//! Checks whether a cluster can support a replication mode, and sends the mode to its primary's
//! host.

use crate::{
    App,
    plan::nodes::leader,
    services::{
        clusters::topology::{self, Topology},
        hosts::{self, engines, shutdowns},
        nodes::leaders,
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Result,
    cluster::Cluster,
    fleet::Host,
    leader::{ClusterMembers, MemberNode, ReplicationMode},
    node::Node,
};
use mainstay_rpc::verbs::SetMembers;

/// Whether clients can connect to the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientAccess {
    Open,
    Closed,
}

/// Returns the cluster's members and replication mode for its hosts. Unless the cluster is open
/// to clients, the mode is asynchronous: replicas may be stopped, and Mainstay's own writes would
/// never end.
pub(crate) async fn build_members(
    app: &App,
    topology: &Topology,
    all_hosts: &[Host],
    access: ClientAccess,
) -> Result<ClusterMembers> {
    let member = |node: &Node| {
        let host = all_hosts.iter().find(|host| host.id_unless_first() == node.host)?;
        let address = (node.address.host.parse::<std::net::IpAddr>().ok()?, node.address.port);
        Some((
            node.id.clone(),
            MemberNode {
                name: node.name.clone(),
                host: host.id.clone(),
                region: host.region.clone(),
                address: address.into(),
            },
        ))
    };
    let nodes =
        topology.nodes.iter().filter(|node| node.phase.is_none()).filter_map(member).collect();
    let replication = match access == ClientAccess::Open && leader::spans_hosts(&topology.nodes) {
        true => leaders::replication_mode(app, &topology.cluster).await?,
        false => ReplicationMode::Async,
    };
    let unverified = topology.nodes.iter().filter(|node| !node.is_verified());
    let mut leaving = shutdowns::nodes_shutting_down(app, topology);
    if topology.cluster.is_system() {
        // The replicas of Mainstay's own database are marked as fenced while they still run, and
        // then have to leave the leader record in etcd.
        leaving.extend(topology.nodes.iter().filter(|node| node.is_fenced()).map(|n| n.id.clone()));
    }
    Ok(ClusterMembers {
        cluster: topology.cluster.id.clone(),
        nodes,
        replication,
        leaving,
        starts_alone: topology.cluster.is_system(),
        fenced: topology.nodes.iter().filter(|node| node.is_fenced()).filter_map(member).collect(),
        unverified: unverified.map(|node| node.id.clone()).collect(),
    })
}

/// Sends the replication mode to the primary's host, and returns when a running primary has applied
/// it. Operations call it before they let clients in, and after they have shut them out.
pub(crate) async fn send_mode(app: &App, topology: &Topology, access: ClientAccess) -> Result<()> {
    let id = &topology.cluster.id;
    let Ok(primary) = topology.primary() else { return Ok(()) };
    if app.agent.is_single_host()
        || leaders::replication_mode(app, &topology.cluster).await? == ReplicationMode::Async
    {
        return Ok(());
    }
    // The lock keeps the task `leaders`, which may have found the cluster idle, from sending an
    // older mode afterwards.
    let _lock = app.failover.locks.acquire(id).await;
    // That task must send the members again, as its record of what it has sent is now outdated.
    app.failover.last_sent.lock().values_mut().for_each(|sent| _ = sent.members.remove(id));
    let members = build_members(app, topology, &hosts::all(app).await?, access).await?;
    app.agent
        .on(primary.host.as_ref())
        .call(&SetMembers { members, primary: Some(primary.id.clone()) })
        .await
        .map(drop)
}

/// Fails if the engine lacks the mode, or if `strict` is asked for and all nodes are on one host.
pub async fn validate_mode(app: &App, cluster: &Cluster, wanted: ReplicationMode) -> Result<()> {
    let engine = engines::get(app, &cluster.engine).await?;
    if wanted != ReplicationMode::Async && !engine.capabilities.iter().any(|c| c == "synchronous") {
        return Err(Error::invalid(
            "replication",
            format!("{} has only async replication in Mainstay", engine.title),
        ));
    }
    if wanted != ReplicationMode::Async && cluster.has_own_failover() {
        let message = format!("{} has no single primary, so it has no such mode", cluster.name);
        return Err(Error::invalid("replication", message));
    }
    if wanted == ReplicationMode::Strict
        && !leader::spans_hosts(&topology::load(app, &cluster.id).await?.nodes)
    {
        let add = ActionKind::AddNode.on(&cluster.name).with_args("--host HOST");
        return Err(needs_two_hosts_error(format!("add one with {add}")).with_action(add));
    }
    Ok(())
}

/// Fails if the cluster has strict replication, and removing `node` would leave all its nodes on
/// one host.
pub(crate) fn require_strict_mode_survives(topology: &Topology, node: &Node) -> Result<()> {
    let is_strict = topology.cluster.setup.replication == Some(ReplicationMode::Strict)
        && leader::spans_hosts(&topology.nodes);
    if is_strict && !leader::spans_hosts(topology.nodes.iter().filter(|other| other.id != node.id))
    {
        let sync = ActionKind::UseSyncReplication.on(&topology.cluster.name);
        let remedy = format!("{} is the last one, so add another first, or run {sync}", node.name);
        return Err(needs_two_hosts_error(remedy).with_action(sync));
    }
    Ok(())
}

fn needs_two_hosts_error(remedy: String) -> Error {
    Error::conflict(
        ErrorCode::NoReplicaElsewhere,
        format!("strict replication needs a replica on another host than the primary; {remedy}"),
    )
}
