//! Verbs for upgrades.

use super::{RestoreTestOptions, StagedData, Verb};
use mainstay_drivers::{engine::NodePlan, upgrade::UpgradePlan};
use mainstay_model::NodeId;
use serde::{Deserialize, Serialize};

verbs! {
    /// Previews an upgrade of the running primary. Without `version`, the target is the newest
    /// version that runs on the unchanged data. Fails if the version is older or not installed, or
    /// if there is no space for a copy.
    PlanUpgrade { plan: NodePlan, #[serde(default)] version: Option<String> } -> UpgradePlan where on plan.id;
    /// Stages an upgrade of the stopped node: writes its data, converted for the version of `to`,
    /// to the directory `label`, ready for `SwapData`. `to` is the node after the upgrade. The data
    /// is read from the directory `source`, or from `data` if `source` is empty, and is not
    /// changed. After an interrupted call it starts over. With `restore_test`, the checks of a
    /// restore test run too.
    StageUpgrade as "UpgradeBeside" { plan: NodePlan, to: NodePlan, source: String, label: String, #[serde(default, rename = "drill")] restore_test: Option<RestoreTestOptions> } -> StagedData where on plan.id;
}
