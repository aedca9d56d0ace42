//! Tests that MySQL's backups and replicas have the tables that a clone itself lacks.

use crate::conformance::{fixture::*, mysql_dumps::run_client};
use mainstay_drivers::progress::Progress;
use mainstay_testkit::{eventually, saw};
use std::sync::atomic::{AtomicBool, Ordering};

/// The table has no key, so a change that is applied twice or not at all goes unnoticed by the server.
const TALLY: &str = "SELECT COUNT(*), SUM(n) FROM tally";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn myisam_tables_are_copied_at_the_point_of_the_clone() {
    on_every_edition(async |fixture| {
        if fixture.engine.info().name != "mysql" {
            return;
        }
        let primary = fixture.primary("kinds").await;
        let mut writer = fixture.client(&primary).await;
        writer.run("CREATE TABLE tally (n int) ENGINE = MyISAM").await.unwrap();
        writer.run("CREATE TABLE twin (n int PRIMARY KEY)").await.unwrap();
        writer.fill(150).await.unwrap();
        let slow_down = "SET GLOBAL clone_max_data_bandwidth = 50";
        fixture.admin(&primary).await.run(slow_down).await.unwrap();

        let replica = fixture.sibling(&primary, 2);
        fixture.create_dirs(&replica).await;
        let progress = Progress::default();
        let is_done = AtomicBool::new(false);
        let writing = async {
            let mut wrote_during_clone = false;
            for n in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                writer.run(&format!("INSERT INTO tally VALUES ({n})")).await.unwrap();
                writer.run(&format!("INSERT INTO twin VALUES ({n})")).await.unwrap();
                let copied = progress.sample();
                wrote_during_clone |= (1..copied.total / 2).contains(&copied.done);
            }
            wrote_during_clone
        };
        let copying = async {
            let replicas = fixture.engine.replicas().unwrap();
            replicas.join(&replica, &as_peer(&primary), &progress).await.unwrap();
            fixture.start_until(&replica, is_replicating).await;
            let backup = fixture.backup(&replica).await;
            is_done.store(true, Ordering::Relaxed);
            backup
        };
        let (wrote_during_clone, backup) = tokio::join!(writing, copying);
        assert!(wrote_during_clone, "the table was locked from the start of the clone");

        let expected = run_client(&primary, TALLY).await;
        let is_equal = async || saw(run_client(&replica, TALLY).await) == expected;
        eventually("the replica has each row once", is_equal).await;
        let restored = fixture.restore_to_new_cluster("back", &backup.snapshot).await;
        let is_one_point =
            "SELECT COUNT(*) > 0, COUNT(*) - (SELECT COUNT(*) FROM twin) IN (0, 1) FROM tally";
        assert_eq!(run_client(&restored, is_one_point).await.trim(), "1\t1");
        for node in [&primary, &replica] {
            let entries = std::fs::read_dir(&node.paths.root).unwrap().flatten();
            let names = Vec::from_iter(entries.map(|entry| entry.file_name()));
            let is_clone =
                |name: &std::ffi::OsString| name.to_string_lossy().starts_with("backup.");
            assert!(!names.iter().any(is_clone), "a copy is still there: {names:?}");
        }
    })
    .await;
}
