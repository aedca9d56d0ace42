//! How nodes enter a cluster, change roles in it, and are forgotten.

use super::{BUS_OFFSET, NODES_FILE, node_at, others, table::Table};
use crate::{
    connect::{Session, admin, admin_at},
    restore::{has_log, log_written},
    role::{self, LOG_DIR},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files::unblocked,
};
use mainstay_engine_support::{data_lost, remove_file};
use mainstay_model::{Error, ErrorCode, node::NodeRole, shard::HashSlots};
use redis::cmd;
use std::{path::PathBuf, time::Duration};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A greeting that is not answered is given up by the server, and repeated by us.
const MEET_ATTEMPTS: u32 = 10;
const MEET_TIMEOUT: Duration = Duration::from_secs(3);
/// The server gives a planned failover 5 s. Primaries refuse their vote for some seconds after the
/// last one.
const FAILOVER_ATTEMPTS: u32 = 4;
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(6500);

fn nodes_file(node: &Node) -> PathBuf {
    node.paths.data.join(LOG_DIR).join(NODES_FILE)
}

/// A primary that has its slots but not its log would start empty, and its replicas would copy
/// that.
pub(crate) async fn refuse_without_log(node: &Node) -> Result<()> {
    let Ok(known) = unblocked::read_to_string(nodes_file(node)).await else { return Ok(()) };
    let has_slots = Table::parse(&known).is_ok_and(|table| !table.own().slots.is_empty());
    if has_slots && !has_log(&node.paths.data) {
        Err(data_lost(node, &node.paths.data.join(LOG_DIR)))
    } else {
        Ok(())
    }
}

/// In cluster mode, a log's commands for other databases are applied to database 0: an old
/// `FLUSHDB` would erase everything. A rewritten log has none.
pub(super) async fn prepare_conversion(node: &Node) -> Result<()> {
    let mut session = admin(node).await?;
    // One that runs already has begun too early.
    log_written(&mut session, node)
        .await
        .or_else(|e| if e.code == ErrorCode::LogNotWritten { Ok(()) } else { Err(e) })?;
    session.ask::<()>("rewriting its append-only file", &cmd("BGREWRITEAOF")).await?;
    log_written(&mut session, node).await?;
    // An attempt that was undone has left one.
    remove_file(&nodes_file(node)).await
}

/// At its first start, a server has claimed the slots that it has keys of.
pub(super) async fn claim(node: &Node, slots: &HashSlots) -> Result<()> {
    let mut session = admin(node).await?;
    let table = Table::read(&mut session).await?;
    let foreign = table.own().slots.without(slots);
    let missing = slots.without(&table.own().slots);
    if !foreign.is_empty() {
        let sentence = format!(
            "{} has keys of {} slots that belong to other shards",
            node.plan.name,
            foreign.len()
        );
        return Err(Error::failed(ErrorCode::DataPresent, sentence));
    }
    if let Some(shard) =
        node.plan.shard.as_ref().filter(|_| table.others().is_empty() && table.own().epoch == 0)
    {
        session
            .ask::<()>(
                "setting its epoch",
                cmd("CLUSTER").arg("SET-CONFIG-EPOCH").arg(shard.number),
            )
            .await?;
    }
    if !missing.is_empty() {
        let borders: Vec<u16> =
            missing.ranges().iter().flat_map(|range| [*range.start(), *range.end()]).collect();
        session
            .ask::<()>("taking its slots", cmd("CLUSTER").arg("ADDSLOTSRANGE").arg(borders))
            .await?;
    }
    session.ask("saving its slots", cmd("CLUSTER").arg("SAVECONFIG")).await
}

pub(super) async fn meet(node: &Node, session: &mut Session) -> Result<()> {
    let table = Table::read(session).await?;
    let is_known = |other: &&ClusterPeer| {
        table.others().iter().any(|entry| entry.port == other.port && entry.answers())
    };
    let greeting = |other: &ClusterPeer| {
        cmd("CLUSTER")
            .arg("MEET")
            .arg(other.address.to_string())
            .arg(other.port)
            .arg(other.port.saturating_add(BUS_OFFSET))
            .to_owned()
    };
    session
        .ask_each(
            "meeting the other nodes",
            others(node).iter().filter(|other| !is_known(other)).map(greeting).collect(),
            &[],
        )
        .await
        .map(drop)
}

/// Whether the table shows it within that time.
async fn until(
    session: &mut Session,
    timeout: Duration,
    is_done: impl Fn(&Table) -> bool,
) -> Result<bool> {
    let deadline = Instant::now() + timeout;
    while !is_done(&Table::read(session).await?) {
        if Instant::now() > deadline {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}

pub(super) async fn follow(node: &Node, primary: &ClusterPeer) -> Result<()> {
    let mut session = admin(node).await?;
    let table = Table::read(&mut session).await?;
    if !table.own().is_primary() || !table.own().slots.is_empty() {
        return Ok(());
    }
    let id: String =
        admin_at(node, primary).await?.ask("reading its ID", cmd("CLUSTER").arg("MYID")).await?;
    for _ in 0..MEET_ATTEMPTS {
        meet(node, &mut session).await?;
        if until(&mut session, MEET_TIMEOUT, |table| {
            table.others().iter().any(|entry| entry.id == id && entry.is_primary())
        })
        .await?
        {
            return session
                .ask("following its primary", cmd("CLUSTER").arg("REPLICATE").arg(&id))
                .await;
        }
    }
    let sentence = format!(
        "{} does not reach {} as a primary on the cluster bus; check `node logs` of both",
        node.plan.name, primary.name
    );
    Err(Error::unavailable(ErrorCode::NotJoined, sentence))
}

/// `TAKEOVER` asks no other primary, so only it can give a slot back to a shard that has lost it.
/// It is the last resort.
pub(super) async fn take_over(node: &Node, force: bool) -> Result<()> {
    let mut session = admin(node).await?;
    let ways: Vec<Option<&str>> = if force {
        vec![Some("FORCE"), Some("TAKEOVER")]
    } else {
        vec![None; FAILOVER_ATTEMPTS as usize]
    };
    for way in ways {
        let info = session.info().await?;
        if info.role() == Some(NodeRole::Primary) {
            return Ok(());
        }
        if info.is("master_sync_in_progress", "1") || role::writes_first_log(node, &info) {
            let sentence = format!(
                "{} is still receiving its data and cannot be promoted; choose another replica or wait",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::ReplicaIncomplete, sentence));
        }
        session.ask::<()>("becoming primary", cmd("CLUSTER").arg("FAILOVER").arg(way)).await?;
        if until(&mut session, FAILOVER_TIMEOUT, |table| table.own().is_primary()).await? {
            return Ok(());
        }
    }
    let sentence = format!(
        "{} was not elected: it must catch up within 5 s, and most primaries must run; check `node logs`",
        node.plan.name
    );
    Err(Error::failed(ErrorCode::NotPrimary, sentence))
}

pub(super) async fn forget(node: &Node, leaving: &[ClusterPeer]) -> Result<()> {
    let mut session = admin(node).await?;
    let table = Table::read(&mut session).await?;
    let left = table.others().iter().filter(|entry| {
        entry.slots.is_empty() && leaving.iter().any(|gone| gone.port == entry.port)
    });
    let former = table.former(|port| node_at(node, port).is_some());
    let commands = left
        .chain(former)
        .map(|entry| cmd("CLUSTER").arg("FORGET").arg(&entry.id).to_owned())
        .collect();
    // The error of a node that is forgotten already.
    session.ask_each("forgetting nodes", commands, &["ERR"]).await.map(drop)
}
