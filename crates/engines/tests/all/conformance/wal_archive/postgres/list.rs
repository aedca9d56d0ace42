//! Tests the list of PostgreSQL's changes.

use super::{
    super::{ensure_archiving, move_archiving},
    admin, on_postgres, run,
};
use crate::conformance::{fixture::served_instance, handover::hand_over};
use mainstay_drivers::runtime::StopMode;
use std::time::Instant;

/// Each transaction, and how it is listed. Most tables are gone at the end.
const CASES: &[(&str, &str)] = &[
    ("CREATE TABLE a (id int PRIMARY KEY, n int, t text)", "created table a"),
    ("INSERT INTO a SELECT g, g FROM generate_series(1, 1000) g", "inserted 1,000 rows of a"),
    ("CHECKPOINT", ""),
    ("UPDATE a SET n = -n WHERE id <= 300", "updated 300 rows of a"),
    (
        "UPDATE a SET t = (SELECT string_agg(md5(g::text), '') FROM generate_series(1, 999) g) WHERE id < 3",
        "updated 2 rows of a",
    ),
    ("DELETE FROM a WHERE id > 990", "deleted 10 rows of a"),
    (
        "DO $$BEGIN EXECUTE format(
             'COPY (SELECT generate_series(2001, 2500)) TO %L', current_setting('data_directory') || '/ids'
         ); END$$",
        "",
    ),
    ("COPY a (id) FROM 'ids'", "inserted 500 rows of a"),
    ("BEGIN; DELETE FROM a; DROP TABLE a; ROLLBACK", ""),
    ("BEGIN; SELECT FROM a FOR UPDATE; COMMIT", ""),
    (
        "BEGIN; SAVEPOINT x; DELETE FROM a WHERE id = 1; SAVEPOINT y; TRUNCATE a; RELEASE y; ROLLBACK TO x;
         SAVEPOINT z; DELETE FROM a WHERE id IN (2, 3); RELEASE z; COMMIT",
        "deleted 2 rows of a",
    ),
    (
        "DO $$BEGIN FOR i IN 1..200 LOOP BEGIN
             UPDATE a SET n = 0 WHERE id = 100 + i; PERFORM 1 / (i % 2);
         EXCEPTION WHEN division_by_zero THEN END; END LOOP; END$$",
        "updated 100 rows of a",
    ),
    (
        "INSERT INTO a VALUES (1), (2), (4) ON CONFLICT (id) DO UPDATE SET n = 7",
        "updated 2 rows of a; inserted 1 row of a",
    ),
    ("BEGIN; DELETE FROM a; PREPARE TRANSACTION 'no'", ""),
    ("ROLLBACK PREPARED 'no'", ""),
    (
        "BEGIN; SAVEPOINT x; DELETE FROM a WHERE id = 5; CREATE TABLE gone (); DROP TABLE gone;
         PREPARE TRANSACTION 'yes'",
        "",
    ),
    ("COMMIT PREPARED 'yes'", "deleted 1 row of a"),
    ("ALTER TABLE a ADD extra int DEFAULT 3", "altered table a"),
    ("VACUUM FULL a", ""),
    ("CLUSTER a USING a_pkey", ""),
    ("REINDEX TABLE a", ""),
    ("REINDEX TABLE CONCURRENTLY a", ""),
    ("VACUUM ANALYZE", ""),
    ("CREATE INDEX ON a (n); GRANT SELECT ON a TO PUBLIC", ""),
    ("BEGIN; CLUSTER a; INSERT INTO a VALUES (5); COMMIT", "inserted 1 row of a"),
    ("CREATE MATERIALIZED VIEW v AS SELECT id FROM a; CREATE UNIQUE INDEX ON v (id)", ""),
    ("DELETE FROM a WHERE id = 5", "deleted 1 row of a"),
    ("REFRESH MATERIALIZED VIEW CONCURRENTLY v", ""),
    ("REFRESH MATERIALIZED VIEW v", ""),
    ("CREATE TEMP TABLE t AS TABLE a; TRUNCATE t; DROP TABLE t; DROP MATERIALIZED VIEW v", ""),
    ("CREATE SCHEMA mainstay_nd_01jabcdefghjkmnpqrstvwxyz0 CREATE TABLE x (n int); INSERT INTO mainstay_nd_01jabcdefghjkmnpqrstvwxyz0.x VALUES (1)", ""),
    ("DROP SCHEMA mainstay_nd_01jabcdefghjkmnpqrstvwxyz0 CASCADE", ""),
    ("CREATE SCHEMA mainstay_x CREATE TABLE mainstay_y (n int)", "created table mainstay_x.mainstay_y"),
    ("DROP SCHEMA mainstay_x CASCADE", "dropped table mainstay_x.mainstay_y"),
    ("CREATE DATABASE mainstay_z", "created database mainstay_z"),
    ("DROP DATABASE mainstay_z", "dropped database mainstay_z"),
    ("CHECKPOINT", ""),
    ("ALTER TABLE a ALTER n TYPE bigint", "altered table a"),
    ("ALTER TABLE a ALTER n TYPE bigint USING n + 1", "altered table a"),
    ("ALTER TABLE a RENAME n TO m", "altered table a"),
    ("ALTER TABLE a DROP m", "dropped column m of a"),
    ("ALTER TABLE a RENAME TO \"Äb c\"", "altered table a"),
    (
        "CREATE TABLE p (id int, k int) PARTITION BY LIST (k);
         CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2)",
        "created table p",
    ),
    ("VACUUM FULL", ""),
    ("CREATE TABLE p3 PARTITION OF p DEFAULT", "created table p3"),
    ("INSERT INTO p SELECT g, g % 3 FROM generate_series(1, 30) g", "inserted 30 rows of p"),
    ("UPDATE p SET k = 2 WHERE k > 0", "updated 20 rows of p"),
    ("TRUNCATE p2", "emptied table p2"),
    ("TRUNCATE p", "emptied table p"),
    ("DROP TABLE p1", "dropped table p1"),
    ("DROP TABLE p", "dropped table p"),
    ("ALTER TABLE \"Äb c\" DROP t", "dropped column t of Äb c"),
    ("BEGIN; CLUSTER \"Äb c\"; TRUNCATE \"Äb c\"; COMMIT", "emptied table Äb c"),
    (
        "TRUNCATE \"Äb c\"; INSERT INTO \"Äb c\" VALUES (1)",
        "emptied table Äb c; inserted 1 row of Äb c",
    ),
    (
        "CREATE SCHEMA s; CREATE TABLE s.b AS SELECT 1 AS n",
        "inserted 1 row of s.b; created table s.b",
    ),
    ("ALTER SCHEMA s RENAME TO r", ""),
    ("DROP SCHEMA r CASCADE", "dropped table r.b"),
    ("DROP TABLE \"Äb c\"", "dropped table Äb c"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_transaction_is_listed_exactly() {
    on_postgres(async |mut cluster| {
        let shop = admin(&cluster.node, "shop").await;
        assert_eq!(cluster.read().await, []);
        for (statements, expected) in CASES {
            run(&shop, statements).await;
            assert_eq!(cluster.describe("shop").await.join("\n"), *expected, "{statements}");
        }
        // These databases are gone before any of their WAL is read.
        for (compression, strategy) in [("pglz", "WAL_LOG"), ("lz4", "FILE_COPY")] {
            // A build may lack the method.
            let compress = format!(
                "SELECT set_config(name, '{compression}', false) FROM pg_settings
                 WHERE name = 'wal_compression' AND '{compression}' = ANY (enumvals)"
            );
            run(&shop, &compress).await;
            run(&shop, &format!("CREATE DATABASE blog STRATEGY {strategy}")).await;
            let blog = admin(&cluster.node, "blog").await;
            run(&blog, &compress).await;
            let mut expected = vec!["created database blog"];
            for (statements, listed) in CASES {
                run(&blog, statements).await;
                expected.extend(Some(listed).filter(|listed| !listed.is_empty()));
            }
            run(&shop, "DROP DATABASE blog WITH (FORCE)").await;
            expected.push("dropped database blog");
            assert_eq!(cluster.describe("blog").await, expected, "{strategy}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_totals_and_names_of_older_tables_are_known() {
    on_postgres(async |mut cluster| {
        let shop = admin(&cluster.node, "shop").await;
        let set_up = "
            CREATE TABLE old AS SELECT generate_series(1, 40) AS n, 0 AS x; ANALYZE old;
            CREATE TABLE p (n int) PARTITION BY HASH (n);
            CREATE TABLE p0 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 0);
            CREATE TABLE p1 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 1)";
        run(&shop, set_up).await;
        let early = admin(&cluster.node, "shop").await;
        run(&early, "BEGIN; CREATE TABLE early (n int); INSERT INTO early VALUES (1)").await;
        run(&shop, "CHECKPOINT").await;
        cluster.read().await;
        run(&early, "COMMIT").await;
        assert_eq!(cluster.describe("shop").await, ["made changes that could not be read"]);
        run(&shop, "DELETE FROM early").await;
        assert_eq!(cluster.describe("shop").await, ["deleted 1 row of early"]);
        for (statements, total) in [
            ("DELETE FROM old WHERE n > 30", 40),
            ("UPDATE old SET x = 1", 30),
            ("INSERT INTO p SELECT generate_series(1, 8)", 0),
            ("DELETE FROM p WHERE n = 1", 8),
            ("TRUNCATE p", 7),
            ("INSERT INTO p VALUES (1)", 0),
        ] {
            run(&shop, statements).await;
            let changes = cluster.read().await;
            assert!(changes.len() == 1 && !changes[0].is_incomplete, "{statements}: {changes:?}");
            assert_eq!(changes[0].effects[0].estimated_total, Some(total), "{statements}");
        }
        run(&shop, "SET allow_in_place_tablespaces = on").await;
        run(&shop, "CREATE TABLESPACE other LOCATION ''").await;
        run(&shop, "ALTER TABLE early SET TABLESPACE other").await;
        run(&shop, "INSERT INTO early VALUES (2)").await;
        assert_eq!(cluster.describe("shop").await, ["inserted 1 row of early"]);
        run(&shop, "ALTER TABLE old DROP x").await;
        let other = admin(&cluster.node, "postgres").await;
        let disconnect =
            "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = 'shop'";
        run(&other, disconnect).await;
        run(&other, "CREATE DATABASE copy TEMPLATE shop").await;
        run(&admin(&cluster.node, "copy").await, "DELETE FROM p; DROP TABLE old").await;
        let expected = [
            "dropped column x of old",
            "created database copy",
            "dropped table old in copy; deleted 1 row of p in copy",
        ];
        assert_eq!(cluster.describe("shop").await, expected);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_counted_across_segments_a_crash_and_a_promotion() {
    on_postgres(async |mut cluster| {
        let fixture = cluster.fixture;
        let old = cluster.node.clone();
        let shop = admin(&old, "shop").await;
        run(&shop, "CREATE TABLE a (n int, t text)").await;
        cluster.read().await;
        let fill = "INSERT INTO a SELECT g, repeat('x', 1000) FROM generate_series(1, 20000) g";
        run(&shop, &format!("BEGIN; {fill}")).await;
        assert_eq!(cluster.read().await, []);
        run(&shop, "SELECT pg_switch_wal(); DELETE FROM a WHERE n < 8; PREPARE TRANSACTION 'p'")
            .await;
        run(&shop, "BEGIN; INSERT INTO a VALUES (0); SELECT pg_switch_wal()").await;
        assert_eq!(cluster.read().await, []);
        fixture.runtime.stop(&served_instance(&old), StopMode::Kill).await.unwrap();
        fixture.start(&old).await;
        ensure_archiving(fixture, cluster.archiver, &old, &cluster.spool, false).await;
        let new = fixture.replica(&old, 2).await;
        assert_eq!(cluster.read().await, []);
        run(&admin(&old, "shop").await, "CREATE TABLE b AS SELECT 1").await;
        hand_over(fixture, &old, &new, &[]).await;
        fixture.follow(&old, &new).await;
        move_archiving(fixture, cluster.archiver, &old, &new, &cluster.spool).await;
        let shop = admin(&new, "shop").await;
        cluster.node = new;
        run(&shop, "COMMIT PREPARED 'p'").await;
        run(&shop, "TRUNCATE b").await;
        let expected = [
            "inserted 1 row of b; created table b",
            "deleted 7 rows of a; inserted 20,000 rows of a",
            "emptied table b",
        ];
        assert_eq!(cluster.describe("shop").await, expected);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_round_is_cheap_with_many_tables() {
    on_postgres(async |mut cluster| {
        let shop = admin(&cluster.node, "shop").await;
        let tables = if mainstay_testkit::soaks() { 10_000 } else { 200 };
        let columns = String::from_iter((0..10).map(|n| format!(", column_{n} int")));
        let create = format!(
            "DO $$BEGIN FOR i IN 1..{tables} LOOP
                 EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY {columns})', i);
                 IF i % 200 = 0 THEN COMMIT; END IF;
             END LOOP; END$$"
        );
        run(&shop, &create).await;
        cluster.read().await;
        for statements in [
            "INSERT INTO t1 VALUES (1)",
            "DROP TABLE t2",
            "INSERT INTO t3 SELECT generate_series(1, 200000)",
        ] {
            run(&shop, statements).await;
            cluster.spool_end().await;
            let started = Instant::now();
            assert_eq!(cluster.read().await.len(), 1);
            let bytes = cluster.state.as_ref().unwrap().len();
            eprintln!("{statements}: {:?}, {bytes} bytes of state", started.elapsed());
            assert!(bytes < 100_000 + 200 * tables);
        }
    })
    .await;
}
