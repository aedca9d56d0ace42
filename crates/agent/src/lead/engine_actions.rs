//! Probes an engine for the failover state machine, and performs the machine's actions on it, such
//! as start, promote, follow and fence.
//!
//! Replicas of MySQL and MariaDB acknowledge writes only with a grant, a permission from the
//! primary's agent. The module `grants` polls them for their positions.

use crate::{
    agent::{Agent, CallContext},
    lead::state::FailoverNode,
    node::registry::{DesiredRunState, Record, instance_id},
};
use mainstay_coordination::{Engine, EngineAction, EngineObservation, LifeSign};
use mainstay_drivers::{
    engine::ClusterPeer, progress::Progress, runtime::StopMode, synchronous::ReplicationMonitor,
};
use mainstay_gateway::boot_time;
use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    leader::{ClusterMembers, ElectionReply, MemberNode, ReplicationMode},
    node::{EngineState, NodeRole, WalPosition},
};
use mainstay_rpc::{
    CallStreams,
    verbs::{FenceNode, PromoteReplica, ResumeNode},
};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::Instant;

/// The time limit for work that normally takes moments, so that it does not keep a takeover
/// waiting.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long one session is used, as a session that stays open does not show whether new ones are
/// accepted.
const SESSION_LIFETIME: Duration = Duration::from_secs(3);

/// An engine that uses this much CPU time between two probes is busy. One that waits for its disk
/// or a lock uses less.
const BUSY_CPU_SECONDS: f64 = 0.1;

/// The session on a primary, and when it was opened.
pub(crate) type MonitorSession = Option<(Arc<dyn ReplicationMonitor>, Instant)>;

fn to_peer((id, node): (&NodeId, &MemberNode)) -> ClusterPeer {
    ClusterPeer {
        node: id.clone(),
        name: node.name.clone(),
        address: node.address.ip(),
        port: node.address.port(),
    }
}

/// Whether the node's data is complete and meant to be served.
pub(super) fn should_serve(record: &Record) -> bool {
    record.initialised && !record.fenced && record.wanted == DesiredRunState::Running
}

/// Observes a primary through its open session. For replicas that need grants, the positions come
/// from the last polls.
async fn observe_primary(
    failover_node: &FailoverNode,
    members: &ClusterMembers,
    monitor: &dyn ReplicationMonitor,
) -> Result<EngineObservation> {
    let asked_at = boot_time();
    let (position, confirmed) = monitor.flushed_positions().await?;
    let mut replicas = failover_node.received_positions();
    let by_name =
        |(id, node): (&NodeId, &MemberNode)| Some((id.clone(), Some(*confirmed.get(&node.name)?)));
    replicas.extend(members.nodes.iter().filter_map(by_name));
    let state = monitor.ack_state().await?;
    // A replica does not acknowledge what it had before it connected. Writes that wait for that are
    // released here.
    let received = failover_node.acknowledged_position();
    if let Some(received) = received.filter(|received| *received >= position.bytes) {
        monitor.release_writes(received).await?;
    }
    let acknowledgers = state.map(|state| failover_node.judge_acknowledgers(state, asked_at));
    Ok(EngineObservation {
        engine: Engine::Primary,
        position: Some(position),
        replicas,
        acknowledgers: acknowledgers.unwrap_or_default(),
    })
}

