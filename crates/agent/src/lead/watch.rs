//! The background loops of failover: poll etcd, keep this host's etcd member running, and run a
//! state machine for each node.

use crate::{
    agent::Agent,
    host::network::{dial, dial_external_etcd},
    lead::{
        lease_thread::{LeaseThread, pass_on_panic},
        state::{FailoverNode, Setup},
    },
};
use mainstay_coordination::{DurableState, Etcd, FailoverMachine, Timing};
use mainstay_gateway::boot_time;
use mainstay_model::{ClusterId, HostId, NodeId, Result, fleet::AGENT_PORT, leader::ETCD_PORT};
use std::{sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::sleep};

const READ_EVERY: Duration = Duration::from_millis(150);
const KEEP_EVERY: Duration = Duration::from_secs(2);

impl Agent {
    /// Never returns. On one machine there is nothing to do.
    pub async fn lead(self: Arc<Self>) {
        let urgent = LeaseThread::start();
        *self.failover.urgent.lock() = Some(urgent.handle());
        self.connect_peers();
        let member = async {
            loop {
                if self.failover.setup.lock().own.is_some() {
                    let _changing = self.failover.changing_etcd.lock().await;
                    let _ = self.keep_etcd().await.inspect_err(|e| {
                        tracing::warn!("this host's member of etcd does not run: {e}")
                    });
                }
                sleep(KEEP_EVERY).await;
            }
        };
        let reading = urgent.handle().spawn(self.clone().read_keys());
        tokio::join!(
            async { pass_on_panic(reading.await) },
            self.run_leads(),
            member,
            self.serve_health()
        );
    }

    /// A new connection, which is made when it is first used.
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

    /// By the setup as it is now. These connections carry only what failover needs.
    pub(crate) fn connect_peers(&self) {
        let urgent = self.failover.urgent();
        let _entered = urgent.enter();
        let Setup { own, coordination, login } = self.failover.setup.lock().clone();
        let address = |host| {
            coordination
                .listen
                .filter(|_| Some(host) == own.as_ref())
                .or(coordination.hosts.get(host).copied())
        };
        let to = |host, port| {
            Some(dial(&self.config.data_dir, (address(host)?, port).into(), Some(host)))
        };
        let others = coordination.hosts.keys().filter(|host| Some(*host) != own.as_ref());
        let peers = others.filter_map(|host| Some((host.clone(), self.dial_peer(host)?))).collect();
        *self.failover.peers.lock() = peers;
        let external = login
            .iter()
            .flat_map(|login| coordination.external.iter().map(|to| dial_external_etcd(login, to)));
        let dials = coordination.etcd.iter().filter_map(|host| to(host, ETCD_PORT)).chain(external);
        let members: Vec<_> =
            dials.map(|dial| mainstay_rpc::channel(self.guard_dialer(dial))).collect();
        *self.failover.etcd.lock() = (!members.is_empty()).then(|| {
            Arc::new(Etcd::new(members, coordination.incarnation, coordination.lease_ms()))
        });
    }

    async fn read_keys(self: Arc<Self>) {
        // All keys are read again for another etcd, and for clusters and nodes that are new here.
        let mut revision = 0;
        let mut read_for = (0, vec![], vec![]);
        loop {
            sleep(READ_EVERY).await;
            let Some(etcd) = self.failover.etcd.lock().clone() else { continue };
            let life = self.failover.setup.lock().coordination.incarnation;
            let locals: Vec<Arc<FailoverNode>> =
                self.failover.locals.lock().values().cloned().collect();
            let now_for = (
                life,
                self.failover.clusters.lock().keys().cloned().collect(),
                locals.iter().map(|l| l.id.clone()).collect(),
            );
            let Ok((now, changed)) =
                etcd.since(if now_for == read_for { revision } else { 0 }).await
            else {
                continue;
            };
            let _life = self.failover.changing_etcd.lock().await;
            if !self.failover.is_current(&etcd) {
                continue;
            }
            *self.failover.etcd_heard_at.lock() = Some(boot_time());
            locals.iter().for_each(|local| local.lead.lock().heard_etcd(boot_time()));
            let mut is_noted = true;
            for (cluster, value) in changed {
                is_noted &= self
                    .note_key(&cluster, &value)
                    .await
                    .inspect_err(|e| tracing::warn!("{cluster} is not led by its key: {e}"))
                    .is_ok();
            }
            if is_noted {
                (revision, read_for) = (now, now_for);
            }
        }
    }

    async fn run_leads(self: &Arc<Self>) {
        let mut running = JoinSet::new();
        loop {
            let all: Vec<_> = self
                .failover
                .clusters
                .lock()
                .values()
                .map(|shared| shared.members.clone())
                .collect();
            for (cluster, node) in all
                .iter()
                .flat_map(|members| members.nodes.keys().map(|node| (&members.cluster, node)))
            {
                if self.failover.local(node).is_none() && self.registry.get(node).is_ok() {
                    match self.new_local(cluster, node) {
                        Ok(local) => drop(running.spawn(self.clone().run_to_its_end(local))),
                        Err(e) => tracing::error!("{node} takes no part in failover: {e}"),
                    }
                }
            }
            while let Some(ended) = running.try_join_next() {
                pass_on_panic(ended);
            }
            sleep(READ_EVERY).await;
        }
    }

    pub(crate) fn timing(&self) -> Timing {
        Timing::with_lease(self.failover.setup.lock().coordination.lease_ms())
    }

    fn new_local(&self, cluster: &ClusterId, node: &NodeId) -> Result<Arc<FailoverNode>> {
        let kept = self.failover.kept(node)?;
        let lead =
            FailoverMachine::new(node.clone(), kept.clone(), self.timing(), boot_time()).into();
        let (wake, look_now, sealing) = Default::default();
        let local = Arc::new(FailoverNode {
            id: node.clone(),
            cluster: cluster.clone(),
            lead,
            applied: (kept, None).into(),
            wake,
            look_now,
            sealing,
        });
        self.failover.locals.lock().insert(node.clone(), local.clone());
        Ok(local)
    }

    /// Its address may be given to another node, so its gates must not stay.
    async fn run_to_its_end(self: Arc<Self>, local: Arc<FailoverNode>) {
        self.run_lead(&local).await;
        while self
            .config
            .endpoint
            .set_gates(&local.id, &[])
            .await
            .and(self.failover.save::<DurableState>(local.id.as_str(), None).await)
            .is_err()
        {
            sleep(KEEP_EVERY).await;
        }
        self.failover.locals.lock().remove(&local.id);
    }
}
