//! The failover verbs that the control plane and other agents call.

use crate::{
    agent::{Agent, CallContext},
    lead::state::{ClusterLeadership, Setup},
};
use mainstay_coordination::{DurableState, EngineAction, Etcd, FailoverMachine};
use mainstay_gateway::boot_time;
use mainstay_model::{
    ClusterId, Error, ErrorCode, HostId, NodeId, Result,
    leader::{
        ClusterMembers, ElectionReply, LeaderPhase, LeaderRecord, ReplicationMode, VersionedRecord,
    },
};
use mainstay_rpc::verbs::{
    CheckEtcd, DeferTakeover, Done, EnableFailover, EtcdHealth, ListLeaders, NoteLeaderRecord,
    PauseFailover, PollLeaders, Polled, SealReplica, SetCoordination, SetMembers,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// A primary renews its key all the time, so a change may have to be tried again.
const TRIES: usize = 6;
const MODE_TIMEOUT: Duration = Duration::from_secs(5);

impl Agent {
    /// The other hosts of the installation, as far as this one was told.
    pub fn peers(&self) -> Vec<HostId> {
        self.failover.peers.lock().keys().cloned().collect()
    }

    pub(crate) async fn set_coordination(
        &self,
        verb: SetCoordination,
        _: &CallContext,
    ) -> Result<Done> {
        let _changing = self.failover.changing_etcd.lock().await;
        let before = self.failover.setup.lock().clone();
        let mut setup =
            Setup { own: Some(verb.own), coordination: verb.coordination, login: verb.login };
        if setup.coordination.incarnation < before.coordination.incarnation
            && setup.coordination.has_etcd()
        {
            let message = "etcd was rebuilt after the time that Mainstay's own database is from; run `mainstay coordination rebuild`";
            return Err(Error::conflict(ErrorCode::StaleGeneration, message));
        }
        setup.coordination.incarnation =
            setup.coordination.incarnation.max(before.coordination.incarnation);
        if setup.coordination.incarnation == before.coordination.incarnation {
            setup.coordination.lease_ms =
                setup.coordination.lease_ms.or(before.coordination.lease_ms);
        }
        if setup != before {
            if setup.coordination.incarnation > before.coordination.incarnation {
                // Every state machine of the new life has its lease, also one that is created
                // before the setup is saved.
                self.failover.setup.lock().coordination.lease_ms = setup.coordination.lease_ms;
                self.end_etcd().await?;
                self.begin_life(&verb.primaries).await?;
            } else if setup.coordination.removed != before.coordination.removed {
                self.stop_etcd().await?;
            }
            self.failover.save("setup", Some(setup.clone())).await?;
            *self.failover.setup.lock() = setup;
            self.connect_peers();
        }
        // It is tried again and again. Until this verb succeeds, the host gets no endpoints.
        let _ = self
            .keep_etcd()
            .await
            .inspect_err(|e| tracing::warn!("this host's member of etcd does not run: {e}"));
        Ok(Done {})
    }

    /// No key counts any more. A node that led goes on if the control plane names it, and is fenced
    /// otherwise.
    async fn begin_life(&self, primaries: &[NodeId]) -> Result<()> {
        let locals: Vec<_> = self.failover.locals.lock().values().cloned().collect();
        for local in locals {
            let before = local.lead.lock().kept.clone();
            if let Some(shared) = self
                .failover
                .shared(&local.cluster)
                .filter(|_| before.led.is_some() && !primaries.contains(&local.id))
            {
                self.work(&local.id, &EngineAction::Fence, &shared.members).await?;
            }
            *local.lead.lock() = FailoverMachine::new(
                local.id.clone(),
                DurableState { waits: before.waits, ..DurableState::default() },
                self.timing(),
                boot_time(),
            );
            self.apply(&local).await?;
        }
        let _changing = self.failover.changing.lock().await;
        let all: Vec<ClusterLeadership> = self.failover.clusters.lock().values().cloned().collect();
        for shared in all {
            // Endpoints stay as they lead until the control plane sends a route.
            self.keep_shared(ClusterLeadership { seen: None, route: None, ..shared }).await?;
        }
        Ok(())
    }

    pub(crate) async fn set_members(&self, verb: SetMembers, _: &CallContext) -> Result<Done> {
        let changing = self.failover.changing.lock().await;
        let mut shared = ClusterLeadership { members: verb.members, seen: None, route: None };
        if let Some(before) = self.failover.shared(&shared.members.cluster) {
            // A control plane with an old copy of its database may not know the nodes that the key
            // names.
            let named = |id: &NodeId| {
                before.seen.iter().map(|seen| &seen.record).any(|key| {
                    !key.paused && (key.last_primary == *id || key.candidates.contains(id))
                })
            };
            for (id, node) in before.members.nodes.iter().filter(|(id, _)| named(id)) {
                shared.members.nodes.entry(id.clone()).or_insert_with(|| node.clone());
            }
            (shared.seen, shared.route) = (before.seen, before.route);
        }
        let members = shared.members.clone();
        self.keep_shared(shared).await?;
        drop(changing);
        match verb.primary.filter(|primary| members.nodes.contains_key(primary)) {
            Some(primary) => self.wait_for_mode(&primary, &members).await,
            None => Ok(Done {}),
        }
    }

    /// Only `strict` promises that no write is acknowledged before.
    async fn wait_for_mode(&self, primary: &NodeId, members: &ClusterMembers) -> Result<Done> {
        let deadline = Instant::now() + MODE_TIMEOUT;
        self.failover.local(primary).inspect(|local| local.look_now.notify_one());
        while self.is_running(primary).await?
            && !self
                .failover
                .local(primary)
                .is_some_and(|local| local.lead.lock().keeps_mode(members, boot_time()))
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
            .filter_map(|(id, shared)| Some((id.clone(), shared.seen.clone()?)))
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
        self.note_key(&verb.cluster, &verb.value).await.map(|()| Done {})
    }

    pub(crate) async fn check_etcd(&self, _: CheckEtcd, _: &CallContext) -> Result<EtcdHealth> {
        let names = self.failover.setup.lock().coordination.etcd_members();
        let etcd = self.failover.etcd.lock().clone();
        let incarnation = Some(self.failover.setup.lock().coordination.incarnation);
        let mut health = EtcdHealth {
            is_installed: self.etcd_program().is_some(),
            incarnation,
            ..EtcdHealth::default()
        };
        if let Some(etcd) = &etcd {
            let ask = |member| async move {
                Ok::<_, Error>((etcd.health(member).await?, etcd.doubt(member).await).1)
            };
            for (name, answer) in
                names.iter().zip(futures::future::join_all((0..names.len()).map(ask)).await)
            {
                health.members.insert(name.clone(), answer.is_ok());
                match answer {
                    Ok(warning) => health.warning = health.warning.or(warning),
                    Err(e) => {
                        (health.has_rolled_back, health.first_error) = (
                            health.has_rolled_back || e.code == ErrorCode::EtcdSetBack,
                            health.first_error.or(e.internal_detail),
                        )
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

    /// Replaces the key by what `change` makes of it, unless that is `None`. Returns the key as it
    /// is then.
    async fn change_key(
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
            let revision =
                etcd.replace(cluster, before.map_or(0, |before| before.revision), &record).await?;
            revision
                .map(|revision| Some(VersionedRecord { revision, record }))
                .ok_or_else(|| Error::unavailable(ErrorCode::KeyChanged, "the primary is changing"))
        };
        let mut result = attempt().await;
        for _ in 1..TRIES {
            if result.is_err() {
                result = attempt().await;
            }
        }
        if let Ok(Some(value)) = &result {
            self.note_key(cluster, value).await?;
        }
        result
    }

    pub(crate) async fn enable_failover(
        &self,
        verb: EnableFailover,
        _: &CallContext,
    ) -> Result<Option<VersionedRecord>> {
        for _ in 0..TRIES {
            // Its members may have come just now.
            if self.failover.local(&verb.node).is_none() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        let local = self
            .failover
            .local(&verb.node)
            .filter(|_| self.registry.get(&verb.node).is_ok_and(|record| !record.fenced));
        let local = local.ok_or_else(|| {
            Error::unavailable(ErrorCode::NoMember, "the primary takes no part in failover yet")
        })?;
        let first = |before: Option<&LeaderRecord>| {
            LeaderRecord::with_primary(
                &verb.node,
                before.map_or(0, |key| key.epoch) + 1,
                verb.replication,
            )
        };
        self.change_key(&local.cluster, |before| {
            before.is_none_or(|key| key.paused).then(|| first(before))
        })
        .await
    }

    /// A key that is paused is written again, so that no write that is still under way can succeed.
    pub(crate) async fn pause_failover(
        &self,
        verb: PauseFailover,
        _: &CallContext,
    ) -> Result<Option<VersionedRecord>> {
        // Until it is promoted, only its agent can make it the primary.
        let runs = self.is_running(&verb.node).await?;
        let pause = |before: Option<&LeaderRecord>| {
            let key = before.cloned().unwrap_or_else(|| {
                LeaderRecord::with_primary(&verb.node, 0, ReplicationMode::Async)
            });
            let (epoch, phase) = if verb.is_lost {
                (key.epoch + 1, LeaderPhase::Vacant)
            } else {
                (key.epoch, LeaderPhase::Open)
            };
            (key.paused
                || key.last_primary == verb.node && !(runs && key.phase == LeaderPhase::Held))
                .then(|| LeaderRecord {
                    phase,
                    paused: true,
                    ..LeaderRecord::with_primary(&verb.node, epoch, key.replication)
                })
        };
        let value = self.change_key(&verb.cluster, pause).await?;
        if let Some(local) = self
            .failover
            .local(&verb.node)
            .filter(|_| value.as_ref().is_some_and(|value| value.record.paused))
        {
            self.apply(&local).await?;
        }
        Ok(value)
    }

    pub(crate) async fn defer_takeover(
        &self,
        verb: DeferTakeover,
        _: &CallContext,
    ) -> Result<bool> {
        self.promise_here(verb)
    }

    pub(crate) async fn seal_replica(
        &self,
        verb: SealReplica,
        _: &CallContext,
    ) -> Result<Option<ElectionReply>> {
        self.seal_here(verb).await
    }
}
