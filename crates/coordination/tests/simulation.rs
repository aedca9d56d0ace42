//! Three nodes with the very state machine that agents run, one key, clocks that differ, and a
//! network that loses and delays messages. Agents are stopped and restarted, engines crash, links
//! break one way or both. Then everything heals.
//!
//! Checked: never two nodes that clients reach and that take writes; in `sync` and `strict` mode
//! each new primary has every acknowledged write; healed, there is a primary again. A failure names
//! its seed.

use mainstay_coordination::{
    Acknowledgers, Action, DurableState, Engine, EngineAction, EngineObservation, FailoverMachine,
    OwnGate, Timing,
};
use mainstay_model::{
    ClusterId, HostId, NodeId,
    leader::{
        ClusterMembers, ElectionReply, LeaderPhase, LeaderRecord, MemberNode, ReplicationMode,
        VersionedRecord,
    },
    node::WalPosition,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::collections::BTreeSet;

#[path = "simulation/grants.rs"]
mod grants;

const TICK: u64 = 100;
const ETCD: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    None,
    /// The gateway lets clients through whatever it is told.
    NoGate,
    CandidatesWaitTooShort,
    /// The engine acknowledges alone although it was told to wait.
    AsyncCalledSync,
    ForgetsAtRestart,
    PromisesAlways,
    /// One clock nearly stands still. Two may then take writes, but no acknowledged one is lost.
    BrokenClock,
    /// A replica votes although it has lost its relay log.
    ForgetsItsRelayLog,
}

enum Message {
    Write(i64, LeaderRecord),
    Value(VersionedRecord),
    Wrote(u64, Option<i64>),
    Promise(u64, u64),
    Promised(u64),
    Seal(u64, NodeId),
    Answer(u64, ElectionReply),
    Done(u64, EngineAction),
    /// The number of the poll, and the grant.
    Poll(u64, Option<u64>),
    Polled(u64, grants::Answer),
}

struct Node {
    lead: FailoverMachine,
    /// Grows with each restart and each write: answers to earlier ones are not heard.
    life: u64,
    write: (u64, Option<u64>),
    rate: f64,
    stopped_until: u64,
    restarted_at: u64,
    gate: u64,
    is_up: bool,
    is_fenced: bool,
    /// `None` for a primary.
    follows: Option<usize>,
    waits_for: BTreeSet<NodeId>,
    log: Vec<u64>,
    link: grants::Link,
}

struct World {
    random: StdRng,
    flaw: Flaw,
    /// Whether the engine's primary cannot name its replicas.
    needs_grants: bool,
    acknowledgers: Acknowledgers,
    ids: Vec<NodeId>,
    members: ClusterMembers,
    nodes: Vec<Node>,
    value: VersionedRecord,
    links: [[bool; 4]; 4],
    under_way: Vec<(u64, usize, usize, Message)>,
    acknowledged: Vec<(usize, u64)>,
    now: u64,
    is_healed: bool,
    promotions: usize,
    kills: usize,
}

impl World {
    fn new(seed: u64, flaw: Flaw) -> World {
        let mut random = StdRng::seed_from_u64(seed);
        let ids = vec![NodeId::new(), NodeId::new(), NodeId::new()];
        let member = |id: &NodeId| {
            (
                id.clone(),
                MemberNode {
                    name: id.to_string(),
                    host: HostId::new(),
                    region: None,
                    address: ([127, 0, 0, 1], 1).into(),
                },
            )
        };
        let replication = [
            ReplicationMode::Async,
            ReplicationMode::Sync,
            ReplicationMode::Sync,
            ReplicationMode::Strict,
        ][random.random_range(0..4)];
        let members = ClusterMembers {
            cluster: ClusterId::new(),
            nodes: ids.iter().map(member).collect(),
            replication,
            leaving: BTreeSet::new(),
            fenced: Default::default(),
            unverified: BTreeSet::new(),
            starts_alone: false,
        };
        let node = |n: usize| Node {
            lead: FailoverMachine::new(ids[n].clone(), DurableState::default(), timing(flaw), 0),
            life: 0,
            write: (0, None),
            rate: if flaw == Flaw::BrokenClock && n == 0 {
                0.3
            } else {
                [0.99, 1.01][random.random_range(0..2)]
            },
            stopped_until: 0,
            restarted_at: 0,
            gate: u64::MAX,
            is_up: true,
            is_fenced: false,
            follows: (n > 0).then_some(0),
            waits_for: BTreeSet::new(),
            log: vec![],
            link: Default::default(),
        };
        let nodes = (0..3).map(node).collect();
        let value = VersionedRecord {
            revision: 1,
            record: LeaderRecord::with_primary(&ids[0], 1, replication),
        };
        let (under_way, acknowledged) = Default::default();
        World {
            random,
            flaw,
            acknowledgers: Acknowledgers::AsConfigured,
            needs_grants: seed % 2 == 1,
            ids,
            members,
            nodes,
            value,
            links: [[true; 4]; 4],
            under_way,
            acknowledged,
            now: 0,
            is_healed: false,
            promotions: 0,
            kills: 0,
        }
    }

