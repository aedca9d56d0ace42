//! Upgrades to a later minor version. Its feature flags stay disabled until the upgrade is
//! finalized, but RabbitMQ supports no downgrade even before that.

use super::{
    RabbitMq,
    api::{get, list_members, management_api, run_cli},
    member::Member,
};
use crate::http::{elements, text};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    upgrade::{MinorUpgrades, minor_series},
};
use mainstay_model::{ActionKind, Error, ErrorCode};
use serde_json::Value;

#[async_trait]
impl MinorUpgrades for RabbitMq {
    fn level_name(&self) -> Option<&'static str> {
        Some("feature flags")
    }

    fn can_downgrade(&self) -> bool {
        false
    }

    async fn check_upgrade(&self, node: &Node, from: &str) -> Result<Vec<String>> {
        let cluster = node.plan.cluster_name.as_str();
        require_no_skipped_version(cluster, from, &node.installed.version)?;
        let disabled = disabled_flags(node).await?;
        if !disabled.is_empty() {
            let finalize = ActionKind::FinalizeUpgrade.on(cluster);
            let message = format!(
                "RabbitMQ needs all stable feature flags before an upgrade, and these are \
                 disabled: {}; run {finalize} first",
                disabled.join(", ")
            );
            return Err(Error::conflict(ErrorCode::WrongVersion, message).with_action(finalize));
        }
        Ok(vec![
            "RabbitMQ does not support downgrades, also while the new feature flags are disabled"
                .into(),
            "messages in backups from before the upgrade can be restored only to a new cluster \
             with the old version; keep that version installed"
                .into(),
        ])
    }

    async fn check_level(&self, node: &Node) -> Result<Option<String>> {
        let disabled = disabled_flags(node).await?;
        if disabled.is_empty() {
            return Ok(None);
        }
        if list_members(&management_api(node)).await?.values().any(|is_running| !is_running) {
            let message = "RabbitMQ enables feature flags only while all nodes run; start or \
                            remove those that do not";
            return Err(Error::conflict(ErrorCode::NodesMissing, message));
        }
        Ok(Some(format!("these feature flags will be enabled: {}", disabled.join(", "))))
    }

    async fn raise_level(&self, node: &Node) -> Result<()> {
        let name = Member::read(node).await?.name(node);
        // The tool leaves out the experimental flags.
        run_cli(node, "rabbitmqctl", &name, &["enable_feature_flag", "all"]).await?;
        let disabled = disabled_flags(node).await?;
        if disabled.is_empty() {
            return Ok(());
        }
        let message = format!(
            "these feature flags are still disabled: {}; the log of {} says why",
            disabled.join(", "),
            node.plan.name
        );
        Err(Error::unavailable(ErrorCode::UpgradeFailed, message))
    }
}

/// Refuses an upgrade that skips a minor version. The exception is 4.2, which any earlier version
/// can upgrade to.
fn require_no_skipped_version(cluster: &str, from: &str, to: &str) -> Result<()> {
    let (major, minor) = minor_series(from);
    let furthest = (major, minor + 1).max((4, 2));
    if minor_series(to) <= furthest {
        return Ok(());
    }
    let next = format!("{}.{}", furthest.0, furthest.1);
    let upgrade = ActionKind::UpgradeCluster.on(cluster).target(&next);
    let message = format!(
        "RabbitMQ {major}.{minor} cannot skip version {next}; run {upgrade} and finalize that \
         upgrade first"
    );
    Err(Error::conflict(ErrorCode::WrongVersion, message).with_action(upgrade))
}

async fn disabled_flags(node: &Node) -> Result<Vec<String>> {
    Ok(stable_and_disabled(
        &get(&management_api(node), "listing the feature flags", "feature-flags").await?,
    ))
}

/// Lists the stable flags that are not enabled. That includes a flag that is being enabled, or that
/// some node lacks.
fn stable_and_disabled(flags: &Value) -> Vec<String> {
    elements(flags)
        .filter(|flag| flag["stability"] == "stable" && flag["state"] != "enabled")
        .map(|flag| text(&flag["name"]).to_string())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_4_1_may_be_skipped() {
        for (from, to) in [("4.0.5", "4.2.5"), ("4.1.3", "4.2.5"), ("4.2.5", "4.3.0")] {
            require_no_skipped_version("jobs", from, to).unwrap();
        }
        for (from, to, next) in [("4.1.3", "4.3.0", "4.2"), ("4.2.5", "4.4.0", "4.3")] {
            let refusal = require_no_skipped_version("jobs", from, to).unwrap_err();
            assert!(refusal.message.contains(&format!("upgrade jobs --to {next}`")), "{refusal}");
        }
    }

    #[test]
    fn experimental_flags_are_not_waited_for() {
        let flags = json!([
            { "name": "a", "stability": "stable", "state": "enabled" },
            { "name": "b", "stability": "stable", "state": "disabled" },
            { "name": "c", "stability": "stable", "state": "state_changing" },
            { "name": "d", "stability": "experimental", "state": "disabled" },
        ]);
        assert_eq!(stable_and_disabled(&flags), ["b", "c"]);
    }
}
