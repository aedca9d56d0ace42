//! Holds back a primary if a replica has more than its files. Started, it would serve old data, and
//! its replicas would copy that or stop following. Failover then treats it like a primary that does
//! not start.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::with_heartbeat,
        registry::{DesiredRunState, HeldBackPrimary, Record, instance_id},
    },
};
use async_trait::async_trait;
use futures::future::join_all;
use mainstay_drivers::{
    disk_state::{DataOnDisk, NodeDiskState, ReplicaPositions, WalEnd},
    engine::NodePlan,
    runtime::{InstanceId, RestartGuard},
};
use mainstay_model::{
    Error, ErrorCode, HostId, NodeId, Result,
    node::{NodeRole, WalPosition},
};
use mainstay_rpc::verbs::{GetReplicaPositions, IsFirstHostAlertHandled};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{sleep, timeout};

const HOST_TIMEOUT: Duration = Duration::from_secs(1);
/// A host may have to read a replica's whole log.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// After a power cut, the hosts of the replicas may take longer to boot. They get so long from this
/// agent's start.
const BOOT_GRACE: Duration = Duration::from_secs(20);
/// A replica that started within so many seconds may not have replayed all of its files.
const REPLAY_SECONDS: f64 = 60.0;

enum StartVerdict {
    Start,
    /// No replica that answered has more than the primary's log, but a host is silent.
    Unsure,
    Hold(HeldBackPrimary),
}

#[async_trait]
impl RestartGuard for Agent {
    /// The hold is recorded by the next attempt to start the node, which has the node's lock.
    async fn veto_reason(&self, instance: &InstanceId) -> Option<String> {
        let record = self.registry.find(&NodeId::parse(&instance.0)?).ok()??;
        if let StartVerdict::Hold(held) = self.compare(&record).await {
            return Some(held.reason);
        }
        // Started empty, a node that votes could elect one that lacks acknowledged writes.
        if let Some(loss) = self.data_loss(&record).await {
            return Some(loss.message);
        }
        // Some engines refuse writes only in memory, so they would return as a second primary.
        if record.wanted == DesiredRunState::Stopped {
            return Some("it had stopped taking writes for a promotion".into());
        }
        // The new process may begin another history.
        let forgotten = self.registry.change(&record.plan.id, |record| record.history = None).await;
        forgotten.err().map(|e| e.message)
    }
}

impl Agent {
    /// An error if the node must not be started. Needs its lock.
    pub(crate) async fn hold_back(&self, id: &NodeId, context: &CallContext) -> Result<()> {
        let record = self.registry.get(id)?;
        // An operation has given such a node other data on purpose.
        let has_new_data = record.wanted == DesiredRunState::Stopped
            && record.stop.is_none()
            && record.held_back.is_none();
        if has_new_data || self.is_running(id).await? {
            return Ok(());
        }
        let held = loop {
            match with_heartbeat(
                &context.progress,
                "comparing the primary with its replicas",
                self.compare(&record),
            )
            .await
            {
                StartVerdict::Hold(held) => break Some(held),
                StartVerdict::Unsure if record.held_back.is_some() => {
                    break record.held_back.clone();
                }
                StartVerdict::Unsure
                    if !ended_cleanly(&record) && self.started_at.elapsed() < BOOT_GRACE =>
                {
                    sleep(HOST_TIMEOUT / 2).await
                }
                StartVerdict::Start | StartVerdict::Unsure => break None,
            }
        };
        self.registry.change(id, |record| record.held_back.clone_from(&held)).await?;
        held.map_or(Ok(()), |held| {
            Err(Error::conflict(
                ErrorCode::HeldBack,
                format!("{} is {}", record.plan.name, held.reason),
            ))
        })
    }