impl Agent {
    /// Observes the node's engine. A primary with synchronous replication is read through
    /// `session`, which is opened and renewed here.
    pub(crate) async fn observe_for_failover(
        &self,
        failover_node: &FailoverNode,
        members: &ClusterMembers,
        session: &mut MonitorSession,
    ) -> Result<EngineObservation> {
        let record = self.registry.get(&failover_node.id)?;
        let observe_through = async |monitor: &dyn ReplicationMonitor| {
            with_timeout(observe_primary(failover_node, members, monitor)).await
        };
        // An engine with grants learns its replicas' positions only from polls, so its session is
        // of no use while no grants are needed.
        let is_monitored = self.ack_grants(&record.plan.engine).is_none()
            || failover_node.machine.lock().needs_grants(members);
        if !is_monitored {
            *session = None;
        }
        // A recent session is used without a probe. An older one stays in `session` for now.
        if let Some((monitor, opened_at)) =
            session.take_if(|(_, opened_at)| opened_at.elapsed() < SESSION_LIFETIME)
        {
            match observe_through(monitor.as_ref()).await {
                Ok(observation) => {
                    *session = Some((monitor, opened_at));
                    return Ok(observation);
                }
                // The server hangs. An error that came sooner only means that the session has
                // ended.
                Err(e) if opened_at.elapsed() > ENGINE_TIMEOUT => return Err(e),
                Err(_) => {}
            }
        }
        // Otherwise a probe, which is a new login, finds the engine's state.
        let probed = self.probe_node(&record.plan).await;
        if let Some((monitor, _)) = session.as_ref() {
            // In `sync` mode, a write that blocks logins ends as soon as the primary goes on alone.
            let is_waiting = probed.state == EngineState::Unknown
                && self.replication_mode(&record) == Some(ReplicationMode::Sync)
                && with_timeout(monitor.may_block_logins()).await.unwrap_or(false);
            if probed.slow || is_waiting {
                // Logins are slow, so the session stays.
                return observe_through(monitor.as_ref()).await;
            }
        }
        if probed.state != EngineState::Unknown {
            *session = None;
        }
        let engine = match (probed.state, probed.role) {
            (EngineState::Stopped | EngineState::Crashed, _) => Engine::Down,
            (EngineState::Starting, _) => Engine::Starting,
            (EngineState::Ready, Some(NodeRole::Primary)) => Engine::Primary,
            // A replica that has stopped applying WAL takes no part. Following the primary again
            // would clear its error.
            (EngineState::Ready, Some(NodeRole::Replica))
                if should_serve(&record) && probed.apply_error.is_none() =>
            {
                Engine::Replica { is_connected: probed.link_up == Some(true) }
            }
            _ => Engine::Unknown,
        };
        if let Some(synchronous) = self.engine(&record.plan.engine)?.capabilities().synchronous
            && engine == Engine::Primary
            && is_monitored
        {
            let monitor =
                with_timeout(synchronous.open_monitor(&self.node(&record.plan).await?)).await?;
            let (monitor, _) = &*session.insert((monitor.into(), Instant::now()));
            *failover_node.monitor.lock() = Some(Arc::downgrade(monitor));
            return observe_through(monitor.as_ref()).await;
        }
        // Without a session, the positions of the replicas are unknown. An engine lists its
        // replicas by name or by address.
        let is_connected = |node: &MemberNode| {
            probed.replicas.contains(&node.name)
                || probed.replicas.contains(&node.address.to_string())
        };
        let replicas = members
            .nodes
            .iter()
            .filter(|(_, node)| is_connected(node))
            .map(|(id, _)| (id.clone(), None))
            .collect();
        let position = probed.position;
        Ok(EngineObservation { engine, position, replicas, ..EngineObservation::default() })
    }

    /// Checks whether an engine that did not answer a probe is alive, busy or neither.
    /// `cpu_seconds` is what the engine had used at the last call.
    pub(crate) async fn detect_sign_of_life(
        &self,
        id: &NodeId,
        probed_at: Instant,
        cpu_seconds: &mut Option<f64>,
    ) -> LifeSign {
        if self.response_tracker.is_alive(id, probed_at) {
            return LifeSign::Alive;
        }
        let used = with_timeout(self.config.runtime.usage(&instance_id(id)))
            .await
            .ok()
            .map(|usage| usage.cpu_seconds);
        match std::mem::replace(cpu_seconds, used).zip(used) {
            Some((before, now)) if now - before >= BUSY_CPU_SECONDS => LifeSign::Busy,
            _ => LifeSign::Nothing,
        }
    }

    /// Returns the old primary's answer in an election. Without its data it must not get the role
    /// back, as no replica could take over afterwards. It gives no answer while its whole directory
    /// is missing, because that volume may be mounted again.
    pub(crate) async fn reply_as_old_primary(&self, id: &NodeId) -> Result<Option<ElectionReply>> {
        let record = self.registry.get(id)?;
        if self.detect_data_loss(&record).await.is_none() {
            return Ok(Some(ElectionReply::Primary));
        }
        let is_mounted = self.volumes.verified_root(&record.plan).is_ok();
        Ok(is_mounted.then_some(ElectionReply::PrimaryWithoutData))
    }

    /// Returns the answer of a replica that is cut off from the old primary.
    pub(crate) async fn reply_as_replica(&self, id: &NodeId) -> Result<ElectionReply> {
        let record = self.registry.get(id)?;
        if let Some(grants) = self.ack_grants(&record.plan.engine)
            && should_serve(&record)
            && !self.is_async(&record)
            && let Some(position) =
                with_timeout(grants.position_after_restart(&self.node(&record.plan).await?)).await?
        {
            return Ok(ElectionReply::RestartedReplica(position));
        }
        self.wait_for_final_position(id).await.map(ElectionReply::Replica)
    }

    /// Returns the mode in the leader key of the node's cluster.
    fn replication_mode(&self, record: &Record) -> Option<ReplicationMode> {
        Some(self.failover.leadership(&record.plan.cluster)?.seen?.record.replication)
    }

    fn is_async(&self, record: &Record) -> bool {
        self.replication_mode(record) == Some(ReplicationMode::Async)
    }

