//! The agent's failover state: the other hosts and each cluster's leader key, in memory and in
//! `agent/lead/`.

use crate::host::files::{blocking, create_dir_with_mode, read_json, remove_file, write_json};
use mainstay_coordination::{DurableState, Etcd, FailoverMachine};
use mainstay_drivers::endpoint::GatewayControl;
use mainstay_model::{
    ClusterId, HostId, NodeId, Result,
    leader::{ClusterMembers, CoordinationConfig, EtcdLogin, LeaseGate, VersionedRecord},
    node::Crash,
    route::ClusterRoute,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};
use tokio::runtime::Handle;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub own: Option<HostId>,
    pub coordination: CoordinationConfig,
    pub login: Option<EtcdLogin>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClusterLeadership {
    pub members: ClusterMembers,
    /// On disk only as of its last change of roles.
    pub seen: Option<VersionedRecord>,
    /// As the control plane sent it.
    pub route: Option<ClusterRoute>,
}

/// Gates, and when they were set.
type SetAt = (Vec<LeaseGate>, u64);

/// One node of this host.
pub(crate) struct FailoverNode {
    pub id: NodeId,
    pub cluster: ClusterId,
    pub lead: Mutex<FailoverMachine>,
    /// What is on the disk, and what the gateway has confirmed. Locked while they are brought up to
    /// date.
    pub applied: tokio::sync::Mutex<(DurableState, Option<SetAt>)>,
    pub wake: tokio::sync::Notify,
    /// Ends the pause between two looks.
    pub look_now: tokio::sync::Notify,
    /// Locked while the position of the sealed node is read.
    pub sealing: tokio::sync::Mutex<()>,
}

pub(crate) struct HostFailoverState {
    dir: PathBuf,
    pub setup: Mutex<Setup>,
    pub etcd: Mutex<Option<Arc<Etcd>>>,
    pub peers: Mutex<BTreeMap<HostId, mainstay_rpc::AgentClient>>,
    pub clusters: Mutex<BTreeMap<ClusterId, ClusterLeadership>>,
    pub locals: Mutex<BTreeMap<NodeId, Arc<FailoverNode>>>,
    /// The last one of each node.
    pub kills: Mutex<BTreeMap<NodeId, Crash>>,
    /// Locked while a cluster's file is written and its route is applied.
    pub changing: tokio::sync::Mutex<()>,
    /// Locked while the setup changes, and while what was read by it is taken in.
    pub changing_etcd: tokio::sync::Mutex<()>,
    /// See [`super::urgent`].
    pub urgent: Mutex<Option<Handle>>,
    /// When etcd last answered, by `boot_time`.
    pub etcd_heard_at: Mutex<Option<u64>>,
}

impl HostFailoverState {
    /// A file that is damaged is an error: it may say that a node must not be reached.
    pub fn open(dir: PathBuf) -> Result<HostFailoverState> {
        let mut clusters = BTreeMap::new();
        for file in std::fs::read_dir(&dir).into_iter().flatten().flatten() {
            let id = file
                .file_name()
                .to_str()
                .and_then(|name| ClusterId::parse(name.strip_suffix(".json")?));
            if let Some(id) = id {
                clusters.extend(read_json(&file.path())?.map(|shared| (id, shared)));
            }
        }
        let setup = Mutex::new(read_json(&dir.join("setup.json"))?.unwrap_or_default());
        let (etcd, peers, locals, kills, changing, changing_etcd, urgent, etcd_heard_at) =
            Default::default();
        Ok(HostFailoverState {
            dir,
            setup,
            etcd,
            peers,
            clusters: Mutex::new(clusters),
            locals,
            kills,
            changing,
            changing_etcd,
            urgent,
            etcd_heard_at,
        })
    }

    pub fn urgent(&self) -> Handle {
        self.urgent.lock().clone().unwrap_or_else(Handle::current)
    }

    pub fn kept(&self, node: &NodeId) -> Result<DurableState> {
        Ok(read_json(&self.dir.join(format!("{node}.json")))?.unwrap_or_default())
    }

    /// Durably. `None` removes the file.
    pub async fn save<T: Serialize + Send + 'static>(
        &self,
        name: &str,
        value: Option<T>,
    ) -> Result<()> {
        let dir = self.dir.clone();
        let file = self.dir.join(format!("{name}.json"));
        blocking(move || {
            create_dir_with_mode(&dir, 0o700).and_then(|()| {
                value.map_or_else(|| remove_file(&file), |value| write_json(&file, &value))
            })
        })
        .await
    }

    pub fn is_current(&self, etcd: &Arc<Etcd>) -> bool {
        self.etcd.lock().as_ref().is_some_and(|current| Arc::ptr_eq(current, etcd))
    }

    /// The node gets other data, which may say that the engine is to wait for replicas.
    pub fn note_old_data(&self, node: &NodeId) {
        self.local(node).into_iter().for_each(|local| local.lead.lock().kept.waits = true);
    }

    pub fn shared(&self, cluster: &ClusterId) -> Option<ClusterLeadership> {
        self.clusters.lock().get(cluster).cloned()
    }

    pub fn local(&self, node: &NodeId) -> Option<Arc<FailoverNode>> {
        self.locals.lock().get(node).cloned()
    }

    pub fn locals_of(&self, cluster: &ClusterId) -> Vec<Arc<FailoverNode>> {
        self.locals.lock().values().filter(|local| local.cluster == *cluster).cloned().collect()
    }

    /// The node was fenced. It is started again only with other data, whatever the key says.
    pub async fn end_lead(&self, node: &NodeId, endpoint: &dyn GatewayControl) -> Result<()> {
        if let Some(local) = self.local(node) {
            local.lead.lock().fenced();
        } else if self.kept(node)? != DurableState::default() {
            endpoint.set_gates(node, &[]).await?;
            self.save::<DurableState>(node.as_str(), None).await?;
        }
        Ok(())
    }

    /// Whether the node may be started: not as a primary that another node may have replaced.
    pub fn may_run(&self, node: &NodeId) -> bool {
        match self.local(node) {
            Some(local) => local.lead.lock().may_run(mainstay_gateway::boot_time()),
            None => self.kept(node).is_ok_and(|kept| kept.led.is_none()),
        }
    }
}