    fn clock(&self, n: usize) -> u64 {
        (self.now as f64 * self.nodes[n].rate) as u64
    }

    fn number(&self, id: &NodeId) -> usize {
        self.ids.iter().position(|other| other == id).unwrap()
    }

    fn send(&mut self, from: usize, to: usize, message: Message) {
        let is_late = !self.is_healed && self.random.random_bool(0.02);
        let delay = if is_late {
            self.random.random_range(0..6000)
        } else {
            self.random.random_range(0..120)
        };
        if from == to || self.links[from][to] {
            self.under_way.push((self.now + delay, from, to, message));
        }
    }

    fn disturb(&mut self) {
        let n = self.number(&self.value.record.last_primary);
        let other = self.random.random_range(0..4);
        let n = if self.random.random_bool(0.5) { n } else { self.random.random_range(0..3) };
        match self.random.random_range(0..250) {
            0 => (0..4)
                .for_each(|other| (self.links[n][other], self.links[other][n]) = (false, false)),
            1 => (self.links[n][other], self.links[other][n]) = (false, false),
            2 => self.links[n][other] = false,
            3 => self.links[ETCD][n] = false,
            4 | 5 => self.links = [[true; 4]; 4],
            6 => self.nodes[n].is_up = false,
            7 => self.nodes[n].stopped_until = self.now + self.random.random_range(0..9000),
            8 => {
                let kept = if self.flaw == Flaw::ForgetsAtRestart {
                    DurableState::default()
                } else {
                    self.nodes[n].lead.durable.clone()
                };
                let lead = FailoverMachine::new(
                    self.ids[n].clone(),
                    kept,
                    timing(self.flaw),
                    self.clock(n),
                );
                let node = &mut self.nodes[n];
                (node.lead, node.life, node.write) =
                    (lead, node.life + 1, (node.write.0 + 1, None));
                node.restarted_at = self.now;
                node.link.forget_polls();
            }
            9 if self.random.random_bool(0.2) => {
                let pause = self.random.random_range(2000..9000);
                self.now += pause;
                self.nodes
                    .iter_mut()
                    .for_each(|node| node.stopped_until = node.stopped_until.max(self.now));
            }
            _ => {}
        }
    }

    fn is_reached(&self, n: usize) -> bool {
        self.nodes[n].is_up && (self.flaw == Flaw::NoGate || self.clock(n) < self.nodes[n].gate)
    }

    fn streams(&self, replica: usize, primary: usize) -> bool {
        let node = &self.nodes[replica];
        let log = &self.nodes[primary].log;
        let is_linked = self.links[replica][primary]
            && self.links[primary][replica]
            && !node.lead.durable.cut_off_from.contains(&self.ids[primary]);
        let is_prefix =
            node.log.last() == node.log.len().checked_sub(1).and_then(|last| log.get(last));
        node.is_up
            && node.follows == Some(primary)
            && is_linked
            && self.is_reached(primary)
            && is_prefix
    }

    fn position(&self, n: usize) -> WalPosition {
        WalPosition::from_bytes("one", String::new(), self.nodes[n].log.len() as u64)
    }

