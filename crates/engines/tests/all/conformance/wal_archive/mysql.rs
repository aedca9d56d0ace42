//! Tests that each shape of transaction in the binary log of MariaDB or MySQL is replayed, also as
//! the last one before the target time.

use super::{SECOND, ensure_archiving, now, restore_to_time, wait_for_spool};
use crate::conformance::{
    fixture::on_every_version,
    mysql_dumps::{dump_database, is_mysql, is_mysql_family, run_client, try_run_client},
};

const BEFORE_THE_BACKUP: &str = "CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1), (2); CREATE TABLE xa (n int PRIMARY KEY);
    CREATE TABLE lost (n int) ENGINE = MEMORY; INSERT INTO lost VALUES (1);
    XA START 'early'; INSERT INTO xa VALUES (1); XA END 'early'; XA PREPARE 'early'";

/// Transactions that each run in their own session.
const SHAPES: &[&str] = &[
    "XA COMMIT 'early'",
    "UPDATE lost SET n = 2; DELETE FROM lost",
    "CREATE TABLE isam (n int PRIMARY KEY) ENGINE = MyISAM; CREATE TABLE empty_copy AS SELECT * FROM t WHERE 0",
    "XA START 'a'; INSERT INTO t VALUES (10); XA END 'a'; XA PREPARE 'a'; XA COMMIT 'a'",
    "XA START 'b'; INSERT INTO t VALUES (11); XA END 'b'; XA PREPARE 'b'; XA ROLLBACK 'b'",
    "XA START 'c'; INSERT INTO t VALUES (12); XA END 'c'; XA COMMIT 'c' ONE PHASE",
    "XA START 'd'; INSERT INTO isam VALUES (12); XA END 'd'; XA PREPARE 'd'; XA COMMIT 'd'",
    "XA START 'e'; SAVEPOINT s; INSERT INTO t VALUES (13); ROLLBACK TO s; XA END 'e'; XA PREPARE 'e'; XA COMMIT 'e'",
    "CREATE TEMPORARY TABLE tmp (n int); INSERT INTO tmp VALUES (1); CREATE TABLE alike LIKE tmp; INSERT INTO alike SELECT * FROM tmp",
    "SET time_zone = 'Europe/Berlin'; ALTER TABLE alike ADD at timestamp NULL DEFAULT '2024-05-05 12:00:00'",
    "ANALYZE TABLE t; OPTIMIZE TABLE isam; TRUNCATE empty_copy; RENAME TABLE empty_copy TO renamed",
];
const OF_MARIADB: &[&str] = &[
    "BEGIN; SAVEPOINT s; INSERT INTO t VALUES (23); INSERT INTO isam VALUES (23); ROLLBACK TO s; COMMIT",
    "BEGIN; INSERT INTO t VALUES (20); INSERT INTO isam VALUES (20); ROLLBACK",
    "BEGIN; INSERT INTO t VALUES (21); SAVEPOINT s; INSERT INTO t VALUES (22); INSERT INTO isam VALUES (21); ROLLBACK TO s; COMMIT",
    "CREATE SEQUENCE s NOCACHE; DO NEXTVAL(s); CREATE OR REPLACE TABLE renamed ENGINE = Aria AS SELECT * FROM t",
    "SET binlog_alter_two_phase = 1; ALTER TABLE alike ADD more int",
    "SET innodb_strict_mode = 0; CREATE TABLE lax (n int) KEY_BLOCK_SIZE = 3",
];
const OF_MYSQL: &[&str] = &[
    "CREATE TABLE copy AS SELECT * FROM t",
    "SET restrict_fk_on_non_standard_key = 0; CREATE TABLE p (n int, KEY (n)); CREATE TABLE c (n int, FOREIGN KEY (n) REFERENCES p (n))",
];
/// Statements that fail. Some of them are in the binary log all the same.
const FAILING: &[&str] = &[
    "INSERT INTO isam VALUES (30), (30)",
    "DROP TABLE renamed, absent",
    "DROP TABLE absent",
    "DROP VIEW absent",
    "CREATE VIEW v AS SELECT 1; DROP VIEW v, absent",
];

/// Each of these transactions is the last one before a target time.
const LAST: [&str; 3] = [
    "CREATE TABLE copy AS SELECT * FROM t",
    "XA START 'f'; INSERT INTO isam VALUES (40); XA END 'f'; XA PREPARE 'f'; XA COMMIT 'f'",
    "XA START 'open'; INSERT INTO xa VALUES (2); XA END 'open'; XA PREPARE 'open'",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_shape_of_transaction_is_replayed() {
    on_every_version(async |fixture| {
        let Some(archiver) =
            fixture.engine.capabilities().wal_archive.filter(|_| is_mysql_family(fixture))
        else {
            return;
        };
        let node = fixture.primary("shapes").await;
        let spool = node.paths.root.join("spool");
        fixture.create_owned_dir(&spool).await;
        ensure_archiving(fixture, archiver, &node, &spool, true).await;
        run_client(&node, BEFORE_THE_BACKUP).await;
        wait_for_spool(archiver, &node, &spool, now()).await;
        let stored = fixture.backup(&node).await;
        assert!(
            matches!(&stored.facts.memory_tables[..], [table] if table.ends_with(".lost")),
            "{:?}",
            stored.facts
        );
        let snapshot = stored.snapshot;
        for statements in SHAPES.iter().chain(if is_mysql(&node) { OF_MYSQL } else { OF_MARIADB }) {
            run_client(&node, statements).await;
        }
        for statements in FAILING {
            try_run_client(&node, statements.as_bytes()).await.unwrap_err();
        }
        let mut moments = vec![];
        for statements in LAST.iter().skip(if is_mysql(&node) { 2 } else { 0 }) {
            run_client(&node, statements).await;
            moments.push((dump_database(&node).await, now()));
            tokio::time::sleep(SECOND).await;
        }
        run_client(&node, "XA COMMIT 'open'; DELETE FROM t").await;
        let spool_end = wait_for_spool(archiver, &node, &spool, now()).await;
        for (n, (wanted, until)) in moments.iter().enumerate() {
            let (copy, report) = restore_to_time(
                fixture,
                archiver,
                &format!("copy-{n}"),
                &snapshot,
                (&spool, &spool_end),
                *until,
            )
            .await;
            assert_eq!(&dump_database(&copy).await, wanted, "moment {n}");
            let open = report
                .split("; ")
                .find_map(|clause| clause.split_once("XA ROLLBACK "))
                .map(|(_, id)| id);
            assert_eq!(open.is_some(), n + 1 == moments.len(), "{report}");
            if let Some(id) = open {
                assert_eq!(
                    run_client(&copy, &format!("XA COMMIT {id}; SELECT COUNT(*) FROM xa")).await,
                    "2"
                );
            }
            fixture.stop(&copy).await;
        }
    })
    .await;
}
