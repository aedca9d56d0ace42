//! Holds back the start of a primary if a replica has writes that the primary's files lack. Such a
//! primary would serve old data, and its replicas would copy that or stop following. Failover
//! treats it like a primary that does not start.
//!
//! A history identifies one line of WAL, such as a timeline or a replication ID. Only positions of
//! the same history can be compared. `DataOnDisk::Snapshot` means files without a log of later
//! writes, such as an RDB file. A record's `stop` is set if the node was stopped on purpose.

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
/// The time limit for a host's answer, which may need a replica's whole WAL to be read.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How long after this agent's start it waits for silent hosts. After a power cut, the hosts of the
/// replicas may take longer to boot.
const BOOT_GRACE: Duration = Duration::from_secs(20);
/// A replica that started within this many seconds may not have replayed all of its files.
const REPLAY_SECONDS: f64 = 60.0;

/// The result of comparing a primary's files with its replicas.
enum StartVerdict {
    Start,
    /// No replica that answered is ahead of the primary, but a host is silent.
    Unsure,
    Hold(HeldBackPrimary),
}

#[async_trait]
impl RestartGuard for Agent {
    /// Returns why a crashed node must not be restarted. A hold is recorded by the next attempt to
    /// start the node, which has the node's lock.
    async fn veto_reason(&self, instance: &InstanceId) -> Option<String> {
        let record = self.registry.find(&NodeId::parse(&instance.0)?).ok()??;
        if let StartVerdict::Hold(hold) = self.compare_with_replicas(&record).await {
            return Some(hold.reason);
        }
        // A voting node that starts empty could elect a node that lacks acknowledged writes.
        if let Some(loss) = self.detect_data_loss(&record).await {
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
    /// Fails if the node must be held back, and records the hold. The caller has the node's lock.
    pub(crate) async fn require_not_held_back(
        &self,
        id: &NodeId,
        context: &CallContext,
    ) -> Result<()> {
        let record = self.registry.get(id)?;
        // A stopped node without a recorded stop or hold was given other data on purpose, for
        // example by a restore.
        let has_new_data = record.wanted == DesiredRunState::Stopped
            && record.stop.is_none()
            && record.held_back.is_none();
        if has_new_data || self.is_running(id).await? {
            return Ok(());
        }
        // While a host is silent, an earlier hold stays. Without one, a primary that did not end
        // cleanly waits for that host during the grace period, and then starts.
        let hold = loop {
            match with_heartbeat(
                &context.progress,
                "comparing the primary with its replicas",
                self.compare_with_replicas(&record),
            )
            .await
            {
                StartVerdict::Hold(hold) => break Some(hold),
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
        self.registry.change(id, |record| record.held_back.clone_from(&hold)).await?;
        hold.map_or(Ok(()), |hold| {
            Err(Error::conflict(
                ErrorCode::HeldBack,
                format!("{} is {}", record.plan.name, hold.reason),
            ))
        })
    }

    /// Compares the node's files with its replicas on all hosts. A node that is not a primary, or
    /// that cannot have replicas, may always start.
    async fn compare_with_replicas(&self, record: &Record) -> StartVerdict {
        let plan = &record.plan;
        let failover =
            self.engine(&plan.engine).ok().and_then(|engine| engine.capabilities().failover);
        let hosts = self.other_hosts(plan);
        let is_alone = hosts.is_empty() && self.registry.ids_of(&plan.cluster).len() == 1;
        let may_have_replicas = record.initialised && plan.peers.is_none() && !is_alone;
        let (Some(failover), true) = (failover, may_have_replicas) else {
            return StartVerdict::Start;
        };
        let Some(NodeDiskState { role: NodeRole::Primary, data }) =
            self.read_disk_state(plan).await
        else {
            return StartVerdict::Start;
        };
        // Stopped replicas count too once the primary is held back, so that stopping a replica does
        // not lift the hold.
        let with_stopped = record.held_back.is_some();
        let stopped_by = record.stop.map(|stop| stop.generation);
        let request = GetReplicaPositions {
            cluster: plan.cluster.clone(),
            primary: plan.id.clone(),
            with_stopped,
            stopped_by,
        };
        let (local, remote) = tokio::join!(
            self.local_replicas(&request),
            join_all(hosts.iter().map(|host| self.remote_replicas(host, &request)))
        );
        let has_silent_host = remote.iter().any(Option::is_none);
        let mut replicas: Vec<ReplicaPositions> =
            local.into_iter().chain(remote.into_iter().flatten().flatten()).collect();
        if ended_cleanly(record) && data != DataOnDisk::Nothing {
            // A running replica has also received what a server sends as it shuts down, which is in
            // no file.
            replicas.retain(|replica| replica.running.is_none());
        }
        if data == DataOnDisk::Snapshot
            && let Some(history) = &record.history
        {
            // A replica of an earlier process has nothing that was written since, however new its
            // data looks.
            replicas.retain(|replica| {
                replica.running.as_ref().is_none_or(|position| position.history == *history)
            });
        }
        let has_crashed_before_stop = record.stop.is_some_and(|stop| !stop.was_running);
        let replicas_ran_longer = with_stopped || has_crashed_before_stop;
        let ahead = furthest_ahead(&data, &replicas, replicas_ran_longer, |end, replica| {
            failover.missing_bytes(end, replica)
        });
        match ahead.first() {
            Some(first) => StartVerdict::Hold(HeldBackPrimary {
                replicas: ahead.iter().map(|replica| replica.node.clone()).collect(),
                reason: format!("held back, as the replica {} has writes that its files lack", first.name),
            }),
            None if has_silent_host && is_known_to_lack_writes(record, &data) => StartVerdict::Hold(HeldBackPrimary {
                replicas: vec![],
                reason: "held back, as its files lack recent writes that a replica on a host that does not answer may have".into(),
            }),
            None if has_silent_host => StartVerdict::Unsure,
            None => StartVerdict::Start,
        }
    }

    /// Returns `None` for files that cannot be read. The engine does not start from those anyway.
    async fn read_disk_state(&self, plan: &NodePlan) -> Option<NodeDiskState> {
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

    /// Returns the other hosts that have nodes of the cluster. It is empty while this host has no
    /// ID.
    fn other_hosts(&self, plan: &NodePlan) -> BTreeSet<HostId> {
        let members = self
            .failover
            .leadership(&plan.cluster)
            .into_iter()
            .flat_map(|leadership| leadership.members.nodes.into_values());
        let own_host = self.failover.setup.lock().own.clone();
        let hosts = members.map(|member| member.host).chain(plan.remote_nodes.values().cloned());
        hosts.filter(|host| own_host.as_ref().is_some_and(|own_host| own_host != host)).collect()
    }

    /// Asks a host for its replicas. Returns `None` if the host is silent, cannot read its
    /// replicas, or is too old for the verb.
    async fn remote_replicas(
        &self,
        host: &HostId,
        request: &GetReplicaPositions,
    ) -> Option<Vec<ReplicaPositions>> {
        let Some(peer) = self.dial_peer(host) else { return Some(vec![]) };
        // This cheap call serves as a ping, so that a silent host does not cost the long timeout.
        timeout(HOST_TIMEOUT, peer.call(&IsFirstHostAlertHandled {})).await.ok()?.ok()?;
        timeout(READ_TIMEOUT, peer.call(request)).await.ok()?.ok()
    }

    pub(crate) async fn get_replica_positions(
        &self,
        verb: GetReplicaPositions,
        _: &CallContext,
    ) -> Result<Vec<ReplicaPositions>> {
        Ok(self.local_replicas(&verb).await)
    }

    /// Returns the positions of the cluster's replicas on this host. A stopped one counts only if
    /// the request asks for it, or if it was stopped together with the primary.
    async fn local_replicas(&self, request: &GetReplicaPositions) -> Vec<ReplicaPositions> {
        let others =
            self.registry.ids_of(&request.cluster).into_iter().filter(|id| *id != request.primary);
        let stopped_with_primary = |record: &Record| {
            record.stop.is_some_and(|stop| Some(stop.generation) == request.stopped_by)
        };
        let is_current = |record: &Record| {
            request.with_stopped
                || record.wanted == DesiredRunState::Running
                || stopped_with_primary(record)
        };
        let is_relevant =
            |record: &Record| record.initialised && !record.fenced && is_current(record);
        let records: Vec<Record> =
            others.filter_map(|id| self.registry.get(&id).ok()).filter(is_relevant).collect();
        join_all(records.iter().map(|record| self.replica_positions(&record.plan)))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns a replica's position according to its server and to its files. Returns `None` if the
    /// node is not a replica, or has no data.
    async fn replica_positions(&self, plan: &NodePlan) -> Option<ReplicaPositions> {
        let observation = self.probe_node(plan).await;
        if observation.role == Some(NodeRole::Primary) {
            return None;
        }
        let running = observation.position.clone().filter(|_| observation.is_serving());
        let started_at = self
            .config
            .runtime
            .inspect(&instance_id(&plan.id))
            .await
            .ok()
            .and_then(|instance| instance.started_at);
        let has_replayed = running.is_some()
            && started_at.is_some_and(|at| observation.at.seconds_since(at) > REPLAY_SECONDS);
        let compares_files = self
            .engine(&plan.engine)
            .ok()?
            .capabilities()
            .failover
            .is_some_and(|failover| failover.compares_files());
        // The files are read only if the server's own position is not enough.
        let files = if has_replayed && !compares_files {
            None
        } else {
            self.read_disk_state(plan).await.filter(|stored| stored.role == NodeRole::Replica)
        };
        let stored = match files.map(|files| files.data) {
            Some(DataOnDisk::Wal(end)) => Some(end.position),
            Some(DataOnDisk::Nothing) | None if running.is_none() => return None,
            _ => None,
        };
        // Some engines count more than writes in the position that they report. For them, the
        // position of the files is used instead.
        let running =
            running.map(|position| stored.clone().filter(|_| compares_files).unwrap_or(position));
        Some(ReplicaPositions { node: plan.id.clone(), name: plan.name.clone(), running, stored })
    }
}

/// Whether the files of a primary are known to lack writes. Its replicas would delete theirs as
/// soon as they follow it again.
fn is_known_to_lack_writes(record: &Record, data: &DataOnDisk) -> bool {
    match data {
        DataOnDisk::Nothing => true,
        DataOnDisk::Snapshot => !ended_cleanly(record),
        DataOnDisk::Wal(_) => false,
    }
}

/// Whether the node was running when it was stopped on purpose, and is not held back.
fn ended_cleanly(record: &Record) -> bool {
    record.held_back.is_none() && record.stop.is_some_and(|stop| stop.was_running)
}

/// Returns the replicas that are furthest ahead of the primary, or none if none is ahead.
/// `missing_bytes` is the engine's comparison. `replicas_ran_longer` says that the replicas may
/// have been running after the primary had ended.
fn furthest_ahead<'a>(
    primary: &DataOnDisk,
    replicas: &'a [ReplicaPositions],
    replicas_ran_longer: bool,
    missing_bytes: impl Fn(&WalEnd, &WalPosition) -> u64,
) -> Vec<&'a ReplicaPositions> {
    // The advantage ranks a replica. It is `None` for one that is not ahead of the primary.
    let advantage = |replica: &ReplicaPositions| {
        let positions = replica.running.iter().chain(&replica.stored);
        match primary {
            DataOnDisk::Wal(end) => positions
                .map(|position| missing_bytes(end, position))
                .max()
                .filter(|ahead| *ahead > 0),
            // After a boot, a replica has only a snapshot too.
            DataOnDisk::Snapshot if replica.running.is_none() && !replicas_ran_longer => None,
            DataOnDisk::Snapshot | DataOnDisk::Nothing => {
                Some(positions.map(|position| position.bytes).max().unwrap_or(0))
            }
        }
    };
    let largest = replicas.iter().filter_map(advantage).max();
    replicas.iter().filter(|replica| largest.is_some() && advantage(replica) == largest).collect()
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
            let names: String =
                furthest_ahead(primary, &replicas, ran_longer, WalEnd::missing_bytes)
                    .iter()
                    .map(|best| best.name.as_str())
                    .collect();
            assert_eq!(names, expected, "{primary:?} and {replicas:?}");
        }
    }
}
