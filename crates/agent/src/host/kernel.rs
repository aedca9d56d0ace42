//! Keeps the firewall rules and the limits of nodes in the kernel, which forgets them at a reboot.
//! This needs no control plane.

use crate::{agent::Agent, node::registry::instance_id};
use futures::future::BoxFuture;
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{ErrorCode, kernel::KernelReport};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Agent {
    /// Checks and restores the rules and limits regularly, and never returns. Probes report the
    /// result of the latest check.
    pub fn keep_rules_and_limits(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                let firewall_problems = self.restore_missing_firewall_tables().await;
                let mut reports = BTreeMap::new();
                for record in self.registry.all() {
                    let limits = self
                        .config
                        .runtime
                        .check_limits(&instance_id(&record.plan.id))
                        .await
                        .unwrap_or_default();
                    let firewall_problem = firewall_problems.get(&record.plan.cluster).cloned();
                    reports.insert(
                        record.plan.id,
                        KernelReport {
                            firewall_problem,
                            limits_problem: limits.problem,
                            memory_kills: limits.kills,
                        },
                    );
                }
                *self.kernel_reports.lock() = reports;
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        })
    }

    /// Sets a node's rules and limits before its server starts. A failure does not stop the start:
    /// it becomes an alert.
    pub(crate) async fn set_rules_and_limits(&self, plan: &NodePlan) {
        self.set_firewall_for_node(plan).await;
        let Some(limits) = plan.limits else { return };
        let instance = instance_id(&plan.id);
        // Limits that the node already has are kept, as a resize temporarily sets other limits than
        // the plan's.
        if self.config.runtime.check_limits(&instance).await.is_none()
            && let Err(e) = self.config.runtime.set_limits(&instance, limits).await
            && !matches!(e.code, ErrorCode::NoCgroups | ErrorCode::NoLimits)
        {
            tracing::warn!("{} starts without the limits of its plan: {e}", plan.name);
        }
    }
}
