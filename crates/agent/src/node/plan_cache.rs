//! Caches the plans that the control plane has sent for its periodic probes. They may be newer than
//! those in the registry.

use mainstay_drivers::engine::NodePlan;
use mainstay_model::NodeId;
use mainstay_rpc::verbs::PollNodes;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// A plan that was not used for this long is dropped when other plans arrive.
const MAX_UNUSED: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct PlanCache(Mutex<HashMap<NodeId, CachedPlan>>);

struct CachedPlan {
    version: u64,
    plan: Arc<NodePlan>,
    used_at: Instant,
}

impl PlanCache {
    /// Stores the verb's plans, and returns the plan for each of its versions. `None` if one is
    /// missing.
    pub(crate) fn resolve(&self, verb: PollNodes) -> Option<Vec<Arc<NodePlan>>> {
        let mut cache = self.0.lock();
        let now = Instant::now();
        if !verb.plans.is_empty() {
            cache.retain(|_, cached| now - cached.used_at < MAX_UNUSED);
        }
        for (plan, (_, version)) in verb.plans.into_iter().zip(&verb.versions) {
            cache.insert(
                plan.id.clone(),
                CachedPlan { version: *version, plan: Arc::new(plan), used_at: now },
            );
        }
        let mut plans = vec![];
        for (node, version) in &verb.versions {
            let cached = cache.get_mut(node).filter(|cached| cached.version == *version)?;
            cached.used_at = now;
            plans.push(cached.plan.clone());
        }
        Some(plans)
    }
}
