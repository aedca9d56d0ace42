//! Probes an engine for the failover state machine, and performs the actions on it, such as start,
//! promote, follow and fence.

use crate::{
    agent::{Agent, CallContext},
    node::registry::{DesiredRunState, Record, instance_id},
};
use mainstay_coordination::{Engine, EngineAction, EngineObservation, Sign};
use mainstay_drivers::{
    engine::ClusterPeer, progress::Progress, runtime::StopMode, synchronous::ReplicationMonitor,
};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    leader::{ClusterMembers, MemberNode},
    node::{EngineState, NodeRole, WalPosition},
};
use mainstay_rpc::{
    CallStreams,
    verbs::{FenceNode, PromoteReplica, ResumeNode},
};
use std::time::Duration;
use tokio::time::Instant;

/// For work that takes moments if all is well. It must not keep a takeover waiting.
const BRIEF: Duration = Duration::from_secs(3);

/// A session that stays open does not show whether new ones are accepted.
const LOG_IN_AGAIN: Duration = Duration::from_secs(3);

/// Between two looks. An engine that waits for its disk or a lock uses less.
const BUSY_CPU_SECONDS: f64 = 0.1;

/// The session on a primary, and when it was opened.
pub(crate) type Watched = Option<(Box<dyn ReplicationMonitor>, Instant)>;

fn upstream((id, node): (&NodeId, &MemberNode)) -> ClusterPeer {
    ClusterPeer {
        node: id.clone(),
        name: node.name.clone(),
        address: node.address.ip(),
        port: node.address.port(),
    }
}

/// Whether its data is whole and meant to be served.
fn serves(record: &Record) -> bool {
    record.initialised && !record.fenced && record.wanted == DesiredRunState::Running
}

impl Agent {
    pub(crate) async fn look_for_lead(
        &self,
        id: &NodeId,
        members: &ClusterMembers,
        watched: &mut Watched,
    ) -> Result<EngineObservation> {
        let record = self.registry.get(id)?;
        let by_watch = async |watch: &dyn ReplicationMonitor| {
            let (position, confirmed) = brief(watch.flushed_positions()).await?;
            let replicas = members
                .nodes
                .iter()
                .filter_map(|(id, node)| Some((id.clone(), Some(*confirmed.get(&node.name)?))))
                .collect();
            Ok::<_, Error>(EngineObservation {
                engine: Engine::Primary,
                position: Some(position),
                replicas,
            })
        };
        if let Some((watch, opened)) =
            watched.take_if(|(_, opened)| opened.elapsed() < LOG_IN_AGAIN)
        {
            match by_watch(watch.as_ref()).await {
                Ok(look) => {
                    *watched = Some((watch, opened));
                    return Ok(look);
                }
                // It hangs. A session that has ended says nothing yet.
                Err(e) if opened.elapsed() > BRIEF => return Err(e),
                Err(_) => {}
            }
        }
        let seen = self.probe_one(&record.plan).await;
        if let Some((watch, _)) = watched.as_ref().filter(|_| seen.slow) {
            // Logins are slow, so the session stays.
            return by_watch(watch.as_ref()).await;
        }
        watched.take_if(|_| seen.state != EngineState::Unknown);
        let engine = match (seen.state, seen.role) {
            (EngineState::Stopped | EngineState::Crashed, _) => Engine::Down,
            (EngineState::Starting, _) => Engine::Starting,
            (EngineState::Ready, Some(NodeRole::Primary)) => Engine::Primary,
            // One that has stopped applying takes no part. Following the primary anew would clear
            // its error.
            (EngineState::Ready, Some(NodeRole::Replica))
                if serves(&record) && seen.apply_error.is_none() =>
            {
                Engine::Replica { is_connected: seen.link_up == Some(true) }
            }
            _ => Engine::Unknown,
        };
        if let Some(able) = self
            .engine(&record.plan.engine)?
            .capabilities()
            .synchronous
            .filter(|_| engine == Engine::Primary)
        {
            let watch = brief(able.open_monitor(&self.node(&record.plan).await?)).await?;
            return by_watch(watched.insert((watch, Instant::now())).0.as_ref()).await;
        }
        let is_connected = |node: &MemberNode| {
            seen.replicas.contains(&node.name) || seen.replicas.contains(&node.address.to_string())
        };
        let replicas = members
            .nodes
            .iter()
            .filter(|(_, node)| is_connected(node))
            .map(|(id, _)| (id.clone(), None))
            .collect();
        Ok(EngineObservation { engine, position: seen.position, replicas })
    }

