//! Tests PostgreSQL with TimescaleDB or Hydra: the extension's objects are restored if the host has
//! the same version of it, and a restart updates the extension to a newer package.

use crate::conformance::fixture::*;
use mainstay_drivers::engine::Node;
use std::time::Duration;
use tokio_postgres::NoTls;

const SETUP: [&str; 4] = [
    "CREATE TABLE metrics (at timestamptz NOT NULL, value int)",
    "SELECT create_hypertable('metrics', 'at')",
    "INSERT INTO metrics SELECT '2026-01-01 UTC'::timestamptz + n * interval '1 day', n FROM generate_series(0, 59) n",
    "CREATE DATABASE reports",
];
const QUERY: &str = "SELECT count(*), count(DISTINCT time_bucket('10 days', at)), (SELECT num_chunks > 5 FROM timescaledb_information.hypertables), \
                        current_setting('timescaledb.telemetry_level') FROM metrics";

async fn assert_hypertable_is_complete(fixture: &Fixture, node: &Node) {
    let answer = fixture
        .engine
        .capabilities()
        .assertion_queries
        .unwrap()
        .run_query(node, QUERY, Duration::from_secs(20))
        .await;
    assert_eq!(answer.as_deref(), Ok("60\t7\ttrue\toff"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hypertables_come_back_where_the_same_version_is() {
    on_every_edition(async |fixture| {
        if fixture.engine.info().name != "timescaledb" {
            return;
        }
        let node = fixture.primary("metrics").await;
        let mut client = fixture.client(&node).await;
        for statement in SETUP {
            client.run(statement).await.unwrap();
        }
        assert_hypertable_is_complete(fixture, &node).await;
        let stored = fixture.backup(&node).await;
        let version = &stored.facts.tools["timescaledb"];
        let copy = fixture.restore_to_new_cluster("metrics-copy", &stored.snapshot).await;
        assert_hypertable_is_complete(fixture, &copy).await;
        fixture.client(&copy).await.run("INSERT INTO metrics VALUES (now(), 1)").await.unwrap();

        let checks = fixture.restore_beside(&node, &stored.snapshot, "again").await.unwrap();
        assert!(checks.iter().any(|c| c.name == "timescaledb" && c.ok), "{checks:?}");
        let isolated = fixture.isolated_node(&node, "newer").await;
        let mut metadata = fixture.fetch(&isolated, &stored.snapshot).await.unwrap();
        metadata.tools.insert("timescaledb".into(), "99.1".into());
        let error = fixture.backups().prepare_restore(&isolated, &metadata).await.unwrap_err();
        assert_eq!(error.code, "version_mismatch");
        assert!(
            error.message.contains(&format!("needs TimescaleDB 99.1, but this host has {version}")),
            "{error:?}"
        );
    })
    .await;
}

/// The data claims to be of the previous version, as after an upgrade of the package.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_package_is_taken_up_by_a_restart() {
    const OLDER: &str = "UPDATE _timescaledb_catalog.metadata SET value = '2.19.2' WHERE key = 'timescaledb_version';
                         UPDATE pg_extension SET extversion = '2.19.2' WHERE extname = 'timescaledb'";
    on_every_edition(async |fixture| {
        if fixture.engine.info().name != "timescaledb" {
            return;
        }
        let node = fixture.primary("upgraded").await;
        let mut config = tokio_postgres::Config::new();
        config
            .host_path(&node.paths.sockets)
            .port(node.plan.port)
            .user("mainstay")
            .password(node.plan.accounts.admin.reveal());
        for database in ["template1", "upgraded"] {
            let (client, connection) = config.dbname(database).connect(NoTls).await.unwrap();
            tokio::spawn(connection);
            client.batch_execute(OLDER).await.unwrap();
        }
        const CALL: &str = "SELECT time_bucket('1 day', now())";
        fixture
            .client(&node)
            .await
            .run(CALL)
            .await
            .expect_err("the library of that version is not there");
        fixture.restart(&node).await;
        fixture.client(&node).await.run(CALL).await.unwrap();
        fixture.client(&node).await.run("CREATE DATABASE reports").await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn columnar_tables_come_back_and_can_become_plain() {
    const SETUP: [&str; 5] = [
        "CREATE TABLE visits (n int PRIMARY KEY, page text) USING columnar",
        "INSERT INTO visits SELECT n, md5(n::text) FROM generate_series(1, 200000) n",
        "DELETE FROM visits WHERE n % 100 = 0",
        "UPDATE visits SET page = 'changed' WHERE n = 7",
        "VACUUM visits",
    ];
    const QUERY: &str = "SELECT count(*), count(*) FILTER (WHERE page = 'changed'),
                            (SELECT amname::text FROM pg_class JOIN pg_am ON pg_am.oid = relam WHERE relname = 'visits') FROM visits";
    on_every_edition(async |fixture| {
        if fixture.engine.info().name != "hydra" {
            return;
        }
        let query = async |node: &Node, sql| {
            fixture
                .engine
                .capabilities()
                .assertion_queries
                .unwrap()
                .run_query(node, sql, Duration::from_secs(20))
                .await
                .unwrap()
        };
        let node = fixture.primary("visits").await;
        for statement in SETUP {
            fixture.client(&node).await.run(statement).await.unwrap();
        }
        assert_eq!(
            query(&node, "SELECT count(*) FROM columnar.stripe").await,
            "3",
            "VACUUM has written no rows again"
        );
        let stored = fixture.backup(&node).await;
        let checks = fixture.restore_beside(&node, &stored.snapshot, "again").await.unwrap();
        assert!(checks.iter().any(|c| c.name == "columnar" && c.ok), "{checks:?}");
        let copy = fixture.restore_to_new_cluster("visits-copy", &stored.snapshot).await;
        assert_eq!(query(&copy, QUERY).await, "198000\t1\tcolumnar");
        fixture.client(&copy).await.run("ALTER TABLE visits SET ACCESS METHOD heap").await.unwrap();
        assert_eq!(query(&copy, QUERY).await, "198000\t1\theap");

        let is_damaged = async || {
            fixture
                .backups()
                .run_test_checks(&node, &stored.facts)
                .await
                .unwrap()
                .iter()
                .any(|c| c.name == "amcheck" && c.failed())
        };
        fixture
            .client(&node)
            .await
            .run("ALTER TABLE visits DROP CONSTRAINT visits_pkey")
            .await
            .unwrap();
        assert!(!is_damaged().await);
        let file =
            node.paths.data.join(query(&node, "SELECT pg_relation_filepath('visits')").await);
        fixture.stop(&node).await;
        std::fs::File::options().write(true).open(file).unwrap().set_len(400 * 8192).unwrap();
        fixture.start(&node).await;
        assert!(is_damaged().await, "the last rows are gone");
    })
    .await;
}
