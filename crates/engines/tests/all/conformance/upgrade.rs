//! Tests upgrades from each installed version to each newer one that cannot use its data unchanged.

use crate::conformance::fixture::*;
use mainstay_drivers::{
    engine::{InstalledEngine, Node},
    progress::Progress,
    runtime::{InstanceId, StopMode},
    upgrade::compare_versions,
};
use mainstay_model::backup::Check;
use std::cmp::Ordering;

impl Fixture {
    /// Returns the same node with another version.
    pub fn with_version(&self, node: &Node, installed: &InstalledEngine) -> Node {
        let mut node = Node { installed: installed.clone(), ..node.clone() };
        node.plan.version.clone_from(&installed.version);
        node
    }

    /// Upgrades the data of a stopped node into a directory beside it, as an agent does.
    pub async fn upgrade_beside(
        &self,
        node: &Node,
        to: &InstalledEngine,
    ) -> mainstay_model::Result<Vec<Check>> {
        let isolated = self.with_version(&self.isolated_node(node, "upgraded").await, to);
        std::fs::remove_dir(&isolated.paths.data).unwrap();
        let upgrades = self.engine.capabilities().upgrades.unwrap();
        let progress = Progress::default();
        upgrades.convert(node, &isolated, &progress).await?;
        let instance = InstanceId(format!("{}.upgraded", node.plan.id));
        self.launch(&isolated, &instance, Some(0)).await;
        self.wait_for(&isolated, &instance, is_ready).await;
        let checks = upgrades.finish(&isolated, &progress).await;
        self.runtime.stop(&instance, StopMode::Graceful).await?;
        self.runtime.remove(&instance).await?;
        checks
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_go_to_a_newer_version_and_stay_with_the_old_one() {
    on_every_edition(async |fixture| {
        let is_upgrade = |to: &&InstalledEngine| {
            let from = &fixture.installed.version;
            compare_versions(from, &to.version) == Ordering::Less
                && !fixture.engine.info().is_data_compatible(from, &to.version)
        };
        for to in fixture
            .versions
            .iter()
            .filter(is_upgrade)
            .filter(|_| fixture.engine.capabilities().upgrades.is_some())
        {
            eprintln!("to {}", to.version);
            let node = fixture.primary("upgraded").await;
            fixture.client(&node).await.set_up().await.unwrap();
            for n in 1..=3 {
                fixture.client(&node).await.write(n).await.unwrap();
            }
            let history = fixture.observe(&node).await.position.unwrap().history;
            let next = fixture.with_version(&node, to);
            assert_eq!(
                fixture
                    .engine
                    .capabilities()
                    .upgrades
                    .unwrap()
                    .obstacles(&node, &next)
                    .await
                    .unwrap(),
                [""; 0]
            );
            fixture.stop(&node).await;
            let checks = fixture.upgrade_beside(&node, to).await.unwrap();
            assert!(!checks.is_empty(), "{checks:?}");
            assert!(checks.iter().all(|c| c.ok), "{checks:?}");

            fixture.swap_data_dir(&node, "upgraded", "old");
            fixture.start(&next).await;
            fixture.account_manager().ensure(&next).await.unwrap();
            assert_eq!(fixture.numbers(&next).await, [1, 2, 3].into());
            fixture.client(&next).await.write(4).await.unwrap();
            assert_ne!(
                fixture.observe(&next).await.position.unwrap().history,
                history,
                "both versions may take writes"
            );
            let copy = fixture.with_version(&fixture.sibling(&next, 2), to);
            fixture.join(&copy, &next).await;
            fixture.wait_for_same_numbers(&copy, &next).await;

            // Back to the old version, with its data as they were.
            for stopped in [&copy, &next] {
                fixture.stop(stopped).await;
            }
            fixture.swap_data_dir(&node, "old", "newer");
            fixture.start(&node).await;
            assert_eq!(fixture.numbers(&node).await, [1, 2, 3].into());
            fixture.stop(&node).await;
        }
    })
    .await;
}