    /// `cpu_seconds` is what the engine had used at the last call.
    pub(crate) async fn sign_of(
        &self,
        id: &NodeId,
        asked_at: Instant,
        cpu_seconds: &mut Option<f64>,
    ) -> Sign {
        if self.response_tracker.is_alive(id, asked_at) {
            return Sign::Alive;
        }
        let used = brief(self.config.runtime.usage(&instance_id(id)))
            .await
            .ok()
            .map(|usage| usage.cpu_seconds);
        match std::mem::replace(cpu_seconds, used).zip(used) {
            Some((before, now)) if now - before >= BUSY_CPU_SECONDS => Sign::Busy,
            _ => Sign::Nothing,
        }
    }

    /// All that a replica has, once it has noticed that it is cut off and its position stands
    /// still.
    pub(crate) async fn sealed_position(&self, id: &NodeId) -> Result<WalPosition> {
        let record = self.registry.get(id)?;
        let engine = self.engine(&record.plan.engine)?;
        let if_cut_off = async || {
            let seen = self.probe_one(&record.plan).await;
            let is_replica = serves(&record)
                && seen.state == EngineState::Ready
                && seen.role == Some(NodeRole::Replica);
            seen.position
                .filter(|_| is_replica && seen.link_up != Some(true) && seen.apply_error.is_none())
        };
        brief(async {
            loop {
                let before = if_cut_off().await;
                tokio::time::sleep(Duration::from_millis(40)).await;
                let Some(before) = before else { continue };
                let now = match engine.capabilities().synchronous {
                    Some(able) => {
                        able.confirmed_position(&self.node(&record.plan).await?).await.ok()
                    }
                    None => if_cut_off().await,
                };
                if now.as_ref() == Some(&before) {
                    return Ok(before);
                }
            }
        })
        .await
    }

    pub(crate) async fn kill(&self, id: &NodeId) -> Result<()> {
        self.config.runtime.stop(&instance_id(id), StopMode::Kill).await
    }

    /// With the generation that the node has, so that the control plane's next one is not refused.
    pub(crate) async fn work(
        &self,
        id: &NodeId,
        work: &EngineAction,
        members: &ClusterMembers,
    ) -> Result<u64> {
        let Record { plan, generation, .. } = self.registry.get(id)?;
        let context = CallContext {
            generation,
            progress: Progress::default(),
            streams: CallStreams::pair().0,
        };
        let some = |wanted: &dyn Fn(&NodeId) -> bool| {
            members.nodes.iter().filter(|(id, _)| wanted(id)).map(upstream).collect::<Vec<_>>()
        };
        match work {
            // It goes on starting if this is given up: a replica is ready for failover before it
            // finds a primary.
            EngineAction::Start => {
                _ = brief(self.resume_node(ResumeNode { node: id.clone() }, &context)).await?;
            }
            EngineAction::Fence => {
                _ = self.fence_node(FenceNode { node: id.clone() }, &context).await?;
            }
            EngineAction::Promote => {
                // The replaced primary is among them, as its rewind needs the log from now on.
                let nodes = members.nodes.iter().chain(&members.fenced);
                let replicas = nodes.filter(|(other, _)| *other != id).map(upstream).collect();
                self.promote_replica(PromoteReplica { plan, replicas }, &context).await?;
            }
            EngineAction::Follow(primary) => {
                let primary = some(&|other| other == primary)
                    .pop()
                    .ok_or_else(|| Error::not_found("node", primary.as_str()))?;
                let _lock = brief(self.locks.hold(id.as_str(), &context.progress)).await?;
                let node = self.initialised_node(&plan).await?;
                brief(self.failover_control(&node)?.follow(&node, &primary)).await?;
            }
            EngineAction::WaitFor(nodes) => {
                let replicas = some(&|other| nodes.contains(other));
                let Some(able) = self.engine(&plan.engine)?.capabilities().synchronous else {
                    return Ok(0);
                };
                if replicas.len() != nodes.len() {
                    return Err(Error::conflict(
                        ErrorCode::UnknownNode,
                        "a replica that is to confirm writes is no node of the cluster",
                    ));
                }
                return Ok(able
                    .set_sync_replicas(&self.node(&plan).await?, &replicas)
                    .await?
                    .bytes);
            }
        }
        Ok(0)
    }
}

async fn brief<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(BRIEF, work)
        .await
        .unwrap_or_else(|_| Err(Error::timed_out("the node did not answer in time")))
}
