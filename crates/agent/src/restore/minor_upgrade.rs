//! Checks an upgrade to another minor version, and raises the cluster's feature level after it.
//! The feature level is the version whose features and formats the cluster may use. Raising it
//! cannot be undone.

use crate::{
    agent::{Agent, CallContext},
    node::heartbeat::with_heartbeat,
};
use mainstay_drivers::{
    engine::NodePlan,
    upgrade::{MinorUpgradePlan, minor_series},
};
use mainstay_model::Result;
use mainstay_rpc::verbs::{CheckFeatureLevel, Done, RaiseFeatureLevel};

impl Agent {
    /// Returns `None` unless `to` is another minor version that the engine reaches node by node.
    /// Adds the engine's warnings to `warnings`.
    pub(crate) async fn plan_minor_upgrade(
        &self,
        plan: &NodePlan,
        to: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Option<MinorUpgradePlan>> {
        let engine = self.engine(&plan.engine)?;
        let old = minor_series(&plan.version);
        let new = minor_series(to);
        let (old_major, old_minor) = &old;
        let (new_major, new_minor) = &new;
        let is_minor = old_major == new_major && old_minor < new_minor;
        let (Some(upgrades), true) = (engine.capabilities().minor_upgrades, is_minor) else {
            return Ok(None);
        };
        let node = self.running_node(&NodePlan { version: to.into(), ..plan.clone() }).await?;
        warnings.extend(upgrades.check_upgrade(&node, &plan.version).await?);
        let installed = self.installed_engine(engine.as_ref(), &plan.version).await;
        Ok(Some(MinorUpgradePlan {
            level: upgrades.level_name().map(String::from),
            can_downgrade: upgrades.can_downgrade(),
            has_old_version: installed.is_ok_and(|found| minor_series(&found.version) == old),
        }))
    }

    /// Describes what raising the feature level would change. Returns `None` if there is nothing to
    /// raise.
    pub(crate) async fn check_feature_level(
        &self,
        verb: CheckFeatureLevel,
        _: &CallContext,
    ) -> Result<Option<String>> {
        let engine = self.engine(&verb.plan.engine)?;
        let Some(upgrades) = engine.capabilities().minor_upgrades else { return Ok(None) };
        upgrades.check_level(&self.running_node(&verb.plan).await?).await
    }

    pub(crate) async fn raise_feature_level(
        &self,
        verb: RaiseFeatureLevel,
        context: &CallContext,
    ) -> Result<Done> {
        let engine = self.engine(&verb.plan.engine)?;
        let Some(upgrades) = engine.capabilities().minor_upgrades else { return Ok(Done {}) };
        let node = self.running_node(&verb.plan).await?;
        with_heartbeat(&context.progress, "raising the feature level", upgrades.raise_level(&node))
            .await?;
        Ok(Done {})
    }
}
