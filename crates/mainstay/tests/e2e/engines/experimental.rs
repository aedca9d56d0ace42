//! Experimental engines. No package has their real server, so the tests use stubs or other
//! substitutes.

use crate::support::{
    Load, Mainstay,
    clients::{
        Client, kill_node, node_id, repository_root, restore, run_when_unlocked, start_with_engine,
        stub_engine_dir, wait_until_running,
    },
};
use mainstay_testkit::until;
use serde_json::Value;
use std::collections::BTreeSet;

/// `shop` gets 1 and 2, loses them, and has them back in place and in a new cluster. Returns the
/// backup.
fn comes_back(m: &Mainstay) -> Value {
    let shop = Client::for_cluster(m, "shop");
    assert!(shop.write(1));
    assert!(shop.write(2));
    let backup = m.cli(&["backup", "create", "shop"]);
    shop.delete_all();
    assert!(shop.write(3));
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["drill"]["ok"], true);
    restore(m, &backup, "--to", "shop");
    restore(m, &backup, "--new", "copy");
    run_when_unlocked(m, &["cluster", "rotate", "copy"]);
    run_when_unlocked(m, &["cluster", "restart", "copy", "--yes"]);
    for cluster in ["shop", "copy"] {
        assert_eq!(Client::for_cluster(m, cluster).numbers(), Some([1, 2].into()), "{cluster}");
    }
    backup
}

fn promotes_without_loss(m: &Mainstay) {
    let shop = Client::for_cluster(m, "shop");
    let load = Load::start({
        let shop = shop.clone();
        move |n| shop.write(n + 100)
    });
    for node in ["shop-2", "shop-1"] {
        run_when_unlocked(m, &["node", "promote", "shop", node, "--yes"]);
    }
    shop.assert_contains(&load.end().into_iter().map(|n| n + 100).chain([1, 2]).collect());
    wait_until_running(m, "shop", 2);
}

fn create(m: &Mainstay, engine: &str, more: &[&str]) {
    let output = m.try_cli(&[&["cluster", "create", "shop", "--engine", engine], more].concat());
    assert!(output.code == 0, "{}", output.err);
    assert!(output.err.contains("is experimental"), "{}", output.err);
    m.cli(&["schedule", "pause", "shop"]);
}

#[test]
fn clickhouses_own_engine_backs_up_and_restores() {
    let Some(m) = start_with_engine("clickhouse") else { return };
    create(&m, "clickhouse", &[]);
    let made = [
        "CREATE DATABASE `größe`",
        "CREATE TABLE `größe`.`a b` (n UInt64) ENGINE ReplacingMergeTree ORDER BY n",
        "CREATE MATERIALIZED VIEW `größe`.sums ENGINE SummingMergeTree ORDER BY k AS SELECT 1 AS k, n FROM `größe`.`a b`",
        "INSERT INTO `größe`.`a b` SELECT * FROM numbers(1000)",
    ];
    made.iter()
        .for_each(|sql| assert!(Client::for_cluster(&m, "shop").sql(sql).is_some(), "{sql}"));
    m.cli(&[
        "cluster",
        "assertions",
        "shop",
        "--add",
        "all",
        "--query",
        "SELECT sum(n) FROM numbers;",
        "--expect",
        "equals 3",
    ]);
    let backup = comes_back(&m);
    assert_eq!(
        Client::for_cluster(&m, "copy").sql("SELECT sum(n) FROM `größe`.sums").as_deref(),
        Some("499500")
    );
    assert!(
        m.cli(&["backup", "show", backup["id"].as_str().unwrap()])
            .to_string()
            .contains("3 tables restored; rows compared in 1")
    );
    assert!(m.try_cli(&["node", "add", "shop"]).err.contains("only one node"));
}

