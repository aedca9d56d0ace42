//! Tests backups of a primary and a replica under write load, and their restore: to a new cluster
//! with other names, and in place.

use crate::conformance::{fixture::*, load::Load};
use mainstay_drivers::engine::Node;
use mainstay_model::node::NodeRole;
use std::collections::BTreeSet;

/// The writes that a backup may have: all that were acknowledged `before` it began, and none from
/// `after` on, the first number that was not sent when it ended.
struct Window {
    before: BTreeSet<u64>,
    after: u64,
}

impl Window {
    fn assert_contains(&self, found: &BTreeSet<u64>) {
        let missing: Vec<_> = self.before.difference(found).collect();
        assert!(missing.is_empty(), "acknowledged before the backup and not in it: {missing:?}");
        let last = *found.last().expect("something was written");
        assert!(
            last < self.after,
            "{last} was written after the backup, which ended before {}",
            self.after
        );
        assert_eq!(
            found.len() as u64,
            last + 1,
            "not one moment: a number is missing before {last}"
        );
    }
}

/// Takes a backup under load, and returns its ID and the writes that it may have.
async fn backup_under_load(
    fixture: &Fixture,
    node: &Node,
    load: &Load,
    role: NodeRole,
) -> (String, Window) {
    let before = load.acknowledged();
    eventually("the node holds what was acknowledged", async || {
        fixture.numbers(node).await.is_superset(&before)
    })
    .await;
    let stored = fixture.backup(node).await;
    let after = load.next_number();
    assert_eq!(stored.facts.role, Some(role));
    let start = stored.facts.start.unwrap();
    let stop = stored.facts.stop.unwrap();
    assert_eq!(start.history, stop.history);
    assert!(start.bytes <= stop.bytes);
    assert!(!stored.facts.history.is_empty());
    (stored.snapshot, Window { before, after })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_under_load_come_back_as_one_moment() {
    on_newest(async |fixture| {
        let primary = fixture.primary("busy").await;
        let replica = fixture.replica(&primary, 2).await;
        fixture.client(&primary).await.set_up().await.unwrap();
        fixture.client(&primary).await.fill(8).await.unwrap();
        let load = Load::start(fixture, &primary, 1).await;
        load.wait_for_writes(50).await;
        let (from_primary, first) =
            backup_under_load(fixture, &primary, &load, NodeRole::Primary).await;
        load.wait_for_writes(50).await;
        let (from_replica, second) =
            backup_under_load(fixture, &replica, &load, NodeRole::Replica).await;
        load.wait_for_writes(50).await;
        let listed: Vec<_> =
            fixture.storage.list().await.unwrap().into_iter().map(|s| s.id).collect();
        assert_eq!(listed, [from_primary.clone(), from_replica.clone()]);

        assert_restore_to_new_cluster(fixture, &primary, &from_primary, &first).await;
        assert_restore_in_place(fixture, &primary, &replica, &from_replica, &second, load).await;
    })
    .await;
}

async fn assert_restore_to_new_cluster(
    fixture: &Fixture,
    source: &Node,
    snapshot: &str,
    window: &Window,
) {
    let node = fixture.restore_to_new_cluster("copied-to", snapshot).await;
    assert!(is_primary(&fixture.observe(&node).await));
    assert_ne!(node.plan.accounts.user.password, source.plan.accounts.user.password);
    assert!(
        fixture.profile.login(&node, &source.plan.accounts.user).await.is_err(),
        "the old cluster's password opens the new one"
    );
    window.assert_contains(&fixture.numbers(&node).await);
    let before = fixture.numbers(&node).await;
    fixture.client(&node).await.write(1_000_000).await.unwrap();
    fixture.restart(&node).await;
    assert!(is_primary(&fixture.observe(&node).await));
    let mut now = fixture.numbers(&node).await;
    assert!(now.remove(&1_000_000));
    assert_eq!(now, before, "a restart changed what was restored");
    // The restored cluster is like any other: replicas join it, and it can be backed up.
    let replica = fixture.replica(&node, 2).await;
    fixture.wait_for_same_numbers(&replica, &node).await;
    let again = fixture.backup(&node).await;
    let copy = fixture.restore_to_new_cluster("copy-of-copy", &again.snapshot).await;
    assert_eq!(fixture.numbers(&copy).await, fixture.numbers(&node).await);
    for node in [&copy, &replica, &node] {
        fixture.stop(node).await;
    }
}

async fn assert_restore_in_place(
    fixture: &Fixture,
    primary: &Node,
    replica: &Node,
    snapshot: &str,
    window: &Window,
    load: Load,
) {
    fixture.restore_beside(primary, snapshot, "restored").await.unwrap();
    load.wait_for_writes(10).await;
    let acknowledged = load.finish().await;
    assert!(
        fixture.numbers(primary).await.is_superset(&acknowledged),
        "the live data was disturbed"
    );
    fixture.wait_for_same_numbers(replica, primary).await;

    fixture.stop(replica).await;
    fixture.stop(primary).await;
    fixture.swap_data_dir(primary, "restored", "previous");
    fixture.start(primary).await;
    fixture.account_manager().ensure(primary).await.unwrap();
    window.assert_contains(&fixture.numbers(primary).await);
    std::fs::rename(&replica.paths.data, replica.paths.root.join("old")).unwrap();
    fixture.join(replica, primary).await;
    fixture.wait_for_same_numbers(replica, primary).await;
    fixture.restart(primary).await;
    window.assert_contains(&fixture.numbers(primary).await);

    // The data that was put aside is still a working database.
    fixture.stop(primary).await;
    fixture.swap_data_dir(primary, "previous", "given-up");
    fixture.start_until(primary, is_primary).await;
    assert!(fixture.numbers(primary).await.is_superset(&acknowledged));
}
