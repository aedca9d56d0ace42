//! Runs the failover state machine of one node: feeds it events, and performs the actions that it
//! returns.
//!
//! A cluster's leader key is its record in etcd, which names the primary. Its epoch grows with each
//! change of the primary. A gate is a rule in the gateway, the proxy in front of the nodes: it lets
//! connections to a node pass only until the primary's lease ends. Before an election, a replica is
//! sealed: it is cut off from the old primary, so that its position is final. A promise is a
//! replica's word to the primary that it will not take over for a while.
//!
//! The machine's field `durable` is the state that is saved on disk. Its field `led` is set while
//! the node counts as the primary.

use crate::{
    agent::Agent,
    lead::{lease_thread::resume_panic, state::FailoverNode},
};
use mainstay_coordination::{Action, Engine, FailoverMachine, HangDetector, LifeSign, OwnGate};
use mainstay_gateway::boot_time;
use mainstay_model::{
    Error, NodeId, Result,
    leader::{ClusterMembers, ElectionReply, LeaderRecord, LeaseGate, VersionedRecord},
    node::Crash,
    text::pluralize,
};
use mainstay_rpc::verbs::{DeferTakeover, SealReplica};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{
    runtime::Handle,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The pause between two probes of a primary, or of any node that is not healthy.
const SHORT_PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between two probes of a connected replica.
const LONG_PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Gates are sent again after this many milliseconds, as a gateway that was restarted has closed
/// them.
const GATE_RESEND_MS: u64 = 1000;
/// The end of a lease that has always expired, which keeps a gate closed.
const ALWAYS_EXPIRED: u64 = 0;
const PEER_TIMEOUT: Duration = Duration::from_secs(4);

impl FailoverNode {
    /// Passes an event to the state machine, and wakes its loop.
    fn update(&self, event: impl FnOnce(&mut FailoverMachine, u64)) {
        event(&mut self.machine.lock(), boot_time());
        self.wake.notify_one();
    }
}

impl Agent {
    /// Probes the node and runs its state machine, until the node is removed or is no longer a
    /// member.
    pub(crate) async fn run_failover_machine(self: &Arc<Self>, failover_node: &Arc<FailoverNode>) {
        let probing = async {
            let mut hang_detector = HangDetector::default();
            let mut session = None;
            let mut cpu_seconds = None;
            while let Some(members) = self.current_members(failover_node) {
                let epoch_and_phase = || {
                    self.failover
                        .leadership(&failover_node.cluster)
                        .and_then(|leadership| leadership.seen)
                        .map(|known| (known.record.epoch, known.record.phase))
                };
                let before = epoch_and_phase();
                // The hang detector needs the time since boot, and the response tracker an
                // `Instant`.
                let probed_at = boot_time();
                let started_at = Instant::now();
                let observation = self
                    .observe_for_failover(failover_node, &members, &mut session)
                    .await
                    .unwrap_or_default();
                let ended_at = boot_time();
                let sign = if observation.engine == Engine::Unknown {
                    self.detect_sign_of_life(&failover_node.id, started_at, &mut cpu_seconds).await
                } else {
                    LifeSign::Alive
                };
                let observation = hang_detector.mark_if_hanging(
                    observation,
                    sign,
                    self.failover_timing(),
                    (probed_at, ended_at),
                );
                let pause = if observation.engine == (Engine::Replica { is_connected: true }) {
                    LONG_PROBE_INTERVAL
                } else {
                    SHORT_PROBE_INTERVAL
                };
                failover_node.update(|machine, now| machine.on_observation(observation, now));
                // The pause ends early if the leader key changes or a probe is requested.
                let _ = timeout(pause, async {
                    while epoch_and_phase() == before
                        && timeout(STEP_INTERVAL, failover_node.probe_now.notified()).await.is_err()
                    {
                    }
                })
                .await;
            }
        };
        // The steps run on the lease thread, so that other work of the agent cannot delay a
        // renewal.
        let mut stepping = JoinSet::new();
        stepping.spawn_on(
            self.clone().run_steps(failover_node.clone(), Handle::current()),
            &self.failover.lease_runtime(),
        );
        tokio::select! {
            () = probing => {}
            () = self.poll_replicas(failover_node) => {}
            () = self.report_closed_connections(failover_node) => {}
            Some(ended) = stepping.join_next() => resume_panic(ended),
        }
        stepping.shutdown().await;
    }

    /// Notes how many connections the node's own gate has closed, and why. Never returns.
    async fn report_closed_connections(&self, failover_node: &FailoverNode) {
        loop {
            let has_lapsed = failover_node.has_lapsed.swap(false, Relaxed);
            let at = (self.config.clock)();
            // The state machine reports a lease that ends at 0 once the node has lost its role.
            let has_lost = failover_node.machine.lock().own_gate() == OwnGate::Until(0);
            // The pause lets the gateway close all connections before they are counted.
            sleep(SHORT_PROBE_INTERVAL).await;
            let record = has_lapsed.then(|| self.registry.get(&failover_node.id).ok()).flatten();
            let Some(plan) = record.map(|record| record.plan) else { continue };
            let address = (plan.address, plan.port).into();
            let Ok(count @ 1..) = self.config.endpoint.take_closed_count(address).await else {
                continue;
            };
            let reason = match has_lost {
                true => "it has lost the role of primary",
                false => {
                    "its lease was not renewed in time: its host was cut off, paused or overloaded"
                }
            };
            let connections = pluralize(count as usize, "connection");
            let detail = format!("had {connections} of clients and replicas closed, as {reason}");
            tracing::warn!("{} {detail}", plan.name);
            self.failover.cuts.lock().insert(plan.id, Crash { at, detail, is_noticed_late: false });
        }
    }

    /// Returns the members of the node's cluster, or `None` once the node takes no part in
    /// failover.
    pub(super) fn current_members(&self, failover_node: &FailoverNode) -> Option<ClusterMembers> {
        let takes_part = |members: &ClusterMembers| {
            members.nodes.contains_key(&failover_node.id)
                || failover_node.machine.lock().durable.led.is_some()
        };
        self.failover
            .leadership(&failover_node.cluster)
            .map(|leadership| leadership.members)
            .filter(|members| takes_part(members) && self.registry.get(&failover_node.id).is_ok())
    }

    /// Steps the state machine, and performs its actions. Actions on the engine run on
    /// `main_runtime`, so that they delay no renewal and no process inherits this thread's
    /// priority.
    async fn run_steps(self: Arc<Self>, failover_node: Arc<FailoverNode>, main_runtime: Handle) {
        while let Some(members) = self.current_members(&failover_node) {
            let actions = failover_node.machine.lock().step(&members, boot_time());
            let applied = self.save_and_set_gates(&failover_node).await.inspect_err(
                |e| tracing::warn!(node = %failover_node.id, "failover is held up: {e}"),
            );
            for action in actions {
                let runtime = if matches!(action, Action::Write { .. } | Action::Promise { .. }) {
                    Handle::current()
                } else {
                    main_runtime.clone()
                };
                runtime.spawn(self.clone().perform_action(
                    failover_node.clone(),
                    members.clone(),
                    action,
                    applied.is_ok(),
                ));
            }
            let _ = timeout(STEP_INTERVAL, failover_node.wake.notified()).await;
        }
    }

    /// Saves the state machine's durable state, then sets the gates. These are the node's own gate,
    /// and a closed one for each former primary that the node must not reach. An error of saving is
    /// returned only after the gates were set.
    pub(crate) async fn save_and_set_gates(&self, failover_node: &FailoverNode) -> Result<()> {
        let mut applied = failover_node.applied.lock().await;
        let (durable, own_gate) = {
            let machine = failover_node.machine.lock();
            (machine.durable.clone(), machine.own_gate())
        };
        // A gate is closed even if the disk is full, but opened only after the state was saved.
        let saved = if durable == applied.durable {
            Ok(())
        } else {
            self.failover.save(failover_node.id.as_str(), Some(durable.clone())).await
        };
        let plan = self.registry.get(&failover_node.id)?.plan;
        let replicates_at_peer_ports = self.engine(&plan.engine)?.info().clients
            != mainstay_drivers::engine::ClientRouting::ByRole;
        // Returns the gate, and copies of it for the node's peer ports if replication uses those.
        let gates_of = |node: &NodeId, gate: LeaseGate| {
            let peer_addresses = self
                .peer_addresses(&plan.engine, node, gate.address)
                .into_iter()
                .filter(|_| replicates_at_peer_ports);
            [gate]
                .into_iter()
                .chain(peer_addresses.map(move |address| LeaseGate {
                    address,
                    freezes: false,
                    ..gate
                }))
                .collect::<Vec<_>>()
        };
        let mut gates = match own_gate {
            OwnGate::Unchanged => {
                saved?;
                applied.durable = durable;
                return Ok(());
            }
            OwnGate::Open => vec![],
            OwnGate::Until(until) => gates_of(
                &plan.id,
                LeaseGate { address: (plan.address, plan.port).into(), until, freezes: true },
            ),
        };
        let cut_off_nodes = durable.cut_off_from.iter().filter_map(|node| {
            self.failover.leadership(&failover_node.cluster)?.members.nodes.remove_entry(node)
        });
        gates.extend(cut_off_nodes.flat_map(|(id, node)| {
            gates_of(
                &id,
                LeaseGate { address: node.address, until: ALWAYS_EXPIRED, freezes: false },
            )
        }));
        let are_gates_current = applied.gates.as_ref().is_some_and(|(set, set_at)| {
            *set == gates && (gates.is_empty() || boot_time() < set_at + GATE_RESEND_MS)
        });
        let may_set_gates = saved.is_ok() || own_gate != OwnGate::Open;
        if !are_gates_current && may_set_gates {
            let (before, _) = applied.gates.take().unwrap_or_default();
            self.config.endpoint.set_gates(&failover_node.id, &gates).await?;
            // Only the node's own gate has `freezes`. If its lease has expired, the gateway has
            // closed connections, which `report_closed_connections` counts.
            if before.iter().chain(&gates).any(|gate| gate.freezes && gate.until <= boot_time()) {
                failover_node.has_lapsed.store(true, Relaxed);
            }
            applied.gates = Some((gates, boot_time()));
        }
        saved?;
        applied.durable = durable;
        Ok(())
    }

    /// Performs one action, and reports its result to the state machine. Unless `is_state_applied`,
    /// actions that need the saved state and the gates to be up to date fail without being tried.
    async fn perform_action(
        self: Arc<Self>,
        failover_node: Arc<FailoverNode>,
        members: ClusterMembers,
        action: Action,
        is_state_applied: bool,
    ) {
        let name = members.nodes.get(&failover_node.id).map_or("a node", |node| &node.name);
        match action {
            Action::Write { revision, key: record } => {
                let written = if is_state_applied {
                    self.write_key(&failover_node, revision, &record).await
                } else {
                    None
                };
                failover_node.update(|machine, now| machine.on_write_finished(written, now));
                if let Some(revision) = written {
                    let _ = self
                        .apply_leader_key(
                            &failover_node.cluster,
                            &VersionedRecord { revision, record },
                        )
                        .await;
                }
            }
            Action::Promise { to, epoch, round } => {
                if self
                    .call_agent_of(
                        &members,
                        DeferTakeover { node: to.clone(), epoch },
                        &to,
                        async |verb| self.promise_to_defer_takeover(verb),
                    )
                    .await
                    == Some(true)
                {
                    failover_node.update(|machine, _| machine.on_promise(&to, round));
                }
            }
            Action::Seal { to, epoch, primary } => {
                let seal = SealReplica { node: to.clone(), epoch, primary };
                if let Some(Some(answer)) = self
                    .call_agent_of(&members, seal, &to, async |verb| {
                        self.seal_local_replica(verb).await
                    })
                    .await
                {
                    failover_node.update(|machine, _| machine.on_election_reply(to, epoch, answer));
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
                if self.is_running(&failover_node.id).await.unwrap_or(true) {
                    let kill = Crash {
                        at: (self.config.clock)(),
                        detail: detail.into(),
                        is_noticed_late: false,
                    };
                    self.failover.kills.lock().insert(failover_node.id.clone(), kill);
                }
                let _ = self
                    .kill_node(&failover_node.id)
                    .await
                    .inspect_err(|e| tracing::error!("{name} could not be killed: {e}"));
            }
            Action::Work(engine_action) => {
                let result = if is_state_applied {
                    self.perform_engine_action(&failover_node.id, &engine_action, &members).await
                } else {
                    Err(Error::internal("not tried"))
                };
                tracing::info!(
                    "failover: {name}: {engine_action:?}: {}",
                    result.as_ref().map_or_else(|e| &e.message[..], |_| "done")
                );
                failover_node.update(|machine, now| machine.on_action_finished(result.ok(), now));
            }
        }
    }

    /// Replaces the leader key at `revision`. Returns the new revision, or `None` if that failed.
    async fn write_key(
        &self,
        failover_node: &FailoverNode,
        revision: i64,
        key: &LeaderRecord,
    ) -> Option<i64> {
        let etcd = self.failover.etcd.lock().clone();
        let written = match etcd {
            // An answer of an etcd that was replaced meanwhile says nothing about the new one.
            Some(etcd) => etcd
                .replace(&failover_node.cluster, revision, key)
                .await
                .ok()
                .flatten()
                .filter(|_| self.failover.is_current(&etcd)),
            None => None,
        };
        if written.is_none() {
            sleep(STEP_INTERVAL / 2).await;
        }
        written
    }

    /// Calls the agent of `node`'s host, or `perform_locally` if that is this host. Returns `None`
    /// if the call fails or times out, or if the node is not a member.
    async fn call_agent_of<V: mainstay_rpc::Verb>(
        &self,
        members: &ClusterMembers,
        verb: V,
        node: &NodeId,
        perform_locally: impl AsyncFnOnce(V) -> Result<V::Reply>,
    ) -> Option<V::Reply> {
        let peer = self.failover.peers.lock().get(&members.nodes.get(node)?.host).cloned();
        match peer {
            Some(peer) => timeout(PEER_TIMEOUT, peer.call(&verb)).await.ok()?.ok(),
            None => perform_locally(verb).await.ok(),
        }
    }

    /// Returns whether the node promises to join no takeover for one more lease.
    pub(crate) fn promise_to_defer_takeover(&self, verb: DeferTakeover) -> Result<bool> {
        Ok(self.failover.node(&verb.node).is_some_and(|failover_node| {
            failover_node.machine.lock().promise(verb.epoch, boot_time())
        }))
    }

    /// Cuts a node of this host off from the old primary, and returns its answer for the election.
    /// Returns `None` if the node is unknown, refuses to be sealed, or is being read by another
    /// call.
    pub(crate) async fn seal_local_replica(
        &self,
        verb: SealReplica,
    ) -> Result<Option<ElectionReply>> {
        let Some(failover_node) = self.failover.node(&verb.node) else { return Ok(None) };
        if !failover_node.machine.lock().seal(verb.epoch, &verb.primary, boot_time()) {
            return Ok(None);
        }
        self.save_and_set_gates(&failover_node).await?;
        let as_primary = failover_node.machine.lock().as_sealed_primary();
        if as_primary.is_some() {
            return self.reply_as_old_primary(&verb.node).await;
        }
        // The request comes twice a second. On a busy host, concurrent probes would all time out.
        let Ok(_sealing) = failover_node.sealing.try_lock() else { return Ok(None) };
        self.reply_as_replica(&verb.node).await.map(Some)
    }
}