    fn look(&self, n: usize) -> EngineObservation {
        let engine = match self.nodes[n].follows {
            _ if !self.nodes[n].is_up => {
                return EngineObservation { engine: Engine::Down, ..EngineObservation::default() };
            }
            Some(primary) => Engine::Replica { is_connected: self.streams(n, primary) },
            None => Engine::Primary,
        };
        let replicas = (0..3)
            .filter(|r| self.streams(*r, n))
            .map(|r| (self.ids[r].clone(), Some(self.position(r).bytes)))
            .collect();
        let replicas = self.polled_replicas(n).unwrap_or(replicas);
        let position = Some(self.position(n));
        EngineObservation { engine, position, replicas, acknowledgers: self.acknowledgers }
    }

    fn set_gate(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        node.gate = match node.lead.own_gate() {
            OwnGate::Open => u64::MAX,
            OwnGate::Until(end) => end,
            OwnGate::Unchanged => node.gate,
        };
    }

    fn run_agent(&mut self, n: usize) {
        let now = self.clock(n);
        let look = self.look(n);
        if self.links[n][ETCD] {
            self.send(ETCD, n, Message::Value(self.value.clone()));
        }
        let node = &mut self.nodes[n];
        node.lead.loses_received = self.needs_grants;
        // The answers of polls are older than one tick, as they are younger than a real probe.
        if !self.needs_grants || look.engine != Engine::Primary || self.now % 500 < TICK {
            node.lead.on_observation(look, now);
        }
        if node.write.1.take_if(|sent| now > *sent + 700).is_some() {
            node.lead.on_write_finished(None, now);
        }
        let actions = node.lead.step(&self.members, now);
        self.set_gate(n);
        self.send_polls(n);
        for action in actions {
            match action {
                Action::Write { revision, key } => {
                    self.nodes[n].write = (self.nodes[n].write.0 + 1, Some(now));
                    self.send(
                        n,
                        ETCD,
                        Message::Write(revision * 1_000_000 + self.nodes[n].write.0 as i64, key),
                    );
                }
                Action::Promise { to, epoch, round } => {
                    self.send(n, self.number(&to), Message::Promise(epoch, round))
                }
                Action::Seal { to, epoch, primary } => {
                    self.send(n, self.number(&to), Message::Seal(epoch, primary))
                }
                Action::Kill { .. } => (self.nodes[n].is_up, self.kills) = (false, self.kills + 1),
                Action::Work(work) => self.send(n, n, Message::Done(self.nodes[n].life, work)),
            }
        }
    }

    fn work(&mut self, n: usize, work: EngineAction) -> Result<Option<u64>, String> {
        let upstream =
            if let EngineAction::Follow(id) = &work { Some(self.number(id)) } else { None };
        let is_sync = self.value.record.replication != ReplicationMode::Async;
        let may_run = self.nodes[n].lead.may_run(self.clock(n));
        if upstream.is_some_and(|primary| self.nodes[n].follows != Some(primary)) {
            self.nodes[n].link.forget_primary();
        }
        let knows_position = self.knows_position(n);
        let node = &mut self.nodes[n];
        match work {
            EngineAction::Start => {
                node.is_up |=
                    may_run && !node.is_fenced && (self.is_healed || self.random.random_bool(0.15))
            }
            EngineAction::Fence => (node.is_up, node.is_fenced) = (false, true),
            _ if !node.is_up => return Ok(None),
            EngineAction::ApplyReceived if !knows_position => return Ok(None),
            EngineAction::ApplyReceived => node.link.applied = node.log.len(),
            EngineAction::Follow(_) => node.follows = node.follows.and(upstream),
            EngineAction::WaitFor(nodes) => node.waits_for = nodes,
            EngineAction::Promote => {
                self.promotions += usize::from(node.follows.take().is_some());
                if is_sync
                    && self.acknowledged.iter().any(|(at, write)| node.log.get(*at) != Some(write))
                {
                    return Err("an acknowledged write is lost".into());
                }
            }
        }
        Ok(Some(node.log.len() as u64))
    }

