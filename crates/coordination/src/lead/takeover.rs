//! A takeover: claim the leader key, cut all nodes off from the old primary, and give the role to
//! the candidate with the most data.
//!
//! The key goes through the phases `Electing`, `Elected` and `Held` (the new primary is being
//! promoted), and then is `Open` again. A *sealed* node no longer replicates from the old primary,
//! so its position is final. A node that has *promised* the primary a lease joins no takeover until
//! that ends. All times are milliseconds of a monotonic clock.

use super::{
    AFTER_OUTAGE_MS, Action, ETCD_FRESH_MS, Engine, EngineAction, FailoverMachine, RETRY_MS,
};
use mainstay_model::{
    NodeId, election,
    leader::{
        ClusterMembers, ElectionReply, FailoverTimings, LeaderPhase, LeaderRecord, ReplacedPrimary,
        ReplicationMode,
    },
};
use std::collections::BTreeMap;

/// The old primary gets the role back if the candidates have not answered after this long.
const CANDIDATES_TIMEOUT_MS: u64 = 2_000;

#[derive(Default)]
pub(super) struct State {
    promised_until: u64,
    /// A claim was sent, and may yet succeed.
    pub claimed: bool,
    election: Option<Election>,
    /// The epochs in which this node was elected, and began and finished applying what it has.
    pub applying_for: Option<u64>,
    pub applied_for: Option<u64>,
}

struct Election {
    epoch: u64,
    started_at: u64,
    asked_at: Option<u64>,
    answers: BTreeMap<NodeId, ElectionReply>,
}

impl State {
    pub fn promised_until(promised_until: u64) -> State {
        State { promised_until, ..State::default() }
    }
}

impl FailoverMachine {
    /// Answers a primary's request for a promise. `true` means that this node joins no takeover
    /// until a lease that begins now has ended.
    pub fn promise(&mut self, epoch: u64, now: u64) -> bool {
        let agrees = !self.takeover.claimed
            && self.durable.sealed <= epoch
            && self.key().is_none_or(|key| key.epoch <= epoch);
        if agrees {
            self.takeover.promised_until = now + self.timing.stale;
        }
        agrees
    }

    /// Seals this node for the election of `epoch`, which cuts it off from `primary`. Returns
    /// whether it is sealed and may answer. It refuses if the election is outdated. Unless it is
    /// `primary` itself, it also refuses while its promise lasts, or while it still has the primary
    /// role (`durable.led`).
    pub fn seal(&mut self, epoch: u64, primary: &NodeId, now: u64) -> bool {
        let is_over = self.key().is_some_and(|key| {
            key.epoch > epoch || key.epoch == epoch && key.phase != LeaderPhase::Electing
        });
        let has_promised = *primary != self.me && now < self.takeover.promised_until;
        if epoch < self.durable.sealed
            || is_over
            || has_promised
            || self.durable.led.is_some() && *primary != self.me
        {
            return false;
        }
        self.durable.sealed = epoch;
        self.durable
            .cut_off_from
            .extend(Some(primary.clone()).filter(|primary| *primary != self.me));
        true
    }

    pub fn on_election_reply(&mut self, from: NodeId, epoch: u64, answer: ElectionReply) {
        if let Some(election) =
            self.takeover.election.as_mut().filter(|election| election.epoch == epoch)
        {
            election.answers.insert(from, answer);
        }
    }

