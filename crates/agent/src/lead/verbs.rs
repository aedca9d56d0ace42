//! The failover verbs that the control plane and other agents call.
//!
//! A cluster's leader key is its record in etcd, which names the primary. Its epoch grows with each
//! change of the primary. The incarnation is a number that grows each time etcd is rebuilt. A gate
//! is a rule in the gateway, the proxy in front of the nodes: it lets connections to a node pass
//! only until the primary's lease ends.
//!
//! A state machine's field `durable` is the state that is saved on disk. Its field `led` is set
//! while the node counts as the primary. A cluster's field `seen` is the latest value of its leader
//! key that this host knows.

use crate::{
    agent::{Agent, CallContext},
    lead::state::{ClusterLeadership, Setup},
};
use mainstay_coordination::{EngineAction, Etcd};
use mainstay_gateway::boot_time;
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, HostId, NodeId, Result,
    leader::{
        ClusterMembers, ElectionReply, LeaderPhase, LeaderRecord, ReplicationMode, VersionedRecord,
    },
};
use mainstay_rpc::verbs::{
    CheckEtcd, DeferTakeover, Done, EnableFailover, EtcdHealth, GiveUpPrimary, ListLeaders,
    NoteLeaderRecord, PauseFailover, PollLeaders, Polled, SealReplica, SetCoordination, SetMembers,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How often a change of a leader key is tried, as the primary renews the key all the time.
const KEY_CHANGE_ATTEMPTS: usize = 6;
const REPLICATION_MODE_TIMEOUT: Duration = Duration::from_secs(5);

impl Agent {
    /// Returns the other hosts of the installation that this host knows of.
    pub fn peers(&self) -> Vec<HostId> {
        self.failover.peers.lock().keys().cloned().collect()
    }

    /// Saves the hosts and the etcd members of the installation, and starts or removes this host's
    /// member. A higher incarnation resets all failover state. A lower one is refused if it has an
    /// etcd.
    pub(crate) async fn set_coordination(
        &self,
        verb: SetCoordination,
        _: &CallContext,
    ) -> Result<Done> {
        let _lock = self.failover.setup_lock.lock().await;
        let before = self.failover.setup.lock().clone();
        let mut setup =
            Setup { own: Some(verb.own), coordination: verb.coordination, login: verb.login };
        if setup.coordination.incarnation < before.coordination.incarnation
            && setup.coordination.has_etcd()
        {
            let rebuild = ActionKind::RebuildEtcd.action();
            let message = format!(
                "etcd was rebuilt after the time that Mainstay's own database is from; run {rebuild}"
            );
            return Err(Error::conflict(ErrorCode::StaleGeneration, message).with_action(rebuild));
        }
        // The incarnation never goes back. Within one, a request without a lease keeps the known
        // lease.
        setup.coordination.incarnation =
            setup.coordination.incarnation.max(before.coordination.incarnation);
        if setup.coordination.incarnation == before.coordination.incarnation {
            setup.coordination.lease_ms =
                setup.coordination.lease_ms.or(before.coordination.lease_ms);
        }
        if setup != before {
            if setup.coordination.incarnation > before.coordination.incarnation {
                // Every state machine of the new incarnation gets its lease, including one that is
                // created before the setup is saved.
                self.failover.setup.lock().coordination.lease_ms = setup.coordination.lease_ms;
                self.remove_etcd().await?;
                self.begin_incarnation(&verb.primaries).await?;
            } else if setup.coordination.removed != before.coordination.removed {
                // The member is started again below, with the new list of revoked hosts.
                self.stop_etcd().await?;
            }
            self.failover.save("setup", Some(setup.clone())).await?;
            *self.failover.setup.lock() = setup;
            self.connect_peers();
        }
        // A failure is only logged, as a background loop retries the start, and the host gets no
        // endpoints until this verb succeeds.
        let _ = self
            .reconcile_etcd()
            .await
            .inspect_err(|e| tracing::warn!("this host's member of etcd does not run: {e}"));
        Ok(Done {})
    }

    /// Resets the state after etcd was rebuilt, as no old leader key counts any more. A primary
    /// continues if the control plane names it, and is fenced otherwise.
    async fn begin_incarnation(&self, primaries: &[NodeId]) -> Result<()> {
        let locals: Vec<_> = self.failover.nodes.lock().values().cloned().collect();
        for failover_node in locals {
            let before = failover_node.machine.lock().durable.clone();
            let is_former_primary = before.led.is_some() && !primaries.contains(&failover_node.id);
            if let Some(leadership) = self.failover.leadership(&failover_node.cluster)
                && is_former_primary
            {
                self.perform_engine_action(
                    &failover_node.id,
                    &EngineAction::Fence,
                    &leadership.members,
                )
                .await?;
            }
            // The new state machine keeps only the saved state that describes the engines.
            *failover_node.machine.lock() =
                self.new_machine(&failover_node.id, before.of_engines());
            self.save_and_set_gates(&failover_node).await?;
        }
        let _lock = self.failover.cluster_lock.lock().await;
        let clusters: Vec<ClusterLeadership> =
            self.failover.clusters.lock().values().cloned().collect();
        for leadership in clusters {
            // The endpoints keep their targets until the control plane sends a route.
            self.save_leadership(ClusterLeadership { seen: None, route: None, ..leadership })
                .await?;
        }
        Ok(())
    }

    /// Saves which nodes of a cluster take part in failover. With `verb.primary`, it then waits
    /// until that node applies the replication mode.
    pub(crate) async fn set_members(&self, verb: SetMembers, _: &CallContext) -> Result<Done> {
        let guard = self.failover.cluster_lock.lock().await;
        let mut leadership = ClusterLeadership::new(verb.members);
        if let Some(before) = self.failover.leadership(&leadership.members.cluster) {
            // A control plane with an old copy of its database may not know the nodes that the key
            // names.
            let is_in_key = |id: &NodeId| {
                before.seen.iter().map(|known| &known.record).any(|key| {
                    !key.paused && (key.last_primary == *id || key.candidates.contains(id))
                })
            };
            for (id, node) in before.members.nodes.iter().filter(|(id, _)| is_in_key(id)) {
                leadership.members.nodes.entry(id.clone()).or_insert_with(|| node.clone());
            }
            leadership.seen = before.seen;
            leadership.route = before.route;
        }
        let members = leadership.members.clone();
        self.save_leadership(leadership).await?;
        drop(guard);
        match verb.primary.filter(|primary| members.nodes.contains_key(primary)) {
            Some(primary) => self.wait_for_replication_mode(&primary, &members).await,
            None => Ok(Done {}),
        }
    }

    /// Waits until the primary applies the cluster's replication mode. A timeout is an error only
    /// for `strict`, which promises that no write is acknowledged before that.
    async fn wait_for_replication_mode(
        &self,
        primary: &NodeId,
        members: &ClusterMembers,
    ) -> Result<Done> {
        let deadline = Instant::now() + REPLICATION_MODE_TIMEOUT;
        self.failover.node(primary).inspect(|failover_node| failover_node.probe_now.notify_one());
        while self.is_running(primary).await?
            && !self.failover.node(primary).is_some_and(|failover_node| {
                failover_node.machine.lock().keeps_mode(members, boot_time())
            })
        {
            match Instant::now() >= deadline {
                true if members.replication == ReplicationMode::Strict => {
                    return Err(Error::unavailable(
                        ErrorCode::ModeNotInForce,
                        "the primary does not wait for a replica yet, so no client is let in",
                    ));
                }
                true => break,
                false => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
        Ok(Done {})
    }

    pub(crate) async fn list_leaders(
        &self,
        _: ListLeaders,
        _: &CallContext,
    ) -> Result<BTreeMap<ClusterId, VersionedRecord>> {
        Ok(self
            .failover
            .clusters
            .lock()
            .iter()
            .filter_map(|(id, leadership)| Some((id.clone(), leadership.seen.clone()?)))
            .collect())
    }

    pub(crate) async fn poll_leaders(
        &self,
        verb: PollLeaders,
        context: &CallContext,
    ) -> Result<Option<Polled<VersionedRecord>>> {
        Ok(Polled::from_leaders(self.list_leaders(ListLeaders {}, context).await?)
            .unless_known(verb.digest))
    }

    pub(crate) async fn note_leader_record(
        &self,
        verb: NoteLeaderRecord,
        _: &CallContext,
    ) -> Result<Done> {
        self.apply_leader_key(&verb.cluster, &verb.value).await?;
        Ok(Done {})
    }

    /// Asks all members of etcd for their health, and reports the first warning and the first
    /// error.
    pub(crate) async fn check_etcd(&self, _: CheckEtcd, _: &CallContext) -> Result<EtcdHealth> {
        let names = self.failover.setup.lock().coordination.etcd_members();
        let etcd = self.failover.etcd.lock().clone();
        let incarnation = Some(self.failover.setup.lock().coordination.incarnation);
        let mut health = EtcdHealth {
            is_installed: self.etcd_program().is_some(),
            incarnation,
            is_outdated: self.is_etcd_outdated().await,
            ..EtcdHealth::default()
        };
        if let Some(etcd) = &etcd {
            let check_member = |member| async move {
                etcd.health(member).await?;
                Ok::<_, Error>(etcd.member_problem(member).await)
            };
            for (name, answer) in names
                .iter()
                .zip(futures::future::join_all((0..names.len()).map(check_member)).await)
            {
                health.members.insert(name.clone(), answer.is_ok());
                match answer {
                    Ok(warning) => health.warning = health.warning.or(warning),
                    Err(e) => {
                        health.has_rolled_back |= e.code == ErrorCode::EtcdSetBack;
                        health.first_error = health.first_error.or(e.internal_detail);
                    }
                }
            }
        }
        Ok(health)
    }

    fn etcd(&self) -> Result<Arc<Etcd>> {
        self.failover.etcd.lock().clone().ok_or_else(|| {
            Error::unavailable(
                ErrorCode::EtcdUnreachable,
                "etcd is being rebuilt; try again in a moment",
            )
        })
    }

    /// Replaces the leader key by the result of `change`, unless that is `None`. Returns the key's
    /// value afterwards.
    async fn change_leader_key(
        &self,
        cluster: &ClusterId,
        change: impl Fn(Option<&LeaderRecord>) -> Option<LeaderRecord>,
    ) -> Result<Option<VersionedRecord>> {
        let attempt = async || {
            let etcd = self.etcd()?;
            let before = etcd.get(cluster).await?;
            let Some(record) = change(before.as_ref().map(|before| &before.record)) else {
                return Ok(before);
            };
            // The revision 0 stands for a key that does not exist yet.
            let revision =
                etcd.replace(cluster, before.map_or(0, |before| before.revision), &record).await?;
            revision
                .map(|revision| Some(VersionedRecord { revision, record }))
                .ok_or_else(|| Error::unavailable(ErrorCode::KeyChanged, "the primary is changing"))
        };
        let mut result = attempt().await;
        for _ in 1..KEY_CHANGE_ATTEMPTS {
            if result.is_ok() {
                break;
            }
            result = attempt().await;
        }
        if let Ok(Some(value)) = &result {
            self.apply_leader_key(cluster, value).await?;
        }
        result
    }

    /// Writes a leader key with the node as the primary, in a new epoch. A key that exists and is
    /// not paused stays as it is. Returns the key's value afterwards.
    pub(crate) async fn enable_failover(
        &self,
        verb: EnableFailover,
        _: &CallContext,
    ) -> Result<Option<VersionedRecord>> {
        for _ in 0..KEY_CHANGE_ATTEMPTS {
            // The cluster's members may have just arrived, and the node's state machine starts a
            // moment later.
            if self.failover.node(&verb.node).is_none() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        let failover_node = self
            .failover
            .node(&verb.node)
            .filter(|_| self.registry.get(&verb.node).is_ok_and(|record| !record.fenced));
        let failover_node = failover_node.ok_or_else(|| {
            Error::unavailable(ErrorCode::NoMember, "the primary takes no part in failover yet")
        })?;
        let first_key = |before: Option<&LeaderRecord>| {
            LeaderRecord::with_primary(
                &verb.node,
                before.map_or(0, |key| key.epoch) + 1,
                verb.replication,
            )
        };
        self.change_leader_key(&failover_node.cluster, |before| {
            before.is_none_or(|key| key.paused).then(|| first_key(before))
        })
        .await
    }

    /// Pauses failover. A key that is already paused is written again, so that no write that is
    /// still under way can succeed. The key stays as it is if another node has taken over. With
    /// `verb.is_lost`, the role of primary becomes vacant in a new epoch.
    pub(crate) async fn pause_failover(
        &self,
        verb: PauseFailover,
        _: &CallContext,
    ) -> Result<Option<VersionedRecord>> {
        // A running node that holds the key but is not promoted yet can become the primary only
        // through its agent.
        let is_running = self.is_running(&verb.node).await?;
        let pause = |before: Option<&LeaderRecord>| {
            let key = before.cloned().unwrap_or_else(|| {
                LeaderRecord::with_primary(&verb.node, 0, ReplicationMode::Async)
            });
            let (epoch, phase) = if verb.is_lost {
                (key.epoch + 1, LeaderPhase::Vacant)
            } else {
                (key.epoch, LeaderPhase::Open)
            };
            let is_taking_over = is_running && key.phase == LeaderPhase::Held;
            let may_pause = key.paused || (key.last_primary == verb.node && !is_taking_over);
            may_pause.then(|| LeaderRecord {
                phase,
                paused: true,
                ..LeaderRecord::with_primary(&verb.node, epoch, key.replication)
            })
        };
        let value = self.change_leader_key(&verb.cluster, pause).await?;
        let is_paused = value.as_ref().is_some_and(|value| value.record.paused);
        if let Some(failover_node) = self.failover.node(&verb.node)
            && is_paused
        {
            self.save_and_set_gates(&failover_node).await?;
        }
        Ok(value)
    }

    pub(crate) async fn give_up_primary(
        &self,
        verb: GiveUpPrimary,
        _: &CallContext,
    ) -> Result<Done> {
        self.failover.node(&verb.node).inspect(|node| node.machine.lock().give_up());
        Ok(Done {})
    }

    pub(crate) async fn defer_takeover(
        &self,
        verb: DeferTakeover,
        _: &CallContext,
    ) -> Result<bool> {
        self.promise_to_defer_takeover(verb)
    }

    pub(crate) async fn seal_replica(
        &self,
        verb: SealReplica,
        _: &CallContext,
    ) -> Result<Option<ElectionReply>> {
        self.seal_local_replica(verb).await
    }
}