    fn receive(&mut self, from: usize, to: usize, message: Message) -> Result<(), String> {
        if let Message::Write(numbers, record) = message {
            let is_current = numbers / 1_000_000 == self.value.revision;
            if is_current {
                self.value = VersionedRecord { revision: self.value.revision + 1, record };
            }
            self.send(
                ETCD,
                from,
                Message::Wrote(
                    (numbers % 1_000_000) as u64,
                    is_current.then_some(self.value.revision),
                ),
            );
            return Ok(());
        }
        match message {
            Message::Poll(number, grant) => self.answer_poll(from, to, number, grant),
            Message::Polled(number, answer) => self.take_answer(from, to, number, answer),
            _ => {}
        }
        let knows_position = self.knows_position(to);
        let now = self.clock(to);
        let id = self.ids.get(from).cloned();
        let position = self.position(to);
        let node = &mut self.nodes[to];
        match message {
            Message::Value(value) => {
                node.lead.on_leader_key(&value, now);
                node.lead.on_etcd_answer(now);
            }
            Message::Wrote(number, revision)
                if node.write.0 == number && node.write.1.take().is_some() =>
            {
                node.lead.on_write_finished(revision, now)
            }
            Message::Promise(epoch, round)
                if self.flaw == Flaw::PromisesAlways || node.lead.promise(epoch, now) =>
            {
                self.send(to, from, Message::Promised(round))
            }
            Message::Promised(round) => node.lead.on_promise(&id.unwrap(), round),
            Message::Seal(epoch, primary) if node.lead.seal(epoch, &primary, now) => {
                let answer = node
                    .lead
                    .as_sealed_primary()
                    .or((node.is_up && node.follows.is_some() && knows_position)
                        .then_some(ElectionReply::Replica(position)));
                answer
                    .into_iter()
                    .for_each(|answer| self.send(to, from, Message::Answer(epoch, answer)));
            }
            Message::Answer(epoch, answer) => {
                node.lead.on_election_reply(id.unwrap(), epoch, answer)
            }
            Message::Done(life, work) if node.life == life => {
                let outcome = self.work(to, work)?;
                self.nodes[to].lead.on_action_finished(outcome, now);
            }
            _ => {}
        }
        self.set_gate(to);
        Ok(())
    }

    /// Whether a write was acknowledged.
    fn write(&mut self) -> Result<bool, String> {
        let primaries: Vec<usize> =
            (0..3).filter(|n| self.nodes[*n].follows.is_none() && self.is_reached(*n)).collect();
        if primaries.len() > 1 && self.flaw != Flaw::BrokenClock {
            return Err("two primaries".into());
        }
        // A program on its host can use the node's own address, which has no gate. Only an agent
        // that runs can prevent that.
        let is_watched = |node: &Node| {
            self.now > node.stopped_until.max(node.restarted_at) + Timing::default().stale
        };
        let acknowledges = |node: &Node| {
            node.is_up && node.follows.is_none() && node.waits_for.is_empty() && is_watched(node)
        };
        if self.flaw != Flaw::BrokenClock
            && (0..3)
                .any(|n| acknowledges(&self.nodes[n]) && primaries.iter().any(|other| *other != n))
        {
            return Err("an old primary acknowledges at its own address".into());
        }
        let mut is_served = false;
        for n in primaries {
            self.nodes[n].log.push(self.now * 4 + n as u64);
            let log = self.nodes[n].log.clone();
            let have: Vec<usize> = (0..3)
                .filter(|r| self.streams(*r, n))
                .collect::<Vec<_>>()
                .into_iter()
                .filter(|_| self.random.random_bool(0.6))
                .collect();
            have.iter().for_each(|r| self.nodes[*r].log.clone_from(&log));
            let waits_for = &self.nodes[n].waits_for;
            if waits_for.is_empty()
                || self.flaw == Flaw::AsyncCalledSync
                || have.iter().any(|r| self.acknowledges(*r, n))
            {
                // With all before it, so the last one of each node is enough.
                self.acknowledged.retain(|(_, write)| write % 4 != n as u64);
                self.acknowledged.push((log.len() - 1, log[log.len() - 1]));
                is_served = true;
                let key = &self.value.record;
                if key.replication == ReplicationMode::Strict
                    && key.epoch > 1
                    && key.phase == LeaderPhase::Open
                    && have.is_empty()
                {
                    return Err("a strict primary acknowledges alone".into());
                }
                if n != self.number(&self.value.record.last_primary)
                    && self.value.record.replication != ReplicationMode::Async
                {
                    return Err("an old primary acknowledges".into());
                }
            }
        }
        Ok(is_served)
    }

