//! Simulated clients of every cluster. Before and after each step of an operation they write one
//! row through the endpoint, record acknowledged writes, and check that no two nodes accept writes
//! at once.

use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{ClusterId, NodeId, Result, Time, route::RouteTarget};
use mainstay_operations::{FaultAction, FaultInjector, FaultPoint, FaultTiming};
use mainstay_testkit::{
    FakeWorld,
    fake_engine::{GROUP, MEMBER, PAUSES, failures::loops, read_db, shards::SHARD_OF},
    fake_runtime::Process,
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

pub struct Clients {
    fakes: Arc<FakeWorld>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_row: u64,
    is_idle: bool,
    /// Whether the clients also write to the nodes' own ports.
    bypasses_endpoint: bool,
    /// The node to which each cluster's open session is connected.
    sessions: BTreeMap<ClusterId, NodeId>,
    acks: Vec<Ack>,
    violations: BTreeSet<String>,
}

/// A write that was acknowledged.
#[derive(Debug, Clone)]
pub struct Ack {
    pub cluster: ClusterId,
    pub row: String,
    /// The timeline of the database that took it.
    pub timeline: u32,
    pub at: Time,
}

/// Whether the simulated clients wrote this row, and not the test itself.
pub(super) fn is_client_row(row: &str) -> bool {
    row.strip_prefix('w').is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()))
}

/// A fault injector that lets the clients write before it passes each call on.
struct WritingInjector {
    clients: Arc<Clients>,
    inner: Arc<dyn FaultInjector>,
}

#[async_trait::async_trait]
impl FaultInjector for WritingInjector {
    async fn fault_at(&self, point: FaultPoint) -> FaultAction {
        // At the other fault points, only the store has changed.
        if matches!(point.when, FaultTiming::BeforeStep | FaultTiming::AfterEffectBeforeRecord) {
            self.clients.run_round(&format!("{} {} {:?}", point.kind, point.step, point.when));
        }
        self.inner.fault_at(point).await
    }
}

impl Clients {
    pub fn new(fakes: Arc<FakeWorld>) -> Clients {
        Clients { fakes, state: Mutex::default() }
    }

    /// Wraps a fault injector, so that the clients write before and after each step.
    pub fn wrap_injector(
        self: &Arc<Self>,
        inner: Arc<dyn FaultInjector>,
    ) -> Arc<dyn FaultInjector> {
        Arc::new(WritingInjector { clients: self.clone(), inner })
    }

    /// Stops or resumes the writes of the clients.
    pub fn set_idle(&self, is_idle: bool) {
        self.state.lock().is_idle = is_idle;
    }

    /// From now on, clients also write to the node's own port, past the endpoint.
    pub fn bypass_endpoint(&self) {
        self.state.lock().bypasses_endpoint = true;
    }

    /// Forgets all writes, sessions and violations, and keeps the two options of the clients.
    pub(super) fn reset(&self) {
        let mut state = self.state.lock();
        *state = State {
            is_idle: state.is_idle,
            bypasses_endpoint: state.bypasses_endpoint,
            ..State::default()
        };
    }

    /// Returns every acknowledged write of a cluster, in order.
    pub fn acks(&self, cluster: &ClusterId) -> Vec<Ack> {
        self.state.lock().acks.iter().filter(|a| &a.cluster == cluster).cloned().collect()
    }

    /// Describes each moment at which several nodes of a cluster wrongly accepted writes.
    pub fn violations(&self) -> Vec<String> {
        self.state.lock().violations.iter().cloned().collect()
    }

    /// Checks which nodes accept writes, and writes one row to each cluster. `place` names the
    /// moment in a violation.
    pub fn run_round(&self, place: &str) {
        let mut state = self.state.lock();
        let processes = self.fakes.runtime.processes();
        let writable = self.writable(&processes);
        let may_all_write =
            |nodes: &[NodeId]| nodes.iter().all(|n| is_multi_primary_or_sharded(&processes, n));
        for (cluster, nodes) in
            writable.iter().filter(|(_, nodes)| nodes.len() > 1 && !may_all_write(nodes))
        {
            state
                .violations
                .insert(format!("{} nodes of {cluster} take writes at {place}", nodes.len()));
        }
        if state.is_idle {
            return;
        }
        if state.bypasses_endpoint {
            for (cluster, nodes) in writable {
                self.try_write(&mut state, &processes, &cluster, &nodes[0]);
            }
        }
        for (cluster, route) in self.fakes.endpoint.routes() {
            // The node that takes this round's write. An open session stays on its node while the
            // route leads there. A hold keeps an open session, but admits no new one.
            let session = match &route.read_write.target {
                RouteTarget::To(to) => state
                    .sessions
                    .remove(&cluster)
                    .filter(|n| to.iter().any(|a| listens_at(&processes, n, &a.to_string())))
                    .or_else(|| to.iter().find_map(|a| node_at(&processes, &a.to_string()))),
                RouteTarget::Hold => state.sessions.remove(&cluster),
                RouteTarget::HoldAndCut | RouteTarget::Closed => None,
            };
            state.sessions.remove(&cluster);
            let Some(node) = session else { continue };
            // A refused write ends the session.
            if self.try_write(&mut state, &processes, &cluster, &node) {
                state.sessions.insert(cluster, node);
            }
        }
    }