    /// Takes the next step of a takeover: claims the key, runs the election that this node has
    /// claimed, or accepts the role. Does nothing without etcd, during a write, or while the key is
    /// paused.
    pub(super) fn take_over(
        &mut self,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        let has_etcd =
            self.etcd_at.is_some_and(|at| now < at + ETCD_FRESH_MS) && self.writing.is_none();
        let Some(key) = self.key().filter(|key| has_etcd && !key.paused).cloned() else { return };
        let is_mine = key.node == self.me && self.durable.sealed <= key.epoch;
        match key.phase {
            LeaderPhase::Electing if is_mine => self.run_election(key, members, now, actions),
            LeaderPhase::Elected if is_mine && self.must_apply(&key) => {
                let has_begun = self.start_work(EngineAction::ApplyReceived, now, actions);
                let epoch = has_begun.then_some(key.epoch);
                self.takeover.applying_for = epoch.or(self.takeover.applying_for);
            }
            LeaderPhase::Elected if is_mine => self.write(self.held_by_me(key), now, actions),
            _ if self.may_claim(&key, now) => {
                self.takeover.claimed = true;
                // An earlier takeover that did not finish counts towards the duration of this one.
                let before = key
                    .timings
                    .filter(|_| key.phase != LeaderPhase::Open)
                    .map_or(0, FailoverTimings::total_ms);
                let timings = Some(FailoverTimings::new(before + now.saturating_sub(self.seen_at)));
                self.write(
                    LeaderRecord {
                        epoch: key.epoch + 1,
                        phase: LeaderPhase::Electing,
                        node: self.me.clone(),
                        timings,
                        ..key
                    },
                    now,
                    actions,
                );
            }
            _ => {}
        }
    }

    /// Whether this node may begin an election. A candidate may if the key is stale (unchanged for
    /// longer than a lease) or vacant (given up by the primary), and its promise has ended. The old
    /// primary may only if the key is stale and has no leader.
    fn may_claim(&self, key: &LeaderRecord, now: u64) -> bool {
        let is_stale = now
            >= (self.seen_at.max(self.resumed_at.unwrap_or(0)) + self.timing.stale)
                .max(self.etcd_since + AFTER_OUTAGE_MS);
        if key.last_primary == self.me {
            return is_stale && !key.has_leader();
        }
        let is_candidate = key.allows_takeover()
            && key.candidates.contains(&self.me)
            && matches!(self.observation.engine, Engine::Replica { .. });
        is_candidate
            && now >= self.takeover.promised_until
            && (is_stale || key.phase == LeaderPhase::Vacant)
    }

    /// Asks the nodes that have not answered to seal themselves, and writes the successor to the
    /// key as soon as the answers decide it.
    fn run_election(
        &mut self,
        key: LeaderRecord,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        let fresh = Election {
            epoch: key.epoch,
            started_at: now,
            asked_at: None,
            answers: BTreeMap::new(),
        };
        let current = self.takeover.election.take().filter(|election| election.epoch == key.epoch);
        let election = self.takeover.election.insert(current.unwrap_or(fresh));
        if election.asked_at.is_none_or(|at| now >= at + RETRY_MS) {
            election.asked_at = Some(now);
            let missing = members.nodes.keys().filter(|node| !election.answers.contains_key(node));
            actions.extend(missing.map(|to| Action::Seal {
                to: to.clone(),
                epoch: key.epoch,
                primary: key.last_primary.clone(),
            }));
        }
        let Some((node, lost_bytes)) =
            choose_successor(&key, members, &election.answers, now - election.started_at)
        else {
            return;
        };
        let timings = key.timings.map(|timings| FailoverTimings {
            chosen_ms: Some(now - election.started_at),
            ..timings
        });
        let mut next = LeaderRecord { phase: LeaderPhase::Elected, node, timings, ..key };
        next.replaced.retain(|replaced| replaced.node != next.last_primary);
        next.replaced.extend(
            (next.node != next.last_primary)
                .then(|| ReplacedPrimary { node: next.last_primary.clone(), lost_bytes }),
        );
        let is_ready = next.node == self.me && !self.must_apply(&next);
        self.write(if is_ready { self.held_by_me(next) } else { next }, now, actions);
    }

    /// Whether a crash could still take acknowledged writes from this elected node. Until it holds
    /// the key, the old primary can get the role back.
    fn must_apply(&self, key: &LeaderRecord) -> bool {
        self.loses_received
            && key.replication != ReplicationMode::Async
            && key.last_primary != self.me
            && self.takeover.applied_for != Some(key.epoch)
    }

    /// Returns the key with this node as the primary. The engine may be promoted only after this
    /// write is confirmed.
    fn held_by_me(&self, key: LeaderRecord) -> LeaderRecord {
        LeaderRecord {
            phase: LeaderPhase::Held,
            replaced: key.replaced,
            timings: key.timings,
            ..LeaderRecord::with_primary(&self.me, key.epoch, key.replication)
        }
    }
}

