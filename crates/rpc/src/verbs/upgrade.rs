//! Verbs for upgrades.

use super::{Drill, RestoredBeside, Verb};
use mainstay_drivers::{engine::NodePlan, upgrade::UpgradePlan};
use mainstay_model::NodeId;
use serde::{Deserialize, Serialize};

verbs! {
    /// What an upgrade of the running primary would meet. Without a version it is the newest one that serves the data as
    /// they are. An error where it cannot be done: the version is older or not installed, or a copy has no room.
    PlanUpgrade { plan: NodePlan, #[serde(default)] version: Option<String> } -> UpgradePlan where on plan.id;
    /// With the node stopped: makes `label` hold its data as the version of `to` has them, ready to be swapped in. `to` is
    /// the node after the upgrade. The data come from the directory `source`, or where that is empty from `data`, and stay
    /// there as they are. Half done is done again from the start. With a drill more is asked of them, as after a restore.
    UpgradeBeside { plan: NodePlan, to: NodePlan, source: String, label: String, #[serde(default)] drill: Option<Drill> } -> RestoredBeside where on plan.id;
}