    /// Returns the final position of a replica, once it has noticed that it is cut off and its
    /// position no longer changes.
    async fn wait_for_final_position(&self, id: &NodeId) -> Result<WalPosition> {
        let record = self.registry.get(id)?;
        let engine = self.engine(&record.plan.engine)?;
        let position_if_cut_off = async || {
            let probed = self.probe_node(&record.plan).await;
            let is_replica = should_serve(&record)
                && probed.state == EngineState::Ready
                && probed.role == Some(NodeRole::Replica);
            probed.position.filter(|_| {
                is_replica && probed.link_up != Some(true) && probed.apply_error.is_none()
            })
        };
        // In `async` mode, a replica that needs grants does not know what it has confirmed.
        let is_async = self.is_async(&record);
        let synchronous = engine.capabilities().synchronous;
        let synchronous = synchronous.filter(|engine| !is_async || engine.grants().is_none());
        let node = self.node(&record.plan).await?;
        let read_position = async || {
            let probed = position_if_cut_off().await?;
            match synchronous {
                Some(synchronous) => synchronous.confirmed_position(&node).await.ok(),
                None => Some(probed),
            }
        };
        with_timeout(async {
            loop {
                // The position is final if two readings, a moment apart, are equal.
                let before = read_position().await;
                tokio::time::sleep(Duration::from_millis(40)).await;
                let Some(before) = before else { continue };
                let now = match synchronous {
                    Some(synchronous) => synchronous.confirmed_position(&node).await.ok(),
                    None => position_if_cut_off().await,
                };
                if now.as_ref() == Some(&before) {
                    return Ok(before);
                }
            }
        })
        .await
    }

    pub(crate) async fn kill_node(&self, id: &NodeId) -> Result<()> {
        self.config.runtime.stop(&instance_id(id), StopMode::Kill).await
    }

    /// Performs an action with the node's current generation, so that the control plane's next
    /// generation is not refused. Returns the WAL position for `WaitFor`, and 0 for other actions.
    pub(crate) async fn perform_engine_action(
        &self,
        id: &NodeId,
        action: &EngineAction,
        members: &ClusterMembers,
    ) -> Result<u64> {
        let Record { plan, generation, .. } = self.registry.get(id)?;
        let context = CallContext {
            generation,
            progress: Progress::default(),
            streams: CallStreams::pair().0,
        };
        let peers_where = |is_wanted: &dyn Fn(&NodeId) -> bool| {
            members.nodes.iter().filter(|(id, _)| is_wanted(id)).map(to_peer).collect::<Vec<_>>()
        };
        match action {
            // The node keeps starting after the timeout: a replica is ready for failover before it
            // finds a primary.
            EngineAction::Start => {
                _ = with_timeout(self.resume_node(ResumeNode { node: id.clone() }, &context))
                    .await?;
            }
            EngineAction::Fence => {
                _ = self.fence_node(FenceNode { node: id.clone() }, &context).await?;
            }
            EngineAction::ApplyReceived => {
                if let Some(grants) = self.ack_grants(&plan.engine) {
                    with_timeout(grants.apply_received(&self.node(&plan).await?)).await?;
                }
            }
            EngineAction::Promote => {
                // The replicas include the replaced primary, as its rewind needs the WAL from now
                // on.
                let nodes = members.nodes.iter().chain(&members.fenced);
                let replicas = nodes.filter(|(other, _)| *other != id).map(to_peer).collect();
                self.promote_replica(PromoteReplica { plan, replicas }, &context).await?;
            }
            EngineAction::Follow(primary) => {
                let primary = peers_where(&|other| other == primary)
                    .pop()
                    .ok_or_else(|| Error::not_found("node", primary.as_str()))?;
                let _lock =
                    with_timeout(self.locks.acquire(id.as_str(), &context.progress)).await?;
                let node = self.initialised_node(&plan).await?;
                with_timeout(self.failover_control(&node)?.follow(&node, &primary)).await?;
            }
            EngineAction::WaitFor(nodes) => {
                let replicas = peers_where(&|other| nodes.contains(other));
                let Some(synchronous) = self.engine(&plan.engine)?.capabilities().synchronous
                else {
                    return Ok(0);
                };
                if replicas.len() != nodes.len() {
                    return Err(Error::conflict(
                        ErrorCode::UnknownNode,
                        "a replica that is to confirm writes is no node of the cluster",
                    ));
                }
                let monitor = self
                    .failover
                    .node(id)
                    .and_then(|node| node.monitor.lock().as_ref().and_then(Weak::upgrade));
                if let Some(monitor) = monitor.filter(|_| replicas.is_empty()) {
                    monitor.unblock_logins().await?;
                }
                return Ok(synchronous
                    .set_sync_replicas(&self.node(&plan).await?, &replicas)
                    .await?
                    .bytes);
            }
        }
        Ok(0)
    }
}

pub(super) async fn with_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(ENGINE_TIMEOUT, work)
        .await
        .unwrap_or_else(|_| Err(Error::timed_out("the node did not answer in time")))
}