    async fn compare(&self, record: &Record) -> StartVerdict {
        let plan = &record.plan;
        let failover =
            self.engine(&plan.engine).ok().and_then(|engine| engine.capabilities().failover);
        let hosts = self.other_hosts(plan);
        let is_alone = hosts.is_empty() && self.registry.ids_of(&plan.cluster).len() == 1;
        let Some(failover) =
            failover.filter(|_| record.initialised && plan.peers.is_none() && !is_alone)
        else {
            return StartVerdict::Start;
        };
        let Some(NodeDiskState { role: NodeRole::Primary, data }) = self.stored(plan).await else {
            return StartVerdict::Start;
        };
        let with_stopped = record.held_back.is_some();
        let stopped_by = record.stop.map(|stop| stop.generation);
        let ask = GetReplicaPositions {
            cluster: plan.cluster.clone(),
            primary: plan.id.clone(),
            with_stopped,
            stopped_by,
        };
        let (own, others) = tokio::join!(
            self.replicas_here(&ask),
            join_all(hosts.iter().map(|host| self.replicas_on(host, &ask)))
        );
        let is_silent = others.iter().any(Option::is_none);
        let mut replicas: Vec<ReplicaPositions> =
            own.into_iter().chain(others.into_iter().flatten().flatten()).collect();
        if ended_cleanly(record) && data != DataOnDisk::Nothing {
            // A running replica has also received what a server sends as it shuts down, which is in
            // no file.
            replicas.retain(|replica| replica.running.is_none());
        }
        if let Some(history) = record.history.as_ref().filter(|_| data == DataOnDisk::Snapshot) {
            // A replica of an earlier process has nothing that was written since, however new its
            // data looks.
            replicas.retain(|replica| {
                replica.running.as_ref().is_none_or(|position| position.history == *history)
            });
        }
        let has_crashed_before_stop = record.stop.is_some_and(|stop| !stop.was_running);
        let best = best_copies(
            &data,
            &replicas,
            with_stopped || has_crashed_before_stop,
            |end, replica| failover.missing_bytes(end, replica),
        );
        match best.first() {
            Some(first) => StartVerdict::Hold(HeldBackPrimary {
                replicas: best.iter().map(|replica| replica.node.clone()).collect(),
                reason: format!("held back, as the replica {} has writes that its files lack", first.name),
            }),
            None if is_silent && is_incomplete(record, &data) => StartVerdict::Hold(HeldBackPrimary {
                replicas: vec![],
                reason: "held back, as its files lack recent writes that a replica on a host that does not answer may have".into(),
            }),
            None if is_silent => StartVerdict::Unsure,
            None => StartVerdict::Start,
        }
    }

    /// Files that cannot be read are left to the engine, which does not start from them.
    async fn stored(&self, plan: &NodePlan) -> Option<NodeDiskState> {
        let failover = self.engine(&plan.engine).ok()?.capabilities().failover?;
        let stored = async { failover.read_disk_state(&self.node(plan).await?).await }.await;
        stored
            .inspect_err(|e| {
                tracing::warn!(
                    inside = e.internal_detail,
                    "the log of {} could not be read: {e}",
                    plan.name
                )
            })
            .ok()?
    }

    fn other_hosts(&self, plan: &NodePlan) -> BTreeSet<HostId> {
        let members = self
            .failover
            .leadership(&plan.cluster)
            .into_iter()
            .flat_map(|shared| shared.members.nodes.into_values());
        let own = self.failover.setup.lock().own.clone();
        let hosts = members.map(|member| member.host).chain(plan.remote_nodes.values().cloned());
        hosts.filter(|host| own.as_ref().is_some_and(|own| own != host)).collect()
    }

    /// `None` if the host is silent, cannot read its replicas, or is too old for the question.
    async fn replicas_on(
        &self,
        host: &HostId,
        ask: &GetReplicaPositions,
    ) -> Option<Vec<ReplicaPositions>> {
        let Some(peer) = self.dial_peer(host) else { return Some(vec![]) };
        timeout(HOST_TIMEOUT, peer.call(&IsFirstHostAlertHandled {})).await.ok()?.ok()?;
        timeout(READ_TIMEOUT, peer.call(ask)).await.ok()?.ok()
    }

    pub(crate) async fn get_replica_positions(
        &self,
        verb: GetReplicaPositions,
        _: &CallContext,
    ) -> Result<Vec<ReplicaPositions>> {
        Ok(self.replicas_here(&verb).await)
    }

