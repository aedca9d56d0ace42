//! Upgrades to the next minor version. etcd raises its cluster version by itself as soon as all
//! members run it, so there is nothing to finalize.

use super::{
    Etcd,
    api::{read_status, root_api},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    upgrade::{MinorUpgrades, compare_versions, minor_series},
};
use mainstay_model::{ActionKind, Error, ErrorCode};

/// This version repairs the member list that 3.6 reads. Earlier versions leave promoted members in
/// it as learners, and removed ones as members.
const NEEDED_BEFORE_3_6: &str = "3.5.26";

#[async_trait]
impl MinorUpgrades for Etcd {
    fn level_name(&self) -> Option<&'static str> {
        None
    }

    fn can_downgrade(&self) -> bool {
        false
    }

    async fn check_upgrade(&self, node: &Node, from: &str) -> Result<Vec<String>> {
        if let Some(intermediate) = intermediate_version(from, &node.installed.version) {
            let upgrade =
                ActionKind::UpgradeCluster.on(&node.plan.cluster_name).with_args("--to VERSION");
            let message = format!(
                "etcd {from} cannot go straight to {}; install {intermediate}, and run {upgrade} \
                 with that version first",
                node.installed.version
            );
            return Err(Error::conflict(ErrorCode::WrongVersion, message).with_action(upgrade));
        }
        if !read_status(&root_api(node)).await?.has_leader {
            let message = format!("{} has no leader; start the other nodes", node.plan.name);
            return Err(Error::conflict(ErrorCode::NoLeader, message));
        }
        Ok(vec![
            "etcd raises its cluster version by itself when the last node has the new version; \
             there is no separate confirmation, and the old version cannot use the data after that"
                .into(),
        ])
    }
}

/// Describes the version that the cluster must run before `to`, if there is one.
fn intermediate_version(from: &str, to: &str) -> Option<String> {
    let (major, minor) = minor_series(from);
    if compare_versions(from, NEEDED_BEFORE_3_6).is_lt() {
        return Some(format!("{NEEDED_BEFORE_3_6} or a later 3.5"));
    }
    (minor_series(to) > (major, minor + 1)).then(|| format!("{major}.{}", minor + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_minor_version_is_skipped() {
        assert_eq!(intermediate_version("3.5.26", "3.6.7"), None);
        assert_eq!(intermediate_version("3.6.0", "3.7.1"), None);
        assert_eq!(intermediate_version("3.5.30", "3.7.0").as_deref(), Some("3.6"));
        assert_eq!(
            intermediate_version("3.5.16", "3.6.7").as_deref(),
            Some("3.5.26 or a later 3.5")
        );
    }
}
