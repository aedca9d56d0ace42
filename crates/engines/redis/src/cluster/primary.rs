//! One side of a move of slots: a primary and its replicas.

use super::{move_settings, node_at, others, table::Table};
use crate::{
    connect::{Session, admin_at},
    info::Info,
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
};
use mainstay_model::{Error, ErrorCode, node::NodeRole, shard::HashSlots};
use redis::cmd;
use std::{
    collections::{HashMap, hash_map::Entry},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// How long a server may be silent, and a connected replica may apply nothing, unless a large key
/// moves.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Longer than several elections.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(60);
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Primary {
    pub name: String,
    pub id: String,
    /// When the move began.
    pub slots: HashSlots,
    pub session: Session,
    /// A restart changes it.
    run_id: Option<String>,
    /// By their ports.
    replicas: HashMap<u16, Session>,
    extra_time: Duration,
}

impl Primary {
    pub async fn new(name: &str, mut session: Session) -> Result<Primary> {
        let table = Table::read(&mut session).await?;
        if !table.own().is_primary() {
            return Err(demoted(name));
        }
        let run_id = session.info().await?.text("run_id").map(String::from);
        Ok(Primary {
            name: name.into(),
            id: table.own().id.clone(),
            slots: table.own().slots.clone(),
            session,
            run_id,
            replicas: HashMap::new(),
            extra_time: Duration::ZERO,
        })
    }

    pub fn has_replicas(&self) -> bool {
        !self.replicas.is_empty()
    }

    pub fn extra_time(&self) -> Duration {
        self.extra_time
    }

    pub fn set_extra_time(&mut self, extra: Duration) {
        self.extra_time = extra;
        self.session.set_timeout(STALL_TIMEOUT + extra);
    }

    /// Until the connected replicas have all that the primary has now. `WAIT` knows only of one's
    /// own writes. An error if the node is no primary any more. From the first call on, a replica
    /// that takes over refuses writes.
    pub async fn wait_for_replicas(&mut self, node: &Node) -> Result<()> {
        let info = replication(&mut self.session).await?;
        let wanted = info
            .position()
            .filter(|_| info.role() == Some(NodeRole::Primary))
            .ok_or_else(|| demoted(&self.name))?;
        let connected = info.replicas();
        let stall_timeout = STALL_TIMEOUT + self.extra_time;
        for replica in others(node)
            .iter()
            .filter(|other| connected.contains(&format!("{}:{}", other.address, other.port)))
        {
            let session = match self.replicas.entry(replica.port) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let mut session = admin_at(node, replica).await?;
                    move_settings::refuse_writes_after_failover(&mut session).await?;
                    new.insert(session)
                }
            };
            session.set_timeout(stall_timeout);
            let mut last = None;
            let mut since = Instant::now();
            loop {
                let seen = replication(session).await?;
                if seen.role() == Some(NodeRole::Primary) {
                    return Err(demoted(&self.name));
                }
                match seen.position().and_then(|position| position.bytes_behind(&wanted)) {
                    Some(0) => break,
                    behind if behind != last => (last, since) = (behind, Instant::now()),
                    _ if since.elapsed() > stall_timeout => {
                        return Err(Error::unavailable(
                            ErrorCode::ReplicaBehind,
                            format!("{} does not keep up with {}", replica.name, self.name),
                        ));
                    }
                    // The replica waits in vain if its primary is gone.
                    _ if !seen.is("master_link_status", "up") => {
                        replication(&mut self.session).await?;
                        sleep(Duration::from_millis(20)).await;
                    }
                    _ => sleep(Duration::from_millis(1)).await,
                }
            }
        }
        Ok(())
    }

    /// Waits until the shard has a primary, and returns a session with it. `None` if that is still
    /// the same process, at `own`.
    pub async fn successor(&self, node: &Node, own: &ClusterPeer) -> Result<Option<Session>> {
        // Replicas come first: a primary that was replaced learns of that only later.
        let mut candidates: Vec<&ClusterPeer> =
            self.replicas.keys().filter_map(|port| node_at(node, *port)).collect();
        candidates.push(own);
        let deadline = Instant::now() + SUCCESSOR_TIMEOUT;
        while Instant::now() < deadline {
            for candidate in &candidates {
                if let Ok(Ok(Some((session, info)))) =
                    timeout(LOOK_TIMEOUT, serving_primary(node, candidate)).await
                {
                    return Ok((info.text("run_id") != self.run_id.as_deref()).then_some(session));
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
        Err(Error::unavailable(
            ErrorCode::ShardDown,
            format!("its shard had no primary for {} s", SUCCESSOR_TIMEOUT.as_secs()),
        ))
    }
}

async fn serving_primary(node: &Node, candidate: &ClusterPeer) -> Result<Option<(Session, Info)>> {
    let mut session = admin_at(node, candidate).await?;
    let info = session.info().await?;
    let state: String = session.ask("reading its state", cmd("CLUSTER").arg("INFO")).await?;
    let serves = info.role() == Some(NodeRole::Primary)
        && info.is("loading", "0")
        && Info::parse(&state).is("cluster_state", "ok");
    Ok(serves.then_some((session, info)))
}

pub(super) async fn set_slots(session: &mut Session, slots: &[u16], state: &[&str]) -> Result<()> {
    let commands = slots
        .iter()
        .map(|slot| cmd("CLUSTER").arg("SETSLOT").arg(slot).arg(state).to_owned())
        .collect();
    session.ask_each("changing slots", commands, &[]).await.map(drop)
}

async fn replication(session: &mut Session) -> Result<Info> {
    Ok(Info::parse(
        &session.ask::<String>("reading its position", cmd("INFO").arg("replication")).await?,
    ))
}

fn demoted(name: &str) -> Error {
    Error::unavailable(
        ErrorCode::NotAPrimary,
        format!("{name} is not the primary of its shard any more"),
    )
}
