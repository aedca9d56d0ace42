//! Upgrades of an engine to a newer version.

use crate::{Result, node::Node, progress::Progress};
use async_trait::async_trait;
pub use mainstay_model::build::order;
use mainstay_model::{backup::Check, build::numbers};
use serde::{Deserialize, Serialize};
use std::{cmp::Ordering, collections::BTreeMap};

/// What an upgrade of a node would come to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradePlan {
    /// In full, as it is installed.
    pub version: String,
    /// Whether a restart of the nodes is all it takes.
    pub restart_only: bool,
    /// The cluster's settings without those that this version does not know.
    pub settings: BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

/// The name of a check that found something which works only with the old version.
pub const BROKEN: &str = "broken_by_upgrade";

/// An upgrade works on a copy: the data that the old version served are only read, so that it can serve them again.
#[async_trait]
pub trait Upgrades: Send + Sync {
    /// What is known to stand in the way, asked of the running primary `node`, one sentence each. `to` is the same node
    /// with the new version.
    async fn obstacles(&self, _node: &Node, _to: &Node) -> Result<Vec<String>> {
        Ok(vec![])
    }

    /// Makes `new.paths.data`, which is absent, hold the data of `old` so that the new version starts with them. Nothing
    /// runs on either; `old` stays as it is. `new.exposure` is `Isolated`, and what is written below `new.paths.run` is
    /// removed by the caller.
    async fn convert(&self, old: &Node, new: &Node, progress: &Progress) -> Result<()>;

    /// With the isolated instance of the new version running and ready: finishes the upgrade and gathers statistics. A
    /// check that is absent is a warning for the user.
    async fn finish(&self, node: &Node, progress: &Progress) -> Result<Vec<Check>>;

    /// In a rehearsal only, last: tries what may stop working with the new version, and may change the data for that. What fails
    /// is an absent check named [`BROKEN`].
    async fn rehearse(&self, _node: &Node) -> Result<Vec<Check>> {
        Ok(vec![])
    }
}

/// Whether both versions begin with the same `count` numbers, and `to` is not the older one. With 0 only the latter counts.
pub fn same_series(from: &str, to: &str, count: usize) -> bool {
    let series = |version: &str| numbers(version).into_iter().take(count).collect::<Vec<_>>();
    series(from) == series(to) && order(from, to) != Ordering::Greater
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_goes_forward_only() {
        assert!(same_series("15.9", "15.18", 1) && same_series("15.18", "15.18", 1));
        assert!(!same_series("15.18", "15.9", 1) && !same_series("15.18", "17.2", 1));
        assert!(same_series("7.0.15", "8.0.2", 0) && !same_series("8.0.2", "7.0.15", 0));
        assert!(same_series("10.11.5", "10.11.18", 2) && !same_series("10.11.5", "10.12.1", 2));
    }
}
