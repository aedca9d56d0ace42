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
    /// Present if the nodes restart with another minor version of an engine with [`MinorUpgrades`].
    #[serde(default)]
    pub minor: Option<MinorUpgradePlan>,
}

/// What an engine allows after its nodes have restarted with another minor version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MinorUpgradePlan {
    /// See [`MinorUpgrades::level_name`].
    pub level: Option<String>,
    /// See [`MinorUpgrades::can_downgrade`].
    pub can_downgrade: bool,
    /// Whether the old version is still installed. A package may have replaced it.
    pub has_old_version: bool,
}

/// Upgrades to another minor version by a rolling restart. The cluster keeps the formats and
/// protocols of the old version, its feature level, until that level is raised, which is final.
#[async_trait]
pub trait MinorUpgrades: Send + Sync {
    /// The engine's name for its feature level, such as `metadata.version`. `None` if the engine
    /// raises the level by itself.
    fn level_name(&self) -> Option<&'static str>;

    /// Whether a node that ran the new version can run the old one again, as long as the level was
    /// not raised.
    fn can_downgrade(&self) -> bool;

    /// Fails, and says what to do first, unless the cluster can go from version `from` to that of
    /// `node`. The server of `node` still runs `from`. Returns warnings for the user.
    async fn check_upgrade(&self, node: &Node, from: &str) -> Result<Vec<String>>;

    /// Says in one sentence what [`raise_level`](Self::raise_level) would change, or `None` if the
    /// level is the highest. Fails if the cluster would refuse.
    async fn check_level(&self, _node: &Node) -> Result<Option<String>> {
        Ok(None)
    }

    /// Raises the level of the whole cluster to the highest that its version has.
    async fn raise_level(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
}

/// The first two numbers of a version: `(4, 3)` of `4.3.1`.
pub fn minor_series(version: &str) -> (u64, u64) {
    let mut numbers = version_numbers(version).into_iter();
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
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

    /// Returns a warning if a restart with the build of `to` changes the data, so that the build of
    /// `node` cannot use it any more.
    fn one_way_warning(&self, _node: &Node, _to: &Node) -> Option<String> {
        None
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
