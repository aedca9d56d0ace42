//! Runs the failover state machine of one node: feeds it events, and performs the actions that it
//! returns.

use crate::{
    agent::Agent,
    lead::{lease_thread::pass_on_panic, state::FailoverNode},
};
use mainstay_coordination::{Action, Engine, FailoverMachine, HangDetector, OwnGate, Sign};
use mainstay_gateway::boot_time;
use mainstay_model::{
    Error, NodeId, Result,
    leader::{ClusterMembers, ElectionReply, LeaderRecord, LeaseGate, VersionedRecord},
    node::Crash,
};
use mainstay_rpc::verbs::{DeferTakeover, SealReplica};
use std::{sync::Arc, time::Duration};
use tokio::{
    runtime::Handle,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

const STEP_EVERY: Duration = Duration::from_millis(100);
/// How often a primary is looked at, or anything that is not well; and a replica that is connected.
const LOOK_OFTEN: Duration = Duration::from_millis(500);
const LOOK_SELDOM: Duration = Duration::from_secs(2);
/// Gates are sent again after so many milliseconds, as a gateway that was restarted has closed
/// them.
const GATES_AGAIN: u64 = 1000;
const PEER_LIMIT: Duration = Duration::from_secs(4);

impl FailoverNode {
    fn tell(&self, tell: impl FnOnce(&mut FailoverMachine, u64)) {
        tell(&mut self.lead.lock(), boot_time());
        self.wake.notify_one();
    }
}

impl Agent {
    /// Returns when the node is gone, or no member any more.
    pub(crate) async fn run_lead(self: &Arc<Self>, local: &Arc<FailoverNode>) {
        let look = async {
            let mut silence = HangDetector::default();
            let mut watched = None;
            let mut cpu_seconds = None;
            while let Some(members) = self.members_with(local) {
                let epoch = || {
                    self.failover
                        .shared(&local.cluster)
                        .and_then(|shared| shared.seen)
                        .map(|seen| (seen.record.epoch, seen.record.phase))
                };
                let before = epoch();
                let asked_at = boot_time();
                let started_at = Instant::now();
                let look =
                    self.look_for_lead(&local.id, &members, &mut watched).await.unwrap_or_default();
                let ended_at = boot_time();
                let sign = if look.engine == Engine::Unknown {
                    self.sign_of(&local.id, started_at, &mut cpu_seconds).await
                } else {
                    Sign::Alive
                };
                let look = silence.judge(look, sign, self.timing(), (asked_at, ended_at));
                let pause = if look.engine == (Engine::Replica { is_connected: true }) {
                    LOOK_SELDOM
                } else {
                    LOOK_OFTEN
                };
                local.tell(|lead, now| lead.looked(look, now));
                let _ = timeout(pause, async {
                    while epoch() == before
                        && timeout(STEP_EVERY, local.look_now.notified()).await.is_err()
                    {
                    }
                })
                .await;
            }
        };
        let mut stepping = JoinSet::new();
        stepping
            .spawn_on(self.clone().step(local.clone(), Handle::current()), &self.failover.urgent());
        tokio::select! { () = look => {}, Some(ended) = stepping.join_next() => pass_on_panic(ended) }
        stepping.shutdown().await;
    }

    fn members_with(&self, local: &FailoverNode) -> Option<ClusterMembers> {
        let stays = |members: &ClusterMembers| {
            members.nodes.contains_key(&local.id) || local.lead.lock().kept.led.is_some()
        };
        self.failover
            .shared(&local.cluster)
            .map(|shared| shared.members)
            .filter(|members| stays(members) && self.registry.get(&local.id).is_ok())
    }

    /// What touches the engine runs on `usual`, so that it delays no renewal and no process
    /// inherits this thread's priority.
    async fn step(self: Arc<Self>, local: Arc<FailoverNode>, usual: Handle) {
        while let Some(members) = self.members_with(&local) {
            let actions = local.lead.lock().step(&members, boot_time());
            let applied = self
                .apply(&local)
                .await
                .inspect_err(|e| tracing::warn!(node = %local.id, "failover is held up: {e}"));
            for action in actions {
                let runtime = if matches!(action, Action::Write { .. } | Action::Promise { .. }) {
                    Handle::current()
                } else {
                    usual.clone()
                };
                runtime.spawn(self.clone().perform_action(
                    local.clone(),
                    members.clone(),
                    action,
                    applied.is_ok(),
                ));
            }
            let _ = timeout(STEP_EVERY, local.wake.notified()).await;
        }
    }

    /// Saves what must not be forgotten, then sets the gates.
    pub(crate) async fn apply(&self, local: &FailoverNode) -> Result<()> {
        let mut applied = local.applied.lock().await;
        let (kept, own) = {
            let lead = local.lead.lock();
            (lead.kept.clone(), lead.own_gate())
        };
        // A gate is closed even if the disk is full; it is opened only after that was saved.
        let saved = if kept == applied.0 {
            Ok(())
        } else {
            self.failover.save(local.id.as_str(), Some(kept.clone())).await
        };
        let plan = self.registry.get(&local.id)?.plan;
        let replicates_at_peer_ports = self.engine(&plan.engine)?.info().clients
            != mainstay_drivers::engine::ClientRouting::ByRole;
        let gates_of = |node: &NodeId, gate: LeaseGate| {
            let further = self
                .peer_addresses(&plan.engine, node, gate.address)
                .into_iter()
                .filter(|_| replicates_at_peer_ports);
            [gate]
                .into_iter()
                .chain(further.map(move |address| LeaseGate { address, freezes: false, ..gate }))
                .collect::<Vec<_>>()
        };
        let mut gates = match own {
            OwnGate::Unchanged => return saved.map(|()| applied.0 = kept),
            OwnGate::Open => vec![],
            OwnGate::Until(until) => gates_of(
                &plan.id,
                LeaseGate { address: (plan.address, plan.port).into(), until, freezes: true },
            ),
        };
        let other = kept.cut_off_from.iter().filter_map(|node| {
            self.failover.shared(&local.cluster)?.members.nodes.remove_entry(node)
        });
        gates.extend(other.flat_map(|(id, node)| {
            gates_of(&id, LeaseGate { address: node.address, until: 0, freezes: false })
        }));
        let is_set = applied.1.as_ref().is_some_and(|(set, at)| {
            *set == gates && (gates.is_empty() || boot_time() < at + GATES_AGAIN)
        });
        if !is_set && (saved.is_ok() || own != OwnGate::Open) {
            applied.1 = None;
            self.config.endpoint.set_gates(&local.id, &gates).await?;
            applied.1 = Some((gates, boot_time()));
        }
        saved.map(|()| applied.0 = kept)
    }

    /// Unless `may`, what needs the disk and the gates to be up to date fails without being tried.
    async fn perform_action(
        self: Arc<Self>,
        local: Arc<FailoverNode>,
        members: ClusterMembers,
        action: Action,
        may: bool,
    ) {
        let name = members.nodes.get(&local.id).map_or("a node", |node| &node.name);
        match action {
            Action::Write { revision, key: record } => {
                let written =
                    if may { self.write_key(&local, revision, &record).await } else { None };
                local.tell(|lead, now| lead.wrote(written, now));
                if let Some(revision) = written {
                    let _ =
                        self.note_key(&local.cluster, &VersionedRecord { revision, record }).await;
                }
            }
            Action::Promise { to, epoch, round } => {
                if self
                    .ask(&members, DeferTakeover { node: to.clone(), epoch }, &to, async |verb| {
                        self.promise_here(verb)
                    })
                    .await
                    == Some(true)
                {
                    local.tell(|lead, _| lead.promised(&to, round));
                }
            }
            Action::Seal { to, epoch, primary } => {
                let seal = SealReplica { node: to.clone(), epoch, primary };
                if let Some(Some(answer)) =
                    self.ask(&members, seal, &to, async |verb| self.seal_here(verb).await).await
                {
                    local.tell(|lead, _| lead.answered(to, epoch, answer));
                }
            }
            Action::Kill { has_lost } => {
                let detail = match has_lost {
                    true => "was killed, as it has lost the role of primary",
                    false => {
                        "was killed, as its lease could not be renewed and another node may have become the primary"
                    }
                };
                tracing::warn!("{name} {detail}");
                if self.is_running(&local.id).await.unwrap_or(true) {
                    let kill = Crash {
                        at: (self.config.clock)(),
                        detail: detail.into(),
                        is_noticed_late: false,
                    };
                    self.failover.kills.lock().insert(local.id.clone(), kill);
                }
                let _ = self
                    .kill(&local.id)
                    .await
                    .inspect_err(|e| tracing::error!("{name} could not be killed: {e}"));
            }
            Action::Work(work) => {
                let result = if may {
                    self.work(&local.id, &work, &members).await
                } else {
                    Err(Error::internal("not tried"))
                };
                tracing::info!(
                    "failover: {name}: {work:?}: {}",
                    result.as_ref().map_or_else(|e| &e.message[..], |_| "done")
                );
                local.tell(|lead, now| lead.worked(result.ok(), now));
            }
        }
    }

    async fn write_key(
        &self,
        local: &FailoverNode,
        revision: i64,
        key: &LeaderRecord,
    ) -> Option<i64> {
        let etcd = self.failover.etcd.lock().clone();
        let written = match etcd {
            // An answer of an etcd that was replaced meanwhile says nothing about the new one.
            Some(etcd) => etcd
                .replace(&local.cluster, revision, key)
                .await
                .ok()
                .flatten()
                .filter(|_| self.failover.is_current(&etcd)),
            None => None,
        };
        if written.is_none() {
            sleep(STEP_EVERY / 2).await;
        }
        written
    }

    /// The answer of the node's agent, which may be this one.
    async fn ask<V: mainstay_rpc::Verb>(
        &self,
        members: &ClusterMembers,
        verb: V,
        node: &NodeId,
        here: impl AsyncFnOnce(V) -> Result<V::Reply>,
    ) -> Option<V::Reply> {
        let peer = self.failover.peers.lock().get(&members.nodes.get(node)?.host).cloned();
        match peer {
            Some(peer) => timeout(PEER_LIMIT, peer.call(&verb)).await.ok()?.ok(),
            None => here(verb).await.ok(),
        }
    }

    pub(crate) fn promise_here(&self, verb: DeferTakeover) -> Result<bool> {
        Ok(self
            .failover
            .local(&verb.node)
            .is_some_and(|local| local.lead.lock().promise(verb.epoch, boot_time())))
    }

    pub(crate) async fn seal_here(&self, verb: SealReplica) -> Result<Option<ElectionReply>> {
        let Some(local) = self.failover.local(&verb.node) else { return Ok(None) };
        if !local.lead.lock().seal(verb.epoch, &verb.primary, boot_time()) {
            return Ok(None);
        }
        self.apply(&local).await?;
        let as_primary = local.lead.lock().as_sealed_primary();
        if as_primary.is_some() {
            return Ok(as_primary);
        }
        // The question comes twice a second. On a busy host, looks that run beside each other would
        // all end too late.
        let Ok(_only_one) = local.sealing.try_lock() else { return Ok(None) };
        Ok(Some(ElectionReply::Replica(self.sealed_position(&verb.node).await?)))
    }
}
