//! Tests that every node of MariaDB and MySQL has what applications expect: named time zones, hash
//! functions, and the same default collations after an upgrade.

use crate::conformance::{
    fixture::*,
    mysql_dumps::{is_mysql, is_mysql_family, run_client},
};
use mainstay_drivers::engine::Node;

pub async fn assert_defaults(node: &Node) {
    for (expression, wanted) in [
        ("CONVERT_TZ('2024-05-05 12:00:00', 'UTC', 'Europe/Berlin')", "2024-05-05 14:00:00"),
        ("CONVERT_TZ('1975-07-01 12:00:00', 'UTC', 'Europe/Berlin')", "1975-07-01 13:00:00"),
        ("CONVERT_TZ('2037-03-08 07:00:00', 'Etc/UTC', 'america/new_york')", "2037-03-08 03:00:00"),
        ("CONVERT_TZ('2024-01-01 05:45:00', 'Asia/Kathmandu', 'UTC')", "2024-01-01 00:00:00"),
        ("CONVERT_TZ('1970-01-02 00:00:00', 'UTC', 'Europe/London')", "1970-01-02 01:00:00"),
        (
            "MD5('a'), SHA1('a')",
            "0cc175b9c0f1b6a831c399e269772661\t86f7e437faa5a7fce15d1ddcb9eaeaea377667b8",
        ),
    ] {
        assert_eq!(
            run_client(node, &format!("SET time_zone = 'UTC'; SELECT {expression}")).await,
            wanted,
            "{}",
            node.plan.name
        );
    }
}

/// Removes the defaults, so that the node is as an earlier release set it up.
async fn remove_defaults(fixture: &Fixture, node: &Node) {
    let mut admin = fixture.admin(node).await;
    admin.run("SET sql_log_bin = 0").await.unwrap();
    for table in
        ["time_zone", "time_zone_name", "time_zone_transition", "time_zone_transition_type"]
    {
        admin.run(&format!("TRUNCATE mysql.{table}")).await.unwrap();
    }
    if is_mysql(node) {
        // Older versions have no such component.
        let _ = admin.run("UNINSTALL COMPONENT 'file://component_classic_hashing'").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_has_time_zones_and_hashes_without_a_transaction() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let primary = fixture.primary("zones").await;
        remove_defaults(fixture, &primary).await;
        assert_eq!(
            run_client(&primary, "SELECT CONVERT_TZ(NOW(), 'UTC', 'Europe/Berlin')").await,
            "NULL"
        );
        let snapshot = fixture.backup(&primary).await.snapshot;
        let replica = fixture.replica(&primary, 2).await;
        let logged = if is_mysql(&primary) {
            "SELECT @@GLOBAL.gtid_executed"
        } else {
            "SELECT @@gtid_current_pos"
        };
        let before = run_client(&primary, logged).await;
        for _ in 0..2 {
            let started = std::time::Instant::now();
            fixture.engine.after_start(&primary).await.unwrap();
            eprintln!("set up in {:?}", started.elapsed());
        }
        for node in [&primary, &replica] {
            assert_defaults(node).await;
            assert_eq!(run_client(node, logged).await, before, "{}", node.plan.name);
        }
        assert_defaults(&fixture.restore_to_new_cluster("older", &snapshot).await).await;
    })
    .await;
}

const COLLATIONS: &str = "SET NAMES utf8mb4; CREATE OR REPLACE TEMPORARY TABLE t (c text) CHARSET utf8mb4; INSERT INTO t VALUES ('');
    SELECT COLLATION(c), COLLATION(''), @@collation_server FROM t";

/// Without an older version here, the mark of upgraded data is set by hand.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgraded_data_keeps_its_default_collations() {
    on_newest(async |fixture| {
        if fixture.engine.info().name != "mariadb" {
            return;
        }
        let mut node = fixture.node("upgraded");
        if let Some(old) = fixture.versions.iter().find(|old| old.version.starts_with("10.") && old.version != fixture.installed.version) {
            let old = fixture.with_version(&node, old);
            fixture.bootstrap(&old).await;
            run_client(&old, "CREATE TABLE gone (n int); CREATE VIEW broken AS SELECT n FROM gone; DROP TABLE gone").await;
            fixture.stop(&old).await;
            let checks = fixture.upgrade_beside(&old, &fixture.installed).await.unwrap();
            assert!(checks.iter().any(|check| !check.ok && check.detail.contains("app.broken")), "{checks:?}");
            fixture.swap_data_dir(&old, "upgraded", "old");
        } else {
            node = fixture.primary("marked").await;
            fixture.stop(&node).await;
            std::fs::write(node.paths.data.join("mysql/mainstay-old-collations.opt"), "").unwrap();
        }
        fixture.start(&node).await;
        let replica = fixture.replica(&node, 2).await;
        let restored = fixture.restore_to_new_cluster("restored", &fixture.backup(&replica).await.snapshot).await;
        for node in [&node, &replica, &restored] {
            assert_eq!(run_client(node, COLLATIONS).await, ["utf8mb4_general_ci"; 3].join("\t"), "{}", node.plan.name);
            assert_defaults(node).await;
        }
    })
    .await;
}
