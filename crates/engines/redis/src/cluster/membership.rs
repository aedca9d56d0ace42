//! Adds nodes to a cluster, changes their roles, and removes them.

use super::{BUS_OFFSET, NODES_FILE, peer_with_port, peers, table::Table};
use crate::{
    connect::{Session, admin_session, peer_admin_session},
    restore::{has_aof, wait_for_aof_rewrite},
    role::{self, AOF_DIR},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files::unblocked,
    wait::Wait,
};
use mainstay_engine_support::{data_lost, remove_file};
use mainstay_model::{ActionKind, Error, ErrorCode, node::NodeRole, shard::HashSlots};
use redis::cmd;
use std::{path::PathBuf, time::Duration};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The server abandons a `CLUSTER MEET` that gets no reply, so Mainstay repeats it.
const MEET_ATTEMPTS: u32 = 10;
const MEET_TIMEOUT: Duration = Duration::from_secs(3);
/// The server gives a planned failover 5 s. Primaries refuse their vote for some seconds after the
/// last one.
const FAILOVER_ATTEMPTS: u32 = 4;
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(6500);

fn nodes_file(node: &Node) -> PathBuf {
    node.paths.data.join(AOF_DIR).join(NODES_FILE)
}

/// Fails if the node has slots but no append-only file. It would start as an empty primary, and its
/// replicas would copy that.
pub(crate) async fn require_aof_if_slots_owned(node: &Node) -> Result<()> {
    let Ok(nodes) = unblocked::read_to_string(nodes_file(node)).await else { return Ok(()) };
    let has_slots = Table::parse(&nodes).is_ok_and(|table| !table.myself().slots.is_empty());
    if has_slots && !has_aof(&node.paths.data) {
        Err(data_lost(node, &node.paths.data.join(AOF_DIR)))
    } else {
        Ok(())
    }
}

/// Rewrites the append-only file for cluster mode, which applies the commands of all databases to
/// database 0: an old `FLUSHDB` would erase everything. A rewritten file has no such commands.
pub(super) async fn prepare_conversion(node: &Node) -> Result<()> {
    let mut session = admin_session(node).await?;
    // A rewrite that is running already may include such commands, so wait for its end. Only the
    // result of the new rewrite matters, so a failure of that one is ignored.
    wait_for_aof_rewrite(&mut session, node)
        .await
        .or_else(|e| if e.code == ErrorCode::LogNotWritten { Ok(()) } else { Err(e) })?;
    session.query::<()>("rewriting its append-only file", &cmd("BGREWRITEAOF")).await?;
    wait_for_aof_rewrite(&mut session, node).await?;
    // An earlier conversion that was undone has left this file.
    remove_file(&nodes_file(node)).await
}

/// Assigns the slots to the node. At its first start, the server has claimed the slots of its keys
/// already.
pub(super) async fn assign_slots(node: &Node, slots: &HashSlots) -> Result<()> {
    let mut session = admin_session(node).await?;
    let table = Table::read(&mut session).await?;
    let foreign = table.myself().slots.without(slots);
    let missing = slots.without(&table.myself().slots);
    if !foreign.is_empty() {
        let message = format!(
            "{} has keys of {} slots that belong to other shards",
            node.plan.name,
            foreign.len()
        );
        return Err(Error::failed(ErrorCode::DataPresent, message));
    }
    // Each shard begins with its number as a unique config epoch. The server accepts one only
    // while it has none and knows no other node.
    let may_set_epoch = table.others().is_empty() && table.myself().epoch == 0;
    if may_set_epoch && let Some(shard) = &node.plan.shard {
        session
            .query::<()>(
                "setting its epoch",
                cmd("CLUSTER").arg("SET-CONFIG-EPOCH").arg(shard.number),
            )
            .await?;
    }
    if !missing.is_empty() {
        let bounds: Vec<u16> =
            missing.ranges().iter().flat_map(|range| [*range.start(), *range.end()]).collect();
        session
            .query::<()>("taking its slots", cmd("CLUSTER").arg("ADDSLOTSRANGE").arg(bounds))
            .await?;
    }
    session.query("saving its slots", cmd("CLUSTER").arg("SAVECONFIG")).await
}

