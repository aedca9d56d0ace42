//! Polls the replicas of a MySQL or MariaDB primary, and answers such polls.
//!
//! Such a primary counts the acknowledgement of any replica that sends one. So a replica sends none
//! without a grant, which is a permission from the primary's agent. Each poll gives or ends the
//! grant, and returns the position that the replica has received.
//!
//! Each answer has a ticket, a number that grows with each poll that gives no grant. A grant must
//! carry the current ticket, so that a delayed poll cannot renew a grant that has ended.

use crate::{
    agent::{Agent, CallContext},
    lead::{
        engine_actions::{should_serve, with_timeout},
        state::FailoverNode,
    },
};
use futures::{StreamExt, stream::FuturesUnordered};
use mainstay_coordination::Acknowledgers;
use mainstay_drivers::synchronous::{AckGrants, AckState, ReplicaLink};
use mainstay_model::{Error, ErrorCode, NodeId, Result, leader::ClusterMembers};
use mainstay_rpc::verbs::{PollReplica, PolledReplica};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The pause between two polls while writes may wait for the replica, and between two checks of
/// whether its grant has changed.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// Polls are frequent for this long after a change of the grant.
const FAST_POLLING_PERIOD: Duration = Duration::from_secs(3);
const POLL_TIMEOUT: Duration = Duration::from_secs(4);
/// A replica whose last answer is older does not count as connected.
const MAX_ANSWER_AGE: Duration = Duration::from_secs(2);

impl FailoverNode {
    fn recent_answers(&self) -> Vec<(NodeId, PolledReplica)> {
        let answers = self.poll_answers.lock();
        let recent = answers.iter().filter(|(_, (_, at))| at.elapsed() < MAX_ANSWER_AGE);
        recent.map(|(id, (answer, _))| (id.clone(), *answer)).collect()
    }

    /// Returns the received position of each connected replica.
    pub fn received_positions(&self) -> BTreeMap<NodeId, Option<u64>> {
        let mut answers = self.recent_answers();
        answers.retain(|(_, answer)| answer.received.is_some());
        answers.into_iter().map(|(id, answer)| (id, answer.received)).collect()
    }

    /// Returns the most that a replica with a grant has received.
    pub fn acknowledged_position(&self) -> Option<u64> {
        let answers = self.recent_answers().into_iter().map(|(_, answer)| answer);
        answers.filter(|answer| answer.acknowledges).filter_map(|answer| answer.received).max()
    }

    /// Finds out whose acknowledgements the primary counts. If it counts more connections than
    /// there are replicas with a grant, a foreign client acknowledges writes. `state` was read
    /// after `asked_at`, in milliseconds since the boot.
    pub fn judge_acknowledgers(&self, state: AckState, asked_at: u64) -> Acknowledgers {
        let answers = self.recent_answers();
        let replicas = answers.iter().filter(|(_, answer)| answer.acknowledges);
        let connected = replicas.filter(|(_, answer)| answer.received.is_some()).count();
        if !state.waits {
            Acknowledgers::Nobody { asked_at }
        } else if state.has_other_readers && state.acknowledgers > connected {
            Acknowledgers::Foreign
        } else {
            Acknowledgers::AsConfigured
        }
    }
}

impl Agent {
    pub(crate) fn ack_grants(&self, engine: &str) -> Option<&dyn AckGrants> {
        self.engine(engine).ok()?.capabilities().synchronous?.grants()
    }

    /// Polls the node's replicas whenever it is a primary that needs that. Never returns.
    pub(crate) async fn poll_replicas(&self, failover_node: &FailoverNode) {
        let record = self.registry.get(&failover_node.id);
        if record.is_ok_and(|record| self.ack_grants(&record.plan.engine).is_none()) {
            return std::future::pending().await;
        }
        let mut polled = BTreeSet::new();
        let mut polls = FuturesUnordered::new();
        loop {
            let members = self.current_members(failover_node);
            let due =
                members.map(|members| failover_node.machine.lock().replicas_to_poll(&members));
            for replica in due.into_iter().flatten() {
                if polled.insert(replica.clone()) {
                    polls.push(self.keep_polling(failover_node, replica));
                }
            }
            tokio::select! {
                Some(replica) = polls.next() => drop(polled.take(&replica)),
                () = sleep(SHORT_INTERVAL * 2) => {}
            }
        }
    }

