//! The failures that a seed injects, and their moment.

use crate::loops::seeded_random::SeededRandom;
use async_trait::async_trait;
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{HostId, NodeId, OperationId, Time, backup::Backup, node::Node};
use mainstay_operations::{FaultAction, FaultInjector, FaultPoint, FaultTiming};
use mainstay_testkit::fake_engine::failures::{BROKEN, HANGS, LOOPS};
use mainstay_world::World;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, Mutex},
};

#[derive(Debug, Clone)]
pub enum Failure {
    Crash(Node),
    /// It crashes, and never starts with this data again.
    Break(Node),
    Hang(Node),
    /// It starts for ever, and fills its log.
    Loop(Node),
    LoseData(Node),
    /// Its host cannot be reached until the operator reconnects it.
    Partition(Node),
    /// Its host is lost permanently.
    LoseHost(Node),
    DamageBackup(String),
    RestartControlPlane,
}

impl Failure {
    pub fn choose(random: &mut SeededRandom, nodes: &[Node], backup: &Backup) -> Failure {
        let node = nodes[random.below(nodes.len())].clone();
        match random.below(9) {
            0 => Failure::Crash(node),
            1 => Failure::Break(node),
            2 => Failure::Hang(node),
            3 => Failure::Loop(node),
            4 => Failure::LoseData(node),
            5 => Failure::Partition(node),
            6 => Failure::LoseHost(node),
            7 => Failure::DamageBackup(backup.id.to_string()),
            _ => Failure::RestartControlPlane,
        }
    }

    fn name(&self) -> String {
        let kind: String =
            format!("{self:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        self.node().map_or(kind.clone(), |node| format!("{kind} {}", node.name))
    }

    fn node(&self) -> Option<&Node> {
        use Failure::{Break, Crash, Hang, Loop, LoseData, LoseHost, Partition};
        match self {
            Crash(node) | Break(node) | Hang(node) | Loop(node) | LoseData(node)
            | Partition(node) | LoseHost(node) => Some(node),
            Failure::DamageBackup(_) | Failure::RestartControlPlane => None,
        }
    }
}

pub struct Failures {
    world: Arc<World>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// With the number of steps that pass before each.
    waiting: Vec<(usize, Failure)>,
    steps: usize,
    injected: usize,
    first_at: Option<Time>,
    lost: Vec<Node>,
    /// How many hosts fell silent so far.
    silenced: usize,
    /// That number when an operation came to its first step that disrupts clients.
    silenced_before: BTreeMap<OperationId, usize>,
    has_paused: BTreeSet<OperationId>,
    log: Vec<String>,
}

impl Failures {
    pub fn new(world: Arc<World>) -> Failures {
        Failures { world, state: Mutex::default() }
    }

    pub fn arm(&self, waiting: Vec<(usize, Failure)>) {
        self.state.lock().unwrap().waiting = waiting;
    }

    pub fn steps(&self) -> usize {
        self.state.lock().unwrap().steps
    }

    pub fn injected(&self) -> usize {
        self.state.lock().unwrap().injected
    }

    pub fn first_at(&self) -> Option<Time> {
        self.state.lock().unwrap().first_at
    }

    pub fn record(&self, line: String) {
        self.state.lock().unwrap().log.push(line);
    }

    pub fn log(&self) -> Vec<String> {
        self.state.lock().unwrap().log.clone()
    }

    /// The nodes of a host that is lost permanently.
    pub fn lost_with(&self, host: &HostId) -> Vec<Node> {
        self.state
            .lock()
            .unwrap()
            .lost
            .iter()
            .filter(|node| node.host.as_ref() == Some(host))
            .cloned()
            .collect()
    }

    /// The next one that is due, or with `is_forced` any that is left.
    pub fn take(&self, is_forced: bool) -> Option<Failure> {
        let mut state = self.state.lock().unwrap();
        let due = state.waiting.iter().position(|(after, _)| is_forced || *after <= state.steps)?;
        Some(state.waiting.remove(due).1)
    }

    /// Returns whether the control plane must die.
    pub async fn inject(&self, failure: &Failure, place: &str) -> bool {
        self.record(format!("FAILURE {} {place}", failure.name()));
        self.state.lock().unwrap().injected += 1;
        self.state.lock().unwrap().first_at.get_or_insert_with(mainstay_testkit::now);
        let silence = |node: &Node| {
            self.state.lock().unwrap().silenced += 1;
            node.host.iter().for_each(|host| self.world.hosts.silence(host));
        };
        match failure {
            Failure::Crash(node) => {
                self.world.fakes.runtime.crash_guarded(&instance(&node.id)).await
            }
            Failure::Break(node) => self.crash_with(&node.id, BROKEN).await,
            Failure::Hang(node) => {
                self.world.fakes.runtime.remember(&instance(&node.id), HANGS, Some("yes"))
            }
            Failure::Loop(node) => self.crash_with(&node.id, LOOPS).await,
            Failure::LoseData(node) => {
                self.crash_with(&node.id, BROKEN).await;
                std::fs::remove_dir_all(self.data(&node.id)).ok();
            }
            Failure::Partition(node) => silence(node),
            Failure::LoseHost(node) => {
                silence(node);
                self.crash_with(&node.id, BROKEN).await;
                self.state.lock().unwrap().lost.push(node.clone());
            }
            Failure::DamageBackup(id) => self.world.fakes.storages.damage(id),
            Failure::RestartControlPlane => return true,
        }
        false
    }

    /// Whether the operation paused clients, and every host that is silent was so before it began
    /// to disrupt them.
    pub fn paused_despite_silence(&self, operation: &OperationId) -> bool {
        let state = self.state.lock().unwrap();
        state.has_paused.contains(operation)
            && state.silenced > 0
            && state.silenced_before.get(operation) == Some(&state.silenced)
    }

    fn note_step(&self, point: &FaultPoint) {
        let state = &mut *self.state.lock().unwrap();
        state.steps += 1;
        if self.world.disrupts(point) {
            state.silenced_before.entry(point.operation.clone()).or_insert(state.silenced);
        }
        if self.world.has_paused_clients() {
            state.has_paused.insert(point.operation.clone());
        }
    }

    /// Whether the node could serve with the data that it has.
    pub fn is_intact(&self, node: &Node) -> bool {
        let is_lost = node.host.as_ref().is_some_and(|host| !self.lost_with(host).is_empty());
        !is_lost && [BROKEN, LOOPS].iter().all(|file| !self.data(&node.id).join(file).exists())
    }

    async fn crash_with(&self, node: &NodeId, file: &str) {
        // An operation may have moved the directory, or removed the node.
        std::fs::write(self.data(node).join(file), "").ok();
        self.world.fakes.runtime.crash_guarded(&instance(node)).await;
    }

    fn data(&self, node: &NodeId) -> PathBuf {
        self.world.fakes.data_dir().join("nodes").join(node.as_str()).join("data")
    }
}

fn instance(node: &NodeId) -> InstanceId {
    InstanceId(node.to_string())
}

#[async_trait]
impl FaultInjector for Failures {
    async fn fault_at(&self, point: FaultPoint) -> FaultAction {
        if point.when != FaultTiming::BeforeStep {
            return FaultAction::Proceed;
        }
        self.note_step(&point);
        let place = format!(
            "before {}{} of {}",
            if point.undo { "the undo of " } else { "" },
            point.step,
            point.kind
        );
        match self.take(false) {
            Some(failure) if self.inject(&failure, &place).await => FaultAction::Crash,
            _ => FaultAction::Proceed,
        }
    }
}
