//! What applications expect of MariaDB and MySQL is on every node: named time zones, hash
//! functions, and the same default collations after an upgrade.

use crate::{
    fixture::*,
    mysql_dumps::{client, is_mysql, is_of_the_family},
};
use mainstay_drivers::engine::Node;

pub async fn has_defaults(node: &Node) {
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
            client(node, &format!("SET time_zone = 'UTC'; SELECT {expression}")).await,
            wanted,
            "{}",
            node.plan.name
        );
    }
}

/// Makes a node one that an earlier release set up.
async fn forget(bed: &Bed, node: &Node) {
    let mut admin = bed.admin(node).await;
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
    on_newest(async |bed| {
        if !is_of_the_family(bed) {
            return;
        }
        let primary = bed.primary("zones").await;
        forget(bed, &primary).await;
        assert_eq!(
            client(&primary, "SELECT CONVERT_TZ(NOW(), 'UTC', 'Europe/Berlin')").await,
            "NULL"
        );
        let snapshot = bed.backup(&primary).await.snapshot;
        let replica = bed.replica(&primary, 2).await;
        let logged = if is_mysql(&primary) {
            "SELECT @@GLOBAL.gtid_executed"
        } else {
            "SELECT @@gtid_current_pos"
        };
        let before = client(&primary, logged).await;
        for _ in 0..2 {
            let begun = std::time::Instant::now();
            bed.engine.after_start(&primary).await.unwrap();
            eprintln!("set up in {:?}", begun.elapsed());
        }
        for node in [&primary, &replica] {
            has_defaults(node).await;
            assert_eq!(client(node, logged).await, before, "{}", node.plan.name);
        }
        has_defaults(&bed.restored("older", &snapshot).await).await;
    })
    .await;
}

const COLLATIONS: &str = "SET NAMES utf8mb4; CREATE OR REPLACE TEMPORARY TABLE t (c text) CHARSET utf8mb4; INSERT INTO t VALUES ('');
    SELECT COLLATION(c), COLLATION(''), @@collation_server FROM t";

/// Without an older version here, the mark of upgraded data is set by hand.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgraded_data_keeps_its_default_collations() {
    on_newest(async |bed| {
        if bed.engine.info().name != "mariadb" {
            return;
        }
        let mut node = bed.node("upgraded");
        if let Some(old) = bed.versions.iter().find(|old| old.version.starts_with("10.") && old.version != bed.installed.version) {
            let old = bed.with(&node, old);
            bed.bootstrap(&old).await;
            client(&old, "CREATE TABLE gone (n int); CREATE VIEW broken AS SELECT n FROM gone; DROP TABLE gone").await;
            bed.stop(&old).await;
            let checks = bed.upgrade_beside(&old, &bed.installed).await.unwrap();
            assert!(checks.iter().any(|check| !check.ok && check.detail.contains("app.broken")), "{checks:?}");
            bed.swap(&old, "upgraded", "old");
        } else {
            node = bed.primary("marked").await;
            bed.stop(&node).await;
            std::fs::write(node.paths.data.join("mysql/mainstay-old-collations.opt"), "").unwrap();
        }
        bed.start(&node).await;
        let replica = bed.replica(&node, 2).await;
        let restored = bed.restored("restored", &bed.backup(&replica).await.snapshot).await;
        for node in [&node, &replica, &restored] {
            assert_eq!(client(node, COLLATIONS).await, ["utf8mb4_general_ci"; 3].join("\t"), "{}", node.plan.name);
            has_defaults(node).await;
        }
    })
    .await;
}