/// Chooses the new primary, with the bytes that it is known to lack (`None` if it has every
/// acknowledged write). If no candidate qualifies, the old primary may get the role back. Returns
/// `None` while there are too few answers.
fn choose_successor(
    key: &LeaderRecord,
    members: &ClusterMembers,
    answers: &BTreeMap<NodeId, ElectionReply>,
    waited: u64,
) -> Option<(NodeId, Option<u64>)> {
    let region = |node: &NodeId| members.nodes.get(node).map(|member| &member.region);
    // Of equal candidates, a verified one wins, then one outside the old primary's region.
    let rank = |node: &NodeId| {
        (members.unverified.contains(node), region(node) == region(&key.last_primary))
    };
    let candidate = election::winner(key, answers, waited >= RETRY_MS, rank);
    let is_back = answers.get(&key.last_primary) == Some(&ElectionReply::Primary)
        && (waited >= CANDIDATES_TIMEOUT_MS || !key.allows_takeover());
    candidate.or_else(|| is_back.then(|| (key.last_primary.clone(), None)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{ClusterId, node::WalPosition};

    fn members(unverified: &[NodeId]) -> ClusterMembers {
        ClusterMembers {
            unverified: unverified.iter().cloned().collect(),
            ..ClusterMembers::new(ClusterId::new())
        }
    }

    #[test]
    fn a_restarted_replica_allows_a_takeover_only_if_no_node_has_more_than_the_successor() {
        use ElectionReply::{Primary, PrimaryWithoutData, Replica, RestartedReplica};
        let [old, first, second] = [(); 3].map(|()| NodeId::new());
        let at = |bytes| WalPosition::from_bytes("h", "", bytes);
        let key = LeaderRecord {
            candidates: [first.clone(), second.clone()].into(),
            candidate_has_all_writes: true,
            position: Some(at(8)),
            ..LeaderRecord::with_primary(&old, 1, ReplicationMode::Sync)
        };
        let deleted = || Some(PrimaryWithoutData);
        let restarted = |bytes| Some(RestartedReplica(at(bytes)));
        let intact = |bytes| Some(Replica(at(bytes)));
        for (replies, expected) in [
            ([deleted(), intact(9), restarted(9)], Some((&first, Some(0)))),
            ([deleted(), intact(9), intact(10)], Some((&second, None))),
            ([deleted(), intact(9), restarted(10)], None),
            ([deleted(), intact(7), restarted(7)], None),
            ([deleted(), restarted(9), restarted(9)], None),
            ([deleted(), intact(9), None], None),
            ([None, intact(9), restarted(5)], None),
            ([Some(Primary), intact(9), restarted(5)], Some((&old, None))),
        ] {
            let answers = [&old, &first, &second].into_iter().cloned().zip(replies);
            let answers = answers.filter_map(|(node, reply)| Some((node, reply?))).collect();
            let chosen = choose_successor(&key, &members(&[]), &answers, CANDIDATES_TIMEOUT_MS);
            assert_eq!(chosen, expected.map(|(node, lost)| (node.clone(), lost)), "{answers:?}");
        }
    }

    #[test]
    fn an_unverified_candidate_takes_over_only_if_it_has_more() {
        let mut nodes = [NodeId::new(), NodeId::new()];
        nodes.sort();
        let [rewound, verified] = nodes.clone();
        let key = LeaderRecord {
            candidates: nodes.into(),
            candidate_has_all_writes: true,
            ..LeaderRecord::with_primary(&NodeId::new(), 1, ReplicationMode::Sync)
        };
        let members = members(std::slice::from_ref(&rewound));
        let at = |bytes| ElectionReply::Replica(WalPosition::from_bytes("h", "", bytes));
        for (bytes, expected) in [(9, &verified), (10, &rewound)] {
            let answers = BTreeMap::from([(rewound.clone(), at(bytes)), (verified.clone(), at(9))]);
            assert_eq!(
                choose_successor(&key, &members, &answers, 0),
                Some((expected.clone(), None))
            );
        }
    }
}
