//! Each shape that a transaction has in the binary log of MariaDB or MySQL is replayed, also as the
//! last one before the moment.

use super::{SECOND, keep, now, reached, recovered};
use crate::{
    fixture::on_every_version,
    mysql_dumps::{client, content, is_mysql, is_of_the_family, try_client},
};

const BEFORE_THE_BACKUP: &str = "CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1), (2); CREATE TABLE xa (n int PRIMARY KEY);
    CREATE TABLE lost (n int) ENGINE = MEMORY; INSERT INTO lost VALUES (1);
    XA START 'early'; INSERT INTO xa VALUES (1); XA END 'early'; XA PREPARE 'early'";

/// Each in a session of its own.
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
/// They fail, and some are in the log all the same.
const FAILING: &[&str] = &[
    "INSERT INTO isam VALUES (30), (30)",
    "DROP TABLE renamed, absent",
    "DROP TABLE absent",
    "DROP VIEW absent",
    "CREATE VIEW v AS SELECT 1; DROP VIEW v, absent",
];

/// A moment follows each of them.
const LAST: [&str; 3] = [
    "CREATE TABLE copy AS SELECT * FROM t",
    "XA START 'f'; INSERT INTO isam VALUES (40); XA END 'f'; XA PREPARE 'f'; XA COMMIT 'f'",
    "XA START 'open'; INSERT INTO xa VALUES (2); XA END 'open'; XA PREPARE 'open'",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_shape_of_transaction_is_replayed() {
    on_every_version(async |bed| {
        let Some(segments) =
            bed.engine.capabilities().wal_archive.filter(|_| is_of_the_family(bed))
        else {
            return;
        };
        let node = bed.primary("shapes").await;
        let spool = node.paths.root.join("spool");
        bed.own_dir(&spool).await;
        keep(bed, segments, &node, &spool, true).await;
        client(&node, BEFORE_THE_BACKUP).await;
        reached(segments, &node, &spool, now()).await;
        let stored = bed.backup(&node).await;
        assert!(
            matches!(&stored.facts.memory_tables[..], [table] if table.ends_with(".lost")),
            "{:?}",
            stored.facts
        );
        let snapshot = stored.snapshot;
        for statements in SHAPES.iter().chain(if is_mysql(&node) { OF_MYSQL } else { OF_MARIADB }) {
            client(&node, statements).await;
        }
        for statements in FAILING {
            try_client(&node, statements.as_bytes()).await.unwrap_err();
        }
        let mut moments = vec![];
        for statements in LAST.iter().skip(if is_mysql(&node) { 2 } else { 0 }) {
            client(&node, statements).await;
            moments.push((content(&node).await, now()));
            tokio::time::sleep(SECOND).await;
        }
        client(&node, "XA COMMIT 'open'; DELETE FROM t").await;
        let reach = reached(segments, &node, &spool, now()).await;
        for (n, (wanted, until)) in moments.iter().enumerate() {
            let (copy, said) =
                recovered(bed, segments, &format!("copy-{n}"), &snapshot, (&spool, &reach), *until)
                    .await;
            assert_eq!(&content(&copy).await, wanted, "moment {n}");
            let open = said
                .split("; ")
                .find_map(|clause| clause.split_once("XA ROLLBACK "))
                .map(|(_, id)| id);
            assert_eq!(open.is_some(), n + 1 == moments.len(), "{said}");
            if let Some(id) = open {
                assert_eq!(
                    client(&copy, &format!("XA COMMIT {id}; SELECT COUNT(*) FROM xa")).await,
                    "2"
                );
            }
            bed.stop(&copy).await;
        }
    })
    .await;
}