    /// Polls one replica until that is no longer needed, and then returns its ID.
    async fn keep_polling(&self, failover_node: &FailoverNode, replica: NodeId) -> NodeId {
        let machine = &failover_node.machine;
        let is_due =
            |members: &ClusterMembers| machine.lock().replicas_to_poll(members).contains(&replica);
        let mut last = PolledReplica::default();
        let mut changed_at = Instant::now();
        while let Some(members) = self.current_members(failover_node).filter(is_due) {
            let is_granted = machine.lock().begin_poll(&replica, last.received.is_some());
            let grant = is_granted.then_some(last.ticket);
            let answer = self.send_poll(failover_node, &members, &replica, grant).await;
            if let Ok(answer) = answer {
                failover_node.poll_answers.lock().insert(replica.clone(), (answer, Instant::now()));
                if answer.acknowledges && !last.acknowledges {
                    // Writes from before the grant may wait for the next probe.
                    failover_node.probe_now.notify_one();
                }
                if !is_granted && !answer.acknowledges {
                    machine.lock().on_grant_ended(&replica);
                }
            }
            last = answer.unwrap_or(PolledReplica { received: None, ..last });
            // The next poll comes sooner while a new grant is not in effect, as writes may wait for
            // it. Any change of the wanted grant ends the pause. With `true`, `wants_grant` answers
            // as if the replica were connected.
            let is_awaited = machine.lock().wants_grant(&replica, true) && !last.acknowledges;
            let polls_fast = is_awaited && changed_at.elapsed() < FAST_POLLING_PERIOD;
            let was_wanted = machine.lock().wants_grant(&replica, true);
            let change = async {
                while machine.lock().wants_grant(&replica, true) == was_wanted {
                    sleep(SHORT_INTERVAL).await;
                }
            };
            if timeout(if polls_fast { SHORT_INTERVAL } else { POLL_INTERVAL }, change)
                .await
                .is_ok()
            {
                changed_at = Instant::now();
            }
        }
        failover_node.poll_answers.lock().remove(&replica);
        replica
    }

    async fn send_poll(
        &self,
        failover_node: &FailoverNode,
        members: &ClusterMembers,
        replica: &NodeId,
        grant: Option<u64>,
    ) -> Result<PolledReplica> {
        // A grant is saved before it is sent, so that a restarted agent knows of it.
        if !failover_node.applied.lock().await.durable.grants.contains(replica) && grant.is_some() {
            self.save_and_set_gates(failover_node).await?;
        }
        let host = members.nodes.get(replica).map(|member| &member.host);
        let Some(peer) = host.and_then(|host| self.failover.peers.lock().get(host).cloned()) else {
            // A host that was removed reaches no node.
            return Ok(PolledReplica::default());
        };
        let plan = self.registry.get(&failover_node.id)?.plan;
        let address = (plan.address, plan.port).into();
        let verb = PollReplica { node: replica.clone(), primary: plan.id, address, grant };
        let reply = timeout(POLL_TIMEOUT, peer.call(&verb)).await;
        reply.unwrap_or_else(|_| Err(Error::timed_out("the replica's agent did not answer")))
    }

    /// Answers a poll on the replica's host. It turns the replica's acknowledgements on or off,
    /// unless the poll has an outdated ticket.
    pub(crate) async fn poll_replica(
        &self,
        verb: PollReplica,
        context: &CallContext,
    ) -> Result<PolledReplica> {
        let not_ready = || Error::unavailable(ErrorCode::NoMember, "the node is no member yet");
        let failover_node = self.failover.node(&verb.node).ok_or_else(not_ready)?;
        // The lock also keeps a late grant from overtaking its end.
        let mut kept_link = failover_node.replica_link.lock().await;
        let (is_current, ticket) =
            failover_node.machine.lock().admit_poll(&verb.primary, verb.grant);
        let idle = PolledReplica { ticket, ..PolledReplica::default() };
        let record = self.registry.get(&verb.node)?;
        let grants = self.ack_grants(&record.plan.engine).ok_or_else(not_ready)?;
        // A session that fails, or whose call is cancelled, is not used again.
        let mut link: Box<dyn ReplicaLink> = match kept_link.take() {
            Some(link) => link,
            // No grant survives a stop of the engine.
            None if !self.is_running(&verb.node).await? => return Ok(idle),
            None => grants.open_link(&self.node(&record.plan).await?).await?,
        };
        let mut state = link.read(verb.address).await?;
        let is_granted = verb.grant.is_some() && should_serve(&record);
        if is_current && state.needs_update(is_granted) {
            let _lock =
                with_timeout(self.locks.acquire(verb.node.as_str(), &context.progress)).await?;
            let node = self.node(&self.registry.get(&verb.node)?.plan).await?;
            state = link.update(&node, verb.address, is_granted).await?;
        }
        *kept_link = Some(link);
        let received = state.received.filter(|_| state.has_caught_up && should_serve(&record));
        Ok(PolledReplica { received, acknowledges: state.acknowledges, ticket })
    }
}
