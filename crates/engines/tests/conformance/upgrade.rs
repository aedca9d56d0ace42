//! Tests upgrades from each installed version to each newer one that cannot use its data unchanged.

use crate::fixture::*;
use mainstay_drivers::{
    engine::{InstalledEngine, Node},
    progress::Progress,
    runtime::{InstanceId, StopMode},
    upgrade::compare_versions,
};
use mainstay_model::backup::Check;
use std::cmp::Ordering;

impl Bed {
    /// The same node with another version.
    pub fn with(&self, node: &Node, installed: &InstalledEngine) -> Node {
        let mut node = Node { installed: installed.clone(), ..node.clone() };
        node.plan.version.clone_from(&installed.version);
        node
    }

    /// Upgrades the data of a stopped node beside them, as an agent does it.
    pub async fn upgrade_beside(
        &self,
        node: &Node,
        to: &InstalledEngine,
    ) -> mainstay_model::Result<Vec<Check>> {
        let beside = self.with(&self.beside(node, "upgraded").await, to);
        std::fs::remove_dir(&beside.paths.data).unwrap();
        let upgrades = self.engine.capabilities().upgrades.unwrap();
        let progress = Progress::default();
        upgrades.convert(node, &beside, &progress).await?;
        let instance = InstanceId(format!("{}.upgraded", node.plan.id));
        self.launch(&beside, &instance, Some(0)).await;
        self.wait(&beside, &instance, is_ready).await;
        let checks = upgrades.finish(&beside, &progress).await;
        self.runtime.stop(&instance, StopMode::Graceful).await?;
        self.runtime.remove(&instance).await?;
        checks
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_go_to_a_newer_version_and_stay_with_the_old_one() {
    everywhere(async |bed| {
        let is_upgrade = |to: &&InstalledEngine| {
            let from = &bed.installed.version;
            compare_versions(from, &to.version) == Ordering::Less
                && !bed.engine.info().is_data_compatible(from, &to.version)
        };
        for to in bed
            .versions
            .iter()
            .filter(is_upgrade)
            .filter(|_| bed.engine.capabilities().upgrades.is_some())
        {
            eprintln!("to {}", to.version);
            let node = bed.primary("upgraded").await;
            bed.client(&node).await.set_up().await.unwrap();
            for n in 1..=3 {
                bed.client(&node).await.write(n).await.unwrap();
            }
            let history = bed.look(&node).await.position.unwrap().history;
            let next = bed.with(&node, to);
            assert_eq!(
                bed.engine.capabilities().upgrades.unwrap().obstacles(&node, &next).await.unwrap(),
                [""; 0]
            );
            bed.stop(&node).await;
            let checks = bed.upgrade_beside(&node, to).await.unwrap();
            assert!(!checks.is_empty(), "{checks:?}");
            assert!(checks.iter().all(|c| c.ok), "{checks:?}");

            bed.swap(&node, "upgraded", "old");
            bed.start(&next).await;
            bed.keeper().ensure(&next).await.unwrap();
            assert_eq!(bed.numbers(&next).await, [1, 2, 3].into());
            bed.client(&next).await.write(4).await.unwrap();
            assert_ne!(
                bed.look(&next).await.position.unwrap().history,
                history,
                "both versions may take writes"
            );
            let copy = bed.with(&bed.sibling(&next, 2), to);
            bed.join(&copy, &next).await;
            bed.same_numbers(&copy, &next).await;

            // Back to the old version, with its data as they were.
            for stopped in [&copy, &next] {
                bed.stop(stopped).await;
            }
            bed.swap(&node, "old", "newer");
            bed.start(&node).await;
            assert_eq!(bed.numbers(&node).await, [1, 2, 3].into());
            bed.stop(&node).await;
        }
    })
    .await;
}