    fn tick(&mut self) -> Result<bool, String> {
        self.now += TICK;
        let now = self.now;
        let stopped = [0, 1, 2, 3]
            .map(|n| self.nodes.get(n).is_some_and(|node| self.now < node.stopped_until));
        let due: Vec<_> =
            self.under_way.extract_if(.., |(at, _, to, _)| *at <= now && !stopped[*to]).collect();
        due.into_iter().try_for_each(|(_, from, to, message)| self.receive(from, to, message))?;
        self.lose_relay_logs();
        (0..3).filter(|n| !stopped[*n]).for_each(|n| self.run_agent(n));
        self.write()
    }
}

fn timing(flaw: Flaw) -> Timing {
    Timing {
        stale: if flaw == Flaw::CandidatesWaitTooShort { 2500 } else { Timing::default().stale },
        ..Timing::default()
    }
}

/// How many promotions there were.
fn walk(seed: u64, flaw: Flaw) -> Result<usize, String> {
    let mut world = World::new(seed, flaw);
    for tick in 0..450 {
        if tick > 30 {
            world.disturb();
        }
        world.tick()?;
    }
    (world.links, world.is_healed) = ([[true; 4]; 4], true);
    world.nodes.iter_mut().for_each(|node| node.stopped_until = node.stopped_until.min(world.now));
    for _ in 0..200 {
        // A `strict` primary whose replicas were all fenced, or have other data, rightly waits.
        let has_primary =
            |world: &World| (0..3).any(|n| world.nodes[n].follows.is_none() && world.is_reached(n));
        if world.tick()?
            || flaw != Flaw::None
            || world.value.record.replication == ReplicationMode::Strict && has_primary(&world)
        {
            return Ok(world.promotions);
        }
    }
    let nodes: Vec<_> = world
        .nodes
        .iter()
        .map(|n| (n.is_up, n.is_fenced, n.follows, n.gate, &n.waits_for, &n.lead.durable))
        .collect();
    Err(format!("no primary 20 s after all has healed: {:?}, {nodes:?}", world.value))
}

#[allow(clippy::disallowed_methods, reason = "the soak is asked for by the environment")]
fn walks() -> u64 {
    if std::env::var_os("MAINSTAY_SOAK").is_some() { 50_000 } else { 1_000 }
}

#[test]
fn never_two_primaries_and_no_acknowledged_write_lost() {
    let promotions: usize = (0..walks())
        .map(|seed| walk(seed, Flaw::None).unwrap_or_else(|why| panic!("seed {seed}: {why}")))
        .sum();
    assert!(promotions as u64 > walks() / 4, "only {promotions} promotions");
}

/// A world without faults, in which the primary has its candidates.
fn settled(seed: u64) -> World {
    let mut world = World { is_healed: true, ..World::new(seed, Flaw::None) };
    (0..50).for_each(|_| _ = world.tick().unwrap());
    assert!(world.value.record.allows_takeover(), "seed {seed}");
    world
}

#[test]
fn a_pause_of_all_hosts_kills_nothing_and_promotes_nobody() {
    for (seed, pause) in (0..200).zip([4_000, 6_000, 30_000].into_iter().cycle()) {
        let mut world = settled(seed);
        world.now += pause;
        for tick in 0..150 {
            // etcd elects a leader first, and the primary's host wakes last.
            (0..3).for_each(|n| world.links[n][ETCD] = tick >= seed % 40);
            world.nodes[0].stopped_until = if tick < seed % 30 {
                world.now + 2 * TICK
            } else {
                world.nodes[0].stopped_until.min(world.now)
            };
            world.tick().unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        }
        assert_eq!(
            (world.kills, world.promotions, world.is_reached(0)),
            (0, 0, true),
            "seed {seed}"
        );
    }
}

