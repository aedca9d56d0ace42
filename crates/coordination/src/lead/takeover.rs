//! A takeover: claim the leader key, cut all nodes off from the old primary, and give the role to
//! the heir with the most data.

use super::{AFTER_OUTAGE, AGAIN, Action, Engine, FRESH, Lead};
use mainstay_model::{
    NodeId,
    leader::{Key, Members, Phase, Replaced, Replication, Sealed, Timeline},
    node::Position,
};
use std::{cmp::Reverse, collections::BTreeMap};

/// The old primary gets the role again if the heirs have not answered after so long.
const FOR_HEIRS: u64 = 2_000;
/// In `async` mode no replica takes over that lacks more.
const MOST_LOST_BYTES: u64 = 64 << 20;

#[derive(Default)]
pub(super) struct State {
    promised_until: u64,
    /// A claim was sent, and may yet succeed.
    pub claimed: bool,
    choice: Option<Choice>,
}

struct Choice {
    epoch: u64,
    began: u64,
    asked_at: Option<u64>,
    answers: BTreeMap<NodeId, Sealed>,
}

impl State {
    pub fn promised_until(promised_until: u64) -> State {
        State { promised_until, ..State::default() }
    }
}

impl Lead {
    /// Yes means that this node takes part in no takeover until a lease that begins now has ended.
    pub fn promise(&mut self, epoch: u64, now: u64) -> bool {
        let yes = !self.takeover.claimed
            && self.kept.sealed <= epoch
            && self.key().is_none_or(|key| key.epoch <= epoch);
        if yes {
            self.takeover.promised_until = now + self.timing.stale;
        }
        yes
    }

    /// Whether this node is sealed for that epoch now, and may answer.
    pub fn seal(&mut self, epoch: u64, primary: &NodeId, now: u64) -> bool {
        let is_over = self.key().is_some_and(|key| {
            key.epoch > epoch || key.epoch == epoch && key.phase != Phase::Choosing
        });
        let has_promised = *primary != self.me && now < self.takeover.promised_until;
        if epoch < self.kept.sealed
            || is_over
            || has_promised
            || self.kept.led.is_some() && *primary != self.me
        {
            return false;
        }
        self.kept.sealed = epoch;
        self.kept.cut_off_from.extend(Some(primary.clone()).filter(|primary| *primary != self.me));
        true
    }

    pub fn answered(&mut self, from: NodeId, epoch: u64, answer: Sealed) {
        if let Some(choice) = self.takeover.choice.as_mut().filter(|choice| choice.epoch == epoch) {
            choice.answers.insert(from, answer);
        }
    }

    pub(super) fn take_over(&mut self, members: &Members, now: u64, actions: &mut Vec<Action>) {
        let has_etcd = self.etcd_at.is_some_and(|at| now < at + FRESH) && self.writing.is_none();
        let Some(key) = self.key().filter(|key| has_etcd && !key.paused).cloned() else { return };
        let is_mine = key.node == self.me && self.kept.sealed <= key.epoch;
        match key.phase {
            Phase::Choosing if is_mine => self.choose(key, members, now, actions),
            Phase::Given if is_mine => self.write(self.held(key), now, actions),
            _ if self.may_claim(&key, now) => {
                self.takeover.claimed = true;
                let before =
                    key.timeline.filter(|_| key.phase != Phase::Open).map_or(0, Timeline::total_ms);
                let timeline = Some(Timeline::noticed(before + now.saturating_sub(self.seen_at)));
                self.write(
                    Key {
                        epoch: key.epoch + 1,
                        phase: Phase::Choosing,
                        node: self.me.clone(),
                        timeline,
                        ..key
                    },
                    now,
                    actions,
                );
            }
            _ => {}
        }
    }

