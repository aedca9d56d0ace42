//! The background loops of failover: poll etcd, keep this host's etcd member running, and run a
//! state machine for each node. The loops that free space on a full disk and answer the health
//! checks of load balancers start here too.
//!
//! A cluster's leader key is its record in etcd, which names the primary. Its epoch grows with each
//! change of the primary. A gate is a rule in the gateway, the proxy in front of the nodes: it lets
//! connections to a node pass only until the primary's lease ends.

use crate::{
    agent::Agent,
    host::network::{dial, dial_external_etcd},
    lead::{
        lease_thread::{LeaseThread, keep_minimum_share, resume_panic},
        state::{AppliedState, FailoverNode, Setup},
    },
};
use futures::future::BoxFuture;
use mainstay_coordination::{DurableState, Etcd, FailoverMachine, Timing};
use mainstay_gateway::boot_time;
use mainstay_model::{ClusterId, HostId, NodeId, Result, fleet::AGENT_PORT, leader::ETCD_PORT};
use std::{sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// The revision of etcd from which all keys are read, and not only the changed ones.
const READ_ALL_KEYS: i64 = 0;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

impl Agent {
    /// Runs all background loops, and never returns. They are idle on a host without other hosts.
    pub fn run_failover(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let lease_thread = LeaseThread::start();
            *self.failover.lease_runtime.lock() = Some(lease_thread.handle());
            let mut share = JoinSet::new();
            share.spawn_on(keep_minimum_share(), &lease_thread.handle());
            self.connect_peers();
            let etcd_member = async {
                loop {
                    if self.failover.setup.lock().own.is_some() {
                        let _lock = self.failover.setup_lock.lock().await;
                        let _ = self.reconcile_etcd().await.inspect_err(|e| {
                            tracing::warn!("this host's member of etcd does not run: {e}")
                        });
                    }
                    sleep(RETRY_INTERVAL).await;
                }
            };
            let key_poller = lease_thread.handle().spawn(self.clone().poll_leader_keys());
            tokio::join!(
                async { resume_panic(key_poller.await) },
                self.run_failover_machines(),
                etcd_member,
                self.guard_disks(),
                self.serve_health()
            );
        })
    }

    /// Returns a new client of another host's agent. It connects when it is first used.
    pub(crate) fn dial_peer(&self, host: &HostId) -> Option<mainstay_rpc::AgentClient> {
        let address = *self.failover.setup.lock().coordination.hosts.get(host)?;
        let dial = self.guard_dialer(dial(
            &self.config.data_dir,
            (address, AGENT_PORT).into(),
            Some(host),
        ));
        Some(
            mainstay_rpc::AgentClient::remote(dial, "its agent does not answer")
                .with_claim(&self.claims.highest),
        )
    }

    /// Creates the clients of the other hosts and of etcd from the current setup. These connections
    /// carry only what failover needs.
    pub(crate) fn connect_peers(&self) {
        let lease_runtime = self.failover.lease_runtime();
        // The clients are created in the lease thread's runtime, so that their connections run
        // there.
        let _entered = lease_runtime.enter();
        let Setup { own: own_host, coordination, login } = self.failover.setup.lock().clone();
        // A host behind NAT reaches itself at its `listen` address.
        let address_of = |host| {
            coordination
                .listen
                .filter(|_| Some(host) == own_host.as_ref())
                .or(coordination.hosts.get(host).copied())
        };
        let dial_host = |host, port| {
            Some(dial(&self.config.data_dir, (address_of(host)?, port).into(), Some(host)))
        };
        let other_hosts = coordination.hosts.keys().filter(|host| Some(*host) != own_host.as_ref());
        let peers =
            other_hosts.filter_map(|host| Some((host.clone(), self.dial_peer(host)?))).collect();
        *self.failover.peers.lock() = peers;
        let external = login.iter().flat_map(|login| {
            coordination.external.iter().map(|address| dial_external_etcd(login, address))
        });
        let dialers =
            coordination.etcd.iter().filter_map(|host| dial_host(host, ETCD_PORT)).chain(external);
        let members: Vec<_> =
            dialers.map(|dial| mainstay_rpc::channel(self.guard_dialer(dial))).collect();
        *self.failover.etcd.lock() = (!members.is_empty()).then(|| {
            Arc::new(Etcd::new(members, coordination.incarnation, coordination.lease_ms()))
        });
    }

    /// Reads the changed leader keys from etcd, and applies them. Never returns. Keys that could
    /// not be applied are read again in the next round.
    async fn poll_leader_keys(self: Arc<Self>) {
        // All keys are read again for another etcd, and for clusters and nodes that are new on this
        // host.
        let mut revision = READ_ALL_KEYS;
        let mut last_scope = (0, vec![], vec![]);
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(etcd) = self.failover.etcd.lock().clone() else { continue };
            let incarnation = self.failover.setup.lock().coordination.incarnation;
            let local_nodes: Vec<Arc<FailoverNode>> =
                self.failover.nodes.lock().values().cloned().collect();
            // The scope is what the keys were read for: the incarnation of etcd, the clusters, and
            // the nodes.
            let scope = (
                incarnation,
                self.failover.clusters.lock().keys().cloned().collect(),
                local_nodes.iter().map(|failover_node| failover_node.id.clone()).collect(),
            );
            let Ok((latest_revision, changed)) =
                etcd.since(if scope == last_scope { revision } else { READ_ALL_KEYS }).await
            else {
                continue;
            };
            let _setup_lock = self.failover.setup_lock.lock().await;
            if !self.failover.is_current(&etcd) {
                continue;
            }
            *self.failover.etcd_answered_at.lock() = Some(boot_time());
            local_nodes
                .iter()
                .for_each(|failover_node| failover_node.machine.lock().on_etcd_answer(boot_time()));
            let mut are_all_applied = true;
            for (cluster, value) in changed {
                are_all_applied &= self
                    .apply_leader_key(&cluster, &value)
                    .await
                    .inspect_err(|e| tracing::warn!("{cluster} is not led by its key: {e}"))
                    .is_ok();
            }
            if are_all_applied {
                revision = latest_revision;
                last_scope = scope;
            }
        }
    }

    /// Starts a state machine for each node of this host that is a member of a cluster and has
    /// none. Never returns.
    async fn run_failover_machines(self: &Arc<Self>) {
        let mut running = JoinSet::new();
        loop {
            let clusters: Vec<_> = self
                .failover
                .clusters
                .lock()
                .values()
                .map(|leadership| leadership.members.clone())
                .collect();
            for (cluster, node) in clusters
                .iter()
                .flat_map(|members| members.nodes.keys().map(|node| (&members.cluster, node)))
            {
                if self.failover.node(node).is_none() && self.registry.get(node).is_ok() {
                    match self.add_failover_node(cluster, node) {
                        Ok(failover_node) => {
                            drop(running.spawn(self.clone().run_and_clean_up(failover_node)))
                        }
                        Err(e) => tracing::error!("{node} takes no part in failover: {e}"),
                    }
                }
            }
            while let Some(ended) = running.try_join_next() {
                resume_panic(ended);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn failover_timing(&self) -> Timing {
        Timing::with_lease(self.failover.setup.lock().coordination.lease_ms())
    }

    pub(super) fn new_machine(&self, node: &NodeId, durable: DurableState) -> FailoverMachine {
        let timing = self.failover_timing();
        let mut machine = FailoverMachine::new(node.clone(), durable, timing, boot_time());
        let record = self.registry.get(node);
        // An engine whose replicas acknowledge writes only with a permission (a grant), such as
        // MySQL, discards at a restart what a replica has received and not applied.
        machine.loses_received =
            record.is_ok_and(|record| self.ack_grants(&record.plan.engine).is_some());
        machine
    }

    /// Creates the node's state machine from its saved state, and registers it.
    fn add_failover_node(&self, cluster: &ClusterId, node: &NodeId) -> Result<Arc<FailoverNode>> {
        let durable = self.failover.saved_state(node)?;
        let machine = self.new_machine(node, durable.clone()).into();
        let failover_node = Arc::new(FailoverNode {
            id: node.clone(),
            cluster: cluster.clone(),
            machine,
            applied: AppliedState { durable, gates: None }.into(),
            wake: Default::default(),
            probe_now: Default::default(),
            sealing: Default::default(),
            has_lapsed: Default::default(),
            poll_answers: Default::default(),
            replica_link: Default::default(),
            monitor: Default::default(),
        });
        self.failover.nodes.lock().insert(node.clone(), failover_node.clone());
        Ok(failover_node)
    }

    /// Runs the node's state machine, and then removes its gates and its saved state, as its
    /// address may be given to another node.
    async fn run_and_clean_up(self: Arc<Self>, failover_node: Arc<FailoverNode>) {
        self.run_failover_machine(&failover_node).await;
        // This has no deadline, as a gate that is left behind would close the next node's address.
        loop {
            let gates_removed = self.config.endpoint.set_gates(&failover_node.id, &[]).await;
            let state_removed =
                self.failover.save::<DurableState>(failover_node.id.as_str(), None).await;
            if gates_removed.is_ok() && state_removed.is_ok() {
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.failover.nodes.lock().remove(&failover_node.id);
    }
}
