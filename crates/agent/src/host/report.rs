//! Builds the report that `mainstay status` shows on a host that does not run the control plane.

use crate::{
    agent::{Agent, CallContext},
    lead::state::ClusterLeadership,
    node::registry::Record,
};
use mainstay_model::{NodeId, Result, leader::LeaderPhase};
use mainstay_rpc::verbs::{GetLocalStatus, HostReport, ReportedNode, ReportedPrimary};

impl Agent {
    pub(crate) async fn get_local_status(
        &self,
        _: GetLocalStatus,
        _: &CallContext,
    ) -> Result<HostReport> {
        let report_node = |Record { plan, fenced, .. }| async move {
            ReportedNode {
                seen: self.probe_node(&plan).await,
                name: plan.name,
                cluster: plan.cluster_name.to_string(),
                is_fenced: fenced,
            }
        };
        let mut nodes =
            futures::future::join_all(self.registry.all().into_iter().map(report_node)).await;
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        let hosts = self.failover.setup.lock().coordination.hosts.clone();
        let report_primary =
            |ClusterLeadership { members, seen: versioned, .. }: &ClusterLeadership| {
                let record =
                    &versioned.as_ref().filter(|versioned| !versioned.record.paused)?.record;
                let node = members.nodes.get(&record.last_primary)?;
                let name = |id: &NodeId| Some(members.nodes.get(id)?.name.clone());
                let replaced =
                    record.replaced.iter().filter_map(|replaced| name(&replaced.node)).collect();
                Some(ReportedPrimary {
                    name: node.name.clone(),
                    address: hosts.get(&node.host).copied(),
                    is_open: record.phase == LeaderPhase::Open,
                    replaced,
                })
            };
        let mut primaries: Vec<_> =
            self.failover.clusters.lock().values().filter_map(report_primary).collect();
        primaries.sort_by(|a, b| a.name.cmp(&b.name));
        let first_host_silent_seconds = self.last_contact.get().silent_seconds;
        let missing_address = self.missing_address();
        Ok(HostReport {
            first_host_silent_seconds,
            etcd_answers: self.is_etcd_answering(),
            nodes,
            primaries,
            missing_address,
        })
    }
}
