//! Simulated agents. All their nodes are healthy, and their leader records never change.

use mainstay_drivers::{
    progress::Progress,
    runtime::{HostResources, ResourceUsage},
};
use mainstay_model::{
    ClusterId, Error, NodeId, Result,
    leader::{LeaderRecord, ReplicationMode, VersionedRecord},
    node::{EngineState, NodeObservation, NodeRole, WalPosition},
    route::RouteStatus,
};
use mainstay_operations::{Clock, SystemClock};
use mainstay_rpc::{
    CallStreams, IncomingCall, VerbHandler,
    verbs::{
        AgentRecords, DiskCleanupReport, DiskStatus, EtcdHealth, HostMeasurement, MeasureNodes,
        NodeMeasurement, PollLeaders, PollNodes, PollRoutes, Polled, ProbeNodes, RouteState,
        SetCoordination,
    },
};
use serde::{Deserialize, Serialize};
use serde_json::{json, to_string};
use std::{
    collections::{BTreeMap, HashMap},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

/// The file in which the main process lists all clusters for the agents.
pub const PLACED: &str = "placed.json";
/// The file that the agents create once every host has received the route of every cluster.
pub const TOLD: &str = "told";

/// A cluster, and where its nodes are.
#[derive(Serialize, Deserialize)]
pub struct Placed {
    pub cluster: ClusterId,
    /// Each node with the index of its host. The first is the primary.
    pub nodes: [(NodeId, usize); 3],
}

/// Replies that are the same on all hosts are computed once: real agents have processors of their
/// own.
struct Shared {
    /// The leader records of all clusters.
    keys: Polled<VersionedRecord>,
    routes: Polled<RouteState>,
    /// The number of `SetRoute` calls that all hosts together still expect.
    routes_missing: AtomicUsize,
    /// The path of the file [`TOLD`].
    told: PathBuf,
}

struct SimulatedAgent {
    shared: Arc<Shared>,
    nodes: Vec<NodeId>,
    members_of_etcd: Mutex<Vec<String>>,
    /// The node's name, by node and version of its plan. Later polls send only the version.
    names: Mutex<HashMap<(NodeId, u64), String>>,
}

fn position(bytes: u64) -> Option<WalPosition> {
    Some(WalPosition::from_bytes("7723647405424201183/1", format!("0/{bytes:X}"), bytes))
}

/// Returns the fixed measurement of every node, on a host with plenty of resources.
pub fn measured() -> NodeMeasurement {
    let host = HostResources {
        cpus: 64,
        memory_bytes: 1 << 40,
        disk_total_bytes: 1 << 44,
        disk_free_bytes: 1 << 43,
        boot_id: "simulated".into(),
        is_root: true,
        memory_used_bytes: Some(1 << 39),
        cpu_time: None,
    };
    NodeMeasurement {
        usage: ResourceUsage { memory_bytes: 1 << 27, ..ResourceUsage::default() },
        host,
        rates: Default::default(),
    }
}

/// Returns a healthy observation. The node whose name ends in `-1` is the primary.
fn observed(name: &str) -> NodeObservation {
    let now = SystemClock.now();
    let is_primary = name.ends_with("-1");
    NodeObservation {
        state: EngineState::Ready,
        role: Some(if is_primary { NodeRole::Primary } else { NodeRole::Replica }),
        position: position(now.micros() as u64 >> 20),
        link_up: (!is_primary).then_some(true),
        lag_bytes: (!is_primary).then_some(0),
        connections: Some(3),
        detail: None,
        ..NodeObservation::unknown(now, "")
    }
}

impl SimulatedAgent {
    /// Returns `None` if the plan of one of the polled versions was never sent.
    fn poll_nodes(&self, verb: PollNodes) -> Result<Option<Vec<NodeObservation>>> {
        let mut names = self.names.lock().map_err(Error::internal)?;
        names.extend(
            verb.versions.iter().cloned().zip(verb.plans.into_iter().map(|plan| plan.name)),
        );
        Ok(verb.versions.iter().map(|version| Some(observed(names.get(version)?))).collect())
    }
}

#[async_trait::async_trait]
impl VerbHandler for SimulatedAgent {
    async fn perform(&self, call: IncomingCall, _: Progress, _: CallStreams) -> Result<String> {
        let mut members = self.members_of_etcd.lock().map_err(Error::internal)?;
        let Shared { keys, routes, .. } = &*self.shared;
        let reply = match &*call.verb {
            "PollKeys" => to_string(
                &(call.parse::<PollLeaders>()?.digest != Some(keys.digest)).then_some(keys),
            ),
            "PollRoutes" => to_string(
                &(call.parse::<PollRoutes>()?.digest != Some(routes.digest)).then_some(routes),
            ),
            "PollNodes" => to_string(&self.poll_nodes(call.parse()?)?),
            "LastActs" => to_string(&AgentRecords {
                generation: 1,
                nodes: self.nodes.iter().map(|id| (id.to_string(), "n".into())).collect(),
            }),
            "LimitDiskUse" => to_string(&DiskCleanupReport::default()),
            "NewDamage" => Ok("[]".into()),
            "Probe" => to_string(&BTreeMap::from_iter(
                call.parse::<ProbeNodes>()?
                    .plans
                    .iter()
                    .map(|plan| (&plan.id, observed(&plan.name))),
            )),
            "Measure" => {
                let nodes = call
                    .parse::<MeasureNodes>()?
                    .nodes
                    .iter()
                    .map(|node| (node.to_string(), measured()))
                    .collect();
                to_string(&HostMeasurement {
                    traffic: Default::default(),
                    nodes,
                    protocol: mainstay_rpc::PROTOCOL_VERSION,
                    host: Some(measured().host),
                })
            }
            "Describe" => {
                let engine = json!({
                    "name": "postgres", "title": "PostgreSQL", "versions": ["15"], "available": true, "install_hint": "",
                    "modes": [], "capabilities": ["synchronous"], "default_port": 5432, "parameters": [],
                });
                to_string(&json!({
                    "version": "0", "host_name": "h", "host": measured().host, "engines": [engine], "block": "127.64.0.0",
                    "runtime": "simulated", "storage_kinds": ["local"], "facts": {},
                }))
            }
            "Disks" => {
                let nodes = self.nodes.clone();
                let places = vec![];
                to_string(&[DiskStatus {
                    path: "/".into(),
                    total_bytes: 1 << 44,
                    free_bytes: 1 << 43,
                    nodes,
                    places,
                    reserve_bytes: 1 << 30,
                }])
            }
            "CheckEtcd" => {
                let members = members.iter().map(|member| (member.clone(), true)).collect();
                to_string(&EtcdHealth { is_installed: true, members, ..EtcdHealth::default() })
            }
            "SetCoordination" => {
                *members = call.parse::<SetCoordination>()?.coordination.etcd_members();
                Ok("{}".into())
            }
            "SetRoute" => {
                if self.shared.routes_missing.fetch_sub(1, Ordering::Relaxed) == 1 {
                    std::fs::write(&self.shared.told, "")?;
                }
                to_string(&RouteStatus::default())
            }
            "CheckStorage" => to_string(&json!({ "rows": [] })),
            "SetMembers" | "SetTunnels" | "SetStandby" | "KeepReserve" => Ok("{}".into()),
            other => return Err(Error::internal(format!("{other} is not simulated"))),
        };
        reply.map_err(Error::internal)
    }
}

/// Serves one agent for each host, on the sockets `h0`, `h1` and so on in `dir`, until standard
/// input ends.
pub async fn serve(dir: &Path) -> Result<()> {
    let all: Vec<Placed> =
        serde_json::from_slice(&std::fs::read(dir.join(PLACED))?).map_err(Error::internal)?;
    let record = |placed: &Placed| {
        let candidates = placed.nodes[1..].iter().map(|(node, _)| node.clone()).collect();
        let record = LeaderRecord {
            candidates,
            candidate_has_all_writes: true,
            position: position(1),
            ..LeaderRecord::with_primary(&placed.nodes[0].0, 1, ReplicationMode::Sync)
        };
        (placed.cluster.clone(), VersionedRecord { revision: 0, record })
    };
    let route = |placed: &Placed| {
        (placed.cluster.to_string(), RouteStatus { generation: 1, ..RouteStatus::default() })
    };
    let hosts = all
        .iter()
        .flat_map(|placed| &placed.nodes)
        .map(|(_, host)| host + 1)
        .max()
        .unwrap_or_default();
    let shared = Arc::new(Shared {
        keys: Polled::from_leaders(all.iter().map(record).collect()),
        routes: Polled::from_routes(all.iter().map(route).collect()),
        routes_missing: (hosts * all.len()).into(),
        told: dir.join(TOLD),
    });
    for host in 0..hosts {
        let nodes = all
            .iter()
            .flat_map(|placed| &placed.nodes)
            .filter(|(_, on)| *on == host)
            .map(|(node, _)| node.clone())
            .collect();
        let agent = Arc::new(SimulatedAgent {
            shared: shared.clone(),
            nodes,
            members_of_etcd: Mutex::default(),
            names: Mutex::default(),
        });
        let socket = dir.join(format!("h{host}"));
        tokio::spawn(
            async move { mainstay_rpc::serve(&socket, agent, std::future::pending()).await },
        );
    }
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()))
        .await
        .map_err(Error::internal)??;
    Ok(())
}