#[test]
fn a_primary_that_is_cut_off_is_killed_in_the_end() {
    for seed in 0..20 {
        let mut world = settled(seed);
        (0..4).for_each(|other| (world.links[0][other], world.links[other][0]) = (false, false));
        (0..360).for_each(|_| _ = world.tick().unwrap_or_else(|why| panic!("seed {seed}: {why}")));
        assert_eq!((world.nodes[0].is_up, world.promotions), (false, 1), "seed {seed}");
    }
}

#[test]
fn the_mode_holds_while_the_key_is_paused() {
    for seed in 0..40 {
        let mut world = settled(seed);
        let mode = world.members.replication;
        world.value = VersionedRecord {
            revision: world.value.revision + 1,
            record: LeaderRecord {
                paused: true,
                ..LeaderRecord::with_primary(&world.ids[0], 1, mode)
            },
        };
        let waits = |world: &mut World, ticks| -> Vec<bool> {
            (0..ticks)
                .map(|_| world.tick().map(|_| !world.nodes[0].waits_for.is_empty()).unwrap())
                .collect()
        };
        assert_eq!(waits(&mut world, 100), [mode != ReplicationMode::Async; 100], "seed {seed}");
        (world.links[0][1], world.links[0][2]) = (false, false);
        let alone = waits(&mut world, 40);
        assert_eq!(
            (alone[15], alone[39]),
            (mode != ReplicationMode::Async, mode == ReplicationMode::Strict),
            "seed {seed}"
        );
        world.links = [[true; 4]; 4];
        assert_eq!(waits(&mut world, 20)[19], mode != ReplicationMode::Async, "seed {seed}");
    }
}

#[test]
fn no_write_waits_for_replicas_that_have_announced_their_shutdown() {
    for (seed, leaving) in (0..80).zip([1..2, 1..3].into_iter().cycle()) {
        let mut world = settled(seed);
        let keeps_last = world.members.replication == ReplicationMode::Strict && leaving.len() == 2;
        world.members.leaving = world.ids[leaving].iter().cloned().collect();
        (0..25).for_each(|_| _ = world.tick().unwrap_or_else(|why| panic!("seed {seed}: {why}")));
        let relied_on = &world.value.record.candidates | &world.nodes[0].waits_for;
        assert_eq!(relied_on.is_disjoint(&world.members.leaving), !keeps_last, "seed {seed}");
        world.members.leaving.clear();
        (0..50).for_each(|_| _ = world.tick().unwrap_or_else(|why| panic!("seed {seed}: {why}")));
        assert_eq!(world.value.record.candidates.len(), 2, "seed {seed}");
    }
}

#[test]
fn the_key_promises_nothing_while_a_write_can_be_acknowledged_without_a_candidate() {
    for seed in 0..40 {
        let mut world = settled(seed);
        let is_synchronous = world.members.replication != ReplicationMode::Async;
        for fault in [Acknowledgers::Foreign, Acknowledgers::Nobody { asked_at: u64::MAX }] {
            world.acknowledgers = fault;
            (0..15).for_each(|_| _ = world.tick().unwrap());
            assert!(!world.value.record.candidate_has_all_writes, "seed {seed}");
            world.acknowledgers = Acknowledgers::AsConfigured;
            (0..30).for_each(|_| _ = world.tick().unwrap());
            assert_eq!(world.value.record.candidate_has_all_writes, is_synchronous, "seed {seed}");
        }
    }
}

#[test]
fn a_broken_clock_loses_no_acknowledged_write() {
    for seed in 0..walks() / 4 {
        walk(seed, Flaw::BrokenClock).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

#[test]
fn each_flaw_is_caught() {
    for flaw in [
        Flaw::NoGate,
        Flaw::CandidatesWaitTooShort,
        Flaw::AsyncCalledSync,
        Flaw::ForgetsAtRestart,
        Flaw::PromisesAlways,
        Flaw::ForgetsItsRelayLog,
    ] {
        assert!((0..3_000).any(|seed| walk(seed, flaw).is_err()), "{flaw:?} goes unnoticed");
    }
}