#[test]
fn a_stub_of_dragonfly_is_backed_up_and_taken_over() {
    let stub = stub_engine_dir("dragonfly", &[]);
    let m = Mainstay::start_with(&["--engine-dir", stub.path().to_str().unwrap()]);
    create(&m, "dragonfly", &["--replicas", "1"]);
    comes_back(&m);
    promotes_without_loss(&m);
    assert!(m.cli(&["node", "logs", "shop", "shop-2"]).to_string().contains("taken over SAVE"));

    // A restarted primary has a new history, which its replica does not follow by itself.
    run_when_unlocked(&m, &["node", "restart", "shop", "shop-1", "--yes"]);
    assert!(Client::for_cluster(&m, "shop").write(7));
    wait_until_running(&m, "shop", 2);
    run_when_unlocked(&m, &["node", "promote", "shop", "shop-2", "--yes"]);
    Client::for_cluster(&m, "shop").assert_contains(&[1, 2, 7].into());

    let node = node_id(&m, "copy", "copy-1");
    run_when_unlocked(&m, &["cluster", "stop", "copy", "--yes"]);
    std::fs::remove_file(m.data().join("nodes").join(node).join("data/dump-summary.dfs")).unwrap();
    assert!(m.try_cli(&["cluster", "start", "copy"]).err.contains("does not start empty"));
}

/// With a real KeyDB if there is one in `.deps/keydb`.
#[test]
fn keydb_is_promoted_and_moves_to_valkey() {
    let stub = stub_engine_dir("keydb-server", &[("keydb-check-rdb", "keydb-server".into())]);
    let real = repository_root().join(".deps/keydb");
    let Ok(valkey) = repository_root().join(".deps/valkey").canonicalize() else {
        return mainstay_testkit::missing("Valkey is not unpacked");
    };
    let keydb = real.canonicalize().unwrap_or(stub.path().into());
    let m = Mainstay::start_with(&[
        "--engine-dir",
        keydb.to_str().unwrap(),
        "--engine-dir",
        valkey.to_str().unwrap(),
    ]);
    create(&m, "keydb", &["--replicas", "1", "--set", "maxmemory=100MB"]);
    let backup = comes_back(&m);
    promotes_without_loss(&m);
    m.cli(&["cluster", "create", "successor", "--engine", "valkey"]);
    restore(&m, &backup, "--to", "successor");
    assert_eq!(Client::for_cluster(&m, "successor").numbers(), Some([1, 2].into()));
    let of_valkey = m.cli(&["backup", "create", "successor"]);
    assert!(
        m.try_cli(&["restore", "plan", of_valkey["id"].as_str().unwrap(), "--to", "shop"])
            .err
            .contains("the backup is from valkey")
    );
}

#[test]
fn primaries_of_keydb_never_merge_old_data_back_in() {
    if !repository_root().join(".deps/keydb").exists() {
        return mainstay_testkit::skipped("KeyDB has no package; unpack one into .deps/keydb");
    }
    let Some(mut m) = start_with_engine("keydb") else { return };
    create(&m, "keydb", &["--mode", "multi-primary"]);
    let shop = Client::for_cluster(&m, "shop");
    let everywhere = |m: &Mainstay, nodes: usize, wanted: BTreeSet<u64>| {
        wait_until_running(m, "shop", nodes);
        for node in m.nodes("shop") {
            let mut there = shop.clone();
            (there.login.host, there.login.port) =
                (node["address"].as_str().unwrap().into(), node["port"].as_u64().unwrap() as u16);
            until(&format!("{} has {wanted:?}", node["name"]), || {
                there.numbers().as_ref() == Some(&wanted)
            });
        }
    };
    comes_back(&m);
    everywhere(&m, 3, [1, 2].into());

    // Its snapshot has 1 and 2, which are deleted while it is down.
    let second = node_id(&m, "shop", "shop-2");
    m.kill();
    kill_node(&m, &second);
    shop.delete_all();
    assert!(shop.write(4));
    m.up();
    everywhere(&m, 3, [4].into());

    run_when_unlocked(&m, &["node", "remove", "shop", "shop-1", "--yes"]);
    run_when_unlocked(&m, &["node", "add", "shop"]);
    run_when_unlocked(&m, &["cluster", "restart", "shop", "--yes"]);
    assert!(shop.write(5));
    run_when_unlocked(&m, &["cluster", "stop", "shop", "--yes"]);
    run_when_unlocked(&m, &["cluster", "start", "shop"]);
    m.cut_power();
    m.up();
    everywhere(&m, 3, [4, 5].into());
}
