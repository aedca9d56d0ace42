//! What `mainstay status` shows on a host that does not run the control plane.

use crate::{
    agent::{Act, Agent},
    lead::state::Shared,
    node::registry::Record,
};
use mainstay_model::{NodeId, Result, leader::Phase};
use mainstay_rpc::verbs::{HostReport, LocalStatus, ReportedNode, ReportedPrimary};

impl Agent {
    pub(crate) async fn local_status(&self, _: LocalStatus, _: &Act) -> Result<HostReport> {
        let node = |Record { plan, fenced, .. }| async move {
            ReportedNode {
                seen: self.probe_one(&plan).await,
                name: plan.name,
                cluster: plan.cluster_name.to_string(),
                is_fenced: fenced,
            }
        };
        let mut nodes = futures::future::join_all(self.registry.all().into_iter().map(node)).await;
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        let hosts = self.leads.setup.lock().coordination.hosts.clone();
        let primary = |Shared { members, seen, .. }: &Shared| {
            let key = &seen.as_ref().filter(|seen| !seen.key.paused)?.key;
            let node = members.nodes.get(&key.by)?;
            let name = |id: &NodeId| Some(members.nodes.get(id)?.name.clone());
            let replaced =
                key.replaced.iter().filter_map(|replaced| name(&replaced.node)).collect();
            Some(ReportedPrimary {
                name: node.name.clone(),
                address: hosts.get(&node.host).copied(),
                is_open: key.phase == Phase::Open,
                replaced,
            })
        };
        let mut primaries: Vec<_> =
            self.leads.clusters.lock().values().filter_map(primary).collect();
        primaries.sort_by(|a, b| a.name.cmp(&b.name));
        let first_host_silent_seconds = self.calls.heard().silent_seconds;
        let missing_address = self.missing_address();
        Ok(HostReport {
            first_host_silent_seconds,
            etcd_answers: self.etcd_answers(),
            nodes,
            primaries,
            missing_address,
        })
    }
}
