//! One side of a move of slots: a primary and its replicas.

use super::{move_settings, peer_with_port, peers, table::Table};
use crate::{
    connect::{Session, peer_admin_session},
    info::Info,
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    wait::Wait,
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
/// How long a shard may take to get a new primary. This is longer than several elections.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one node may take to say whether it is that primary.
const CANDIDATE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Primary {
    pub name: String,
    pub id: String,
    /// The slots that the primary had when the move began.
    pub slots: HashSlots,
    pub session: Session,
    /// The server's `run_id`, which changes at each restart.
    run_id: Option<String>,
    /// The sessions with its replicas, by port.
    replicas: HashMap<u16, Session>,
    /// The time that is added to all timeouts while a large key moves.
    extra_time: Duration,
}

impl Primary {
    pub async fn new(name: &str, mut session: Session) -> Result<Primary> {
        let table = Table::read(&mut session).await?;
        if !table.myself().is_primary() {
            return Err(not_primary_error(name));
        }
        let run_id = session.info().await?.text("run_id").map(String::from);
        Ok(Primary {
            name: name.into(),
            id: table.myself().id.clone(),
            slots: table.myself().slots.clone(),
            session,
            run_id,
            replicas: HashMap::new(),
            extra_time: Duration::ZERO,
        })
    }

    /// Whether [`Self::wait_for_replicas`] has found a replica. False before its first call.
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

    /// Waits until the connected replicas have all that the primary has now. `WAIT` would cover
    /// only this session's writes. Fails if the node is no longer a primary. From the first call
    /// on, a replica that is promoted refuses writes.
    pub async fn wait_for_replicas(&mut self, node: &Node) -> Result<()> {
        let info = replication_info(&mut self.session).await?;
        let primary_position = info
            .position()
            .filter(|_| info.role() == Some(NodeRole::Primary))
            .ok_or_else(|| not_primary_error(&self.name))?;
        let connected = info.replicas();
        let stall_timeout = STALL_TIMEOUT + self.extra_time;
        for replica in peers(node)
            .iter()
            .filter(|peer| connected.contains(&format!("{}:{}", peer.address, peer.port)))
        {
            let session = match self.replicas.entry(replica.port) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let mut session = peer_admin_session(node, replica).await?;
                    move_settings::refuse_writes_after_failover(&mut session).await?;
                    new.insert(session)
                }
            };
            session.set_timeout(stall_timeout);
            // Poll the replica until it has caught up. Any change of its lag counts as progress.
            let mut last_behind = None;
            let mut last_progress = Instant::now();
            loop {
                let replica_info = replication_info(session).await?;
                if replica_info.role() == Some(NodeRole::Primary) {
                    return Err(not_primary_error(&self.name));
                }
                match replica_info
                    .position()
                    .and_then(|position| position.bytes_behind(&primary_position))
                {
                    Some(0) => break,
                    behind if behind != last_behind => {
                        last_behind = behind;
                        last_progress = Instant::now();
                    }
                    _ if last_progress.elapsed() > stall_timeout => {
                        return Err(Error::unavailable(
                            ErrorCode::ReplicaBehind,
                            format!("{} does not keep up with {}", replica.name, self.name),
                        ));
                    }
                    // Check that the primary still replies, or the wait would be in vain.
                    _ if !replica_info.is("master_link_status", "up") => {
                        replication_info(&mut self.session).await?;
                        sleep(Duration::from_millis(20)).await;
                    }
                    _ => sleep(Duration::from_millis(1)).await,
                }
            }
        }
        Ok(())
    }

    /// Waits until the shard has a primary, and returns a session with it. Returns `None` if that
    /// is still the same process. `own_peer` is the address of this primary.
    pub async fn wait_for_successor(
        &self,
        node: &Node,
        own_peer: &ClusterPeer,
    ) -> Result<Option<Session>> {
        // Try the replicas first, because a primary that was replaced learns of that only later.
        let mut candidates: Vec<&ClusterPeer> =
            self.replicas.keys().filter_map(|port| peer_with_port(node, *port)).collect();
        candidates.push(own_peer);
        let mut wait = Wait::new(SUCCESSOR_TIMEOUT, Duration::from_millis(50));
        loop {
            for candidate in &candidates {
                if let Ok(Ok(Some((session, info)))) =
                    timeout(CANDIDATE_TIMEOUT, serving_primary(node, candidate)).await
                {
                    return Ok((info.text("run_id") != self.run_id.as_deref()).then_some(session));
                }
            }
            if !wait.tick().await {
                break;
            }
        }
        Err(Error::unavailable(
            ErrorCode::ShardDown,
            format!("its shard had no primary for {} s", SUCCESSOR_TIMEOUT.as_secs()),
        ))
    }
}

/// Returns a session and the `INFO` of the candidate, if it is a primary that serves clients.
async fn serving_primary(node: &Node, candidate: &ClusterPeer) -> Result<Option<(Session, Info)>> {
    let mut session = peer_admin_session(node, candidate).await?;
    let info = session.info().await?;
    let state: String = session.query("reading its state", cmd("CLUSTER").arg("INFO")).await?;
    let serves = info.role() == Some(NodeRole::Primary)
        && info.is("loading", "0")
        && Info::parse(&state).is("cluster_state", "ok");
    Ok(serves.then_some((session, info)))
}

/// Runs `CLUSTER SETSLOT` for each slot. `state` is the rest of the command, such as `NODE id`.
pub(super) async fn set_slots(session: &mut Session, slots: &[u16], state: &[&str]) -> Result<()> {
    let commands = slots
        .iter()
        .map(|slot| cmd("CLUSTER").arg("SETSLOT").arg(slot).arg(state).to_owned())
        .collect();
    session.query_each("changing slots", commands, &[]).await.map(drop)
}

async fn replication_info(session: &mut Session) -> Result<Info> {
    Ok(Info::parse(
        &session.query::<String>("reading its position", cmd("INFO").arg("replication")).await?,
    ))
}

fn not_primary_error(name: &str) -> Error {
    Error::unavailable(
        ErrorCode::NotAPrimary,
        format!("{name} is not the primary of its shard any more"),
    )
}
