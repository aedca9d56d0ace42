//! The steps in which a move differs for the system cluster, which holds Mainstay's own database.
//!
//! Its failover may not pause, so the agents choose the next primary, and a node is removed only
//! when the leader record in etcd no longer names it.

use crate::{
    App,
    app::call_agent,
    ops::clusters::start_stop::system_node,
    services::{
        clusters::topology,
        hosts::system_cluster,
        nodes::{
            leaders,
            replication::{self, ClientAccess},
        },
    },
};
use mainstay_drivers::wait::Wait;
use mainstay_model::{ClusterId, Error, ErrorCode, NodeId, Result, leader::LeaderRecord};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::GiveUpPrimary;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the added node could take over. It joins no election during its first lease.
pub(super) async fn wait_until_ready(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    system_node::wait_for_candidates(cx, cluster).await?;
    let lease_ms = leaders::load_state(&cx.app).await?.coordination.lease_ms();
    tokio::time::sleep(Duration::from_millis(lease_ms * 4 / 3)).await;
    Ok(())
}

/// Returns when the node is neither the primary nor a candidate, and cannot become one.
pub(super) async fn retire(cx: &StepContext<App>, cluster: &ClusterId, id: &NodeId) -> Result<()> {
    let names_node = |key: LeaderRecord| key.last_primary == *id || key.candidates.contains(id);
    let mut wait = Wait::new(TIMEOUT, POLL_INTERVAL);
    loop {
        let topology = topology::load(&cx.app, cluster).await?;
        let Ok(node) = topology.node(id) else { return Ok(()) };
        let key = cx.app.failover.leader_record(cluster).map(|value| value.record);
        if topology.is_primary(node) {
            call_agent(cx, GiveUpPrimary { node: id.clone() }).await?;
        } else if !node.is_fenced() {
            system_cluster::mark_fenced(&cx.app, id).await?;
        } else {
            replication::send_mode(&cx.app, &topology, ClientAccess::Open).await?;
            if !key.is_some_and(names_node) {
                return Ok(());
            }
        }
        if !wait.tick().await {
            let why = format!("no other copy of Mainstay's database can replace {}", node.name);
            return Err(Error::failed(ErrorCode::SystemCluster, why));
        }
    }
}
