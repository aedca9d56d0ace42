//! Kafka's partitions while nodes are added, stopped, lost and removed. One cluster serves all
//! cases, because each start of a broker takes long.

use crate::support::{
    Mainstay,
    clients::{Client, node_id, run_when_unlocked, start_with_engine, wait_until_running},
};
use mainstay_testkit::until;
use std::collections::BTreeSet;

/// How many partitions of the topic `numbers` have a directory on the node.
fn copies_on(m: &Mainstay, node: &str) -> usize {
    let logs = m.data().join("nodes").join(node_id(m, "shop", node)).join("data/logs");
    (0..24).filter(|index| logs.join(format!("numbers-{index}")).is_dir()).count()
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn a_fourth_node_gets_its_share_and_nothing_waits_for_nodes_that_are_gone() {
    let Some(mut m) = start_with_engine("kafka") else { return };
    let small = "heap_size=384MB";
    m.cli(&["cluster", "create", "shop", "--engine", "kafka", "--replicas", "2", "--set", small]);
    let shop = Client::for_cluster(&m, "shop");
    let written: BTreeSet<u64> = (1..=100).collect();
    let publish = written.iter().fold("publish numbers".to_string(), |all, n| format!("{all} {n}"));
    assert!(shop.kafka(&["declare numbers 24 min.insync.replicas=1", &publish]).is_some());

    run_when_unlocked(&m, &["node", "add", "shop"]);
    assert_eq!(copies_on(&m, "shop-4"), 18);
    wait_until_running(&m, "shop", 4);

    // A broker waits five minutes for a majority.
    run_when_unlocked(&m, &["cluster", "stop", "shop", "--yes", "--timeout", "150"]);
    run_when_unlocked(&m, &["cluster", "start", "shop"]);
    wait_until_running(&m, "shop", 4);

    // It is chance whether Kafka waits for this node. If it does, the removal must elect leaders.
    let lost = node_id(&m, "shop", "shop-4");
    m.cut_power();
    std::fs::remove_dir_all(m.data().join("nodes").join(lost).join("data")).unwrap();
    m.up();
    until("the node is removed", || {
        m.try_cli(&["node", "remove", "shop", "shop-4", "--allow-data-loss", "--yes"]).code == 0
    });
    shop.assert_contains(&written);
    wait_until_running(&m, "shop", 3);

    run_when_unlocked(
        &m,
        &["cluster", "delete", "shop", "--skip-final-backup", "--yes", "--timeout", "150"],
    );
}