    async fn replicas_here(&self, ask: &GetReplicaPositions) -> Vec<ReplicaPositions> {
        let others = self.registry.ids_of(&ask.cluster).into_iter().filter(|id| *id != ask.primary);
        let stopped_with_primary = |record: &Record| {
            record.stop.is_some_and(|stop| Some(stop.generation) == ask.stopped_by)
        };
        let is_current = |record: &Record| {
            ask.with_stopped
                || record.wanted == DesiredRunState::Running
                || stopped_with_primary(record)
        };
        let counts = |record: &Record| record.initialised && !record.fenced && is_current(record);
        let records: Vec<Record> =
            others.filter_map(|id| self.registry.get(&id).ok()).filter(counts).collect();
        join_all(records.iter().map(|record| self.replica_data(&record.plan)))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// `None` if the node is no replica, or has no data.
    async fn replica_data(&self, plan: &NodePlan) -> Option<ReplicaPositions> {
        let seen = self.probe_one(plan).await;
        if seen.role == Some(NodeRole::Primary) {
            return None;
        }
        let running = seen.position.clone().filter(|_| seen.is_serving());
        let started_at = self
            .config
            .runtime
            .inspect(&instance_id(&plan.id))
            .await
            .ok()
            .and_then(|instance| instance.started_at);
        let has_replayed = running.is_some()
            && started_at.is_some_and(|at| seen.at.seconds_since(at) > REPLAY_SECONDS);
        let compares_files = self
            .engine(&plan.engine)
            .ok()?
            .capabilities()
            .failover
            .is_some_and(|failover| failover.compares_files());
        let files = if has_replayed && !compares_files {
            None
        } else {
            self.stored(plan).await.filter(|stored| stored.role == NodeRole::Replica)
        };
        let stored = match files.map(|files| files.data) {
            Some(DataOnDisk::Wal(end)) => Some(end.position),
            Some(DataOnDisk::Nothing) | None if running.is_none() => return None,
            _ => None,
        };
        let running =
            running.map(|position| stored.clone().filter(|_| compares_files).unwrap_or(position));
        Some(ReplicaPositions { node: plan.id.clone(), name: plan.name.clone(), running, stored })
    }
}

/// Whether the files of a primary are known to lack writes. Its replicas would delete theirs as
/// soon as they follow it again.
fn is_incomplete(record: &Record, data: &DataOnDisk) -> bool {
    match data {
        DataOnDisk::Nothing => true,
        DataOnDisk::Snapshot => !ended_cleanly(record),
        DataOnDisk::Wal(_) => false,
    }
}

fn ended_cleanly(record: &Record) -> bool {
    record.held_back.is_none() && record.stop.is_some_and(|stop| stop.was_running)
}

/// Of the replicas that have more than the primary, those with the most. `lacks` is the engine's
/// comparison.
fn best_copies<'a>(
    primary: &DataOnDisk,
    replicas: &'a [ReplicaPositions],
    replicas_ran_longer: bool,
    lacks: impl Fn(&WalEnd, &WalPosition) -> u64,
) -> Vec<&'a ReplicaPositions> {
    let lead = |replica: &ReplicaPositions| {
        let positions = replica.running.iter().chain(&replica.stored);
        match primary {
            DataOnDisk::Wal(end) => {
                positions.map(|position| lacks(end, position)).max().filter(|ahead| *ahead > 0)
            }
            // After a boot, a replica has only a snapshot too.
            DataOnDisk::Snapshot if replica.running.is_none() && !replicas_ran_longer => None,
            DataOnDisk::Snapshot | DataOnDisk::Nothing => {
                Some(positions.map(|position| position.bytes).max().unwrap_or(0))
            }
        }
    };
    let most = replicas.iter().filter_map(lead).max();
    replicas.iter().filter(|replica| most.is_some() && lead(replica) == most).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replicas_with_the_most_are_named_if_they_have_more() {
        let at = |bytes| WalPosition::from_bytes("h", "", bytes);
        let replica = |name: &str, running: Option<u64>, stored: Option<u64>| ReplicaPositions {
            node: NodeId::new(),
            name: name.into(),
            running: running.map(at),
            stored: stored.map(at),
        };
        let log = DataOnDisk::Wal(WalEnd::new(at(100)));
        let cases = [
            (&log, vec![], false, ""),
            (&log, vec![replica("a", Some(100), None), replica("b", None, Some(90))], false, ""),
            (
                &log,
                vec![replica("a", Some(101), None), replica("b", Some(50), Some(120))],
                false,
                "b",
            ),
            (&log, vec![replica("a", Some(120), None), replica("b", None, Some(120))], false, "ab"),
            (&DataOnDisk::Nothing, vec![replica("a", None, None)], false, "a"),
            (&DataOnDisk::Snapshot, vec![replica("a", None, None)], false, ""),
            (&DataOnDisk::Snapshot, vec![replica("a", None, None)], true, "a"),
            (
                &DataOnDisk::Snapshot,
                vec![replica("a", None, None), replica("b", Some(0), None)],
                false,
                "b",
            ),
        ];
        for (primary, replicas, ran_longer, expected) in cases {
            let names: String = best_copies(primary, &replicas, ran_longer, WalEnd::missing_bytes)
                .iter()
                .map(|best| best.name.as_str())
                .collect();
            assert_eq!(names, expected, "{primary:?} and {replicas:?}");
        }
    }
}