/// Sends `CLUSTER MEET` for each peer that the node does not reach yet.
pub(super) async fn meet(node: &Node, session: &mut Session) -> Result<()> {
    let table = Table::read(session).await?;
    let is_known = |peer: &&ClusterPeer| {
        table.others().iter().any(|entry| entry.port == peer.port && entry.is_reachable())
    };
    let meet_command = |peer: &ClusterPeer| {
        cmd("CLUSTER")
            .arg("MEET")
            .arg(peer.address.to_string())
            .arg(peer.port)
            .arg(peer.port.saturating_add(BUS_OFFSET))
            .to_owned()
    };
    session
        .query_each(
            "meeting the other nodes",
            peers(node).iter().filter(|peer| !is_known(peer)).map(meet_command).collect(),
            &[],
        )
        .await
        .map(drop)
}

/// Polls `CLUSTER NODES` until `is_done` accepts it. Returns `false` after the timeout.
async fn wait_for_table(
    session: &mut Session,
    timeout: Duration,
    is_done: impl Fn(&Table) -> bool,
) -> Result<bool> {
    let mut wait = Wait::new(timeout, POLL_INTERVAL);
    while !is_done(&Table::read(session).await?) {
        if !wait.tick().await {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Makes an empty primary a replica of `primary`. Does nothing for any other node.
pub(super) async fn follow(node: &Node, primary: &ClusterPeer) -> Result<()> {
    let mut session = admin_session(node).await?;
    let table = Table::read(&mut session).await?;
    if !table.myself().is_primary() || !table.myself().slots.is_empty() {
        return Ok(());
    }
    let id: String = peer_admin_session(node, primary)
        .await?
        .query("reading its ID", cmd("CLUSTER").arg("MYID"))
        .await?;
    for _ in 0..MEET_ATTEMPTS {
        meet(node, &mut session).await?;
        let knows_primary =
            |table: &Table| table.others().iter().any(|entry| entry.id == id && entry.is_primary());
        if wait_for_table(&mut session, MEET_TIMEOUT, knows_primary).await? {
            return session
                .query("following its primary", cmd("CLUSTER").arg("REPLICATE").arg(&id))
                .await;
        }
    }
    let logs = ActionKind::ShowLogs.on(&node.plan.cluster_name).short();
    let message = format!(
        "{} does not reach {} as a primary on the cluster bus; check {logs} of both",
        node.plan.name, primary.name
    );
    Err(Error::unavailable(ErrorCode::NotJoined, message).with_action(logs))
}

/// Promotes the node with `CLUSTER FAILOVER`. The last resort is `TAKEOVER`, which needs no votes,
/// so only it can give a slot back to a shard that has lost it.
pub(super) async fn take_over(node: &Node, force: bool) -> Result<()> {
    let mut session = admin_session(node).await?;
    // Each element is one attempt, with its option of `CLUSTER FAILOVER`.
    let options: Vec<Option<&str>> = if force {
        vec![Some("FORCE"), Some("TAKEOVER")]
    } else {
        vec![None; FAILOVER_ATTEMPTS as usize]
    };
    for option in options {
        let info = session.info().await?;
        if info.role() == Some(NodeRole::Primary) {
            return Ok(());
        }
        if info.is("master_sync_in_progress", "1") || role::is_writing_first_aof(node, &info) {
            let message = format!(
                "{} is still receiving its data and cannot be promoted; choose another replica or wait",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::ReplicaIncomplete, message));
        }
        session.query::<()>("becoming primary", cmd("CLUSTER").arg("FAILOVER").arg(option)).await?;
        if wait_for_table(&mut session, FAILOVER_TIMEOUT, |table| table.myself().is_primary())
            .await?
        {
            return Ok(());
        }
    }
    let logs = ActionKind::ShowLogs.on(&node.plan.cluster_name).target(&node.plan.name).short();
    let message = format!(
        "{} was not elected: it must catch up within 5 s, and most primaries must run; check {logs}",
        node.plan.name
    );
    Err(Error::failed(ErrorCode::NotPrimary, message).with_action(logs))
}

/// Sends `CLUSTER FORGET` for the `leaving` nodes, and for nodes that were removed or rebuilt
/// earlier.
pub(super) async fn forget(node: &Node, leaving: &[ClusterPeer]) -> Result<()> {
    let mut session = admin_session(node).await?;
    let table = Table::read(&mut session).await?;
    let emptied = table.others().iter().filter(|entry| {
        entry.slots.is_empty() && leaving.iter().any(|peer| peer.port == entry.port)
    });
    let former = table.former_nodes(|port| peer_with_port(node, port).is_some());
    let commands = emptied
        .chain(former)
        .map(|entry| cmd("CLUSTER").arg("FORGET").arg(&entry.id).to_owned())
        .collect();
    // The server replies with `ERR` for a node that it has forgotten already.
    session.query_each("forgetting nodes", commands, &["ERR"]).await.map(drop)
}
