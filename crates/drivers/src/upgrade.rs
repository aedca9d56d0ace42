//! Upgrades of an engine to a newer version.

use crate::{Result, node::Node, progress::Progress};
use async_trait::async_trait;
pub use mainstay_model::build::compare_versions;
use mainstay_model::{backup::Check, build::version_numbers};
use serde::{Deserialize, Serialize};
use std::{cmp::Ordering, collections::BTreeMap};

/// The preview of a node's upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradePlan {
    /// The full target version, as it is installed.
    pub version: String,
    /// Whether the upgrade only needs a restart of the nodes.
    pub restart_only: bool,
    /// The cluster's settings without those that this version does not know.
    pub settings: BTreeMap<String, String>,
    /// Warnings about the upgrade, for the user.
    pub warnings: Vec<String>,
}

/// The `Check` name under which a trial upgrade reports something that works only with the old
/// engine version.
pub const BROKEN_BY_UPGRADE: &str = "broken_by_upgrade";

/// Upgrades that convert the data. They work on a copy and only read the old data, so that the old
/// version can serve it again.
#[async_trait]
pub trait Upgrades: Send + Sync {
    /// Asks the running primary `node` for known obstacles to the upgrade, one sentence each. `to`
    /// is the same node with the new version.
    async fn obstacles(&self, _node: &Node, _to: &Node) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// Creates `new.paths.data` from the data of `old`, converted for the new version. Neither node
    /// is running, and `old` is not changed. `new.exposure` is `Isolated`, and the caller removes
    /// what is written below `new.paths.run`.
    async fn convert(&self, old: &Node, new: &Node, progress: &Progress) -> Result<()>;

    /// Finishes the upgrade and gathers statistics, on the running isolated instance of the new
    /// version. Each `Check::skipped` in the result is a warning for the user.
    async fn finish(&self, node: &Node, progress: &Progress) -> Result<Vec<Check>>;

    /// The last step of a trial upgrade: tests what may break with the new version, and may change
    /// the data to do so. Each failure is a `Check::skipped` named [`BROKEN_BY_UPGRADE`].
    async fn test_compatibility(&self, _node: &Node) -> Result<Vec<Check>> {
        Ok(vec![])
    }
}

/// Whether both versions begin with the same `count` numbers, and `to` is not older than `from`. A
/// `count` of 0 checks only the order.
pub fn same_series(from: &str, to: &str, count: usize) -> bool {
    let series =
        |version: &str| version_numbers(version).into_iter().take(count).collect::<Vec<_>>();
    series(from) == series(to) && compare_versions(from, to) != Ordering::Greater
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_goes_forward_only() {
        assert!(same_series("15.9", "15.18", 1));
        assert!(same_series("15.18", "15.18", 1));
        assert!(!same_series("15.18", "15.9", 1));
        assert!(!same_series("15.18", "17.2", 1));
        assert!(same_series("7.0.15", "8.0.2", 0));
        assert!(!same_series("8.0.2", "7.0.15", 0));
        assert!(same_series("10.11.5", "10.11.18", 2));
        assert!(!same_series("10.11.5", "10.12.1", 2));
    }
}