    /// Writes one row, and returns whether the write was acknowledged.
    fn try_write(
        &self,
        state: &mut State,
        processes: &BTreeMap<InstanceId, Process>,
        cluster: &ClusterId,
        node: &NodeId,
    ) -> bool {
        let row = format!("w{}", state.next_row);
        state.next_row += 1;
        let Ok(timeline) = self.write(processes, node, &row) else { return false };
        state.acks.push(Ack {
            cluster: cluster.clone(),
            row,
            timeline,
            at: mainstay_testkit::now(),
        });
        true
    }

    /// Returns the timeline of the primary that serves the cluster.
    pub(super) fn timeline(&self, cluster: &ClusterId) -> Option<u32> {
        let processes = self.fakes.runtime.processes();
        let node = self.writable(&processes).remove(cluster)?.pop()?;
        let process = processes.get(&InstanceId(node.to_string()))?;
        Some(read_db(Path::new(process.argument("--data")?)).ok()?.timeline)
    }

    /// Writes the row to the node, and returns the timeline of the node's database.
    fn write(
        &self,
        processes: &BTreeMap<InstanceId, Process>,
        node: &NodeId,
        row: &str,
    ) -> Result<u32> {
        let missing = || mainstay_model::Error::internal("no such process");
        let process = processes.get(&InstanceId(node.to_string())).ok_or_else(missing)?;
        let engine = [&self.fakes.memo, &self.fakes.ledger]
            .into_iter()
            .find(|e| process.spec.program.ends_with(e.name()));
        engine.ok_or_else(missing)?.write(node, row)?;
        Ok(read_db(Path::new(process.argument("--data").unwrap_or_default()))?.timeline)
    }

    /// Returns the nodes that accept writes, by cluster.
    pub(super) fn writable(
        &self,
        processes: &BTreeMap<InstanceId, Process>,
    ) -> BTreeMap<ClusterId, Vec<NodeId>> {
        let mut by_cluster: BTreeMap<ClusterId, Vec<NodeId>> = BTreeMap::new();
        for (id, process) in processes {
            let Some(node) = NodeId::parse(&id.0).filter(|_| takes_writes(process)) else {
                continue;
            };
            if let Some(cluster) = cluster_of(&self.fakes, &node) {
                by_cluster.entry(cluster).or_default().push(node);
            }
        }
        by_cluster
    }
}

fn takes_writes(process: &Process) -> bool {
    let is_paused = PAUSES.iter().any(|key| process.memory.contains_key(*key));
    let has_joined = process.argument(GROUP).is_none() || process.memory.contains_key(MEMBER);
    process.runs()
        && !loops(process)
        && process.argument("--listen").is_some()
        && !is_paused
        && has_joined
        && is_primary(process)
}

fn is_primary(process: &Process) -> bool {
    let Some(data) = process.argument("--data") else { return false };
    read_db(Path::new(data)).is_ok_and(|db| db.upstream.is_none())
}

fn is_multi_primary_or_sharded(processes: &BTreeMap<InstanceId, Process>, node: &NodeId) -> bool {
    processes
        .get(&InstanceId(node.to_string()))
        .is_some_and(|p| p.argument(GROUP).or(p.argument(SHARD_OF)).is_some())
}

fn listens_at(processes: &BTreeMap<InstanceId, Process>, node: &NodeId, address: &str) -> bool {
    processes
        .get(&InstanceId(node.to_string()))
        .is_some_and(|p| p.runs() && p.argument("--listen") == Some(address))
}

fn node_at(processes: &BTreeMap<InstanceId, Process>, address: &str) -> Option<NodeId> {
    let (id, _) =
        processes.iter().find(|(_, p)| p.runs() && p.argument("--listen") == Some(address))?;
    NodeId::parse(&id.0)
}

/// Reads the node's cluster from the agent's record.
fn cluster_of(fakes: &FakeWorld, node: &NodeId) -> Option<ClusterId> {
    let text =
        std::fs::read_to_string(fakes.data_dir().join("agent/nodes").join(format!("{node}.json")))
            .ok()?;
    let record: serde_json::Value = serde_json::from_str(&text).ok()?;
    ClusterId::parse(record["plan"]["cluster"].as_str()?)
}