    fn may_claim(&self, key: &Key, now: u64) -> bool {
        let is_stale = now
            >= (self.seen_at.max(self.resumed_at.unwrap_or(0)) + self.timing.stale)
                .max(self.etcd_since + AFTER_OUTAGE);
        if key.by == self.me {
            return is_stale && !key.is_led();
        }
        let is_heir = key.can_be_taken()
            && key.heirs.contains(&self.me)
            && matches!(self.look.engine, Engine::Replica { .. });
        is_heir && now >= self.takeover.promised_until && (is_stale || key.phase == Phase::Vacant)
    }

    fn choose(&mut self, key: Key, members: &Members, now: u64, actions: &mut Vec<Action>) {
        let fresh =
            Choice { epoch: key.epoch, began: now, asked_at: None, answers: BTreeMap::new() };
        let kept = self.takeover.choice.take().filter(|choice| choice.epoch == key.epoch);
        let choice = self.takeover.choice.insert(kept.unwrap_or(fresh));
        if choice.asked_at.is_none_or(|at| now >= at + AGAIN) {
            choice.asked_at = Some(now);
            let missing = members.nodes.keys().filter(|node| !choice.answers.contains_key(node));
            actions.extend(missing.map(|to| Action::Seal {
                to: to.clone(),
                epoch: key.epoch,
                primary: key.by.clone(),
            }));
        }
        let Some((node, lost_bytes)) =
            successor(&key, members, &choice.answers, now - choice.began)
        else {
            return;
        };
        let timeline = key
            .timeline
            .map(|timeline| Timeline { chosen_ms: Some(now - choice.began), ..timeline });
        let mut next = Key { phase: Phase::Given, node, timeline, ..key };
        next.replaced.retain(|replaced| replaced.node != next.by);
        next.replaced
            .extend((next.node != next.by).then(|| Replaced { node: next.by.clone(), lost_bytes }));
        self.write(if next.node == self.me { self.held(next) } else { next }, now, actions);
    }

    /// Only once this is confirmed may the engine be promoted.
    fn held(&self, key: Key) -> Key {
        Key {
            phase: Phase::Held,
            replaced: key.replaced,
            timeline: key.timeline,
            ..Key::led_by(&self.me, key.epoch, key.replication)
        }
    }
}

/// Who gets the role, and what is lost by that. `None` while the answers are not enough.
fn successor(
    key: &Key,
    members: &Members,
    answers: &BTreeMap<NodeId, Sealed>,
    waited: u64,
) -> Option<(NodeId, Option<u64>)> {
    // The part of a history that no promotion changes.
    let origin = |position: &Position| position.history.split('/').next().map(String::from);
    let has = |heir: &NodeId| match answers.get(heir)? {
        Sealed::Replica(at)
            if key.position.as_ref().is_none_or(|last| origin(last) == origin(at)) =>
        {
            Some((heir.clone(), at.bytes))
        }
        _ => None,
    };
    let able: Vec<(NodeId, u64)> = key.heirs.iter().filter_map(has).collect();
    let is_async = key.replication == Replication::Async;
    // Any one of them may be the only one that has an acknowledged write.
    let is_enough =
        key.can_be_taken() && (able.len() == key.heirs.len() || is_async && waited >= AGAIN);
    let region = |node: &NodeId| members.nodes.get(node).map(|member| &member.region);
    let best = able.into_iter().min_by_key(|(node, bytes)| {
        (Reverse(*bytes), region(node) == region(&key.by), node.clone())
    });
    let lost = |bytes: u64| {
        is_async.then(|| key.position.as_ref().map_or(0, |last| last.bytes.saturating_sub(bytes)))
    };
    let heir = best
        .map(|(node, bytes)| (node, lost(bytes)))
        .filter(|(_, lost)| is_enough && *lost <= Some(MOST_LOST_BYTES));
    let is_back = answers.get(&key.by) == Some(&Sealed::Primary)
        && (waited >= FOR_HEIRS || !key.can_be_taken());
    heir.or_else(|| is_back.then(|| (key.by.clone(), None)))
}
